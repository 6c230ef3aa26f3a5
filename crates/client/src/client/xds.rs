//! Requests about xDS clients.

use quorate_proto::cluster::{self as pb, xds_client};

use super::Client;
use crate::{ClusterResponse, Error, XdsClient, rpc::RESPONSE_LEN_MAX};

// === impl Client ===

impl Client {
    /// Lists the open xDS streams of the member that responds, the oldest first. Requests several pages if necessary,
    /// each with its own deadline.
    ///
    /// Each member knows only its own streams. Use a client with one endpoint and without
    /// [discovery](crate::Builder::discover) for each member, so that all pages come from that member.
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
}
