//! Reports on services: their callers, events and metrics.

use quorate_model::{ServiceName, Version};
use quorate_proto::cluster::{self as pb, governance_client::GovernanceClient};

use super::Client;
use crate::{
    Callers, ClusterResponse, Error, EventQuery, ServiceMetrics, Timeline,
    rpc::{MemberService, RESPONSE_LEN_MAX},
};

// === impl Client ===

impl Client {
    /// Lists the callers of `service`, or of all services of the namespace that this client may operate. With
    /// `version`, lists only the callers whose filter accepts that version and no other available version.
    ///
    /// The member that responds merges the records of all members. A member that is silent is not an error:
    /// check [`Callers::observed`] before concluding that a service has no callers.
    ///
    /// # Errors
    ///
    /// [`Error::AccessDenied`] without the permission `operate` for `service`. [`Error::InvalidArgument`] for a version
    /// without a service.
    pub async fn callers(
        &self,
        service: Option<&ServiceName>,
        version: Option<&Version>,
    ) -> Result<ClusterResponse<Callers>, Error> {
        if service.is_none() && version.is_some() {
            let message = "a version belongs to a service: specify the service too".to_owned();
            return Err(Error::InvalidArgument { message });
        }
        let request = |_consistency, page_token| pb::ListCallersRequest {
            namespace: self.namespace.to_string(),
            service: service.map_or_default(ToString::to_string),
            version: version.map_or_default(ToString::to_string),
            page_size: 0,
            page_token,
        };
        let send = |channel, request| async move { governance_client(channel).list_callers(request).await };
        let mut response: ClusterResponse<Callers> = self.read_pages(request, send).await?;
        response.value.sort();
        Ok(response)
    }

    /// Lists the newest 1,000 events of the instances and guards of a service, which need not exist.
    /// [`timeline`](Self::timeline) has filters, and all other events.
    pub async fn events(&self, service: &ServiceName) -> Result<ClusterResponse<Timeline>, Error> {
        let query = EventQuery {
            service: Some(service.clone()),
            kinds: vec!["instance".to_owned(), "guard".to_owned()],
            ..EventQuery::default()
        };
        self.timeline(&query).await
    }

    /// Lists the metrics of `service`, or of all services of the namespace that this client may read, ordered by name.
    /// A service with settings is listed even without instances.
    pub async fn service_metrics(
        &self,
        service: Option<&ServiceName>,
    ) -> Result<ClusterResponse<Vec<ServiceMetrics>>, Error> {
        let service = service.map_or_default(ToString::to_string);
        self.list_metrics(self.namespace.to_string(), service).await
    }

    /// As [`service_metrics`](Self::service_metrics), for the services of all namespaces.
    pub async fn all_service_metrics(&self) -> Result<ClusterResponse<Vec<ServiceMetrics>>, Error> {
        self.list_metrics(String::new(), String::new()).await
    }

    async fn list_metrics(
        &self,
        namespace: String,
        service: String,
    ) -> Result<ClusterResponse<Vec<ServiceMetrics>>, Error> {
        let request = |_consistency, page_token| pb::ListServiceMetricsRequest {
            namespace: namespace.clone(),
            service: service.clone(),
            page_size: 0,
            page_token,
        };
        let send = |channel, request| async move { governance_client(channel).list_service_metrics(request).await };
        self.read_pages(request, send).await
    }
}

pub(super) fn governance_client(channel: MemberService) -> GovernanceClient<MemberService> {
    GovernanceClient::new(channel).max_decoding_message_size(RESPONSE_LEN_MAX)
}
