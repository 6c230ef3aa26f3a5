//! Mock members for tests.

use std::{collections::VecDeque, net::TcpListener, ops::ControlFlow, sync::Arc, time::Duration};

use http::{header::AUTHORIZATION, uri::Scheme};
use parking_lot::Mutex;
use quorate_model::{Endpoint, InstanceSpec, MemberAddress, SpecParts};
use quorate_proto::{
    cluster::{
        self as cluster_pb,
        access_server::AccessServer,
        cluster_server::{Cluster, ClusterServer},
        operator_server::OperatorServer,
    },
    registry::{
        self as pb, ResponseHeader,
        leases_server::{Leases, LeasesServer},
        registry_server::{Registry, RegistryServer},
        watches_server::WatchesServer,
        write_batch_response::{Done, Failed, ItemOutcome, item_outcome},
    },
    status::Reason,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    sync::{mpsc, watch},
    task::JoinSet,
};
use tokio_stream::wrappers::{ReceiverStream, TcpListenerStream};
use tonic::{Request, Response, Status, Streaming, body::Body, metadata::MetadataMap, transport::Server};
use tower::util::MapRequestLayer;

use crate::{Connecting, Connector, RegisterOptions, TcpConnector};

mod tls;
mod watches;

pub(crate) use access::TOKENS;
pub(crate) use tls::TestAuthority;
pub(crate) use watches::{
    EPOCH, MockWatches, batch, deleted, describe, ended, instance, instance_at, loads, progress, put, reset,
    restarted_instance,
};

/// The first lease that a mock member grants. Further ones are numbered consecutively.
pub(crate) const LEASE: u64 = 5;

/// The frame with which an HTTP/2 server starts: settings without a change (RFC 9113, section 6.5).
const SETTINGS: &[u8] = &[0, 0, 0, 4, 0, 0, 0, 0, 0];

/// The reaction of a member to a request.
#[derive(Clone, Copy)]
pub(crate) enum Behavior {
    Respond,
    /// Sends a response that violates the contract.
    RespondGarbage,
    Refuse(Reason),
    Hang,
}

/// The reaction of a member to a renewal frame.
#[derive(Clone, Copy)]
pub(crate) enum RenewalBehavior {
    /// Reports that the leases are live.
    Live,
    /// Reports that the leases had lapsed and were revived.
    Revived,
    /// Reports that the leases do not exist.
    Unknown,
    /// Reports that it cannot renew the leases.
    Fail(Reason),
    /// Ends the stream with an error.
    Reject(Reason),
    /// Sends no response.
    Ignore,
    /// Ends the stream.
    HangUp,
    /// Reports that the leases are live, and then ends the stream as idle.
    LiveThenIdle,
    /// Ends the stream as idle, although a frame was in flight.
    Idle,
}

/// The renewals that a member has received.
#[derive(Default)]
pub(crate) struct MockRenewals {
    /// The reactions to the next frames. The default is `Live`.
    pub(crate) behaviors: Mutex<VecDeque<RenewalBehavior>>,
    /// The leases of each frame.
    pub(crate) frames: watch::Sender<Vec<Vec<u64>>>,
    /// The loads of each frame.
    pub(crate) loads: watch::Sender<Vec<Vec<u32>>>,
    /// The number of open streams.
    pub(crate) streams: watch::Sender<usize>,
    tasks: Mutex<JoinSet<()>>,
}

/// A mock member with a scripted behavior for each request. By default it succeeds.
#[derive(Default)]
pub(crate) struct MockMember {
    pub(crate) behaviors: Mutex<VecDeque<Behavior>>,
    /// The header of its responses.
    pub(crate) header: Arc<Mutex<ResponseHeader>>,
    /// Its renewals.
    pub(crate) renewals: Arc<MockRenewals>,
    /// Its watches.
    pub(crate) watches: Arc<MockWatches>,
    /// A description of each change to a registration or lease.
    pub(crate) changes: watch::Sender<Vec<String>>,
    /// The instance that it returns, if it has one.
    pub(crate) instance: Mutex<Option<pb::Instance>>,
    /// The members that it reports.
    pub(crate) members: Mutex<Vec<cluster_pb::Member>>,
    /// The URI scheme of each request.
    pub(crate) schemes: Arc<Mutex<Vec<Option<Scheme>>>>,
    /// The header `authorization` of each request.
    pub(crate) tokens: Arc<Mutex<Vec<Option<String>>>>,
    /// The `grpc-timeout` of each request.
    pub(crate) timeouts: Mutex<Vec<String>>,
    /// The registrations that it has received.
    pub(crate) registrations: Mutex<Vec<pb::RegisterRequest>>,
    /// The write batches that it has received.
    pub(crate) batches: Mutex<Vec<pb::WriteBatchRequest>>,
    /// The outcomes of the items of the next batches. The default is success.
    pub(crate) failures: Mutex<VecDeque<Vec<Option<Reason>>>>,
    /// The incarnation of each granted lease.
    pub(crate) incarnations: Mutex<Vec<u64>>,
    /// Whether it has the requested leases.
    pub(crate) knows_leases: Mutex<bool>,
    /// The consistency of each read.
    pub(crate) consistencies: Mutex<Vec<Option<pb::Consistency>>>,
}

/// Mock members that run until the end of the test, or until they are stopped.
#[derive(Default)]
pub(crate) struct MockMembers {
    tasks: JoinSet<()>,
    stopping: watch::Sender<bool>,
}

/// Connects like [`TcpConnector`], but claims that the connection is encrypted.
#[derive(Debug)]
pub(crate) struct FakeTlsConnector;

impl Connector for FakeTlsConnector {
    fn connect(&self, address: &MemberAddress) -> Connecting {
        TcpConnector.connect(address)
    }

    fn is_secure(&self) -> bool {
        true
    }
}

// === impl MockMember ===

impl MockMember {
    /// Returns the number of requests so far.
    pub(crate) fn request_count(&self) -> usize {
        self.timeouts.lock().len()
    }

    /// Records a change.
    fn changed(&self, change: String) {
        self.changes.send_modify(|changes| changes.push(change));
    }

    /// Reacts to a request. Returns the header of the response, unless the response should be invalid.
    async fn respond(&self, metadata: &MetadataMap) -> Result<Option<ResponseHeader>, Status> {
        let timeout = metadata.get("grpc-timeout").map(|text| text.to_str().unwrap());
        self.timeouts.lock().push(timeout.unwrap_or_default().to_owned());
        let behavior = self.behaviors.lock().pop_front().unwrap_or(Behavior::Respond);
        match behavior {
            Behavior::Respond => Ok(Some(self.header.lock().clone())),
            Behavior::RespondGarbage => Ok(None),
            Behavior::Refuse(reason) => Err(reason.status("no")),
            Behavior::Hang => std::future::pending().await,
        }
    }
}

/// Implements methods that no test calls for their response.
macro_rules! unscripted {
    ($($package:ident: $($method:ident $request:ident $response:ident),*;)*) => {
        $($(
            fn $method<'life0, 'async_trait>(
                &'life0 self,
                request: Request<$package::$request>,
            ) -> std::pin::Pin<
                Box<dyn Future<Output = Result<Response<$package::$response>, Status>> + Send + 'async_trait>,
            >
            where
                'life0: 'async_trait,
                Self: 'async_trait,
            {
                Box::pin(async move {
                    self.respond(request.metadata()).await?;
                    Err(Status::unimplemented(""))
                })
            }
        )*)*
    };
}

// These use the macro above.
mod access;
mod operator;

#[tonic::async_trait]
impl Cluster for MockMember {
    type SaveSnapshotStream = tokio_stream::Empty<Result<cluster_pb::SaveSnapshotResponse, Status>>;

    async fn status(
        &self,
        request: Request<cluster_pb::StatusRequest>,
    ) -> Result<Response<cluster_pb::StatusResponse>, Status> {
        let header = self.respond(request.metadata()).await?;
        Ok(Response::new(match header {
            Some(header) => cluster_pb::StatusResponse {
                header: Some(header),
                role: 1,
                ready: true,
                state_hash: "0".repeat(32),
                members: self.members.lock().clone(),
                ..Default::default()
            },
            None => cluster_pb::StatusResponse::default(),
        }))
    }

    async fn save_snapshot(
        &self,
        _request: Request<cluster_pb::SaveSnapshotRequest>,
    ) -> Result<Response<Self::SaveSnapshotStream>, Status> {
        Err(Status::unimplemented(""))
    }

    unscripted! {
        cluster_pb:
        list_members ListMembersRequest ListMembersResponse,
        add_member AddMemberRequest AddMemberResponse,
        remove_member RemoveMemberRequest RemoveMemberResponse,
        replace_member ReplaceMemberRequest ReplaceMemberResponse,
        update_member UpdateMemberRequest UpdateMemberResponse,
        promote_member PromoteMemberRequest PromoteMemberResponse,
        demote_member DemoteMemberRequest DemoteMemberResponse,
        make_spare MakeSpareRequest MakeSpareResponse,
        transfer_leader TransferLeaderRequest TransferLeaderResponse,
        record_backup RecordBackupRequest RecordBackupResponse,
        self_test SelfTestRequest SelfTestResponse,
        get_upgrade GetUpgradeRequest GetUpgradeResponse,
        finish_upgrade FinishUpgradeRequest FinishUpgradeResponse;
    }
}

#[tonic::async_trait]
impl Registry for MockMember {
    async fn register(&self, request: Request<pb::RegisterRequest>) -> Result<Response<pb::RegisterResponse>, Status> {
        self.registrations.lock().push(request.get_ref().clone());
        let header = self.respond(request.metadata()).await?;
        let received = request.into_inner();
        self.changed(format!("register {}", received.lease_id));
        Ok(Response::new(pb::RegisterResponse {
            header,
            // Each registration has its own generation, with space for others in between.
            generation: 10 * self.registrations.lock().len() as u64,
            change: 1,
            lease_id: received.lease_id,
        }))
    }

    async fn update(&self, request: Request<pb::UpdateRequest>) -> Result<Response<pb::UpdateResponse>, Status> {
        let header = self.respond(request.metadata()).await?;
        let generation = request.get_ref().generation.unwrap_or_default();
        self.changed(format!("update {generation}"));
        Ok(Response::new(pb::UpdateResponse {
            header,
            generation,
            changed: true,
        }))
    }

    async fn deregister(
        &self,
        request: Request<pb::DeregisterRequest>,
    ) -> Result<Response<pb::DeregisterResponse>, Status> {
        let header = self.respond(request.metadata()).await?;
        let generation = request.get_ref().generation.unwrap_or_default();
        let propagation = propagation_of(request.get_ref().propagate.as_ref());
        self.changed(format!("deregister {generation}"));
        Ok(Response::new(pb::DeregisterResponse {
            header,
            existed: true,
            propagation,
        }))
    }

    async fn set_availability(
        &self,
        request: Request<pb::SetAvailabilityRequest>,
    ) -> Result<Response<pb::SetAvailabilityResponse>, Status> {
        let header = self.respond(request.metadata()).await?;
        let received = request.into_inner();
        let (generation, drain_ms) = (received.generation.unwrap_or_default(), received.drain_ms);
        let propagation = propagation_of(received.propagate.as_ref());
        let availability = received
            .availability()
            .as_str_name()
            .trim_start_matches("AVAILABILITY_");
        self.changed(format!("{availability} {generation} {drain_ms}"));
        Ok(Response::new(pb::SetAvailabilityResponse {
            header,
            generation,
            changed: true,
            propagation,
        }))
    }

    async fn get_instance(
        &self,
        request: Request<pb::GetInstanceRequest>,
    ) -> Result<Response<pb::GetInstanceResponse>, Status> {
        let header = self.respond(request.metadata()).await?;
        match self.instance.lock().clone() {
            Some(instance) => Ok(Response::new(pb::GetInstanceResponse {
                header,
                instance: Some(instance),
            })),
            None => Err(Reason::NotFound.status("no")),
        }
    }

    async fn list_services(
        &self,
        request: Request<pb::ListServicesRequest>,
    ) -> Result<Response<pb::ListServicesResponse>, Status> {
        self.consistencies.lock().push(request.get_ref().consistency);
        let header = self.respond(request.metadata()).await?;
        Ok(Response::new(pb::ListServicesResponse {
            header,
            ..Default::default()
        }))
    }

    async fn write_batch(
        &self,
        request: Request<pb::WriteBatchRequest>,
    ) -> Result<Response<pb::WriteBatchResponse>, Status> {
        self.batches.lock().push(request.get_ref().clone());
        let header = self.respond(request.metadata()).await?;
        let mut failures = self.failures.lock().pop_front().unwrap_or_default().into_iter();
        let outcomes = request
            .get_ref()
            .items
            .iter()
            .map(|_| outcome(failures.next().flatten()));
        Ok(Response::new(pb::WriteBatchResponse {
            header,
            outcomes: outcomes.collect(),
            atomic: false,
        }))
    }

    unscripted! {
        pb:
        list_namespaces ListNamespacesRequest ListNamespacesResponse,
        find_instances FindInstancesRequest FindInstancesResponse,
        report_check ReportCheckRequest ReportCheckResponse,
        resolve ResolveRequest ResolveResponse,
        explain_resolve ResolveRequest ExplainResolveResponse,
        pick PickRequest PickResponse,
        list_instances ListInstancesRequest ListInstancesResponse;
    }
}

#[tonic::async_trait]
impl Leases for MockMember {
    type KeepAliveStream = ReceiverStream<Result<pb::KeepAliveResponse, Status>>;

    async fn grant_lease(
        &self,
        request: Request<pb::GrantLeaseRequest>,
    ) -> Result<Response<pb::GrantLeaseResponse>, Status> {
        let received = request.get_ref().clone();
        let lease_id = {
            let mut incarnations = self.incarnations.lock();
            incarnations.push(received.incarnation);
            LEASE + incarnations.len() as u64 - 1
        };
        let header = self.respond(request.metadata()).await?;
        Ok(Response::new(pb::GrantLeaseResponse {
            header,
            lease_id,
            ttl_ms: received.ttl_ms,
            created: true,
            remove_after_ms: received.remove_after_ms,
            renew_after_ms: 0,
        }))
    }

    async fn keep_alive(
        &self,
        request: Request<Streaming<pb::KeepAliveRequest>>,
    ) -> Result<Response<Self::KeepAliveStream>, Status> {
        let (header, renewals) = (Arc::clone(&self.header), Arc::clone(&self.renewals));
        let (sender, stream) = mpsc::channel(8);
        let mut frames = request.into_inner();
        self.renewals.streams.send_modify(|streams| *streams += 1);
        self.renewals.tasks.lock().spawn(async move {
            while let Ok(Some(frame)) = frames.message().await {
                let header = header.lock().clone();
                let (results, flow) = renewals.react(&frame, &header);
                for one in results {
                    // Fails if the client has disconnected.
                    let _ = sender.send(one).await;
                }
                if flow.is_break() || sender.is_closed() {
                    break;
                }
            }
            renewals.streams.send_modify(|streams| *streams -= 1);
        });
        Ok(Response::new(ReceiverStream::new(stream)))
    }

    async fn renew(&self, request: Request<pb::RenewRequest>) -> Result<Response<pb::RenewResponse>, Status> {
        let header = self.respond(request.metadata()).await?;
        let renewed = request.get_ref().lease_ids.iter().map(|lease| renewed(*lease, 1));
        Ok(Response::new(pb::RenewResponse {
            header,
            renewed: renewed.collect(),
        }))
    }

    async fn revoke_lease(
        &self,
        request: Request<pb::RevokeLeaseRequest>,
    ) -> Result<Response<pb::RevokeLeaseResponse>, Status> {
        let header = self.respond(request.metadata()).await?;
        self.changed(format!("revoke {}", request.get_ref().lease_id));
        Ok(Response::new(pb::RevokeLeaseResponse { header, existed: true }))
    }

    async fn get_lease(&self, request: Request<pb::GetLeaseRequest>) -> Result<Response<pb::GetLeaseResponse>, Status> {
        let header = self.respond(request.metadata()).await?;
        if !*self.knows_leases.lock() {
            return Err(Reason::LeaseNotFound.status("no"));
        }
        let lease = pb::Lease {
            id: request.get_ref().lease_id,
            incarnation: 1,
            ttl_ms: 15_000,
            remove_after_ms: 30_000,
            window_start: 1,
            ..pb::Lease::default()
        };
        Ok(Response::new(pb::GetLeaseResponse {
            header,
            lease: Some(lease),
        }))
    }

    unscripted! {
        pb:
        grant_unguarded_lease GrantLeaseRequest GrantLeaseResponse,
        report_denial ReportDenialRequest ReportDenialResponse,
        list_leases ListLeasesRequest ListLeasesResponse;
    }
}

// === impl MockRenewals ===

impl MockRenewals {
    /// Returns the responses to a frame, and whether the stream continues.
    fn react(
        &self,
        frame: &pb::KeepAliveRequest,
        header: &ResponseHeader,
    ) -> (Vec<Result<pb::KeepAliveResponse, Status>>, ControlFlow<()>) {
        let behavior = self.behaviors.lock().pop_front().unwrap_or(RenewalBehavior::Live);
        self.frames.send_modify(|frames| frames.push(frame.lease_ids.clone()));
        self.loads.send_modify(|loads| loads.push(frame.loads.clone()));
        let response = |state, failure: &str| {
            let renewed = frame.lease_ids.iter().map(|lease| renewed(*lease, state));
            Ok(pb::KeepAliveResponse {
                header: Some(header.clone()),
                frame: frame.frame,
                renewed: renewed.filter(|_| failure.is_empty()).collect(),
                failure: failure.to_owned(),
            })
        };
        let idle = || Err(Reason::Idle.status("no frame was received for a while"));
        match behavior {
            RenewalBehavior::Live => (vec![response(1, "")], ControlFlow::Continue(())),
            RenewalBehavior::Revived => (vec![response(2, "")], ControlFlow::Continue(())),
            RenewalBehavior::Unknown => (vec![response(3, "")], ControlFlow::Continue(())),
            RenewalBehavior::Fail(reason) => (vec![response(0, reason.word())], ControlFlow::Continue(())),
            RenewalBehavior::Reject(reason) => (vec![Err(reason.status("no"))], ControlFlow::Break(())),
            RenewalBehavior::Ignore => (Vec::new(), ControlFlow::Continue(())),
            RenewalBehavior::HangUp => (Vec::new(), ControlFlow::Break(())),
            RenewalBehavior::LiveThenIdle => (vec![response(1, ""), idle()], ControlFlow::Break(())),
            RenewalBehavior::Idle => (vec![idle()], ControlFlow::Break(())),
        }
    }

    /// Waits for a condition on the received frames.
    pub(crate) async fn until(&self, condition: impl FnMut(&Vec<Vec<u64>>) -> bool) -> Vec<Vec<u64>> {
        until(&self.frames, condition).await
    }
}

/// Waits for a condition. Fails after a timeout.
pub(crate) async fn until<T: Clone>(values: &watch::Sender<T>, condition: impl FnMut(&T) -> bool) -> T {
    let mut values = values.subscribe();
    let waiting = tokio::time::timeout(Duration::from_secs(20), values.wait_for(condition));
    waiting.await.expect("the condition is met in time").unwrap().clone()
}

fn renewed(lease_id: u64, state: i32) -> pb::Renewed {
    pb::Renewed {
        lease_id,
        state,
        ttl_ms: 0,
        // The client renews as soon as it is allowed to.
        renew_after_ms: 0,
    }
}

// === impl MockMembers ===

impl MockMembers {
    /// Starts a member of cluster 7 with these behaviors for its first requests.
    pub(crate) fn start(&mut self, behaviors: &[Behavior]) -> (MemberAddress, Arc<MockMember>) {
        self.start_in(7, behaviors)
    }

    pub(crate) fn start_in(&mut self, cluster: u128, behaviors: &[Behavior]) -> (MemberAddress, Arc<MockMember>) {
        self.serve(Server::builder(), cluster, behaviors)
    }

    /// Starts a member that accepts one concurrent request per connection.
    pub(crate) fn start_with_one_stream(&mut self) -> (MemberAddress, Arc<MockMember>) {
        self.serve(Server::builder().max_concurrent_streams(1), 7, &[])
    }

    fn serve(&mut self, server: Server, cluster: u128, behaviors: &[Behavior]) -> (MemberAddress, Arc<MockMember>) {
        let (address, listener) = listener();
        let member = Arc::new(MockMember {
            header: Arc::new(Mutex::new(header(cluster))),
            behaviors: Mutex::new(behaviors.iter().copied().collect()),
            ..MockMember::default()
        });
        let mut stopping = self.stopping.subscribe();
        let (schemes, tokens) = (Arc::clone(&member.schemes), Arc::clone(&member.tokens));
        let record_request = MapRequestLayer::new(move |request: http::Request<Body>| {
            schemes.lock().push(request.uri().scheme().cloned());
            let token = request.headers().get(AUTHORIZATION);
            let token = token.map(|token| token.to_str().unwrap().to_owned());
            tokens.lock().push(token);
            request
        });
        let serving = server
            .layer(record_request)
            .add_service(AccessServer::from_arc(Arc::clone(&member)))
            .add_service(ClusterServer::from_arc(Arc::clone(&member)))
            .add_service(OperatorServer::from_arc(Arc::clone(&member)))
            .add_service(RegistryServer::from_arc(Arc::clone(&member)))
            .add_service(LeasesServer::from_arc(Arc::clone(&member)))
            .add_service(WatchesServer::from_arc(Arc::clone(&member)))
            .serve_with_incoming_shutdown(TcpListenerStream::new(listener), async move {
                let _stopped = stopping.wait_for(|stopping| *stopping).await;
            });
        self.tasks.spawn(async move { serving.await.unwrap() });
        (address, member)
    }

    /// Stops all members, and waits until their connections are closed.
    pub(crate) async fn stop(self) {
        self.stopping.send_replace(true);
        self.tasks.join_all().await;
    }

    /// Starts a hanging member: its host accepts connections, but nothing is sent on them.
    pub(crate) fn start_silent(&mut self) -> MemberAddress {
        let (address, listener) = listener();
        self.tasks.spawn(async move {
            // Kept open until the test ends.
            let mut connections = Vec::new();
            loop {
                connections.push(listener.accept().await.unwrap());
            }
        });
        address
    }

    /// Starts a member that closes the connection after each request.
    pub(crate) fn start_hanging_up(&mut self) -> MemberAddress {
        let (address, listener) = listener();
        self.tasks.spawn(async move {
            loop {
                let (mut connection, _) = listener.accept().await.unwrap();
                connection.write_all(SETTINGS).await.unwrap();
                // The preface and settings of HTTP/2 have about 80 bytes. The rest is the request.
                let mut bytes = [0; 120];
                let _ended = connection.read_exact(&mut bytes).await;
            }
        });
        address
    }
}

/// Returns the header of responses of the first member of a cluster.
pub(crate) fn header(cluster: u128) -> ResponseHeader {
    ResponseHeader {
        cluster_id: format!("{cluster:032x}"),
        member_id: 1,
        staleness_ms: Some(0),
        ..ResponseHeader::default()
    }
}

/// Returns the address of a port that refuses connections.
pub(crate) fn refusing_address() -> MemberAddress {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = MemberAddress::try_from(socket.local_addr().unwrap()).unwrap();
    // Reserves the port until the process ends. Otherwise a listener of another test could get it.
    std::mem::forget(socket);
    address
}

fn listener() -> (MemberAddress, tokio::net::TcpListener) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let address = MemberAddress::try_from(listener.local_addr().unwrap()).unwrap();
    (address, tokio::net::TcpListener::from_std(listener).unwrap())
}

/// Returns the outcome of a batch item: success, unless there is a reason for a failure.
fn outcome(failure: Option<Reason>) -> ItemOutcome {
    let outcome = match failure {
        None => item_outcome::Outcome::Done(Done {
            revision: 9,
            ..Default::default()
        }),
        Some(reason) => item_outcome::Outcome::Failed(Failed {
            reason: reason.word().to_owned(),
            message: "no".to_owned(),
        }),
    };
    ItemOutcome { outcome: Some(outcome) }
}

/// Returns a registration with minimal content.
pub(crate) fn registration() -> RegisterOptions {
    let endpoint = Endpoint {
        address: "10.0.0.1".parse().unwrap(),
        port: 80_u16.try_into().unwrap(),
        protocol: None,
    };
    InstanceSpec::new(SpecParts::new(endpoint.into())).unwrap().into()
}

/// Returns a propagation. Its number of acknowledgements is the timeout of the barrier in milliseconds.
fn propagation_of(propagate: Option<&pb::Propagate>) -> Option<pb::Propagation> {
    propagate.map(|propagate| pb::Propagation {
        acknowledged_count: propagate.timeout_ms.try_into().unwrap(),
        ..pb::Propagation::default()
    })
}
