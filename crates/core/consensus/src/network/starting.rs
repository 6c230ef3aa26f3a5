//! The service for peers until raft runs. It reports the state of the node, and records who calls it.

use std::convert::Infallible;

use quorate_model::{Identity, MemberAddress};
use quorate_proto::peer as pb;
use tokio::sync::watch;
use tonic::{Request, Response, Status, body::Body, metadata::MetadataMap, service::Routes};

use super::{
    NodeReport,
    identify::{identity_from_wire, report_to_wire},
    identity,
};

/// A member of a cluster that has called this node. It shows that a cluster exists which expects a member here.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CallingMember {
    /// Its cluster and id.
    pub identity: Identity,
    /// Its peer address, if its call contains one.
    pub address: Option<MemberAddress>,
}

#[derive(Clone)]
struct StartingService {
    report: watch::Receiver<NodeReport>,
    caller: watch::Sender<Option<CallingMember>>,
}

/// Returns the routes for peers until raft runs. `Identify` returns the current value of `report`. All other calls
/// fail, and set `caller` if they come from a member.
pub fn starting_routes(report: watch::Receiver<NodeReport>, caller: watch::Sender<Option<CallingMember>>) -> Routes {
    let service = StartingService { report, caller };
    let joining = Routes::new(pb::joining_server::JoiningServer::new(service.clone()));
    let others = tower::service_fn(move |request: http::Request<_>| {
        let metadata = MetadataMap::from_headers(request.into_parts().0.headers);
        service.note(identity::calling_member(&metadata));
        std::future::ready(Ok::<_, Infallible>(starting().into_http::<Body>()))
    });
    joining.into_axum_router().fallback_service(others).into()
}

fn starting() -> Status {
    Status::unavailable("the node is starting, and takes no part in a cluster yet")
}

// === impl StartingService ===

impl StartingService {
    /// Records the last caller, and prefers callers with an address.
    fn note(&self, caller: Option<CallingMember>) {
        let Some(caller) = caller else { return };
        self.caller.send_modify(|last| {
            if last.is_none() || caller.address.is_some() {
                *last = Some(caller);
            }
        });
    }
}

#[tonic::async_trait]
impl pb::joining_server::Joining for StartingService {
    async fn identify(&self, _: Request<pb::IdentifyRequest>) -> Result<Response<pb::IdentifyResponse>, Status> {
        Ok(Response::new(report_to_wire(&self.report.borrow())))
    }

    async fn join(&self, _: Request<pb::JoinRequest>) -> Result<Response<pb::JoinResponse>, Status> {
        Err(starting())
    }

    /// The only call that a learner without a leader sends.
    async fn recall(&self, request: Request<pb::RecallRequest>) -> Result<Response<pb::RecallResponse>, Status> {
        let request = request.into_inner();
        let identity = identity_from_wire(&request.cluster_id, request.member_id).ok();
        self.note(identity.map(|identity| CallingMember {
            identity,
            address: None,
        }));
        Err(starting())
    }
}
