//! The report queue over a scripted consensus.

use quorate_consensus::{Applied, ReadIndexError};
use quorate_model::{
    Check, CheckOptions, CheckOutput, Checks, Endpoint, Generation, InstanceKey, InstanceSpec, Lifetime, Metadata,
    Probe, RemoveAfter, SpecParts, Takeover, Verdict, Weight,
};
use quorate_state::{Mutation, Outcome};
use tokio::{runtime::Handle, sync::mpsc::UnboundedReceiver};

use super::*;
use crate::{
    Limits,
    testing::{ReadIndexRequest, ScriptedConsensus, TokioClock, member},
};

struct Rig {
    queue: ReportQueue<ScriptedConsensus>,
    script: ScriptedConsensus,
    requests: UnboundedReceiver<ReadIndexRequest>,
    /// The time for which reported checks have passed.
    passes_for: Duration,
    _tasks: Tasks,
}

impl Rig {
    fn start() -> Self {
        let (script, requests) = ScriptedConsensus::new(Some(2));
        script.bootstrap(5);
        script.set_applied(9);
        let tasks = Tasks::new(Handle::current());
        let clock: Arc<dyn Clock> = Arc::new(TokioClock::default());
        let reader = Reader::start(script.clone(), Arc::clone(&clock), Limits::default(), &tasks);
        let queue = start(member(1), script.clone(), reader, clock, &tasks);
        Self {
            queue,
            script,
            requests,
            passes_for: Duration::ZERO,
            _tasks: tasks,
        }
    }

    /// Waits for the next read-index request and responds to it.
    async fn confirm(&mut self, result: Result<u64, ReadIndexError>) {
        self.requests.recv().await.unwrap().respond(result);
    }

    /// Waits until `count` commands were proposed.
    async fn proposed(&self, count: usize) -> Vec<Command> {
        for _ in 0..10_000 {
            let proposed = self.script.proposed();
            if proposed.len() >= count {
                return proposed.iter().map(|bytes| Command::decode(bytes).unwrap()).collect();
            }
            sleep(Duration::from_millis(1)).await;
        }
        panic!("fewer than {count} commands were proposed");
    }

    /// Registers instances on the node `10.0.0.1`.
    fn register(&self, keys: impl IntoIterator<Item = InstanceKey>, change: impl Fn(&mut SpecParts)) {
        let mut parts = SpecParts::new(endpoint("10.0.0.1").into());
        change(&mut parts);
        let spec = InstanceSpec::new(parts).unwrap();
        for key in keys {
            let registration = Mutation::Register {
                key,
                spec: spec.clone(),
                takeover: Takeover::Forbidden,
                lifetime: Lifetime::Persistent,
                registered_at_ms: 0,
            };
            let index = self.script.view().applied().get() + 1;
            let outcome = self.script.apply(index, &Command::Mutate(registration));
            assert!(matches!(outcome, Outcome::Mutated(_)), "{outcome:?}");
        }
    }

    /// Whether a result is proposed. An ordinary failure of another service follows, so that there is an entry.
    async fn is_proposed(&mut self, key: &InstanceKey, verdict: Verdict, team: Team) -> bool {
        let (key, count) = (key.clone(), self.script.proposed().len());
        self.accept_proposals(1);
        self.queue.report(CheckTransition {
            key,
            verdict,
            passes_for: self.passes_for,
            team,
            ..transition(0, 7)
        });
        let mut other = transition(0, 7);
        other.key.service = "other".parse().unwrap();
        self.queue.report(other);
        self.confirm(Ok(9)).await;
        report_count(&self.proposed(count + 1).await[count]).1 == 2
    }

    /// The recoveries that are proposed for a check that fails and recovers 60 times without a pause.
    async fn flap(&mut self, key: &InstanceKey) -> usize {
        let mut recoveries = 0;
        for _ in 0..60 {
            assert!(self.is_proposed(key, Verdict::Critical, None).await);
            recoveries += usize::from(self.is_proposed(key, Verdict::Passing, None).await);
        }
        recoveries
    }

    fn accept_proposals(&self, count: usize) {
        let done = || {
            Ok(Applied {
                revision: Revision::new(10),
                outcome: Outcome::ChecksReported { count: 1 },
            })
        };
        self.script.set_proposal_results((0..count).map(|_| done()));
    }
}

fn endpoint(address: &str) -> Endpoint {
    Endpoint {
        address: address.parse().unwrap(),
        port: "80".parse().unwrap(),
        protocol: None,
    }
}

fn transition(number: u64, assignment: u64) -> CheckTransition {
    CheckTransition {
        key: InstanceKey {
            namespace: "default".parse().unwrap(),
            service: "web".parse().unwrap(),
            id: format!("i-{number}").parse().unwrap(),
        },
        generation: Generation::new(number),
        check: "alive".parse().unwrap(),
        assignment: Revision::new(assignment),
        verdict: Verdict::Critical,
        output: CheckOutput::from_lossy("no response"),
        passes_for: Duration::ZERO,
        team: None,
    }
}

fn instances(count: u64) -> impl Iterator<Item = InstanceKey> {
    (1..=count).map(|number| transition(number, 7).key)
}

fn node() -> InstanceKey {
    InstanceKey {
        namespace: "consul".parse().unwrap(),
        service: "nodes".parse().unwrap(),
        id: "10.0.0.1".parse().unwrap(),
    }
}

/// Also adds a check without a result, so the weight is not in effect.
fn set_large_weight(parts: &mut SpecParts, remove_after: Option<RemoveAfter>) {
    parts.weight = Weight::new(65_535);
    parts.metadata = Metadata::parse([("quorate.weights", "100000/100000")]).unwrap();
    let mut options = CheckOptions::default();
    options.remove_after = remove_after;
    parts.checks = Checks::with_options(vec![(Check::new("alive".parse().unwrap(), Probe::Tcp), options)]).unwrap();
}

fn report_count(command: &Command) -> (u64, usize) {
    let Command::ReportChecks {
        probers,
        reporter,
        items,
    } = command
    else {
        panic!("unexpected command: {command:?}");
    };
    assert_eq!(*reporter, member(1));
    (probers.get(), items.len())
}

#[tokio::test(start_paused = true)]
async fn reports_are_proposed_in_one_entry_after_the_leader_is_confirmed() {
    let mut rig = Rig::start();
    rig.accept_proposals(1);
    for number in 1..=3 {
        rig.queue.report(transition(number, 7));
    }
    sleep(Duration::from_millis(500)).await;
    assert_eq!(rig.script.proposed().len(), 0, "the leader is not confirmed yet");
    rig.confirm(Ok(9)).await;
    let commands = rig.proposed(1).await;
    assert_eq!(report_count(&commands[0]), (7, 3));
    assert_eq!(rig.script.proposed_to(), [2]);
}

#[tokio::test(start_paused = true)]
async fn reports_from_an_outage_are_dropped() {
    let mut rig = Rig::start();
    rig.accept_proposals(1);
    // The leader is unknown for longer than a proposal may take. Then it is known again.
    rig.script.set_leader(None);
    rig.queue.report(transition(1, 7));
    sleep(Duration::from_secs(5)).await;
    rig.script.set_leader(Some(2));
    sleep(Duration::from_secs(5)).await;
    assert_eq!(rig.script.proposed().len(), 0);

    rig.queue.report(transition(2, 7));
    rig.confirm(Ok(9)).await;
    assert_eq!(
        report_count(&rig.proposed(1).await[0]),
        (7, 1),
        "only the report after the outage is proposed"
    );
}

#[tokio::test(start_paused = true)]
async fn entry_is_limited_in_size_and_to_one_assignment() {
    let mut rig = Rig::start();
    rig.accept_proposals(10);
    for number in 0..300 {
        rig.queue.report(transition(number, 7));
    }
    rig.queue.report(transition(300, 8));
    let mut all = Vec::new();
    while all.iter().map(|(_, count)| count).sum::<usize>() < 301 {
        rig.confirm(Ok(9)).await;
        let commands = rig.proposed(all.len() + 1).await;
        all = commands.iter().map(report_count).collect();
    }
    assert_eq!(all.last(), Some(&(8, 1)));
    assert!(all.iter().all(|(_, count)| *count <= ITEMS_MAX), "{all:?}");
    assert!(rig.script.proposed().iter().all(|bytes| bytes.len() <= BYTES_MAX));
}

#[tokio::test(start_paused = true)]
async fn entry_is_limited_in_the_instances_on_its_nodes() {
    let mut rig = Rig::start();
    rig.accept_proposals(2);
    rig.register(instances(1_024).chain([node()]), |_| {});
    for number in 0..20 {
        rig.queue.report(CheckTransition {
            key: node(),
            ..transition(number, 7)
        });
    }
    rig.confirm(Ok(9)).await;
    rig.confirm(Ok(9)).await;
    let counts: Vec<_> = rig.proposed(2).await.iter().map(report_count).collect();
    assert_eq!(counts, [(7, 16), (7, 4)]);
}

#[tokio::test(start_paused = true)]
async fn only_repeated_recoveries_that_change_a_whole_service_are_withheld() {
    let mut rig = Rig::start();
    let (large, ordinary) = (transition(0, 7).key, transition(1, 7).key);
    rig.register(instances(4_999), |_| {});
    rig.register([large.clone()], |it| set_large_weight(it, None));
    // The first recovery, the burst, and what the team earns meanwhile.
    assert_eq!(rig.flap(&large).await, 1 + 20 + 1);
    assert_eq!(rig.flap(&ordinary).await, 60);
    assert!(rig.flap(&large).await < 5);
    assert!(rig.is_proposed(&large, Verdict::Passing, Some(2)).await, "another team");
    assert!(rig.flap(&large).await < 5);
    sleep(Duration::from_secs(3)).await;
    assert!(rig.is_proposed(&large, Verdict::Passing, None).await);
}

#[tokio::test(start_paused = true)]
async fn stable_check_waits_for_a_flapping_neighbour_for_a_minute_at_most() {
    let mut rig = Rig::start();
    let (flapping, stable) = (transition(0, 7).key, transition(5_000, 7).key);
    rig.register(instances(4_999), |_| {});
    rig.register([flapping.clone(), stable.clone()], |it| set_large_weight(it, None));
    rig.flap(&flapping).await;
    for (seconds, expected) in [(0, false), (59, false), (60, true)] {
        rig.passes_for = Duration::from_secs(seconds);
        assert_eq!(rig.is_proposed(&stable, Verdict::Passing, None).await, expected);
        rig.passes_for = Duration::ZERO;
        sleep(Duration::from_secs(30)).await;
        assert!(rig.flap(&flapping).await < 20);
    }
}

#[tokio::test(start_paused = true)]
async fn small_node_does_not_wait_for_the_flaps_of_its_team() {
    let mut rig = Rig::start();
    let large = transition(0, 7).key;
    rig.register(instances(4_999).chain([large.clone()]), |it| {
        it.endpoints = endpoint("10.0.0.2").into();
        set_large_weight(it, None);
    });
    let on_node = instances(128).map(|key| InstanceKey {
        service: "small".parse().unwrap(),
        ..key
    });
    rig.register(on_node.chain([node()]), |_| {});
    assert!(rig.flap(&large).await < 30);
    assert_eq!(rig.flap(&node()).await, 60);
}

#[tokio::test(start_paused = true)]
async fn check_of_the_consul_api_is_exempt_only_if_its_attributes_remove_the_instance() {
    for (check, is_exempt) in [("{}", false), (r#"{"deregister_after_ms": 60000}"#, true)] {
        let mut rig = Rig::start();
        let (large, attributes) = (transition(0, 7).key, format!(r#"{{"checks": {{"alive": {check}}}}}"#));
        rig.register(instances(4_999), |_| {});
        rig.register([large.clone()], |it| {
            set_large_weight(it, None);
            let weights = ("quorate.weights", "100000/100000");
            it.metadata = Metadata::parse([weights, ("consul.attributes", &attributes)]).unwrap();
        });
        assert_eq!(rig.flap(&large).await == 60, is_exempt);
    }
}

#[tokio::test(start_paused = true)]
async fn check_that_can_remove_its_instance_is_never_withheld() {
    let mut rig = Rig::start();
    let large = transition(0, 7).key;
    rig.register(instances(4_999), |_| {});
    rig.register([large.clone()], |it| {
        set_large_weight(it, RemoveAfter::from_ms(60_000).ok());
    });
    assert_eq!(rig.flap(&large).await, 60);
}

#[tokio::test(start_paused = true)]
async fn recoveries_of_a_node_are_withheld_only_if_it_fails_between_them() {
    let mut rig = Rig::start();
    rig.register(instances(5_000).chain([node()]), |_| {});
    for _ in 0..60 {
        assert!(rig.is_proposed(&node(), Verdict::Passing, None).await);
    }
    assert!((20..25).contains(&rig.flap(&node()).await));
}

#[tokio::test(start_paused = true)]
async fn reports_beyond_the_capacity_of_the_queue_are_dropped() {
    let rig = Rig::start();
    for number in 0..10_000 {
        rig.queue.report(transition(number, 7));
    }
    assert!(
        !rig.queue.is_leader_confirmed(),
        "staleness is unknown without a read index"
    );
}

#[test]
fn report_overtakes_the_full_queue_of_another_team() {
    let shared = Shared::default();
    let accepted = (1..5_000).filter(|number| shared.push(transition(*number, 7)));
    assert_eq!(accepted.count(), QUEUED_MAX);
    let other = CheckTransition {
        team: Some(1),
        ..transition(9, 7)
    };
    assert!(shared.push(other.clone()));
    for expected in [transition(1, 7), other, transition(2, 7)] {
        assert_eq!(shared.pop(), Some(expected));
    }
}
