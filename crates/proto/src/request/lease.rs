//! Requests about leases.

use quorate_model::{
    Consistency, Incarnation, InvalidValue, LeaseId, LeaseTtl, Load, Owner, PageRequest, RemoveAfter, TokenId, limits,
};

use crate::{
    convert::{
        self, InvalidField,
        field::{self, FieldContext as _, optional, optional_to_wire},
    },
    registry as pb,
    request::{
        key::lease_id,
        read::{page_size_from_wire, page_size_to_wire},
    },
};

/// See `Leases.GrantLease`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GrantLease {
    /// The owner, if specified.
    pub owner: Option<Owner>,
    /// The run of the owner, which identifies repeated requests.
    pub incarnation: Incarnation,
    /// The TTL.
    pub ttl: LeaseTtl,
    /// The time from the lapse of the lease to its removal.
    pub remove_after: RemoveAfter,
}

/// Leases that are renewed together, 1 to [`limits::LEASES_PER_FRAME_MAX`], each with the load of its holder if it
/// reports one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Renewals(Vec<(LeaseId, Option<Load>)>);

/// A frame of `Leases.KeepAlive`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeepAlive {
    /// Identifies the response. The client may choose any number.
    pub frame: u64,
    /// The leases.
    pub leases: Renewals,
}

/// See `Leases.Renew`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Renew {
    /// The leases.
    pub leases: Renewals,
}

/// See `Leases.RevokeLease`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RevokeLease {
    /// The lease.
    pub id: LeaseId,
}

/// See `Leases.GetLease`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GetLease {
    /// The lease.
    pub id: LeaseId,
    /// The required consistency of the read.
    pub consistency: Consistency,
}

/// See `Leases.ListLeases`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListLeases {
    /// Whether to return only lapsed leases.
    pub lapsed_only: bool,
    /// The token whose leases to return; all, if absent.
    pub token: Option<TokenId>,
    /// The required consistency of the read.
    pub consistency: Consistency,
    /// The requested page.
    pub page: PageRequest<LeaseId>,
}

// === impl GrantLease ===

impl TryFrom<pb::GrantLeaseRequest> for GrantLease {
    type Error = InvalidField;

    fn try_from(message: pb::GrantLeaseRequest) -> Result<Self, InvalidField> {
        let incarnation = field::nonzero("incarnation", message.incarnation)?;
        let ttl = match message.ttl_ms {
            0 => LeaseTtl::default(),
            ms => LeaseTtl::from_ms(ms).field("ttl_ms")?,
        };
        let remove_after = match message.remove_after_ms {
            0 => RemoveAfter::default_for(ttl),
            ms => RemoveAfter::from_ms(ms).field("remove_after_ms")?,
        };
        Ok(Self {
            owner: optional("owner", message.owner)?,
            incarnation: incarnation.ok_or_else(|| InvalidField::missing("incarnation", "a random number"))?,
            ttl,
            remove_after,
        })
    }
}

impl From<GrantLease> for pb::GrantLeaseRequest {
    fn from(request: GrantLease) -> Self {
        Self {
            owner: optional_to_wire(request.owner.as_ref()),
            incarnation: request.incarnation.get(),
            ttl_ms: request.ttl.as_ms(),
            remove_after_ms: request.remove_after.as_ms(),
            secret_hash: 0,
        }
    }
}

// === impl Renewals ===

impl Renewals {
    /// The leases, in the order of the response.
    #[must_use]
    pub fn into_vec(self) -> Vec<(LeaseId, Option<Load>)> {
        self.0
    }

    fn from_wire(numbers: Vec<u64>, loads: &[u32]) -> Result<Self, InvalidField> {
        let count = numbers.len();
        let ids: Vec<_> = numbers.into_iter().map(LeaseId::new).collect();
        let mut leases = Self::try_from(ids).field("lease_ids")?;
        if loads.is_empty() {
            return Ok(leases);
        }
        if loads.len() != count {
            let problem = format!(
                "{} loads for {count} leases: send one for each lease, 0 if it is unknown, or none at all",
                loads.len()
            );
            return Err(InvalidValue::new("loads", problem)).field("loads");
        }
        for ((_, load), value) in leases.0.iter_mut().zip(loads) {
            *load = Load::from_number(*value).field("loads")?;
        }
        Ok(leases)
    }

    fn into_wire(self) -> (Vec<u64>, Vec<u32>) {
        let ids = self.0.iter().map(|(id, _)| id.get()).collect();
        if self.0.iter().all(|(_, load)| load.is_none()) {
            return (ids, Vec::new());
        }
        (ids, self.0.iter().map(|(_, load)| Load::to_number(*load)).collect())
    }
}

/// Renewals of holders that report no load.
impl TryFrom<Vec<LeaseId>> for Renewals {
    type Error = InvalidValue;

    fn try_from(ids: Vec<LeaseId>) -> Result<Self, InvalidValue> {
        Self::try_from(ids.into_iter().map(|id| (id, None)).collect::<Vec<_>>())
    }
}

impl TryFrom<Vec<(LeaseId, Option<Load>)>> for Renewals {
    type Error = InvalidValue;

    fn try_from(leases: Vec<(LeaseId, Option<Load>)>) -> Result<Self, InvalidValue> {
        let max = limits::LEASES_PER_FRAME_MAX;
        let error = |problem: String| Err(InvalidValue::new("leases", problem));
        if !(1..=max).contains(&leases.len()) {
            return error(format!("{} leases are not in the range 1–{max}", leases.len()));
        }
        match leases.iter().position(|(id, _)| *id == LeaseId::ZERO) {
            Some(index) => error(format!("the id at index {index} is 0, which is not a lease id")),
            None => Ok(Self(leases)),
        }
    }
}

// === impl KeepAlive ===

impl TryFrom<pb::KeepAliveRequest> for KeepAlive {
    type Error = InvalidField;

    fn try_from(message: pb::KeepAliveRequest) -> Result<Self, InvalidField> {
        Ok(Self {
            frame: message.frame,
            leases: Renewals::from_wire(message.lease_ids, &message.loads)?,
        })
    }
}

impl From<KeepAlive> for pb::KeepAliveRequest {
    fn from(request: KeepAlive) -> Self {
        let (lease_ids, loads) = request.leases.into_wire();
        Self {
            frame: request.frame,
            lease_ids,
            loads,
        }
    }
}

// === impl Renew ===

impl TryFrom<pb::RenewRequest> for Renew {
    type Error = InvalidField;

    fn try_from(message: pb::RenewRequest) -> Result<Self, InvalidField> {
        Ok(Self {
            leases: Renewals::from_wire(message.lease_ids, &message.loads)?,
        })
    }
}

impl From<Renew> for pb::RenewRequest {
    fn from(request: Renew) -> Self {
        let (lease_ids, loads) = request.leases.into_wire();
        Self { lease_ids, loads }
    }
}

// === impl RevokeLease ===

impl TryFrom<pb::RevokeLeaseRequest> for RevokeLease {
    type Error = InvalidField;

    fn try_from(message: pb::RevokeLeaseRequest) -> Result<Self, InvalidField> {
        Ok(Self {
            id: lease_id(message.lease_id)?,
        })
    }
}

impl From<RevokeLease> for pb::RevokeLeaseRequest {
    fn from(request: RevokeLease) -> Self {
        Self {
            lease_id: request.id.get(),
        }
    }
}

// === impl GetLease ===

impl TryFrom<pb::GetLeaseRequest> for GetLease {
    type Error = InvalidField;

    fn try_from(message: pb::GetLeaseRequest) -> Result<Self, InvalidField> {
        Ok(Self {
            id: lease_id(message.lease_id)?,
            consistency: convert::consistency(message.consistency)?,
        })
    }
}

impl From<GetLease> for pb::GetLeaseRequest {
    fn from(request: GetLease) -> Self {
        Self {
            lease_id: request.id.get(),
            consistency: Some(convert::consistency_to_wire(request.consistency)),
        }
    }
}

// === impl ListLeases ===

impl TryFrom<pb::ListLeasesRequest> for ListLeases {
    type Error = InvalidField;

    fn try_from(message: pb::ListLeasesRequest) -> Result<Self, InvalidField> {
        let after = match message.page_token.as_str() {
            "" => None,
            token => Some(token.parse().field("page_token")?),
        };
        Ok(Self {
            lapsed_only: message.lapsed_only,
            token: match message.token_id.as_str() {
                "" => None,
                id => Some(id.parse().field("token_id")?),
            },
            consistency: convert::consistency(message.consistency)?,
            page: PageRequest::new(page_size_from_wire(message.page_size), after),
        })
    }
}

impl From<ListLeases> for pb::ListLeasesRequest {
    fn from(request: ListLeases) -> Self {
        Self {
            lapsed_only: request.lapsed_only,
            token_id: optional_to_wire(request.token.as_ref()),
            consistency: Some(convert::consistency_to_wire(request.consistency)),
            page_size: page_size_to_wire(&request.page),
            page_token: optional_to_wire(request.page.after.as_ref()),
        }
    }
}
