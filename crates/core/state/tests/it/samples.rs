//! Values and commands for tests.

use std::collections::BTreeSet;

use quorate_model::{
    AnyOverrideTarget, Availability, ClusterId, DrainTime, Endpoint, Endpoints, Epoch, ExpiresAfter, FeatureLevel,
    Generation, GuardScope, GuardTime, Incarnation, InstanceId, InstanceKey, InstancePatch, InstanceSpec, JoinNonce,
    Leadership, LeaseId, LeaseTtl, Lifetime, LogIndex, LogTime, MemberId, NamespaceName, OverrideKind, OverrideSpec,
    OverrideTarget, RemoveAfter, RequestKey, Revision, Role, RoleName, Sequence, ServiceKey, ServiceName,
    SettingsPatch, SpecParts, Term, Token, TokenHash, TokenId, Weight,
};
use quorate_state::{
    AtomicBatch, Authorization, Command, EntryPosition, Event, LeaseGrant, Mutation, Operation, Outcome, Sender, State,
    Takeover,
    snapshot::{Decoder, Encoder, RaftMeta},
};

pub(crate) const CLUSTER: ClusterId = ClusterId::new(0xC1);

/// The leadership that proposes the entries of the tests.
pub(crate) const LEADERSHIP: Leadership = Leadership {
    term: Term::new(3),
    leader: MemberId::FIRST,
};

pub(crate) fn key(id: &str) -> InstanceKey {
    InstanceKey {
        namespace: NamespaceName::default(),
        service: ServiceName::try_from("web").expect("valid"),
        id: InstanceId::try_from(id).expect("valid"),
    }
}

pub(crate) fn web() -> ServiceKey {
    key("any").service_key()
}

/// Parts at `10.0.0.1:port`.
pub(crate) fn parts(port: u16) -> SpecParts {
    SpecParts::new(Endpoints::from(Endpoint {
        address: "10.0.0.1".parse().expect("valid"),
        port: port.try_into().expect("valid"),
        protocol: None,
    }))
}

pub(crate) fn spec(parts: SpecParts) -> InstanceSpec {
    InstanceSpec::new(parts).expect("small enough")
}

/// A spec at `10.0.0.1:port` with this holder. An empty `owner` or an `incarnation` of 0 is omitted.
pub(crate) fn spec_of(port: u16, owner: &str, incarnation: u64) -> InstanceSpec {
    let mut parts = parts(port);
    parts.holder.owner = (!owner.is_empty()).then(|| owner.parse().expect("valid"));
    parts.holder.incarnation = Incarnation::try_from(incarnation).ok();
    spec(parts)
}

pub(crate) fn bootstrap() -> Command {
    bootstrap_at(FeatureLevel::ZERO)
}

pub(crate) fn bootstrap_at(level: FeatureLevel) -> Command {
    Command::Bootstrap {
        cluster_id: CLUSTER,
        epoch: Epoch::new(1),
        level,
        enforces_access: false,
    }
}

pub(crate) fn allocate(nonce: u128) -> Command {
    Command::AllocateMember {
        nonce: JoinNonce::new(nonce),
    }
}

pub(crate) fn register(id: &str, spec: InstanceSpec) -> Command {
    Command::Mutate(Mutation::Register {
        key: key(id),
        spec,
        takeover: Takeover::Forbidden,
        lifetime: Lifetime::Persistent,
        registered_at_ms: 1_000,
    })
}

pub(crate) fn take_over(id: &str, spec: InstanceSpec) -> Command {
    Command::Mutate(Mutation::Register {
        key: key(id),
        spec,
        takeover: Takeover::Allowed,
        lifetime: Lifetime::Persistent,
        registered_at_ms: 2_000,
    })
}

pub(crate) fn update(id: &str, generation: Option<u64>, patch: InstancePatch) -> Command {
    Command::Mutate(Mutation::Update {
        key: key(id),
        generation: generation.map(Generation::new),
        patch,
    })
}

pub(crate) fn deregister(id: &str, generation: Option<u64>) -> Command {
    Command::Mutate(Mutation::Deregister {
        key: key(id),
        generation: generation.map(Generation::new),
    })
}

pub(crate) fn set_availability(id: &str, availability: Availability, generation: Option<u64>) -> Command {
    Command::Mutate(Mutation::SetAvailability {
        key: key(id),
        availability,
        drain: None,
        generation: generation.map(Generation::new),
    })
}

/// A batch of `items` with the request key `(lease, sequence)`, which acknowledges nothing.
pub(crate) fn batch(key: Option<(u64, u64)>, items: Vec<Command>) -> Command {
    let key = key.map(|(lease, sequence)| request_key(lease, sequence, 1));
    let items = items.into_iter().map(|item| {
        let Command::Mutate(mutation) = item else {
            panic!("not a mutation: {item:?}");
        };
        mutation
    });
    let items = (0..).zip(items).collect();
    Command::Batch { key, items }
}

/// An atomic batch of `items`, without conditions.
pub(crate) fn atomic(items: Vec<Command>) -> Command {
    let Command::Batch { items, .. } = batch(None, items) else {
        unreachable!("the sample is a batch");
    };
    Command::Atomic(Box::new(AtomicBatch {
        operations: items.into_iter().map(|(_, it)| Operation::Mutate(it)).collect(),
        ..AtomicBatch::default()
    }))
}

pub(crate) fn request_key(lease: u64, sequence: u64, acked_below: u64) -> RequestKey {
    let number = |number: u64| Sequence::try_from(number).expect("not 0");
    RequestKey::new(LeaseId::new(lease), number(sequence), number(acked_below)).expect("not above")
}

pub(crate) fn grant(owner: &str, incarnation: u64) -> Command {
    Command::GrantLease {
        owner: (!owner.is_empty()).then(|| owner.parse().expect("valid")),
        incarnation: incarnation.try_into().expect("not 0"),
        ttl: LeaseTtl::default(),
        remove_after: RemoveAfter::default_for(LeaseTtl::default()),
        granted_at_ms: 1_000,
    }
}

/// Grants a lease with a TTL of 10 s and the given `remove_after` to incarnation 1 of the owner.
pub(crate) fn grant_with_remove_after(owner: &str, remove_after_ms: u64) -> Command {
    Command::GrantLease {
        owner: Some(owner.parse().expect("valid")),
        incarnation: 1.try_into().expect("not 0"),
        ttl: ttl(10_000),
        remove_after: RemoveAfter::from_ms(remove_after_ms).expect("valid"),
        granted_at_ms: 1_000,
    }
}

/// Grants an unguarded lease with a TTL of 10 s to incarnation 1 of the owner. It expires 30 s after its lapse.
pub(crate) fn grant_unguarded(owner: &str) -> Command {
    Command::GrantUnguardedLease(LeaseGrant {
        owner: Some(owner.parse().expect("valid")),
        incarnation: 1.try_into().expect("not 0"),
        ttl: ttl(10_000),
        remove_after: RemoveAfter::from_ms(30_000).expect("valid"),
        granted_at_ms: 1_000,
    })
}

pub(crate) fn ttl(ms: u64) -> LeaseTtl {
    LeaseTtl::from_ms(ms).expect("valid")
}

/// Registers an instance with any lifetime.
pub(crate) fn register_with_lifetime(id: &str, spec: InstanceSpec, lifetime: Lifetime) -> Command {
    Command::Mutate(Mutation::Register {
        key: key(id),
        spec,
        takeover: Takeover::Forbidden,
        lifetime,
        registered_at_ms: 1_000,
    })
}

/// Registers an instance at `10.0.0.1:80` with an existing lease.
pub(crate) fn register_with_lease(id: &str, lease: u64) -> Command {
    register_with_lifetime(id, spec_of(80, "", 0), Lifetime::Lease(LeaseId::new(lease)))
}

/// Registers an instance at `10.0.0.1:80` with its own lease.
pub(crate) fn register_with_ttl(id: &str, ttl_ms: u64) -> Command {
    register_with_lifetime(id, spec_of(80, "", 0), Lifetime::Ttl(ttl(ttl_ms)))
}

pub(crate) fn drain(id: &str, ms: u64) -> Command {
    Command::Mutate(Mutation::SetAvailability {
        key: key(id),
        availability: Availability::Draining,
        drain: DrainTime::from_ms(ms).ok(),
        generation: None,
    })
}

/// Lapses leases, each with the revision of its last change.
pub(crate) fn lapse(leases: &[(u64, u64)]) -> Command {
    Command::LapseLeases {
        by: LEADERSHIP,
        leases: pairs(leases),
    }
}

/// Revives leases, each with the revision of its lapse.
pub(crate) fn revive(leases: &[(u64, u64)]) -> Command {
    Command::ReviveLeases {
        by: LEADERSHIP,
        leases: pairs(leases),
    }
}

fn pairs(leases: &[(u64, u64)]) -> Vec<(LeaseId, Revision)> {
    let leases = leases.iter();
    leases
        .map(|(id, revision)| (LeaseId::new(*id), Revision::new(*revision)))
        .collect()
}

pub(crate) fn raise_guard(scope: GuardScope, ms: u64) -> Command {
    Command::RaiseGuard {
        scope,
        lasts: GuardTime::from_ms(ms).expect("valid"),
    }
}

pub(crate) fn drop_guard(scope: GuardScope) -> Command {
    Command::DropGuard { scope }
}

/// The scope of the service `web`.
pub(crate) fn web_scope() -> GuardScope {
    GuardScope::Service(web())
}

pub(crate) fn zone_scope(zone: &str) -> GuardScope {
    GuardScope::Zone(zone.parse().expect("valid"))
}

/// The scope of the default namespace.
pub(crate) fn namespace_scope() -> GuardScope {
    GuardScope::Namespace(NamespaceName::default())
}

pub(crate) fn revoke(lease: u64) -> Command {
    Command::RevokeLease {
        id: LeaseId::new(lease),
    }
}

pub(crate) fn disable_target(id: &str) -> AnyOverrideTarget {
    OverrideTarget::Disable { key: key(id) }.into()
}

pub(crate) fn weight_target(id: &str) -> AnyOverrideTarget {
    OverrideTarget::Weight { key: key(id) }.into()
}

/// Disables a zone for `service` in the default namespace, or for all services if that is absent.
pub(crate) fn zone_out_target(service: Option<&str>, zone: &str) -> AnyOverrideTarget {
    OverrideTarget::ZoneOut {
        namespace: NamespaceName::default(),
        service: service.map(|service| service.parse().expect("valid")),
        zone: zone.parse().expect("valid"),
    }
    .into()
}

/// Sets an override, with a weight of 7 if the target is a weight. It never expires if `expires_after_ms` is 0.
pub(crate) fn set_override(target: AnyOverrideTarget, expires_after_ms: u64) -> Command {
    let weight = match target.kind() {
        OverrideKind::Weight => Some(Weight::new(7)),
        OverrideKind::Disable | OverrideKind::ZoneOut => None,
    };
    Command::SetOverride {
        spec: OverrideSpec::new(target, weight, "why".parse().expect("valid")).expect("valid"),
        expires_after: ExpiresAfter::from_ms(expires_after_ms).ok(),
        set_at_ms: 1_000,
        force: false,
    }
}

pub(crate) fn clear_override(target: AnyOverrideTarget) -> Command {
    Command::ClearOverride { target, force: false }
}

/// Changes the settings of the service `web`.
pub(crate) fn set_settings(patch: SettingsPatch, reset: bool) -> Command {
    Command::SetServiceSettings {
        service: web(),
        patch,
        min_available: None,
        reset,
    }
}

/// Changes the protected minimum only.
pub(crate) fn minimum_patch(count: u32) -> SettingsPatch {
    SettingsPatch {
        protect_minimum: Some(count.try_into().expect("valid")),
        ..SettingsPatch::default()
    }
}

pub(crate) fn claim(id: u64, reserved: u128, nonce: u128) -> Command {
    Command::ClaimMember {
        id: id.try_into().expect("not 0"),
        reserved: JoinNonce::new(reserved),
        nonce: JoinNonce::new(nonce),
    }
}

pub(crate) fn role_name(name: &str) -> RoleName {
    name.parse().expect("valid")
}

pub(crate) fn role(name: &str, rules: &[&str]) -> Role {
    let rules = rules.iter().map(|rule| rule.parse().expect("valid"));
    Role::new(role_name(name), rules.collect()).expect("few rules")
}

/// A token that was created at 1 s, and never expires if `expires_at_ms` is 0.
pub(crate) fn token(id: u64, roles: &[&str], expires_at_ms: u64) -> Token {
    let roles: BTreeSet<RoleName> = roles.iter().map(|name| role_name(name)).collect();
    let hash = TokenHash::new([u8::try_from(id % 256).expect("below 256"); 32]);
    let expires_at_ms = (expires_at_ms > 0).then_some(expires_at_ms);
    let id = TokenId::try_from(id).expect("valid");
    Token::new((id, hash), roles, "".parse().expect("valid"), 1_000, expires_at_ms).expect("few roles")
}

pub(crate) fn set_enforcement(enforced: bool) -> Command {
    Command::SetEnforcement { enforced }
}

pub(crate) fn set_role(name: &str, rules: &[&str]) -> Command {
    let role = role(name, rules);
    Command::SetRole { role }
}

pub(crate) fn delete_role(name: &str) -> Command {
    let name = role_name(name);
    Command::DeleteRole { name }
}

pub(crate) fn create_token(id: u64, roles: &[&str], expires_at_ms: u64) -> Command {
    let token = token(id, roles, expires_at_ms);
    Command::CreateToken { token }
}

pub(crate) fn revoke_token(id: u64) -> Command {
    let id = TokenId::try_from(id).expect("valid");
    Command::RevokeToken { id }
}

/// Encodes a command as a member does that authorizes it by `view`.
pub(crate) fn authorize(view: &State, command: &Command) -> Vec<u8> {
    authorize_from(view, command, None)
}

/// The same for a command that may name its sender.
pub(crate) fn authorize_from(view: &State, command: &Command, sender: Option<Sender>) -> Vec<u8> {
    let rules = view.access().authorization();
    let encoded = command.encode_authorized(Authorization {
        rules,
        sender,
        ..Authorization::default()
    });
    encoded.expect("short").to_vec()
}

/// The bearer of a token.
pub(crate) fn bearer(id: u64) -> Sender {
    Sender::Token(TokenId::try_from(id).expect("valid"))
}

/// The position of an entry with timestamp 0.
pub(crate) fn position(index: u64) -> EntryPosition {
    EntryPosition {
        index: LogIndex::new(index),
        time: LogTime::ZERO,
        leadership: LEADERSHIP,
    }
}

/// A state to which commands are applied one by one, from log index 1.
#[derive(Debug, Default)]
pub(crate) struct Node {
    pub(crate) state: State,
}

impl Node {
    /// A node of a bootstrapped cluster. The next command is at revision 2.
    pub(crate) fn bootstrapped() -> Self {
        let mut node = Self::default();
        assert_eq!(node.apply(&bootstrap()), (Outcome::Bootstrapped, vec![]));
        node
    }

    /// A node of a cluster that was bootstrapped at this feature level.
    pub(crate) fn at_level(level: FeatureLevel) -> Self {
        let mut node = Self::default();
        assert_eq!(node.apply(&bootstrap_at(level)), (Outcome::Bootstrapped, vec![]));
        node
    }

    pub(crate) fn apply(&mut self, command: &Command) -> (Outcome, Vec<Event>) {
        self.apply_stamped(0, command)
    }

    /// Applies a command from an entry with a timestamp.
    pub(crate) fn apply_stamped(&mut self, ms: u64, command: &Command) -> (Outcome, Vec<Event>) {
        let at = EntryPosition {
            time: LogTime::from_ms(ms),
            ..position(self.state.applied().get() + 1)
        };
        self.state.apply(at, command)
    }

    /// Applies the encoded command of a sender that a member has authorized by the current state.
    pub(crate) fn apply_from(&mut self, sender: Sender, command: &Command) -> Outcome {
        let bytes = authorize_from(&self.state, command, Some(sender));
        let at = position(self.state.applied().get() + 1);
        self.state.apply_with_changes(at, &bytes).expect("readable").0
    }

    /// Applies a command, and checks that it changes nothing. Returns its outcome.
    pub(crate) fn apply_unchanged(&mut self, command: &Command) -> Outcome {
        let (before, views) = (self.state.hash(), self.state.clone());
        let (outcome, events) = self.apply(command);
        assert_eq!(events, vec![], "an event of {command:?}");
        assert_eq!(self.state.hash(), before, "a change by {command:?}");
        assert!(self.state.all_services().eq(views.all_services()));
        outcome
    }
}

/// Encodes a snapshot of `state`, and decodes it again.
pub(crate) fn snapshot_round_trip(state: &State) -> State {
    let mut decoder = Decoder::new();
    for chunk in Encoder::new(state, RaftMeta::default()).expect("no membership") {
        decoder.push(&chunk).expect("a chunk of the encoder");
    }
    decoder.finish().expect("all chunks").1
}
