//! The clients of a scenario, and what they must observe.

use std::{fmt, time::Duration};

use hickory_proto::rr::RecordType;
use quorate_client::{
    Builder, Client, DEADLINE_DEFAULT, EventKind,
    keys::{Lock, LockOptions},
};
use quorate_model::{Filter, Metadata, NamespaceName};
use quorate_tests::tree;
use quorate_tests::{
    Member, Process, READY_WITHIN, SETTLED_WITHIN, eventually, id, parts, registration, run, run_program, service,
};
use tokio::{
    task::JoinSet,
    time::{Instant, interval},
};

use super::{
    expect,
    testbed::{DNS_PORT, EUREKA_PORT, Fault, Testbed},
    within,
};
use crate::{
    dns::{DnsClient, query},
    http::client::HttpApi,
};

/// Writes begin at this interval, and do not wait for each other.
const WRITE_INTERVAL: Duration = Duration::from_millis(250);

/// A write waits for the running sync and for its own, at the leader and at a follower.
const SYNCS_PER_WRITE: u32 = 4;

/// All members are current within this number of seconds after a link is cut.
const CURRENT_SECONDS: u64 = 15;

/// Clients accept a response that is so stale.
const STALENESS_MS_MAX: u64 = 5_000;

/// Each call has a new client, which has not yet seen its first endpoint fail.
const PYTHON_PROGRAM: &str = r#"
import sys
sys.path.insert(0, sys.argv[1])
from quorate import Quorate

assert not Quorate(sys.argv[2]).resolve("old"), "resolve returns the removed instance"
with Quorate(sys.argv[2]).register("python", "10.0.0.1", 80) as registration:
    registration.drain()
"#;

/// A writer whose first endpoint is the sick member, and a lease and a lock at that member and at the witness.
pub(super) struct Clients {
    writer: Client,
    locks: Vec<Lock>,
    _lease_holders: Vec<Process>,
}

/// The begin of each write with its end or its error. Times count from the fault.
pub(super) struct Writes(Vec<(Duration, Result<Duration, String>)>);

// === impl Clients ===

impl Clients {
    /// Starts the clients, and registers an instance of the service `old`.
    pub(super) async fn start(testbed: &Testbed, fault: Fault) -> Self {
        let (mut locks, mut lease_holders) = (Vec::new(), Vec::new());
        for (name, first) in [("at-sick", testbed.sick()), ("at-witness", testbed.witness())] {
            let command = format!(
                "register leased --id={name} --address=10.0.0.2 --port=80 --ttl=15s --keep-alive --endpoints={}",
                testbed.endpoints(first)
            );
            lease_holders.push(Process::start(testbed.cluster.files(), name, command.split(' ')));
            let keys = builder(testbed, first).build().unwrap().keys(NamespaceName::default());
            let options = LockOptions::default().ttl(Duration::from_secs(15).try_into().unwrap());
            locks.push(keys.lock(name.parse().unwrap(), options).await.unwrap());
        }
        eventually(READY_WITHIN, "the leases are held", async || {
            check_leases(testbed).await
        })
        .await;
        let deadline = DEADLINE_DEFAULT + SYNCS_PER_WRITE * fault.sync_time();
        let writer = builder(testbed, testbed.sick()).deadline(deadline).build().unwrap();
        let (old, options) = (service("old"), registration(parts(80)));
        writer.register(&old, &id("a"), options).await.unwrap();
        testbed.cluster.converge(SETTLED_WITHIN).await;
        eventually(READY_WITHIN, "all members serve the instance", async || {
            check_served(testbed, true).await
        })
        .await;
        Self {
            writer,
            locks,
            _lease_holders: lease_holders,
        }
    }

    /// Registers instances of 2 KB, which need more than one packet.
    pub(super) async fn write(&self, start: Instant, duration: Duration) -> Writes {
        let (mut writes, mut due, mut spec) = (JoinSet::new(), interval(WRITE_INTERVAL), parts(80));
        spec.metadata = Metadata::parse(["a", "b", "c", "d"].map(|key| (key, key.repeat(500)))).unwrap();
        while due.tick().await < start + duration {
            let (client, options) = (self.writer.clone(), registration(spec.clone()));
            let instance = id(&format!("i{}", writes.len()));
            writes.spawn(async move {
                let begin = start.elapsed();
                let written = client.register(&service("load"), &instance, options).await;
                (
                    begin,
                    written.map(|_| start.elapsed()).map_err(|error| error.to_string()),
                )
            });
        }
        Writes(writes.join_all().await)
    }

    pub(super) fn check_locks(&self) -> Result<(), String> {
        let held: Vec<bool> = self.locks.iter().map(Lock::is_held).collect();
        let problem = format!("a lock is lost; held at the sick member and at the witness: {held:?}");
        expect(!held.contains(&false), &problem)
    }
}

// === impl Writes ===

impl Writes {
    /// Checks that a write succeeds within `pause`, unless that is zero, and that all which begin later succeed.
    pub(super) fn check(&self, pause: Duration) -> Result<(), String> {
        let has_resumed = pause.is_zero() || self.ends().any(|end| end <= pause);
        expect(has_resumed, &format!("no write within {pause:?}: {self}"))?;
        let failed = self.0.iter().rfind(|(begin, end)| *begin >= pause && end.is_err());
        failed.map_or(Ok(()), |write| Err(format!("{self}; the last failure: {write:.1?}")))
    }

    fn ends(&self) -> impl Iterator<Item = Duration> {
        self.0.iter().filter_map(|(_, end)| end.as_ref().ok().copied())
    }
}

impl fmt::Display for Writes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} writes succeeded", self.ends().count(), self.0.len())?;
        let first = self.ends().min();
        first.map_or(Ok(()), |end| write!(f, ", the first after {end:.1?}"))
    }
}

fn builder(testbed: &Testbed, first: &Member) -> Builder {
    Client::builder().endpoints(testbed.endpoints(first).split(',').map(|text| text.parse().unwrap()))
}

/// Checks that both leased instances are registered, and have never lapsed.
pub(super) async fn check_leases(testbed: &Testbed) -> Result<(), String> {
    let timeline = testbed.witness().client().events(&service("leased")).await;
    let events = timeline.map_err(|error| error.to_string())?.value.events;
    let events: Vec<_> = events.iter().map(|event| (&event.id, event.kind)).collect();
    let is_kept = matches!(events[..], [(_, EventKind::Entered), (_, EventKind::Entered)]);
    expect(is_kept, &format!("events of the leased instances: {events:?}"))
}

/// Removes the instance of `old`, and checks that no member serves it for long.
pub(super) async fn check_members_are_current(testbed: &Testbed, start: Instant) -> Result<(), String> {
    remove_old(testbed, start).await?;
    let is_current = async || check_served(testbed, false).await;
    within(start, CURRENT_SECONDS, "all members are current", is_current).await
}

/// Checks that single calls of the command line and of both clients succeed with an isolated first endpoint.
pub(super) async fn check_first_endpoint_is_left(testbed: &Testbed, start: Instant) -> Result<(), String> {
    remove_old(testbed, start).await?;
    let (sick, old) = (testbed.sick(), service("old"));
    within(start, CURRENT_SECONDS, "the isolated member is outdated", async || {
        let found = sick.client().resolve(&old, Filter::default()).await;
        let found = found.map_err(|error| error.to_string())?;
        let is_stale = found.header.staleness_ms.is_none_or(|ms| ms > STALENESS_MS_MAX);
        expect(is_stale && found.value.instances.len() == 1, &format!("{found:?}"))
    })
    .await?;

    let endpoints = testbed.endpoints(sick);
    for command in ["register cli --id=a --address=10.0.0.3 --port=80", "drain cli --id=a"] {
        let finished = run(command.split(' ').chain(["--endpoints", &endpoints])).await;
        expect(finished.code() == Some(0), &format!("{command}: {}", finished.stderr))?;
    }

    let client = || builder(testbed, sick).build().unwrap();
    let found = client().resolve(&old, Filter::default()).await;
    let is_current = found.as_ref().is_ok_and(|found| found.value.instances.is_empty());
    expect(is_current, &format!("resolve in Rust: {found:?}"))?;
    let written = client()
        .register(&service("rust"), &id("a"), registration(parts(80)))
        .await;
    written.map_err(|error| format!("register in Rust: {error}"))?;

    let package = tree::root().join("clients/python").display().to_string();
    let finished = run_program("python3", &["-B", "-c", PYTHON_PROGRAM, &package, &endpoints]).await;
    expect(finished.code() == Some(0), &format!("Python: {}", finished.stderr))
}

async fn remove_old(testbed: &Testbed, start: Instant) -> Result<(), String> {
    within(start, CURRENT_SECONDS, "an instance is removed", async || {
        let removed = testbed
            .witness()
            .client()
            .deregister(&service("old"), &id("a"), None)
            .await;
        removed.map(drop).map_err(|error| error.to_string())
    })
    .await
}

/// Checks whether each member serves the instance of `old` over DNS and the Eureka API.
async fn check_served(testbed: &Testbed, expected: bool) -> Result<(), String> {
    for member in testbed.cluster.members() {
        let ip = member.addresses().client.ip();
        let question = query("old.service.quorate.", RecordType::A);
        let dns = DnsClient((ip, DNS_PORT).into()).send_over_tcp(&question).await;
        let eureka = HttpApi::at((ip, EUREKA_PORT).into()).get("/eureka/apps/OLD").await;
        let found = (dns.answers.len(), eureka.status.as_u16());
        let problem = format!("member {}: DNS records and Eureka status: {found:?}", member.number());
        expect(found == if expected { (1, 200) } else { (0, 404) }, &problem)?;
    }
    Ok(())
}
