//! A prober with scripted connections and recorded reports.

use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use futures::{FutureExt as _, future::BoxFuture};
use parking_lot::Mutex;
use quorate_model::{
    Availability, Check, Checks, Clock, Endpoint, Generation, Health, Instance, InstanceKey, InstanceParts,
    InstanceSpec, Pace, PaceParts, Port, Probe, Revision, SpecParts, Vantage, Verdict,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    sync::{mpsc, watch},
    task::JoinSet,
    time::{Instant, sleep},
};

use super::confirmations::ScriptedPeers;
use crate::{
    BoxIo, CheckTarget, CheckTransition, Confirmation, Dial, ProbeClient, ProbeConfig, ProbePolicy, ProberHost,
    RandomDelay, TargetList, Trust, run,
};

/// How a target reacts to a connection attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Behavior {
    /// It accepts the connection.
    Accept,
    /// It refuses the connection.
    Refuse,
    /// It never responds.
    Hang,
}

/// A scripted target. Its number is part of the instance id and of the address.
#[derive(Debug, Clone)]
pub(super) struct Target {
    number: u16,
    behavior: Behavior,
    inner: CheckTarget,
}

/// A running prober with its scripted environment.
pub(super) struct Rig {
    /// The other members: none, unless a test adds them.
    pub(super) peers: Arc<ScriptedPeers>,
    started_at: Instant,
    script: Arc<Script>,
    target_lists: watch::Sender<Arc<TargetList>>,
    leader_confirmed: Arc<AtomicBool>,
    reports: mpsc::UnboundedReceiver<CheckTransition>,
    /// The last verdict that was reported for each instance.
    verdicts: BTreeMap<String, Verdict>,
    /// Reports since the last call of [`Rig::take_new_reports`], without repetitions.
    new_reports: usize,
    /// Stops the prober when dropped.
    prober: JoinSet<()>,
}

/// How the targets behave, and which connections the prober has opened.
#[derive(Debug, Default)]
struct Script {
    state: Mutex<ScriptState>,
    changed: watch::Sender<()>,
}

#[derive(Debug, Default)]
struct ScriptState {
    behaviors: BTreeMap<u16, Behavior>,
    /// The targets in the order in which they were probed.
    probes: Vec<u16>,
    open: BTreeMap<u16, usize>,
    max_open: usize,
    all_open: usize,
}

/// A connection attempt in progress, or an open connection.
struct OpenConnection {
    script: Arc<Script>,
    number: u16,
}

#[derive(Debug)]
struct ScriptedDial(Arc<Script>);

#[derive(Debug)]
struct ScriptedHost {
    leader_confirmed: Arc<AtomicBool>,
    reports: mpsc::UnboundedSender<CheckTransition>,
}

/// A connection that transmits nothing.
struct IdleConnection {
    _open: OpenConnection,
}

/// The clock of tokio, which advances automatically while it is paused.
#[derive(Debug)]
struct TokioClock(Instant);

impl Clock for TokioClock {
    fn now(&self) -> Duration {
        self.0.elapsed()
    }

    fn wall_ms(&self) -> u64 {
        0
    }
}

pub(super) fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// Random delays from splitmix64.
fn random_delay(seed: u64) -> RandomDelay {
    let mut state = seed;
    Box::new(move |max| {
        state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let bits = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        let nanos = u64::try_from(max.as_nanos()).unwrap();
        Duration::from_nanos((bits ^ (bits >> 31)) % nanos)
    })
}

// === impl Target ===

impl Target {
    /// Creates a target that is probed over TCP every 10 s, with a timeout of 2 s. It passes after 2 good results and
    /// becomes critical after 3 bad ones.
    pub(super) fn new(number: u16, behavior: Behavior) -> Self {
        let [high, low] = number.to_be_bytes();
        let endpoint = Endpoint {
            address: IpAddr::from(Ipv4Addr::new(10, 0, high, low)).into(),
            port: Port::try_from(80_u16).unwrap(),
            protocol: None,
        };
        let check = Check::new("alive".parse().unwrap(), Probe::Tcp);
        let inner = target(&format!("i-{number}"), endpoint, check);
        Self {
            number,
            behavior,
            inner,
        }
    }

    /// Sets the combined health of the check.
    pub(super) fn health(self, health: Health) -> Self {
        self.with_parts(|parts| parts.checks[0].health = health)
    }

    /// Sets the vote of this member.
    pub(super) fn vote(mut self, verdict: Verdict) -> Self {
        self.inner.vote = Some(verdict);
        self
    }

    pub(super) fn team(mut self, team: u64) -> Self {
        self.inner.team = Some(team);
        self
    }

    /// Sets the names of the service, the instance and the check.
    pub(super) fn named(self, [service, id, check]: [&str; 3]) -> Self {
        let check = Check {
            name: check.parse().unwrap(),
            ..self.inner.check().clone()
        };
        self.check(check)
            .with_parts(|parts| (parts.key.service, parts.key.id) = (service.parse().unwrap(), id.parse().unwrap()))
    }

    pub(super) fn generation(self, generation: u64) -> Self {
        self.with_parts(|parts| parts.generation = Generation::new(generation))
    }

    fn with_parts(mut self, change: impl FnOnce(&mut InstanceParts)) -> Self {
        let mut parts = Instance::clone(&self.inner.instance).into_parts();
        change(&mut parts);
        self.inner.instance = Arc::new(Instance::new(parts));
        self
    }

    /// Sets how many bad results in a row make the check critical.
    pub(super) fn fall(self, fall: u32) -> Self {
        let pace = self.inner.check().pace.parts();
        self.pace(PaceParts { fall, ..pace })
    }

    /// Sets both the timeout and the interval.
    pub(super) fn timeout(self, time: Duration) -> Self {
        self.timeout_and_interval(time, time)
    }

    pub(super) fn timeout_and_interval(self, timeout: Duration, interval: Duration) -> Self {
        let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap();
        let pace = self.inner.check().pace.parts();
        self.pace(PaceParts {
            interval_ms: ms(interval),
            timeout_ms: ms(timeout),
            ..pace
        })
    }

    fn pace(self, pace: PaceParts) -> Self {
        let check = Check {
            pace: Pace::new(pace).unwrap(),
            ..self.inner.check().clone()
        };
        self.check(check)
    }

    pub(super) fn vantage_points(self, points: u32) -> Self {
        let check = Check {
            vantage: Vantage::new(points, None).unwrap(),
            ..self.inner.check().clone()
        };
        self.check(check)
    }

    /// The result of a confirmation by a member that may probe all addresses.
    pub(super) async fn confirm(&self) -> Confirmation {
        let script = Arc::new(Script::default());
        script.state.lock().behaviors.insert(self.number, self.behavior);
        let config = ProbeConfig {
            dial: Arc::new(ScriptedDial(script)),
            policy: ProbePolicy::default()
                .allow(vec!["0.0.0.0/0".parse().unwrap()])
                .unwrap(),
            trust: Trust::none(),
        };
        ProbeClient::new(config, Arc::new(TokioClock(Instant::now())))
            .confirm(&self.inner)
            .await
    }

    pub(super) fn address(self, address: &str) -> Self {
        let endpoint = Endpoint {
            address: address.parse().unwrap(),
            ..self.inner.endpoint().clone()
        };
        let inner = target(&format!("i-{}", self.number), endpoint, self.inner.check().clone());
        Self { inner, ..self }
    }

    pub(super) fn port(self, port: u16) -> Self {
        let endpoint = Endpoint {
            port: port.try_into().unwrap(),
            ..self.inner.endpoint().clone()
        };
        self.with_spec(|spec| spec.endpoints = endpoint.into())
    }

    pub(super) fn initial(self, verdict: Verdict) -> Self {
        let (check, mut options) = (self.inner.check().clone(), self.inner.options().clone());
        options.initial = Some(verdict);
        self.with_spec(|spec| spec.checks = Checks::with_options(vec![(check, options)]).unwrap())
    }

    fn check(self, check: Check) -> Self {
        self.with_spec(|spec| spec.checks = vec![check].try_into().unwrap())
    }

    fn with_spec(self, change: impl FnOnce(&mut SpecParts)) -> Self {
        self.with_parts(|parts| {
            let mut spec = parts.spec.clone().into_parts();
            change(&mut spec);
            parts.spec = InstanceSpec::new(spec).unwrap();
        })
    }
}

/// Creates an instance of the service `web` with a single check of unknown health.
pub(super) fn target(id: &str, endpoint: Endpoint, check: Check) -> CheckTarget {
    let spec = InstanceSpec::new(SpecParts {
        checks: vec![check].try_into().unwrap(),
        ..SpecParts::new(endpoint.into())
    });
    let instance = Instance::new(InstanceParts {
        key: InstanceKey {
            namespace: "default".parse().unwrap(),
            service: "web".parse().unwrap(),
            id: id.parse().unwrap(),
        },
        spec: spec.unwrap(),
        availability: Availability::Enabled,
        create_revision: Revision::new(1),
        modify_revision: Revision::new(1),
        generation: Generation::new(1),
        registered_at_ms: 0,
        lease: None,
        lapse: None,
        drains_until: None,
        checks: Box::default(),
    });
    CheckTarget {
        instance: Arc::new(instance),
        check_index: 0,
        team: None,
        vote: None,
    }
}

// === impl Rig ===

impl Rig {
    pub(super) fn start(targets: &[Target]) -> Self {
        let script = Arc::new(Script::default());
        let leader_confirmed = Arc::new(AtomicBool::new(true));
        let (sender, reports) = mpsc::unbounded_channel();
        let mut rig = Self {
            peers: Arc::default(),
            started_at: Instant::now(),
            script: Arc::clone(&script),
            target_lists: watch::Sender::default(),
            leader_confirmed: Arc::clone(&leader_confirmed),
            reports,
            verdicts: BTreeMap::new(),
            new_reports: 0,
            prober: JoinSet::new(),
        };
        rig.set_targets(targets);
        let host = ScriptedHost {
            leader_confirmed,
            reports: sender,
        };
        let config = ProbeConfig {
            dial: Arc::new(ScriptedDial(script)),
            policy: ProbePolicy::default(),
            trust: Trust::none(),
        };
        let clock = Arc::new(TokioClock(Instant::now()));
        let lists = rig.target_lists.subscribe();
        let peers = Arc::clone(&rig.peers);
        rig.prober
            .spawn(run(lists, host, peers, config, clock, random_delay(7)));
        rig
    }

    /// Replaces the target list, with the same assignment.
    pub(super) fn set_targets(&self, targets: &[Target]) {
        self.set_targets_of_assignment(7, targets);
    }

    pub(super) fn set_targets_of_assignment(&self, revision: u64, targets: &[Target]) {
        let mut state = self.script.state.lock();
        for target in targets {
            state.behaviors.insert(target.number, target.behavior);
        }
        drop(state);
        let list: Vec<_> = targets.iter().map(|target| target.inner.clone()).collect();
        let services = list.first().map(|first| first.instance.key().service_key());
        let list = TargetList {
            assignment: Revision::new(revision),
            services: services.into_iter().map(|key| (key, list.clone().into())).collect(),
        };
        self.target_lists.send_replace(Arc::new(list));
    }

    pub(super) fn set_behavior(&self, number: u16, behavior: Behavior) {
        self.script.state.lock().behaviors.insert(number, behavior);
    }

    pub(super) fn set_leader_confirmed(&self, confirmed: bool) {
        self.leader_confirmed.store(confirmed, Ordering::SeqCst);
    }

    /// The time since the start.
    pub(super) fn elapsed(&self) -> Duration {
        self.started_at.elapsed()
    }

    /// Waits for the next report. Returns it with the time at which it came.
    pub(super) async fn next_report(&mut self) -> (CheckTransition, Duration) {
        let report = tokio::time::timeout(seconds(7_200), self.reports.recv()).await;
        let report = report.expect("no report within two hours").unwrap();
        let id = report.key.id.to_string();
        if self.verdicts.insert(id, report.verdict) != Some(report.verdict) {
            self.new_reports += 1;
        }
        (report, self.elapsed())
    }

    /// Returns the number of reports since the last call, without repetitions.
    pub(super) fn take_new_reports(&mut self) -> usize {
        std::mem::take(&mut self.new_reports)
    }

    /// Lets time pass, and fails if anything is reported.
    pub(super) async fn expect_no_report_for(&mut self, time: Duration) {
        sleep(time).await;
        assert_eq!(self.reports.try_recv().ok(), None, "unexpected report");
    }

    /// Waits until the target has been probed `more` times.
    pub(super) async fn wait_for_probes(&mut self, number: u16, more: usize) {
        let expected = self.probe_count(number) + more;
        let mut changed = self.script.changed.subscribe();
        while self.probe_count(number) < expected {
            let waited = tokio::time::timeout(seconds(7_200), changed.changed()).await;
            waited.expect("no probe within two hours").unwrap();
        }
        // Lets the prober evaluate a probe that finishes at once.
        sleep(Duration::from_millis(1)).await;
    }

    pub(super) fn probe_count(&self, number: u16) -> usize {
        let state = self.script.state.lock();
        state.probes.iter().filter(|probed| **probed == number).count()
    }

    pub(super) fn total_probe_count(&self) -> usize {
        self.script.state.lock().probes.len()
    }

    /// The targets in the order in which they were probed.
    pub(super) fn probe_order(&self) -> Vec<u16> {
        self.script.state.lock().probes.clone()
    }

    /// Connections to a target that are open or being opened.
    pub(super) fn open_connections(&self, number: u16) -> usize {
        let state = self.script.state.lock();
        state.open.get(&number).copied().unwrap_or_default()
    }

    /// The highest number of connections that were open at the same time.
    pub(super) fn max_open_connections(&self) -> usize {
        self.script.state.lock().max_open
    }
}

// === impl ScriptedDial ===

impl Dial for ScriptedDial {
    fn resolve(&self, _: &str) -> BoxFuture<'static, io::Result<Vec<IpAddr>>> {
        std::future::ready(Err(io::ErrorKind::NotFound.into())).boxed()
    }

    fn connect(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<BoxIo>> {
        let IpAddr::V4(ip) = address.ip() else {
            panic!("all targets have IPv4 addresses")
        };
        let [_, _, high, low] = ip.octets();
        let number = u16::from_be_bytes([high, low]);
        let open = OpenConnection::new(&self.0, number);
        let behavior = self.0.state.lock().behaviors[&number];
        async move {
            match behavior {
                Behavior::Accept => Ok(Box::pin(IdleConnection { _open: open }) as BoxIo),
                Behavior::Refuse => Err(io::ErrorKind::ConnectionRefused.into()),
                Behavior::Hang => {
                    std::future::pending::<()>().await;
                    drop(open);
                    unreachable!("a pending future never completes")
                }
            }
        }
        .boxed()
    }
}

// === impl OpenConnection ===

impl OpenConnection {
    fn new(script: &Arc<Script>, number: u16) -> Self {
        let mut state = script.state.lock();
        state.probes.push(number);
        *state.open.entry(number).or_default() += 1;
        state.all_open += 1;
        state.max_open = state.max_open.max(state.all_open);
        drop(state);
        script.changed.send_replace(());
        Self {
            script: Arc::clone(script),
            number,
        }
    }
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        let mut state = self.script.state.lock();
        *state.open.entry(self.number).or_default() -= 1;
        state.all_open -= 1;
    }
}

// === impl ScriptedHost ===

impl ProberHost for ScriptedHost {
    fn is_leader_confirmed(&self) -> bool {
        self.leader_confirmed.load(Ordering::SeqCst)
    }

    fn report(&self, transition: CheckTransition) {
        // The receiver is gone once the test has ended.
        let _ = self.reports.send(transition);
    }
}

// === impl IdleConnection ===

impl AsyncRead for IdleConnection {
    fn poll_read(self: Pin<&mut Self>, _: &mut Context<'_>, _: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Poll::Pending
    }
}

impl AsyncWrite for IdleConnection {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
