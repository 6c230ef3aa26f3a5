//! The requests of mirrors, which need the rule `mirror`.

use quorate_model::{
    CopyChange, Origin, OriginName, Propagate, ResolvedInstance, ServiceName,
    claim::{ClaimRequest, ClaimStatus},
    limits,
};
use quorate_proto::{
    cluster::{self as pb, mirrors_client::MirrorsClient},
    request::{AwaitCopies, ClaimOrigin, WriteCopies},
};

use super::Client;
use crate::{
    ClusterResponse, Error, Header, OriginStatus, Propagation, RefusedCopy,
    rpc::{MemberService, RESPONSE_LEN_MAX, RequestKind},
};

// === impl Client ===

impl Client {
    /// Creates, replaces and removes copies of `origin`, and returns those that were refused. Sends as many requests as
    /// necessary, in order, each with its own deadline. The header has the highest revision.
    ///
    /// # Errors
    ///
    /// [`Error::AccessDenied`] for a removal without the rule `mirror`. After an error, some changes may have taken
    /// effect. Repeating them is safe.
    pub async fn write_copies(
        &self,
        origin: &Origin,
        changes: Vec<CopyChange>,
    ) -> Result<ClusterResponse<Vec<RefusedCopy>>, Error> {
        self.write_copies_as(None, origin, changes).await
    }

    /// Changes or renews the claim of `origin`. Only for `quorate mirror`: its types may change.
    #[doc(hidden)]
    pub async fn claim_origin(
        &self,
        origin: &OriginName,
        claim: ClaimRequest,
    ) -> Result<ClusterResponse<ClaimStatus>, Error> {
        let request = pb::ClaimOriginRequest::from(ClaimOrigin {
            origin: origin.clone(),
            namespace: self.namespace.clone(),
            claim,
        });
        let send = |channel, request| async move { mirrors_client(channel).claim_origin(request).await };
        self.rpc.call(RequestKind::IdempotentWrite, request, send).await
    }

    /// Like [`write_copies`](Self::write_copies), but fails if `process` has lost the claim.
    #[doc(hidden)]
    pub async fn write_copies_as(
        &self,
        process: Option<u64>,
        origin: &Origin,
        changes: Vec<CopyChange>,
    ) -> Result<ClusterResponse<Vec<RefusedCopy>>, Error> {
        let mut changes = changes.into_iter().peekable();
        let mut written: Option<ClusterResponse<Vec<RefusedCopy>>> = None;
        loop {
            let mut len = 0;
            let mut fits = |change: &CopyChange| {
                len += change.encoded_len();
                len <= limits::COPIES_WRITE_LEN_MAX
            };
            let part = std::iter::from_fn(|| changes.next_if(&mut fits));
            let request = pb::WriteCopiesRequest::from(WriteCopies {
                process,
                origin: origin.clone(),
                namespace: self.namespace.clone(),
                changes: part.take(limits::COPIES_PER_WRITE_MAX).collect(),
            });
            let send = |channel, request| async move { mirrors_client(channel).write_copies(request).await };
            let mut response: ClusterResponse<Vec<RefusedCopy>> =
                self.rpc.call(RequestKind::IdempotentWrite, request, send).await?;
            if let Some(mut earlier) = written {
                response.header.revision = response.header.revision.max(earlier.header.revision);
                earlier.value.append(&mut response.value);
                response.value = earlier.value;
            }
            if changes.peek().is_none() {
                return Ok(response);
            }
            written = Some(response);
        }
    }

    /// Counts the copies of `origin`, linearizably.
    pub async fn count_copies(&self, origin: &OriginName) -> Result<ClusterResponse<Option<usize>>, Error> {
        let request = pb::ListCopiesRequest {
            origin: origin.to_string(),
            namespace: self.namespace.to_string(),
            // The page after the last possible service is empty in all releases.
            page_token: format!("{}/{}/z", self.namespace, "z".repeat(limits::NAME_LEN_MAX)),
        };
        let send = |channel, request| async move { mirrors_client(channel).list_copies(request).await };
        self.rpc.call(RequestKind::Read, request, send).await
    }

    /// Lists the copies of `origin` as they were written, without overrides. Each page is linearizable.
    ///
    /// # Errors
    ///
    /// [`Error::AccessDenied`] without the rule `mirror` for the namespace, or for one of the copies.
    pub async fn list_copies(&self, origin: &OriginName) -> Result<ClusterResponse<Vec<ResolvedInstance>>, Error> {
        let request = |_consistency, page_token| pb::ListCopiesRequest {
            origin: origin.to_string(),
            namespace: self.namespace.to_string(),
            page_token,
        };
        let send = |channel, request| async move { mirrors_client(channel).list_copies(request).await };
        self.read_pages(request, send).await
    }

    /// Confirms that all copies of `origin` are current. They are suspect 15 seconds after the last confirmation.
    pub async fn renew_copies(&self, origin: &OriginName) -> Result<ClusterResponse<()>, Error> {
        let request = pb::RenewCopiesRequest {
            origin: origin.to_string(),
            namespace: self.namespace.to_string(),
        };
        let send = |channel, request| async move { mirrors_client(channel).renew_copies(request).await };
        self.rpc.call(RequestKind::IdempotentWrite, request, send).await
    }

    /// Waits until all members, and the watchers of `service` that do not exclude copies, have applied the write with
    /// the header `written`. After `wait`, the response lists the laggards.
    pub async fn await_copies(
        &self,
        origin: &OriginName,
        service: &ServiceName,
        written: &Header,
        wait: Propagate,
    ) -> Result<ClusterResponse<Propagation>, Error> {
        let request = pb::AwaitCopiesRequest::from(AwaitCopies {
            origin: origin.clone(),
            service: self.service_key(service),
            written: (written.epoch, written.revision),
            propagate: wait,
        });
        let send = |channel, request| async move { mirrors_client(channel).await_copies(request).await };
        let deadline = self.with_propagation(wait).propagation_deadline();
        self.rpc.call_until(deadline, RequestKind::Read, &request, &send).await
    }

    /// Lists the origins that have copies, in all namespaces.
    ///
    /// # Errors
    ///
    /// [`Error::AccessDenied`] without the rule `cluster-read`.
    pub async fn origins(&self) -> Result<ClusterResponse<Vec<OriginStatus>>, Error> {
        let send = |channel, request| async move { mirrors_client(channel).list_origins(request).await };
        self.rpc
            .call(RequestKind::Lookup, pb::ListOriginsRequest {}, send)
            .await
    }
}

fn mirrors_client(channel: MemberService) -> MirrorsClient<MemberService> {
    MirrorsClient::new(channel).max_decoding_message_size(RESPONSE_LEN_MAX)
}
