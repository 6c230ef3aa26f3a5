//! Log entries of the released feature levels keep their results.
//!
//! The golden file has histories that version 0.4.0 applied. If the test fails, this version would diverge from a member
//! of that release. Do not update the file: let the change depend on a newer level.
//!
//! A history begins with `# NAME`, and ends with the digest of its snapshot and an empty line. Each line between has an
//! entry: its log time, its term, its bytes, and the digest of its outcome and of the state hash after it.

use std::collections::BTreeSet;

use quorate_model::{FeatureLevel, LogTime, Term};
use quorate_state::{
    Command, State,
    snapshot::{Encoder, RaftMeta},
};
use xxhash_rust::xxh3::xxh3_64;

use crate::samples::{LEADERSHIP, Node, position, snapshot_round_trip};

const HISTORIES: &str = include_str!("../golden/entries_up_to_level_4.txt");

#[test]
fn entries_of_released_levels_keep_their_outcomes_hashes_and_snapshots() {
    let states = HISTORIES.split("\n\n").map(replay);
    let levels: BTreeSet<u8> = states.map(|state| state.feature_level().get()).collect();
    assert_eq!(levels, (0..=4).collect());
}

#[test]
fn raise_from_a_released_level_has_the_same_result_after_a_snapshot() {
    let raise = Command::RaiseFeatureLevel {
        by: LEADERSHIP,
        level: FeatureLevel::NEWEST,
    };
    for history in HISTORIES.split("\n\n") {
        let name = history.lines().next();
        let mut node = Node { state: replay(history) };
        let mut restored = Node {
            state: snapshot_round_trip(&node.state),
        };
        assert_eq!(restored.apply(&raise), node.apply(&raise), "{name:?}");
        assert_eq!(restored.state, node.state, "{name:?}");
        assert_eq!(snapshot_round_trip(&node.state), node.state, "{name:?}");
    }
}

/// Applies a history, and compares its digests.
fn replay(history: &str) -> State {
    let mut lines = history.lines();
    let name = lines.next().expect("a history has a name");
    let snapshot_digest = lines.next_back().expect("a history has a snapshot");
    let mut state = State::new();
    for (index, line) in (1..).zip(lines) {
        let [time_ms, term, entry, expected] = line.split(' ').collect::<Vec<_>>()[..] else {
            panic!("{name}: entry {index} does not have four fields");
        };
        let mut at = position(index);
        at.time = LogTime::from_ms(time_ms.parse().expect("a number"));
        at.leadership.term = Term::new(term.parse().expect("a number"));
        let bytes = from_hex(entry);
        let (outcome, _) = state.apply_encoded(at, &bytes).expect("a released entry is readable");
        let mut result = outcome.encode().expect("an outcome is short").to_vec();
        result.extend(state.hash().to_string().bytes());
        let level = state.feature_level();
        assert_eq!(
            digest(&result),
            expected,
            "{name}: entry {index} at level {level} has {outcome:?}"
        );
        // Members also have to write the same bytes for the command.
        if let Ok((command, authorization)) = Command::decode_authorized(&bytes) {
            let encoded = command.encode_authorized(authorization).expect("it was encoded before");
            assert_eq!(encoded, bytes, "{name}: entry {index}, {command:?}");
        }
    }
    let chunks = Encoder::new(&state, RaftMeta::default()).expect("no membership");
    let snapshot: Vec<u8> = chunks.flatten().collect();
    assert_eq!(digest(&snapshot), snapshot_digest, "{name}: the snapshot");
    state
}

fn digest(bytes: &[u8]) -> String {
    format!("{:016x}", xxh3_64(bytes))
}

fn from_hex(text: &str) -> Vec<u8> {
    let byte = |start| u8::from_str_radix(&text[start..start + 2], 16).expect("two hex digits");
    (0..text.len()).step_by(2).map(byte).collect()
}
