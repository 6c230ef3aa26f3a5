//! A second implementation of the canonical encoding, to verify the state hash.

use std::net::IpAddr;

use quorate_model::{
    AddressKind, AnyOverrideTarget, Availability, Check, CheckState, Checks, Endpoint, Endpoints, GuardCause,
    GuardScope, Health, Instance, InstanceKey, InstanceParts, InstancePatch, InstanceSpec, Lapse, LeaseKind, Lifetime,
    Locality, Metadata, Override, OverrideTarget, Patch, Probe, Role, ServiceKey, ServiceSettings, StateHash, Tags,
    Token, TokenId, Verdict,
};
use quorate_state::{Effect, ItemOutcome, Limit, Mutation, MutationOutcome, RegistrationChange, Rejection, Takeover};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use crate::naive::{Naive, NaiveGuard, NaiveGuardState, NaiveLease, NaiveOutcome};

/// Computes the state hash from the naive model.
pub(crate) fn hash(naive: &Naive) -> StateHash {
    let cluster = naive.bootstrapped.map(|(id, epoch)| {
        Canonical::of(0)
            .number(id.get())
            .number(epoch.get())
            .number(0_u64)
            .number(naive.last_member)
    });
    let nonces = naive
        .nonces
        .iter()
        .map(|(member, nonce)| Canonical::of(1).number(*member).number(*nonce));
    let time = (naive.log_time_ms > 0).then(|| Canonical::of(3).number(naive.log_time_ms));
    let is_behind = naive.aging_cursor != (naive.log_time_ms, u64::MAX);
    let aging_cursor = is_behind.then(|| {
        Canonical::of(13)
            .number(naive.aging_cursor.0)
            .number(naive.aging_cursor.1)
    });
    let settings = naive
        .settings
        .iter()
        .map(|(service, settings)| service_settings(service, *settings));
    let has_enforcement = naive.enforced || naive.narrowed_at > 0;
    let enforcement = has_enforcement.then(|| {
        Canonical::of(15)
            .raw(&[u8::from(naive.enforced)])
            .number(naive.narrowed_at)
    });
    let level = (naive.level > 0).then(|| Canonical::of(14).raw(&[naive.level]));
    cluster
        .into_iter()
        .chain(level)
        .chain(nonces)
        .chain(naive.instances.iter().map(instance))
        .chain(time)
        .chain(aging_cursor)
        .chain(naive.leases.iter().map(lease))
        .chain(naive.outcomes.iter().map(retained_outcome))
        .chain(naive.overrides.iter().map(operator_override))
        .chain(settings)
        .chain(naive.guards.iter().map(guard))
        .chain(naive.guards.iter().filter_map(guard_token))
        .chain(naive.guards.iter().filter_map(guard_faults))
        .chain(naive.probers.iter().map(|(revision, members)| {
            let bytes = Canonical::of(12).number(revision.get()).number(members.len() as u64);
            members.iter().fold(bytes, |bytes, member| bytes.number(member.get()))
        }))
        .chain(enforcement)
        .chain(naive.roles.iter().map(role))
        .chain(naive.tokens.iter().map(token))
        .chain(naive.backup_tokens.iter().map(|id| Canonical::of(24).number(id.get())))
        .chain(
            naive
                .retained_drains
                .iter()
                .map(|(it, (at, token))| retained_drain(it, at.get(), *token)),
        )
        .chain(naive.failed_probes.iter().map(|(subject, at, token)| {
            Canonical::of(36)
                .raw(subject)
                .number(at.get())
                .optional(*token, |bytes, token| bytes.number(token.get()))
        }))
        .fold(StateHash::EMPTY, |sum, object| sum.plus(xxh3_128(&object.0)))
}

/// The instance, the check and the request of a TCP probe.
pub(crate) fn probe_subjects(team: Option<u64>, instance: &Instance, check: &Check) -> [Vec<u8>; 3] {
    let (key, endpoints) = (instance.key(), instance.spec().endpoints().as_slice());
    let probed = endpoints.get(usize::from(check.endpoint.get()));
    let request = Canonical(Vec::new())
        .text(key.namespace.as_str())
        .optional(probed, address);
    // TCP, without a method or a body.
    let digest = xxh3_128(&request.raw(&[1, 0, 0]).0);
    [
        Canonical::of(0).key(key).0,
        Canonical::of(1).key(key).text(check.name.as_str()).0,
        Canonical::of(2).optional(team, Canonical::number).number(digest).0,
    ]
}

fn retained_drain(instance: &InstanceParts, removed_at: u64, token: Option<TokenId>) -> Canonical {
    let holder = instance.spec.holder();
    Canonical::of(29)
        .key(&instance.key)
        .optional(holder.owner.as_ref(), |bytes, owner| bytes.text(owner.as_str()))
        .number(holder.incarnation.expect("the model retains no other").get())
        .availability(instance.availability)
        .optional(instance.drains_until, |bytes, until| bytes.number(until.as_ms()))
        .number(removed_at)
        .optional(token, |bytes, token| bytes.number(token.get()))
        // The model has no secrets.
        .optional(None::<u64>, Canonical::number)
}

fn role(role: &Role) -> Canonical {
    let bytes = Canonical::of(16).text(role.name().as_str());
    let bytes = bytes.number(role.rules().len() as u64);
    let rules = role.rules().iter();
    rules.fold(bytes, |bytes, rule| bytes.text(&rule.to_string()))
}

fn token(token: &Token) -> Canonical {
    let bytes = Canonical::of(17).number(token.id.get()).raw(token.hash.get());
    let bytes = bytes.number(token.roles().len() as u64);
    let roles = token.roles().iter();
    roles
        .fold(bytes, |bytes, name| bytes.text(name.as_str()))
        .text(token.description.as_str())
        .number(token.created_at_ms)
        .optional(token.expires_at_ms, Canonical::number)
}

fn instance(instance: &InstanceParts) -> Canonical {
    let is_checked = !instance.checks.is_empty();
    let uses_first_format = instance.lease.is_none() && instance.drains_until.is_none() && !is_checked;
    let kind: u64 = match (uses_first_format, is_checked) {
        (true, _) => 2,
        (false, false) => 8,
        (false, true) => 11,
    };
    let bytes = Canonical::of(kind)
        .key(&instance.key)
        .spec(&instance.spec)
        .availability(instance.availability)
        .number(instance.create_revision.get())
        .number(instance.modify_revision.get())
        .number(instance.generation.get())
        .number(instance.registered_at_ms);
    if uses_first_format {
        return bytes;
    }
    let bytes = bytes
        .optional(instance.lease, |bytes, lease| bytes.number(lease.get()))
        .optional(instance.lapse.as_ref(), Canonical::lapse)
        .optional(instance.drains_until, |bytes, until| bytes.number(until.as_ms()));
    if !is_checked {
        return bytes;
    }
    let bytes = bytes
        .checks(instance.spec.checks())
        .number(instance.checks.len() as u64);
    instance.checks.iter().fold(bytes, check_state)
}

fn check_state(bytes: Canonical, state: &CheckState) -> Canonical {
    let health = match state.health {
        Health::Passing => 0_u64,
        Health::Warning => 1,
        Health::Critical => 2,
        Health::Unknown => 3,
    };
    let bytes = bytes.number(health).number(state.votes.len() as u64);
    let votes = state.votes.iter();
    votes
        .fold(bytes, |bytes, (member, verdict)| {
            bytes.number(member.get()).verdict(*verdict)
        })
        .text(state.output.as_str())
}

fn check(bytes: Canonical, check: &Check) -> Canonical {
    let pace = check.pace.parts();
    let probe = match check.probe {
        Probe::Tcp => 1_u64,
        Probe::Reported => 3,
        Probe::Http(_) | Probe::Grpc(_) => panic!("no sample has this check: {check:?}"),
    };
    bytes
        .text(check.name.as_str())
        .raw(&[check.endpoint.get()])
        .number(probe)
        .number(pace.interval_ms)
        .number(pace.timeout_ms)
        .number(pace.rise)
        .number(pace.fall)
        .raw(&[check.vantage.points(), check.vantage.quorum()])
}

fn lease(record: &NaiveLease) -> Canonical {
    let lease = &record.lease;
    let is_own = lease.kind == LeaseKind::Own;
    let has_grantor = !record.patterns.is_empty();
    let uses_first_format = !is_own
        && record.token.is_none()
        && !has_grantor
        && !record.is_unguarded
        && record.lapsed.is_none()
        && record.changed == lease.id.get()
        && lease.remove_after.as_ms() == 2 * lease.ttl.as_ms();
    let kind = match (uses_first_format, has_grantor) {
        _ if record.token.is_some() => 31,
        _ if record.is_unguarded => 26,
        (true, _) => 4,
        (false, false) => 9,
        (false, true) => 18,
    };
    let bytes = Canonical::of(kind)
        .number(lease.id.get())
        .optional(lease.owner.as_ref(), |bytes, owner| bytes.text(owner.as_str()))
        .number(lease.incarnation.get())
        .number(lease.ttl.as_ms())
        .number(lease.granted_at_ms)
        .number(record.window_start)
        .number(record.last_used);
    if uses_first_format {
        return bytes;
    }
    let bytes = bytes
        .number(lease.remove_after.as_ms())
        .raw(&[u8::from(is_own)])
        .number(record.changed)
        .optional(record.lapsed, |bytes, lapsed| {
            bytes.lapse(&lapsed.lapse).number(lapsed.expires_at.as_ms())
        });
    if !has_grantor && !record.is_unguarded && record.token.is_none() {
        return bytes;
    }
    let bytes = bytes.number(record.patterns.len() as u64);
    let patterns = record.patterns.iter();
    let bytes = patterns.fold(bytes, |bytes, pattern| bytes.text(&pattern.to_string()));
    match record.token {
        Some(token) => team(
            bytes.raw(&[u8::from(record.is_unguarded), 0]).number(token.get()),
            &record.team,
        ),
        None => bytes,
    }
}

fn guard_scope(bytes: Canonical, scope: &GuardScope) -> Canonical {
    match scope {
        GuardScope::Service(service) => bytes
            .number(0_u64)
            .text(service.namespace.as_str())
            .text(service.service.as_str()),
        GuardScope::Zone(zone) => bytes.number(1_u64).text(zone.as_str()),
        GuardScope::Namespace(namespace) => bytes.number(2_u64).text(namespace.as_str()),
        GuardScope::Cluster => bytes.number(3_u64),
    }
}

fn team(bytes: Canonical, roles: &[String]) -> Canonical {
    roles
        .iter()
        .fold(bytes.number(roles.len() as u64), |bytes, name| bytes.text(name))
}

fn guard_faults(current: &NaiveGuard) -> Option<Canonical> {
    let mut bytes = guard_scope(Canonical::of(33).number(0_u64), &current.scope).number(current.faults.len() as u64);
    for fault in &current.faults {
        bytes = match &fault.team {
            None => bytes.number(fault.at_ms).number(1_u64).number(fault.from_ms),
            Some(roles) => team(bytes.number(fault.at_ms).number(0_u64), roles),
        };
        // The model has one term, so no fault is resumed.
        bytes = bytes.number(crate::samples::LEADERSHIP.term.get()).number(0_u64);
    }
    (!current.faults.is_empty()).then_some(bytes)
}

fn guard_token(current: &NaiveGuard) -> Option<Canonical> {
    let bytes = Canonical::of(25).number(2_u64).number(5_u64);
    Some(guard_scope(bytes, &current.scope).number(current.token?.get()))
}

fn guard(current: &NaiveGuard) -> Canonical {
    let bytes = guard_scope(Canonical::of(10), &current.scope);
    match current.state {
        NaiveGuardState::Raised(guard) => bytes
            .number(0_u64)
            .number(guard.revision.get())
            .number(guard.raised_at.as_ms())
            .number(guard.drops_at.as_ms())
            .number(match guard.cause {
                GuardCause::Share => 0_u64,
                GuardCause::Floor => 1,
                GuardCause::Operator => 2,
            })
            .number(guard.counts_from.get()),
        NaiveGuardState::Dropped { revision, at_ms } => bytes.number(1_u64).number(revision).number(at_ms),
    }
}

fn retained_outcome(retained: &NaiveOutcome) -> Canonical {
    Canonical::of(5)
        .number(retained.lease)
        .number(retained.sequence)
        .number(retained.part)
        .number(xxh3_64(&mutation(&retained.mutation).0))
        .item_outcome(&retained.outcome)
}

fn operator_override(current: &Override) -> Canonical {
    let AnyOverrideTarget::InstanceOrZone(target) = current.spec.target() else {
        panic!("these commands override no versions");
    };
    let bytes = match target {
        OverrideTarget::Disable { key } => Canonical::of(6).number(0_u64).key(key),
        OverrideTarget::Weight { key } => Canonical::of(6).number(1_u64).key(key),
        OverrideTarget::ZoneOut {
            namespace,
            service,
            zone,
        } => Canonical::of(6)
            .number(2_u64)
            .text(namespace.as_str())
            .optional(service.as_ref(), |bytes, service| bytes.text(service.as_str()))
            .text(zone.as_str()),
    };
    bytes
        .optional(current.spec.weight(), |bytes, weight| bytes.number(weight.get()))
        .text(current.spec.reason().as_str())
        .number(current.revision.get())
        .number(current.set_at_ms)
        .optional(current.expires_at, |bytes, at| bytes.number(at.as_ms()))
}

fn service_settings(service: &ServiceKey, settings: ServiceSettings) -> Canonical {
    Canonical::of(7)
        .text(service.namespace.as_str())
        .text(service.service.as_str())
        .raw(&[settings.guard_share.as_percent()])
        .number(settings.default_ttl.as_ms())
        .number(settings.protect_minimum.get())
}

fn mutation(mutation: &Mutation) -> Canonical {
    match mutation {
        Mutation::Register {
            key,
            spec,
            takeover,
            lifetime,
            registered_at_ms,
        } => {
            let takeover = match takeover {
                Takeover::Forbidden => 0_u64,
                Takeover::Allowed => 1,
            };
            let is_checked = !spec.checks().is_empty();
            let kind: u64 = match (is_checked, *lifetime == Lifetime::Persistent) {
                (true, _) => 6,
                (false, true) => 0,
                (false, false) => 4,
            };
            let bytes = Canonical::of(kind)
                .key(key)
                .spec(spec)
                .number(takeover)
                .number(*registered_at_ms);
            let bytes = bytes.lifetime(*lifetime, is_checked);
            if is_checked { bytes.checks(spec.checks()) } else { bytes }
        }
        Mutation::Update { key, generation, patch } => Canonical::of(1)
            .key(key)
            .optional(*generation, |bytes, generation| bytes.number(generation.get()))
            .patch(patch),
        Mutation::ForceAvailability { .. } => unreachable!("never generated"),
        Mutation::Deregister { key, generation } => Canonical::of(2)
            .key(key)
            .optional(*generation, |bytes, generation| bytes.number(generation.get())),
        Mutation::SetAvailability {
            key,
            availability: Availability::Draining,
            drain: Some(time),
            generation,
        } => Canonical::of(5)
            .key(key)
            .optional(*generation, |bytes, generation| bytes.number(generation.get()))
            .number(time.as_ms()),
        Mutation::ReportCheck {
            key,
            generation,
            check,
            verdict,
            output,
        } => Canonical::of(7)
            .key(key)
            .optional(*generation, |bytes, generation| bytes.number(generation.get()))
            .text(check.as_str())
            .verdict(*verdict)
            .text(output.as_str()),
        Mutation::SetAvailability {
            key,
            availability,
            drain: _,
            generation,
        } => Canonical::of(3)
            .key(key)
            .availability(*availability)
            .optional(*generation, |bytes, generation| bytes.number(generation.get())),
    }
}

fn address(bytes: Canonical, endpoint: &Endpoint) -> Canonical {
    let bytes = match endpoint.address.kind() {
        AddressKind::Ip(IpAddr::V4(ip)) => bytes.number(0_u64).raw(&ip.octets()),
        AddressKind::Ip(IpAddr::V6(ip)) => bytes.number(1_u64).raw(&ip.octets()),
        AddressKind::Host(name) => bytes.number(2_u64).text(name),
    };
    bytes.number(endpoint.port.get())
}

fn endpoint(bytes: Canonical, endpoint: &Endpoint) -> Canonical {
    address(bytes, endpoint).optional(endpoint.protocol.as_ref(), |bytes, protocol| {
        bytes.text(protocol.as_str())
    })
}

/// Bytes in the canonical encoding.
struct Canonical(Vec<u8>);

impl Canonical {
    fn key(self, key: &InstanceKey) -> Self {
        self.text(key.namespace.as_str())
            .text(key.service.as_str())
            .text(key.id.as_str())
    }

    fn spec(self, spec: &InstanceSpec) -> Self {
        self.endpoints(spec.endpoints())
            .optional(spec.version(), |bytes, version| bytes.text(version.as_str()))
            .number(spec.weight().get())
            .locality(spec.locality())
            .metadata(spec.metadata())
            .tags(spec.tags())
            .optional(spec.holder().owner.as_ref(), |bytes, owner| bytes.text(owner.as_str()))
            .optional(spec.holder().incarnation, |bytes, incarnation| {
                bytes.number(incarnation.get())
            })
    }

    fn patch(self, patch: &InstancePatch) -> Self {
        let bytes = self.optional(patch.endpoints.as_ref(), Self::endpoints);
        let bytes = match &patch.version {
            Patch::Keep => bytes.number(0_u64),
            Patch::Clear => bytes.number(1_u64),
            Patch::Set(version) => bytes.number(2_u64).text(version.as_str()),
        };
        bytes
            .optional(patch.weight, |bytes, weight| bytes.number(weight.get()))
            .optional(patch.locality.as_ref(), Self::locality)
            .optional(patch.metadata.as_ref(), Self::metadata)
            .optional(patch.tags.as_ref(), Self::tags)
    }

    fn endpoints(self, endpoints: &Endpoints) -> Self {
        let bytes = self.number(endpoints.as_slice().len() as u64);
        endpoints.iter().fold(bytes, endpoint)
    }

    fn locality(self, locality: &Locality) -> Self {
        self.optional(locality.region.as_ref(), |bytes, region| bytes.text(region.as_str()))
            .optional(locality.zone.as_ref(), |bytes, zone| bytes.text(zone.as_str()))
    }

    fn metadata(self, metadata: &Metadata) -> Self {
        let bytes = self.number(metadata.len() as u64);
        let entries = metadata.iter();
        entries.fold(bytes, |bytes, (key, value)| {
            bytes.text(key.as_str()).text(value.as_str())
        })
    }

    fn tags(self, tags: &Tags) -> Self {
        let bytes = self.number(tags.len() as u64);
        tags.iter().fold(bytes, |bytes, tag| bytes.text(tag.as_str()))
    }

    /// Writes the marker of an option only if the field is optional.
    fn lifetime(self, lifetime: Lifetime, is_optional: bool) -> Self {
        let bytes = match (is_optional, lifetime) {
            (false, _) => self,
            (true, Lifetime::Persistent) => self.raw(&[0]),
            (true, Lifetime::Ttl(_) | Lifetime::Lease(_)) => self.raw(&[1]),
        };
        match lifetime {
            Lifetime::Persistent => bytes,
            Lifetime::Ttl(ttl) => bytes.number(0_u64).number(ttl.as_ms()),
            Lifetime::Lease(id) => bytes.number(1_u64).number(id.get()),
        }
    }

    fn checks(self, checks: &Checks) -> Self {
        let bytes = self.number(checks.len() as u64);
        checks.iter().fold(bytes, check)
    }

    fn verdict(self, verdict: Verdict) -> Self {
        self.number(match verdict {
            Verdict::Passing => 0_u64,
            Verdict::Warning => 1,
            Verdict::Critical => 2,
        })
    }

    fn lapse(self, lapse: &Lapse) -> Self {
        self.number(lapse.revision.get())
            .number(lapse.at.as_ms())
            .number(lapse.recent_until.as_ms())
    }

    fn availability(self, availability: Availability) -> Self {
        self.number(match availability {
            Availability::Enabled => 0_u64,
            Availability::Draining => 1,
            Availability::Disabled => 2,
        })
    }

    fn item_outcome(self, outcome: &ItemOutcome) -> Self {
        let effect_of = |effect: &Effect| match effect {
            Effect::Changed => 0_u64,
            Effect::Unchanged => 1,
        };
        match outcome {
            Ok(MutationOutcome::Registered {
                generation,
                revision,
                change,
                lease,
            }) => {
                let change = match change {
                    RegistrationChange::Created => 0_u64,
                    RegistrationChange::Updated => 1,
                    RegistrationChange::Unchanged => 2,
                    RegistrationChange::Restarted => 3,
                    RegistrationChange::TakenOver => 4,
                };
                let bytes = self.number(if lease.is_none() { 0_u64 } else { 5 });
                let bytes = bytes.number(generation.get()).number(revision.get()).number(change);
                match lease {
                    None => bytes,
                    Some(lease) => bytes.number(lease.get()),
                }
            }
            Ok(MutationOutcome::Updated {
                generation,
                revision,
                effect,
            }) => {
                let bytes = self.number(1_u64).number(generation.get()).number(revision.get());
                bytes.number(effect_of(effect))
            }
            Ok(MutationOutcome::Deregistered { existed }) => self.number(2_u64).number(u64::from(*existed)),
            Ok(MutationOutcome::AvailabilitySet {
                generation,
                revision,
                effect,
            }) => {
                let bytes = self.number(3_u64).number(generation.get()).number(revision.get());
                bytes.number(effect_of(effect))
            }
            Ok(MutationOutcome::CheckReported {
                generation,
                revision,
                effect,
            }) => {
                let bytes = self.number(6_u64).number(generation.get()).number(revision.get());
                bytes.number(effect_of(effect))
            }
            Ok(MutationOutcome::Transacted(outcome)) => panic!("the model has no keys: {outcome:?}"),
            Err(rejection) => self.number(4_u64).rejection(rejection),
        }
    }

    /// Encodes the rejections that mutations can cause in these tests.
    fn rejection(self, rejection: &Rejection) -> Self {
        match rejection {
            Rejection::AlreadyExists { owner } => self
                .number(1_u64)
                .optional(owner.as_ref(), |bytes, owner| bytes.text(owner.as_str())),
            Rejection::StaleGeneration { current } => self.number(2_u64).number(current.get()),
            Rejection::NotFound => self.number(3_u64),
            Rejection::Invalid { reason } => self.number(0_u64).text(reason),
            Rejection::LimitExceeded { limit: Limit::Leases } => self.number(4_u64).number(4_u64),
            Rejection::LeaseNotFound => self.number(7_u64),
            Rejection::LeaseLapsed => self.number(11_u64),
            Rejection::CheckNotFound => self.number(12_u64),
            Rejection::LimitExceeded { .. }
            | Rejection::NotBootstrapped
            | Rejection::AlreadyBootstrapped { .. }
            | Rejection::SequenceTooOld { .. }
            | Rejection::KeyReused
            | Rejection::NotReserved
            | Rejection::AccessNarrowed
            | Rejection::RoleNotFound { .. }
            | Rejection::RoleInUse { .. }
            | Rejection::AccessChangeRefused { .. }
            | Rejection::BuiltInRole
            | Rejection::ShareExhausted { .. }
            | Rejection::ForeignKeys { .. }
            | Rejection::BeyondGrantor { .. }
            | Rejection::ConditionFailed { .. }
            | Rejection::Aborted
            | Rejection::BelowMinimum { .. }
            | Rejection::QueryNameTaken
            | Rejection::FanOutExceeded { .. }
            | Rejection::Quota(_)
            | Rejection::Keys(_)
            | Rejection::TokenExists => panic!("an unexpected rejection: {rejection}"),
        }
    }

    fn of(kind: u64) -> Self {
        Self(Vec::new()).number(kind)
    }

    fn raw(mut self, bytes: &[u8]) -> Self {
        self.0.extend_from_slice(bytes);
        self
    }

    /// Numbers up to 250 take one byte. Others have a marker for the width, and little-endian bytes.
    fn number(self, value: impl Into<u128>) -> Self {
        let value: u128 = value.into();
        let (marker, width) = match value {
            0..=250 => return self.raw(&value.to_le_bytes()[..1]),
            251..=0xFFFF => (251, 2),
            0x1_0000..=0xFFFF_FFFF => (252, 4),
            0x1_0000_0000..=0xFFFF_FFFF_FFFF_FFFF => (253, 8),
            _ => (254, 16),
        };
        self.raw(&[marker]).raw(&value.to_le_bytes()[..width])
    }

    fn text(self, text: &str) -> Self {
        self.number(text.len() as u64).raw(text.as_bytes())
    }

    fn optional<T>(self, value: Option<T>, write: impl FnOnce(Self, T) -> Self) -> Self {
        match value {
            None => self.raw(&[0]),
            Some(value) => write(self.raw(&[1]), value),
        }
    }
}
