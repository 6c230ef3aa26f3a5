//! Watches a scripted server.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorate_proto::registry::{
    self as pb,
    watch_response::Told as Message,
    watches_server::{Watches, WatchesServer},
};
use tokio::{net::TcpSocket, sync::Semaphore, task::JoinSet, time::timeout};
use tokio_stream::wrappers::{ReceiverStream, TcpListenerStream};
use tonic::{Request, Response, service::Routes, transport::Server};

use super::*;
use crate::deliveries::WatchStats;

/// Timeout of each test.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A server that sends the same messages to each watcher, and ends the watch after the expected number of requests.
#[derive(Clone, Default)]
struct Fake {
    script: Vec<Message>,
    expects: usize,
    requests_received: Arc<Mutex<Vec<watch_request::Request>>>,
    tasks: Arc<Mutex<JoinSet<()>>>,
}

#[tonic::async_trait]
impl Watches for Fake {
    type WatchStream = ReceiverStream<Result<pb::WatchResponse, Status>>;

    async fn watch(&self, request: Request<Streaming<WatchRequest>>) -> Result<Response<Self::WatchStream>, Status> {
        let (sender, receiver) = mpsc::channel(self.script.len() + 1);
        let response = |told| {
            Ok(pb::WatchResponse {
                subscription_id: SUBSCRIPTION,
                told: Some(told),
            })
        };
        for message in self.script.clone() {
            sender.send(response(message)).await.expect("the queue has capacity");
        }
        let (mut requests, fake) = (request.into_inner(), self.clone());
        self.tasks.lock().spawn(async move {
            while let Ok(Some(request)) = requests.message().await {
                let count = {
                    let mut requests_received = fake.requests_received.lock();
                    requests_received.push(request.request.expect("a request has a kind"));
                    requests_received.len()
                };
                if count == fake.expects {
                    let ended = pb::watch_response::Ended {
                        reason: "LIMIT_EXCEEDED".to_owned(),
                        message: "too much".to_owned(),
                    };
                    let _closed = sender.send(response(Message::Ended(ended))).await;
                }
            }
        });
        Ok(Response::new(ReceiverStream::new(receiver)))
    }
}

/// Runs a single watcher until its stream ends. Returns the error, and the number of changes up to `last` that were
/// lost, repeated and reordered, the number of resets, and the number of changes that they covered.
async fn run_watcher<T: WatchTarget>(target: &T, last: u64) -> (Error, [u64; 5]) {
    let stats = Arc::new(WatchStats::new(1, last));
    let connection = target.connect(0, ReceiveWindow::Large).await.unwrap();
    let mut watcher = stats.watcher(0, Arc::new(Semaphore::new(1))).await;
    let problem = target.watch(connection, &mut watcher).await;
    let faults = stats.finish(last).faults;
    let counts = [
        faults.lost,
        faults.repeated,
        faults.reordered,
        faults.resets,
        faults.covered,
    ];
    (problem, counts)
}

/// Serves these routes until the tasks are dropped, and returns the address.
fn serve(routes: Routes) -> (JoinSet<()>, MemberAddress) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let listener = socket.listen(16).unwrap();
    let address = listener.local_addr().unwrap().to_string().parse().unwrap();
    let mut serving = JoinSet::new();
    serving.spawn(async move {
        let served = Server::builder().add_routes(routes);
        served
            .serve_with_incoming(TcpListenerStream::new(listener))
            .await
            .unwrap();
    });
    (serving, address)
}

fn instance(id: &str, text: Option<&str>) -> pb::Instance {
    pb::Instance {
        id: id.to_owned(),
        zone: "z".to_owned(),
        metadata: text
            .map(|text| (MARKER_KEY.to_owned(), text.to_owned()))
            .into_iter()
            .collect(),
        ..pb::Instance::default()
    }
}

fn reset(revision: u64, more: bool, instances: Vec<pb::Instance>) -> Message {
    Message::Reset(pb::Reset {
        epoch: 9,
        revision,
        reason: pb::ResetReason::New.into(),
        more,
        instances,
    })
}

fn batch(revision: u64, text: &str) -> Message {
    Message::Batch(pb::Batch {
        epoch: 9,
        revision,
        more: false,
        events: vec![pb::Event {
            change: Some(pb::event::Change::Put(instance("0", Some(text)))),
        }],
    })
}

fn progress(revision: u64) -> Message {
    Message::Progress(pb::Progress {
        epoch: 9,
        revision,
        staleness_ms: Some(1),
    })
}

fn acknowledged(revision: u64) -> watch_request::Request {
    watch_request::Request::Acknowledge(watch_request::Acknowledge {
        subscription_id: SUBSCRIPTION,
        revision,
    })
}

#[tokio::test]
async fn watcher_subscribes_and_acknowledges_resets_and_progress() {
    let fake = Fake {
        script: vec![
            Message::Opened(pb::watch_response::Opened { header: None }),
            reset(10, true, vec![instance("0", Some("0 0")), instance("1", None)]),
            reset(10, false, vec![instance("2", None)]),
            batch(11, "1 5"),
            progress(12),
            batch(13, "2 6"),
            batch(14, "2 6"),
            reset(20, false, vec![instance("0", Some("5 9"))]),
            batch(21, "6 10"),
            Message::Loads(pb::Loads::default()),
            batch(22, "not a marker"),
        ],
        expects: 5,
        ..Fake::default()
    };
    let (_serving, address) = serve(Routes::new(WatchesServer::new(fake.clone())));
    let target = QuorateWatchTarget::new(std::slice::from_ref(&address), std::slice::from_ref(&address), 3).unwrap();
    let (problem, faults) = timeout(TIMEOUT, run_watcher(&target, 7)).await.unwrap();
    let expected = "the server ended a subscription: too much (LIMIT_EXCEEDED)";
    assert_eq!(problem, Error::Refused(expected.to_owned()));
    // Of seven changes, the last one was lost, the second came twice, and the reset covers three.
    assert_eq!(faults, [1, 1, 0, 1, 3]);
    let requests_received = fake.requests_received.lock();
    let watch_request::Request::Open(opened) = &requests_received[0] else {
        panic!("{requests_received:?}");
    };
    assert_eq!(opened.client_id, "bench");
    assert_eq!(requests_received[1], subscribe(&target.service).request.unwrap());
    assert_eq!(requests_received[2..], [10, 12, 20].map(acknowledged));
}

#[tokio::test]
async fn server_without_watches_is_reported_as_unsupported() {
    let (_serving, address) = serve(Routes::default());
    let target = QuorateWatchTarget::new(std::slice::from_ref(&address), std::slice::from_ref(&address), 1).unwrap();
    let (problem, _) = timeout(TIMEOUT, run_watcher(&target, 0)).await.unwrap();
    assert!(
        matches!(&problem, Error::Refused(message) if message.contains("does not support watches")),
        "{problem}"
    );
}

#[tokio::test]
async fn unreachable_server_is_named_in_the_error() {
    let address: MemberAddress = "127.0.0.1:1".parse().unwrap();
    let target = QuorateWatchTarget::new(std::slice::from_ref(&address), std::slice::from_ref(&address), 1).unwrap();
    let result = target.connect(0, ReceiveWindow::Large).await;
    assert!(matches!(&result, Err(Error::Target(message)) if message.contains("127.0.0.1:1 cannot be reached")));
}

#[tokio::test]
async fn frozen_watcher_acknowledges_nothing() {
    let fake = Fake {
        script: vec![reset(10, false, Vec::new()), progress(12)],
        ..Fake::default()
    };
    let (_serving, address) = serve(Routes::new(WatchesServer::new(fake.clone())));
    let target = QuorateWatchTarget::new(std::slice::from_ref(&address), std::slice::from_ref(&address), 1).unwrap();
    let connection = target.connect(0, ReceiveWindow::Small).await.unwrap();
    let frozen = timeout(TIMEOUT, target.watch_without_reading(connection))
        .await
        .unwrap()
        .unwrap();
    drop(frozen);
    let requests_received = fake.requests_received.lock();
    assert!(
        !requests_received
            .iter()
            .any(|request| matches!(request, watch_request::Request::Acknowledge(_))),
        "{requests_received:?}"
    );
}
