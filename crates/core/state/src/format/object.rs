//! Stored format of the objects that make up a state. They are hashed, and written to snapshots.

use bincode::Options as _;
use quorate_model::{
    CheckState, Checks, ClusterId, Epoch, FeatureLevel, Generation, GuardScope, Instance, InstanceParts, InvalidValue,
    JoinNonce, Lapse, LeaseId, LogTime, MemberId, MinAvailable, ObjectName, Override, Revision, Role, RuleKind,
    ServiceKey, ServiceSettings, SourceName, Token, TokenId, keys::KeyPattern, limits,
};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use super::{
    access::{RoleV1, RoleWithMirrorsV1, TokenV1, key_rules_v1},
    check::{CheckOptionsV1, CheckStateV1, CheckV1, checks_v1, options_v1, parse_checks},
    copies::OriginV1,
    governance::GovernanceObjectV1,
    guard::{GuardScopeV1, GuardStateV1},
    keys::{KeyObjectV1, StrictLeaseV1},
    lease::{ExtendedLeaseV1, GuardingV1, LapseV1, LeaseOfTokenV1, LeaseV1},
    logins::LoginObjectV1,
    outcome::ItemOutcomeV1,
    overrides::{OverrideTargetV1, OverrideV1},
    quota::QuotaV1,
    retained_drain::RetainedDrainV1,
    settings::SettingsV1,
    value::{AvailabilityV1, KeyV1, ServiceKeyV1, SpecV1, Text, text},
};
use crate::{
    Cluster, LeaseRecord, QuotaLimits,
    access::Enforcement,
    check_deadlines::{CheckKey, Deadlines},
    created::Created,
    guards::{AgingCursor, GuardState},
    keys::KeyObject,
    leases::{OutcomeKey, RetainedOutcome},
    logins::LoginObject,
    probers::Probers,
    retained_drains::RetainedDrain,
};

/// Initial capacity of the buffer for an encoded object, in bytes. Most objects fit.
const OBJECT_LEN_USUAL: usize = 512;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ObjectV1 {
    Cluster {
        id: u128,
        epoch: u64,
        base: u64,
        last_member: u64,
    },
    JoinNonce {
        member: u64,
        nonce: u128,
    },
    Instance(InstanceV1),
    LogTime {
        ms: u64,
    },
    Lease(LeaseV1),
    RetainedOutcome {
        lease: u64,
        sequence: u64,
        part: u32,
        digest: u64,
        outcome: ItemOutcomeV1,
    },
    Override(OverrideV1<OverrideTargetV1>),
    ServiceSettings {
        service: ServiceKeyV1,
        settings: SettingsV1,
    },
    /// An instance with a lease or a limited drain.
    ExtendedInstance(ExtendedInstanceV1),
    /// A lease that has ever lapsed, belongs to a single registration, or has a `remove_after` other than twice the
    /// TTL.
    ExtendedLease(ExtendedLeaseV1),
    Guard {
        scope: GuardScopeV1,
        state: GuardStateV1,
    },
    /// An instance with checks.
    CheckedInstance(CheckedInstanceV1),
    Probers {
        revision: u64,
        members: Vec<u64>,
    },
    /// How far lapses are aged, if that is behind the log time.
    AgingCursor {
        until_ms: u64,
        revision: u64,
    },
    /// The feature level, if it is above 0.
    FeatureLevel {
        level: u8,
    },
    /// Absent if access was never enforced, and no caller has lost permissions.
    Enforcement {
        enforced: bool,
        narrowed_at: u64,
    },
    Role(RoleV1),
    Token(TokenV1),
    /// A lease with the `register` patterns of its grantor.
    LeaseWithGrantor(ExtendedLeaseV1, Vec<Text>),
    /// An instance with options of its checks.
    InstanceWithOptions(CheckedInstanceV1, Vec<CheckOptionsV1>),
    Deadlines(DeadlinesV1),
    Keys(KeyObjectV1),
    StrictLease(LeaseV1, StrictLeaseV1),
    RoleWithKeys(RoleV1, Vec<Text>),
    /// A token that may save snapshots with keys.
    BackupToken {
        id: u64,
    },
    Governance(GovernanceObjectV1),
    /// With the `register` patterns of its grantor, if they are recorded.
    UnguardedLease(ExtendedLeaseV1, Vec<Text>),
    Copy(ExtendedInstanceV1, OriginV1),
    RoleWithMirrors(RoleWithMirrorsV1),
    RetainedDrain(RetainedDrainV1),
    /// The cluster has had an xDS client.
    XdsUse,
    LeaseOfToken(LeaseOfTokenV1),
    Quota(QuotaV1),
    Guarding(GuardingV1),
    /// Milliseconds since the Unix epoch. The only object that is not hashed.
    WallTime(u64),
    MirrorUse(super::recorded_use::MirrorUseV1),
    ProbeFailure(super::failed_probes::FailureV1),
    /// In seconds.
    ClientBound(u32),
    /// Milliseconds since the Unix epoch.
    LastBackup(u64),
    Login(Box<LoginObjectV1>),
    /// An object and its source.
    Source(Text, Text),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct DeadlinesV1 {
    key: KeyV1,
    check: Text,
    timer: Option<u64>,
    removes_at_ms: Option<u64>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ExtendedInstanceV1 {
    instance: InstanceV1,
    lease: Option<u64>,
    lapse: Option<LapseV1>,
    drains_until_ms: Option<u64>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct CheckedInstanceV1 {
    instance: ExtendedInstanceV1,
    checks: Vec<CheckV1>,
    /// One for each check, in the same order.
    states: Vec<CheckStateV1>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct InstanceV1 {
    key: KeyV1,
    spec: SpecV1,
    availability: AvailabilityV1,
    create_revision: u64,
    modify_revision: u64,
    generation: u64,
    registered_at_ms: u64,
}

/// A validated object.
#[derive(Debug)]
pub(crate) enum Object {
    Cluster {
        cluster: Cluster,
        last_member: MemberId,
    },
    JoinNonce {
        member: MemberId,
        nonce: JoinNonce,
    },
    Instance(Instance),
    LogTime(LogTime),
    WallTime(u64),
    Lease(LeaseRecord),
    RetainedOutcome {
        key: OutcomeKey,
        outcome: RetainedOutcome,
    },
    Override(Override),
    ServiceSettings {
        service: ServiceKey,
        settings: ServiceSettings,
    },
    Guard {
        scope: GuardScope,
        state: GuardState,
    },
    Probers(Probers),
    AgingCursor(AgingCursor),
    FeatureLevel(FeatureLevel),
    Enforcement(Enforcement),
    Role(Role),
    Token(Token),
    Deadlines(CheckKey, Deadlines),
    Keys(KeyObject),
    BackupToken(TokenId),
    Creator(Created, TokenId),
    GuardFaults(GuardScope, Vec<crate::guards::Fault>),
    Origin(crate::origins::OriginObject),
    Minimum(ServiceKey, MinAvailable),
    RetainedDrain(RetainedDrain),
    ProbeFailure(crate::failed_probes::Failure),
    XdsUse,
    MirrorUse(quorate_model::RecordedMirror),
    ClientBound(u32),
    LastBackup(u64),
    Quota(KeyPattern, QuotaLimits),
    Query(quorate_model::prepared_query::StoredQuery),
    Login(LoginObject),
    Source(ObjectName, SourceName),
}

/// Hash of an object, which is part of the state hash.
pub(crate) fn object_hash(object: &impl Serialize) -> u128 {
    // Does not compute the length first, which would cost more than growing the buffer for a few objects.
    let mut bytes = Vec::with_capacity(OBJECT_LEN_USUAL);
    bincode::DefaultOptions::new()
        .serialize_into(&mut bytes, object)
        .expect("an object has neither a size limit here nor values that do not serialize");
    xxh3_128(&bytes)
}

/// Length of an object in a snapshot chunk, in bytes.
pub(crate) fn object_len(object: &ObjectV1) -> usize {
    let len = bincode::DefaultOptions::new()
        .serialized_size(object)
        .expect("an object has neither a size limit here nor values that do not serialize");
    usize::try_from(len).expect("an object is in memory")
}

// === impl ObjectV1 ===

impl ObjectV1 {
    pub(crate) fn cluster(cluster: Cluster, last_member: MemberId) -> Self {
        Self::Cluster {
            id: cluster.id.get(),
            epoch: cluster.epoch.get(),
            base: cluster.base.get(),
            last_member: last_member.get(),
        }
    }

    pub(crate) fn nonce(member: MemberId, nonce: JoinNonce) -> Self {
        Self::JoinNonce {
            member: member.get(),
            nonce: nonce.get(),
        }
    }

    /// Returns no object for time 0: the first versions had no log time.
    pub(crate) fn log_time(time: LogTime) -> Option<Self> {
        (time > LogTime::ZERO).then(|| Self::LogTime { ms: time.as_ms() })
    }

    /// Returns no object for level 0: the first release had no feature levels.
    pub(crate) fn feature_level(level: FeatureLevel) -> Option<Self> {
        (level > FeatureLevel::ZERO).then(|| Self::FeatureLevel { level: level.get() })
    }

    /// Returns no object for the default.
    pub(crate) fn enforcement(enforcement: Enforcement) -> Option<Self> {
        (enforcement != Enforcement::default()).then(|| Self::Enforcement {
            enforced: enforcement.enforced,
            narrowed_at: enforcement.narrowed_at.get(),
        })
    }

    /// Returns no object for a check without deadlines.
    pub(crate) fn deadlines((key, check): &CheckKey, deadlines: Deadlines) -> Option<Self> {
        (deadlines != Deadlines::default()).then(|| {
            Self::Deadlines(DeadlinesV1 {
                key: key.into(),
                check: text(check),
                timer: deadlines.timer.map(LeaseId::get),
                removes_at_ms: deadlines.removes_at.map(LogTime::as_ms),
            })
        })
    }

    pub(crate) fn retained_outcome(key: &OutcomeKey, retained: &RetainedOutcome) -> Self {
        Self::RetainedOutcome {
            lease: key.lease.get(),
            sequence: key.sequence.get(),
            part: key.part,
            digest: retained.digest,
            outcome: (&retained.outcome).into(),
        }
    }

    pub(crate) fn guard(scope: &GuardScope, state: &GuardState) -> Self {
        Self::Guard {
            scope: scope.into(),
            state: state.into(),
        }
    }

    pub(crate) fn aging_cursor(cursor: AgingCursor) -> Self {
        Self::AgingCursor {
            until_ms: cursor.until.as_ms(),
            revision: cursor.revision.get(),
        }
    }

    pub(crate) fn probers(probers: &Probers) -> Self {
        Self::Probers {
            revision: probers.revision().get(),
            members: probers.members().iter().map(|member| member.get()).collect(),
        }
    }

    pub(crate) fn source(object: &ObjectName, source: &SourceName) -> Self {
        Self::Source(object.to_string().into(), text(source))
    }

    pub(crate) fn settings(service: &ServiceKey, settings: ServiceSettings) -> Self {
        Self::ServiceSettings {
            service: service.into(),
            settings: settings.into(),
        }
    }
}

impl From<&Role> for ObjectV1 {
    fn from(role: &Role) -> Self {
        match key_rules_v1(role) {
            _ if role.sets(RuleKind::Mirror) => Self::RoleWithMirrors(role.into()),
            Some(rules) => Self::RoleWithKeys(role.into(), rules),
            None => Self::Role(role.into()),
        }
    }
}

impl From<&LoginObject> for ObjectV1 {
    fn from(object: &LoginObject) -> Self {
        Self::Login(Box::new(object.into()))
    }
}

impl From<&Token> for ObjectV1 {
    fn from(token: &Token) -> Self {
        Self::Token(token.into())
    }
}

impl From<&Instance> for ObjectV1 {
    fn from(instance: &Instance) -> Self {
        let v1 = InstanceV1 {
            key: instance.key().into(),
            spec: instance.spec().into(),
            availability: instance.availability().into(),
            create_revision: instance.create_revision().get(),
            modify_revision: instance.modify_revision().get(),
            generation: instance.generation().get(),
            registered_at_ms: instance.registered_at_ms(),
        };
        if !is_extended(instance) {
            return Self::Instance(v1);
        }
        let extended = ExtendedInstanceV1 {
            instance: v1,
            lease: instance.lease().map(LeaseId::get),
            lapse: instance.lapse().map(LapseV1::from),
            drains_until_ms: instance.drains_until().map(LogTime::as_ms),
        };
        if let Some(origin) = instance.origin() {
            return Self::Copy(extended, origin.into());
        }
        let checks = instance.spec().checks();
        if checks.is_empty() {
            return Self::ExtendedInstance(extended);
        }
        let checked = CheckedInstanceV1 {
            instance: extended,
            checks: checks_v1(checks),
            states: instance.check_states().iter().map(CheckStateV1::from).collect(),
        };
        match options_v1(checks) {
            Some(options) => Self::InstanceWithOptions(checked, options),
            None => Self::CheckedInstance(checked),
        }
    }
}

/// Whether an instance has properties that the first format lacks.
pub(crate) fn is_extended(instance: &Instance) -> bool {
    instance.lease().is_some() || instance.drains_until().is_some() || !instance.spec().checks().is_empty()
}

fn parse_cluster(id: u128, epoch: u64, base: u64, last_member: u64) -> Result<Object, InvalidValue> {
    Ok(Object::Cluster {
        cluster: Cluster {
            id: ClusterId::new(id),
            epoch: Epoch::new(epoch),
            base: Revision::new(base),
        },
        last_member: last_member.try_into()?,
    })
}

impl TryFrom<ObjectV1> for Object {
    type Error = InvalidValue;

    fn try_from(object: ObjectV1) -> Result<Self, InvalidValue> {
        Ok(match object {
            ObjectV1::Cluster {
                id,
                epoch,
                base,
                last_member,
            } => parse_cluster(id, epoch, base, last_member)?,
            ObjectV1::JoinNonce { member, nonce } => parse_nonce(member, nonce)?,
            ObjectV1::Instance(instance) => Self::Instance(Instance::new(instance.parse(Checks::default())?)),
            ObjectV1::ExtendedInstance(extended) => Self::Instance(Instance::new(extended.parse(Checks::default())?)),
            ObjectV1::CheckedInstance(checked) => Self::Instance(checked.parse(Vec::new())?),
            ObjectV1::InstanceWithOptions(checked, options) => Self::Instance(checked.parse(options)?),
            ObjectV1::Copy(extended, origin) => Self::Instance(extended.parse_copy(origin)?),
            ObjectV1::RoleWithMirrors(role) => Self::Role(role.try_into()?),
            ObjectV1::RetainedDrain(drain) => Self::RetainedDrain(drain.try_into()?),
            ObjectV1::ProbeFailure(failure) => Self::ProbeFailure(failure.try_into()?),
            ObjectV1::Quota(quota) => quota.parse(Self::Quota)?,
            ObjectV1::Login(object) => Self::Login((*object).try_into()?),
            ObjectV1::Source(object, source) => Self::Source(object.parse()?, source.parse()?),
            ObjectV1::XdsUse => Self::XdsUse,
            ObjectV1::ClientBound(seconds) => Self::ClientBound(seconds),
            ObjectV1::LastBackup(at_ms) => Self::LastBackup(at_ms),
            ObjectV1::MirrorUse(mirror) => Self::MirrorUse(mirror.parse()?),
            ObjectV1::WallTime(ms) => Self::WallTime(ms),
            ObjectV1::Deadlines(deadlines) => deadlines.parse()?,
            ObjectV1::Governance(object) => object.try_into()?,
            ObjectV1::Keys(object) => Self::Keys(object.try_into()?),
            ObjectV1::StrictLease(lease, strict) => Self::Lease(lease.parse_strict(strict)?),
            ObjectV1::Guarding(object) => object.parse()?,
            ObjectV1::LeaseOfToken(lease) => Self::Lease(lease.parse()?),
            ObjectV1::RoleWithKeys(role, rules) => Self::Role(role.with_key_rules(&rules)?),
            ObjectV1::BackupToken { id } => Self::BackupToken(id.try_into()?),
            ObjectV1::Probers { revision, members } => Self::Probers(parse_probers(revision, members)?),
            ObjectV1::AgingCursor { until_ms, revision } => parse_cursor(until_ms, revision),
            ObjectV1::ExtendedLease(extended) => Self::Lease(extended.parse()?),
            ObjectV1::LeaseWithGrantor(extended, patterns) => Self::Lease(extended.parse_with_grantor(&patterns)?),
            ObjectV1::UnguardedLease(extended, patterns) => Self::Lease(extended.parse_unguarded(&patterns)?),
            ObjectV1::Guard { scope, state } => Self::Guard {
                scope: scope.try_into()?,
                state: state.into(),
            },
            ObjectV1::FeatureLevel { level } => Self::FeatureLevel(FeatureLevel::new(level)),
            ObjectV1::Enforcement { enforced, narrowed_at } => parse_enforcement(enforced, narrowed_at),
            ObjectV1::Role(role) => Self::Role(role.try_into()?),
            ObjectV1::Token(token) => Self::Token(token.try_into()?),
            ObjectV1::LogTime { ms } => Self::LogTime(LogTime::from_ms(ms)),
            ObjectV1::Lease(lease) => Self::Lease(lease.parse(None, false)?),
            ObjectV1::RetainedOutcome {
                lease,
                sequence,
                part,
                digest,
                outcome,
            } => Self::RetainedOutcome {
                key: OutcomeKey {
                    lease: LeaseId::new(lease),
                    sequence: sequence.try_into()?,
                    part,
                },
                outcome: RetainedOutcome {
                    digest,
                    outcome: outcome.try_into()?,
                },
            },
            ObjectV1::Override(current) => Self::Override(current.parse()?),
            ObjectV1::ServiceSettings { service, settings } => Self::ServiceSettings {
                service: service.try_into()?,
                settings: settings.try_into()?,
            },
        })
    }
}

fn parse_nonce(member: u64, nonce: u128) -> Result<Object, InvalidValue> {
    let member = member.try_into()?;
    let nonce = JoinNonce::new(nonce);
    Ok(Object::JoinNonce { member, nonce })
}

fn parse_cursor(until_ms: u64, revision: u64) -> Object {
    let until = LogTime::from_ms(until_ms);
    let revision = Revision::new(revision);
    Object::AgingCursor(AgingCursor { until, revision })
}

fn parse_enforcement(enforced: bool, narrowed_at: u64) -> Object {
    let narrowed_at = Revision::new(narrowed_at);
    Object::Enforcement(Enforcement { enforced, narrowed_at })
}

/// Parses the states of `count` checks.
fn parse_states(states: Vec<CheckStateV1>, count: usize) -> Result<Box<[CheckState]>, InvalidValue> {
    let states: Result<Vec<CheckState>, InvalidValue> = states.into_iter().map(CheckState::try_from).collect();
    let states = states?;
    if states.len() != count || count == 0 {
        return Err(InvalidValue::new("checks", "there is not one state for each"));
    }
    Ok(states.into())
}

/// Parses the members, which must be sorted.
fn parse_probers(revision: u64, members: Vec<u64>) -> Result<Probers, InvalidValue> {
    let members: Result<Vec<MemberId>, InvalidValue> = members.into_iter().map(MemberId::try_from).collect();
    let members = members?;
    let probers = Probers::new(Revision::new(revision), &members);
    if probers.members() != members || members.len() > limits::MEMBERS_MAX {
        return Err(InvalidValue::new("probers", "they are not in order, or too many"));
    }
    Ok(probers)
}

// === impl ExtendedInstanceV1, CheckedInstanceV1 ===

impl ExtendedInstanceV1 {
    fn parse_copy(self, origin: OriginV1) -> Result<Instance, InvalidValue> {
        Ok(Instance::new(self.parse(Checks::default())?).with_origin(Some(origin.try_into()?)))
    }

    fn parse(self, checks: Checks) -> Result<InstanceParts, InvalidValue> {
        Ok(InstanceParts {
            lease: self.lease.map(LeaseId::new),
            lapse: self.lapse.map(Lapse::from),
            drains_until: self.drains_until_ms.map(LogTime::from_ms),
            ..self.instance.parse(checks)?
        })
    }
}

impl CheckedInstanceV1 {
    fn parse(self, options: Vec<CheckOptionsV1>) -> Result<Instance, InvalidValue> {
        let mut parts = self.instance.parse(parse_checks(self.checks, options)?)?;
        parts.checks = parse_states(self.states, parts.spec.checks().len())?;
        Ok(Instance::new(parts))
    }
}

// === impl DeadlinesV1 ===

impl DeadlinesV1 {
    fn parse(self) -> Result<Object, InvalidValue> {
        let deadlines = Deadlines {
            timer: self.timer.map(LeaseId::new),
            removes_at: self.removes_at_ms.map(LogTime::from_ms),
        };
        Ok(Object::Deadlines(
            (self.key.try_into()?, self.check.try_into()?),
            deadlines,
        ))
    }
}

// === impl InstanceV1 ===

impl InstanceV1 {
    /// Converts the instance, with these checks and without a lease.
    fn parse(self, checks: Checks) -> Result<InstanceParts, InvalidValue> {
        Ok(InstanceParts {
            key: self.key.try_into()?,
            spec: self.spec.parse(checks)?,
            availability: self.availability.into(),
            create_revision: Revision::new(self.create_revision),
            modify_revision: Revision::new(self.modify_revision),
            generation: Generation::new(self.generation),
            registered_at_ms: self.registered_at_ms,
            lease: None,
            lapse: None,
            drains_until: None,
            checks: Box::default(),
        })
    }
}
