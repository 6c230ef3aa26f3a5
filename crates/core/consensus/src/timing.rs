//! Configuration of openraft: election timeouts, log retention and message sizes.

use std::time::Duration;

use openraft::{Config, SnapshotPolicy};
use quorate_model::ClusterId;

use crate::error::StartError;

/// Maximum number of entries in one append request. The storage limits their bytes as well.
const APPEND_ENTRIES_MAX: u64 = 1_024;

/// Length of the message queue of the raft core: as many as the registry admits writes at a time.
const CORE_QUEUE_LEN: u64 = 8_192;

/// Backoff of a leader before it retries replication to a member that did not respond. It is constant; the default of
/// openraft grows to a second. Heartbeats continue meanwhile, and a member that comes back must catch up soon.
const BACKOFF: &str = "100ms 100ms 100ms";

/// Timeout for sending and installing a snapshot.
const INSTALL_SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(300);

/// A heartbeat may take up to this many heartbeat intervals.
const HEARTBEATS_PER_TIMEOUT_MAX: u32 = 5;

/// Longest interval between pings of the leader: a follower misses several pings before it releases the leader.
const PING_INTERVAL_MAX: Duration = Duration::from_millis(50);

/// Shortest interval between the tests of a link. Short election timeouts do not shorten the retransmissions of TCP.
const LINK_INTERVAL_MIN: Duration = Duration::from_millis(250);

/// When snapshots are written, and how much of the log is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retention {
    /// Number of entries between two snapshots, unless their bytes exceed the next limit first.
    pub snapshot_every_entries: u64,
    /// Bytes of entries between two snapshots, or twice the size of the last snapshot if that is more. So snapshots
    /// cost at most half as many bytes as the log, however large the state is.
    pub snapshot_every_bytes: u64,
    /// Number of entries that stay in the log before the end of the older retained snapshot, so that a follower that
    /// was away for a short time catches up from the log. Limited to `snapshot_every_bytes`.
    pub keep_entries: u64,
}

/// Heartbeat interval and election timeouts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    /// Interval between heartbeats of the leader.
    pub heartbeat: Duration,
    /// Minimum election timeout. A follower that receives no message from a leader for a random time between the
    /// minimum and the maximum starts an election.
    pub election_min: Duration,
    /// Maximum election timeout.
    pub election_max: Duration,
}

// === impl Timing ===

impl Default for Timing {
    /// For members on one network: a silent leader is replaced within half a second.
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(100),
            election_min: Duration::from_millis(500),
            election_max: Duration::from_secs(1),
        }
    }
}

// === impl Retention ===

impl Default for Retention {
    fn default() -> Self {
        Self {
            snapshot_every_entries: 50_000,
            snapshot_every_bytes: 64 << 20,
            keep_entries: 10_000,
        }
    }
}

impl Timing {
    /// Timeout of a heartbeat: shorter than the minimum election timeout.
    pub(crate) fn heartbeat_timeout(self) -> Duration {
        (HEARTBEATS_PER_TIMEOUT_MAX * self.heartbeat).min(self.election_min * 9 / 10)
    }

    /// Interval between pings of the leader. Shorter heartbeat intervals allow shorter election timeouts.
    pub(crate) fn ping_interval(self) -> Duration {
        (self.heartbeat / 2).min(PING_INTERVAL_MAX)
    }

    /// A follower releases a leader that has sent pings after this time without a message.
    pub(crate) fn silence_max(self) -> Duration {
        self.election_min * 9 / 10
    }

    /// How long a leader without a quorum sends no heartbeats, so that a follower that it still reaches can vote for
    /// another candidate: the lease of the follower, its election timeout, the votes, and the same again for an
    /// election that fails.
    pub(crate) fn quorum_loss_pause(self) -> Duration {
        4 * self.election_max
    }

    /// How long a sick voter does not campaign after the last sign of a leader: the time for two elections.
    pub(crate) fn abstention(self) -> Duration {
        3 * self.election_max
    }

    /// Interval between the short tests of a link.
    pub(crate) fn link_interval(self) -> Duration {
        (self.election_max / 4).max(LINK_INTERVAL_MIN)
    }

    /// Timeout of the test of a link: a new connection and the longest round trip that heartbeats allow.
    pub(crate) fn link_timeout(self) -> Duration {
        6 * self.link_interval()
    }

    pub(crate) fn raft_config(self, retention: Retention, cluster_id: ClusterId) -> Result<Config, StartError> {
        let ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        let config = Config {
            cluster_name: cluster_id.to_string(),
            // `handle::heartbeats` triggers the heartbeats, so the interval is only their timeout.
            enable_tick: false,
            heartbeat_interval: ms(self.heartbeat_timeout()),
            election_timeout_min: ms(self.election_min),
            election_timeout_max: ms(self.election_max),
            install_snapshot_timeout: ms(INSTALL_SNAPSHOT_TIMEOUT),
            max_payload_entries: APPEND_ENTRIES_MAX,
            max_append_entries: Some(APPEND_ENTRIES_MAX),
            snapshot_policy: SnapshotPolicy::LogsSinceLast(retention.snapshot_every_entries),
            // `Compaction::enforce_log_retention` purges the log by bytes instead.
            max_in_snapshot_log_to_keep: u64::MAX,
            // More than the entries between two snapshots: otherwise a follower that has just installed one would
            // always count as lagging.
            replication_lag_threshold: 2 * retention.snapshot_every_entries + retention.keep_entries,
            api_channel_size: Some(CORE_QUEUE_LEN),
            notification_channel_size: Some(CORE_QUEUE_LEN),
            backoff: Some(BACKOFF.to_owned()),
            // An isolated member must not depose the leader when it reconnects.
            enable_pre_vote: Some(true),
            // `handle::heartbeats` pauses the heartbeats of a leader without a quorum.
            quorum_loss_probe_interval: None,
            // A restarted leader has to win an election: its peers may have elected another one.
            enable_leader_restore: Some(false),
            // The peer network permanently rejects a follower that lost entries. Until then raft has to accept that its
            // log became shorter, instead of stopping the leader.
            allow_log_reversion: Some(true),
            ..Config::default()
        };
        config.validate().map_err(|error| StartError::Timing(error.to_string()))
    }
}
