//! Reports on services: their callers, events and metrics.

use std::{collections::BTreeMap, sync::Arc};

use quorate_model::{MemberId, ServiceName, Version};
use quorate_proto::cluster::{self as pb, governance_client::GovernanceClient};
use tokio::task::JoinSet;

use super::Client;
use crate::{
    Callers, ClusterResponse, Error, Observation, Reason, ServiceMetrics, Timeline,
    response::MemberCallers,
    rpc::{MemberService, RESPONSE_LEN_MAX, RequestKind},
};

// === impl Client ===

impl Client {
    /// Lists the callers of `service`, or of all services of the namespace that this client may operate. With
    /// `version`, lists only the callers whose filter accepts that version and no other available version.
    ///
    /// Each member counts its own lookups, so this method requests all members at their client addresses, also without
    /// [discovery](crate::Builder::discover). A member that does not respond, or is too old, is not an error: check
    /// [`Callers::observed`] before concluding that a service has no callers.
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
        let request = pb::ListCallersRequest {
            namespace: self.namespace.to_string(),
            service: service.map(ToString::to_string).unwrap_or_default(),
            version: version.map(ToString::to_string).unwrap_or_default(),
            ..pb::ListCallersRequest::default()
        };
        let ClusterResponse { header, value: status } = self.status().await?;
        let (mut pending, mut responses) = (JoinSet::new(), BTreeMap::new());
        for member in status.members {
            responses.insert(member.id, MemberCallers::without_records(Observation::Silent));
            let client = Self {
                rpc: Arc::new(self.rpc.for_member(member.client_address, header.cluster_id)),
                ..self.clone()
            };
            let (id, request) = (member.id, request.clone());
            pending.spawn(async move { (id, records(id, client.member_callers(request).await)) });
        }
        while let Some(finished) = pending.join_next().await {
            if let Ok((id, result)) = finished {
                responses.insert(id, result?);
            }
        }
        let value = Callers::merge(responses);
        Ok(ClusterResponse { header, value })
    }

    async fn member_callers(&self, first: pb::ListCallersRequest) -> Result<ClusterResponse<MemberCallers>, Error> {
        let request = |_consistency, page_token| pb::ListCallersRequest {
            page_token,
            ..first.clone()
        };
        let send = |channel, request| async move { governance_client(channel).list_callers(request).await };
        self.read_pages(request, send).await
    }

    /// Lists when the instances of a service entered or left default responses, as recorded by the member that
    /// responds. The service need not exist.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] with `UNIMPLEMENTED` if the release of the member records no events.
    pub async fn events(&self, service: &ServiceName) -> Result<ClusterResponse<Timeline>, Error> {
        let request = pb::ListEventsRequest {
            namespace: self.namespace.to_string(),
            service: service.to_string(),
        };
        let send = |channel, request| async move { governance_client(channel).list_events(request).await };
        self.rpc.call(RequestKind::Read, request, send).await
    }

    /// Lists the metrics of `service`, or of all services of the namespace that this client may read, ordered by name.
    /// A service with settings is listed even without instances.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] with `UNIMPLEMENTED` if the release of the member has no metrics of services.
    pub async fn service_metrics(
        &self,
        service: Option<&ServiceName>,
    ) -> Result<ClusterResponse<Vec<ServiceMetrics>>, Error> {
        let service = service.map(ToString::to_string).unwrap_or_default();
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

fn governance_client(channel: MemberService) -> GovernanceClient<MemberService> {
    GovernanceClient::new(channel).max_decoding_message_size(RESPONSE_LEN_MAX)
}

/// Returns the records of member `id`. Fails only for a problem that the user has to solve, such as a missing permission.
fn records(id: MemberId, result: Result<ClusterResponse<MemberCallers>, Error>) -> Result<MemberCallers, Error> {
    let observation = match result {
        Ok(response) if response.header.member_id == id => return Ok(response.value),
        // The address leads to another member, as through a load balancer, or to another cluster.
        Ok(_) | Err(Error::WrongCluster { .. }) => Observation::Silent,
        Err(error) if error.is_retryable() => Observation::Silent,
        Err(error) if error.reason() == Some(Reason::Unimplemented) => Observation::Unsupported,
        Err(error) => return Err(error),
    };
    Ok(MemberCallers::without_records(observation))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::header;

    #[test]
    fn member_without_records_is_classified_and_a_denial_is_an_error() {
        let id = MemberId::try_from(9).unwrap();
        let observe = |result| Ok(Callers::merge([(id, records(id, result)?)].into()).members[0].observation);
        let refused = |reason| Error::refused(reason, String::new());
        let of_another_member = ClusterResponse::new(
            Some(header(7)),
            MemberCallers::without_records(Observation::Unsupported),
        );
        assert_eq!(observe(Ok(of_another_member.unwrap())), Ok(Observation::Silent));
        assert_eq!(
            observe(Err(Error::Deadline { message: String::new() })),
            Ok(Observation::Silent)
        );
        assert_eq!(
            observe(Err(refused(Reason::Unimplemented))),
            Ok(Observation::Unsupported)
        );
        let denied = refused(Reason::PermissionDenied);
        assert_eq!(observe(Err(denied.clone())), Err(denied));
    }
}
