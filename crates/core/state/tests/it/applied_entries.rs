//! Authors, wall-clock times, and the descriptions of entries for an observer.

use quorate_model::{ClusterId, Epoch, LeaseId, Revision, envelope::HEADER_LEN, old_rules};
use quorate_state::{
    Authorization, Command, FanOut, Sender, State,
    applied_entry::{AppliedEntry, KeyChangeKind},
};

use crate::{
    keys::{acquire, grant_strict, put, write},
    samples::{self, Node, authorize_from, bearer, position, snapshot_round_trip},
};

/// Applies a command, and checks that the observation has no effect on the state.
fn observe(state: &mut State, sender: Option<Sender>, command: &Command) -> AppliedEntry {
    let (at, bytes) = (
        position(state.applied().get() + 1),
        authorize_from(state, command, sender),
    );
    let mut unobserved = state.clone();
    let (expected, changes, _) = unobserved.apply_with_changes(at, &bytes).expect("readable");
    let (outcome, _, entry) = state.apply_observed(at, &bytes).expect("readable");
    assert_eq!((outcome, &entry.changes, &*state), (expected, &changes, &unobserved));
    entry
}

#[test]
fn address_and_fan_out_have_fixed_bytes_that_limits_do_not_count() {
    let encode = |access| Command::PassTime.encode_authorized(access).expect("short");
    let access = |(rules, sender): (_, Option<u64>), (address, fan_out_max)| Authorization {
        rules,
        sender: sender.map(bearer),
        address,
        fan_out_max,
    };
    let rules = Some(Revision::new(9));
    let sender = Some(7);
    let (v4, v6, max) = ("10.0.0.3".parse().ok(), "2001:db8::1".parse().ok(), Some(FanOut(77)));
    let bytes = encode(access((rules, sender), (v4, None)));
    assert_eq!(bytes[HEADER_LEN..][..10], [1, 9, 1, 0, 7, 1, 10, 0, 0, 3]);
    let bytes = encode(access((rules, sender), (v4, max)));
    assert_eq!(bytes[HEADER_LEN..][..11], [1, 9, 1, 0, 7, 1, 10, 0, 0, 3, 77]);
    for counted in [(None, None), (rules, None), (None, sender), (rules, sender)] {
        for uncounted in [(v4, None), (v6, None), (None, max), (v6, max)] {
            let (with, without) = (access(counted, uncounted), access(counted, (None, None)));
            let bytes = encode(with.clone());
            assert_eq!(bytes.len() - with.uncounted_len(), encode(without).len());
            assert_eq!(Command::decode_authorized(&bytes), Ok((Command::PassTime, with)));
        }
    }
}

#[test]
fn wall_time_steps_back_only_if_it_is_clearly_ahead() {
    let mut state = Node::at_level(old_rules::TIMELINE).state;
    let steps = [9_000, 0, 4_000, 3_999].map(|ms| state.move_wall_time(ms));
    assert_eq!((steps, state.wall_ms()), ([None, None, None, Some(9_000)], Some(3_999)));
}

#[test]
fn wall_time_ignores_skew_across_snapshots_and_ends_with_a_restore() {
    let mut state = Node::at_level(old_rules::TIMELINE).state;
    assert_eq!(state.wall_ms(), None);
    state.move_wall_time(2_000);
    let mut loaded = snapshot_round_trip(&state);
    loaded.move_wall_time(1_000);
    assert_eq!(observe(&mut loaded, None, &Command::PassTime).wall_ms, Some(2_000));
    assert_eq!(
        loaded.into_restored(ClusterId::new(9), Epoch::new(9), 0).wall_ms(),
        None
    );
}

#[test]
fn entry_names_a_token_that_revokes_itself() {
    let state = &mut Node::at_level(old_rules::TIMELINE).state;
    observe(state, None, &samples::create_token(7, &["admin"], 0));
    let entry = observe(state, Some(bearer(7)), &samples::revoke_token(7));
    assert_eq!(
        (entry.token.map(|it| it.id.get()), entry.is_unchanged),
        (Some(7), false)
    );
    assert!(observe(state, None, &samples::revoke_token(7)).is_unchanged);
}

#[test]
fn entry_has_the_override_that_disables_an_instance() {
    let state = &mut Node::at_level(old_rules::TIMELINE).state;
    let set = observe(state, None, &samples::set_override(samples::disable_target("a"), 0));
    let current = set.overrides[0].after.clone().expect("it is set");
    let registered = observe(state, None, &samples::register_with_ttl("a", 10_000));
    assert_eq!(registered.disabling, [(samples::key("a"), current)]);
}

#[test]
fn entry_tells_a_lapsed_lock_from_other_changes_of_a_key() {
    let state = &mut Node::at_level(old_rules::TIMELINE).state;
    let id = observe(state, None, &grant_strict(1, 0)).revision.get();
    let commands = [
        write(put("a", "1")),
        write(put("a", "2")),
        write(acquire("a", LeaseId::new(id))),
        samples::lapse(&[(id, id)]),
    ];
    let changes = commands.map(|command| observe(state, None, &command).keys.remove(0));
    let expected = [
        (KeyChangeKind::Created, false),
        (KeyChangeKind::Changed, false),
        (KeyChangeKind::Touched, false),
        (KeyChangeKind::Touched, true),
    ];
    assert_eq!(changes.map(|it| (it.kind, it.is_lock_lost)), expected);
}
