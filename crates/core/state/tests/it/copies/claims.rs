//! The rules of feature level 4: claims of origins, demoted copies, and the minimum without copies.

use proptest::prelude::*;
use quorate_model::{
    Availability, ClusterId, Epoch, LogTime, Origin,
    claim::{ClaimAction, ClaimRequest, ClaimRole, DEMOTE_AFTER_MS},
    limits, old_rules,
};
use quorate_state::{Command, CopyWrite, CopyWriter, EntryPosition, Outcome, Rejection};

use super::{is_invalid, lapse_of, lease_of, resolved, step, write};
use crate::{
    changes::{all_instances, apply_changes},
    governance::set_minimum,
    samples::{
        Node, deregister, disable_target, lapse, parts, position, register, revive, set_availability, set_override,
        snapshot_round_trip, spec, web,
    },
};

fn request(process: u64, source: u64, action: ClaimAction) -> ClaimRequest {
    ClaimRequest::new(process, vec![source].try_into().expect("valid"), false, action)
}

fn claiming(request: &ClaimRequest) -> CopyWrite {
    CopyWrite {
        origin: Origin::new("old".parse().expect("valid"), false),
        namespace: web().namespace,
        changes: Vec::new(),
        written_at_ms: 1_000,
        writer: CopyWriter::Claiming(request.clone()),
    }
}

fn claim(node: &mut Node, process: u64, source: u64, action: ClaimAction) -> ClaimRole {
    let request = request(process, source, action);
    node.apply(&Command::WriteCopies(claiming(&request).into()));
    assert_eq!(snapshot_round_trip(&node.state), node.state);
    node.state.claim_status(&claiming(&request), &request).0.role
}

fn write_as(process: u64, port: u16) -> Command {
    let mut command = write("old", false, &[("old.a", port)]);
    if let Command::WriteCopies(write) = &mut command {
        write.writer = CopyWriter::Process(process);
    }
    command
}

fn lapse_claim(node: &mut Node) {
    let empty = node.state.leases_after(None).filter(|it| it.instance_count() == 0);
    let leases: Vec<_> = empty.map(|it| (it.lease().id.get(), it.changed_at().get())).collect();
    node.apply(&lapse(&leases));
}

/// A local instance, and a copy that the process 1 has written from the source 7.
fn mirrored() -> Node {
    let mut node = Node::at_level(old_rules::CLAIMS);
    node.apply(&register("a", spec(parts(80))));
    assert_eq!(claim(&mut node, 1, 7, ClaimAction::Take), ClaimRole::Holder);
    node.apply(&write_as(1, 80));
    node
}

#[test]
fn copy_that_stays_suspect_is_idle_while_the_service_has_its_minimum() {
    let mut node = mirrored();
    lapse_of(&mut node, "old.a");
    assert_eq!(node.state.next_due(), Some(LogTime::from_ms(DEMOTE_AFTER_MS)));
    node.apply_stamped(DEMOTE_AFTER_MS - 1, &Command::PassTime);
    assert_eq!(resolved(&node), ["a", "old.a"]);
    node.apply_stamped(DEMOTE_AFTER_MS, &Command::PassTime);
    assert_eq!(resolved(&node), ["a"]);
    for (command, expected) in [
        (set_minimum("web", 2), "a old.a"),
        (set_minimum("web", 0), "a"),
        (deregister("a", None), "old.a"),
        (write("east", true, &[("east.a", 80)]), "east.a"),
        (revive(&lease_of(&node.state, "old.a")), "old.a"),
    ] {
        node.apply(&command);
        assert_eq!(resolved(&node).join(" "), expected, "{command:?}");
        assert_eq!(snapshot_round_trip(&node.state), node.state);
    }
}

#[test]
fn suspect_copies_keep_their_traffic_on_request_and_for_a_mirror_without_claims() {
    let mut keeping = request(2, 7, ClaimAction::Take);
    keeping.keeps_suspect = true;
    for command in [
        Command::WriteCopies(claiming(&keeping).into()),
        write("old", false, &[]),
    ] {
        let mut node = mirrored();
        lapse_claim(&mut node);
        node.apply(&command);
        lapse_of(&mut node, "old.a");
        node.apply_stamped(DEMOTE_AFTER_MS, &Command::PassTime);
        assert_eq!(resolved(&node), ["a", "old.a"]);
    }
}

#[test]
fn replaced_process_cannot_change_remove_or_restore_a_copy() {
    let mut node = mirrored();
    assert_eq!(claim(&mut node, 2, 7, ClaimAction::Wait), ClaimRole::Spare);
    lapse_claim(&mut node);
    assert_eq!(claim(&mut node, 2, 7, ClaimAction::Wait), ClaimRole::Holder);
    let reason = "another process has taken over the origin old".to_owned();
    let fenced = Outcome::Rejected(Rejection::Invalid { reason });
    for port in [81, 0] {
        assert_eq!(node.apply_unchanged(&write_as(1, port)), fenced);
    }
    node.apply(&write_as(2, 0));
    assert_eq!(claim(&mut node, 2, 7, ClaimAction::Release), ClaimRole::Released);
    assert_eq!(claim(&mut node, 1, 7, ClaimAction::Keep), ClaimRole::Spare);
    assert_eq!(node.apply_unchanged(&write_as(1, 80)), fenced);
    assert_eq!(claim(&mut node, 3, 7, ClaimAction::Wait), ClaimRole::Holder);

    lapse_claim(&mut node);
    node.apply_stamped(limits::COPY_REMOVE_AFTER_MS, &Command::PassTime);
    assert_eq!(claim(&mut node, 3, 7, ClaimAction::Observe), ClaimRole::Vacant);
    assert_eq!(node.state.lease_count(), 0);
}

#[test]
fn other_source_is_refused_until_the_copies_are_suspect() {
    let mut node = mirrored();
    assert_eq!(claim(&mut node, 2, 8, ClaimAction::Take), ClaimRole::Refused);
    lapse_claim(&mut node);
    assert_eq!(claim(&mut node, 2, 8, ClaimAction::Take), ClaimRole::Refused);
    lapse_of(&mut node, "old.a");
    assert_eq!(claim(&mut node, 2, 8, ClaimAction::Observe), ClaimRole::Refused);
    assert_eq!(claim(&mut node, 2, 7, ClaimAction::Observe), ClaimRole::Spare);
    assert_eq!(claim(&mut node, 2, 8, ClaimAction::Take), ClaimRole::Holder);
}

#[test]
fn claim_from_a_backup_delays_no_process_with_its_source() {
    let state = mirrored().state.into_restored(ClusterId::new(9), Epoch::new(9), 0);
    let request = request(2, 7, ClaimAction::Keep);
    assert_eq!(
        state.claim_status(&claiming(&request), &request).0.role,
        ClaimRole::Vacant
    );
}

#[test]
fn claims_need_level_4() {
    for command in [
        write_as(1, 80),
        Command::WriteCopies(claiming(&request(1, 7, ClaimAction::Take)).into()),
    ] {
        assert!(is_invalid(
            &Node::at_level(old_rules::MIRRORS).apply_unchanged(&command)
        ));
    }
}

#[test]
fn no_copy_counts_for_a_drain_from_level_4_on() {
    for command in [
        set_availability("a", Availability::Draining, None),
        set_override(disable_target("a"), 0),
    ] {
        let [mut old, mut new] = [old_rules::MIRRORS, old_rules::CLAIMS].map(|level| {
            let mut node = Node::at_level(level);
            node.apply(&register("a", spec(parts(80))));
            node.apply(&write("old", false, &[("old.a", 80)]));
            node.apply(&set_minimum("web", 1));
            node
        });
        old.apply(&command);
        assert_eq!(resolved(&old), ["old.a"]);
        let outcome = new.apply_unchanged(&command);
        assert!(
            matches!(outcome, Outcome::Rejected(Rejection::BelowMinimum { .. })),
            "{outcome:?}"
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn watchers_and_snapshots_follow_every_demotion(steps in prop::collection::vec((0..18_u8, 1..3_usize, 0..2_u8), 100)) {
        let mut state = mirrored().state;
        let mut watched = all_instances(&state);
        for (index, kind) in (10..).zip(steps) {
            let at = EntryPosition { time: LogTime::from_ms(index * 5_000), ..position(index) };
            let command = match kind.0 {
                ..13 => step(&state, kind),
                13 | 14 => set_minimum("web", 3 * u32::from(kind.2)),
                15 => revive(&lease_of(&state, "old.a")),
                _ => Command::PassTime,
            };
            apply_changes(&mut watched, &state.apply_with_changes(at, &command.encode().unwrap()).unwrap().1);
            prop_assert_eq!(&watched, &all_instances(&state));
        }
        prop_assert_eq!(state.hash(), state.recomputed_hash());
        prop_assert_eq!(&snapshot_round_trip(&state), &state);
    }
}
