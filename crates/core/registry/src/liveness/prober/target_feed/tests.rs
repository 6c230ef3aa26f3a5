//! The target feed over a scripted log.

use quorate_model::{
    Check, CheckName, CheckOutput, Endpoint, Health, InstanceKey, InstanceSpec, Lifetime, Probe, SpecParts, Takeover,
    Vantage, Verdict,
};
use quorate_state::{CheckReport, Command, Mutation, Outcome};
use tokio::runtime::Handle;

use super::*;
use crate::{
    TaskPolicy, Tasks,
    testing::{ScriptedConsensus, member},
};

/// A scripted log, and the target lists that member 1 derives from it.
struct Rig {
    script: ScriptedConsensus,
    lists: watch::Receiver<Arc<TargetList>>,
    index: u64,
    _tasks: Tasks,
}

impl Rig {
    fn start() -> Self {
        let (script, _requests) = ScriptedConsensus::new(Some(1));
        script.bootstrap(5);
        let (sender, lists) = watch::channel(Arc::default());
        let tasks = Tasks::new(Handle::current());
        tasks.spawn("feed", TaskPolicy::Essential, run(member(1), script.clone(), sender));
        Self {
            script,
            lists,
            index: 1,
            _tasks: tasks,
        }
    }

    fn apply(&mut self, command: &Command) -> Outcome {
        self.index += 1;
        let outcome = self.script.apply(self.index, command);
        self.script.set_applied(self.index);
        outcome
    }

    fn set_probers(&mut self, members: &[u64]) {
        let members = members.iter().copied().map(member).collect();
        self.apply(&Command::SetProbers { members });
    }

    /// Registers an instance with a check that members run, and a check that its owner reports.
    fn register(&mut self, service: &str, id: &str, vantage_points: u32) {
        let endpoint = Endpoint {
            address: "10.0.0.1".parse().unwrap(),
            port: "80".parse().unwrap(),
            protocol: None,
        };
        let check = Check {
            vantage: Vantage::new(vantage_points, Some(1)).unwrap(),
            ..Check::new(alive(), Probe::Tcp)
        };
        let reported = Check::new("reported".parse().unwrap(), Probe::Reported);
        let parts = SpecParts {
            checks: vec![reported, check].try_into().unwrap(),
            ..SpecParts::new(endpoint.into())
        };
        self.apply(&Command::Mutate(Mutation::Register {
            key: key(service, id),
            spec: InstanceSpec::new(parts).unwrap(),
            takeover: Takeover::Forbidden,
            lifetime: Lifetime::Persistent,
            registered_at_ms: 0,
        }));
    }

    fn deregister(&mut self, service: &str, id: &str) {
        let (key, generation) = (key(service, id), None);
        self.apply(&Command::Mutate(Mutation::Deregister { key, generation }));
    }

    /// Waits for the next list.
    async fn next_list(&mut self) -> Arc<TargetList> {
        let changed = tokio::time::timeout(Duration::from_secs(10), self.lists.changed()).await;
        changed.expect("the list has not changed").unwrap();
        Arc::clone(&self.lists.borrow_and_update())
    }

    /// Lets time pass, and fails if the list changes.
    async fn expect_unchanged_list(&mut self) {
        sleep(Duration::from_secs(10)).await;
        assert!(!self.lists.has_changed().unwrap());
    }
}

fn alive() -> CheckName {
    "alive".parse().unwrap()
}

fn key(service: &str, id: &str) -> InstanceKey {
    InstanceKey {
        namespace: "default".parse().unwrap(),
        service: service.parse().unwrap(),
        id: id.parse().unwrap(),
    }
}

fn target_names(list: &TargetList) -> Vec<String> {
    let targets = list.services.values().flat_map(|group| group.iter());
    targets
        .map(|target| format!("{} {}", target.instance.key(), target.check().name))
        .collect()
}

#[tokio::test(start_paused = true)]
async fn list_contains_the_assigned_checks_and_follows_changes() {
    let mut rig = Rig::start();
    rig.register("web", "a", 1);
    rig.expect_unchanged_list().await;
    rig.set_probers(&[1]);
    let list = rig.next_list().await;
    assert_eq!(
        target_names(&list),
        ["default/web/a alive"],
        "members do not run checks whose result is reported"
    );
    assert_eq!(list.assignment.get(), 3);

    rig.register("api", "b", 1);
    let next = rig.next_list().await;
    assert_eq!(target_names(&next), ["default/api/b alive", "default/web/a alive"]);
    let web = |list: &TargetList| Arc::clone(&list.services[&key("web", "a").service_key()]);
    assert!(
        Arc::ptr_eq(&web(&list), &web(&next)),
        "an unchanged service must keep its allocation"
    );

    rig.deregister("web", "a");
    assert_eq!(target_names(&*rig.next_list().await), ["default/api/b alive"]);
}

#[tokio::test(start_paused = true)]
async fn checks_are_divided_among_the_assigned_members() {
    let mut rig = Rig::start();
    rig.set_probers(&[1, 2]);
    let before = rig.next_list().await;
    assert!(before.services.is_empty());
    for number in 0..40 {
        rig.register("web", &format!("i-{number}"), 1);
    }
    let half = target_names(&*rig.next_list().await);
    assert!((10..=30).contains(&half.len()), "{half:?}");
    rig.set_probers(&[1]);
    let all = rig.next_list().await;
    assert_eq!(target_names(&all).len(), 40);
    assert!(all.assignment > before.assignment);
    rig.set_probers(&[2]);
    assert_eq!(target_names(&*rig.next_list().await), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn targets_contain_the_own_vote_and_the_combined_health() {
    let mut rig = Rig::start();
    rig.set_probers(&[1, 2]);
    rig.next_list().await;
    rig.register("web", "a", 2);
    let target = |list: &TargetList| list.services.values().next().unwrap()[0].clone();
    assert_eq!(target(&*rig.next_list().await).current_health(), Health::Unknown);
    let report = |rig: &mut Rig, reporter, verdict| {
        let state = State::clone(&rig.script.view());
        let item = CheckReport {
            key: key("web", "a"),
            generation: state.instance(&key("web", "a")).unwrap().generation(),
            check: alive(),
            verdict,
            output: CheckOutput::default(),
        };
        let command = Command::ReportChecks {
            probers: state.probers().unwrap().revision(),
            reporter: member(reporter),
            items: vec![item],
        };
        assert_eq!(rig.apply(&command), Outcome::ChecksReported { count: 1 });
    };
    report(&mut rig, 2, Verdict::Critical);
    let other_vote = target(&*rig.next_list().await);
    assert_eq!((other_vote.current_health(), other_vote.vote), (Health::Critical, None));
    report(&mut rig, 1, Verdict::Passing);
    let own_vote = target(&*rig.next_list().await);
    assert_eq!(
        (own_vote.current_health(), own_vote.vote),
        (Health::Passing, Some(Verdict::Passing)),
        "the own vote counts, although the combined health is critical"
    );
    assert!(own_vote.is_same_probe(&other_vote));
}
