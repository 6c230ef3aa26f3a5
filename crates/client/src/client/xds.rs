//! Requests about xDS clients.

use quorate_model::ServiceName;
use quorate_proto::cluster::{self as pb, xds_client};

use super::Client;
use crate::{
    ClusterResponse, Error, XdsClient,
    rpc::{RESPONSE_LEN_MAX, RequestKind},
};

// === impl Client ===

impl Client {
    /// Lists the open xDS streams of the member that responds, the oldest first. Requests several pages if necessary,
    /// each with its own deadline.
    ///
    /// Each member knows only its own streams. Use a client with one endpoint and without
    /// [discovery](crate::Builder::discover) for each member, so that all pages come from that member.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] with `UNIMPLEMENTED` if the release of the member has no xDS.
    pub async fn xds_clients(&self) -> Result<ClusterResponse<Vec<XdsClient>>, Error> {
        let request = |_consistency, page_token| pb::ListXdsClientsRequest {
            page_size: 0,
            page_token,
        };
        let send = |channel, request| async move {
            let mut service = xds_client::XdsClient::new(channel).max_decoding_message_size(RESPONSE_LEN_MAX);
            service.list_xds_clients(request).await
        };
        self.read_pages(request, send).await
    }

    /// Ends the wait of barriers for the missing xDS clients at `address`, or at all addresses, and returns their number.
    /// Without `service`, this applies to all services of all namespaces.
    ///
    /// Only the member that responds dismisses them: call each member, as for [`xds_clients`](Self::xds_clients).
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] with `UNIMPLEMENTED` from a member before version 0.4.0. It is safe to retry.
    pub async fn dismiss_xds_clients(
        &self,
        service: Option<&ServiceName>,
        address: Option<&str>,
    ) -> Result<ClusterResponse<u32>, Error> {
        let request = pb::DismissXdsClientsRequest {
            namespace: self.namespace.to_string(),
            service: service.map(ToString::to_string).unwrap_or_default(),
            address: address.unwrap_or("*").to_owned(),
        };
        let send =
            |channel, request| async move { xds_client::XdsClient::new(channel).dismiss_xds_clients(request).await };
        self.rpc.call(RequestKind::IdempotentWrite, request, send).await
    }
}
