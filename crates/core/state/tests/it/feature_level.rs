//! Feature levels: newer commands take effect after the raise, and older entries keep their old results.

use quorate_model::{
    Check, ClusterId, Endpoint, Endpoints, Epoch, FeatureLevel, GrpcProbe, InstancePatch, InstanceSpec, Leadership,
    Probe, SpecParts, Term, Tls, envelope::DecodeError, old_rules,
};
use quorate_state::{
    Command, CommandError, Effect, Outcome, Rejection, State,
    snapshot::{self, Decoder, Encoder, RaftMeta},
};

use crate::samples::{
    LEADERSHIP, Node, batch, bootstrap, clear_override, create_token, delete_role, disable_target, parts, position,
    register, revoke_token, set_enforcement, set_override, set_role, snapshot_round_trip, spec, spec_of, update,
};

const FIRST: FeatureLevel = FeatureLevel::new(1);

fn raise(by: Leadership, level: u8) -> Command {
    Command::RaiseFeatureLevel {
        by,
        level: FeatureLevel::new(level),
    }
}

fn raised(effect: Effect) -> Outcome {
    Outcome::FeatureLevelRaised { level: FIRST, effect }
}

#[test]
fn level_is_raised_once_and_never_lowered() {
    let mut node = Node::bootstrapped();
    assert_eq!(node.state.feature_level(), FeatureLevel::ZERO);
    let outcome = node.apply(&raise(LEADERSHIP, 1)).0;
    assert_eq!(outcome, raised(Effect::Changed));
    for level in [0, 1] {
        assert_eq!(
            node.apply_unchanged(&raise(LEADERSHIP, level)),
            raised(Effect::Unchanged)
        );
    }
}

#[test]
fn level_is_not_raised_for_a_leader_of_another_term() {
    let mut node = Node::bootstrapped();
    let earlier = Leadership {
        term: Term::new(2),
        ..LEADERSHIP
    };
    let outcome = Outcome::FeatureLevelRaised {
        level: FeatureLevel::ZERO,
        effect: Effect::Unchanged,
    };
    assert_eq!(node.apply_unchanged(&raise(earlier, 1)), outcome);
}

#[test]
fn instance_ids_with_a_colon_are_rejected_until_the_raise() {
    let with_colon = [
        register("10.0.0.1:80", spec_of(80, "", 0)),
        batch(
            None,
            vec![register("a", spec_of(80, "", 0)), register("b:1", spec_of(80, "", 0))],
        ),
        set_override(disable_target("c:1"), 0),
        clear_override(disable_target("c:1")),
    ];
    let mut node = Node::bootstrapped();
    for command in &with_colon {
        let outcome = node.apply_unchanged(command);
        assert!(
            matches!(outcome, Outcome::Rejected(Rejection::Invalid { .. })),
            "{outcome:?}"
        );
    }
    node.apply(&raise(LEADERSHIP, 1));
    for command in &with_colon {
        let outcome = node.apply(command).0;
        assert!(!matches!(outcome, Outcome::Rejected(_)), "{outcome:?}");
    }
}

#[test]
fn host_names_with_an_underscore_are_rejected_until_the_raise() {
    let endpoints = || {
        let endpoint = Endpoint {
            address: "shop_web_1".parse().unwrap(),
            port: 80_u16.try_into().unwrap(),
            protocol: None,
        };
        Endpoints::from(endpoint)
    };
    let named = spec(SpecParts::new(endpoints()));
    let moved = InstancePatch {
        endpoints: Some(endpoints()),
        ..InstancePatch::default()
    };
    let commands = [
        register("b", named.clone()),
        batch(None, vec![register("c", named)]),
        register("d", checked_as("shop_web_1")),
        update("a", None, moved),
    ];
    let mut node = Node::bootstrapped();
    node.apply(&register("a", spec_of(80, "", 0)));
    for command in &commands {
        let outcome = node.apply_unchanged(command);
        assert!(
            matches!(outcome, Outcome::Rejected(Rejection::Invalid { .. })),
            "{outcome:?}"
        );
    }
    node.apply(&raise(LEADERSHIP, 1));
    for command in &commands {
        let outcome = node.apply(command).0;
        assert!(!matches!(outcome, Outcome::Rejected(_)), "{outcome:?}");
    }
}

/// A spec with a check over TLS that expects a certificate for `server_name`.
fn checked_as(server_name: &str) -> InstanceSpec {
    let tls = Tls {
        server_name: Some(server_name.parse().expect("valid")),
        ..Tls::default()
    };
    let probe = GrpcProbe {
        tls: Some(tls),
        ..GrpcProbe::default()
    };
    let check = Check::new("alive".parse().expect("valid"), Probe::Grpc(probe));
    spec(SpecParts {
        checks: vec![check].try_into().expect("one check"),
        ..parts(80)
    })
}

#[test]
fn access_commands_are_rejected_until_the_raise() {
    let commands = [
        set_role("a", &["read */*"]),
        create_token(1, &["a"], 0),
        set_enforcement(true),
        revoke_token(1),
        delete_role("a"),
    ];
    let mut node = Node::at_level(FIRST);
    for command in &commands {
        let outcome = node.apply_unchanged(command);
        assert!(
            matches!(outcome, Outcome::Rejected(Rejection::Invalid { .. })),
            "{outcome:?}"
        );
    }
    assert_eq!(node.state.access().authorization(), None);
    node.apply(&raise(LEADERSHIP, old_rules::ACCESS.get()));
    for command in &commands {
        let outcome = node.apply(command).0;
        assert!(!matches!(outcome, Outcome::Rejected(_)), "{outcome:?}");
    }
}

#[test]
fn replayed_entries_keep_their_results() {
    let entries = [
        bootstrap(),
        register("a:1", spec_of(80, "", 0)),
        raise(LEADERSHIP, 1),
        register("b:1", spec_of(80, "", 0)),
    ];
    let mut state = State::new();
    for (index, command) in (1..).zip(&entries) {
        let bytes = command.encode().unwrap();
        state.apply_encoded(position(index), &bytes).unwrap();
    }
    let ids: Vec<_> = state
        .all_services()
        .flat_map(|service| {
            service
                .instances()
                .map(|instance| instance.key().id.to_string())
                .collect::<Vec<_>>()
        })
        .collect();
    assert_eq!(ids, ["b:1"]);
}

#[test]
fn snapshot_contains_the_level() {
    let node = Node::at_level(FIRST);
    assert_eq!(snapshot_round_trip(&node.state).feature_level(), FIRST);
}

#[test]
fn restored_cluster_keeps_the_level() {
    for level in [FeatureLevel::ZERO, FIRST] {
        let node = Node::at_level(level);
        let restored = node.state.into_restored(ClusterId::new(9), Epoch::new(2), 0);
        assert_eq!(restored.feature_level(), level);
    }
}

#[test]
fn command_with_an_unsupported_level_is_an_error() {
    let newer = FeatureLevel::new(FeatureLevel::NEWEST.get() + 1);
    let bytes = raise(LEADERSHIP, newer.get()).encode().unwrap();
    let expected = DecodeError::FeatureLevel(newer);
    assert_eq!(Command::decode(&bytes), Err(CommandError::Unreadable(expected.clone())));
    assert!(!Command::is_readable(&bytes));
    let mut state = Node::bootstrapped().state;
    assert_eq!(state.apply_encoded(position(2), &bytes), Err(expected));
}

#[test]
fn batch_with_trailing_bytes_is_not_readable() {
    use quorate_model::envelope::{HEADER_LEN, Kind, seal};

    let batch = Command::Batch {
        key: None,
        items: Vec::new(),
    };
    let payload: [u8; 3] = batch.encode().unwrap()[HEADER_LEN..].try_into().unwrap();
    assert!(Command::is_readable(&seal(Kind::Command, 1, &payload).unwrap()));
    assert!(!Command::is_readable(
        &seal(Kind::Command, 1, &(payload, 0_u8)).unwrap()
    ));
}

#[test]
fn snapshot_with_an_unsupported_level_is_rejected() {
    let newer = FeatureLevel::new(FeatureLevel::NEWEST.get() + 1);
    let state = Node::at_level(newer).state;
    let mut decoder = Decoder::new();
    let pushed = Encoder::new(&state, RaftMeta::default())
        .unwrap()
        .try_for_each(|chunk| decoder.push(&chunk));
    assert_eq!(
        pushed,
        Err(snapshot::Error::Unreadable(DecodeError::FeatureLevel(newer)))
    );
}

#[test]
fn longest_client_bound_is_recorded_from_level_5_on() {
    for (level, expected) in [(4, 15), (5, 70)] {
        let mut node = Node::at_level(FeatureLevel::new(level));
        for seconds in [40, 70, 45] {
            let command = Command::RecordUse(quorate_state::RecordedUse::ClientBound(seconds));
            node.apply(&Command::decode(&command.encode().unwrap()).unwrap());
        }
        assert_eq!(snapshot_round_trip(&node.state).client_bound().as_secs(), expected);
    }
}
