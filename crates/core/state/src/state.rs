//! The replicated state, and how log entries change it.

mod access;
mod claims;
mod cost;
mod creators;
mod failed_probes;
mod fan_out;
mod governance;
mod key_history;
mod keys;
mod lease_tokens;
mod objects;
mod observed;
mod queries;
mod quotas;
mod recorded_uses;
mod recoveries;
mod restore;
mod retained_drains;
mod sources;
mod token_shares;
mod traffic;
mod unreported;
mod views;

use std::ops::Range;

use imbl::{OrdMap, OrdSet};
use quorate_model::{
    ClusterId, Epoch, FeatureLevel, InstanceKey, LogIndex, LogTime, MemberId, MinAvailable, ObjectName, Revision,
    ServiceKey, ServiceSettings, SourceName, StateHash, TokenId, envelope::DecodeError, old_rules,
};

use crate::{
    Access, Cluster, Command, CommandError, EntryPosition, Event, KeyStore, Outcome, Rejection, Requirement, Sender,
    applied_entry::{Author, KeyChange},
    apply,
    catalog::Catalog,
    check_deadlines::CheckDeadlines,
    created::Created,
    failed_probes::FailedProbes,
    guards::{AgingCursor, Guards},
    leases::{LeaseLimits, Leases},
    member_ids::MemberIds,
    origins::Origins,
    overrides::Overrides,
    probers::Probers,
    quotas::Quotas,
    retained_drains::RetainedDrains,
    schedule::Schedule,
    traffic::TrafficIndex,
};

pub use queries::Queries;
pub use quotas::NamedUsage;

use creators::Creators;

/// The wall-clock times in microseconds that a restore accepts as its revision: the years 2005 to 2112. As many revisions
/// again remain exact in a JSON number.
const CLOCK_REVISIONS: Range<u64> = 1 << 50..1 << 52;

/// Number of revisions that a restore skips if the clock is wrong. No member of the old cluster can have applied that many
/// entries since the snapshot.
const RESTORE_GAP: u64 = 1 << 32;

/// A command with its author, or the reason why it is not applied.
type Decoded = Result<(Command, Author), Rejection>;

/// The whole replicated state.
///
/// It owns everything that members must agree on: the catalog, leases and their retained outcomes, overrides, settings,
/// guards, keys, roles and tokens. Only the thread of consensus that applies committed entries changes it, with one
/// [`Command`] at a time. It reads no clock and does no IO, so members that apply the same entries have the same state,
/// which [`State::hash`] verifies.
///
/// A clone costs O(1) and is an immutable view. Consensus publishes one to readers after each batch.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct State {
    applied: LogIndex,
    log_time: LogTime,
    /// See [`State::wall_ms`]; 0 if there is none.
    wall_ms: u64,
    bootstrapped: Option<BootstrappedCluster>,
    catalog: Catalog,
    leases: Leases,
    guards: Guards,
    /// How far lapses are aged, if that is behind the log time.
    aging_cursor: Option<AgingCursor>,
    /// Draining instances with a time limit, in the order in which the drains end.
    drains: OrdSet<(LogTime, InstanceKey)>,
    /// The same by the token of their lease, and by service, which also separates instances without a lease.
    drains_by_token: Schedule<Option<TokenId>, InstanceKey>,
    drains_by_service: Schedule<ServiceKey, InstanceKey>,
    retained_drains: RetainedDrains,
    failed_probes: FailedProbes,
    check_deadlines: CheckDeadlines,
    /// The instances with ids of the form `NODE:ID`, by the revision of their creation, for conditions on sets.
    created: OrdSet<(Revision, InstanceKey)>,
    /// The lapsed instances apart from copies, which give way in a full quota.
    lapsed: OrdSet<InstanceKey>,
    origins: Origins,
    claims: claims::Claims,
    traffic: TrafficIndex,
    overrides: Overrides,
    creators: Creators,
    /// Settings that differ from the defaults.
    settings: OrdMap<ServiceKey, ServiceSettings>,
    /// The minimums of available instances that are set.
    minimums: OrdMap<ServiceKey, MinAvailable>,
    /// The members that run checks, once they are set.
    probers: Option<Probers>,
    /// Number of instances with a check that members run.
    probed_count: usize,
    feature_level: FeatureLevel,
    /// See [`State::client_bound`]; 0 until it is recorded.
    client_bound_s: u32,
    last_backup_ms: Option<u64>,
    /// This and the mirrors are the records of feature level 4 about clients.
    uses_xds: bool,
    mirrors: OrdSet<quorate_model::RecordedMirror>,
    access: Access,
    keys: KeyStore,
    queries: Queries,
    quotas: Quotas,
    sources: OrdMap<ObjectName, SourceName>,
    /// See [`State::sender_with_token`]. Absent between entries.
    sender_with_token: Option<Sender>,
    /// The keys that the current entry has changed, if it is observed. Absent between entries.
    changed_keys: Option<Vec<KeyChange>>,
    /// Without the keys, which have their own.
    hash: StateHash,
}

/// Identity and member ids of a bootstrapped cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
struct BootstrappedCluster {
    cluster: Cluster,
    member_ids: MemberIds,
}

impl State {
    /// The state before the first log entry.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a state that retains fewer outcomes, for tests that reach the limit.
    #[doc(hidden)]
    pub fn with_retained_outcomes_max(max: usize) -> Self {
        let lease_limits = LeaseLimits {
            outcomes: max,
            ..LeaseLimits::default()
        };
        Self {
            leases: Leases::with_limits(lease_limits),
            ..Self::default()
        }
    }

    /// Creates a state with a lower limit of leases, for the same purpose.
    #[doc(hidden)]
    pub fn with_leases_max(leases: usize) -> Self {
        let lease_limits = LeaseLimits {
            leases,
            ..LeaseLimits::default()
        };
        Self {
            leases: Leases::with_limits(lease_limits),
            ..Self::default()
        }
    }

    /// Applies the command of the log entry at `at`. A timestamp below the log time does not change it.
    pub fn apply(&mut self, at: EntryPosition, command: &Command) -> (Outcome, Vec<Event>) {
        self.apply_from(at, command, None)
    }

    /// The same for a command that may name its sender. Below feature level 3, the sender has no effect.
    pub fn apply_from(
        &mut self,
        at: EntryPosition,
        command: &Command,
        sender: Option<&Sender>,
    ) -> (Outcome, Vec<Event>) {
        let (outcome, mut events) = self.apply_unsettled(at, command, sender);
        self.settle_traffic(&mut events);
        (outcome, events)
    }

    /// The first part of an entry. [`State::settle_traffic`] has to follow.
    pub(crate) fn apply_unsettled(
        &mut self,
        at: EntryPosition,
        command: &Command,
        sender: Option<&Sender>,
    ) -> (Outcome, Vec<Event>) {
        self.begin_entry(at);
        let sender = sender.filter(|_| self.feature_level >= old_rules::SENDERS);
        let has_shares = self.feature_level >= old_rules::TOKEN_SHARES;
        self.sender_with_token = sender.filter(|it| has_shares && it.token().is_some()).cloned();
        let applied = apply::dispatch(self, at.leadership, command, sender);
        self.sender_with_token = None;
        match applied {
            Ok((outcome, mut events)) => {
                apply::end_failed_sessions(self, command, &mut events);
                (outcome, events)
            }
            Err(rejection) => (Outcome::Rejected(rejection), Vec::new()),
        }
    }

    /// Applies the encoded log entry at `at`. An invalid value results in a rejection, on every member. After an error,
    /// this member must stop: its state could differ from that of the others if it applied further entries.
    pub fn apply_encoded(&mut self, at: EntryPosition, bytes: &[u8]) -> Result<(Outcome, Vec<Event>), DecodeError> {
        match self.decode(bytes)? {
            Ok((command, author)) => Ok(self.apply_from(at, &command, author.sender.as_ref())),
            Err(rejection) => Ok((self.reject(at, rejection), Vec::new())),
        }
    }

    /// Decodes a command for its application to this state. Rejects it if a value is not allowed, or if it must be
    /// authorized or admitted again, see [`Access`] and [`FanOut`]. Every member returns the same rejection.
    pub(crate) fn decode(&mut self, bytes: &[u8]) -> Result<Decoded, DecodeError> {
        match Command::decode_authorized(bytes) {
            Ok((command, authorization)) => {
                let is_of_member = || command.properties().requirement == Requirement::Member;
                let checked = self
                    .access
                    .check_authorization(is_of_member, &authorization, self.feature_level)
                    .and_then(|()| (authorization.fan_out_max).map_or(Ok(()), |max| self.check_fan_out(&command, max)));
                let sender = authorization.sender;
                let address = authorization.address;
                Ok(checked.map(|()| (command, Author { sender, address })))
            }
            Err(CommandError::Unreadable(error)) => Err(error),
            Err(CommandError::Invalid(error)) => Ok(Err(error.into())),
        }
    }

    /// Applies the log entry at `at` without an effect.
    pub(crate) fn reject(&mut self, at: EntryPosition, rejection: Rejection) -> Outcome {
        self.begin_entry(at);
        Outcome::Rejected(rejection)
    }

    /// Records that the log entry at `at` is applied, without a command: a blank entry or a membership change.
    pub fn advance(&mut self, at: LogIndex) {
        self.applied = at;
    }

    /// Returns the initial state of a new cluster that is restored from this one. It has the same services, overrides,
    /// leases, keys and access control, another identity, only the first member, no locks, and an empty log. Its
    /// revisions are higher than all those of the old cluster.
    ///
    /// They begin at the wall-clock time in microseconds. No cluster applies an entry each microsecond, so they are also
    /// higher than those of all clusters that were restored earlier, of which the snapshot knows nothing.
    #[must_use]
    pub fn into_restored(mut self, id: ClusterId, epoch: Epoch, wall_ms: u64) -> Self {
        let saved = self.revision().get();
        let now = wall_ms.saturating_mul(1_000);
        let is_plausible = CLOCK_REVISIONS.contains(&now) && now > saved;
        let base = Revision::new(if is_plausible {
            now
        } else {
            saved.saturating_add(RESTORE_GAP)
        });
        self.clear_identity();
        self.clear_probers();
        self.bootstrap(Cluster { id, epoch, base }, MemberId::FIRST);
        self.applied = LogIndex::ZERO;
        self.wall_ms = 0;
        self.set_last_backup(None);
        self.break_all_locks();
        self
    }

    /// Whether the cluster is below the level at which it serves clients.
    pub fn needs_upgrade(&self) -> bool {
        self.feature_level < FeatureLevel::SERVED && self.cluster().is_some()
    }

    /// Raises a saved state to the level at which a cluster serves clients.
    #[must_use]
    pub fn into_upgraded(mut self) -> Self {
        apply::raise_feature_level::apply(&mut self, Some(FeatureLevel::SERVED));
        self
    }

    /// The token towards which the objects count that the current entry creates.
    pub(crate) fn sender_token(&self) -> Option<TokenId> {
        self.sender_with_token()?.token()
    }

    /// The sender of the current entry, if it has such a token.
    pub(crate) fn sender_with_token(&self) -> Option<&Sender> {
        self.sender_with_token.as_ref()
    }

    fn begin_entry(&mut self, at: EntryPosition) {
        self.advance(at.index);
        self.move_log_time(at.time);
        self.age_lapses();
    }
}
