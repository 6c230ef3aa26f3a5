//! A change on its way to xDS streams and to native watchers of the same member, and the memory of a stream.

use std::time::Duration;

use envoy_types::pb::envoy::config::core::v3::Extension;
use futures::{StreamExt as _, stream};
use quorate_proto::registry::{
    WatchRequest,
    watch_request::{Acknowledge, Request, Subscribe, subscribe::Scope},
    watch_response::Told,
    watches_client::WatchesClient,
};
use quorate_tests::{Cluster, id, parts, registration, report_figure, resident, service};
use quorate_xds::message;
use tokio::{
    sync::mpsc::{self, UnboundedReceiver, UnboundedSender},
    task::JoinSet,
    time::{Instant, sleep},
};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::transport::Channel;

use crate::{
    channel,
    consul::time_when_idle,
    http_client::HttpApi,
    number,
    xds_client::{Ads, ENDPOINTS, node},
};

const NAMES: usize = 10;
const INSTANCES: u16 = 10;
const CHANGES: u16 = 200;

/// The time for the acknowledgements of a change, before the next one.
const PAUSE: Duration = Duration::from_millis(30);

/// The first request of Envoy lists its extensions, in 61 KB.
const EXTENSIONS_LEN: usize = 61_000;

/// The kinds of client. Each watches services of its own, whose names begin with this text.
const KINDS: [&str; 3] = ["native", "delta", "whole"];

/// The clients of all kinds, each with a connection and ten names.
struct Clients {
    cluster: Cluster,
    streams: usize,
    /// The times at which clients have received a response.
    arrivals: UnboundedReceiver<Instant>,
    changes: u16,
    _tasks: JoinSet<()>,
}

pub(crate) async fn changes() {
    let mut clients = Clients::connect(number("STREAMS", 1_000)).await;
    let (encodes, mut latencies) = (clients.encodes().await, KINDS.map(|_| Vec::new()));
    // In turn, so that all kinds have the same conditions.
    for _ in 0..CHANGES {
        for (kind, latencies) in KINDS.iter().zip(&mut latencies) {
            latencies.extend(clients.change(kind).await);
        }
    }
    let p99 = latencies.map(|mut all| {
        all.sort();
        all[all.len() * 99 / 100]
    });
    for (kind, time) in KINDS.iter().zip(p99) {
        let ratio = time.div_duration_f64(p99[0]);
        report_figure(format!(
            "{kind}: p99 {time:?}, {ratio:.2} of native watchers (goal: at most 2)"
        ));
    }
    let encodes = clients.encodes().await - encodes;
    report_figure(format!("{} changes for xDS were encoded {encodes} times", 2 * CHANGES));

    let (alone, others) = (clients.time_of_change().await, number("SERVICES", 20_000));
    let client = clients.cluster.client();
    let registrations = stream::iter(0..others).for_each_concurrent(64, async |number| {
        let name = service(&format!("other{number}"));
        client.register(&name, &id("a"), registration(parts(80))).await.unwrap();
    });
    registrations.await;
    let among = clients.time_of_change().await;
    report_figure(format!(
        "a change takes the member {alone:?}, and {among:?} among {others} other services"
    ));
}

impl Clients {
    async fn connect(streams: usize) -> Self {
        let cluster = Cluster::start(1).await;
        let (member, client) = (cluster.member(1), cluster.client());
        let ((arrived, mut arrivals), mut tasks) = (mpsc::unbounded_channel(), JoinSet::new());
        for kind in KINDS {
            let names: Vec<String> = (0..NAMES).map(|number| format!("{kind}{number}")).collect();
            for (name, port) in names
                .iter()
                .flat_map(|name| (1..=INSTANCES).map(move |port| (name, port)))
            {
                let (name, id) = (service(name), id(&port.to_string()));
                client.register(&name, &id, registration(parts(port))).await.unwrap();
            }
            let before = resident(&cluster)[0];
            let channels: Vec<Channel> = stream::iter(0..streams).then(|_| channel(member)).collect().await;
            time_when_idle(member.process_id()).await;
            let connected = resident(&cluster)[0];
            for channel in channels {
                if kind == "native" {
                    tasks.spawn(watch(channel, names.clone(), arrived.clone()));
                } else {
                    tasks.spawn(follow(channel, kind == "delta", names.clone(), arrived.clone()));
                }
                arrivals.recv().await.unwrap();
            }
            time_when_idle(member.process_id()).await;
            let [connection, stream] = [(before, connected), (connected, resident(&cluster)[0])]
                .map(|(before, after)| after.saturating_sub(before) * 1_024 / streams as u64);
            report_figure(format!(
                "{kind}: a stream takes {stream} bytes, and its connection {connection}"
            ));
        }
        Self {
            cluster,
            streams,
            arrivals,
            changes: 0,
            _tasks: tasks,
        }
    }

    /// Moves an instance to another port. Returns the time from the start of the write to each client.
    async fn change(&mut self, kind: &str) -> Vec<Duration> {
        self.changes += 1;
        let (name, moved) = (service(&format!("{kind}0")), registration(parts(1_000 + self.changes)));
        let (started, mut latencies) = (Instant::now(), Vec::new());
        let client = self.cluster.member(1).client();
        client.register(&name, &id("1"), moved).await.unwrap();
        while latencies.len() < self.streams {
            latencies.push(self.arrivals.recv().await.unwrap() - started);
        }
        sleep(PAUSE).await;
        latencies
    }

    /// The mean processor time of the member for a change and its acknowledgements.
    async fn time_of_change(&mut self) -> Duration {
        let process = self.cluster.member(1).process_id();
        let before = time_when_idle(process).await;
        for _ in 0..CHANGES / 2 {
            self.change("delta").await;
        }
        time_when_idle(process).await.saturating_sub(before) / u32::from(CHANGES / 2)
    }

    async fn encodes(&self) -> u64 {
        let metrics = HttpApi::of(self.cluster.member(1)).get("/metrics").await.body;
        let mut lines = str::from_utf8(metrics.as_ref()).unwrap().lines();
        (lines.find_map(|line| line.strip_prefix("quorate_xds_encodes_total ")?.parse().ok())).unwrap()
    }
}

async fn follow(channel: Channel, is_delta: bool, names: Vec<String>, arrived: UnboundedSender<Instant>) {
    let mut node = node("envoy", &[]);
    node.extensions = vec![message!(Extension {
        name: "x".repeat(if is_delta { EXTENSIONS_LEN } else { 0 }),
    })];
    let mut ads = Ads::new(channel, is_delta, node, None);
    ads.subscribe(ENDPOINTS, &names);
    while let Ok(update) = ads.try_next().await {
        assert_ne!(update.assignments(), []);
        arrived.send(Instant::now()).unwrap();
        ads.reply(&update, None);
    }
}

async fn watch(channel: Channel, names: Vec<String>, arrived: UnboundedSender<Instant>) {
    let (requests, queue) = mpsc::unbounded_channel();
    let send = |request| requests.send(WatchRequest { request: Some(request) }).unwrap();
    for (subscription_id, name) in (1..).zip(names) {
        send(Request::Subscribe(Subscribe {
            subscription_id,
            scope: Some(Scope::Service(name)),
            ..Subscribe::default()
        }));
    }
    let opened = WatchesClient::new(channel)
        .watch(UnboundedReceiverStream::new(queue))
        .await;
    let mut responses = opened.unwrap().into_inner();
    while let Ok(Some(message)) = responses.message().await {
        let subscription_id = message.subscription_id;
        match message.told {
            Some(Told::Reset(_)) if subscription_id == NAMES as u64 => arrived.send(Instant::now()).unwrap(),
            Some(Told::Batch(batch)) => {
                arrived.send(Instant::now()).unwrap();
                send(Request::Acknowledge(Acknowledge {
                    subscription_id,
                    revision: batch.revision,
                }));
            }
            Some(_) | None => {}
        }
    }
}
