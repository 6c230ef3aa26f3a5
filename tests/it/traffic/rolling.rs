//! A service with many instances is restarted one by one while clients call it: no call fails.
//!
//! Each instance drains, waits until the drain is propagated, finishes the calls that began earlier, and is then
//! stopped at once: a later call would fail.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use quorate_client::{Client, Registration, ServiceChannel};
use quorate_model::{Endpoint, Policy, Propagate, SpecParts};
use quorate_tests::{Cluster, SETTLED_WITHIN, ensure, eventually, id, registration, report_figure, service};
use tokio::{
    net::TcpListener,
    task::JoinSet,
    time::{Instant, MissedTickBehavior, interval},
};
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Request, Response, Status, transport::Server};
use tonic_health::pb::{
    HealthCheckRequest, HealthCheckResponse,
    health_client::HealthClient,
    health_server::{Health, HealthServer},
};

/// Concurrent calls.
const CALLERS: u32 = 16;

/// Calls that a restarted instance must have served before the next one is restarted.
const CALLS_BETWEEN: u64 = 20;

/// The calls of all instances.
#[derive(Debug, Default)]
struct CallCounts {
    served: AtomicU64,
    /// Calls to an instance that began after its drain was propagated. Earlier calls may still be on their way.
    late: AtomicU64,
    numbers: Mutex<CallNumbers>,
}

/// Numbers the calls in the order in which they begin.
#[derive(Debug, Default)]
struct CallNumbers {
    next: u64,
    in_flight: BTreeSet<u64>,
}

/// The called service of one instance.
#[derive(Debug, Clone, Default)]
struct CalledService {
    counts: Arc<CallCounts>,
    served: Arc<AtomicU64>,
    /// The number of the first call that began after the drain was propagated.
    drained_from: Arc<OnceLock<u64>>,
}

/// A registered instance, with a server on a port of its own.
struct Instance {
    name: String,
    called_service: CalledService,
    /// Closes all connections when it is dropped.
    server: JoinSet<()>,
    registration: Registration,
}

/// Clients that make calls until they are stopped.
struct Callers {
    stop: Arc<AtomicBool>,
    tasks: JoinSet<CallResults>,
}

/// The results of calls.
#[derive(Debug, Default)]
struct CallResults {
    calls: u64,
    failures: Vec<Status>,
}

// === impl CallCounts ===

impl CallCounts {
    fn numbers(&self) -> MutexGuard<'_, CallNumbers> {
        self.numbers.lock().expect("no task has panicked")
    }

    fn begin_call(&self) -> u64 {
        let mut numbers = self.numbers();
        let number = numbers.next;
        numbers.next += 1;
        numbers.in_flight.insert(number);
        number
    }
}

// === impl CalledService ===

#[tonic::async_trait]
impl Health for CalledService {
    async fn check(&self, request: Request<HealthCheckRequest>) -> Result<Response<HealthCheckResponse>, Status> {
        let number: u64 = request.get_ref().service.parse().expect("each call has a number");
        if self.drained_from.get().is_some_and(|first| number >= *first) {
            self.counts.late.fetch_add(1, Ordering::SeqCst);
        }
        // Other tasks run in the middle of each call.
        tokio::task::yield_now().await;
        self.counts.served.fetch_add(1, Ordering::Relaxed);
        self.served.fetch_add(1, Ordering::Relaxed);
        Ok(Response::new(HealthCheckResponse::default()))
    }

    type WatchStream = tokio_stream::Empty<Result<HealthCheckResponse, Status>>;

    async fn watch(&self, _: Request<HealthCheckRequest>) -> Result<Response<Self::WatchStream>, Status> {
        Err(Status::unimplemented("this test does not watch"))
    }
}

// === impl Instance ===

impl Instance {
    async fn start(client: &Client, counts: &Arc<CallCounts>, name: &str) -> Self {
        #[expect(clippy::disallowed_methods, reason = "this server is called, and is no member")]
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
        let port = listener.local_addr().expect("the listener has an address").port();
        let called_service = CalledService {
            counts: Arc::clone(counts),
            ..CalledService::default()
        };
        let mut server = JoinSet::new();
        let health = HealthServer::new(called_service.clone());
        server.spawn(async move {
            let router = Server::builder().add_service(health);
            let ended = router.serve_with_incoming(TcpListenerStream::new(listener)).await;
            ended.expect("the server runs until it is stopped");
        });
        let endpoint = Endpoint {
            address: "127.0.0.1".parse().expect("an address"),
            port: port.try_into().expect("a port"),
            protocol: None,
        };
        let at = SpecParts::new(endpoint.into());
        let opened = client
            .registration(service("greeter"), id(name), registration(at))
            .owner(name.parse().expect("an owner"))
            .open();
        Self {
            name: name.to_owned(),
            called_service,
            server,
            registration: opened.await.expect("the instance is registered"),
        }
    }

    /// Waits until the instance has served this number of calls.
    async fn wait_for_calls(&self, times: u64) {
        eventually(SETTLED_WITHIN, "the instance is called", async || {
            let served = self.called_service.served.load(Ordering::Relaxed);
            ensure(served >= times, served.to_string())
        })
        .await;
    }

    /// Drains and removes the instance, and returns how many watchers have acknowledged the drain.
    async fn stop(mut self) -> u32 {
        let wait = Propagate::from_ms(20_000).expect("the timeout is valid");
        let drained = self
            .registration
            .drain_propagated(None, wait)
            .await
            .expect("the instance drains");
        let propagation = drained.value.propagation.expect("the response reports the propagation");
        assert_eq!(propagation.laggards, [], "{}", self.name);
        let CalledService {
            counts, drained_from, ..
        } = &self.called_service;
        let first_late = {
            let numbers = counts.numbers();
            *drained_from.get_or_init(|| numbers.next)
        };
        eventually(SETTLED_WITHIN, "the calls in flight have ended", async || {
            let in_flight = counts.numbers().in_flight.range(..first_late).count();
            ensure(in_flight == 0, in_flight.to_string())
        })
        .await;
        self.server.shutdown().await;
        self.registration.close().await.expect("the instance is removed");
        propagation.acknowledged_count
    }
}

// === impl Callers ===

impl Callers {
    /// Starts to call over these channels, at this total rate.
    fn start(channels: &[ServiceChannel], counts: &Arc<CallCounts>, calls_per_second: u32) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let mut tasks = JoinSet::new();
        for channel in channels.iter().cycle().take(CALLERS as usize) {
            let every = Duration::from_secs(1) * CALLERS / calls_per_second;
            tasks.spawn(call(channel.clone(), Arc::clone(counts), every, Arc::clone(&stop)));
        }
        Self { stop, tasks }
    }

    async fn stop(self) -> CallResults {
        self.stop.store(true, Ordering::SeqCst);
        let mut all = CallResults::default();
        for results in self.tasks.join_all().await {
            all.calls += results.calls;
            all.failures.extend(results.failures);
        }
        all
    }
}

async fn call(channel: ServiceChannel, counts: Arc<CallCounts>, every: Duration, stop: Arc<AtomicBool>) -> CallResults {
    let mut client = HealthClient::new(channel);
    let mut results = CallResults::default();
    let mut ticks = interval(every);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Burst);
    while !stop.load(Ordering::SeqCst) {
        ticks.tick().await;
        results.calls += 1;
        let number = counts.begin_call();
        let service = number.to_string();
        if let Err(status) = client.check(HealthCheckRequest { service }).await {
            results.failures.push(status);
        }
        counts.numbers().in_flight.remove(&number);
    }
    results
}

/// Restarts this number of instances, one after the other, and checks that no call fails meanwhile.
async fn roll(instances: usize, calls_per_second: u32) {
    let cluster = Cluster::start(3).await;
    let counts = Arc::new(CallCounts::default());
    let own = cluster.client();
    let mut running = Vec::new();
    for number in 0..instances {
        running.push(Instance::start(&own, &counts, &format!("greeter-{number}")).await);
    }
    // Two independent clients.
    let channels = [(); 2].map(|()| {
        let client = cluster.client();
        client.channel(&service("greeter")).policy(Policy::RoundRobin).open()
    });
    for channel in &channels {
        channel.cache().ready().await.expect("the cache has a state");
    }
    let began = Instant::now();
    let callers = Callers::start(&channels, &counts, calls_per_second);
    let before = counts.served.load(Ordering::Relaxed);
    for instance in std::mem::take(&mut running) {
        let name = instance.name.clone();
        // Each channel reads from a cache, which is a watcher.
        let acknowledged = instance.stop().await;
        assert!(acknowledged >= 2, "{name}: {acknowledged} watchers");
        let again = Instance::start(&own, &counts, &name).await;
        again.wait_for_calls(CALLS_BETWEEN).await;
        running.push(again);
    }
    let results = callers.stop().await;
    let seconds = began.elapsed().as_secs_f64();
    let late = counts.late.load(Ordering::SeqCst);
    report_figure(format_args!(
        "{} calls in {seconds:.1} s while {instances} instances were restarted: {} failed, {late} were late",
        results.calls,
        results.failures.len()
    ));
    assert!(results.failures.is_empty(), "{:?}", results.failures.first());
    assert_eq!(late, 0);
    assert!(counts.served.load(Ordering::Relaxed) - before >= results.calls / 2);
    assert!(results.calls > u64::from(CALLERS), "{results:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: clusters"]
async fn no_call_fails_while_all_instances_are_restarted_one_by_one() {
    roll(6, 400).await;
}

/// `cargo test --release -p quorate-tests --test it -- --ignored rolling --nocapture`
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "twenty instances and two thousand calls a second; its documentation has the command"]
async fn no_call_fails_while_twenty_instances_are_restarted_one_by_one() {
    roll(20, 2_000).await;
}
