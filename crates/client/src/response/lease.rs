//! Responses about leases.

use std::time::Duration;

use quorate_model::{
    InstanceKey, InvalidValue, Lease, LeaseId, LeaseKind, LeaseTtl, NamespaceName, RemoveAfter, Renewal, Revision,
    Sequence, TokenId,
};
use quorate_proto::{
    convert::{self, FieldContext as _, InvalidField},
    registry as pb,
};

use super::parse::parse_list;
use crate::ClusterResponse;

/// A lease with its instances and its retained outcomes. It has lapsed if it was not renewed within its TTL.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "it has the fields of the message")]
pub struct LeaseState {
    /// The lease as it was granted.
    pub lease: Lease,
    /// The lowest sequence with an outcome that may still be retained.
    pub window_start: Sequence,
    /// The number of retained outcomes.
    pub outcomes: u64,
    /// Whether it has lapsed.
    pub lapsed: bool,
    /// The revision at which it was last granted, lapsed or revived.
    pub changed_revision: Revision,
    /// Its instances: all of them for a single lease, the first 16 in a list of leases.
    pub instances: Vec<InstanceKey>,
    /// The time since its last renewal, if the member that responded knows it.
    pub renewed_ago: Option<Duration>,
    /// The time until it lapses unless it is renewed, if the member that responded knows it. Absent if it has lapsed.
    pub remaining: Option<Duration>,
    /// Whether it is a strict lease, which holds locks instead of instances.
    pub strict: bool,
    /// The number of its locks.
    pub locks: u32,
    /// Whether it is a session of the Consul API without a TTL. The TTL of the lease has no meaning then.
    pub never_lapses: bool,
    /// Whether guards neither count nor keep its instances.
    pub unguarded: bool,
    /// The token that created it, if that is recorded and the client may see it.
    pub token: Option<TokenId>,
}

/// A lease that was granted, by this request or an earlier attempt of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaseGranted {
    /// Its id.
    pub lease: LeaseId,
    /// Its time to live without a renewal.
    pub ttl: LeaseTtl,
    /// The time from its lapse to its expiry.
    pub remove_after: RemoveAfter,
    /// The delay before the first renewal, counted from the response: a third of the TTL, less a random part.
    pub renew_after: Duration,
}

/// The result of revoking a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaseRevoked {
    /// Whether it existed.
    pub existed: bool,
}

/// The result of renewing one lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Renewed {
    /// The lease.
    pub lease: LeaseId,
    /// The result.
    pub renewal: Renewal,
    /// Its time to live; absent if the lease does not exist.
    pub ttl: Option<LeaseTtl>,
    /// The delay before the next renewal, counted from the response: a third of the TTL, less a random part.
    pub renew_after: Duration,
}

impl TryFrom<pb::GrantLeaseResponse> for ClusterResponse<LeaseGranted> {
    type Error = InvalidField;

    fn try_from(message: pb::GrantLeaseResponse) -> Result<Self, InvalidField> {
        let granted = LeaseGranted {
            lease: lease_id(message.lease_id)?,
            ttl: LeaseTtl::from_ms(message.ttl_ms).field("ttl_ms")?,
            remove_after: RemoveAfter::from_ms(message.remove_after_ms).field("remove_after_ms")?,
            renew_after: Duration::from_millis(message.renew_after_ms),
        };
        Self::new(message.header, granted)
    }
}

impl TryFrom<pb::RevokeLeaseResponse> for ClusterResponse<LeaseRevoked> {
    type Error = InvalidField;

    fn try_from(message: pb::RevokeLeaseResponse) -> Result<Self, InvalidField> {
        let existed = message.existed;
        Self::new(message.header, LeaseRevoked { existed })
    }
}

impl TryFrom<pb::RenewResponse> for ClusterResponse<Vec<Renewed>> {
    type Error = InvalidField;

    fn try_from(message: pb::RenewResponse) -> Result<Self, InvalidField> {
        let renewed = parse_list("renewed", message.renewed)?;
        Self::new(message.header, renewed)
    }
}

impl TryFrom<pb::Renewed> for Renewed {
    type Error = InvalidField;

    fn try_from(message: pb::Renewed) -> Result<Self, InvalidField> {
        let ttl = match message.ttl_ms {
            0 => None,
            ms => Some(LeaseTtl::from_ms(ms).field("ttl_ms")?),
        };
        Ok(Self {
            lease: lease_id(message.lease_id)?,
            renewal: convert::renewal(message.state)?,
            ttl,
            renew_after: Duration::from_millis(message.renew_after_ms),
        })
    }
}

impl TryFrom<pb::GetLeaseResponse> for ClusterResponse<LeaseState> {
    type Error = InvalidField;

    fn try_from(message: pb::GetLeaseResponse) -> Result<Self, InvalidField> {
        let lease = message
            .lease
            .ok_or_else(|| InvalidField::missing("lease", "the lease"))?;
        let state = LeaseState::try_from(lease).map_err(|error| error.within("lease"))?;
        Self::new(message.header, state)
    }
}

impl TryFrom<pb::ListLeasesResponse> for ClusterResponse<super::ResponsePage<Vec<LeaseState>>> {
    type Error = InvalidField;

    fn try_from(message: pb::ListLeasesResponse) -> Result<Self, InvalidField> {
        let items = parse_list("leases", message.leases)?;
        let next_page_token = message.next_page_token;
        Self::new(message.header, super::ResponsePage { items, next_page_token })
    }
}

impl TryFrom<pb::Lease> for LeaseState {
    type Error = InvalidField;

    fn try_from(message: pb::Lease) -> Result<Self, InvalidField> {
        let owner = match message.owner.as_str() {
            "" => None,
            owner => Some(owner.parse().field("owner")?),
        };
        let token = match message.token_id.as_str() {
            "" => None,
            id => Some(id.parse().field("token_id")?),
        };
        Ok(Self {
            token,
            strict: message.strict,
            locks: message.locks,
            never_lapses: message.never_lapses,
            unguarded: message.unguarded,
            lease: Lease {
                id: LeaseId::new(message.id),
                owner,
                incarnation: message.incarnation.try_into().field("incarnation")?,
                ttl: LeaseTtl::from_ms(message.ttl_ms).field("ttl_ms")?,
                remove_after: RemoveAfter::from_ms(message.remove_after_ms).field("remove_after_ms")?,
                kind: if message.own {
                    LeaseKind::Own
                } else {
                    LeaseKind::Granted
                },
                granted_at_ms: message.granted_at_ms,
            },
            window_start: message.window_start.try_into().field("window_start")?,
            outcomes: message.outcomes,
            lapsed: message.lapsed,
            changed_revision: Revision::new(message.changed_revision),
            instances: parse_list::<_, LeasedInstance>("instances", message.instances)?
                .into_iter()
                .map(|leased| leased.0)
                .collect(),
            renewed_ago: message.renewed_ago_ms.map(Duration::from_millis),
            remaining: message.remaining_ms.map(Duration::from_millis),
        })
    }
}

/// An instance of a lease.
struct LeasedInstance(InstanceKey);

impl TryFrom<pb::lease::Kept> for LeasedInstance {
    type Error = InvalidField;

    fn try_from(message: pb::lease::Kept) -> Result<Self, InvalidField> {
        let namespace = match message.namespace.as_str() {
            "" => NamespaceName::default(),
            namespace => namespace.parse().field("namespace")?,
        };
        Ok(Self(InstanceKey {
            namespace,
            service: message.service.parse().field("service")?,
            id: message.id.parse().field("id")?,
        }))
    }
}

fn lease_id(number: u64) -> Result<LeaseId, InvalidField> {
    match number {
        0 => Err(InvalidValue::new("lease id", "0 is not a valid id")).field("lease_id"),
        id => Ok(LeaseId::new(id)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::header;

    #[test]
    fn renewals_are_reported_per_lease() {
        let renewed = |lease_id, state, ttl_ms| pb::Renewed {
            lease_id,
            state,
            ttl_ms,
            renew_after_ms: 600,
        };
        let parse = |renewed| {
            ClusterResponse::<Vec<Renewed>>::try_from(pb::RenewResponse {
                header: Some(header(7)),
                renewed,
            })
        };
        let valid = parse(vec![renewed(5, 1, 2_000), renewed(6, 3, 0)]).unwrap();
        let renewals: Vec<_> = valid.value.iter().map(|one| (one.lease.get(), one.renewal)).collect();
        assert_eq!(renewals, [(5, Renewal::Live), (6, Renewal::Unknown)]);
        assert_eq!(valid.value[1].ttl, None);
        for (invalid, field) in [
            (renewed(0, 1, 2_000), "renewed[0].lease_id"),
            (renewed(5, 0, 2_000), "renewed[0].state"),
            (renewed(5, 1, 1), "renewed[0].ttl_ms"),
        ] {
            assert_eq!(parse(vec![invalid]).unwrap_err().field(), field);
        }
    }

    #[test]
    fn invalid_lease_is_rejected_with_the_name_of_the_field() {
        let valid = pb::Lease {
            id: 7,
            incarnation: 8,
            ttl_ms: 15_000,
            window_start: 1,
            remove_after_ms: 30_000,
            instances: vec![pb::lease::Kept {
                namespace: String::new(),
                service: "web".into(),
                id: "a".into(),
            }],
            ..pb::Lease::default()
        };
        let state = LeaseState::try_from(valid.clone()).unwrap();
        assert_eq!(state.instances[0].to_string(), "default/web/a");
        assert_eq!((state.renewed_ago, state.remaining), (None, None));
        let nameless = pb::Lease {
            instances: vec![pb::lease::Kept::default()],
            ..valid
        };
        let refused = LeaseState::try_from(nameless).unwrap_err();
        assert_eq!(refused.field(), "instances[0].service");
    }
}
