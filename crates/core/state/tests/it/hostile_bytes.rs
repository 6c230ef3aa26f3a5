//! Invalid and hostile bytes: they are rejected or return an error, and never cause a panic.

use proptest::{collection, prelude::*};
use quorate_model::{
    FeatureLevel, LeaseId, LogIndex,
    envelope::{self, HEADER_LEN, Kind},
    old_rules,
};
use quorate_state::{
    Command, CommandError, Outcome, Rejection, State,
    snapshot::{Decoder, Encoder, Error, RaftMeta},
};
use serde::{Serialize, Serializer, ser::SerializeTuple as _};

use crate::{
    arbitrary::{authorization, steps},
    keys::{self, arbitrary::command_of_any_kind as command},
    naive::Naive,
    samples::{
        LEADERSHIP, Node, create_token, disable_target, grant, lapse, position, raise_guard, register,
        register_with_lease, register_with_ttl, revive, set_enforcement, set_override, set_role, spec_of, web_scope,
    },
};

/// Bytes that serialize as they are, without a length, so that any payload can be put into an envelope.
struct Raw<'a>(&'a [u8]);

impl Serialize for Raw<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut tuple = serializer.serialize_tuple(self.0.len())?;
        for byte in self.0 {
            tuple.serialize_element(byte)?;
        }
        tuple.end()
    }
}

fn sealed(kind: Kind, payload: &[u8]) -> Vec<u8> {
    envelope::seal(kind, 1, &Raw(payload)).expect("short")
}

/// Replaces some bytes in the payload of a valid envelope, and computes the checksum again.
fn damaged(kind: Kind, valid: &[u8], damage: &[(prop::sample::Index, u8)]) -> Vec<u8> {
    let schema = envelope::open(kind, valid).expect("valid").schema();
    let mut payload = valid[HEADER_LEN..].to_vec();
    for (byte_index, byte) in damage {
        let byte_index = byte_index.index(payload.len());
        payload[byte_index] = *byte;
    }
    envelope::seal(kind, schema, &Raw(&payload)).expect("short")
}

fn damage() -> impl Strategy<Value = Vec<(prop::sample::Index, u8)>> {
    collection::vec(any::<(prop::sample::Index, u8)>(), 1..4)
}

/// Applies the bytes on two members, which must have the same result.
fn apply_on_two(bytes: &[u8]) {
    let mut nodes = [(), ()].map(|()| Node::at_level(FeatureLevel::NEWEST));
    let results = nodes.each_mut().map(|node| {
        node.apply(&register("a", spec_of(80, "", 0)));
        node.apply(&grant("pod", 1));
        node.apply(&set_override(disable_target("a"), 1));
        node.apply(&register_with_ttl("b", 10_000));
        node.apply(&lapse(&[(5, 5)]));
        node.apply(&raise_guard(web_scope(), 1));
        node.apply(&set_role("a", &["read */*"]));
        node.apply(&create_token(1, &["a"], 0));
        node.apply(&keys::grant_strict(2, 0));
        node.apply(&keys::write(keys::acquire("a", LeaseId::new(10))));
        node.apply(&keys::write(keys::put("b", "1")));
        node.state.apply_encoded(position(13), bytes)
    });
    assert_eq!(results[0], results[1]);
    assert_eq!(nodes[0].state, nodes[1].state);
    assert_eq!(nodes[0].state.hash(), nodes[0].state.recomputed_hash());
}

proptest! {
    #[test]
    fn damaged_commands_have_the_same_result_on_all_members(
        command in command(),
        authorization in authorization(),
        damage in damage(),
    ) {
        let bytes = command.encode_authorized(authorization);
        apply_on_two(&damaged(Kind::Command, &bytes.unwrap(), &damage));
    }

    #[test]
    fn damaged_snapshots_are_rejected(
        steps in steps(),
        victim in any::<prop::sample::Index>(),
        damage in damage(),
    ) {
        let (mut state, mut naive) = (State::new(), Naive::default());
        for (index, step) in (1..).zip(&steps) {
            let command = step.resolve(&naive);
            naive.apply(index, step.stamp_ms(), &command);
            state.apply(step.at(index), &command);
        }
        let chunks: Vec<_> = Encoder::new(&state, RaftMeta::default()).unwrap().collect();
        let victim = victim.index(chunks.len());
        let kind = match victim {
            0 => Kind::SnapshotHeader,
            last if last == chunks.len() - 1 => Kind::SnapshotTrailer,
            _ => Kind::SnapshotChunk,
        };
        let bytes = damaged(kind, &chunks[victim], &damage);
        let unchanged = bytes == chunks[victim];

        let mut decoder = Decoder::new();
        let pushed = (0..).zip(&chunks).try_for_each(|(index, chunk)| {
            decoder.push(if index == victim { &bytes } else { chunk })
        });
        prop_assert_eq!(pushed.is_ok(), unchanged);
        prop_assert_eq!(decoder.finish().is_ok(), unchanged);
    }
}

#[test]
fn invalid_value_is_rejected_and_the_entry_is_applied() {
    let bytes = register("a", spec_of(80, "", 0)).encode().unwrap();
    let port = [4, 0, 10, 0, 0, 1, 80];
    let mut payload = bytes[HEADER_LEN..].to_vec();
    let byte_index = payload
        .windows(6)
        .position(|window| window == [0, 10, 0, 0, 1, 80])
        .unwrap()
        + port.len()
        - 2;
    payload[byte_index] = 0;
    let bytes = sealed(Kind::Command, &payload);

    assert!(matches!(Command::decode(&bytes), Err(CommandError::Invalid(_))));
    let mut node = Node::bootstrapped();
    let (outcome, events) = node.state.apply_encoded(position(2), &bytes).unwrap();
    let reason = "invalid port: 0 is not one of 1–65535".to_owned();
    assert_eq!(outcome, Outcome::Rejected(Rejection::Invalid { reason }));
    assert_eq!(events, vec![]);
    assert_eq!(node.state.applied(), LogIndex::new(2));
}

#[test]
fn entries_of_a_newer_version_are_errors() {
    let bytes = register("a", spec_of(80, "", 0)).encode().unwrap();
    let mut newer = bytes[HEADER_LEN..].to_vec();
    newer[0] = 200;
    let unknown_command = sealed(Kind::Command, &newer);
    let unknown_schema = envelope::seal(Kind::Command, 5, &Raw(&bytes[HEADER_LEN..])).unwrap();
    let longer = sealed(Kind::Command, &[&bytes[HEADER_LEN..], &[0]].concat());
    for bytes in [unknown_command, unknown_schema, longer] {
        let mut node = Node::bootstrapped();
        let before = node.state.clone();
        assert!(node.state.apply_encoded(position(2), &bytes).is_err());
        assert_eq!(node.state, before);
    }
}

#[test]
fn snapshot_with_a_wrong_state_hash_is_rejected() {
    let encode = |port| {
        let mut node = Node::bootstrapped();
        node.apply(&register("a", spec_of(port, "", 0)));
        let encoder = Encoder::new(&node.state, RaftMeta::default()).unwrap();
        (node.state.hash(), encoder.collect::<Vec<_>>())
    };
    let ((expected, one), (found, other)) = (encode(80), encode(81));

    let summed = [&*one[0], &*other[1]].concat();
    let checksum = xxhash_rust::xxh3::xxh3_128(&summed).to_le_bytes();
    // The number of chunks is 1, then follow the marker of a 128-bit number and the checksum.
    let trailer = sealed(Kind::SnapshotTrailer, &[&[1, 254], checksum.as_slice()].concat());

    let mut decoder = Decoder::new();
    decoder.push(&one[0]).unwrap();
    decoder.push(&other[1]).unwrap();
    assert_eq!(decoder.push(&trailer), Err(Error::Hash { expected, found }));
}

/// A snapshot of `state` with changed objects and a matching trailer.
fn with_objects(state: &State, change: impl FnOnce(&mut Vec<u8>)) -> Vec<Vec<u8>> {
    let chunks: Vec<_> = Encoder::new(state, RaftMeta::default())
        .expect("no membership")
        .collect();
    let [header, objects, _] = chunks.as_slice() else {
        panic!("expected one chunk of objects, found {}", chunks.len());
    };
    let mut payload = objects[HEADER_LEN..].to_vec();
    change(&mut payload);
    let objects = sealed(Kind::SnapshotChunk, &payload);
    let summed = [header, objects.as_slice()].concat();
    let checksum = xxhash_rust::xxh3::xxh3_128(&summed).to_le_bytes();
    let trailer = sealed(Kind::SnapshotTrailer, &[&[1, 254], checksum.as_slice()].concat());
    vec![header.to_vec(), objects, trailer]
}

fn decoded(chunks: &[Vec<u8>]) -> Result<State, Error> {
    let mut decoder = Decoder::new();
    chunks.iter().try_for_each(|chunk| decoder.push(chunk))?;
    Ok(decoder.finish()?.1)
}

/// The position of `needle`, which must occur exactly once.
fn index_of(needle: &[u8], bytes: &[u8]) -> usize {
    let indexes = bytes.windows(needle.len()).enumerate();
    let indexes: Vec<_> = indexes
        .filter(|(_, window)| *window == needle)
        .map(|(byte_index, _)| byte_index)
        .collect();
    assert_eq!(indexes.len(), 1, "{needle:?} in {bytes:?}");
    indexes[0]
}

#[test]
fn snapshot_with_inconsistent_objects_is_rejected() {
    let mut node = Node::bootstrapped();
    node.apply_stamped(100, &grant("pod", 1));
    node.apply(&register_with_lease("a", 2));
    node.apply(&lapse(&[(2, 2)]));
    node.apply(&raise_guard(web_scope(), 50));
    assert_eq!(decoded(&with_objects(&node.state, |_| {})), Ok(node.state.clone()));

    // The guard comes before its leased instance. This is the guard of a service, up to the name.
    let guard = [
        10, 0, 7, b'd', b'e', b'f', b'a', b'u', b'l', b't', 3, b'w', b'e', b'b', 0,
    ];
    let guard_after_the_instance = with_objects(&node.state, |objects| {
        let guard = index_of(&guard, objects);
        let instance = index_of(&[8, 7, b'd', b'e', b'f', b'a', b'u', b'l', b't'], objects);
        objects[guard..].rotate_left(instance - guard);
    });
    let contradiction = Error::Contradiction("an object exists twice, or comes before one that it refers to");
    assert_eq!(decoded(&guard_after_the_instance), Err(contradiction.clone()));

    // End of the lease: not owned by a registration, last changed at revision 4, lapsed at that revision, at 100 ms.
    let lease = [0, 4, 1, 4, 100];
    // End of the instance: its lease and the same lapse.
    let instance = [1, 2, 1, 4, 100];
    for (needle, offset) in [(lease, 1), (lease, 3), (instance, 1), (instance, 3)] {
        let chunks = with_objects(&node.state, |objects| {
            let byte_index = index_of(&needle, objects);
            objects[byte_index + offset] = 3;
        });
        assert_eq!(decoded(&chunks), Err(contradiction.clone()), "{needle:?} at {offset}");
    }
}

#[test]
fn snapshot_with_inconsistent_access_is_rejected() {
    let mut node = Node::at_level(old_rules::ACCESS);
    node.apply(&set_role("admio", &["read */*"]));
    node.apply(&create_token(1, &["admio"], 0));
    node.apply(&set_enforcement(true));
    assert_eq!(decoded(&with_objects(&node.state, |_| {})), Ok(node.state.clone()));

    // The beginnings of the objects: level 2, enforced since revision 4, and the role.
    let (level, enforcement, role) = ([14, 2], [15, 1, 4], *b"\x10\x05admio");
    let contradiction = Error::Contradiction("an object exists twice, or comes before one that it refers to");
    for (case, needle, replacement) in [
        ("a level without access control", &level[..], &[14, 1][..]),
        ("an enforcement at a later revision", &enforcement, &[15, 1, 5]),
        ("an enforcement with the default value", &enforcement, &[15, 0, 0]),
        ("a token with a missing role", &role, b"\x10\x05admix"),
        ("a role with the name of the built-in one", &role, b"\x10\x05admin"),
    ] {
        let chunks = with_objects(&node.state, |objects| {
            let start = index_of(needle, objects);
            objects[start..start + needle.len()].copy_from_slice(replacement);
        });
        assert_eq!(decoded(&chunks), Err(contradiction.clone()), "{case}");
    }
}

#[test]
fn snapshot_with_an_unguarded_lease_below_its_level_or_with_a_recent_lapse_is_rejected() {
    let mut node = Node::at_level(old_rules::UNGUARDED_LEASES);
    node.apply(&crate::samples::grant_unguarded("pod"));
    node.apply_stamped(100, &lapse(&[(2, 2)]));
    assert_eq!(decoded(&with_objects(&node.state, |_| {})), Ok(node.state.clone()));

    let contradiction = Error::Contradiction("an object exists twice, or comes before one that it refers to");
    // The level; and the lapse at revision 3 and 100 ms, which was never recent.
    for (needle, replacement) in [(&[14, 3][..], &[14, 2][..]), (&[1, 3, 100, 0], &[1, 3, 100, 200])] {
        let chunks = with_objects(&node.state, |objects| {
            let start = index_of(needle, objects);
            objects[start..start + needle.len()].copy_from_slice(replacement);
        });
        assert_eq!(decoded(&chunks), Err(contradiction.clone()), "{needle:?}");
    }
}

#[test]
fn snapshot_with_inconsistent_keys_is_rejected() {
    let mut node = Node::at_level(old_rules::KEYS);
    node.apply(&keys::grant_strict(1, 77));
    node.apply(&keys::write(keys::acquire("x", LeaseId::new(2))));
    node.apply(&keys::write(keys::put("y", "1")));
    assert_eq!(decoded(&with_objects(&node.state, |_| {})), Ok(node.state.clone()));

    // The end of the lease; the holder of `x`; and the name of `y`, which is the latest version since revision 4.
    let (lease, holder, version) = ([77, 0, 0], [1, 2, 3, 1], [1, b'y', 0, 4, 4]);
    let contradiction = Error::Contradiction("an object exists twice, or comes before one that it refers to");
    for (case, needle, replacement) in [
        ("a level without keys", &[14, 3][..], &[14, 2][..]),
        ("a key of a lease that has ended", &lease, &[77, 0, 1]),
        ("a key of a missing lease", &holder, &[1, 1, 3, 1]),
        ("a key that exists twice", &version, &[1, b'x', 0, 4, 4]),
        ("a version of a later revision", &version, &[1, b'y', 0, 4, 5]),
    ] {
        let chunks = with_objects(&node.state, |objects| {
            let start = index_of(needle, objects);
            objects[start..start + needle.len()].copy_from_slice(replacement);
        });
        assert_eq!(decoded(&chunks), Err(contradiction.clone()), "{case}");
    }
}

#[test]
fn lease_commands_round_trip_and_reject_invalid_leaders() {
    for command in [lapse(&[(2, 2)]), revive(&[(u64::MAX, 0)])] {
        let bytes = command.encode().unwrap();
        assert_eq!(Command::decode(&bytes), Ok(command));
        // No member has the id 0.
        let mut payload = bytes[HEADER_LEN..].to_vec();
        let term = u8::try_from(LEADERSHIP.term.get()).unwrap();
        let byte_index = index_of(&[term, 1], &payload[..3]);
        payload[byte_index + 1] = 0;
        let hostile = sealed(Kind::Command, &payload);
        assert!(matches!(Command::decode(&hostile), Err(CommandError::Invalid(_))));
    }
}
