//! Requests to instances that appear, disappear, drain, disconnect, or do not respond. Mock members serve both as the
//! registry and as the instances.

use std::{sync::Arc, time::Duration};

use quorate_model::{HashKey, MemberAddress, Policy, ResolvedInstance};
use quorate_proto::{
    cluster::{StatusRequest, cluster_client::ClusterClient},
    registry::{KeepAliveRequest, leases_client::LeasesClient, watch_response::Told},
};
use tokio::{
    sync::{mpsc, watch},
    time::timeout,
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Code;

use super::*;
use crate::testing::{
    Behavior, FakeTlsConnector, MockMember, MockMembers, batch, deleted, describe, instance_at, progress, put,
    refusing_address, reset, until,
};

const SOON: Duration = Duration::from_secs(20);

/// A channel to the service "s", with the member that reports its instances.
struct Setup {
    members: MockMembers,
    registry: Arc<MockMember>,
    channel: ServiceChannel,
}

// === impl Setup ===

impl Setup {
    async fn new(build: impl FnOnce(ChannelBuilder) -> ChannelBuilder) -> Self {
        let mut members = MockMembers::default();
        let (address, registry) = members.start(&[]);
        let builder = Client::builder().endpoints([address]).discover(false).seed(1);
        let client = builder.progress_interval(Duration::from_secs(60)).build().unwrap();
        let channel = build(client.channel(&"s".parse().unwrap()).policy(Policy::RoundRobin)).open();
        registry.watches.wait_for_messages(1, 2).await;
        Self {
            members,
            registry,
            channel,
        }
    }

    /// Starts an instance with these behaviors for its first requests.
    fn instance(&mut self, id: &str, behaviors: &[Behavior]) -> (ResolvedInstance, Arc<MockMember>) {
        let (address, member) = self.members.start(behaviors);
        (instance_at(id, &address), member)
    }

    async fn send(&self, message: Told) {
        self.registry.watches.send(1, message).await;
    }

    /// Reports these instances, and waits for the acknowledgement.
    async fn report_instances(&self, instances: &[ResolvedInstance]) {
        self.send(Told::Reset(reset(5, instances))).await;
        self.registry.watches.wait_for_messages(1, 3).await;
    }

    /// Reports the removal of the only instance in revision 6, and progress up to revision 7. Waits until the cache has
    /// applied both.
    async fn report_removal(&self, instance: &ResolvedInstance) {
        self.send(Told::Batch(batch(6, vec![deleted(instance)]))).await;
        let mut changes = self.channel.cache().changes();
        let removed = changes.wait_for(|state| state.instances.is_empty());
        timeout(SOON, removed).await.unwrap().unwrap();
        self.send(progress(7, None)).await;
        wait_until(|| self.channel.cache().revision().unwrap().get() == 7).await;
    }

    /// Waits for the next acknowledgement after that of the first state.
    async fn next_acknowledgement(&self) -> String {
        describe(&self.registry.watches.wait_for_messages(1, 4).await).remove(3)
    }

    async fn send_request(&self) -> Result<(), Status> {
        send_request(self.channel.clone(), StatusRequest {}).await
    }

    /// Sends a request in the background.
    fn request_in_background(&self) -> JoinSet<Result<(), Status>> {
        let mut requesting = JoinSet::new();
        requesting.spawn(send_request(self.channel.clone(), StatusRequest {}));
        requesting
    }
}

/// A network with vanished hosts: connections to them are neither established nor refused.
#[derive(Debug, Clone, Default)]
struct LossyNetwork(watch::Sender<Vec<MemberAddress>>);

impl Connector for LossyNetwork {
    fn connect(&self, address: &MemberAddress) -> crate::Connecting {
        let (mut vanished, address) = (self.0.subscribe(), address.clone());
        Box::pin(async move {
            vanished
                .wait_for(|vanished| !vanished.contains(&address))
                .await
                .map(drop)
                .unwrap();
            TcpConnector.connect(&address).await
        })
    }
}

/// Waits for a condition.
async fn wait_until(condition: impl Fn() -> bool) {
    let waiting = async {
        while !condition() {
            tokio::task::yield_now().await;
        }
    };
    timeout(SOON, waiting).await.expect("the condition is met in time");
}

async fn send_request(channel: ServiceChannel, request: impl tonic::IntoRequest<StatusRequest>) -> Result<(), Status> {
    let response = timeout(SOON, ClusterClient::new(channel).status(request)).await;
    response.expect("there is a response in time").map(drop)
}

fn address(instance: &ResolvedInstance) -> MemberAddress {
    connection_pool::instance_address(instance, &Filter::default()).unwrap()
}

#[tokio::test]
async fn request_can_have_its_own_policy() {
    let mut setup = Setup::new(|builder| builder).await;
    let (a, one) = setup.instance("a", &[]);
    let (b, two) = setup.instance("b", &[]);
    setup.report_instances(&[a, b]).await;
    for _ in 0..6 {
        let mut request = tonic::Request::new(StatusRequest {});
        let key = HashKey::try_from(b"user-7".to_vec()).unwrap();
        request.extensions_mut().insert(Policy::ConsistentHash(key));
        send_request(setup.channel.clone(), request).await.unwrap();
    }
    let counts = [one.request_count(), two.request_count()];
    assert!(counts.contains(&6), "{counts:?}");
}

#[tokio::test]
async fn removed_instance_completes_its_requests_but_gets_no_new_ones() {
    let mut setup = Setup::new(|builder| builder).await;
    let (a, one) = setup.instance("a", &[]);
    setup.report_instances(std::slice::from_ref(&a)).await;

    // A request that stays in flight until the test ends it.
    let (frames, stream) = mpsc::channel(4);
    let frame = |number| KeepAliveRequest {
        frame: number,
        lease_ids: vec![1],
        loads: Vec::new(),
    };
    frames.send(frame(1)).await.unwrap();
    let mut leases = LeasesClient::new(setup.channel.clone());
    let opened = leases.keep_alive(ReceiverStream::new(stream)).await.unwrap();
    let mut responses = opened.into_inner();
    assert_eq!(responses.message().await.unwrap().unwrap().frame, 1);
    assert_eq!(setup.channel.in_flight(), [(address(&a), 1)]);

    let (b, two) = setup.instance("b", &[]);
    setup.send(Told::Batch(batch(6, vec![deleted(&a), put(&b)]))).await;
    setup.send(progress(6, None)).await;
    assert_eq!(
        setup.next_acknowledgement().await,
        "acknowledge 1 6",
        "a request that was sent delayed the acknowledgement"
    );
    let before = one.request_count();
    for _ in 0..5 {
        setup.send_request().await.unwrap();
    }
    assert_eq!((one.request_count(), two.request_count()), (before, 5));
    frames.send(frame(2)).await.unwrap();
    assert_eq!(responses.message().await.unwrap().unwrap().frame, 2);
    wait_until(|| setup.channel.in_flight() == [(address(&b), 0)]).await;
    drop(frames);
    assert_eq!(responses.message().await.unwrap(), None);
    until(&one.renewals.streams, |streams| *streams == 0).await;
}

#[tokio::test]
async fn unanswered_request_does_not_delay_the_acknowledgement() {
    let mut setup = Setup::new(|builder| builder).await;
    let (a, one) = setup.instance("a", &[Behavior::Hang]);
    setup.report_instances(std::slice::from_ref(&a)).await;
    let mut hanging = setup.request_in_background();
    wait_until(|| one.request_count() == 1).await;
    setup.send(Told::Batch(batch(6, vec![deleted(&a)]))).await;
    setup.send(progress(6, None)).await;
    assert_eq!(setup.next_acknowledgement().await, "acknowledge 1 6");
    assert!(hanging.try_join_next().is_none(), "the hanging request has ended");
}

#[tokio::test]
async fn request_without_a_connection_delays_the_acknowledgement() {
    let network = LossyNetwork::default();
    let mut setup = Setup::new(|builder| builder.connector(Arc::new(network.clone())).connect_timeout(SOON)).await;
    let (a, one) = setup.instance("a", &[]);
    network.0.send_modify(|vanished| vanished.push(address(&a)));
    setup.report_instances(std::slice::from_ref(&a)).await;
    let mut requesting = setup.request_in_background();
    wait_until(|| network.0.receiver_count() > 0).await;
    setup.report_removal(&a).await;
    network.0.send_modify(Vec::clear);
    assert_eq!(
        setup.next_acknowledgement().await,
        "acknowledge 1 7",
        "revision 6 was not acknowledged before"
    );
    requesting.join_next().await.unwrap().unwrap().unwrap();
    assert_eq!(one.request_count(), 1);
}

/// Sets up an instance that accepts one concurrent request: one is in flight, and another one waits in the connection.
async fn setup_with_queued_request() -> (Setup, [JoinSet<Result<(), Status>>; 2]) {
    let mut setup = Setup::new(|builder| builder).await;
    let (endpoint, one) = setup.members.start_with_one_stream();
    let a = instance_at("a", &endpoint);
    setup.report_instances(std::slice::from_ref(&a)).await;
    // With the first response the channel learns the limit of the instance.
    setup.send_request().await.unwrap();
    one.behaviors.lock().push_back(Behavior::Hang);
    let hanging = setup.request_in_background();
    wait_until(|| one.request_count() == 2).await;
    let waiting = setup.request_in_background();
    wait_until(|| setup.channel.in_flight() == [(address(&a), 2)]).await;
    setup.report_removal(&a).await;
    (setup, [hanging, waiting])
}

#[tokio::test]
async fn request_in_the_queue_of_a_connection_delays_the_acknowledgement() {
    let (setup, [hanging, mut waiting]) = setup_with_queued_request().await;
    drop(hanging);
    waiting.join_next().await.unwrap().unwrap().unwrap();
    assert_eq!(
        setup.next_acknowledgement().await,
        "acknowledge 1 7",
        "revision 6 was not acknowledged before"
    );
}

#[tokio::test]
async fn cancelled_request_in_the_queue_does_not_delay_the_acknowledgement() {
    let (setup, [_hanging, waiting]) = setup_with_queued_request().await;
    drop(waiting);
    assert_eq!(setup.next_acknowledgement().await, "acknowledge 1 7");
}

#[tokio::test]
async fn vanished_host_does_not_use_up_the_deadline() {
    let network = LossyNetwork::default();
    let mut setup = Setup::new(|builder| builder.connector(Arc::new(network.clone())).connect_timeout(SOON)).await;
    let (a, one) = setup.instance("a", &[]);
    let (b, two) = setup.instance("b", &[]);
    network.0.send_modify(|vanished| vanished.push(address(&a)));
    setup.report_instances(&[a, b]).await;
    for _ in 0..6 {
        let mut request = tonic::Request::new(StatusRequest {});
        request.set_timeout(SOON / 4);
        send_request(setup.channel.clone(), request).await.unwrap();
    }
    assert_eq!((one.request_count(), two.request_count()), (0, 6));
    network.0.send_modify(Vec::clear);
    let used = async {
        while one.request_count() == 0 {
            setup.send_request().await.unwrap();
        }
    };
    timeout(SOON, used).await.expect("the recovered instance is used");
}

#[tokio::test]
async fn unreachable_address_is_retried_after_its_cooldown() {
    let network = LossyNetwork::default();
    let build = |builder: ChannelBuilder| {
        let builder = builder.connector(Arc::new(network.clone()));
        builder.connect_timeout(Duration::from_millis(10))
    };
    let mut setup = Setup::new(build).await;
    let (a, one) = setup.instance("a", &[]);
    let (b, _) = setup.instance("b", &[]);
    network.0.send_modify(|vanished| vanished.push(address(&a)));
    setup.report_instances(&[a, b]).await;
    for _ in 0..2 {
        setup.send_request().await.unwrap();
    }
    wait_until(|| network.0.receiver_count() == 0).await;
    network.0.send_modify(Vec::clear);
    let used = async {
        while one.request_count() == 0 {
            setup.send_request().await.unwrap();
        }
    };
    timeout(SOON, used)
        .await
        .expect("the address is retried after its cooldown");
}

#[tokio::test]
async fn request_does_not_wait_for_each_vanished_host() {
    let network = LossyNetwork::default();
    let build = |builder: ChannelBuilder| {
        let builder = builder.connector(Arc::new(network.clone())).connect_timeout(SOON / 2);
        builder.instance_wait(Duration::from_millis(50))
    };
    let mut setup = Setup::new(build).await;
    let instances = ["a", "b", "c"].map(|id| setup.instance(id, &[]).0);
    network.0.send_replace(instances.iter().map(address).collect());
    setup.report_instances(&instances).await;
    let status = setup.send_request().await.unwrap_err();
    assert_eq!(status.code(), Code::Unavailable, "{status}");
    assert!(status.message().starts_with("no connection to"), "{status}");
}

#[tokio::test]
async fn late_connection_is_preferred_to_untried_addresses() {
    let network = LossyNetwork::default();
    let mut setup = Setup::new(|builder| builder.connector(Arc::new(network.clone())).connect_timeout(SOON)).await;
    let (first, one) = setup.instance("a", &[]);
    let others = (1..60).map(|port| instance_at(&format!("b{port}"), &format!("127.0.0.1:{port}").parse().unwrap()));
    let mut instances: Vec<ResolvedInstance> = others.collect();
    instances.push(first.clone());
    network.0.send_replace(instances.iter().map(address).collect());
    setup.report_instances(&instances).await;
    let mut requesting = setup.request_in_background();
    // The request now waits for another address.
    wait_until(|| setup.channel.in_flight().len() == 2).await;
    network
        .0
        .send_modify(|vanished| vanished.retain(|vanished| *vanished != address(&first)));
    requesting.join_next().await.unwrap().unwrap().unwrap();
    assert_eq!(one.request_count(), 1);
}

#[tokio::test]
async fn loads_are_requested_for_least_load() {
    let least_load: fn(ChannelBuilder) -> ChannelBuilder = |builder| builder.policy(Policy::LeastLoad);
    for build in [least_load, ChannelBuilder::with_loads] {
        let setup = Setup::new(build).await;
        let subscription = format!("{:?}", setup.registry.watches.wait_for_messages(1, 2).await[1]);
        assert!(subscription.contains("loads: true"), "{subscription}");
    }
}

#[tokio::test]
async fn requests_of_an_unreachable_instance_are_balanced_over_the_others() {
    let mut setup = Setup::new(|builder| builder).await;
    let (b, two) = setup.instance("b", &[]);
    let (c, three) = setup.instance("c", &[]);
    setup
        .report_instances(&[instance_at("a", &refusing_address()), b, c])
        .await;
    // Afterwards the channel knows that the first address refuses connections.
    setup.send_request().await.unwrap();
    let before = (two.request_count(), three.request_count());
    for _ in 0..12 {
        setup.send_request().await.unwrap();
    }
    assert_eq!(
        (two.request_count(), three.request_count()),
        (before.0 + 6, before.1 + 6)
    );
}

#[tokio::test]
async fn next_instance_is_tried_if_the_connection_is_closed() {
    let mut setup = Setup::new(|builder| builder).await;
    let mut others = MockMembers::default();
    let (endpoint, one) = others.start(&[]);
    let (b, two) = setup.instance("b", &[]);
    setup.report_instances(&[instance_at("a", &endpoint), b]).await;
    for _ in 0..2 {
        setup.send_request().await.unwrap();
    }
    assert_eq!((one.request_count(), two.request_count()), (1, 1));
    timeout(SOON, others.stop()).await.unwrap();
    for _ in 0..6 {
        setup.send_request().await.unwrap();
    }
    assert_eq!(two.request_count(), 7);
}

#[tokio::test]
async fn sent_request_is_not_repeated() {
    let mut setup = Setup::new(|builder| builder).await;
    let hanging_up = setup.members.start_hanging_up();
    let (b, two) = setup.instance("b", &[]);
    setup.report_instances(&[instance_at("a", &hanging_up), b]).await;
    let status = setup.send_request().await.unwrap_err();
    assert_eq!(two.request_count(), 0);
    assert_eq!(status.code(), Code::Unavailable, "{status}");
    let prefix = format!("{hanging_up} sent no complete response, and may have executed");
    assert!(status.message().starts_with(&prefix), "{status}");
}

#[tokio::test]
async fn instance_that_closes_connections_is_avoided() {
    let mut setup = Setup::new(|builder| builder).await;
    let hanging_up = setup.members.start_hanging_up();
    let (b, two) = setup.instance("b", &[]);
    setup.report_instances(&[instance_at("a", &hanging_up), b]).await;
    setup.send_request().await.unwrap_err();
    for _ in 0..3 {
        setup.send_request().await.unwrap();
    }
    assert_eq!(two.request_count(), 3);
}

#[tokio::test]
async fn request_waits_for_the_first_instance() {
    let mut setup = Setup::new(|builder| builder).await;
    setup.report_instances(&[]).await;
    let (a, one) = setup.instance("a", &[]);
    let requesting = send_request(setup.channel.clone(), StatusRequest {});
    let coming = async {
        setup.send(progress(6, None)).await;
        setup.send(Told::Batch(batch(7, vec![put(&a)]))).await;
    };
    let (result, ()) = tokio::join!(requesting, coming);
    result.unwrap();
    assert_eq!(one.request_count(), 1);
}

#[tokio::test]
async fn request_fails_if_no_instance_appears_in_time() {
    let setup = Setup::new(|builder| builder.instance_wait(Duration::from_millis(50))).await;
    setup.report_instances(&[]).await;
    let status = setup.send_request().await.unwrap_err();
    assert_eq!(status.code(), Code::Unavailable);
    assert_eq!(status.message(), "no instance is available");
    setup
        .send(Told::Batch(batch(6, vec![put(&instance_at("a", &refusing_address()))])))
        .await;
    setup.send(progress(6, None)).await;
    setup.registry.watches.wait_for_messages(1, 4).await;
    let status = setup.send_request().await.unwrap_err();
    assert_eq!(status.code(), Code::Unavailable);
    assert!(status.message().starts_with("cannot reach 127.0.0.1:"), "{status}");
}

#[tokio::test]
async fn request_deadline_is_enforced() {
    let mut setup = Setup::new(|builder| builder).await;
    let (a, _) = setup.instance("a", &[Behavior::Hang]);
    setup.report_instances(&[a]).await;
    let mut request = tonic::Request::new(StatusRequest {});
    request.set_timeout(Duration::from_millis(50));
    let status = send_request(setup.channel.clone(), request).await.unwrap_err();
    assert_eq!(status.code(), Code::DeadlineExceeded, "{status}");
}

#[tokio::test]
async fn requests_have_the_scheme_of_their_connector() {
    let mut members = MockMembers::default();
    let (address, registry) = members.start(&[]);
    let builder = Client::builder().endpoints([address]).discover(false);
    let client = builder.connector(Arc::new(FakeTlsConnector)).build().unwrap();
    let channel = client.channel(&"s".parse().unwrap());
    let (plain, secure) = (
        channel.clone().open(),
        channel.connector(Arc::new(FakeTlsConnector)).open(),
    );
    registry.watches.wait_for_messages(1, 3).await;
    let (endpoint, one) = members.start(&[]);
    for id in [1, 2] {
        let message = Told::Reset(reset(5, &[instance_at("a", &endpoint)]));
        registry.watches.send(id, message).await;
    }
    send_request(plain, StatusRequest {}).await.unwrap();
    send_request(secure, StatusRequest {}).await.unwrap();
    let named = |member: &MockMember| {
        let schemes = member.schemes.lock();
        let prefix = schemes.iter().map(|scheme| scheme.as_ref().unwrap().to_string());
        prefix.collect::<Vec<_>>()
    };
    assert_eq!(named(&one), ["http", "https"]);
    assert_eq!(named(&registry), ["https"]);
}

#[test]
fn filter_without_protocol_keeps_the_protocol() {
    let builder = Client::builder().endpoints(["127.0.0.1:1".parse().unwrap()]);
    let channel = builder.build().unwrap().channel(&"s".parse().unwrap());
    let named = |name: &str| Some(name.parse::<ProtocolName>().unwrap());
    let channel = channel.protocol("grpc".parse().unwrap()).filter(Filter::default());
    assert_eq!(channel.filter.protocol, named("grpc"));
    let filter = Filter {
        protocol: named("http"),
        ..Filter::default()
    };
    assert_eq!(channel.filter(filter).filter.protocol, named("http"));
}

#[tokio::test]
async fn channel_can_be_opened_by_uri() {
    let mut members = MockMembers::default();
    let (address, registry) = members.start(&[]);
    let client = Client::builder().endpoints([address]).discover(false).build().unwrap();
    let _channel = client.connect("quorate://shop/payments").unwrap();
    let messages = registry.watches.wait_for_messages(1, 2).await;
    let prefix = format!("{:?}", messages[1]);
    assert!(
        prefix.contains("\"shop\"") && prefix.contains("\"payments\""),
        "{prefix}"
    );
    let error = client.connect("http://payments").unwrap_err();
    assert!(matches!(error, Error::InvalidArgument { .. }), "{error}");
}

#[tokio::test]
async fn watch_ends_with_the_last_clone_of_the_channel() {
    let setup = Setup::new(|builder| builder).await;
    setup.report_instances(&[]).await;
    let clone = setup.channel.clone();
    drop(setup.channel);
    drop(clone);
    until(&setup.registry.watches.ended, |ended| ended[..] == [Some(true)]).await;
}
