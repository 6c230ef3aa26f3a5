//! Limits and guards that several tokens share: one token cannot use them up for another.

use std::{collections::BTreeSet, ops::Bound};

use quorate_model::{
    Availability, Check, CheckOptions, Checks, CopyChange, FeatureLevel, GuardScope, LeaseId, Lifetime, Liveness,
    LogTime, MinAvailable, Origin, Probe, ReadableServices, RemoveAfter, ServiceKey, Term,
    claim::{ClaimAction, ClaimRequest},
    limits, old_rules,
};
use quorate_state::{Command, CopyWrite, Counted, GuardCounts, Mutation, Outcome, Rejection, State, Takeover};

use crate::{
    guards::{Fleet, service, share},
    samples::{
        Node, batch, bearer, bootstrap_at, clear_override, create_token, deregister, disable_target, drain, drop_guard,
        grant, grant_with_remove_after, key, lapse, minimum_patch, namespace_scope, parts, position, raise_guard,
        register, register_with_lease, revoke, revoke_token, set_override, set_role, snapshot_round_trip, spec, ttl,
        web,
    },
};

const CARELESS: u64 = 1;
const OTHER: u64 = 2;
const THIRD: u64 = 3;
/// Has the role of `CARELESS`.
const SIBLING: u64 = 11;

fn send(node: &mut Node, token: u64, command: &Command) -> Outcome {
    let at = position(node.state.applied().get() + 1);
    node.state.apply_from(at, command, Some(&bearer(token))).0
}

fn rejection(outcome: Outcome) -> Option<Rejection> {
    if let Outcome::Batch(items) = outcome {
        return items.into_iter().find_map(Result::err);
    }
    let Outcome::Rejected(rejection) = outcome else {
        return None;
    };
    Some(rejection)
}

fn service_key(namespace: &str, service: &str) -> ServiceKey {
    ServiceKey {
        namespace: namespace.parse().expect("valid"),
        service: service.parse().expect("valid"),
    }
}

/// Uses up the share of one token, and checks the reserve of another one after a snapshot.
fn exhaust(counted: Counted, create: impl Fn(&str) -> Command) -> Node {
    let mut node = Node::at_level(old_rules::TOKEN_SHARES);
    for number in 0..counted.limit() {
        assert_eq!(
            rejection(send(&mut node, CARELESS, &create(&format!("n{number}")))),
            None
        );
    }
    assert_eq!(rejection(send(&mut node, OTHER, &create("other"))), None);
    let state = snapshot_round_trip(&node.state);
    assert_eq!(state, node.state);
    let (own, total) = (counted.limit() as u64, counted.limit() as u64 + 1);
    let refused = rejection(send(&mut node, CARELESS, &create("more")));
    assert_eq!(refused, Some(Rejection::ShareExhausted { counted, own, total }));
    assert_eq!(node.state.hash(), state.hash());
    assert_eq!(rejection(send(&mut node, CARELESS, &create("n0"))), None);
    node
}

fn counts(node: &Node, counted: Counted) -> Vec<usize> {
    let usage = node.state.token_usage().filter(|usage| usage.counted == counted);
    usage.map(|usage| usage.count).collect()
}

fn settings(name: &str, protected: u32, min_available: u32) -> Command {
    Command::SetServiceSettings {
        service: service_key("default", name),
        patch: minimum_patch(protected),
        min_available: Some(MinAvailable::try_from(min_available).expect("valid")),
        reset: false,
    }
}

#[test]
fn overrides_of_one_token_leave_a_reserve() {
    let mut node = exhaust(Counted::Overrides, |id| set_override(disable_target(id), 0));
    send(&mut node, OTHER, &clear_override(disable_target("n0")));
    assert_eq!(counts(&node, Counted::Overrides), [9_999, 1]);
}

#[test]
fn settings_of_one_token_leave_a_reserve() {
    let mut node = exhaust(Counted::ServiceSettings, |name| settings(name, 2, 0));
    node.apply(&settings("other", 0, 0));
    assert_eq!(counts(&node, Counted::ServiceSettings), [10_000]);
}

#[test]
fn minimums_of_one_token_leave_a_reserve() {
    exhaust(Counted::Minimums, |name| settings(name, 0, 2));
}

#[test]
fn origins_of_one_token_leave_a_reserve() {
    exhaust(Counted::Origins, |name| {
        Command::WriteCopies(Box::new(CopyWrite {
            writer: quorate_state::CopyWriter::Unnamed,
            origin: Origin::new(name.parse().expect("valid"), false),
            namespace: web().namespace,
            changes: vec![CopyChange::put(
                web().service,
                key(&format!("{name}.a")).id,
                spec(parts(80)),
            )],
            written_at_ms: 0,
        }))
    });
}

/// Registers instances of a service, each with its own lease.
fn add(fleet: &mut Fleet, token: u64, service: &str, numbers: impl IntoIterator<Item = usize>) {
    add_with_ttl(fleet, token, service, numbers, 10_000);
}

fn add_with_ttl(fleet: &mut Fleet, token: u64, service: &str, numbers: impl IntoIterator<Item = usize>, ttl_ms: u64) {
    let role = format!("team-{}", token % 10);
    fleet.node.apply(&set_role(&role, &["register */*"]));
    fleet.node.apply(&create_token(token, &[role.as_str()], 0));
    for number in numbers {
        let mut key = key(&format!("i{number}"));
        key.service = service.parse().expect("valid");
        let register = Mutation::Register {
            key: key.clone(),
            spec: spec(parts(80)),
            takeover: Takeover::Forbidden,
            lifetime: Lifetime::Ttl(ttl(ttl_ms)),
            registered_at_ms: 0,
        };
        send(&mut fleet.node, token, &Command::Mutate(register));
        fleet.members.push((key, fleet.node.state.revision().get()));
    }
}

#[test]
fn guards_of_one_token_leave_a_reserve_and_guard_no_other_token() {
    let node = exhaust(Counted::Guards, |name| raise_guard(service(name), 86_400_000));
    let mut fleet = Fleet { node, members: vec![] };
    add(&mut fleet, CARELESS, "jobs", 0..5);
    add(&mut fleet, OTHER, "web", 5..15);
    add(&mut fleet, OTHER, "large", 15..100);
    assert_eq!(fleet.lapse(1_000, 0..6), [share(GuardScope::Cluster)]);
    assert_eq!(
        (fleet.liveness(0), fleet.liveness(5)),
        (Liveness::Suspect, Liveness::Lapsed)
    );
    assert_eq!(fleet.lapse(12_000, 6..11), [share(service("web"))]);
    let readable = ReadableServices::matching(["default/w*".parse().unwrap()]);
    assert_eq!(fleet.node.state.visible_guard_count(&readable), 2);
}

/// The instances 0 to 19 of one token have lapsed, and a TTL later the instance 20 of the ten of another token.
fn after_mass_lapse(level: u8) -> Fleet {
    let mut fleet = Fleet::at_level(level, 0);
    for number in 0..30 {
        let token = if number < 20 { CARELESS } else { OTHER };
        add(&mut fleet, token, &format!("s{number}"), [number]);
    }
    assert_eq!(
        fleet.lapse(1_000, 0..20),
        [namespace_scope(), GuardScope::Cluster].map(share)
    );
    assert_eq!(fleet.lapse(12_000, [20]), vec![]);
    assert_eq!(snapshot_round_trip(&fleet.node.state), fleet.node.state);
    fleet
}

#[test]
fn mass_lapse_of_one_token_keeps_no_dead_instance_of_another_from_level_4_on() {
    for (level, liveness, remaining) in [(3, Liveness::Suspect, 30), (4, Liveness::Lapsed, 29)] {
        let mut fleet = after_mass_lapse(level);
        assert_eq!((fleet.liveness(0), fleet.liveness(20)), (Liveness::Suspect, liveness));
        fleet.pass_time(41_000);
        assert_eq!(fleet.node.state.instance_count(), remaining);
        assert_eq!(snapshot_round_trip(&fleet.node.state), fleet.node.state);
    }
}

#[test]
fn confined_guard_is_widened_by_the_lapses_of_other_tokens_or_by_an_operator() {
    let mut fleet = after_mass_lapse(4);
    assert_eq!(fleet.lapse(13_000, 21..24), vec![]);
    assert_eq!(
        fleet.lapse(13_000, [24]),
        [namespace_scope(), GuardScope::Cluster].map(share)
    );
    assert_eq!(fleet.liveness(20), Liveness::Suspect);

    let mut fleet = after_mass_lapse(4);
    send(&mut fleet.node, CARELESS, &raise_guard(namespace_scope(), 1_000));
    assert_eq!(fleet.liveness(20), Liveness::Suspect);
}

#[test]
fn watchers_see_that_an_instance_was_suspect_under_a_confined_guard() {
    let Fleet { mut node, members } = after_mass_lapse(4);
    let (at, bytes) = (
        position(node.state.applied().get() + 1),
        revoke(members[0].1).encode().unwrap(),
    );
    let (_, changes, _) = node.state.apply_with_changes(at, &bytes).unwrap();
    assert_eq!(
        changes.instances[0].before.as_ref().unwrap().standing.liveness,
        Liveness::Suspect
    );
}

#[test]
fn tokens_with_the_same_roles_are_one_team_also_after_a_revocation() {
    let mut fleet = Fleet::at_level(4, 0);
    add(&mut fleet, CARELESS, "jobs", 0..6);
    add(&mut fleet, SIBLING, "jobs", 6..12);
    add(&mut fleet, OTHER, "web", 12..14);
    add(&mut fleet, THIRD, "large", 14..30);
    fleet.node.apply(&revoke_token(CARELESS));
    fleet.lapse(1_000, 0..12);
    fleet.lapse(12_000, [12]);
    assert_eq!(snapshot_round_trip(&fleet.node.state), fleet.node.state);
    assert_eq!(
        [0, 6, 12].map(|it| fleet.liveness(it)),
        [Liveness::Suspect, Liveness::Suspect, Liveness::Lapsed]
    );
}

#[test]
fn guard_protects_another_team_that_was_already_silent_at_its_start() {
    for (other_ms, liveness) in [
        (500, Liveness::Suspect),
        (11_000, Liveness::Suspect),
        (11_001, Liveness::Lapsed),
    ] {
        let mut fleet = Fleet::at_level(4, 0);
        add(&mut fleet, CARELESS, "jobs", 0..10);
        add(&mut fleet, OTHER, "db", 10..13);
        add(&mut fleet, OTHER, "large", 13..33);
        let mut lapses = [(1_000, 0..10), (other_ms, 10..13)];
        lapses.sort_by_key(|(ms, _)| *ms);
        for (ms, instances) in lapses {
            fleet.lapse(ms, instances);
        }
        assert_eq!(fleet.liveness(10), liveness, "at {other_ms} ms");
        assert_eq!(snapshot_round_trip(&fleet.node.state), fleet.node.state);
    }
}

#[test]
fn unrelated_lapses_of_another_team_do_not_widen_a_confined_guard() {
    let mut fleet = after_mass_lapse(4);
    assert_eq!(fleet.lapse(23_000, 21..25), vec![]);
    assert_eq!(fleet.liveness(20), Liveness::Lapsed);
    assert_eq!(snapshot_round_trip(&fleet.node.state), fleet.node.state);
}

/// `CARELESS` has the instances 0 to 19, `OTHER` 20 to 29, and `THIRD` 30 to 39, each in its own service.
fn three_teams() -> Fleet {
    let mut fleet = Fleet::at_level(4, 0);
    for number in 0..40_usize {
        let token = [CARELESS, CARELESS, OTHER, THIRD][number / 10];
        add(&mut fleet, token, &format!("s{number}"), [number]);
    }
    fleet
}

#[track_caller]
fn assert_kept(fleet: &Fleet, expected: impl IntoIterator<Item = usize>) {
    let existing = (0..fleet.members.len()).filter(|it| fleet.node.state.instance(&fleet.members[*it].0).is_some());
    let kept: Vec<usize> = existing.filter(|it| fleet.liveness(*it) == Liveness::Suspect).collect();
    assert_eq!(kept, expected.into_iter().collect::<Vec<_>>());
    assert_eq!(fleet.raised().last().map_or(0, |it| it.suspect), kept.len());
    assert_eq!(snapshot_round_trip(&fleet.node.state), fleet.node.state);
}

#[test]
fn faults_of_two_teams_keep_no_earlier_or_later_death_of_a_third_and_expire_separately() {
    let mut fleet = three_teams();
    fleet.lapse(20_000, 0..20);
    fleet.lapse(40_000, [30]);
    fleet.lapse(60_000, 20..30);
    fleet.lapse(80_000, [31]);
    assert_kept(&fleet, 0..30);
    fleet.pass_time(620_000);
    assert_kept(&fleet, 20..30);
    assert_eq!(fleet.pass_time(660_000), [namespace_scope(), GuardScope::Cluster]);
}

#[test]
fn repeated_mass_lapses_keep_only_a_death_at_their_onset_until_the_team_recovers() {
    let mut fleet = three_teams();
    fleet.lapse(20_000, (0..10).chain([30]));
    fleet.lapse(40_000, (10..20).chain([20, 31]));
    assert_kept(&fleet, (0..20).chain([30]));
    fleet.revive(0..20);
    assert_kept(&fleet, []);
    fleet.lapse(50_000, 0..20);
    assert_kept(&fleet, 0..20);
}

#[test]
fn recovered_team_is_not_protected_by_the_fault_of_another() {
    let mut fleet = three_teams();
    fleet.lapse(20_000, 0..30);
    fleet.revive(20..30);
    fleet.lapse(40_000, [20]);
    assert_kept(&fleet, 0..20);
}

#[test]
fn partition_under_an_older_guard_protects_small_groups_and_long_ttls_but_returns_no_old_death() {
    let mut fleet = three_teams();
    add_with_ttl(&mut fleet, 4, "slow", 40..42, 60_000);
    fleet.lapse(20_000, 0..20);
    fleet.lapse(100_000, [41]);
    fleet.lapse(130_000, 27..33);
    fleet.lapse(180_000, [33, 40]);
    assert_kept(&fleet, (0..20).chain(27..33).chain([40]));
}

#[test]
fn partition_after_the_fault_of_a_team_protects_small_groups_despite_single_deaths() {
    let mut fleet = three_teams();
    fleet.lapse(20_000, 0..7);
    fleet.lapse(45_000, [7]);
    fleet.lapse(60_000, 10..20);
    fleet.lapse(61_000, [20, 21, 30]);
    assert_kept(&fleet, (0..8).chain(10..22).chain([30]));
}

#[test]
fn partition_that_an_earlier_fault_covers_in_part_is_protected_as_a_whole() {
    let mut fleet = three_teams();
    fleet.lapse(20_000, 0..10);
    fleet.lapse(29_000, 20..24);
    fleet.lapse(31_000, 30..34);
    assert_kept(&fleet, (0..10).chain(20..24).chain(30..34));
}

#[test]
fn partition_keeps_a_guard_that_earlier_deaths_helped_to_raise() {
    let mut fleet = three_teams();
    add_with_ttl(&mut fleet, 4, "slow", 40..44, 60_000);
    fleet.lapse(70_000, 40..44);
    fleet.lapse(100_000, 0..3);
    add(&mut fleet, OTHER, "unrelated", [44]);
    fleet.lapse(101_000, 27..33);
    assert_kept(&fleet, (0..3).chain(27..33).chain(40..44));
}

#[test]
fn recovery_of_a_team_does_not_reset_the_tally_of_a_beginning_partition() {
    let mut fleet = three_teams();
    add(&mut fleet, 4, "up", 40..60);
    fleet.lapse(20_000, 0..20);
    fleet.lapse(60_000, 27..33);
    fleet.revive(0..20);
    fleet.lapse(61_000, [26, 33, 40, 41]);
    assert_kept(&fleet, (26..34).chain([40, 41]));
}

#[test]
fn leases_without_a_token_are_one_team() {
    let mut fleet = three_teams();
    fleet.add("default", "big", "", 10);
    fleet.add("default", "db", "", 3);
    fleet.lapse(20_000, 40..50);
    fleet.lapse(40_000, (50..53).chain([0]));
    assert_kept(&fleet, 40..53);
}

#[test]
fn partition_covers_the_lapses_that_new_leaders_postpone_and_no_death_between_them() {
    let mut fleet = three_teams();
    add_with_ttl(&mut fleet, 4, "slow", 40..42, 60_000);
    add_with_ttl(&mut fleet, 4, "slower", [42], 120_000);
    fleet.lapse(20_000, 0..10);
    for (term, ms, number) in [
        (3, 40_000, 20),
        (4, 105_000, 40),
        (4, 106_000, 41),
        (4, 120_000, 21),
        (5, 250_000, 42),
    ] {
        let (state, id) = (&mut fleet.node.state, LeaseId::new(fleet.members[number].1));
        let mut at = position(state.applied().get() + 1);
        (at.time, at.leadership.term) = (LogTime::from_ms(ms), Term::new(term));
        let mut command = lapse(&[(id.get(), state.lease(id).unwrap().changed_at().get())]);
        if let Command::LapseLeases { by, .. } = &mut command {
            *by = at.leadership;
        }
        assert_eq!(state.apply(at, &command).0, Outcome::LeasesLapsed { count: 1 });
    }
    assert_kept(&fleet, (0..10).chain(40..43));
}

#[test]
fn mass_expiry_does_not_delay_the_removal_of_a_critical_instance_from_level_4_on() {
    for level in [3, 4] {
        let mut fleet = Fleet::at_level(level, 1_100);
        let (mut checked, mut options) = (parts(80), CheckOptions::default());
        options.remove_after = RemoveAfter::from_ms(60_000).ok();
        let check = Check::new("alive".parse().unwrap(), Probe::Reported);
        checked.checks = Checks::with_options(vec![(check, options)]).unwrap();
        fleet.node.apply(&register("critical", spec(checked)));
        fleet.lapse(1_000, 0..550);
        fleet.lapse(1_000, 550..1_100);
        for scope in fleet.scopes() {
            fleet.node.apply(&drop_guard(scope));
        }
        fleet.pass_time(100_000);
        assert_eq!(fleet.node.state.instance(&key("critical")).is_none(), level == 4);
    }
}

#[test]
fn mass_demotion_of_copies_does_not_delay_an_expiry() {
    let mut fleet = Fleet::at_level(4, 0);
    fleet.add("default", "db", "", 1);
    let mut write_copies = |writer: quorate_state::CopyWriter, changes: Vec<CopyChange>| {
        let command = Command::WriteCopies(Box::new(CopyWrite {
            writer,
            origin: Origin::new("old".parse().unwrap(), false),
            namespace: web().namespace,
            changes,
            written_at_ms: 0,
        }));
        assert_eq!(rejection(fleet.node.apply(&command).0), None);
    };
    let request = ClaimRequest::new(1, vec![7_u64].try_into().unwrap(), false, ClaimAction::Take);
    write_copies(quorate_state::CopyWriter::Claiming(request), Vec::new());
    for group in 0..4 {
        let ids = (0..limits::COPIES_PER_WRITE_MAX).map(|number| key(&format!("old.{group}-{number}")).id);
        let changes = ids.map(|id| CopyChange::put(web().service, id, spec(parts(80))));
        write_copies(quorate_state::CopyWriter::Process(1), changes.collect());
    }
    let before = fleet.node.state.clone();
    for record in before.leases_after(None).filter(|it| it.instance_count() > 0) {
        fleet
            .node
            .apply(&lapse(&[(record.lease().id.get(), record.changed_at().get())]));
    }
    for scope in fleet.scopes() {
        fleet.node.apply(&drop_guard(scope));
    }
    fleet.pass_time(31_000);
    assert_eq!(fleet.node.state.instance(&fleet.members[0].0), None);
}

#[test]
fn extending_a_guard_does_not_move_it_to_a_full_share() {
    let mut node = Node::at_level(old_rules::TOKEN_SHARES);
    for number in 0..limits::GUARDS_MAX {
        send(&mut node, CARELESS, &raise_guard(service(&format!("n{number}")), 1_000));
    }
    for (token, ms) in [(OTHER, 1_000), (CARELESS, 2_000)] {
        assert_eq!(
            rejection(send(&mut node, token, &raise_guard(service("other"), ms))),
            None
        );
        assert_eq!(counts(&node, Counted::Guards), [10_000, 1]);
    }
}

#[test]
fn cached_counts_of_guards_follow_newer_and_older_views() {
    let mut node = Node::at_level(old_rules::TOKEN_SHARES);
    let views = [
        (raise_guard(service("web"), 1_000), [1, 1]),
        (raise_guard(service("ads"), 1_000), [2, 1]),
        (raise_guard(service("ads"), 2_000), [2, 1]),
        (raise_guard(namespace_scope(), 1_000), [3, 2]),
        (drop_guard(service("web")), [2, 1]),
    ]
    .map(|(command, expected)| {
        node.apply(&command);
        (node.state.clone(), expected)
    });
    let readers = ["default/*", "default/web"].map(|it| ReadableServices::matching([it.parse().unwrap()]));
    let mut cache = GuardCounts::default();
    for (state, expected) in views.iter().chain(views.iter().rev()) {
        assert_eq!(readers.each_ref().map(|it| cache.count(state, it)), *expected);
    }
}

/// Grants a lease, and retains so many outcomes for it. The lease has an instance.
fn write(node: &mut Node, token: u64, sequence: u64, count: usize) -> LeaseId {
    let lease = node.state.revision().get() + 1;
    send(node, token, &grant("pod", lease));
    send(node, token, &register_with_lease(&format!("i{lease}"), lease));
    let command = batch(Some((lease, sequence)), vec![deregister("none", None); count]);
    assert_eq!(rejection(send(node, token, &command)), None);
    LeaseId::new(lease)
}

fn with_eight_outcomes_max() -> Node {
    let state = State::with_retained_outcomes_max(8);
    let mut node = Node { state };
    node.apply(&bootstrap_at(old_rules::TOKEN_SHARES));
    node
}

#[test]
fn outcomes_are_evicted_from_the_token_with_the_most() {
    let mut node = with_eight_outcomes_max();
    let idle = write(&mut node, OTHER, 1, 2);
    for _ in 0..10 {
        write(&mut node, CARELESS, 1, 2);
    }
    assert_eq!(node.state.lease(idle).unwrap().retained_outcome_count(), 2);
    assert_eq!(node.state.retained_outcome_count(), 8);
}

#[test]
fn outcomes_that_cannot_be_evicted_leave_a_reserve() {
    let mut node = with_eight_outcomes_max();
    write(&mut node, CARELESS, u64::MAX, 8);
    for _ in 0..10 {
        write(&mut node, OTHER, 1, 2);
    }
    assert_eq!(node.state.retained_outcome_count(), 12);
}

#[test]
fn burst_of_due_changes_does_not_delay_later_ones_from_level_4_on() {
    for level in [3, 4] {
        let mut node = Node::at_level(FeatureLevel::new(level));
        let (mut id, mut lease) = (String::new(), 0);
        for ms in (1_000..).take(limits::EVENTS_PER_ENTRY_MAX + 1) {
            id = format!("i{ms}");
            node.apply(&register(&id, spec(parts(80))));
            node.apply(&drain(&id, ms));
            node.apply(&grant_with_remove_after(&id, ms));
            lease = node.state.revision().get();
            node.apply(&lapse(&[(lease, lease)]));
        }
        node.apply_stamped(5_000, &Command::PassTime);
        let availability = node.state.instance(&key(&id)).unwrap().availability();
        assert_eq!(availability == Availability::Disabled, level == 4);
        assert_eq!(node.state.lease(LeaseId::new(lease)).is_none(), level == 4);
    }
}

#[test]
fn listings_skip_the_services_that_are_not_readable() {
    let names = (0..100).flat_map(|number| [format!("a{number}"), format!("z{number}")]);
    let names = names.chain(["web", "web-2"].map(String::from));
    let all = names.flat_map(|name| ["ads", "shop", "shop-2"].map(|namespace| service_key(namespace, &name)));
    let all: BTreeSet<ServiceKey> = all.collect();
    for patterns in [["shop/web", "none/*"], ["*/web", "shop/w*"], ["sh*/web*", "ads/z9*"]] {
        let (readable, mut lookups) = (ReadableServices::matching(patterns.map(|it| it.parse().unwrap())), 0);
        let next = |from: Bound<ServiceKey>| {
            lookups += 1;
            all.range::<ServiceKey, _>((from, Bound::Unbounded)).next().cloned()
        };
        let found: Vec<ServiceKey> = readable.select(next).collect();
        assert!(all.iter().filter(|key| readable.contains(key)).eq(&found), "{found:?}");
        assert!(lookups <= found.len() + 7, "{lookups} lookups for {patterns:?}");
    }
}

#[test]
fn due_changes_in_the_middle_of_the_burst_of_another_token_do_not_wait() {
    let mut node = Node::at_level(old_rules::TOKEN_SHARES);
    let mut others = Vec::new();
    for ms in 1_000..2_000 {
        let (id, token) = (format!("i{ms}"), if ms == 1_500 { OTHER } else { CARELESS });
        let lapsed = node.state.revision().get() + 1;
        send(&mut node, token, &grant_with_remove_after(&id, ms));
        send(&mut node, token, &register_with_lease(&format!("l{ms}"), lapsed));
        let since = node.state.lease(LeaseId::new(lapsed)).unwrap().changed_at();
        node.apply(&lapse(&[(lapsed, since.get())]));
        send(&mut node, token, &crate::samples::register_with_ttl(&id, 10_000));
        node.apply(&drain(&id, ms));
        others.extend((token == OTHER).then_some(LeaseId::new(lapsed)));
    }
    assert_eq!(snapshot_round_trip(&node.state), node.state);
    let expiry = |state: &State| state.lease(others[0]).and_then(|it| Some(it.lapsed()?.expires_at));
    let before = expiry(&node.state);
    node.apply_stamped(5_000, &Command::PassTime);
    let availability = |id: &str| node.state.instance(&key(id)).unwrap().availability();
    assert_eq!(
        ["i1499", "i1500"].map(availability),
        [Availability::Draining, Availability::Disabled]
    );
    assert_ne!(expiry(&node.state), before, "neither expired nor postponed by a guard");
}

#[test]
fn countless_cohorts_of_a_failed_team_protect_no_single_death_and_hide_no_partition() {
    let mut fleet = three_teams();
    for (number, ttl_ms) in (40..1_100).zip(100_000..) {
        add_with_ttl(&mut fleet, 4, "many", [number], ttl_ms);
    }
    fleet.lapse(200_000, 40..570);
    fleet.lapse(200_000, 570..1_100);
    fleet.lapse(220_000, [39]);
    fleet.lapse(240_000, [0, 1, 2, 20, 21, 22, 30]);
    assert_kept(&fleet, [0, 1, 2, 20, 21, 22, 30].into_iter().chain(40..1_100));
}
