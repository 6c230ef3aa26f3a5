//! Faults that stay in place, and the progress that the cluster has to make in spite of them.

use std::time::Duration;

use quorate_client::DEADLINE_DEFAULT;
use rand::{RngExt as _, rngs::SmallRng};

use crate::liveness::OUTAGE_MAX;

/// Time of slow syncs before [`LastingKind::PowerCut`] cuts the power.
pub(crate) const POWER_CUT_AFTER: Duration = Duration::from_secs(3);

/// A kind of lasting fault. The sick member is the one that has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LastingKind {
    /// The syncs of all members are slow.
    SlowDisks,
    /// The leader dies, and each majority of the others has a voter with slow syncs.
    SlowElection,
    /// The syncs of one member are slow.
    SlowDisk,
    /// A sync of one member never ends.
    HangingDisk,
    /// One member loses a fifth of its packets.
    PacketLoss,
    /// All links between members lose a third of their packets.
    SharedLoss,
    /// The probes of one member reach no instance.
    LostProbes,
    /// All followers lose power while they answer heartbeats during slow syncs, and the leader too if it is sick.
    PowerCut,
    /// Connections to one member lose all packets, while its own work.
    Firewall,
    /// One member loses all packets above 1,400 bytes.
    LargePackets,
    /// The leader and one follower do not reach each other.
    CutLink,
    /// Only clients reach one member.
    Isolation,
}

/// The lasting fault of a run.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LastingFault {
    pub(crate) kind: LastingKind,
    /// Whether the sick member is the leader when the fault begins.
    at_leader: bool,
    sync_time: Duration,
}

// === impl LastingKind ===

impl LastingKind {
    pub(crate) const ALL: [Self; 12] = [
        Self::Firewall,
        Self::LargePackets,
        Self::CutLink,
        Self::Isolation,
        Self::SlowDisks,
        Self::SlowElection,
        Self::SlowDisk,
        Self::HangingDisk,
        Self::PacketLoss,
        Self::LostProbes,
        Self::PowerCut,
        Self::SharedLoss,
    ];

    /// Name in reports and options.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::SlowDisks => "slow-disks",
            Self::SlowElection => "slow-election",
            Self::SlowDisk => "slow-disk",
            Self::HangingDisk => "hanging-disk",
            Self::PacketLoss => "packet-loss",
            Self::SharedLoss => "shared-loss",
            Self::LostProbes => "lost-probes",
            Self::PowerCut => "power-cut",
            Self::Firewall => "firewall",
            Self::LargePackets => "large-packets",
            Self::CutLink => "cut-link",
            Self::Isolation => "isolation",
        }
    }
}

// === impl LastingFault ===

impl LastingFault {
    /// Consecutive seeds have the kinds in turn, so that none is rare.
    pub(crate) fn of(seed: u64, rng: &mut SmallRng) -> Self {
        let index = usize::try_from(seed % LastingKind::ALL.len() as u64).expect("a small number");
        Self {
            kind: LastingKind::ALL[index],
            at_leader: rng.random_ratio(2, 3),
            // The clamp makes the limits more frequent than other values.
            sync_time: Duration::from_millis(rng.random_range(0..6_000).clamp(800, 5_000)),
        }
    }

    /// Applies a choice such as `firewall` or `firewall:follower`; none if it is invalid.
    pub(crate) fn with_choice(self, choice: &str) -> Option<Self> {
        let (name, at_leader) = match choice.split_once(':') {
            None => (choice, self.at_leader),
            Some((name, "leader")) => (name, true),
            Some((name, "follower")) => (name, false),
            Some(_) => return None,
        };
        let kind = LastingKind::ALL.into_iter().find(|kind| kind.name() == name)?;
        Some(Self {
            kind,
            at_leader,
            ..self
        })
    }

    pub(crate) fn is_at_leader(self) -> bool {
        self.at_leader || matches!(self.kind, LastingKind::SlowElection | LastingKind::CutLink)
    }

    /// Whether the sick member has to stay current and accept writes, like the others.
    pub(crate) fn leaves_all_working(self) -> bool {
        matches!(
            self.kind,
            LastingKind::SlowDisks | LastingKind::LostProbes | LastingKind::PowerCut | LastingKind::CutLink
        )
    }

    /// Duration of a slow sync.
    pub(crate) fn sync_time(self) -> Duration {
        if self.kind == LastingKind::SlowElection {
            self.sync_time.max(Duration::from_secs(1))
        } else {
            self.sync_time
        }
    }

    /// Time that a write may wait for slow disks: a running sync and its own, on the leader and on a follower.
    pub(crate) fn disk_delay(self) -> Duration {
        let has_slow_majority = matches!(self.kind, LastingKind::SlowDisks | LastingKind::SlowElection);
        4 * self.sync_time() * u32::from(has_slow_majority)
    }

    pub(crate) fn write_deadline(self) -> Duration {
        DEADLINE_DEFAULT + self.disk_delay()
    }

    /// Time after which the cluster has a working leader. Writes succeed at most [`Self::disk_delay`] later.
    pub(crate) fn recovery_max(self) -> Duration {
        match self.kind {
            LastingKind::SlowDisks | LastingKind::LostProbes => Duration::from_secs(1),
            LastingKind::Firewall | LastingKind::Isolation => Duration::from_secs(5),
            // From then on, a leader also hands over because it commits nothing, which would hide a broken test of links.
            LastingKind::LargePackets => Duration::from_secs(8),
            LastingKind::CutLink | LastingKind::SlowDisk | LastingKind::HangingDisk => Duration::from_secs(15),
            LastingKind::PacketLoss | LastingKind::SharedLoss => Duration::from_secs(30),
            LastingKind::SlowElection => 10 * self.sync_time(),
            LastingKind::PowerCut => POWER_CUT_AFTER + OUTAGE_MAX,
        }
    }

    /// Most changes of leader. A leader that no other voter surpasses has to stay.
    pub(crate) fn leader_changes_max(self) -> usize {
        let is_harmless = matches!(self.kind, LastingKind::SlowDisks | LastingKind::LostProbes);
        let may_change = self.is_at_leader() && !is_harmless || self.kind == LastingKind::PowerCut;
        // Three changes are allowed in ten minutes, and this fault lasts for one minute.
        if self.kind == LastingKind::SharedLoss {
            return 1;
        }
        if may_change { 3 } else { 0 }
    }
}
