//! Tests of the thread.

use std::{fs, path::Path};

use quorate_model::Revision;
use quorate_registry::{AuditRecord, RequestSource};

use super::*;

/// The timeout for every step.
const LONG: Duration = Duration::from_secs(30);

fn event(target: String) -> AuditEvent {
    let record = AuditRecord {
        target,
        result: Ok(Revision::new(1)),
    };
    AuditEvent {
        member: 1.try_into().unwrap(),
        at_ms: 0,
        source: RequestSource::default(),
        token: None,
        identity: None,
        is_administrator: false,
        records: vec![record],
    }
}

fn start(path: &Path) -> (AuditLog, AuditThread) {
    AuditThread::start(AuditFile::open(path).unwrap()).unwrap()
}

async fn wait_for(log: &AuditLog, condition: impl FnMut(&AuditStatus) -> bool) {
    let mut status = log.status.clone();
    timeout(LONG, status.wait_for(condition)).await.unwrap().unwrap();
}

#[tokio::test]
async fn all_events_are_written_before_the_thread_ends() {
    const EVENTS: usize = 10 * EVENTS_PER_WRITE_MAX;
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("audit.log");
    let (log, thread) = start(&path);
    for number in 1..EVENTS {
        log.events.send(event(number.to_string())).await.unwrap();
    }
    // A request that ends during the stop.
    let pending = log.events.clone().reserve_owned().await.unwrap();
    let ending = thread::Builder::new()
        .spawn(move || drop(pending.send(event("last".to_owned()))))
        .unwrap();
    thread.finish(LONG);
    ending.join().unwrap();
    let lines = fs::read_to_string(&path).unwrap();
    assert_eq!(lines.lines().count(), EVENTS);
    assert!(lines.contains("\"last\""));
    assert!(log.events.send(event("late".to_owned())).await.is_err());
}

#[tokio::test]
async fn events_are_kept_until_the_file_can_be_written_again() {
    let directory = tempfile::tempdir().unwrap();
    let logs = directory.path().join("logs");
    fs::create_dir(&logs).unwrap();
    let path = logs.join("audit.log");
    let (log, thread) = start(&path);
    fs::remove_dir_all(&logs).unwrap();
    log.events.send(event("kept".to_owned())).await.unwrap();
    wait_for(&log, |status| status.is_failing).await;
    fs::create_dir(&logs).unwrap();
    wait_for(&log, |status| !status.is_failing).await;
    let records = log.counters.values()[0];
    assert_eq!((records.name, records.value), ("quorate_audit_records_total", 1));
    thread.finish(LONG);
    assert!(fs::read_to_string(&path).unwrap().contains("\"kept\""));
}

#[tokio::test]
async fn thread_ends_although_the_file_cannot_be_written() {
    let directory = tempfile::tempdir().unwrap();
    let logs = directory.path().join("logs");
    fs::create_dir(&logs).unwrap();
    let (log, thread) = start(&logs.join("audit.log"));
    fs::remove_dir_all(&logs).unwrap();
    log.events.send(event("lost".to_owned())).await.unwrap();
    wait_for(&log, |status| status.is_failing).await;
    thread.finish(LONG);
    assert!(log.events.is_closed());
}
