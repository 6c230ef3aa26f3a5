//! A fleet of clients, each with a TLS connection, a token, a leased instance and watches of five services.
//!
//! Quorate and etcd share all code but the messages. The number of services and the rate of the deployment are
//! proportional to the clients, so that each service has 20 instances and 100 watchers in a fleet of any size.

use std::{
    cell::RefCell,
    collections::{BTreeMap, VecDeque},
    rc::Rc,
    time::Duration,
};

use futures::future::try_join_all;
use quorate_bench::Error;
use rustix::process::{Resource, getrlimit};
use tokio::{
    sync::mpsc,
    task::{LocalSet, spawn_local},
    time::{Instant, sleep, sleep_until, timeout},
};
use tonic::Status;

use self::{
    client::{Client, Command, Shared},
    etcd::Etcd,
    protocol::{Connection, MemberStatus, Protocol},
    quorate::Quorate,
    tracker::Tracker,
};
use super::{
    ComparePlan,
    cluster::{Cluster, READY_WITHIN},
    journal::WindowResult,
    member::Member,
    memory, security,
};
use crate::Peer;

mod client;
mod etcd;
mod protocol;
mod quorate;
mod tracker;

/// A deployment replaces one of this many clients in each second. It is also the smallest fleet.
pub(crate) const CLIENTS_STEP: u32 = 100;

const INSTANCES_PER_SERVICE: u32 = 20;

/// Longest phase without clients. It includes several periods of all regular messages between members.
const IDLE_MAX: Duration = Duration::from_secs(10);

/// Longest wait for all clients to become current.
const CURRENT_WITHIN: Duration = Duration::from_secs(180);

/// Interval between samples of the memory, and between checks whether all clients are current.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);

/// Longest wait for the status of all members.
const STATUS_WITHIN: Duration = Duration::from_secs(20);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Idle,
    Start,
    Steady,
    Deployment,
    Hang,
    Restart,
}

/// The running clients.
struct Fleet {
    shared: Rc<Shared>,
    size: u32,
    /// The number of each client and the queue of its commands, the oldest first.
    clients: VecDeque<(u32, mpsc::UnboundedSender<Command>)>,
    /// The number of the next instance. A client has the number of its first one.
    next: u32,
}

/// Measures all phases. With `learners`, it measures the leader of a cluster without failures instead, and the clients
/// use only the learners, or the followers if there are none.
pub(super) async fn measure(
    cluster: &mut Cluster,
    plan: &ComparePlan,
    learners: Option<u16>,
) -> Result<WindowResult, Error> {
    // Leaving and reconnecting clients close their connections with a delay.
    let files = u64::from(plan.clients) * 3 / 2;
    if getrlimit(Resource::Nofile).current.is_some_and(|limit| limit < files) {
        return Err(Error::Plan(format!(
            "the fleet needs `ulimit -n {files}`, or fewer --clients"
        )));
    }
    // Dropping the set ends all clients.
    let clients = LocalSet::new();
    match cluster.peer() {
        Peer::Etcd => clients.run_until(run::<Etcd>(cluster, plan, learners)).await,
        _ => clients.run_until(run::<Quorate>(cluster, plan, learners)).await,
    }
}

/// Returns the version of a cluster with TLS, or an error unless it is complete.
pub(super) async fn version(cluster: &Cluster) -> Result<String, Error> {
    let (_, status) = match cluster.peer() {
        Peer::Etcd => leader::<Etcd>(cluster, "").await?,
        _ => leader::<Quorate>(cluster, &security::admin_token(cluster.directory())?).await?,
    };
    match status.voters {
        Some(voters) if voters != usize::from(cluster.members()) => {
            Err(Error::Target(format!("it has {voters} voters")))
        }
        _ => Ok(status.version),
    }
}

/// Returns the index and the status of the leader, or an error unless all members are ready.
async fn leader<P: Protocol>(cluster: &Cluster, token: &str) -> Result<(usize, MemberStatus), Error> {
    let roots = security::roots(cluster.directory())?;
    let status = async |address| P::status(&Connection::open::<P>(address, &roots, 0, token).await?).await;
    let all = within(STATUS_WITHIN, try_join_all(cluster.addresses().iter().map(status))).await?;
    let leader = all.into_iter().enumerate().find(|(_, status)| status.is_leader);
    leader.ok_or_else(|| Error::Target("the cluster has no leader".to_owned()))
}

/// Waits for a leader: the load of a fleet can cause an election.
async fn leader_index<P: Protocol>(cluster: &Cluster, token: &str) -> Result<usize, Error> {
    let until = Instant::now() + READY_WITHIN;
    loop {
        match leader::<P>(cluster, token).await {
            Err(_) if Instant::now() < until => sleep(SAMPLE_INTERVAL).await,
            found => return found.map(|(index, _)| index),
        }
    }
}

async fn within<T>(time: Duration, call: impl Future<Output = Result<T, Status>>) -> Result<T, Error> {
    let result = timeout(time, call).await;
    let result = result.map_err(|_| Error::Target(format!("the members have not responded within {time:?}")))?;
    result.map_err(|status| Error::Target(status.message().to_owned()))
}

async fn run<P: Protocol>(
    cluster: &mut Cluster,
    plan: &ComparePlan,
    learners: Option<u16>,
) -> Result<WindowResult, Error> {
    let (roots, services) = (
        security::roots(cluster.directory())?,
        plan.clients / INSTANCES_PER_SERVICE,
    );
    let mut addresses = cluster.addresses().to_vec();
    let secret = security::admin_token(cluster.directory())?;
    let anonymous = within(STATUS_WITHIN, Connection::open::<P>(&addresses[0], &roots, 0, "")).await?;
    let (admin, tokens) = within(READY_WITHIN, P::create_tokens(&anonymous, &secret, services)).await?;
    if within(STATUS_WITHIN, P::register(&anonymous, 0, 0, 0)).await.is_ok() {
        return Err(Error::Target("the cluster accepts a write without a token".to_owned()));
    }
    cluster.wait_until_idle().await?;
    let (mut members, first_leader) = (cluster.processes().await?, leader_index::<P>(cluster, &admin).await?);
    match learners {
        None => {}
        Some(0) => drop(addresses.remove(first_leader)),
        Some(_) => addresses = addresses.split_off(plan.members.into()),
    }
    let tracker = RefCell::new(Tracker::new(services));
    let mut fleet = Fleet {
        shared: Rc::new(Shared {
            addresses,
            roots,
            services,
            tokens,
            tracker,
        }),
        size: plan.clients,
        clients: VecDeque::new(),
        next: 0,
    };
    let phases: &[Phase] = match learners {
        None => &[
            Phase::Idle,
            Phase::Start,
            Phase::Steady,
            Phase::Deployment,
            Phase::Hang,
            Phase::Restart,
        ],
        Some(_) => &[Phase::Idle, Phase::Start, Phase::Steady, Phase::Deployment],
    };
    let mut details = BTreeMap::new();
    for &phase in phases {
        match phase {
            Phase::Hang => members[leader_index::<P>(cluster, &admin).await?].stop()?,
            Phase::Restart => members = cluster.restart_all(&members).await?,
            Phase::Idle | Phase::Start | Phase::Steady | Phase::Deployment => {}
        }
        let name = format!("{phase:?}").to_lowercase();
        let title = format!("{}, {name}", cluster.peer().name());
        let measured = fleet
            .measure::<P>(phase, plan.window, &members, learners.and(Some(first_leader)))
            .await;
        let figures = measured.map_err(|error| Error::Target(format!("{title}: {error}")))?;
        let problem = fleet.shared.tracker.borrow_mut().problem.take();
        eprintln!("{title}: {figures:.2?} {}", problem.unwrap_or_default());
        details.extend(
            figures
                .into_iter()
                .map(|(figure, value)| (format!("{name}-{figure}"), value)),
        );
    }
    if learners.is_some() && leader_index::<P>(cluster, &admin).await? != first_leader {
        return Err(Error::Target("the leader has changed; repeat the command".to_owned()));
    }
    let result = WindowResult::only(details["deployment-p99"]);
    Ok(WindowResult { details, ..result })
}

// === impl Fleet ===

impl Fleet {
    /// Runs a phase, and returns its figures. Processor time is in milliseconds for each second.
    async fn measure<P: Protocol>(
        &mut self,
        phase: Phase,
        time: Duration,
        members: &[Member],
        leader: Option<usize>,
    ) -> Result<BTreeMap<&'static str, f64>, Error> {
        let own = [Member::of(std::process::id())?];
        let mut groups = vec![("cpu", "memory", members), ("clients-cpu", "clients-memory", &own)];
        groups.extend(leader.map(|index| ("leader-cpu", "leader-memory", &members[index..=index])));
        let cpu = |group: &[Member]| group.iter().map(Member::cpu_seconds).sum::<Result<f64, Error>>();
        let before: Vec<f64> = groups.iter().map(|(.., group)| cpu(group)).collect::<Result<_, _>>()?;
        let (began, mut figures) = (Instant::now(), BTreeMap::new());
        let sample = async {
            loop {
                for (_, name, group) in &groups {
                    let highest = figures.entry(*name).or_default();
                    *highest = memory::resident_mib(group)?.max(*highest);
                }
                sleep(SAMPLE_INTERVAL).await;
            }
        };
        let current: Result<Instant, Error> = tokio::select! {
            current = self.run::<P>(phase, time) => current,
            failed = sample => failed,
        };
        figures.insert("current", current?.duration_since(began).as_secs_f64());
        for ((name, _, group), before) in groups.iter().zip(before) {
            figures.insert(*name, (cpu(group)? - before) * 1_000.0 / began.elapsed().as_secs_f64());
        }
        if matches!(phase, Phase::Hang | Phase::Restart) {
            // A lease can lapse a TTL after the failure.
            sleep(time).await;
        }
        figures.extend(self.shared.tracker.borrow_mut().take_figures());
        Ok(figures)
    }

    /// Runs a phase, and returns when the last client became current.
    async fn run<P: Protocol>(&mut self, phase: Phase, time: Duration) -> Result<Instant, Error> {
        let began = Instant::now();
        match phase {
            Phase::Idle => sleep(time.min(IDLE_MAX)).await,
            Phase::Steady => sleep(time).await,
            Phase::Start => {
                for number in 1..=self.size {
                    sleep_until(began + time * number / self.size).await;
                    self.start_client::<P>();
                }
            }
            Phase::Deployment => {
                let rate = self.size / CLIENTS_STEP;
                let times = (1..).map(|number| Duration::from_secs(number) / rate);
                for due in times.take_while(|due| *due <= time) {
                    sleep_until(began + due).await;
                    self.start_client::<P>();
                    let (oldest, commands) = self.clients.pop_front().expect("a client was just added");
                    self.shared
                        .tracker
                        .borrow_mut()
                        .plan(oldest % self.shared.services, oldest, false);
                    commands.send(Command::Leave).expect("a client runs until it leaves");
                }
            }
            // Only a new change shows that a watch works. Consecutive clients have different services.
            Phase::Hang | Phase::Restart => {
                for (client, commands) in self.clients.iter().take(self.shared.services as usize) {
                    self.shared
                        .tracker
                        .borrow_mut()
                        .plan(client % self.shared.services, self.next, true);
                    commands
                        .send(Command::Register(self.next))
                        .expect("a client runs until it leaves");
                    self.next += 1;
                }
            }
        }
        self.wait_until_current().await
    }

    fn start_client<P: Protocol>(&mut self) {
        let (commands, received) = mpsc::unbounded_channel();
        spawn_local(Client::<P>::new(Rc::clone(&self.shared), self.next).run(received));
        self.clients.push_back((self.next, commands));
        self.next += 1;
    }

    async fn wait_until_current(&self) -> Result<Instant, Error> {
        let until = Instant::now() + CURRENT_WITHIN;
        while Instant::now() < until {
            if let Some(since) = self.shared.tracker.borrow().current_since() {
                return Ok(since);
            }
            sleep(SAMPLE_INTERVAL).await;
        }
        let tracker = self.shared.tracker.borrow();
        Err(Error::Target(format!(
            "the clients are not current after {CURRENT_WITHIN:?}; try fewer --clients; {}",
            tracker.problem.as_deref().unwrap_or("no request has failed")
        )))
    }
}
