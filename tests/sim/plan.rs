//! The plan of a run, generated from its seed.

use std::time::Duration;

use quorate_consensus::runtime::ClockRate;
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng, seq::SliceRandom as _};

use crate::{fault::FaultKind, lasting::LastingFault, status_monitor::POLL_INTERVAL};

/// Duration of the phase in which faults begin.
pub(crate) const FAULT_PHASE: Duration = Duration::from_secs(16);

/// Time without faults before the first and after the last one.
pub(crate) const QUIET_PHASE: Duration = Duration::from_secs(1);

/// Faults in a run.
const FAULTS: usize = 14;

/// Hosts in addition to the first members, for nodes that join later.
const SPARE_HOSTS: usize = 3;

/// Number of spares in the scenario with spares.
const SPARES: usize = 2;

/// Twice the longest election timeout in the scenario with spares. A leader takes this long to count a voter as silent,
/// and as long again until it replaces it.
pub(crate) const SILENCE_MS: u64 = 1_400;

/// One run in this many has a relay.
const RELAY_ONE_IN: u32 = 3;

/// Numbers of changes that members retain for watchers: more than there are, or so few that watchers have to be reset.
const RETAINED_CHANGES: [u32; 4] = [100_000, 1_000, 100, 10];

/// Largest clock error in millionths: the bound that the design assumes.
const SKEW_MAX: u32 = 50_000;

/// Parameters of a run.
#[derive(Debug, Clone)]
pub(crate) struct Plan {
    /// The seed of all random numbers.
    pub(crate) seed: u64,
    /// Number of voters at the beginning.
    pub(crate) members: usize,
    /// Number of clients that load the cluster.
    pub(crate) clients: u32,
    /// Average delay between two operations of a client.
    pub(crate) client_interval: Duration,
    /// Clock rate of each host.
    pub(crate) rates: Vec<ClockRate>,
    /// Longest latency of a message.
    pub(crate) latency_max: Duration,
    /// Duration of a sync on each host.
    pub(crate) sync_times: Vec<Duration>,
    /// Log entries retained after a snapshot.
    pub(crate) keep_entries: u64,
    /// TTL of leases.
    pub(crate) ttl: Duration,
    /// Changes that members retain for resuming watchers.
    pub(crate) retained_changes: u32,
    /// Whether requests pass through a relay, which halves the speed of the simulation.
    pub(crate) is_relayed: bool,
    /// The faults, with their times since the start of the clients.
    pub(crate) faults: Vec<PlannedFault>,
    /// The fault that follows the others, and stays in place.
    pub(crate) lasting: Option<LastingFault>,
    /// Whether it is the scenario with spares, which has its own faults.
    pub(crate) has_spares: bool,
    /// Simulated time of a step.
    pub(crate) tick: Duration,
    /// Interval between two polls of the status of a member.
    pub(crate) poll_interval: Duration,
}

/// A planned fault.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PlannedFault {
    /// When it begins.
    pub(crate) at: Duration,
    /// What it is.
    pub(crate) kind: FaultKind,
}

// === impl Plan ===

impl Plan {
    pub(crate) fn of(seed: u64) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let members = *[3, 3, 3, 3, 5, 5, 5, 7]
            .get(rng.random_range(0..8))
            .expect("one of eight");
        let hosts = members + SPARE_HOSTS;
        let is_relayed = rng.random_range(0..RELAY_ONE_IN) == 0;
        Self {
            seed,
            members,
            clients: rng.random_range(4..=7),
            client_interval: Duration::from_millis(rng.random_range(10..=40)),
            rates: (0..hosts).map(|_| draw_rate(&mut rng)).collect(),
            latency_max: Duration::from_millis(rng.random_range(2..=12)),
            sync_times: (0..hosts)
                .map(|_| Duration::from_millis(rng.random_range(1..=6)))
                .collect(),
            keep_entries: rng.random_range(0..=60),
            is_relayed,
            faults: draw_faults(&mut rng, members, is_relayed),
            ttl: Duration::from_millis(rng.random_range(2_000..=5_000)),
            retained_changes: *RETAINED_CHANGES
                .get(rng.random_range(0..RETAINED_CHANGES.len()))
                .expect("one of several"),
            lasting: Some(LastingFault::of(seed, &mut rng)),
            has_spares: false,
            tick: Duration::from_millis(1),
            poll_interval: POLL_INTERVAL,
        }
    }

    /// The scenario with spares. Long ticks and a light load allow hundreds of seeds without optimization.
    pub(crate) fn with_spares(seed: u64) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let members = if seed.is_multiple_of(7) { 5 } else { 3 };
        Self {
            members,
            clients: 2,
            client_interval: Duration::from_millis(200),
            rates: (0..members + SPARES).map(|_| draw_rate(&mut rng)).collect(),
            // Far shorter than a tick, so that a disk shows each entry a tick before its commit.
            sync_times: vec![Duration::from_millis(1); members + SPARES],
            // The checks read the whole log.
            keep_entries: 10_000,
            is_relayed: false,
            faults: Vec::new(),
            lasting: None,
            has_spares: true,
            tick: Duration::from_millis(5),
            poll_interval: Duration::from_millis(380),
            ..Self::of(seed)
        }
    }
}

/// Prefers the limits of the clock error, which find more bugs than values between them.
fn draw_rate(rng: &mut SmallRng) -> ClockRate {
    let skew = match rng.random_range(0..4) {
        0 => SKEW_MAX,
        1 => 0,
        _ => rng.random_range(0..=SKEW_MAX),
    };
    let true_rate = 1_000_000;
    ClockRate::from_millionths(if rng.random() {
        true_rate + skew
    } else {
        true_rate - skew
    })
}

/// Selects kinds in random order. No kind occurs more than once more often than another, so that none is rare over many
/// runs.
fn draw_faults(rng: &mut SmallRng, members: usize, is_relayed: bool) -> Vec<PlannedFault> {
    let mut kinds = FaultKind::ALL.to_vec();
    kinds.retain(|kind| members >= kind.members_min() && (is_relayed || !kind.needs_relay()));
    kinds.shuffle(rng);
    // If there is a relay, use it.
    kinds.sort_by_key(|kind| !kind.needs_relay());
    let mut faults: Vec<PlannedFault> = kinds
        .into_iter()
        .cycle()
        .take(FAULTS)
        .map(|kind| {
            let at = rng.random_range(QUIET_PHASE.as_millis()..FAULT_PHASE.as_millis());
            let at = Duration::from_millis(u64::try_from(at).expect("a few seconds"));
            PlannedFault { at, kind }
        })
        .collect();
    faults.sort_by_key(|fault| fault.at);
    faults
}
