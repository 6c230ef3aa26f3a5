//! Stored format of outcomes.

use quorate_model::{FeatureLevel, Generation, InvalidValue, LeaseId, LeaseTtl, MemberId, RemoveAfter, Revision};
use serde::{Deserialize, Serialize};

use super::{
    consul::VerbOutcomeV1, keys::TransactionOutcomeV1, mirror::mirror, quota::QuotaOutcomeV1, rejection::RejectionV1,
    settings::SettingsV1,
};
use crate::{Effect, ItemOutcome, LeasesEnded, MutationOutcome, Outcome, RegistrationChange};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum OutcomeV1 {
    Bootstrapped,
    MemberAllocated {
        id: u64,
    },
    Registered(RegisteredV1),
    Updated(ChangedV1),
    Deregistered {
        existed: bool,
    },
    AvailabilitySet(ChangedV1),
    Rejected(RejectionV1),
    Batch {
        items: Vec<ItemOutcomeV1>,
    },
    LeaseGranted {
        id: u64,
        ttl_ms: u64,
        effect: EffectV1,
    },
    LeaseRevoked {
        existed: bool,
    },
    OverrideSet {
        revision: u64,
        effect: EffectV1,
    },
    OverrideCleared {
        existed: bool,
    },
    OverridesExpired {
        count: u32,
    },
    SettingsSet {
        settings: SettingsV1,
        effect: EffectV1,
    },
    RegisteredWithLease(RegisteredWithLeaseV1),
    /// A grant with a `remove_after` that differs from the default of twice the TTL.
    LeaseGrantedRemoveAfter {
        id: u64,
        ttl_ms: u64,
        remove_after_ms: u64,
        effect: EffectV1,
    },
    LeasesLapsed {
        count: u32,
    },
    LeasesRevived {
        count: u32,
    },
    TimePassed {
        count: u32,
    },
    GuardRaised {
        effect: EffectV1,
    },
    GuardDropped {
        existed: bool,
    },
    ProbersSet {
        effect: EffectV1,
    },
    ChecksReported {
        count: u32,
    },
    CheckReported(ChangedV1),
    FeatureLevelRaised {
        level: u8,
        effect: EffectV1,
    },
    AccessChanged {
        effect: EffectV1,
    },
    AccessRemoved {
        existed: bool,
    },
    Transacted(TransactionOutcomeV1),
    Verbs(VerbOutcomeV1),
    MinimumSet {
        settings: SettingsV1,
        min_available: u32,
        available: u32,
        effect: EffectV1,
    },
    UseRecorded,
    /// Their number, and the last one that was examined.
    LeasesEnded(u64, Option<u64>),
    QuotaSet(QuotaOutcomeV1),
    RolledBack(TransactionOutcomeV1, u32),
    QueryWritten(EffectV1),
}

/// Separate from [`OutcomeV1`], so that neither contains itself: hostile bytes cannot nest without limit.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ItemOutcomeV1 {
    Registered(RegisteredV1),
    Updated(ChangedV1),
    Deregistered { existed: bool },
    AvailabilitySet(ChangedV1),
    Rejected(RejectionV1),
    RegisteredWithLease(RegisteredWithLeaseV1),
    CheckReported(ChangedV1),
    Transacted(TransactionOutcomeV1),
    // With the number of deleted keys.
    RolledBack(TransactionOutcomeV1, u32),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RegisteredV1 {
    generation: u64,
    revision: u64,
    change: ChangeV1,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RegisteredWithLeaseV1 {
    registered: RegisteredV1,
    lease: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ChangedV1 {
    generation: u64,
    revision: u64,
    effect: EffectV1,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ChangeV1 {
    Created,
    Updated,
    Unchanged,
    Restarted,
    TakenOver,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum EffectV1 {
    Changed,
    Unchanged,
}

// === impl OutcomeV1 ===

impl From<&Outcome> for OutcomeV1 {
    fn from(outcome: &Outcome) -> Self {
        match outcome {
            Outcome::Bootstrapped => Self::Bootstrapped,
            Outcome::MemberAllocated(id) => Self::MemberAllocated { id: id.get() },
            Outcome::Mutated(mutated) => ItemOutcomeV1::from(*mutated).into(),
            Outcome::Batch(items) => Self::Batch {
                items: items.iter().map(ItemOutcomeV1::from).collect(),
            },
            Outcome::LeaseGranted {
                id,
                ttl,
                remove_after,
                effect,
            } => granted_v1(*id, *ttl, *remove_after, *effect),
            Outcome::LeasesLapsed { count } => Self::LeasesLapsed { count: *count },
            Outcome::LeasesRevived { count } => Self::LeasesRevived { count: *count },
            Outcome::TimePassed { count } => Self::TimePassed { count: *count },
            Outcome::GuardRaised { effect } => Self::GuardRaised {
                effect: (*effect).into(),
            },
            Outcome::GuardDropped { existed } => Self::GuardDropped { existed: *existed },
            Outcome::LeasesEnded(ended) => Self::LeasesEnded(ended.count, ended.next.map(LeaseId::get)),
            Outcome::QueryWritten(effect) => Self::QueryWritten((*effect).into()),
            Outcome::QuotaSet(outcome) => Self::QuotaSet(outcome.into()),
            Outcome::UseRecorded => Self::UseRecorded,
            Outcome::ProbersSet { effect } => Self::ProbersSet {
                effect: (*effect).into(),
            },
            Outcome::ChecksReported { count } => Self::ChecksReported { count: *count },
            Outcome::LeaseRevoked { existed } => Self::LeaseRevoked { existed: *existed },
            Outcome::OverrideSet { revision, effect } => Self::OverrideSet {
                revision: revision.get(),
                effect: (*effect).into(),
            },
            Outcome::OverrideCleared { existed } => Self::OverrideCleared { existed: *existed },
            Outcome::OverridesExpired { count } => Self::OverridesExpired { count: *count },
            Outcome::MinimumSet {
                settings,
                min_available,
                available,
                effect,
            } => Self::MinimumSet {
                settings: (*settings).into(),
                min_available: min_available.get().into(),
                available: *available,
                effect: (*effect).into(),
            },
            Outcome::SettingsSet { settings, effect } => Self::SettingsSet {
                settings: (*settings).into(),
                effect: (*effect).into(),
            },
            Outcome::FeatureLevelRaised { level, effect } => Self::FeatureLevelRaised {
                level: level.get(),
                effect: (*effect).into(),
            },
            Outcome::AccessChanged { effect } => Self::AccessChanged {
                effect: (*effect).into(),
            },
            Outcome::AccessRemoved { existed } => Self::AccessRemoved { existed: *existed },
            Outcome::Verbs(outcome) => Self::Verbs(outcome.into()),
            Outcome::Rejected(rejection) => Self::Rejected(rejection.into()),
        }
    }
}

/// Uses the oldest format that can contain the grant.
fn granted_v1(id: LeaseId, ttl: LeaseTtl, remove_after: RemoveAfter, effect: Effect) -> OutcomeV1 {
    let id = id.get();
    let ttl_ms = ttl.as_ms();
    let effect = effect.into();
    if remove_after == RemoveAfter::default_for(ttl) {
        return OutcomeV1::LeaseGranted { id, ttl_ms, effect };
    }
    OutcomeV1::LeaseGrantedRemoveAfter {
        id,
        ttl_ms,
        remove_after_ms: remove_after.as_ms(),
        effect,
    }
}

/// `remove_after` is twice the TTL, if absent.
fn parse_granted(id: u64, ttl_ms: u64, remove_after_ms: Option<u64>, effect: Effect) -> Result<Outcome, InvalidValue> {
    let ttl = LeaseTtl::from_ms(ttl_ms)?;
    let remove_after = remove_after_ms.map(RemoveAfter::from_ms).transpose()?;
    Ok(Outcome::LeaseGranted {
        id: LeaseId::new(id),
        ttl,
        remove_after: remove_after.unwrap_or_else(|| RemoveAfter::default_for(ttl)),
        effect,
    })
}

impl TryFrom<OutcomeV1> for Outcome {
    type Error = InvalidValue;

    fn try_from(outcome: OutcomeV1) -> Result<Self, InvalidValue> {
        let of_item = |item: ItemOutcomeV1| ItemOutcome::try_from(item).map(Self::from);
        Ok(match outcome {
            OutcomeV1::Bootstrapped => Self::Bootstrapped,
            OutcomeV1::MemberAllocated { id } => Self::MemberAllocated(MemberId::try_from(id)?),
            OutcomeV1::Registered(registered) => of_item(ItemOutcomeV1::Registered(registered))?,
            OutcomeV1::RegisteredWithLease(registered) => of_item(ItemOutcomeV1::RegisteredWithLease(registered))?,
            OutcomeV1::Updated(updated) => of_item(ItemOutcomeV1::Updated(updated))?,
            OutcomeV1::Deregistered { existed } => of_item(ItemOutcomeV1::Deregistered { existed })?,
            OutcomeV1::AvailabilitySet(set) => of_item(ItemOutcomeV1::AvailabilitySet(set))?,
            OutcomeV1::Rejected(rejection) => Self::Rejected(rejection.try_into()?),
            OutcomeV1::Batch { items } => {
                let items: Result<_, InvalidValue> = items.into_iter().map(ItemOutcome::try_from).collect();
                Self::Batch(items?)
            }
            OutcomeV1::LeaseGranted { id, ttl_ms, effect } => parse_granted(id, ttl_ms, None, effect.into())?,
            OutcomeV1::LeaseGrantedRemoveAfter {
                id,
                ttl_ms,
                remove_after_ms,
                effect,
            } => parse_granted(id, ttl_ms, Some(remove_after_ms), effect.into())?,
            OutcomeV1::LeasesLapsed { count } => Self::LeasesLapsed { count },
            OutcomeV1::LeasesRevived { count } => Self::LeasesRevived { count },
            OutcomeV1::TimePassed { count } => Self::TimePassed { count },
            OutcomeV1::GuardRaised { effect } => Self::GuardRaised { effect: effect.into() },
            OutcomeV1::GuardDropped { existed } => Self::GuardDropped { existed },
            OutcomeV1::LeasesEnded(count, next) => Self::LeasesEnded(LeasesEnded {
                count,
                next: next.map(LeaseId::new),
            }),
            OutcomeV1::QueryWritten(effect) => Self::QueryWritten(effect.into()),
            OutcomeV1::QuotaSet(outcome) => Self::QuotaSet(outcome.into()),
            OutcomeV1::UseRecorded => Self::UseRecorded,
            OutcomeV1::ProbersSet { effect } => Self::ProbersSet { effect: effect.into() },
            OutcomeV1::ChecksReported { count } => Self::ChecksReported { count },
            OutcomeV1::CheckReported(changed) => of_item(ItemOutcomeV1::CheckReported(changed))?,
            OutcomeV1::Transacted(outcome) => of_item(ItemOutcomeV1::Transacted(outcome))?,
            OutcomeV1::RolledBack(outcome, deleted) => of_item(ItemOutcomeV1::RolledBack(outcome, deleted))?,
            OutcomeV1::Verbs(outcome) => Self::Verbs(outcome.try_into()?),
            OutcomeV1::LeaseRevoked { existed } => Self::LeaseRevoked { existed },
            OutcomeV1::OverrideSet { revision, effect } => Self::OverrideSet {
                revision: Revision::new(revision),
                effect: effect.into(),
            },
            OutcomeV1::FeatureLevelRaised { level, effect } => Self::FeatureLevelRaised {
                level: FeatureLevel::new(level),
                effect: effect.into(),
            },
            OutcomeV1::OverrideCleared { existed } => Self::OverrideCleared { existed },
            OutcomeV1::AccessChanged { effect } => Self::AccessChanged { effect: effect.into() },
            OutcomeV1::AccessRemoved { existed } => Self::AccessRemoved { existed },
            OutcomeV1::OverridesExpired { count } => Self::OverridesExpired { count },
            OutcomeV1::MinimumSet {
                settings,
                min_available,
                available,
                effect,
            } => Self::MinimumSet {
                settings: settings.try_into()?,
                min_available: min_available.try_into()?,
                available,
                effect: effect.into(),
            },
            OutcomeV1::SettingsSet { settings, effect } => Self::SettingsSet {
                settings: settings.try_into()?,
                effect: effect.into(),
            },
        })
    }
}

/// The outcome of a single mutation has its own variant, as before batches existed.
impl From<ItemOutcomeV1> for OutcomeV1 {
    fn from(outcome: ItemOutcomeV1) -> Self {
        match outcome {
            ItemOutcomeV1::Registered(registered) => Self::Registered(registered),
            ItemOutcomeV1::RegisteredWithLease(registered) => Self::RegisteredWithLease(registered),
            ItemOutcomeV1::Updated(updated) => Self::Updated(updated),
            ItemOutcomeV1::Deregistered { existed } => Self::Deregistered { existed },
            ItemOutcomeV1::AvailabilitySet(set) => Self::AvailabilitySet(set),
            ItemOutcomeV1::CheckReported(changed) => Self::CheckReported(changed),
            ItemOutcomeV1::Transacted(outcome) => Self::Transacted(outcome),
            ItemOutcomeV1::RolledBack(outcome, deleted) => Self::RolledBack(outcome, deleted),
            ItemOutcomeV1::Rejected(rejection) => Self::Rejected(rejection),
        }
    }
}

// === impl ItemOutcomeV1 ===

impl From<MutationOutcome> for ItemOutcomeV1 {
    fn from(mutated: MutationOutcome) -> Self {
        let changed = |generation: Generation, revision: Revision, effect: Effect| ChangedV1 {
            generation: generation.get(),
            revision: revision.get(),
            effect: effect.into(),
        };
        match mutated {
            MutationOutcome::Registered {
                generation,
                revision,
                change,
                lease,
            } => {
                let registered = RegisteredV1 {
                    generation: generation.get(),
                    revision: revision.get(),
                    change: change.into(),
                };
                match lease.map(LeaseId::get) {
                    None => Self::Registered(registered),
                    Some(lease) => Self::RegisteredWithLease(RegisteredWithLeaseV1 { registered, lease }),
                }
            }
            MutationOutcome::Updated {
                generation,
                revision,
                effect,
            } => Self::Updated(changed(generation, revision, effect)),
            MutationOutcome::Transacted(outcome) => match outcome.deleted {
                Some(deleted) => Self::RolledBack(outcome.into(), deleted),
                None => Self::Transacted(outcome.into()),
            },
            MutationOutcome::Deregistered { existed } => Self::Deregistered { existed },
            MutationOutcome::AvailabilitySet {
                generation,
                revision,
                effect,
            } => Self::AvailabilitySet(changed(generation, revision, effect)),
            MutationOutcome::CheckReported {
                generation,
                revision,
                effect,
            } => Self::CheckReported(changed(generation, revision, effect)),
        }
    }
}

impl From<&ItemOutcome> for ItemOutcomeV1 {
    fn from(outcome: &ItemOutcome) -> Self {
        match outcome {
            Ok(mutated) => (*mutated).into(),
            Err(rejection) => Self::Rejected(rejection.into()),
        }
    }
}

impl TryFrom<ItemOutcomeV1> for ItemOutcome {
    type Error = InvalidValue;

    fn try_from(outcome: ItemOutcomeV1) -> Result<Self, InvalidValue> {
        Ok(Ok(match outcome {
            ItemOutcomeV1::Registered(registered) => registered.into_outcome(None),
            ItemOutcomeV1::RegisteredWithLease(with_lease) => {
                let lease = LeaseId::new(with_lease.lease);
                with_lease.registered.into_outcome(Some(lease))
            }
            ItemOutcomeV1::Updated(updated) => MutationOutcome::Updated {
                generation: Generation::new(updated.generation),
                revision: Revision::new(updated.revision),
                effect: updated.effect.into(),
            },
            ItemOutcomeV1::Deregistered { existed } => MutationOutcome::Deregistered { existed },
            ItemOutcomeV1::AvailabilitySet(set) => MutationOutcome::AvailabilitySet {
                generation: Generation::new(set.generation),
                revision: Revision::new(set.revision),
                effect: set.effect.into(),
            },
            ItemOutcomeV1::CheckReported(changed) => MutationOutcome::CheckReported {
                generation: Generation::new(changed.generation),
                revision: Revision::new(changed.revision),
                effect: changed.effect.into(),
            },
            ItemOutcomeV1::Transacted(outcome) => MutationOutcome::Transacted(outcome.into()),
            ItemOutcomeV1::RolledBack(outcome, deleted) => MutationOutcome::Transacted(crate::TransactionOutcome {
                deleted: Some(deleted),
                ..outcome.into()
            }),
            ItemOutcomeV1::Rejected(rejection) => return Ok(Err(rejection.try_into()?)),
        }))
    }
}

// === impl RegisteredV1 ===

impl RegisteredV1 {
    fn into_outcome(self, lease: Option<LeaseId>) -> MutationOutcome {
        MutationOutcome::Registered {
            generation: Generation::new(self.generation),
            revision: Revision::new(self.revision),
            change: self.change.into(),
            lease,
        }
    }
}

// === impl ChangeV1, EffectV1 ===

mirror!(RegistrationChange, ChangeV1: Created, Updated, Unchanged, Restarted, TakenOver);
mirror!(Effect, EffectV1: Changed, Unchanged);
