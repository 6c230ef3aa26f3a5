//! Confirmation of probes by scripted members.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use quorate_model::{CheckOutput, Health, InstanceId, MemberId, Pace, PaceParts, Verdict};
use tokio::time::sleep;

use super::harness::{
    Behavior::{self, Accept, Hang, Refuse},
    Rig, Target, seconds,
};
use crate::{
    CheckTarget, Confirmation, Peers,
    confirm::{Outages, ReachedBy},
    probe::ProbeResult,
};

use Peer::{Frozen, Gets, Older, TimesOut};

const REACHES: Peer = Gets(Verdict::Passing);

/// How another member handles a request for a probe.
#[derive(Debug, Clone, Copy)]
enum Peer {
    /// The instance responds to it.
    Gets(Verdict),
    /// Its probe times out.
    TimesOut,
    /// It does not know the method.
    Older,
    /// It never responds.
    Frozen,
}

/// The other members, with the ids from 2 on.
#[derive(Debug, Default)]
pub(super) struct ScriptedPeers {
    members: Mutex<BTreeMap<MemberId, Peer>>,
    requests: AtomicUsize,
    substitutes: Mutex<BTreeMap<InstanceId, Option<MemberId>>>,
}

impl ScriptedPeers {
    fn set(&self, peers: &[Peer]) {
        let ids = (2_u64..).map(|id| id.try_into().unwrap());
        *self.members.lock() = ids.zip(peers.iter().copied()).collect();
    }

    fn requests(&self) -> usize {
        self.requests.load(Ordering::SeqCst)
    }

    fn substitutes(&self) -> Vec<u64> {
        let substitutes = self.substitutes.lock();
        substitutes.values().flatten().map(|member| member.get()).collect()
    }
}

impl Peers for ScriptedPeers {
    fn candidates(&self, _: &CheckTarget) -> Vec<MemberId> {
        self.members.lock().keys().copied().collect()
    }

    fn probe<'a>(&'a self, member: MemberId, target: &'a CheckTarget) -> BoxFuture<'a, Confirmation> {
        self.requests.fetch_add(1, Ordering::SeqCst);
        let peer = self.members.lock()[&member];
        Box::pin(async move {
            sleep(Duration::from_millis(member.get())).await;
            match peer {
                Gets(verdict) => Confirmation::Responded(verdict, CheckOutput::from_lossy("confirmed")),
                TimesOut => {
                    sleep(target.timeout()).await;
                    Confirmation::NoResponse
                }
                Older => Confirmation::Unavailable,
                Frozen => std::future::pending().await,
            }
        })
    }

    fn set_substitute(&self, target: &CheckTarget, substitute: Option<MemberId>) {
        let id = target.instance.key().id.clone();
        self.substitutes.lock().insert(id, substitute);
    }
}

fn start(target: Target, peers: &[Peer]) -> Rig {
    let rig = Rig::start(&[target]);
    rig.peers.set(peers);
    rig
}

fn passing(behavior: Behavior) -> Target {
    Target::new(1, behavior).health(Health::Passing).fall(1)
}

#[tokio::test(start_paused = true)]
async fn passing_check_causes_no_request() {
    let mut rig = start(passing(Accept), &[REACHES]);
    rig.expect_no_report_for(seconds(60)).await;
    assert_eq!((rig.peers.requests(), rig.probe_count(1)), (0, 6));
}

#[tokio::test(start_paused = true)]
async fn check_moves_to_a_member_that_reaches_the_instance() {
    let unresolved = passing(Accept).address("web.example").health(Health::Passing);
    for target in [passing(Hang), passing(Refuse), unresolved] {
        for (peers, substitute) in [
            (&[REACHES, REACHES][..], 2),
            (&[TimesOut, REACHES, REACHES, REACHES], 3),
            (&[Frozen, REACHES], 3),
            (&[Older, TimesOut, Older, REACHES], 5),
        ] {
            let mut rig = start(target.clone(), peers);
            rig.expect_no_report_for(seconds(60)).await;
            assert_eq!(rig.peers.substitutes(), [substitute], "{peers:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn new_or_critical_check_passes_once_another_member_gets_responses() {
    for (health, within) in [(Health::Unknown, 4), (Health::Critical, 21)] {
        let mut rig = start(Target::new(1, Hang).health(health), &[TimesOut]);
        if health == Health::Critical {
            rig.expect_no_report_for(seconds(60)).await;
        }
        rig.peers.set(&[REACHES]);
        let since = rig.elapsed();
        let (report, at) = rig.next_report().await;
        assert_eq!(report.verdict, Verdict::Passing);
        assert!(at <= since + seconds(within), "{health}: {at:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn dead_instance_is_critical_one_timeout_later() {
    let time_with = async |peers| {
        let target = passing(Hang).timeout(seconds(5)).fall(10);
        let (report, at) = start(target, peers).next_report().await;
        assert_eq!(report.output.as_str(), "no response within 5000 ms");
        at
    };
    let (alone, confirmed) = (time_with(&[][..]).await, time_with(&[TimesOut; 4][..]).await);
    assert_eq!(confirmed.saturating_sub(alone).as_secs(), 5);
}

#[tokio::test(start_paused = true)]
async fn own_result_counts_if_no_other_member_responds() {
    for peer in [Older, Frozen] {
        let mut rig = start(passing(Refuse), &[peer; 4]);
        rig.wait_for_probes(1, 1).await;
        let since = rig.elapsed();
        let (report, at) = rig.next_report().await;
        assert!(report.output.as_str().starts_with("cannot connect"), "{report:?}");
        assert!(at <= since + seconds(3), "{peer:?}: {at:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn moved_check_outlasts_its_substitute_and_fails_with_the_instance() {
    for failure in [TimesOut, Gets(Verdict::Critical)] {
        let mut rig = start(passing(Hang), &[REACHES, REACHES]);
        rig.expect_no_report_for(seconds(30)).await;
        rig.peers.set(&[Frozen, REACHES]);
        rig.expect_no_report_for(seconds(30)).await;
        assert_eq!(rig.peers.substitutes(), [3]);
        rig.peers.set(&[failure; 2]);
        let (report, at) = rig.next_report().await;
        assert!(
            report.verdict == Verdict::Critical && at <= seconds(75),
            "{failure:?}: {at:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn single_lost_probe_names_no_member() {
    let mut rig = start(passing(Hang), &[REACHES]);
    rig.wait_for_probes(1, 1).await;
    rig.expect_no_report_for(seconds(3)).await;
    assert_eq!((rig.peers.requests(), rig.peers.substitutes()), (1, vec![]));
}

#[tokio::test(start_paused = true)]
async fn removed_check_has_no_substitute() {
    let mut rig = start(passing(Hang), &[REACHES]);
    rig.expect_no_report_for(seconds(30)).await;
    assert_eq!(rig.peers.substitutes(), [2]);
    rig.set_targets(&[]);
    rig.expect_no_report_for(seconds(1)).await;
    assert_eq!(rig.peers.substitutes(), []);
}

#[tokio::test(start_paused = true)]
async fn votes_of_several_members_and_refused_addresses_are_not_confirmed() {
    for target in [passing(Hang).vantage_points(2), passing(Accept).address("127.0.0.1")] {
        let mut rig = start(target, &[REACHES]);
        assert_eq!(rig.next_report().await.0.verdict, Verdict::Critical);
        assert_eq!(rig.peers.requests(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn five_thousand_moved_checks_keep_their_interval_and_return_after_the_repair() {
    let targets = |behavior| -> Vec<Target> {
        (1..=5_000)
            .map(|id| Target::new(id, behavior).health(Health::Passing))
            .collect()
    };
    let mut rig = Rig::start(&targets(Hang));
    rig.peers.set(&[REACHES, REACHES]);
    rig.expect_no_report_for(seconds(70)).await;
    assert_eq!(rig.peers.substitutes().len(), 5_000);
    let before = rig.peers.requests();
    rig.expect_no_report_for(seconds(10)).await;
    let requests = rig.peers.requests() - before;
    assert!((4_900..=5_100).contains(&requests), "{requests}");
    assert!(rig.max_open_connections() <= 256 + 16, "{}", rig.max_open_connections());

    rig.set_targets(&targets(Accept));
    rig.expect_no_report_for(seconds(13)).await;
    let before = rig.peers.requests();
    assert_eq!(rig.peers.substitutes(), []);
    rig.expect_no_report_for(seconds(10)).await;
    assert_eq!(rig.peers.requests(), before);
}

#[tokio::test(start_paused = true)]
async fn dead_instance_is_confirmed_at_most_every_five_seconds() {
    let target = Target::new(1, Refuse).timeout(seconds(1));
    let mut rig = start(target.health(Health::Critical), &[Older]);
    rig.expect_no_report_for(seconds(60)).await;
    assert!(rig.probe_count(1) >= 59);
    assert!((10..=12).contains(&rig.peers.requests()), "{}", rig.peers.requests());
}

#[tokio::test(start_paused = true)]
async fn member_confirms_no_probe_of_an_address_that_is_local_to_each_host() {
    assert!(matches!(
        passing(Accept).confirm().await,
        Confirmation::Responded(Verdict::Passing, _)
    ));
    for address in ["127.0.0.1", "169.254.0.1"] {
        assert_eq!(
            passing(Accept).address(address).confirm().await,
            Confirmation::Unavailable
        );
    }
}

#[tokio::test(start_paused = true)]
async fn confirmation_does_not_hide_the_lost_connections_of_an_instance_with_repeated_outages() {
    // `+`: this member gets a response. `c`: only another member does. `-`: no member does.
    let forgotten = format!("-+-{}c-", "+".repeat(32));
    for (probes, fails) in [
        ("-+c-", false),
        ("-+-+c-", true),
        ("-+-+cccc", false),
        (&forgotten, false),
    ] {
        let mut rig = start(passing(Accept).fall(2), &[]);
        rig.wait_for_probes(1, 1).await;
        for probe in probes.chars() {
            sleep(seconds(5)).await;
            rig.set_behavior(1, if probe == '+' { Accept } else { Refuse });
            rig.peers.set(&[if probe == 'c' { REACHES } else { TimesOut }]);
            rig.wait_for_probes(1, 1).await;
        }
        let report = tokio::time::timeout(seconds(4), rig.next_report()).await;
        assert_eq!(report.is_ok(), fails, "{probes}");
    }
}

#[test]
fn move_of_a_check_alone_never_makes_it_critical() {
    let pace = Pace::new(PaceParts {
        fall: 1,
        ..PaceParts::default()
    })
    .unwrap();
    let mut outages = Outages::default();
    let mut judge = |verdict, now| {
        outages
            .judge(
                pace,
                ProbeResult::responded(verdict, CheckOutput::default()),
                ReachedBy::Own,
                now,
            )
            .verdict
    };
    judge(Verdict::Critical, ReachedBy::NoMember);
    judge(Verdict::Critical, ReachedBy::NoMember);
    assert_eq!(
        judge(Verdict::Passing, ReachedBy::Substitute(2_u64.try_into().unwrap())),
        Verdict::Passing
    );
}
