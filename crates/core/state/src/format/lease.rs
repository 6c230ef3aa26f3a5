//! Stored format of leases and their lapses.

use std::collections::BTreeSet;

use quorate_model::{
    GuardScope, InvalidValue, Lapse, Lease, LeaseId, LeaseKind, LeaseTtl, LogTime, RemoveAfter, Revision, RoleName,
    ServicePattern, Term, TokenId,
};
use serde::{Deserialize, Serialize};

use super::{
    Object, ObjectV1,
    guard::GuardScopeV1,
    keys::StrictLeaseV1,
    value::{Text, optional_text, parse_optional},
};
use crate::{
    EndLeases, Grantor, LapseState, LeaseRecord,
    guards::{Fault, FaultKind},
    leases::Team,
};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ExtendedLeaseV1 {
    lease: LeaseV1,
    remove_after_ms: u64,
    own: bool,
    changed: u64,
    lapsed: Option<LapseStateV1>,
}

/// A lease of any kind with the token that created it.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct LeaseOfTokenV1 {
    lease: ExtendedLeaseV1,
    patterns: Vec<Text>,
    is_unguarded: bool,
    strict: Option<StrictLeaseV1>,
    token: u64,
    roles: Vec<Text>,
}

/// The objects that decide which lapsed instances a guard keeps in responses.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum GuardingV1 {
    Faults(GuardScopeV1, Vec<FaultV1>),
    /// With the patterns of its grantor, its token, and the roles of that token.
    AbandonedLease(Box<ExtendedLeaseV1>, Vec<Text>, Option<u64>, Vec<Text>),
    /// The same, with the hash of its secret, and whether it is abandoned.
    LeaseWithSecret(Box<ExtendedLeaseV1>, Vec<Text>, Option<u64>, Vec<Text>, u64, bool),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct FaultV1 {
    at_ms: u64,
    kind: FaultKindV1,
    term: u64,
    resumed_at_ms: Vec<u64>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum FaultKindV1 {
    Team(Vec<Text>),
    Network(u64),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct LapseV1 {
    revision: u64,
    at_ms: u64,
    recent_until_ms: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct LapseStateV1 {
    lapse: LapseV1,
    expires_at_ms: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct LeaseV1 {
    id: u64,
    owner: Option<Text>,
    incarnation: u64,
    ttl_ms: u64,
    granted_at_ms: u64,
    window_start: u64,
    last_used: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct EndLeasesV1 {
    token: u64,
    all: bool,
    after: Option<u64>,
}

impl From<&LeaseRecord> for ObjectV1 {
    fn from(record: &LeaseRecord) -> Self {
        let lease = record.lease();
        let own = lease.kind == LeaseKind::Own;
        let changed = record.changed_at().get();
        let v1 = LeaseV1::from(record);
        if let Some(strict) = record.strict().filter(|_| record.token().is_none()) {
            return Self::StrictLease(v1, strict.into());
        }
        if !own
            && record.token().is_none()
            && !record.is_unguarded()
            && !record.is_abandoned()
            && record.secret_hash().is_none()
            && changed == v1.id
            && record.lapsed().is_none()
            && record.grantor().is_none()
            && lease.remove_after == RemoveAfter::default_for(lease.ttl)
        {
            return Self::Lease(v1);
        }
        let extended = ExtendedLeaseV1 {
            lease: v1,
            remove_after_ms: lease.remove_after.as_ms(),
            own,
            changed,
            lapsed: record.lapsed().map(LapseStateV1::from),
        };
        let patterns = record.grantor().map_or_default(Grantor::patterns);
        let patterns: Vec<Text> = patterns.iter().map(|pattern| pattern.to_string().into()).collect();
        let roles = record.team().map_or_default(role_names);
        if let Some(hash) = record.secret_hash() {
            let boxed = Box::new(extended);
            let token = record.token().map(TokenId::get);
            let object = GuardingV1::LeaseWithSecret(boxed, patterns, token, roles, hash.get(), record.is_abandoned());
            return Self::Guarding(object);
        }
        if record.is_abandoned() {
            let token = record.token().map(TokenId::get);
            return Self::Guarding(GuardingV1::AbandonedLease(Box::new(extended), patterns, token, roles));
        }
        if let Some(token) = record.token() {
            return Self::LeaseOfToken(LeaseOfTokenV1 {
                lease: extended,
                patterns,
                is_unguarded: record.is_unguarded(),
                strict: record.strict().map(StrictLeaseV1::from),
                token: token.get(),
                roles,
            });
        }
        match (record.is_unguarded(), patterns.is_empty()) {
            (true, _) => Self::UnguardedLease(extended, patterns),
            (false, true) => Self::ExtendedLease(extended),
            (false, false) => Self::LeaseWithGrantor(extended, patterns),
        }
    }
}

/// Parses the patterns, which must be sorted.
fn parse_grantor(patterns: &[Text]) -> Result<Grantor, InvalidValue> {
    let patterns: Result<Vec<ServicePattern>, InvalidValue> = patterns.iter().map(|text| text.parse()).collect();
    let patterns = patterns?;
    let grantor = Grantor::new(&patterns).filter(|grantor| grantor.patterns() == patterns);
    grantor.ok_or_else(|| {
        InvalidValue::new(
            "patterns of a lease",
            "there are none or too many, or they are not in order",
        )
    })
}

fn role_names(team: &Team) -> Vec<Text> {
    team.roles().iter().map(|name| name.as_str().into()).collect()
}

fn parse_team(names: &[Text]) -> Result<Option<Team>, InvalidValue> {
    let roles: Result<BTreeSet<RoleName>, InvalidValue> = names.iter().map(|name| name.parse()).collect();
    Ok(Team::new(&roles?))
}

fn parse_fault(fault: FaultV1) -> Result<Fault, InvalidValue> {
    Ok(Fault {
        at: LogTime::from_ms(fault.at_ms),
        kind: match fault.kind {
            FaultKindV1::Team(roles) => FaultKind::Team(parse_team(&roles)?.unwrap_or_default()),
            FaultKindV1::Network(from_ms) => FaultKind::Network(LogTime::from_ms(from_ms)),
        },
        term: Term::new(fault.term),
        resumed_at: fault.resumed_at_ms.into_iter().map(LogTime::from_ms).collect(),
    })
}

// === impl GuardingV1 ===

impl ObjectV1 {
    pub(crate) fn guard_faults(scope: &GuardScope, faults: &[Fault]) -> Self {
        let faults = faults.iter().map(|fault| FaultV1 {
            at_ms: fault.at.as_ms(),
            kind: match &fault.kind {
                FaultKind::Team(team) => FaultKindV1::Team(role_names(team)),
                FaultKind::Network(from) => FaultKindV1::Network(from.as_ms()),
            },
            term: fault.term.get(),
            resumed_at_ms: fault.resumed_at.iter().copied().map(LogTime::as_ms).collect(),
        });
        Self::Guarding(GuardingV1::Faults(scope.into(), faults.collect()))
    }
}

impl GuardingV1 {
    pub(super) fn parse(self) -> Result<Object, InvalidValue> {
        Ok(match self {
            Self::Faults(scope, faults) => {
                let faults: Result<Vec<Fault>, InvalidValue> = faults.into_iter().map(parse_fault).collect();
                Object::GuardFaults(scope.try_into()?, faults?)
            }
            Self::AbandonedLease(lease, patterns, token, roles) => {
                Object::Lease(lease.parse_guarded(&patterns, token, &roles)?.with_abandoned(true))
            }
            Self::LeaseWithSecret(lease, patterns, token, roles, hash, is_abandoned) => {
                let mut record = lease.parse_guarded(&patterns, token, &roles)?;
                record.replace_secret_hash(hash.try_into()?);
                Object::Lease(record.with_abandoned(is_abandoned))
            }
        })
    }
}

// === impl LeaseOfTokenV1 ===

impl LeaseOfTokenV1 {
    pub(super) fn parse(self) -> Result<LeaseRecord, InvalidValue> {
        let record = self.lease.parse_unguarded(&self.patterns)?;
        let record = record
            .with_unguarded(self.is_unguarded)
            .with_team(parse_team(&self.roles)?)
            .with_token(Some(self.token.try_into()?));
        Ok(match self.strict {
            Some(strict) => record.with_strict(strict.try_into()?),
            None => record,
        })
    }
}

// === impl LeaseV1, ExtendedLeaseV1 ===

impl ExtendedLeaseV1 {
    pub(super) fn parse(self) -> Result<LeaseRecord, InvalidValue> {
        let record = self.lease.parse(Some(self.remove_after_ms), self.own)?;
        Ok(record.with_lapse(Revision::new(self.changed), self.lapsed.map(LapseState::from)))
    }

    pub(super) fn parse_with_grantor(self, patterns: &[Text]) -> Result<LeaseRecord, InvalidValue> {
        Ok(self.parse()?.with_grantor(Some(parse_grantor(patterns)?)))
    }

    fn parse_guarded(self, patterns: &[Text], token: Option<u64>, roles: &[Text]) -> Result<LeaseRecord, InvalidValue> {
        let record = self.parse_unguarded(patterns)?.with_unguarded(false);
        let record = record.with_team(parse_team(roles)?.filter(|_| token.is_some()));
        Ok(record.with_token(token.map(TokenId::try_from).transpose()?))
    }

    /// The patterns are empty if the grantor is not recorded.
    pub(super) fn parse_unguarded(self, patterns: &[Text]) -> Result<LeaseRecord, InvalidValue> {
        let grantor = (!patterns.is_empty()).then(|| parse_grantor(patterns)).transpose()?;
        Ok(self.parse()?.with_grantor(grantor).with_unguarded(true))
    }
}

impl From<&LeaseRecord> for LeaseV1 {
    fn from(record: &LeaseRecord) -> Self {
        let lease = record.lease();
        Self {
            id: lease.id.get(),
            owner: optional_text(lease.owner.as_ref()),
            incarnation: lease.incarnation.get(),
            ttl_ms: lease.ttl.as_ms(),
            granted_at_ms: lease.granted_at_ms,
            window_start: record.window_start().get(),
            last_used: record.last_used().get(),
        }
    }
}

impl LeaseV1 {
    pub(super) fn parse_strict(self, strict: StrictLeaseV1) -> Result<LeaseRecord, InvalidValue> {
        Ok(self.parse(None, false)?.with_strict(strict.try_into()?))
    }

    /// Converts the lease. `remove_after` is twice the TTL, if absent.
    pub(super) fn parse(self, remove_after_ms: Option<u64>, own: bool) -> Result<LeaseRecord, InvalidValue> {
        let window_start = self.window_start.try_into()?;
        let last_used = Revision::new(self.last_used);
        let ttl = LeaseTtl::from_ms(self.ttl_ms)?;
        let remove_after = remove_after_ms.map(RemoveAfter::from_ms).transpose()?;
        let lease = Lease {
            id: LeaseId::new(self.id),
            owner: parse_optional(self.owner)?,
            incarnation: self.incarnation.try_into()?,
            ttl,
            remove_after: remove_after.unwrap_or_else(|| RemoveAfter::default_for(ttl)),
            kind: if own { LeaseKind::Own } else { LeaseKind::Granted },
            granted_at_ms: self.granted_at_ms,
        };
        Ok(LeaseRecord::new(lease, window_start, last_used))
    }
}

// === impl LapseV1, LapseStateV1 ===

impl From<&Lapse> for LapseV1 {
    fn from(lapse: &Lapse) -> Self {
        Self {
            revision: lapse.revision.get(),
            at_ms: lapse.at.as_ms(),
            recent_until_ms: lapse.recent_until.as_ms(),
        }
    }
}

impl From<LapseV1> for Lapse {
    fn from(lapse: LapseV1) -> Self {
        Self {
            revision: Revision::new(lapse.revision),
            at: LogTime::from_ms(lapse.at_ms),
            recent_until: LogTime::from_ms(lapse.recent_until_ms),
        }
    }
}

impl From<&LapseState> for LapseStateV1 {
    fn from(lapsed: &LapseState) -> Self {
        Self {
            lapse: (&lapsed.lapse).into(),
            expires_at_ms: lapsed.expires_at.as_ms(),
        }
    }
}

impl From<LapseStateV1> for LapseState {
    fn from(lapsed: LapseStateV1) -> Self {
        Self {
            lapse: lapsed.lapse.into(),
            expires_at: LogTime::from_ms(lapsed.expires_at_ms),
        }
    }
}

// === impl EndLeasesV1 ===

impl From<&EndLeases> for EndLeasesV1 {
    fn from(request: &EndLeases) -> Self {
        Self {
            token: request.token.get(),
            all: request.all,
            after: request.after.map(LeaseId::get),
        }
    }
}

impl TryFrom<EndLeasesV1> for EndLeases {
    type Error = InvalidValue;

    fn try_from(request: EndLeasesV1) -> Result<Self, InvalidValue> {
        Ok(Self {
            token: request.token.try_into()?,
            all: request.all,
            after: request.after.map(LeaseId::new),
        })
    }
}
