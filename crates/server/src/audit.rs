//! The audit file: a thread writes a line for each record of the registry.
//!
//! Lines are not synced one by one, so a power failure can lose the last half minute.
//!
//! # Invariants
//! * No record is dropped while the process runs. While the file cannot be written, the registry rejects the requests
//!   that need a record.
//! * At a stop, all records are written before the process ends, if the file can be written.

mod file;
mod line;

use std::{convert::Infallible, io, sync::mpsc as blocking, thread, time::Duration};

use quorate_gateway::REQUESTS_MAX;
use quorate_model::{Counter, Counters};
use quorate_registry::{AuditEvent, AuditLog, AuditStatus};
use tokio::{
    runtime::Builder,
    sync::{mpsc, watch},
    time::timeout,
};
use tokio_util::sync::CancellationToken;

pub(crate) use file::AuditFile;

/// The maximum number of events that are written at once. The event of the largest batch takes about half a MiB.
const EVENTS_PER_WRITE_MAX: usize = 64;

/// The interval at which a failed write is repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The thread that writes the audit file.
#[derive(Debug)]
pub(crate) struct AuditThread {
    stop: CancellationToken,
    /// Disconnected when the thread has ended.
    ended: blocking::Receiver<Infallible>,
}

/// The work of the thread.
struct Writer {
    file: AuditFile,
    events: mpsc::Receiver<AuditEvent>,
    status: watch::Sender<AuditStatus>,
    records: Counter,
    stop: CancellationToken,
}

// === impl AuditThread ===

impl AuditThread {
    /// Starts to write events to `file`.
    pub(crate) fn start(file: AuditFile) -> io::Result<(AuditLog, Self)> {
        // The space for an event is reserved while its request runs. With space for all requests in progress, no
        // request waits unless the file is slow.
        let (events, received) = mpsc::channel(REQUESTS_MAX);
        let (status, status_updates) = watch::channel(AuditStatus::default());
        let stop = CancellationToken::new();
        let counters = Counters::default();
        let writer = Writer {
            file,
            events: received,
            status,
            records: counters.declare(
                "quorate_audit_records_total",
                "Records that the member has written to its audit file",
            ),
            stop: stop.clone(),
        };
        let runtime = Builder::new_current_thread().enable_time().build()?;
        let (running, ended) = blocking::channel();
        thread::Builder::new().name("audit".to_owned()).spawn(move || {
            runtime.block_on(writer.run());
            drop(running);
        })?;
        let log = AuditLog {
            events,
            status: status_updates,
            counters,
        };
        Ok((log, Self { stop, ended }))
    }

    /// Writes all events, and ends the thread. Waits for `time_max` at most. Blocks.
    pub(crate) fn finish(&self, time_max: Duration) {
        self.stop.cancel();
        if self.ended.recv_timeout(time_max) == Err(blocking::RecvTimeoutError::Timeout) {
            tracing::error!("the last audit records may be missing: the audit file was not written in time");
        }
    }
}

// === impl Writer ===

impl Writer {
    /// Writes events until the stop, and then the remaining ones.
    async fn run(mut self) {
        let mut events = Vec::with_capacity(EVENTS_PER_WRITE_MAX);
        let mut is_stopping = false;
        loop {
            tokio::select! {
                received = self.events.recv_many(&mut events, EVENTS_PER_WRITE_MAX) => {
                    if received == 0 {
                        return;
                    }
                }
                () = self.stop.cancelled(), if !is_stopping => {
                    is_stopping = true;
                    self.events.close();
                    continue;
                }
            }
            let records: usize = events.iter().map(|event| event.records.len()).sum();
            for event in events.drain(..) {
                line::append_lines(&event, self.file.lines());
            }
            if self.write().await.is_err() {
                tracing::error!("the last audit records are missing: the audit file cannot be written");
                return;
            }
            self.records.add(records);
            self.status.send_modify(|status| status.is_failing = false);
        }
    }

    /// Writes the lines, and retries until it succeeds. Only after the stop, an error is final.
    async fn write(&mut self) -> io::Result<()> {
        let mut has_failed = false;
        loop {
            let Err(error) = self.file.write() else {
                if has_failed {
                    tracing::info!("the audit file can be written again");
                }
                return Ok(());
            };
            if !has_failed {
                has_failed = true;
                self.status.send_modify(|status| status.is_failing = true);
                tracing::warn!(
                    audit_file = %self.file.path().display(),
                    %error,
                    "cannot write the audit file: rejecting requests that need a record until it can be written again"
                );
            }
            if self.stop.is_cancelled() {
                return Err(error);
            }
            // The stop ends the wait, for a last attempt.
            let _is_stopping = timeout(RETRY_INTERVAL, self.stop.cancelled()).await;
        }
    }
}

#[cfg(test)]
mod tests;
