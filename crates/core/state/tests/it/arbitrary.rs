//! Strategies for arbitrary commands. They use few different values, so that commands often affect the same objects.

mod values;

use proptest::{collection, option, prelude::*};
use quorate_model::{
    ClusterId, Epoch, FeatureLevel, Generation, Incarnation, InstanceKey, InstanceSpec, JoinNonce, Leadership, LeaseId,
    Lifetime, LogTime, MemberId, RemoveAfter, RequestKey, Revision, Term,
};
use quorate_state::{Authorization, CheckReport, Command, EntryPosition, LeaseGrant, Mutation, Sender, Takeover};

use crate::{
    naive::Naive,
    samples::{self, LEADERSHIP, bootstrap_at, grant, position},
};

/// A command with a timestamp. Its generations, leases and revisions may be placeholders, which are resolved when it is
/// applied.
#[derive(Debug, Clone)]
pub(crate) struct Step {
    stamp_ms: u64,
    command: Command,
    generation: GenerationChoice,
}

/// The generation in a command.
#[derive(Debug, Clone, Copy)]
enum GenerationChoice {
    /// None, as in commands of operators.
    Any,
    /// The current generation.
    Current,
    /// A fixed number.
    Fixed(u64),
}

impl Step {
    fn at_start(command: Command) -> Self {
        Self {
            stamp_ms: 0,
            command,
            generation: GenerationChoice::Any,
        }
    }

    /// Returns the command with placeholders replaced by values of the model.
    pub(crate) fn resolve(&self, naive: &Naive) -> Command {
        let mut command = self.command.clone();
        match &mut command {
            Command::Mutate(mutation) => self.resolve_mutation(mutation, naive),
            Command::Batch { key, items } => {
                *key = key.map(|key| with_lease(key, naive.any_lease(key.lease())));
                for (_, mutation) in items {
                    self.resolve_mutation(mutation, naive);
                }
            }
            Command::RevokeLease { id } => *id = naive.any_lease(*id),
            Command::LapseLeases { leases, .. } | Command::ReviveLeases { leases, .. } => {
                for (id, revision) in leases {
                    *id = naive.existing_lease(*id);
                    // 0 is a placeholder. Other numbers are used without a change, and are hardly ever valid.
                    if *revision == Revision::ZERO {
                        *revision = naive.changed(*id);
                    }
                }
            }
            Command::Bootstrap { .. }
            | Command::AllocateMember { .. }
            | Command::GrantLease { .. }
            | Command::GrantUnguardedLease(_)
            | Command::WriteCopies(_)
            | Command::SetOverride { .. }
            | Command::ClearOverride { .. }
            | Command::ExpireOverrides
            | Command::SetServiceSettings { .. }
            | Command::ClaimMember { .. }
            | Command::PassTime
            | Command::RaiseGuard { .. }
            | Command::DropGuard { .. }
            | Command::EndLeases(_)
            | Command::RecordUse(_)
            | Command::LapseRestoredLeases { .. }
            | Command::FailDeniedChecks(..)
            | Command::GrantWithSecret(..)
            | Command::SetProbers { .. }
            | Command::RaiseFeatureLevel { .. }
            | Command::SetEnforcement { .. }
            | Command::SetRole { .. }
            | Command::SetRoleIf(..)
            | Command::DeleteRole { .. }
            | Command::CreateToken { .. }
            | Command::Atomic(_)
            | Command::WriteKeys(_)
            | Command::GrantStrictLease(..)
            | Command::SetQuota(..)
            | Command::SetStoreSize(_)
            | Command::Consul(_)
            | Command::Login(_)
            | Command::SetSource(..)
            | Command::RevokeToken { .. } => {}
            // 0 is a placeholder here, too.
            Command::ReportChecks { probers, items, .. } => {
                if *probers == Revision::ZERO {
                    *probers = naive.probers.as_ref().map_or(Revision::ZERO, |(revision, _)| *revision);
                }
                for item in items.iter_mut().filter(|item| item.generation == Generation::new(0)) {
                    let current = naive.get(&item.key).map(|instance| instance.generation);
                    item.generation = current.unwrap_or(item.generation);
                }
            }
        }
        command
    }

    fn resolve_mutation(&self, mutation: &mut Mutation, naive: &Naive) {
        match mutation {
            Mutation::ForceAvailability { .. } => unreachable!("never generated"),
            Mutation::Update { key, generation, .. }
            | Mutation::Deregister { key, generation }
            | Mutation::SetAvailability { key, generation, .. }
            | Mutation::ReportCheck { key, generation, .. } => {
                *generation = match self.generation {
                    GenerationChoice::Any => None,
                    GenerationChoice::Current => naive.get(key).map(|instance| instance.generation),
                    GenerationChoice::Fixed(number) => Some(Generation::new(number)),
                };
            }
            Mutation::Register { lifetime, .. } => {
                if let Lifetime::Lease(id) = lifetime {
                    *id = naive.existing_lease(*id);
                }
            }
        }
    }

    pub(crate) fn stamp_ms(&self) -> u64 {
        self.stamp_ms
    }

    /// The position of the log entry at `index`, with the timestamp.
    pub(crate) fn at(&self, index: u64) -> EntryPosition {
        EntryPosition {
            time: LogTime::from_ms(self.stamp_ms),
            ..position(index)
        }
    }
}

fn with_lease(key: RequestKey, lease: LeaseId) -> RequestKey {
    RequestKey::new(lease, key.sequence(), key.acked_below()).expect("it was valid before")
}

/// One of the tokens of [`access_commands`], or an administrator.
pub(crate) fn sender() -> impl Strategy<Value = Sender> {
    prop_oneof![6 => (0_u64..4).prop_map(samples::bearer), 1 => Just(Sender::Administrator)]
}

/// Any authorization, and therefore any schema of a command.
pub(crate) fn authorization() -> impl Strategy<Value = Authorization> {
    let rules = option::of(prop_oneof![0_u64..20, any::<u64>()].prop_map(Revision::new));
    let address = option::of(any::<std::net::IpAddr>());
    let fan_out_max = option::of(prop_oneof![0_u32..20, any::<u32>()].prop_map(quorate_state::FanOut));
    (rules, option::of(sender()), address, fan_out_max).prop_map(|(rules, sender, address, fan_out_max)| {
        Authorization {
            rules,
            sender,
            address,
            fan_out_max,
        }
    })
}

/// Sequences in which callers with different roles use the same leases. Most reach level 4 or a newer one, and
/// enforce access.
pub(crate) fn steps_of_senders() -> impl Strategy<Value = Vec<(Step, Sender)>> {
    let command = prop_oneof![
        3 => mutation().prop_map(Command::Mutate),
        8 => lease_commands(),
        1 => liveness_commands(),
        1 => access_commands(),
    ];
    let setup = [
        samples::set_role("a", &["register default/w*", "read */*"]),
        samples::set_role("b", &["register other/*", "register default/api"]),
        samples::create_token(0, &["a"], 0),
        samples::create_token(1, &["b"], 0),
        samples::create_token(2, &["a", "b"], 0),
        samples::set_enforcement(true),
    ];
    let level = (4..=FeatureLevel::NEWEST.get()).prop_map(FeatureLevel::new);
    let parts = (steps_of(command, 60), 3_usize..10, collection::vec(sender(), 70), level);
    parts.prop_map(move |(mut steps, start, senders, level)| {
        let start = start.min(steps.len());
        steps.splice(start..start, setup.clone().map(Step::at_start));
        steps.insert(
            start,
            Step::at_start(Command::RaiseFeatureLevel { by: LEADERSHIP, level }),
        );
        steps.into_iter().zip(senders).collect()
    })
}

pub(crate) fn steps() -> impl Strategy<Value = Vec<Step>> {
    steps_of(command(), 60)
}

/// Longer sequences for leases that are created and removed in few services.
pub(crate) fn steps_of_leases() -> impl Strategy<Value = Vec<Step>> {
    let command = prop_oneof![
        8 => registration(values::key_of_few_services(), values::spec()).prop_map(Command::Mutate),
        2 => mutation().prop_map(Command::Mutate),
        4 => lease_commands(),
        10 => liveness_commands(),
        2 => operator_commands(),
    ];
    steps_of(command, 250)
}

fn steps_of(command: impl Strategy<Value = Command>, max: usize) -> impl Strategy<Value = Vec<Step>> {
    let generation = prop_oneof![
        Just(GenerationChoice::Any),
        Just(GenerationChoice::Current),
        (0_u64..40).prop_map(GenerationChoice::Fixed)
    ];
    // Mostly short steps, with some long ones, so that all kinds of timeouts expire.
    let later_ms = prop_oneof![
        10 => 0_u64..20,
        3 => 500_u64..3_000,
        2 => 5_000_u64..40_000,
        1 => Just(600_000),
        1 => prop::sample::select(vec![0, 0, 86_400_000, 172_800_000]),
    ];
    // Timestamps of different leaders, some of which are behind.
    let behind_ms = prop_oneof![4 => Just(0), 1 => 0_u64..60];
    let step = (later_ms, behind_ms, command, generation);
    let initial_steps = |level| {
        let commands = [
            bootstrap_at(level),
            grant("p", 1),
            grant("", 2),
            samples::grant_unguarded("u"),
        ];
        commands.map(Step::at_start)
    };
    // Usually starts with the bootstrap and leases for later writes. Sometimes the bootstrap comes later or never.
    let bootstrap_level = option::weighted(0.9, level());
    (bootstrap_level, collection::vec(step, 0..max)).prop_map(move |(bootstrap_level, steps)| {
        let mut time_ms = 0;
        let steps = steps.into_iter().map(|(later_ms, behind_ms, command, generation)| {
            time_ms += later_ms;
            let stamp_ms = u64::saturating_sub(time_ms, behind_ms);
            Step {
                stamp_ms,
                command,
                generation,
            }
        });
        bootstrap_level
            .into_iter()
            .flat_map(initial_steps)
            .chain(steps)
            .collect()
    })
}

pub(crate) fn command() -> impl Strategy<Value = Command> {
    prop_oneof![
        3 => member_commands(),
        14 => mutation().prop_map(Command::Mutate),
        12 => lease_commands(),
        7 => liveness_commands(),
        9 => operator_commands(),
        8 => check_commands(),
        8 => access_commands(),
    ]
}

/// Uses few roles and tokens. These commands take effect in the steps that reach the necessary feature level.
fn access_commands() -> impl Strategy<Value = Command> {
    let role_name = || prop::sample::select(vec!["a", "a", "b", "b", "admin"]);
    let rules = prop::sample::subsequence(
        vec!["read */*", "register default/w*", "operate other/api", "cluster-read"],
        0..4,
    );
    let names = prop::sample::subsequence(vec!["a", "b", "admin"], 1..3);
    let expires_at_ms = prop::sample::select(vec![0, 900, 2_000]);
    prop_oneof![
        1 => any::<bool>().prop_map(samples::set_enforcement),
        4 => (role_name(), rules).prop_map(|(name, rules)| samples::set_role(name, &rules)),
        1 => role_name().prop_map(samples::delete_role),
        4 => (0_u64..4, names, expires_at_ms).prop_map(|(id, names, at)| samples::create_token(id, &names, at)),
        1 => (0_u64..4).prop_map(samples::revoke_token),
    ]
}

/// Uses few members, which are mostly the same in all commands.
fn check_commands() -> impl Strategy<Value = Command> {
    let members = prop_oneof![3 => Just(vec![1_u64, 2, 3]), 1 => collection::vec(1_u64..5, 0..4)];
    let set = members.prop_map(|members| Command::SetProbers {
        members: members.into_iter().map(member).collect(),
    });
    let mostly_valid = || prop_oneof![15 => Just(0_u64), 1 => 1_u64..60];
    let found = (values::check_name(), values::verdict(), values::output());
    let item = (values::key(), mostly_valid(), found);
    let item = item.prop_map(|(key, generation, (check, verdict, output))| CheckReport {
        key,
        generation: Generation::new(generation),
        check,
        verdict,
        output,
    });
    let report = (mostly_valid(), 1_u64..4, collection::vec(item, 0..8));
    prop_oneof![
        1 => set,
        4 => report.prop_map(|(probers, reporter, items)| Command::ReportChecks {
            probers: Revision::new(probers),
            reporter: member(reporter),
            items,
        }),
    ]
}

fn member(id: u64) -> MemberId {
    MemberId::try_from(id).expect("not 0")
}

/// The leadership of the entry, or sometimes an earlier one.
fn leadership() -> impl Strategy<Value = Leadership> {
    prop_oneof![9 => Just(LEADERSHIP), 1 => Just(Leadership { term: Term::new(2), ..LEADERSHIP })]
}

fn level() -> impl Strategy<Value = FeatureLevel> {
    (0..=FeatureLevel::NEWEST.get()).prop_map(FeatureLevel::new)
}

fn liveness_commands() -> impl Strategy<Value = Command> {
    let leases = || {
        let revision = prop_oneof![12 => Just(0_u64), 1 => 1_u64..60].prop_map(Revision::new);
        collection::vec(((0_u64..200).prop_map(LeaseId::new), revision), 0..5)
    };
    prop_oneof![
        6 => (leadership(), leases()).prop_map(|(by, leases)| Command::LapseLeases { by, leases }),
        3 => (leadership(), leases()).prop_map(|(by, leases)| Command::ReviveLeases { by, leases }),
        4 => Just(Command::PassTime),
        1 => (values::guard_scope(), values::guard_time())
            .prop_map(|(scope, lasts)| Command::RaiseGuard { scope, lasts }),
        1 => values::guard_scope().prop_map(|scope| Command::DropGuard { scope }),
    ]
}

fn member_commands() -> impl Strategy<Value = Command> {
    let nonce = || (0_u128..5).prop_map(JoinNonce::new);
    let claim = (2_u64..5, nonce(), nonce()).prop_map(|(id, reserved, nonce)| Command::ClaimMember {
        id: MemberId::try_from(id).expect("not 0"),
        reserved,
        nonce,
    });
    prop_oneof![
        1 => (0xC1_u128..0xC3, 1_u64..3, level(), any::<bool>()).prop_map(|(id, epoch, level, enforces_access)| Command::Bootstrap {
            cluster_id: ClusterId::new(id),
            epoch: Epoch::new(epoch),
            level,
            enforces_access,
        }),
        1 => (leadership(), level()).prop_map(|(by, level)| Command::RaiseFeatureLevel { by, level }),
        2 => nonce().prop_map(|nonce| Command::AllocateMember { nonce }),
        2 => claim,
    ]
}

fn lease_commands() -> impl Strategy<Value = Command> {
    let grant = (
        option::of("[op]"),
        1_u64..4,
        values::ttl(),
        values::remove_after(),
        0_u64..3,
    );
    let grant = grant.prop_map(|(owner, incarnation, ttl, remove_after, granted_at_ms)| LeaseGrant {
        owner: owner.map(|owner| owner.as_str().parse().expect("valid")),
        incarnation: Incarnation::try_from(incarnation).expect("not 0"),
        ttl,
        remove_after: remove_after.unwrap_or(RemoveAfter::default_for(ttl)),
        granted_at_ms,
    });
    let grant = (grant, prop::bool::weighted(0.3)).prop_map(|(grant, is_unguarded)| {
        if is_unguarded {
            return Command::GrantUnguardedLease(grant);
        }
        Command::GrantLease {
            owner: grant.owner,
            incarnation: grant.incarnation,
            ttl: grant.ttl,
            remove_after: grant.remove_after,
            granted_at_ms: grant.granted_at_ms,
        }
    });
    let items = collection::vec((0_u32..3, mutation()), 0..4);
    let batch =
        (option::weighted(0.8, values::request_key()), items).prop_map(|(key, items)| Command::Batch { key, items });
    prop_oneof![
        3 => grant,
        1 => (0_u64..4).prop_map(|choice| Command::RevokeLease { id: LeaseId::new(choice) }),
        8 => batch,
    ]
}

fn operator_commands() -> impl Strategy<Value = Command> {
    let set = (values::override_spec(), values::expires_after(), 0_u64..3);
    let set = set.prop_map(|(spec, expires_after, set_at_ms)| Command::SetOverride {
        spec,
        expires_after,
        set_at_ms,
        force: false,
    });
    let settings = (values::key(), values::settings_patch(), any::<bool>());
    let settings = settings.prop_map(|(key, patch, reset)| Command::SetServiceSettings {
        min_available: None,
        service: key.service_key(),
        patch,
        reset,
    });
    prop_oneof![
        4 => set,
        1 => values::target().prop_map(|target| Command::ClearOverride { target, force: false }),
        2 => Just(Command::ExpireOverrides),
        2 => settings,
    ]
}

fn registration(
    key: impl Strategy<Value = InstanceKey>,
    spec: impl Strategy<Value = InstanceSpec>,
) -> impl Strategy<Value = Mutation> {
    let register = (
        key,
        spec,
        any::<bool>(),
        values::lifetime(),
        prop::bool::weighted(0.8),
        0_u64..3,
    );
    register.prop_map(
        |(key, spec, takeover, lifetime, omits_holder, registered_at_ms)| Mutation::Register {
            key,
            spec: match lifetime {
                // Registrations with a lease may omit the holder. A generated one is mostly another one than that of
                // the lease.
                Lifetime::Lease(_) if omits_holder => values::without_holder(spec),
                Lifetime::Lease(_) | Lifetime::Ttl(_) | Lifetime::Persistent => spec,
            },
            takeover: if takeover {
                Takeover::Allowed
            } else {
                Takeover::Forbidden
            },
            lifetime,
            registered_at_ms,
        },
    )
}

pub(crate) fn mutation() -> impl Strategy<Value = Mutation> {
    let register = registration(values::key(), values::checked_spec());
    let update = (values::key(), values::patch()).prop_map(|(key, patch)| Mutation::Update {
        key,
        generation: None,
        patch,
    });
    let deregister = values::key().prop_map(|key| Mutation::Deregister { key, generation: None });
    let set_availability = (values::key(), values::availability());
    let set_availability = set_availability.prop_map(|(key, (availability, drain))| Mutation::SetAvailability {
        key,
        availability,
        drain,
        generation: None,
    });
    let found = (values::check_name(), values::verdict(), values::output());
    let report_check = (values::key(), found).prop_map(|(key, (check, verdict, output))| Mutation::ReportCheck {
        key,
        generation: None,
        check,
        verdict,
        output,
    });
    prop_oneof![
        10 => register,
        5 => update,
        3 => deregister,
        5 => set_availability,
        3 => report_check,
    ]
}
