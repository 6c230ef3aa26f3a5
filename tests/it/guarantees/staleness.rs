//! Members hang, fall behind and are isolated: no response is staler than reported, staler than the requested bound, or
//! older than the requested revision.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use quorate_client::{DEADLINE_DEFAULT, Error};
use quorate_model::{Consistency, Filter, MaxStaleness, Revision};
use quorate_proto::registry::{self as pb, consistency::Mode, registry_client::RegistryClient};
use quorate_tests::{
    Cluster, History, Load, Member, Outcome, READY_WITHIN, SETTLED_WITHIN, ensure, eventually, report_figure, seed,
    service,
};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use tokio::{task::JoinSet, time::Instant};
use tonic::{Code, Request, transport::Channel};

use crate::grpc_api::wire;

/// The minimum number of stale reads, of all members together.
const STALE_SAMPLES: usize = 10_000;

/// The minimum number of reads in each other mode.
const OTHER_SAMPLES: usize = 300;

/// The minimum number of responses without a write that was acknowledged before they were requested. Without such
/// responses, the test would show nothing.
const BEHIND_SAMPLES: usize = 50;

/// How often a member is paused. An optimized member catches up so quickly that a pause gives only one or two such responses.
const PAUSES: usize = 60;

/// The requested bounds. The tighter ones need a confirmation for each read, which takes longer while members hang.
const TIGHT_MS: [u64; 2] = [20, 110];
const WIDE_MS: [u64; 2] = [250, 1_000];

/// The timeout of a read: longer than most pauses, so that reads of a paused member get a response.
const SAMPLE_TIME: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, Copy)]
enum ReadMode {
    Stale,
    Bounded(u64),
    AtLeast(u64),
}

/// One response.
#[derive(Debug, Clone, Copy)]
struct Sample {
    member: u64,
    mode: ReadMode,
    requested_at: Instant,
    revision: u64,
    reported: Option<Duration>,
}

/// The time for which a member was paused.
#[derive(Debug, Clone, Copy)]
struct Pause {
    member: u64,
    from: Instant,
    to: Instant,
}

/// Clients that read from each member until they are stopped.
struct Readers {
    shared: Arc<Shared>,
    tasks: JoinSet<()>,
}

#[derive(Default)]
struct Shared {
    stop: AtomicBool,
    /// The newest revision in any response.
    newest: AtomicU64,
    stale: AtomicUsize,
    by_member: Mutex<BTreeMap<u64, usize>>,
    samples: Mutex<Vec<Sample>>,
}

#[tokio::test]
#[ignore = "long: faults"]
async fn no_response_is_staler_than_reported_or_older_than_requested() {
    let cluster = Cluster::start(3).await;
    let seed = seed();
    let load = Load::start(&cluster, 6, seed);
    load.wait_for_acknowledged(100, READY_WITHIN).await;
    let readers = Readers::start(&cluster).await;
    let mut rng = SmallRng::seed_from_u64(seed);
    let mut pauses = Vec::new();
    for round in 0..PAUSES {
        let is_long = round % 10 == 9;
        let member = if is_long {
            cluster.leader().await
        } else {
            cluster.member(rng.random_range(1..=3))
        };
        member.pause_and_wait().await;
        let from = Instant::now();
        if is_long {
            // Until there is another leader that the paused one does not know of.
            load.wait_for_acknowledged(20, READY_WITHIN).await;
        } else {
            readers
                .take(rng.random_range(50..300), |it| it != member.number())
                .await;
        }
        let to = Instant::now();
        member.resume();
        pauses.push(Pause {
            member: member.number(),
            from,
            to,
        });
        readers.take(30, |it| it == member.number()).await;
    }
    let samples = readers.finish().await;
    let history = load.stop().await;
    check_samples(&samples, &pauses, &history);
    cluster.converge(SETTLED_WITHIN).await;
}

/// Panics if a response does not have its guarantees.
fn check_samples(samples: &[Sample], pauses: &[Pause], history: &History) {
    let missing_since = missing_since(history);
    let (mut stale, mut bounded, mut at_least, mut unreported) = (0, 0, 0, 0);
    let (mut behind, mut worst, mut closest) = (0, Duration::ZERO, 0.0_f64);
    for sample in samples {
        // How long the first acknowledged write that the response lacks had been acknowledged.
        let later = missing_since.range(sample.revision + 1..).next();
        let truth = later.map_or(Duration::ZERO, |(_, since)| {
            sample.made_after(pauses).saturating_duration_since(*since)
        });
        if !truth.is_zero() {
            behind += 1;
            worst = worst.max(truth);
        }
        match sample.reported {
            Some(reported) => {
                assert!(reported >= truth, "really {truth:?} behind: {sample:?}");
                if !truth.is_zero() {
                    closest = closest.max(truth.as_secs_f64() / reported.as_secs_f64());
                }
            }
            None => unreported += 1,
        }
        match sample.mode {
            ReadMode::Stale => stale += 1,
            ReadMode::Bounded(max_ms) => {
                bounded += 1;
                let max = Duration::from_millis(max_ms);
                assert!(sample.reported.is_some_and(|reported| reported <= max), "{sample:?}");
            }
            ReadMode::AtLeast(revision) => {
                at_least += 1;
                assert!(sample.revision >= revision, "{sample:?}");
            }
        }
    }
    report_figure(format_args!(
        "{stale} stale, {bounded} bounded, {at_least} at-least responses; {behind} lacked an acknowledged write, for up \
         to {worst:?}, which was at most {closest:.3} of the reported staleness; {unreported} reported none; 0 were staler than reported"
    ));
    assert!(stale >= STALE_SAMPLES && bounded >= OTHER_SAMPLES && at_least >= OTHER_SAMPLES);
    assert!(behind >= BEHIND_SAMPLES, "hardly any response was behind");
}

/// For each revision, since when a state without this write and without all later ones has lacked an acknowledged
/// write.
fn missing_since(history: &History) -> BTreeMap<u64, Instant> {
    let acknowledged = history
        .operations()
        .iter()
        .filter_map(|operation| match operation.outcome {
            Outcome::Acknowledged(revision) => Some((revision.get(), operation.ended)),
            Outcome::NotApplied | Outcome::Unknown => None,
        });
    let by_revision: BTreeMap<u64, Instant> = acknowledged.collect();
    let mut earliest = None;
    let from_the_last = by_revision.into_iter().rev().map(|(revision, ended)| {
        let since = earliest.map_or(ended, |earliest: Instant| earliest.min(ended));
        earliest = Some(since);
        (revision, since)
    });
    from_the_last.collect()
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn isolated_member_serves_only_reads_whose_guarantees_it_can_keep() {
    let cluster = Cluster::start(3).await;
    let followers = cluster.followers().await;
    let (alone, others) = (followers[0], [cluster.leader().await, followers[1]]);
    let mut client = wire::registry(alone).await;
    let before = resolve(&mut client, Mode::Linearizable(pb::consistency::Linearizable {})).await;
    let before = before.expect("a cluster with a quorum serves reads");
    let at_least = |epoch, revision| Mode::AtLeast(pb::consistency::AtLeast { epoch, revision });
    let bounded = |max_staleness_ms| Mode::Bounded(pb::consistency::Bounded { max_staleness_ms });

    for other in others {
        other.pause();
    }
    let stale = eventually(READY_WITHIN, "the reported staleness grows", async || {
        let header = resolve(&mut client, Mode::Stale(pb::consistency::Stale {})).await;
        let header = header.map_err(|status| status.to_string())?;
        ensure(header.staleness_ms >= Some(2_000), format!("{header:?}")).map(|()| header)
    })
    .await;
    assert!(stale.revision >= before.revision);
    let seen = resolve(&mut client, at_least(before.epoch, before.revision)).await;
    seen.expect("a revision that was applied needs no other member");
    resolve(&mut client, bounded(60_000))
        .await
        .expect("a bound that is kept needs no other member");
    for consistency in [
        Consistency::Bounded {
            max_staleness: MaxStaleness::from_ms(500).expect("more than 0"),
        },
        Consistency::AtLeast {
            epoch: None,
            revision: Revision::new(before.revision + 1_000),
        },
        Consistency::Linearizable,
    ] {
        let requested_at = Instant::now();
        let client = alone.client().with_consistency(consistency);
        let refused = client
            .resolve(&service("unknown"), Filter::default())
            .await
            .unwrap_err();
        assert!(
            matches!(refused, Error::Unavailable { .. } | Error::Deadline { .. }),
            "{consistency:?}: {refused}"
        );
        let waited = requested_at.elapsed();
        assert!(
            waited < DEADLINE_DEFAULT + Duration::from_secs(2),
            "{consistency:?}: {waited:?}"
        );
    }
    for other in others {
        other.resume();
    }

    alone.wait_ready().await;
    resolve(&mut client, bounded(500))
        .await
        .expect("the cluster has a quorum again");
    let ahead = resolve(&mut client, at_least(0, before.revision + 1_000))
        .await
        .unwrap_err();
    assert_eq!(
        (ahead.code(), wire::reason(&ahead)),
        (Code::FailedPrecondition, "REVISION_AHEAD")
    );
    let other = resolve(&mut client, at_least(before.epoch + 1, 1)).await.unwrap_err();
    assert_eq!(
        (other.code(), wire::reason(&other)),
        (Code::FailedPrecondition, "EPOCH_MISMATCH")
    );
}

/// Sends a cheap request, and returns the header of the response.
async fn resolve(client: &mut RegistryClient<Channel>, mode: Mode) -> Result<pb::ResponseHeader, tonic::Status> {
    let mut request = Request::new(pb::ResolveRequest {
        service: "unknown".to_owned(),
        consistency: Some(pb::Consistency { mode: Some(mode) }),
        ..pb::ResolveRequest::default()
    });
    request.set_timeout(SAMPLE_TIME);
    let response = client.resolve(request).await?.into_inner();
    Ok(response.header.expect("every response has a header"))
}

// === impl Sample ===

impl Sample {
    /// The earliest moment at which the response can have been created: when it was requested, or, if the member was
    /// paused then, when it resumed.
    fn made_after(&self, pauses: &[Pause]) -> Instant {
        let pause = pauses
            .iter()
            .find(|pause| pause.member == self.member && (pause.from..pause.to).contains(&self.requested_at));
        pause.map_or(self.requested_at, |pause| pause.to)
    }
}

// === impl Readers ===

impl Readers {
    /// Starts readers for each mode at each member.
    async fn start(cluster: &Cluster) -> Self {
        let mut readers = Self {
            shared: Arc::default(),
            tasks: JoinSet::new(),
        };
        for member in cluster.members() {
            for reader in 0..8 {
                readers.add(member, reader).await;
            }
        }
        readers
    }

    async fn add(&mut self, member: &Member, reader: usize) {
        let (shared, mut client) = (Arc::clone(&self.shared), wire::registry(member).await);
        let member = member.number();
        self.tasks.spawn(async move {
            for round in 0.. {
                if shared.stop.load(Ordering::Relaxed) {
                    break;
                }
                let mode = match reader {
                    0 => ReadMode::Bounded(TIGHT_MS[round % TIGHT_MS.len()]),
                    1 => ReadMode::Bounded(WIDE_MS[round % WIDE_MS.len()]),
                    2 => ReadMode::AtLeast(shared.newest.load(Ordering::Relaxed)),
                    _ => ReadMode::Stale,
                };
                let requested_at = Instant::now();
                match resolve(&mut client, mode.to_request()).await {
                    Ok(header) => shared.add(Sample {
                        member,
                        mode,
                        requested_at,
                        revision: header.revision,
                        reported: header.staleness_ms.map(Duration::from_millis),
                    }),
                    Err(status) => assert!(mode.may_fail_with(status.code()), "{mode:?}: {status}"),
                }
            }
        });
    }

    /// Waits for this number of additional samples of the wanted members.
    async fn take(&self, count: usize, is_wanted: impl Fn(u64) -> bool) {
        let taken = || {
            let by_member = self.shared.by_member.lock().unwrap_or_else(PoisonError::into_inner);
            by_member
                .iter()
                .filter(|(member, _)| is_wanted(**member))
                .map(|(_, count)| count)
                .sum::<usize>()
        };
        let wanted = taken() + count;
        eventually(SETTLED_WITHIN, "samples are taken", async || {
            ensure(taken() >= wanted, format!("{} of {wanted}", taken()))
        })
        .await;
    }

    /// Waits until there are enough samples, and stops the readers.
    async fn finish(self) -> Vec<Sample> {
        let taken = || self.shared.stale.load(Ordering::Relaxed);
        eventually(SETTLED_WITHIN, "there are enough samples", async || {
            ensure(taken() >= STALE_SAMPLES, format!("{} stale samples", taken()))
        })
        .await;
        self.shared.stop.store(true, Ordering::Relaxed);
        self.tasks.join_all().await;
        std::mem::take(&mut self.shared.samples.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

// === impl Shared ===

impl Shared {
    fn add(&self, sample: Sample) {
        self.newest.fetch_max(sample.revision, Ordering::Relaxed);
        if matches!(sample.mode, ReadMode::Stale) {
            self.stale.fetch_add(1, Ordering::Relaxed);
        }
        let mut by_member = self.by_member.lock().unwrap_or_else(PoisonError::into_inner);
        *by_member.entry(sample.member).or_default() += 1;
        self.samples.lock().unwrap_or_else(PoisonError::into_inner).push(sample);
    }
}

// === impl ReadMode ===

impl ReadMode {
    fn to_request(self) -> Mode {
        match self {
            Self::Stale => Mode::Stale(pb::consistency::Stale {}),
            Self::Bounded(max_staleness_ms) => Mode::Bounded(pb::consistency::Bounded { max_staleness_ms }),
            Self::AtLeast(revision) => Mode::AtLeast(pb::consistency::AtLeast { epoch: 0, revision }),
        }
    }

    /// Reads of a paused member may time out, and others than stale ones may lack a quorum. No other errors are
    /// allowed.
    fn may_fail_with(self, code: Code) -> bool {
        let out_of_time = matches!(code, Code::DeadlineExceeded | Code::Cancelled);
        match self {
            Self::Stale => out_of_time,
            Self::Bounded(_) | Self::AtLeast(_) => out_of_time || code == Code::Unavailable,
        }
    }
}
