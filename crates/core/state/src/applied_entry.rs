//! What a log entry has done, for the timeline. All members get the same values for a revision.

use std::{collections::BTreeMap, fmt, pin::Pin, sync::Arc};

use quorate_model::{
    Changes, InstanceKey, Leadership, LeaseId, MemberAddress, MemberId, MemberName, Override, Revision, ServiceKey,
    Token, ZoneName,
    keys::{Key, Stamp},
};

use crate::{Command, Sender, ServiceChange, State};
pub use crate::{access::Author, event::OverrideChange};

/// Clocks that differ by more than this cannot both be right.
pub const CLOCK_SKEW_MS_MAX: u64 = 5_000;

/// Receives each revision in order, also while the log is replayed.
///
/// The thread that applies entries calls it before readers see the revision, so each call delays writes.
pub trait EntryObserver: fmt::Debug + Send + Sync {
    /// Whether the entry with this revision has to be described. If not, [`EntryObserver::applied`] is not called.
    fn wants(&self, _revision: Revision) -> bool {
        true
    }

    /// An entry was applied.
    fn applied(&self, entry: AppliedEntry);

    /// A snapshot has replaced the state, at a start or later. The next entry follows its revision.
    fn installed(&self, state: &State);

    /// Stores the results of all applied entries, within a bounded time. A new snapshot waits for this, and writes do
    /// not: the entries of a snapshot are not replayed after a crash.
    fn flush(&self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        Box::pin(async {})
    }
}

/// An applied log entry.
#[derive(Debug, Clone, Default)]
pub struct AppliedEntry {
    /// Its revision.
    pub revision: Revision,
    /// See [`State::wall_ms`].
    pub wall_ms: Option<u64>,
    /// The time before the entry, if the entry has set the time back.
    pub stepped_from_ms: Option<u64>,
    /// The tokens that have expired since the time of the previous entry.
    pub expired_tokens: Vec<Arc<Token>>,
    /// Whether it is the first entry after a restore.
    pub follows_restore: bool,
    /// The caller that has requested the command, the transfer of leadership or the change of members.
    pub author: Author,
    /// The token of the author before the entry. Its description is its name, and its roles are its team.
    pub token: Option<Arc<Token>>,
    /// The command, unless it was rejected. Single items of a batch may still have been rejected.
    pub command: Option<Command>,
    /// Whether a command for settings, access, quotas, prepared queries or the feature level had nothing to change.
    pub is_unchanged: bool,
    /// The bytes of the encoded command, as an estimate of its memory.
    pub command_len: usize,
    /// The changes of instances and guards.
    pub changes: Changes,
    /// The overrides that were set, cleared or have expired.
    pub overrides: Vec<OverrideChange>,
    /// The instances in `changes` that an override disables after the entry, in the same order.
    pub disabling: Vec<(InstanceKey, Arc<Override>)>,
    /// The instances in `changes` whose nodes fail, with the causes.
    pub node_causes: BTreeMap<InstanceKey, String>,
    /// The deployments and failovers. Empty if `states` is present.
    pub services: Vec<(ServiceKey, ServiceChange)>,
    /// The changed keys.
    pub keys: Vec<KeyChange>,
    /// The states before and after the entry, if `changes.anew` is not empty. Only the instances and their effective
    /// states may be read from the first.
    pub states: Option<Box<(State, State)>>,
    /// Whether the entry has replaced too many instances to list them. `states` then retains both values of each.
    pub has_unlisted_events: bool,
    /// Present in the first entry of a leader.
    pub leader: Option<Box<LeaderChange>>,
    /// Present if the entry changes the membership.
    pub members: Option<Box<MembersChange>>,
}

/// A change of a key, without its value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyChange {
    /// The key.
    pub key: Key,
    /// What happened to its content.
    pub kind: KeyChangeKind,
    /// Has the comment of the writer, or the reason for the end of a lease.
    pub stamp: Stamp,
    /// False if the depth of its history is 0.
    pub has_history: bool,
    /// The lease that held it before the entry.
    pub holder_before: Option<LeaseId>,
    /// The lease that holds it after the entry.
    pub holder_after: Option<LeaseId>,
    /// Whether the entry has ended the lease `holder_before`: the lock has lapsed, or was broken or revoked.
    pub is_lock_lost: bool,
}

/// What happened to the content of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyChangeKind {
    /// The key is new.
    Created,
    /// Its value or its flags have changed.
    Changed,
    /// Its value and its flags are the same.
    Touched,
    /// The key was deleted.
    Deleted,
}

/// The beginning of a leadership.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaderChange {
    /// The term and the new leader.
    pub leadership: Leadership,
    /// The new leader, unless the applied membership lacks it.
    pub member: Option<MemberSummary>,
    /// The leader of the previous entry, if it is a member. It may be the same member.
    pub previous: Option<MemberSummary>,
    /// Absent below feature level 4.
    pub cause: Option<LeaderCause>,
}

/// Why a leader was elected, as far as it knows. Displayed as a clause, such as "the previous leader shut down".
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeaderCause {
    /// The new leader has known no leader since its start.
    Start,
    /// The previous leader did not respond.
    Silent,
    /// The process of the previous leader has ended.
    ProcessEnded,
    /// An operator has requested the transfer.
    Transfer,
    /// The previous leader shut down.
    Shutdown,
    /// The previous leader is about to be removed, replaced or demoted.
    Leaving,
    /// The previous leader had no working links to a majority.
    NoMajority,
    /// New connections between the previous leader and a majority failed.
    NoNewConnections,
    /// The previous leader could not commit its entries.
    CommitStalled,
    /// The links of the previous leader lost packets.
    PacketLoss,
    /// The previous leader had working links to fewer voters.
    FewerVoters,
    /// The previous leader was short of disk space.
    LowDisk,
}

/// A change of the membership. A change of voters takes two entries, and shows in the first, which decides it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MembersChange {
    /// The members before the entry, by id.
    pub before: Vec<MemberSummary>,
    /// The members after the entry, by id.
    pub after: Vec<MemberSummary>,
    /// Present if the leader has exchanged a voter for a spare.
    pub exchange: Option<ExchangeCause>,
}

/// Why a leader has exchanged a voter for a spare.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExchangeCause {
    /// The voter was silent for `replace_after`.
    Silent,
    /// The cluster would not have survived the loss of the voter's zone.
    Spread,
    /// The voter was short of disk space for `replace_after`.
    LowDisk,
}

/// A member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberSummary {
    /// Its id.
    pub id: MemberId,
    /// Its name, if that is recorded.
    pub name: Option<MemberName>,
    /// The address for other members.
    pub peer_address: MemberAddress,
    /// The address for clients.
    pub client_address: MemberAddress,
    /// Whether it votes.
    pub is_voter: bool,
    /// Whether it is a spare.
    pub is_spare: bool,
    /// Its zone, if that is recorded.
    pub zone: Option<ZoneName>,
    /// The member that it replaces once it has caught up.
    pub replaces: Option<MemberId>,
}

impl Author {
    /// Its token, if that exists in `state`.
    pub fn token(&self, state: &State) -> Option<Arc<Token>> {
        match self.sender.as_ref()? {
            Sender::Token(id) => state.access().token(*id).cloned(),
            Sender::Administrator | Sender::Jwt(_) => None,
        }
    }
}

impl fmt::Display for LeaderCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Start => "there was no leader when it started",
            Self::Silent => "the previous leader was silent",
            Self::ProcessEnded => "the process of the previous leader ended",
            Self::Transfer => "an operator transferred the leadership",
            Self::Shutdown => "the previous leader shut down",
            Self::Leaving => "the previous leader is being removed, replaced or demoted",
            Self::NoMajority => "the previous leader had no working links to a majority",
            Self::NoNewConnections => "new connections between the previous leader and a majority failed",
            Self::CommitStalled => "the previous leader could not commit its entries",
            Self::PacketLoss => "the links of the previous leader lost packets",
            Self::FewerVoters => "the previous leader had working links to fewer voters",
            Self::LowDisk => "the previous leader was short of disk space",
        })
    }
}
