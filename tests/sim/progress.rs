//! Clients that measure progress during a lasting fault. These are errors:
//!
//! - a lock with the default TTL is lost;
//! - a linearizable read waits for slow disks;
//! - an isolated member does not refuse a write as not executed, or a client does not leave that member;
//! - the check of a healthy instance stops passing.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    time::Duration,
};

use futures::{StreamExt as _, future::try_join_all, stream};
use quorate_client::{Builder, Client, Error, keys::LockOptions};
use quorate_model::{
    Check, CheckOptions, Checks, Consistency, Filter, Health, Include, MemberAddress, Metadata, NamespaceName, Pace,
    PaceParts, Probe,
};
use quorate_tests::{id, parts, registration, service};
use tokio::time::sleep;

/// Interval between two writes, and between two steps of the other clients.
const INTERVAL: Duration = Duration::from_millis(250);

/// One write in this many is large, beginning with the first. A prime, so that each member receives some.
const LARGE_ONE_IN: usize = 11;

/// Time after which an isolated member is too stale for clients: 5 s, and a margin for its clock.
const OUTDATED_AFTER: Duration = Duration::from_secs(6);

/// Probed instances for each member: enough that each member probes some.
const PROBED_PER_MEMBER: usize = 8;

/// The observations of the clients.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// When the fault began.
    began_at: Cell<Option<Duration>>,
    /// Number of clients that are not ready for the fault yet.
    preparing: Cell<u32>,
    /// The writes since the fault began, in the order of their requests.
    writes: RefCell<Vec<Write>>,
    /// Revisions of acknowledged writes that were not compared with the disks yet.
    pub(crate) unchecked: RefCell<Vec<u64>>,
    pub(crate) problems: RefCell<BTreeSet<String>>,
}

/// A write. Its times count from the beginning of the fault.
#[derive(Debug)]
struct Write {
    sent: Duration,
    /// The time of the response and the revision; absent until the call returns.
    result: Option<Result<(Duration, u64), Error>>,
}

impl Progress {
    pub(crate) fn is_prepared(&self) -> bool {
        self.preparing.get() == 0
    }

    pub(crate) fn begin(&self, now: Duration) {
        self.began_at.set(Some(now));
    }

    /// The first response and the last request of the writes after the last failure and before the first pending one.
    pub(crate) fn success_period(&self) -> Option<(Duration, Duration)> {
        let writes = self.writes.borrow();
        let ended = writes.iter().map_while(|it| Some((it.sent, it.result.as_ref()?)));
        ended.fold(None, |period, (sent, result)| {
            let (answered, _) = *result.as_ref().ok()?;
            Some((period.map_or(answered, |(first, _)| answered.min(first)), sent))
        })
    }

    /// When the last failed write was sent, and its error.
    pub(crate) fn last_failure(&self) -> Option<(Duration, String)> {
        let failure = |it: &Write| Some((it.sent, it.result.as_ref()?.as_ref().err()?.to_string()));
        self.writes.borrow().iter().rev().find_map(failure)
    }

    /// Highest revision that was acknowledged until this time.
    pub(crate) fn revision_at(&self, time: Duration) -> u64 {
        let writes = self.writes.borrow();
        let acknowledged = writes.iter().filter_map(|it| it.result.as_ref()?.as_ref().ok());
        let revisions = acknowledged.filter_map(|(at, revision)| (*at <= time).then_some(*revision));
        revisions.max().unwrap_or(0)
    }

    /// Writes with the clients in turn, without waiting for earlier responses.
    pub(crate) async fn write(&self, clients: Vec<Client>) -> Result<(), Error> {
        self.wait_until(Duration::ZERO).await;
        let turns = stream::iter(clients.iter().cycle().enumerate()).then(|turn| async move {
            sleep(INTERVAL * u32::from(turn.0 > 0)).await;
            turn
        });
        let writing = turns.for_each_concurrent(None, |(index, client)| self.write_once(index, client));
        writing.await;
        Ok(())
    }

    async fn write_once(&self, index: usize, client: &Client) {
        let mut spec = parts(u16::try_from(index + 1).expect("a fault lasts a few minutes at most"));
        if index.is_multiple_of(LARGE_ONE_IN) {
            spec.metadata = large_metadata();
        }
        let sent = self.elapsed();
        self.writes.borrow_mut().push(Write { sent, result: None });
        let result = client
            .register(&service("progress"), &id("a"), registration(spec))
            .await;
        let result = result.map(|response| (self.elapsed(), response.header.revision.get()));
        tracing::debug!(index, ?sent, ?result, "a write has ended");
        self.unchecked
            .borrow_mut()
            .extend(result.iter().map(|(_, revision)| revision));
        self.writes.borrow_mut()[index].result = Some(result);
    }

    /// Sends a large write to the member that loses large packets. As the leader, it then has the longest log.
    pub(crate) async fn write_undeliverable(&self, sick: Builder) -> Result<(), Error> {
        self.wait_until(Duration::ZERO).await;
        let (client, mut spec) = (sick.build()?, parts(80));
        spec.metadata = large_metadata();
        let (name, instance) = (service("progress"), id("large"));
        let result = client.register(&name, &instance, registration(spec)).await;
        tracing::debug!(?result, "the large write has ended");
        Ok(())
    }

    /// Has the leader confirm reads, each in less time than the shortest slow sync.
    pub(crate) async fn read_promptly(&self, leader: Builder) -> Result<(), Error> {
        self.wait_until(Duration::ZERO).await;
        let client = leader.deadline(3 * INTERVAL).build()?;
        let client = client.with_consistency(Consistency::Linearizable);
        loop {
            client.resolve(&service("progress"), Filter::default()).await?;
            sleep(INTERVAL).await;
        }
    }

    /// Acquires a lock before the fault, and holds it.
    pub(crate) async fn hold_lock(&self, client: Client) -> Result<(), Error> {
        let keys = client.keys(NamespaceName::default());
        let name = "lasting".parse().expect("the name is valid");
        let lock = self.prepare(keys.lock(name, LockOptions::default())).await?;
        while lock.is_held() {
            sleep(INTERVAL).await;
        }
        self.report(format!(
            "a lock with the default TTL was lost after {:?}",
            self.elapsed()
        ));
        Ok(())
    }

    /// Calls the cluster with new clients, whose first endpoint is an isolated member.
    pub(crate) async fn call_isolated(&self, builder: Builder, endpoints: Vec<MemberAddress>) -> Result<(), Error> {
        self.wait_until(OUTDATED_AFTER).await;
        let (name, instance) = (service("progress"), id("b"));
        let pinned = builder.clone().endpoints([endpoints[0].clone()]).discover(false);
        let pinned = pinned.deadline(Duration::from_secs(1)).build()?;
        let builder = builder.endpoints(endpoints);
        loop {
            let refusal = pinned.register(&name, &instance, registration(parts(80))).await;
            if !matches!(refusal, Err(Error::Unavailable { reason: Some(_), .. })) {
                self.report(format!("the isolated member did not refuse a write: {refusal:?}"));
            }
            let (writer, reader) = (builder.clone().build()?, builder.clone().build()?);
            writer.register(&name, &instance, registration(parts(80))).await?;
            // The service has no instance before the fault.
            if reader
                .resolve(&name, Filter::default())
                .await?
                .value
                .instances
                .is_empty()
            {
                self.report("a client returned the outdated response of the isolated member".to_owned());
            }
            sleep(4 * INTERVAL).await;
        }
    }

    /// Registers healthy instances with probes before the fault, and observes their health.
    pub(crate) async fn observe_probed(&self, client: Client, members: usize) -> Result<(), Error> {
        let count = PROBED_PER_MEMBER * members;
        self.prepare(async {
            try_join_all((1..).take(count).map(|port| register_probed(&client, port))).await?;
            while count_passing(&client).await? < count {
                sleep(INTERVAL).await;
            }
            Ok::<_, Error>(())
        })
        .await?;
        let client = client.with_consistency(Consistency::Linearizable);
        while count_passing(&client).await? == count {
            sleep(2 * INTERVAL).await;
        }
        self.report(format!(
            "a healthy instance failed its check after {:?}",
            self.elapsed()
        ));
        Ok(())
    }

    pub(crate) fn report(&self, problem: String) {
        self.problems.borrow_mut().insert(problem);
    }

    /// Delays the fault until the preparation has ended.
    async fn prepare<T>(&self, preparation: impl Future<Output = T>) -> T {
        self.preparing.set(self.preparing.get() + 1);
        let output = preparation.await;
        self.preparing.set(self.preparing.get() - 1);
        output
    }

    /// Time since the fault began.
    fn elapsed(&self) -> Duration {
        let now = turmoil::sim_elapsed().unwrap_or_default();
        now.saturating_sub(self.began_at.get().unwrap_or(now))
    }

    async fn wait_until(&self, elapsed: Duration) {
        while self.elapsed() <= elapsed {
            sleep(INTERVAL / 5).await;
        }
    }
}

/// HTTP/2 writes the first KiB of a frame separately, so the rest alone has to exceed a packet.
fn large_metadata() -> Metadata {
    Metadata::parse([("padding", "x".repeat(3_000).as_str())]).expect("within the limits")
}

async fn register_probed(client: &Client, port: u16) -> Result<(), Error> {
    let mut check = Check::new("open".parse().expect("the name is valid"), Probe::Tcp);
    let pace = PaceParts {
        interval_ms: 2_000,
        timeout_ms: 500,
        rise: 1,
        fall: 2,
    };
    check.pace = Pace::new(pace).expect("within the limits");
    let mut spec = parts(port);
    spec.checks = Checks::with_options(vec![(check, CheckOptions::default())]).expect("a single check");
    let (name, instance) = (service("probed"), id(&format!("port-{port}")));
    client.register(&name, &instance, registration(spec)).await.map(drop)
}

async fn count_passing(client: &Client) -> Result<usize, Error> {
    let all = Filter {
        include: Include::All,
        ..Filter::default()
    };
    let instances = client.resolve(&service("probed"), all).await?.value.instances;
    Ok(instances.iter().filter(|it| it.health() == Health::Passing).count())
}
