//! The report queue over a scripted consensus.

use quorate_consensus::{Applied, ReadIndexError};
use quorate_model::{CheckOutput, Endpoint, Generation, InstanceKey, InstanceSpec, Lifetime, SpecParts, Takeover};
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
    has_late_voter: watch::Sender<bool>,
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
        let (has_late_voter, late_voters) = watch::channel(false);
        let queue = start(member(1), script.clone(), reader, clock, late_voters, &tasks);
        Self {
            queue,
            script,
            requests,
            has_late_voter,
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

    fn accept_proposals(&self, count: usize) {
        self.accept_proposals_after(count, Duration::ZERO);
    }

    fn accept_proposals_after(&self, count: usize, apply_time: Duration) {
        let done = || {
            Ok(Applied {
                revision: Revision::new(10),
                outcome: Outcome::ChecksReported { count: 1 },
                apply_time,
            })
        };
        self.script.set_proposal_results((0..count).map(|_| done()));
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
        team: None,
    }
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
    let node = InstanceKey {
        namespace: "consul".parse().unwrap(),
        service: "nodes".parse().unwrap(),
        id: "10.0.0.1".parse().unwrap(),
    };
    let endpoint = Endpoint {
        address: "10.0.0.1".parse().unwrap(),
        port: "80".parse().unwrap(),
        protocol: None,
    };
    let keys = (0..1_024).map(|number| transition(number, 7).key).chain([node.clone()]);
    for (index, key) in (2..).zip(keys) {
        let registration = Mutation::Register {
            key,
            spec: InstanceSpec::new(SpecParts::new(endpoint.clone().into())).unwrap(),
            takeover: Takeover::Forbidden,
            lifetime: Lifetime::Persistent,
            registered_at_ms: 0,
        };
        rig.script.apply(index, &Command::Mutate(registration));
    }
    for number in 0..20 {
        let key = node.clone();
        rig.queue.report(CheckTransition {
            key,
            ..transition(number, 7)
        });
    }
    rig.confirm(Ok(9)).await;
    rig.confirm(Ok(9)).await;
    let counts: Vec<_> = rig.proposed(2).await.iter().map(report_count).collect();
    assert_eq!(counts, [(7, 16), (7, 4)]);
}

#[tokio::test(start_paused = true)]
async fn only_costly_recoveries_wait_for_a_late_voter() {
    for (verdict, apply_ms, is_late, expected_ms) in [
        (Verdict::Passing, 25, true, 400),
        (Verdict::Warning, 2_000, true, 800),
        (Verdict::Passing, 25, false, 0),
        (Verdict::Passing, 5, true, 0),
        (Verdict::Critical, 25, true, 0),
    ] {
        let mut rig = Rig::start();
        rig.has_late_voter.send_replace(is_late);
        rig.accept_proposals_after(2, Duration::from_millis(apply_ms));
        rig.queue.report(CheckTransition {
            verdict,
            ..transition(1, 7)
        });
        rig.confirm(Ok(9)).await;
        let began = tokio::time::Instant::now();
        rig.queue.report(transition(2, 7));
        rig.confirm(Ok(9)).await;
        assert_eq!(
            began.elapsed().as_millis() / 100 * 100,
            expected_ms,
            "{verdict:?} {apply_ms} {is_late}"
        );
    }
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
