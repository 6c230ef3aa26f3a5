//! Tells the cluster that the holder of a lease is denied, and not cut off.

use std::{sync::Arc, time::Duration};

use quorate_proto::{convert::InvalidField, registry as pb};
use tokio::time::sleep;

use crate::{
    Client, ClusterResponse, Error, LeaseSecret,
    rpc::{RequestKind, RpcClient, leases_client},
};

/// The pause after each report, which limits the rate of a client with many leases.
const PAUSE: Duration = Duration::from_millis(10);

/// The response to a report.
#[derive(Debug)]
pub(crate) struct DenialReported;

/// Stops at the first error, such as that of an older cluster. The next denied renewal starts again.
pub(super) async fn report_all(rpc: Arc<RpcClient>, secrets: Vec<LeaseSecret>) {
    for secret in secrets {
        if report(&rpc, secret.into()).await.is_err() {
            return;
        }
        sleep(PAUSE).await;
    }
}

async fn report(rpc: &RpcClient, request: pb::ReportDenialRequest) -> Result<ClusterResponse<DenialReported>, Error> {
    let send = |channel, request| async move { leases_client(channel).report_denial(request).await };
    rpc.call(RequestKind::IdempotentWrite, request, send).await
}

impl Client {
    /// For the agent. Makes the reported checks of the leases with this secret critical, if they have lapsed.
    #[doc(hidden)]
    pub async fn report_denial(&self, secret: LeaseSecret) -> Result<(), Error> {
        report(&self.rpc, secret.into()).await.map(drop)
    }

    /// For the agent. No guard keeps the instances of the leases with this secret, until they are granted again.
    #[doc(hidden)]
    pub async fn abandon_leases(&self, secret: LeaseSecret) -> Result<(), Error> {
        let mut request = pb::ReportDenialRequest::from(secret);
        request.stops = true;
        report(&self.rpc, request).await.map(drop)
    }
}

impl TryFrom<pb::ReportDenialResponse> for ClusterResponse<DenialReported> {
    type Error = InvalidField;

    fn try_from(message: pb::ReportDenialResponse) -> Result<Self, InvalidField> {
        Self::new(message.header, DenialReported)
    }
}
