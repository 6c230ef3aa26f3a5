//! Drains an instance, and waits until the change has propagated.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use quorate_client::Connector;
use quorate_model::{InstanceKey, MemberAddress, ServiceKey};
use quorate_proto::registry::{self as pb, registry_client::RegistryClient};
use tonic::{Request, Status, transport::Channel};

use super::{
    WatchRecorder,
    record::{Barrier, EpochRevision},
    watch_stream::channel,
};

/// Time for a response in addition to the propagation timeout.
const RESPONSE_MARGIN: Duration = Duration::from_secs(5);

/// An instance to be drained with a propagation barrier.
#[derive(Debug, Clone)]
pub struct PropagatedDrain {
    /// Connects to a member.
    pub connector: Arc<dyn Connector>,
    /// Client address of the member.
    pub address: MemberAddress,
    /// The instance.
    pub key: InstanceKey,
    /// Timeout of the propagation.
    pub timeout: Duration,
    /// Records the barrier.
    pub recorder: WatchRecorder,
}

// === impl PropagatedDrain ===

impl PropagatedDrain {
    /// Service of the instance.
    pub fn service(&self) -> ServiceKey {
        self.key.service_key()
    }

    /// Registers the instance.
    ///
    /// # Errors
    ///
    /// The status of the response.
    pub async fn register(&self) -> Result<(), Status> {
        let endpoint = pb::Endpoint {
            address: "10.0.0.1".to_owned(),
            port: 80,
            ..pb::Endpoint::default()
        };
        let request = pb::RegisterRequest {
            namespace: self.key.namespace.to_string(),
            service: self.key.service.to_string(),
            id: self.key.id.to_string(),
            endpoints: vec![endpoint],
            ..pb::RegisterRequest::default()
        };
        self.client()
            .await?
            .register(self.with_timeout(request))
            .await
            .map(drop)
    }

    /// Drains the instance, and records the laggards. Returns whether the response contains them.
    ///
    /// # Errors
    ///
    /// The status of the response.
    pub async fn drain(&self) -> Result<bool, Status> {
        let mut client = self.client().await?;
        let request = pb::SetAvailabilityRequest {
            namespace: self.key.namespace.to_string(),
            service: self.key.service.to_string(),
            id: self.key.id.to_string(),
            availability: pb::Availability::Draining.into(),
            propagate: Some(pb::Propagate {
                timeout_ms: u64::try_from(self.timeout.as_millis()).unwrap_or(u64::MAX),
            }),
            ..pb::SetAvailabilityRequest::default()
        };
        let (called, _) = self.recorder.now();
        let response = client.set_availability(self.with_timeout(request)).await?.into_inner();
        let (returned, returned_at) = self.recorder.now();
        let Some(propagation) = response.propagation else {
            return Ok(false);
        };
        let at = self.revision(&mut client).await?;
        let named_count = u32::try_from(propagation.laggards.len()).unwrap_or(u32::MAX);
        let unnamed = propagation.laggard_count.saturating_sub(named_count);
        let laggards = propagation.laggards.iter();
        let members = laggards.clone().filter(|laggard| laggard.session.is_none());
        let sessions = laggards.filter_map(|laggard| laggard.session.as_ref());
        self.recorder.add_barrier(Barrier {
            key: self.key.clone(),
            at,
            called,
            returned,
            returned_at,
            members: members.map(|laggard| laggard.member_id).collect::<BTreeSet<_>>(),
            sessions: sessions.map(|session| session.session_id).collect(),
            unnamed,
        });
        Ok(true)
    }

    /// Revision of the drain. No other client changes the instance.
    async fn revision(&self, client: &mut RegistryClient<Channel>) -> Result<EpochRevision, Status> {
        let request = pb::GetInstanceRequest {
            namespace: self.key.namespace.to_string(),
            service: self.key.service.to_string(),
            id: self.key.id.to_string(),
            consistency: Some(pb::Consistency {
                mode: Some(pb::consistency::Mode::Linearizable(pb::consistency::Linearizable {})),
            }),
        };
        let response = client.get_instance(self.with_timeout(request)).await?.into_inner();
        let header = response
            .header
            .ok_or_else(|| Status::internal("a response without a header"))?;
        let instance = response
            .instance
            .ok_or_else(|| Status::internal("a response without an instance"))?;
        Ok(EpochRevision {
            epoch: header.epoch,
            revision: instance.modify_revision,
        })
    }

    async fn client(&self) -> Result<RegistryClient<Channel>, Status> {
        Ok(RegistryClient::new(channel(&self.connector, &self.address).await?))
    }

    fn with_timeout<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.set_timeout(self.timeout + RESPONSE_MARGIN);
        request
    }
}
