//! Follows `docs/migration.md` with a real Consul, while programs look each other up and call each other.

mod commands;
mod datacenters;
mod safeguards;
mod site;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    panic,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use quorate_tests::{
    Cluster, Loopback, ProcessEnvironment, Program, READY_WITHIN, ensure, eventually, report_figure, skip,
};
use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpSocket},
    sync::RwLock,
    task::JoinSet,
    time::{MissedTickBehavior, interval},
};

use crate::{architecture::tree, consul, consul::put_ok, http::client::HttpApi};

/// The address of Consul on the page.
const DOCUMENTED_CONSUL: &str = "10.0.0.2:8500";

const PROGRAMS: usize = 50;

/// Program `n` is an instance of service `n % SERVICES`. So some services have one instance, and the others two.
const SERVICES: usize = 30;

/// Programs that move back to Consul, and then to Quorate again.
const RETURNING: [usize; 3] = [0, 21, 30];

/// The period of the lookups of each program. With 50 programs, two processors can serve this rate.
const PROGRAM_PERIOD: Duration = Duration::from_secs(1);

/// The period of the lookups of the moving service, in each registry.
const OBSERVER_PERIOD: Duration = Duration::from_millis(10);

/// Lookups of the moving service that each registry answers after each step, so that no step passes unobserved.
const LOOKUPS_PER_STEP: usize = 3;

const CONSUL: usize = 0;
const QUORATE: usize = 1;
const REGISTRIES: [&str; 2] = ["Consul", "Quorate"];

/// The state that all programs share with the test.
struct Fleet {
    registries: [HttpApi; 2],
    /// The program of each instance that has ever started.
    programs: Mutex<BTreeMap<SocketAddr, usize>>,
    /// Instances from the moment at which both registries list them until their deregistration begins.
    running: Mutex<BTreeSet<SocketAddr>>,
    /// Held for reading from a lookup to the end of its call. It stands for the caches of callers.
    calls: RwLock<()>,
    moving: AtomicUsize,
    /// Lookups by programs and by observers, for each registry.
    lookups: [AtomicUsize; 2],
    observations: [AtomicUsize; 2],
    failures: Mutex<Vec<String>>,
}

/// An instance of a program. Its only setting is its registry.
struct Instance {
    program: usize,
    registry: usize,
    address: SocketAddr,
    server: JoinSet<()>,
    client: JoinSet<()>,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: mirrors"]
async fn programs_move_from_consul_and_back_and_no_lookup_misses_a_running_instance() {
    let Some(binary) = consul::find_consul() else {
        return skip("QUORATE_TEST_CONSUL is not the path of Consul 1.8.7");
    };
    let cluster = consul::start(3, "").await;
    let host = Loopback::claim();
    let address = host.port(8_500);
    let (_consul, api) = consul::comparison::start_consul(&binary, address.ip(), cluster.files()).await;
    let fleet = Arc::new(Fleet::new([api, consul::api(&cluster, 2)]));
    let mut instances = Vec::new();
    for program in 0..PROGRAMS {
        instances.push(Instance::start(&fleet, program, CONSUL).await);
    }
    for instance in &instances {
        fleet.wait_listed(CONSUL, instance, true).await;
    }
    let mut mirrors = start_mirrors(&cluster, address).await;
    for instance in &instances {
        fleet.mark_running(instance).await;
    }
    assert_eq!(copies_in_quorate(&cluster).await, PROGRAMS);

    let mut observers = JoinSet::new();
    for registry in [CONSUL, QUORATE] {
        observers.spawn(Arc::clone(&fleet).observe(registry));
    }
    for instance in &mut instances {
        instance.start_calls(&fleet);
    }
    let (early, late) = (0..=30, 31..PROGRAMS);
    let moves = (early.map(|program| (program, QUORATE)))
        .chain(RETURNING.map(|program| (program, CONSUL)))
        .chain(late.chain(RETURNING).map(|program| (program, QUORATE)));
    let moves: Vec<_> = moves.collect();
    for &(program, registry) in &moves {
        fleet.replace(&mut instances[program], registry).await;
    }
    stop(&mut observers).await;

    assert_eq!(copies_in_quorate(&cluster).await, 0);
    assert_eq!(instances_in_consul(&fleet).await, PROGRAMS);
    remove_copies(&cluster, address, &mut mirrors).await;
    assert_eq!(copies_in_quorate(&cluster).await, 0);
    assert_eq!(instances_in_consul(&fleet).await, 0);
    for service in 0..SERVICES {
        fleet.look_up_and_call(QUORATE, service, 0).await;
    }
    for instance in &mut instances {
        stop(&mut instance.client).await;
    }
    fleet.assert_no_failure();

    let minimum = moves.len() * 3 * LOOKUPS_PER_STEP;
    for (registry, name) in REGISTRIES.iter().enumerate() {
        let [all, observed] = [&fleet.lookups, &fleet.observations].map(|count| count[registry].load(Ordering::SeqCst));
        assert!(observed >= minimum, "{observed} lookups of moving services in {name}");
        assert!(all >= observed + PROGRAMS, "{all} lookups in {name}");
        report_figure(format_args!(
            "{all} lookups and calls through {name} during {} moves, none failed",
            moves.len()
        ));
    }
}

/// The arguments of the `quorate` commands in a section of the page.
fn documented_commands(heading: &str, consul: SocketAddr) -> Vec<Vec<String>> {
    let page = tree::file("docs/migration.md").text;
    let page = page.replace(DOCUMENTED_CONSUL, &consul.to_string());
    let section = page.split("\n## ").find(|section| section.starts_with(heading));
    let lines = section.unwrap_or_else(|| panic!("no section {heading}")).lines();
    let commands = lines.filter_map(|line| line.strip_prefix("$ quorate "));
    let commands: Vec<Vec<_>> = commands
        .map(|line| line.split(' ').map(str::to_owned).collect())
        .collect();
    let expected = if heading == "1. Check and copy" { 4 } else { 2 };
    assert_eq!(commands.len(), expected, "the commands of {heading}");
    commands
}

async fn start_mirrors(cluster: &Cluster, consul: SocketAddr) -> Vec<Program> {
    let endpoints = cluster.addresses(1).client.to_string();
    let environment = ProcessEnvironment {
        variables: vec![("QUORATE_ENDPOINTS".to_owned(), endpoints.into())],
        ..ProcessEnvironment::default()
    };
    let mut mirrors = Vec::new();
    for words in documented_commands("2. Start both mirrors", consul) {
        let mirror = Program::start(&environment, cluster.files(), &words[2], &words);
        eventually(READY_WITHIN, "the mirror is current", async || {
            ensure(mirror.process.output().contains(" current"), mirror.process.log())
        })
        .await;
        mirrors.push(mirror);
    }
    mirrors
}

async fn remove_copies(cluster: &Cluster, consul: SocketAddr, mirrors: &mut [Program]) {
    for mirror in mirrors {
        mirror.process.signal(Signal::TERM);
        assert!(mirror.process.wait_for_exit(READY_WITHIN).await.success());
    }
    for words in documented_commands("5. Remove the copies", consul) {
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        cluster.run_ok(&words).await;
    }
}

async fn copies_in_quorate(cluster: &Cluster) -> usize {
    let origins = cluster.client().origins().await.unwrap().value;
    origins.iter().map(|origin| origin.copies).sum()
}

/// Counts instances in any state, including copies.
async fn instances_in_consul(fleet: &Fleet) -> usize {
    let mut count = 0;
    for service in 0..SERVICES {
        let path = format!("/v1/catalog/service/service-{service}");
        count += fleet.registries[CONSUL].get(&path).await.ok().as_array().unwrap().len();
    }
    count
}

/// Ends tasks, and fails if one of them has panicked.
async fn stop(tasks: &mut JoinSet<()>) {
    tasks.abort_all();
    while let Some(result) = tasks.join_next().await {
        if let Err(Ok(payload)) = result.map_err(tokio::task::JoinError::try_into_panic) {
            panic::resume_unwind(payload);
        }
    }
}

/// Responds to each HTTP request with the number of the program.
async fn serve(listener: TcpListener, program: usize) {
    let response = format!("HTTP/1.1 200 OK\r\ncontent-length: 2\r\nconnection: close\r\n\r\n{program:2}");
    loop {
        let (mut stream, _) = listener.accept().await.unwrap();
        let (input, mut output) = stream.split();
        let mut lines = BufReader::new(input).lines();
        while lines
            .next_line()
            .await
            .is_ok_and(|line| line.is_some_and(|line| !line.is_empty()))
        {}
        // A caller that was stopped has closed its connection.
        let _ = output.write_all(response.as_bytes()).await;
    }
}

// === impl Fleet ===

impl Fleet {
    fn new(registries: [HttpApi; 2]) -> Self {
        Self {
            registries,
            programs: Mutex::default(),
            running: Mutex::default(),
            calls: RwLock::default(),
            moving: AtomicUsize::default(),
            lookups: Default::default(),
            observations: Default::default(),
            failures: Mutex::default(),
        }
    }

    /// Moves a program with the five steps of the page.
    async fn replace(self: &Arc<Self>, instance: &mut Instance, registry: usize) {
        assert_ne!(instance.registry, registry);
        self.moving.store(instance.program % SERVICES, Ordering::SeqCst);
        let mut new = Instance::start(self, instance.program, registry).await;
        new.start_calls(self);
        self.mark_running(&new).await;
        self.wait_for_observers().await;

        let mut old = std::mem::replace(instance, new);
        self.running.lock().unwrap().remove(&old.address);
        let deregister = format!("/v1/agent/service/deregister/program-{}", old.program);
        put_ok(&self.registries[old.registry], &deregister, "").await;
        for registry in [CONSUL, QUORATE] {
            self.wait_listed(registry, &old, false).await;
        }
        self.wait_for_observers().await;

        stop(&mut old.client).await;
        drop(self.calls.write().await);
        stop(&mut old.server).await;
        self.wait_for_observers().await;
        self.assert_no_failure();
    }

    async fn mark_running(&self, instance: &Instance) {
        for registry in [CONSUL, QUORATE] {
            self.wait_listed(registry, instance, true).await;
        }
        self.running.lock().unwrap().insert(instance.address);
    }

    async fn wait_listed(&self, registry: usize, instance: &Instance, is_listed: bool) {
        let (name, program, address) = (REGISTRIES[registry], instance.program, instance.address);
        let what = format!("{name} lists program {program} at {address}: {is_listed}");
        eventually(READY_WITHIN, &what, async || {
            let found = self.look_up(registry, program % SERVICES).await;
            ensure(found.contains(&address) == is_listed, format!("{found:?}"))
        })
        .await;
    }

    async fn wait_for_observers(&self) {
        let counts = || self.observations.each_ref().map(|count| count.load(Ordering::SeqCst));
        let before = counts();
        eventually(READY_WITHIN, "both registries answer lookups", async || {
            let mut pairs = counts().into_iter().zip(before);
            let has_enough = pairs.all(|(now, before)| now >= before + LOOKUPS_PER_STEP);
            ensure(has_enough, format!("{:?} after {before:?}", counts()))
        })
        .await;
    }

    /// Looks up the service of the moving program, much more often than the programs do.
    async fn observe(self: Arc<Self>, registry: usize) {
        let mut ticks = interval(OBSERVER_PERIOD);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let turn = self.observations[registry].load(Ordering::SeqCst);
            let service = self.moving.load(Ordering::SeqCst);
            self.look_up_and_call(registry, service, turn).await;
            self.observations[registry].fetch_add(1, Ordering::SeqCst);
        }
    }

    async fn look_up(&self, registry: usize, service: usize) -> Vec<SocketAddr> {
        let path = format!("/v1/health/service/service-{service}?passing");
        let entries = self.registries[registry].get(&path).await.ok();
        let address = |entry: &Value| {
            let service = &entry["Service"];
            format!("{}:{}", service["Address"].as_str().unwrap(), service["Port"])
        };
        let entries = entries.as_array().unwrap().iter();
        entries.map(|entry| address(entry).parse().unwrap()).collect()
    }

    /// Records a failure unless the response has every program of the service, has every instance that ran during the
    /// whole lookup, and has no instance twice. Then calls one of the instances.
    async fn look_up_and_call(&self, registry: usize, service: usize, turn: usize) {
        let _call = self.calls.read().await;
        let before = self.running.lock().unwrap().clone();
        let found = self.look_up(registry, service).await;
        let throughout = &before & &*self.running.lock().unwrap();
        let programs = self.programs.lock().unwrap().clone();

        let expected: BTreeSet<usize> = (service..PROGRAMS).step_by(SERVICES).collect();
        let listed: BTreeSet<usize> = found.iter().map(|address| programs[address]).collect();
        let missed: Vec<_> = (throughout.iter())
            .filter(|address| expected.contains(&programs[*address]) && !found.contains(address))
            .collect();
        let has_duplicates = found.iter().collect::<BTreeSet<_>>().len() < found.len();
        if listed != expected || !missed.is_empty() || has_duplicates {
            let name = REGISTRIES[registry];
            let failure = format!("{name} lists {found:?} for the programs {expected:?}, and misses {missed:?}");
            self.failures.lock().unwrap().push(failure);
            return;
        }
        let address = found[turn % found.len()];
        assert_eq!(HttpApi::at(address).get("/").await.ok(), programs[&address]);
        self.lookups[registry].fetch_add(1, Ordering::SeqCst);
    }

    #[track_caller]
    fn assert_no_failure(&self) {
        let failures = self.failures.lock().unwrap().clone();
        assert!(failures.is_empty(), "{failures:#?}");
    }
}

// === impl Instance ===

impl Instance {
    /// Listens and registers. Every fifth program has an HTTP check, and the others report a TTL check.
    async fn start(fleet: &Fleet, program: usize, registry: usize) -> Self {
        // An address of its own, so that no instance gets the address and port of an earlier one.
        let host = Loopback::claim();
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(host.port(0)).unwrap();
        let listener = socket.listen(128).unwrap();
        let address = listener.local_addr().unwrap();
        fleet.programs.lock().unwrap().insert(address, program);
        let mut server = JoinSet::new();
        server.spawn(async move {
            let _host = host;
            serve(listener, program).await;
        });

        let is_probed = program.is_multiple_of(5);
        let check = if is_probed {
            json!({"HTTP": format!("http://{address}/"), "Interval": "1s", "Timeout": "30s"})
        } else {
            json!({"TTL": "1h"})
        };
        let registration = json!({
            "ID": format!("program-{program}"),
            "Name": format!("service-{}", program % SERVICES),
            "Address": address.ip().to_string(),
            "Port": address.port(),
            "Check": check,
        });
        let api = &fleet.registries[registry];
        put_ok(api, "/v1/agent/service/register", registration).await;
        if !is_probed {
            put_ok(api, &format!("/v1/agent/check/pass/service:program-{program}"), "").await;
        }
        Self {
            program,
            registry,
            address,
            server,
            client: JoinSet::new(),
        }
    }

    /// Calls all services in turn, after a lookup in its own registry.
    fn start_calls(&mut self, fleet: &Arc<Fleet>) {
        let (fleet, program, registry) = (Arc::clone(fleet), self.program, self.registry);
        self.client.spawn(async move {
            let mut ticks = interval(PROGRAM_PERIOD);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            for turn in program..usize::MAX {
                ticks.tick().await;
                fleet.look_up_and_call(registry, turn % SERVICES, program).await;
            }
        });
    }
}
