//! Outcomes: the results of commands.

use quorate_model::{
    FeatureLevel, Generation, LeaseId, LeaseTtl, MemberId, MinAvailable, RemoveAfter, Revision, ServiceSettings,
};

use crate::{QuotaOutcome, Rejection, TransactionOutcome, VerbOutcome};

/// Result of a command.
///
/// Every member computes the same outcome when it applies an entry. The leader returns it to the member that proposed
/// the command, where the registry turns it into a response. A command that cannot be performed is no error of the state
/// machine: its outcome is [`Outcome::Rejected`]. Outcomes have a stored format, because members send them to each
/// other, and retain those of writes with a request key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The cluster has this identity.
    Bootstrapped,
    /// The id that is assigned to the nonce.
    MemberAllocated(MemberId),
    /// Result of a single mutation.
    Mutated(MutationOutcome),
    /// Result of each item of a batch, in order.
    Batch(Vec<ItemOutcome>),
    /// The lease exists.
    LeaseGranted {
        /// Its id.
        id: LeaseId,
        /// Its TTL, as it was first granted.
        ttl: LeaseTtl,
        /// How long it is retained after a lapse, as it was first granted.
        remove_after: RemoveAfter,
        /// Whether this command granted it.
        effect: Effect,
    },
    /// The lease does not exist any more.
    LeaseRevoked {
        /// Whether it existed before.
        existed: bool,
    },
    /// The override is set.
    OverrideSet {
        /// The revision at which it was last set.
        revision: Revision,
        /// Whether this command set it.
        effect: Effect,
    },
    /// The override does not exist any more.
    OverrideCleared {
        /// Whether it existed before.
        existed: bool,
    },
    /// Expired overrides were removed, as many as fit into one entry.
    OverridesExpired {
        /// Number of removed overrides.
        count: u32,
    },
    /// The settings are as requested.
    SettingsSet {
        /// All settings of the service.
        settings: ServiceSettings,
        /// Whether this command changed anything.
        effect: Effect,
    },
    /// The settings are as requested, and the command has set a minimum or the service has one.
    MinimumSet {
        /// The other settings of the service.
        settings: ServiceSettings,
        /// The minimum.
        min_available: MinAvailable,
        /// The instances that count towards the minimum.
        available: u32,
        /// Whether this command changed anything.
        effect: Effect,
    },
    /// Leases were marked as lapsed.
    LeasesLapsed {
        /// Number of leases. Does not count those that have changed since, or that did not fit.
        count: u32,
    },
    /// Leases were revived.
    LeasesRevived {
        /// Number of leases. Does not count those that have lapsed again or were removed.
        count: u32,
    },
    /// Changes that were due by the log time were performed, as many as fit into one entry.
    TimePassed {
        /// Number of changes.
        count: u32,
    },
    /// The guard is raised.
    GuardRaised {
        /// Whether this command changed anything.
        effect: Effect,
    },
    /// The guard is not raised any more.
    GuardDropped {
        /// Whether it was raised before.
        existed: bool,
    },
    /// The members that run checks are set.
    ProbersSet {
        /// Whether this command changed anything.
        effect: Effect,
    },
    /// Check results were recorded.
    ChecksReported {
        /// Number of results that had an effect.
        count: u32,
    },
    /// The feature level is at least the requested one, unless another leadership proposed the command.
    FeatureLevelRaised {
        /// The current level.
        level: FeatureLevel,
        /// Whether this command raised it.
        effect: Effect,
    },
    /// The enforcement, role or token is as requested.
    AccessChanged {
        /// Whether this command changed anything.
        effect: Effect,
    },
    /// The role or token does not exist any more.
    AccessRemoved {
        /// Whether it existed before.
        existed: bool,
    },
    /// Result of verbs of the Consul API.
    Verbs(VerbOutcome),
    /// The command had no effect.
    Rejected(Rejection),
    /// The use of xDS or of a mirror is recorded.
    UseRecorded,
    /// A prepared query is stored or deleted.
    QueryWritten(Effect),
    /// A quota is set or cleared.
    QuotaSet(QuotaOutcome),
    /// Leases of a token were ended.
    LeasesEnded(LeasesEnded),
}

/// Result of one item of a batch.
pub type ItemOutcome = Result<MutationOutcome, Rejection>;

/// Result of a successful mutation or transaction: of the writes whose outcomes can be retained.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum MutationOutcome {
    /// The instance is registered.
    Registered {
        /// The current generation, to which later writes of this client refer.
        generation: Generation,
        /// Revision of the last change of the instance. An earlier one, if this command changed nothing.
        revision: Revision,
        /// What the registration changed.
        change: RegistrationChange,
        /// The lease that the instance is attached to.
        lease: Option<LeaseId>,
    },
    /// The spec is as requested.
    Updated {
        /// The current generation.
        generation: Generation,
        /// Revision of the last change of the instance.
        revision: Revision,
        /// Whether this command changed the spec.
        effect: Effect,
    },
    /// The instance does not exist any more.
    Deregistered {
        /// Whether it existed before.
        existed: bool,
    },
    /// The availability is as requested.
    AvailabilitySet {
        /// The current generation.
        generation: Generation,
        /// Revision of the last change of the instance.
        revision: Revision,
        /// Whether this command changed the availability.
        effect: Effect,
    },
    /// The check result is recorded.
    CheckReported {
        /// The current generation.
        generation: Generation,
        /// Revision of the last change of the instance.
        revision: Revision,
        /// Whether this command changed the state of the check.
        effect: Effect,
    },
    /// The transaction took effect.
    Transacted(TransactionOutcome),
}

/// Effect of a registration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum RegistrationChange {
    /// The id was free.
    Created,
    /// The same registration with a new spec. The generation stays the same.
    Updated,
    /// The same registration with the same spec.
    Unchanged,
    /// The same owner with a new incarnation, or after a lapse. The generation is new.
    Restarted,
    /// Another owner has taken over the id. The generation is new.
    TakenOver,
}

/// Whether a command changed anything.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Effect {
    /// It changed the state.
    Changed,
    /// The state was already as requested.
    Unchanged,
}

/// The result of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeasesEnded {
    /// The number of leases that it has ended.
    pub count: u64,
    /// The last lease that it has examined, if more follow.
    pub next: Option<LeaseId>,
}

impl From<ItemOutcome> for Outcome {
    fn from(outcome: ItemOutcome) -> Self {
        outcome.map_or_else(Self::Rejected, Self::Mutated)
    }
}
