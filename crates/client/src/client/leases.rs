//! Lease requests.

use quorate_model::{Incarnation, LeaseId, LeaseTtl, Load, Owner, PageRequest, RemoveAfter, TokenId};
use quorate_proto::{
    registry as pb,
    request::{GetLease, GrantLease, ListLeases, Renew, Renewals, RevokeLease},
};
use tokio::time::Instant;

use super::Client;
use crate::{
    ClusterResponse, Error, LeaseGranted, LeaseRevoked, LeaseSecret, LeaseState, Renewed,
    rpc::{RequestKind, leases_client},
};

/// Options of a new lease.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LeaseOptions {
    /// The holder, by a name that survives restarts, such as the name of a pod.
    pub owner: Option<Owner>,
    /// Its time to live without a renewal.
    pub ttl: LeaseTtl,
    /// The time from its lapse to its expiry. Twice the TTL, if absent.
    pub remove_after: Option<RemoveAfter>,
}

// === impl LeaseOptions ===

impl LeaseOptions {
    fn into_request(self, incarnation: Incarnation) -> pb::GrantLeaseRequest {
        pb::GrantLeaseRequest::from(GrantLease {
            owner: self.owner,
            incarnation,
            ttl: self.ttl,
            remove_after: self.remove_after.unwrap_or(RemoveAfter::default_for(self.ttl)),
        })
    }
}

// === impl Client ===

impl Client {
    /// Grants a lease without renewing it: the caller has to call [`renew`](Self::renew). This is for tools and
    /// gateways that manage leases for others. To register the own process, use a
    /// [`Registration`](crate::Registration), and for exactly-once writes a [`Session`](crate::Session). Both renew
    /// their lease automatically.
    ///
    /// # Errors
    ///
    /// After [`Error::OutcomeUnknown`] there may be an unused lease, which lapses and expires. It is safe to retry.
    pub async fn grant_lease(&self, options: LeaseOptions) -> Result<ClusterResponse<LeaseGranted>, Error> {
        self.grant(options, self.random_incarnation()).await
    }

    /// Like [`grant_lease`](Self::grant_lease), but returns the existing lease of this owner and incarnation if there is
    /// one, with its own TTL. So a process can continue the lease of its predecessor.
    pub async fn grant_lease_as(
        &self,
        options: LeaseOptions,
        incarnation: Incarnation,
    ) -> Result<ClusterResponse<LeaseGranted>, Error> {
        self.grant(options, incarnation).await
    }

    /// For the agent. Like [`grant_lease_as`](Self::grant_lease_as), and stores the hash of a secret with the lease.
    #[doc(hidden)]
    pub async fn grant_lease_with_secret(
        &self,
        options: LeaseOptions,
        incarnation: Incarnation,
        secret: Option<&LeaseSecret>,
    ) -> Result<ClusterResponse<LeaseGranted>, Error> {
        let mut request = options.into_request(incarnation);
        request.secret_hash = secret.map_or(0, |it| it.stored_hash().get());
        let send = |channel, request| async move { leases_client(channel).grant_lease(request).await };
        self.rpc.call(RequestKind::IdempotentWrite, request, send).await
    }

    /// Grants a lease whose instances guards neither count nor keep. This is for a program that registers on behalf of
    /// other processes: its failure says nothing about the network. The caller has to call [`renew`](Self::renew).
    ///
    /// Returns the existing lease of this owner and incarnation if there is one, with its own TTL. That writes no log
    /// entry, and does not renew the lease.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] with `INVALID_ARGUMENT` if the owner and incarnation have another kind of lease.
    /// It is safe to retry.
    pub async fn grant_unguarded_lease(
        &self,
        options: LeaseOptions,
        incarnation: Incarnation,
    ) -> Result<ClusterResponse<LeaseGranted>, Error> {
        let request = options.into_request(incarnation);
        let send = |channel, request| async move { leases_client(channel).grant_unguarded_lease(request).await };
        self.rpc.call(RequestKind::IdempotentWrite, request, send).await
    }

    /// Renews 1 to 10,000 leases once. Returns the results in the same order.
    ///
    /// # Errors
    ///
    /// [`Error::InvalidArgument`] if there are no leases or too many. After any other error the leases may have been
    /// renewed. It is safe to retry.
    pub async fn renew(&self, leases: Vec<LeaseId>) -> Result<ClusterResponse<Vec<Renewed>>, Error> {
        self.renew_with_loads(leases.into_iter().map(|lease| (lease, None)).collect())
            .await
    }

    /// As [`renew`](Self::renew), and reports the current load of lease holders. A reported load is valid until the
    /// next report, or until the lease lapses.
    ///
    /// # Errors
    ///
    /// Those of [`renew`](Self::renew).
    pub async fn renew_with_loads(
        &self,
        leases: Vec<(LeaseId, Option<Load>)>,
    ) -> Result<ClusterResponse<Vec<Renewed>>, Error> {
        self.renew_until(leases, self.rpc.deadline()).await
    }

    pub(crate) async fn renew_until(
        &self,
        leases: Vec<(LeaseId, Option<Load>)>,
        deadline: Instant,
    ) -> Result<ClusterResponse<Vec<Renewed>>, Error> {
        let leases = Renewals::try_from(leases).map_err(Error::invalid_argument)?;
        let request = pb::RenewRequest::from(Renew { leases });
        let send = |channel, request| async move { leases_client(channel).renew(request).await };
        // Any member accepts renewals. As a `Read` the request is not sent to the leader first.
        self.rpc.call_until(deadline, RequestKind::Read, &request, &send).await
    }

    /// Revokes a lease, and deregisters its instances. Succeeds if the lease does not exist.
    ///
    /// # Errors
    ///
    /// After [`Error::OutcomeUnknown`] and [`Error::Unavailable`] the lease may still exist. It is safe to retry.
    pub async fn revoke_lease(&self, lease: LeaseId) -> Result<ClusterResponse<LeaseRevoked>, Error> {
        let request = pb::RevokeLeaseRequest::from(RevokeLease { id: lease });
        let send = |channel, request| async move { leases_client(channel).revoke_lease(request).await };
        self.rpc.call(RequestKind::IdempotentWrite, request, send).await
    }

    /// Returns a lease with its instances.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] with `LEASE_NOT_FOUND` if it does not exist.
    pub async fn get_lease(&self, id: LeaseId) -> Result<ClusterResponse<LeaseState>, Error> {
        let request = |consistency| pb::GetLeaseRequest::from(GetLease { id, consistency });
        let send = |channel, request| async move { leases_client(channel).get_lease(request).await };
        self.read(request, send).await
    }

    /// Lists the leases of all namespaces, ordered by id: all of them, or only lapsed ones. Requests several pages if
    /// necessary, each with its own deadline. The header is that of the last page.
    pub async fn list_leases(&self, lapsed_only: bool) -> Result<ClusterResponse<Vec<LeaseState>>, Error> {
        self.lease_pages(lapsed_only, None).await
    }

    /// Like [`list_leases`](Self::list_leases), for the leases that one token has created.
    pub async fn list_leases_of_token(
        &self,
        token: TokenId,
        lapsed_only: bool,
    ) -> Result<ClusterResponse<Vec<LeaseState>>, Error> {
        self.lease_pages(lapsed_only, Some(token)).await
    }

    async fn lease_pages(
        &self,
        lapsed_only: bool,
        token: Option<TokenId>,
    ) -> Result<ClusterResponse<Vec<LeaseState>>, Error> {
        let request = |consistency, page_token| pb::ListLeasesRequest {
            page_token,
            ..ListLeases {
                lapsed_only,
                token,
                consistency,
                page: PageRequest::default(),
            }
            .into()
        };
        let send = |channel, request| async move { leases_client(channel).list_leases(request).await };
        self.read_pages(request, send).await
    }

    pub(crate) async fn grant(
        &self,
        options: LeaseOptions,
        incarnation: Incarnation,
    ) -> Result<ClusterResponse<LeaseGranted>, Error> {
        let request = options.into_request(incarnation);
        let send = |channel, request| async move { leases_client(channel).grant_lease(request).await };
        // The incarnation makes the request idempotent.
        self.rpc.call(RequestKind::IdempotentWrite, request, send).await
    }

    pub(crate) fn random_incarnation(&self) -> Incarnation {
        Incarnation::new(self.rpc.random_id())
    }
}
