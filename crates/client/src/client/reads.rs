//! Requests that read the catalog or the status of a member.

use prost::Message;
use quorate_model::{
    Consistency, Filter, InstanceId, InstanceSearch, PageRequest, ResolvedInstance, ServiceName, limits,
};
use quorate_proto::{
    cluster::{StatusRequest, cluster_client::ClusterClient},
    convert::InvalidField,
    registry as pb,
    request::{FindInstances, GetInstance, ListInstances, ListNamespaces, ListServices, Resolve, ResolvePage},
};
use tonic::{Request, Response};

use super::Client;
use crate::{
    ClusterResponse, Error, Explained, Header, Instances, NamespaceSummary, ServiceSummary, Status, response,
    rpc::{MemberService, RequestKind, registry_client},
};

// === impl Client ===

impl Client {
    /// Returns one instance.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] with `NOT_FOUND` if it does not exist.
    pub async fn get_instance(
        &self,
        service: &ServiceName,
        id: &InstanceId,
    ) -> Result<ClusterResponse<ResolvedInstance>, Error> {
        let key = self.key(service, id);
        let request = |consistency| {
            let key = key.clone();
            pb::GetInstanceRequest::from(GetInstance { key, consistency })
        };
        let send = |channel, request| async move { registry_client(channel).get_instance(request).await };
        self.read(request, send).await
    }

    /// Returns the instances of a service that match `filter`: by default the available ones. Succeeds for an unknown
    /// service, see [`Instances::service_known`].
    ///
    /// Requests several pages if necessary, each with its own deadline. The header is that of the last page.
    pub async fn resolve(&self, service: &ServiceName, filter: Filter) -> Result<ClusterResponse<Instances>, Error> {
        let resolve = |consistency| Resolve {
            service: self.service_key(service),
            filter: filter.clone(),
            consistency,
            page: ResolvePage::new(limits::INSTANCES_PER_SERVICE_MAX, None),
        };
        let request = |consistency, page_token| pb::ResolveRequest {
            page_token,
            ..resolve(consistency).into()
        };
        let send = |channel, request| async move { registry_client(channel).resolve(request).await };
        self.read_pages(request, send).await
    }

    /// Returns all instances of a service, each with the reason why [`Client::resolve`] returns it for `filter` or not.
    ///
    /// Requests several pages if necessary, each with its own deadline. The header is that of the last page.
    pub async fn explain(&self, service: &ServiceName, filter: Filter) -> Result<ClusterResponse<Explained>, Error> {
        let explain = |consistency| Resolve {
            service: self.service_key(service),
            filter: filter.clone(),
            consistency,
            page: ResolvePage::default(),
        };
        let request = |consistency, page_token| pb::ResolveRequest {
            page_token,
            ..explain(consistency).into()
        };
        let send = |channel, request| async move { registry_client(channel).explain_resolve(request).await };
        self.read_pages(request, send).await
    }

    /// Lists the services of the namespace, ordered by name. Requests several pages if necessary, each with its own
    /// deadline. The header is that of the last page.
    pub async fn list_services(&self) -> Result<ClusterResponse<Vec<ServiceSummary>>, Error> {
        let list = |consistency| ListServices {
            namespace: self.namespace.clone(),
            consistency,
            page: PageRequest::default(),
        };
        let request = |consistency, page_token| pb::ListServicesRequest {
            page_token,
            ..list(consistency).into()
        };
        let send = |channel, request| async move { registry_client(channel).list_services(request).await };
        self.read_pages(request, send).await
    }

    /// Lists all instances of a service in any state, ordered by id. Requests several pages if necessary, each with its
    /// own deadline. The header is that of the last page.
    pub async fn list_instances(&self, service: &ServiceName) -> Result<ClusterResponse<Instances>, Error> {
        let list = |consistency| ListInstances {
            service: self.service_key(service),
            consistency,
            page: PageRequest::default(),
        };
        let request = |consistency, page_token| pb::ListInstancesRequest {
            page_token,
            ..list(consistency).into()
        };
        let send = |channel, request| async move { registry_client(channel).list_instances(request).await };
        self.read_pages(request, send).await
    }

    /// Lists the namespaces with a service that the client may read, ordered by name.
    pub async fn list_namespaces(&self) -> Result<ClusterResponse<Vec<NamespaceSummary>>, Error> {
        let list = |consistency| ListNamespaces {
            consistency,
            page: PageRequest::default(),
        };
        let request = |consistency, page_token| pb::ListNamespacesRequest {
            page_token,
            ..list(consistency).into()
        };
        let send = |channel, request| async move { registry_client(channel).list_namespaces(request).await };
        self.read_pages(request, send).await
    }

    /// Searches all services that the client may read for instances in any state, ordered by namespace, service and id.
    /// The namespace of the client does not apply.
    ///
    /// Requests several pages if necessary, each with its own deadline. The header is that of the last page.
    pub async fn find_instances(
        &self,
        search: &InstanceSearch,
    ) -> Result<ClusterResponse<Vec<ResolvedInstance>>, Error> {
        let find = |consistency| FindInstances {
            search: search.clone(),
            consistency,
            page: PageRequest::default(),
        };
        let request = |consistency, page_token| pb::FindInstancesRequest {
            page_token,
            ..find(consistency).into()
        };
        let send = |channel, request| async move { registry_client(channel).find_instances(request).await };
        self.read_pages(request, send).await
    }

    /// Returns the status of the member that responds.
    pub async fn status(&self) -> Result<ClusterResponse<Status>, Error> {
        let send = |channel, request| async move { ClusterClient::new(channel).status(request).await };
        self.rpc.call(RequestKind::Read, StatusRequest {}, send).await
    }

    /// Whether a member has accepted a connection that then failed, as with an invalid certificate.
    #[doc(hidden)]
    pub fn has_failed_handshake(&self) -> bool {
        self.rpc.has_failed_handshake()
    }

    /// Reads all pages of a list.
    pub(crate) async fn read_pages<Q, M, T, F, R>(
        &self,
        request: impl Fn(Consistency, String) -> Q,
        send: F,
    ) -> Result<ClusterResponse<T>, Error>
    where
        Q: Message + Clone,
        T: Paged,
        ClusterResponse<response::ResponsePage<T>>: TryFrom<M, Error = InvalidField>,
        T: Send + 'static,
        F: Fn(MemberService, Request<Q>) -> R + Sync,
        R: Future<Output = Result<Response<M>, tonic::Status>> + Send,
    {
        let mut token = String::new();
        let mut list = None;
        loop {
            let request_page = |consistency| request(consistency, token.clone());
            let page: ClusterResponse<response::ResponsePage<T>> = self.read(request_page, &send).await?;
            let response::ResponsePage { items, next_page_token } = page.value;
            let value = match list.take() {
                Some(before) => T::append_page(before, items),
                None => items,
            };
            if !advance_page(&mut token, next_page_token, &page.header)? {
                let header = page.header;
                return Ok(ClusterResponse { header, value });
            }
            list = Some(value);
        }
    }
}

/// A list that is returned in pages.
pub(crate) trait Paged {
    /// Appends the next page.
    fn append_page(self, next: Self) -> Self;
}

impl<T> Paged for Vec<T> {
    fn append_page(mut self, next: Self) -> Self {
        self.extend(next);
        self
    }
}

impl Paged for Instances {
    fn append_page(self, next: Self) -> Self {
        Self {
            service_known: self.service_known || next.service_known,
            instances: self.instances.append_page(next.instances),
            // Each page contains all guards. Those of the last page are the newest.
            guards: next.guards,
        }
    }
}

impl Paged for Explained {
    fn append_page(self, next: Self) -> Self {
        Self {
            service_known: self.service_known || next.service_known,
            instances: self.instances.append_page(next.instances),
        }
    }
}

/// Sets `token` to the next page, and returns whether there is one. Returns an error if the token does not change,
/// which would be an infinite loop.
pub(super) fn advance_page(token: &mut String, next: String, header: &Header) -> Result<bool, Error> {
    if next.is_empty() {
        return Ok(false);
    }
    if next == *token {
        return Err(Error::BadAnswer {
            endpoint: format!("member {}", header.member_id),
            problem: format!("the next page token is {token:?} again"),
        });
    }
    *token = next;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use quorate_model::{ClusterId, Epoch, LogIndex, MemberId, Revision, Term};

    use super::*;

    #[test]
    fn paging_ends_with_the_last_page_or_a_repeated_token() {
        let header = Header {
            cluster_id: ClusterId::new(1),
            epoch: Epoch::ZERO,
            member_id: MemberId::FIRST,
            term: Term::ZERO,
            revision: Revision::ZERO,
            leader: None,
            staleness_ms: None,
            guards_raised: 0,
            members_index: LogIndex::ZERO,
        };
        let mut token = String::new();
        assert_eq!(advance_page(&mut token, "b".into(), &header), Ok(true));
        assert_eq!(token, "b");
        assert!(advance_page(&mut token, "b".into(), &header).is_err());
        assert_eq!(advance_page(&mut token, String::new(), &header), Ok(false));
    }
}
