//! One outcome of each kind.

use super::*;

pub(super) fn outcomes() -> Vec<Outcome> {
    let (generation, revision) = (Generation::new(5), Revision::new(300));
    let registered = |change| {
        Outcome::Mutated(MutationOutcome::Registered {
            generation,
            revision,
            change,
            lease: None,
        })
    };
    let limits = [
        Limit::InstancesPerService,
        Limit::InstancesPerCluster,
        Limit::InstanceLen,
        Limit::MemberIds,
    ];
    let mut outcomes = vec![
        Outcome::Bootstrapped,
        Outcome::MemberAllocated(MemberId::FIRST),
        registered(RegistrationChange::Created),
        registered(RegistrationChange::Updated),
        registered(RegistrationChange::Unchanged),
        registered(RegistrationChange::Restarted),
        registered(RegistrationChange::TakenOver),
        Outcome::Mutated(MutationOutcome::Deregistered { existed: true }),
    ];
    for effect in [Effect::Changed, Effect::Unchanged] {
        outcomes.push(Outcome::Mutated(MutationOutcome::Updated {
            generation,
            revision,
            effect,
        }));
        outcomes.push(Outcome::Mutated(MutationOutcome::AvailabilitySet {
            generation,
            revision,
            effect,
        }));
    }
    let rejections = [
        Rejection::Invalid { reason: "why".into() },
        Rejection::AlreadyExists { owner: None },
        Rejection::AlreadyExists {
            owner: Some("pod".parse().expect("valid")),
        },
        Rejection::StaleGeneration { current: generation },
        Rejection::NotFound,
        Rejection::NotBootstrapped,
        Rejection::AlreadyBootstrapped { cluster_id: CLUSTER },
    ];
    let over = limits.map(|limit| Rejection::LimitExceeded { limit });
    outcomes.extend(rejections.into_iter().chain(over).map(Outcome::Rejected));
    outcomes.extend(later_outcomes());
    outcomes
}

/// Outcomes that were added after the first ones.
fn later_outcomes() -> Vec<Outcome> {
    let (generation, revision) = (Generation::new(5), Revision::new(300));
    let items = vec![
        Ok(MutationOutcome::Registered {
            generation,
            revision,
            change: RegistrationChange::TakenOver,
            lease: None,
        }),
        Ok(MutationOutcome::Updated {
            generation,
            revision,
            effect: Effect::Changed,
        }),
        Ok(MutationOutcome::Deregistered { existed: false }),
        Ok(MutationOutcome::AvailabilitySet {
            generation,
            revision,
            effect: Effect::Unchanged,
        }),
        Err(Rejection::KeyReused),
        Err(Rejection::AlreadyExists { owner: None }),
    ];
    let effect = Effect::Changed;
    let mut outcomes = vec![
        Outcome::Batch(vec![]),
        Outcome::Batch(items),
        Outcome::LeaseGranted {
            id: LeaseId::new(300),
            ttl: LeaseTtl::default(),
            remove_after: RemoveAfter::default_for(LeaseTtl::default()),
            effect,
        },
        Outcome::LeaseRevoked { existed: true },
        Outcome::OverrideSet { revision, effect },
        Outcome::OverrideCleared { existed: true },
        Outcome::OverridesExpired { count: 300 },
        Outcome::SettingsSet {
            settings: ServiceSettings::default().patched(&full_settings()),
            effect,
        },
    ];
    let window_start = Sequence::try_from(300).expect("not 0");
    let rejections = [
        Rejection::LeaseNotFound,
        Rejection::SequenceTooOld { window_start },
        Rejection::KeyReused,
        Rejection::NotReserved,
    ];
    let limits = [
        Limit::Leases,
        Limit::RetainedOutcomesPerLease,
        Limit::RetainedOutcomes,
        Limit::Overrides,
        Limit::ServiceSettings,
        Limit::BatchItems,
    ];
    let over = limits.map(|limit| Rejection::LimitExceeded { limit });
    outcomes.extend(rejections.into_iter().chain(over).map(Outcome::Rejected));
    outcomes.extend(outcomes_of_liveness());
    outcomes
}

/// Outcomes that were added with lapsing leases.
fn outcomes_of_liveness() -> Vec<Outcome> {
    let registered = MutationOutcome::Registered {
        generation: Generation::new(5),
        revision: Revision::new(300),
        change: RegistrationChange::Restarted,
        lease: Some(LeaseId::new(301)),
    };
    let granted = Outcome::LeaseGranted {
        id: LeaseId::new(300),
        ttl: LeaseTtl::default(),
        remove_after: RemoveAfter::from_ms(1_000).expect("valid"),
        effect: Effect::Unchanged,
    };
    let outcomes = vec![
        Outcome::Mutated(registered),
        Outcome::Batch(vec![Ok(registered), Err(Rejection::LeaseLapsed)]),
        granted,
        Outcome::LeasesLapsed { count: 300 },
        Outcome::LeasesRevived { count: 5 },
        Outcome::TimePassed { count: u32::MAX },
        Outcome::GuardRaised {
            effect: Effect::Changed,
        },
        Outcome::GuardDropped { existed: true },
        Outcome::Rejected(Rejection::LeaseLapsed),
    ];
    let over = [Limit::InstancesPerLease, Limit::Guards].map(|limit| Rejection::LimitExceeded { limit });
    let over = over.map(Outcome::Rejected);
    outcomes.into_iter().chain(over).chain(outcomes_of_checks()).collect()
}

/// Outcomes that were added with checks.
fn outcomes_of_checks() -> Vec<Outcome> {
    let reported = MutationOutcome::CheckReported {
        generation: Generation::new(5),
        revision: Revision::new(300),
        effect: Effect::Unchanged,
    };
    vec![
        Outcome::Mutated(reported),
        Outcome::Batch(vec![Ok(reported), Err(Rejection::CheckNotFound)]),
        Outcome::ProbersSet {
            effect: Effect::Changed,
        },
        Outcome::ChecksReported { count: 300 },
        Outcome::Rejected(Rejection::CheckNotFound),
        Outcome::FeatureLevelRaised {
            level: FeatureLevel::new(1),
            effect: Effect::Changed,
        },
    ]
    .into_iter()
    .chain(outcomes_of_access())
    .collect()
}

/// Outcomes that were added with feature level 2.
fn outcomes_of_access() -> Vec<Outcome> {
    let effect = Effect::Unchanged;
    let outcomes = [
        Outcome::AccessChanged { effect },
        Outcome::AccessRemoved { existed: true },
    ];
    let rejections = [
        Rejection::AccessNarrowed,
        Rejection::RoleNotFound { role: role_name("all") },
        Rejection::RoleInUse { tokens: 300 },
        Rejection::BuiltInRole,
        Rejection::TokenExists,
        Rejection::LimitExceeded { limit: Limit::Roles },
        Rejection::LimitExceeded { limit: Limit::Tokens },
    ];
    let rejections = rejections.into_iter().map(Outcome::Rejected);
    outcomes
        .into_iter()
        .chain(rejections)
        .chain(keys::outcomes())
        .chain(consul::outcomes())
        .chain(crate::governance::outcomes())
        .collect()
}
