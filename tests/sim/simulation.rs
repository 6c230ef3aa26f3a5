//! A run of the simulation: a cluster, its clients, and the faults.

mod connected;
mod injection;
mod lasting_phase;
mod past;
mod propagation;
mod recovery;
mod spares;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    time::Duration,
};

use futures::future::{FutureExt as _, join, try_join, try_join_all};
use quorate_client::{Builder, Client, Role};
use quorate_consensus::runtime::Gate;
use quorate_tests::{
    KeyClients,
    record::{Clock, Recorder},
    workload::{Worker, final_reads},
};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use turmoil::Sim;

use crate::{
    conditional::ConditionalClients,
    fault::{ActiveFault, FaultKind},
    holders::LeaseHolders,
    invariant::Invariants,
    liveness::Liveness,
    network::{SimConnector, client_address},
    node::{ClientClock, Host, Start, write_config},
    operator::OperatorQueue,
    plan::{FAULT_PHASE, Plan, PlannedFault, QUIET_PHASE},
    progress::Progress,
    relay::Relay,
    seed_result::SeedResult,
    status_monitor::StatusMonitor,
    watchers::Watchers,
};

/// Delay between two attempts to begin a fault.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Timeout of each phase without faults, such as bootstrapping and recovery.
const PHASE_TIMEOUT: Duration = Duration::from_secs(60);

/// Time after the last planned fault in which all faults have to begin and end.
const FAULT_OVERTIME: Duration = Duration::from_secs(60);

/// Buffer of a simulated connection, in bytes.
const CONNECTION_CAPACITY: usize = 65_536;

/// A run of the simulation.
pub(crate) struct Simulation<'a> {
    sim: Sim<'a>,
    plan: Plan,
    rng: SmallRng,
    hosts: Vec<Host>,
    relay: Arc<Relay>,
    statuses: StatusMonitor,
    holders: LeaseHolders,
    conditional: ConditionalClients,
    key_clients: KeyClients,
    watchers: Watchers,
    operator: OperatorQueue,
    recorder: Recorder,
    /// Stops the clients that load the cluster during the storm.
    stop_load: Arc<AtomicBool>,
    /// Stops the other clients.
    stop: Arc<AtomicBool>,
    /// Number of running clients.
    running_clients: Arc<AtomicU32>,
    invariants: Invariants,
    liveness: Liveness,
    past: past::PastCounts,
    progress: Rc<Progress>,
    /// Time that the cluster needed to recover from the lasting fault.
    recovery: Option<Duration>,
    pending: Vec<PlannedFault>,
    active: Vec<ActiveFault>,
    /// Hosts of members that were removed or destroyed, or have failed unexpectedly. They are not used again.
    retired: BTreeSet<usize>,
    fired: BTreeMap<FaultKind, u64>,
    problems: Vec<String>,
}

/// Runs a plan to its end. `directory` is for the configuration of the nodes.
pub(crate) fn run(plan: &Plan, directory: &Path) -> SeedResult {
    let mut simulation = Simulation::new(plan.clone(), directory);
    if plan.has_spares {
        return spares::run(simulation);
    }
    let outcome = simulation.run_phases();
    simulation.evaluate(outcome)
}

// === impl Simulation ===

impl Simulation<'_> {
    fn new(plan: Plan, directory: &Path) -> Self {
        let mut rng = SmallRng::seed_from_u64(plan.seed ^ 0x5EED);
        let sim = turmoil::Builder::new()
            .rng_seed(plan.seed)
            .simulation_duration(Duration::from_secs(3_600))
            .tick_duration(plan.tick)
            .min_message_latency(Duration::from_millis(1))
            .max_message_latency(plan.latency_max)
            .tcp_capacity(CONNECTION_CAPACITY)
            .build();
        let relay = Arc::new(Relay::new(rng.random()));
        let names: Vec<Arc<str>> = (1..=plan.members)
            .map(|number| format!("node-{number}").into())
            .collect();
        let config = write_config(directory, &names[1..], &plan).expect("a directory that can be written");
        let hosts = (1..=plan.rates.len())
            .map(|number| {
                Host::new(
                    number,
                    plan.seed,
                    plan.rates[number - 1],
                    &config,
                    plan.is_relayed.then_some(&relay),
                )
            })
            .collect();
        let clock: Clock = Arc::new(|| turmoil::sim_elapsed().unwrap_or_default());
        let mut simulation = Self {
            sim,
            rng,
            hosts,
            relay,
            statuses: StatusMonitor::default(),
            holders: LeaseHolders::default(),
            conditional: ConditionalClients::default(),
            key_clients: KeyClients::default(),
            watchers: Watchers::new(&plan, Arc::clone(&clock)),
            operator: OperatorQueue::default(),
            recorder: Recorder::new(clock),
            stop_load: Arc::default(),
            stop: Arc::default(),
            running_clients: Arc::default(),
            invariants: Invariants::default(),
            liveness: Liveness::default(),
            past: past::PastCounts::default(),
            progress: Rc::default(),
            recovery: None,
            pending: plan.faults.clone(),
            active: Vec::new(),
            retired: BTreeSet::new(),
            fired: BTreeMap::new(),
            problems: Vec::new(),
            plan,
        };
        simulation.add_hosts();
        simulation
    }

    /// Adds the nodes, the status monitor and the operator to the network.
    fn add_hosts(&mut self) {
        for (index, host) in self.hosts.iter().enumerate() {
            host.disk.set_sync_time(self.plan.sync_times[index]);
            let runs = host.clone();
            self.sim.host(host.name.to_string(), move || runs.clone().run());
        }
        // All polls run on a single host, because each host slows down every tick. Faults do not affect this host.
        let polls = self.hosts.iter().enumerate().map(|(index, host)| {
            let (statuses, name) = (self.statuses.clone(), Arc::clone(&host.name));
            let builder = self.client_builder(index as u64, Self::direct_connector());
            statuses.poll(index, name, builder, self.plan.poll_interval)
        });
        let polls: Vec<_> = polls.collect();
        self.sim
            .client("status-monitor", async { try_join_all(polls).await.map(drop) });
        let operator = self.client(1_000, Duration::from_secs(10));
        self.sim.client("operator", self.operator.clone().run(operator));
    }

    /// Builds a client with the addresses of the first members. It discovers the others.
    fn client_builder(&self, number: u64, connector: SimConnector) -> Builder {
        let addresses = self.hosts.iter().take(self.plan.members);
        Client::builder()
            .endpoints(addresses.map(|host| client_address(&host.name)))
            .connector(Arc::new(connector))
            .clock(Arc::new(ClientClock::default()))
            .seed(self.plan.seed.wrapping_add(number))
    }

    /// Connector of clients that observe the cluster. It bypasses the relay.
    fn direct_connector() -> SimConnector {
        SimConnector::new(Gate::default(), None)
    }

    /// Connector of a client that loads the cluster. Only clients with odd numbers write in sessions.
    fn client_connector(&self, number: u32) -> SimConnector {
        let connector = SimConnector::new(Gate::default(), self.plan.is_relayed.then(|| Arc::clone(&self.relay)));
        if number % 2 == 1 {
            connector
        } else {
            connector.without_duplicates()
        }
    }

    fn client(&self, number: u64, deadline: Duration) -> Client {
        let builder = self.client_builder(number, Self::direct_connector()).deadline(deadline);
        builder.build().expect("a cluster with members")
    }

    /// Runs all phases, from bootstrapping to the final reads.
    fn run_phases(&mut self) -> Result<(), String> {
        self.bootstrap()?;
        self.start_clients();
        self.start_lease_holders();
        self.run_faults()?;
        self.drain_with_barrier()?;
        self.stop_load.store(true, Ordering::Relaxed);
        if let Some(fault) = self.plan.lasting {
            self.run_lasting_fault(fault)?;
        }
        self.recover()?;
        self.read_all()?;
        self.finish_watchers()?;
        self.compare_timelines()
    }

    fn bootstrap(&mut self) -> Result<(), String> {
        let first = Arc::clone(&self.hosts[0].name);
        self.hosts[0].start(Start::Bootstrap);
        for host in &self.hosts[1..self.plan.members] {
            host.start(Start::Join {
                hosts: vec![Arc::clone(&first)],
                learner: false,
                replace: None,
            });
        }
        let members = self.plan.members;
        self.step_until(PHASE_TIMEOUT, "the cluster is bootstrapped", |simulation| {
            (0..members).all(|host| simulation.is_settled(host, members))
        })
    }

    /// Whether a host has recently reported that it is ready, in a cluster with this number of voters.
    fn is_settled(&self, host: usize, voters: usize) -> bool {
        let recently = self.sim.elapsed().saturating_sub(Duration::from_secs(1));
        self.statuses.latest(host, recently).is_some_and(|response| {
            let status = response.value;
            let all = status.members.iter().filter(|member| member.voter).count() == voters;
            status.ready && all && matches!(status.role, Role::Leader | Role::Follower)
        })
    }

    fn start_clients(&mut self) {
        for number in 1..=self.plan.clients {
            let working = self.worker(number, self.plan.client_interval, Arc::clone(&self.stop_load));
            self.sim.client(format!("client-{number}"), working.map(Ok));
        }
    }

    /// Runs a client of the workload until `stop` is set.
    fn worker(&self, number: u32, interval: Duration, stop: Arc<AtomicBool>) -> impl Future<Output = ()> + use<> {
        let hosts = self.live_hosts().into_iter();
        let worker = Worker {
            builder: self.client_builder(u64::from(number) + 100, self.client_connector(number)),
            addresses: hosts.map(|host| client_address(&self.hosts[host].name)).collect(),
            number,
            seed: self.plan.seed,
            interval,
            recorder: self.recorder.clone(),
            stop,
        };
        let running_clients = Arc::clone(&self.running_clients);
        running_clients.fetch_add(1, Ordering::Relaxed);
        async move {
            worker.run().await;
            running_clients.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// Starts the lease holders and their observer, and the watchers.
    fn start_lease_holders(&mut self) {
        let mut holding = Vec::new();
        for number in LeaseHolders::numbers() {
            let builder = self.client_builder(u64::from(number) + 3_000, Self::direct_connector());
            let abandon_at = self.sim.elapsed() + Duration::from_millis(self.rng.random_range(3_000..14_000));
            holding.push(self.holders.clone().hold(number, builder, self.plan.ttl, abandon_at));
        }
        let builder = self.client_builder(4_000, Self::direct_connector());
        let statuses = self.statuses.clone();
        let observe = self
            .holders
            .clone()
            .observe(builder, move |since| statuses.lapse_allowance(since));
        let watching = self.watch();
        let (client, abandon_at) = (
            self.client(5_000, Duration::from_secs(1)),
            self.sim.elapsed() + FAULT_PHASE * 2 / 3,
        );
        let conditional = self
            .conditional
            .clone()
            .run(client, self.plan.ttl, abandon_at, Arc::clone(&self.stop));
        let clients = (6_000..6_002).map(|number| self.client(number, Duration::from_secs(3)));
        let keys = self.key_clients.clone().run(clients.collect(), Arc::clone(&self.stop));
        // All run on a single host, like the status monitor. Faults do not affect it.
        self.sim.client("holders", async {
            let holding = try_join(try_join_all(holding), observe);
            let others = join(watching, join(Box::pin(conditional), Box::pin(keys)));
            join(holding, others).await.0.map(drop)
        });
    }

    /// Injects all faults, and waits until they have ended.
    fn run_faults(&mut self) -> Result<(), String> {
        let started_at = self.sim.elapsed();
        self.liveness.reset(started_at);
        let last = started_at + FAULT_PHASE + FAULT_OVERTIME;
        while !(self.pending.is_empty() && self.active.is_empty()) {
            let now = self.sim.elapsed();
            if now > last {
                let pending: Vec<_> = self.pending.iter().map(|planned| planned.kind.name()).collect();
                return Err(format!(
                    "faults did not begin or end in time: pending {pending:?}, active {:?}",
                    self.active
                ));
            }
            self.end_faults();
            self.inject_due(started_at, now);
            self.step()?;
            self.update_liveness();
        }
        self.step_for(QUIET_PHASE)
    }

    fn inject_due(&mut self, started_at: Duration, now: Duration) {
        let due: Vec<_> = (0..self.pending.len())
            .filter(|it| started_at + self.pending[*it].at <= now)
            .collect();
        for index in due.into_iter().rev() {
            let kind = self.pending[index].kind;
            match self.inject(kind) {
                Some(active) => {
                    tracing::info!(?active, "a fault begins");
                    self.active.push(active);
                    self.pending.remove(index);
                    self.update_addresses();
                }
                None => self.pending[index].at = (now + RETRY_DELAY).saturating_sub(started_at),
            }
        }
    }

    /// Stops the clients, and waits until all remaining members are ready and have the same state.
    fn recover(&mut self) -> Result<(), String> {
        self.stop.store(true, Ordering::Relaxed);
        self.step_until(PHASE_TIMEOUT, "the clients stop", |simulation| {
            simulation.running_clients.load(Ordering::Relaxed) == 0
        })?;
        self.step_until(PHASE_TIMEOUT, "abandoned leases lapse", |simulation| {
            simulation.holders.abandoned_have_lapsed()
        })?;
        self.step_until(
            PHASE_TIMEOUT,
            "the abandoned check removes its instance",
            |simulation| simulation.conditional.is_removal_settled(),
        )?;
        self.step_until(PHASE_TIMEOUT, "the cluster recovers", Simulation::has_converged)
    }

    fn has_converged(&self) -> bool {
        let recently = self.sim.elapsed().saturating_sub(Duration::from_millis(400));
        let Some(leader) = self
            .statuses
            .leader()
            .and_then(|host| self.statuses.latest(host, recently))
        else {
            return false;
        };
        let status = &leader.value;
        let members: Vec<u64> = status.members.iter().map(|member| member.id.get()).collect();
        let of_host = |host: &Host| host.member().is_some_and(|id| members.contains(&id.get()));
        let live_hosts: Vec<_> = self
            .live_hosts()
            .into_iter()
            .filter(|host| of_host(&self.hosts[*host]))
            .collect();
        live_hosts.len() == members.len()
            && status.members.iter().filter(|member| member.voter).count() == self.plan.members
            && live_hosts.iter().all(|host| {
                self.statuses.latest(*host, recently).is_some_and(|it| {
                    it.value.ready
                        && it.value.applied_index == status.last_log_index
                        && it.value.state_hash == status.state_hash
                })
            })
    }

    /// Hosts that were started and not retired.
    fn live_hosts(&self) -> Vec<usize> {
        let hosts = 0..self.hosts.len();
        hosts
            .filter(|host| self.hosts[*host].was_started() && !self.retired.contains(host))
            .collect()
    }

    /// Reads all services from every member.
    fn read_all(&mut self) -> Result<(), String> {
        let (builder, recorder, seed) = (
            self.client_builder(2_000, Self::direct_connector()),
            self.recorder.clone(),
            self.plan.seed,
        );
        let builder = builder.deadline(Duration::from_secs(5));
        let addresses: Vec<_> = self
            .live_hosts()
            .iter()
            .map(|host| client_address(&self.hosts[*host].name))
            .collect();
        let outcome = Arc::new(std::sync::Mutex::new(None));
        let result = Arc::clone(&outcome);
        self.sim.client("last-reader", async move {
            let read = final_reads(&builder, &addresses, seed, Duration::from_millis(100), &recorder).await;
            *result.lock().expect("no holder of the lock panics") = Some(read);
            Ok(())
        });
        self.step_until(PHASE_TIMEOUT, "the final reads complete", |_| {
            outcome.lock().expect("no holder of the lock panics").is_some()
        })?;
        let read = outcome.lock().expect("no holder of the lock panics").take();
        read.expect("the result is set")
    }

    fn step_until(&mut self, within: Duration, condition: &str, is_done: impl Fn(&Self) -> bool) -> Result<(), String> {
        let last = self.sim.elapsed() + within;
        while !is_done(self) {
            if self.sim.elapsed() > last {
                return Err(format!("timed out after {within:?}: {condition}; {}", self.describe()));
            }
            self.step()?;
        }
        Ok(())
    }

    fn step_for(&mut self, time: Duration) -> Result<(), String> {
        let until = self.sim.elapsed() + time;
        while self.sim.elapsed() < until {
            self.step()?;
        }
        Ok(())
    }

    fn describe(&self) -> String {
        let hosts = self.live_hosts().into_iter().map(|host| {
            let status = self.statuses.latest(host, Duration::ZERO);
            let status = status.map(|it| {
                let (header, status) = (it.header, it.value);
                let voters: Vec<_> = status
                    .members
                    .iter()
                    .filter(|it| it.voter)
                    .map(|it| it.id.get())
                    .collect();
                format!(
                    "member {} {:?} term {} applied {} of {} ready {} voters {voters:?} of {}",
                    header.member_id,
                    status.role,
                    header.term,
                    status.applied_index,
                    status.last_log_index,
                    status.ready,
                    status.members.len()
                )
            });
            format!(
                "{}: {status:?}, exit {:?}",
                self.hosts[host].name,
                self.hosts[host].ended()
            )
        });
        hosts.collect::<Vec<_>>().join("; ")
    }

    /// Advances the simulation by one tick, and checks the invariants.
    fn step(&mut self) -> Result<(), String> {
        self.sim
            .step()
            .map_err(|error| format!("the simulation failed: {error}"))?;
        self.check_exits();
        let acknowledged = self.recorder.acknowledged_after(self.invariants.checked_writes());
        if !acknowledged.is_empty() {
            self.liveness.reset(self.sim.elapsed());
        }
        self.invariants.check(&acknowledged, &self.hosts, self.plan.members);
        for revision in self.progress.unchecked.take() {
            self.invariants.check_durable(
                revision,
                &"a write during the lasting fault",
                &self.hosts,
                self.plan.members,
            );
        }
        Ok(())
    }

    /// Reports nodes that have failed although no fault explains it.
    fn check_exits(&mut self) {
        for host in self.live_hosts() {
            let Some(Err(problem)) = self.hosts[host].ended() else {
                continue;
            };
            let is_expected = self.active.iter().any(|active| active.explains_exit(host));
            if !is_expected {
                self.problems
                    .push(format!("{} exited unexpectedly: {problem}", self.hosts[host].name));
                self.retired.insert(host);
            }
        }
    }
}
