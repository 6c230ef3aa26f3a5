//! Snapshots: their contents, their chunks, and the rejection of invalid ones.

use bytes::Bytes;
use quorate_model::{
    InstanceKey, InstanceSpec, Lifetime, Metadata, SpecParts, Tags, Term,
    limits::{INSTANCE_LEN_MAX, SNAPSHOT_CHUNK_LEN_MAX},
};
use quorate_state::{
    Command, Mutation, MutationOutcome, Outcome, State, Takeover,
    snapshot::{Decoder, Encoder, Error, Header, LastLog, MEMBERSHIP_LEN_MAX, RaftMeta},
};

use crate::samples::{Node, allocate, parts, register, spec, spec_of};

fn encode(state: &State) -> Vec<Bytes> {
    Encoder::new(state, RaftMeta::default())
        .expect("no membership")
        .collect()
}

fn decode<'a>(chunks: impl IntoIterator<Item = &'a Bytes>) -> Result<(Header, State), Error> {
    let mut decoder = Decoder::new();
    chunks.into_iter().try_for_each(|chunk| decoder.push(chunk))?;
    decoder.finish()
}

/// A spec that reaches its size limit, except for a few bytes.
fn longest_spec() -> InstanceSpec {
    let parts = SpecParts {
        metadata: Metadata::parse([("k", "v".repeat(8_000))]).expect("short enough"),
        tags: Tags::parse((0..31).map(|number| format!("{number:0256}"))).expect("short enough"),
        ..parts(80)
    };
    let spec = spec(parts);
    assert!(spec.encoded_len() > INSTANCE_LEN_MAX - 512, "{}", spec.encoded_len());
    spec
}

/// A state with several chunks.
fn large() -> Node {
    let mut node = Node::bootstrapped();
    node.apply(&allocate(7));
    node.apply(&allocate(8));
    for number in 0..3_000 {
        node.apply(&register(&format!("i{number}"), spec_of(80, "pod", 1)));
    }
    node
}

#[test]
fn empty_state_round_trips() {
    for state in [State::new(), Node::bootstrapped().state] {
        assert_eq!(decode(&encode(&state)).unwrap().1, state);
    }
}

#[test]
fn header_describes_the_snapshot() {
    let node = large();
    let raft = RaftMeta {
        last_log: Some(LastLog {
            term: Term::new(3),
            member_id: 1,
            index: node.state.applied(),
        }),
        membership: vec![1, 2, 3],
    };
    let mut encoder = Encoder::new(&node.state, raft.clone()).unwrap();
    let expected = Header {
        cluster: node.state.cluster(),
        applied: node.state.applied(),
        hash: node.state.hash(),
        object_count: 3_003,
        instance_count: 3_000,
        raft,
    };
    assert_eq!(*encoder.header(), expected);

    let mut decoder = Decoder::new();
    assert_eq!(decoder.header(), None);
    decoder.push(&encoder.next().unwrap()).unwrap();
    assert_eq!(decoder.header(), Some(&expected));
    for chunk in encoder {
        assert!(!decoder.is_done());
        decoder.push(&chunk).unwrap();
    }
    assert!(decoder.is_done());
    assert_eq!(decoder.finish().unwrap(), (expected, node.state));
}

#[test]
fn chunks_are_filled_up_to_64_kib() {
    let chunks = encode(&large().state);
    assert!(chunks.len() > 4);
    assert!(chunks.iter().all(|chunk| chunk.len() <= SNAPSHOT_CHUNK_LEN_MAX));
    let full = &chunks[1..chunks.len() - 2];
    assert!(full.iter().all(|chunk| chunk.len() > SNAPSHOT_CHUNK_LEN_MAX - 200));
}

#[test]
fn instances_of_maximum_size_fit() {
    let name = "n".repeat(128);
    let mut node = Node::bootstrapped();
    for number in 0..9 {
        let (outcome, _) = node.apply(&Command::Mutate(Mutation::Register {
            key: InstanceKey {
                namespace: name.parse().unwrap(),
                service: name.parse().unwrap(),
                id: format!("{number:0128}").parse().unwrap(),
            },
            spec: longest_spec(),
            takeover: Takeover::Forbidden,
            lifetime: Lifetime::Persistent,
            registered_at_ms: u64::MAX,
        }));
        assert!(
            matches!(outcome, Outcome::Mutated(MutationOutcome::Registered { .. })),
            "{outcome:?}"
        );
    }
    let chunks = encode(&node.state);
    assert!(chunks.iter().all(|chunk| chunk.len() <= SNAPSHOT_CHUNK_LEN_MAX));
    assert_eq!(decode(&chunks).unwrap().1, node.state);
}

#[test]
fn encoded_len_of_a_spec_is_an_upper_bound() {
    for spec in [spec_of(80, "", 0), spec_of(65_535, "pod", u64::MAX), longest_spec()] {
        let counted = spec.encoded_len();
        let command = register("a", spec);
        // The envelope, the variant, the key and the other fields of the command.
        let around = quorate_model::envelope::HEADER_LEN + 1 + 14 + 12;
        assert!(command.encode().unwrap().len() <= counted + around);
    }
}

#[test]
fn state_can_change_while_it_is_encoded() {
    let mut node = large();
    let before = node.state.clone();
    let mut encoder = Encoder::new(&node.state, RaftMeta::default()).unwrap();
    let first = encoder.next();
    node.apply(&register("late", spec_of(80, "", 0)));
    let chunks: Vec<Bytes> = first.into_iter().chain(encoder).collect();
    assert_eq!(decode(&chunks).unwrap().1, before);
}

#[test]
fn missing_repeated_and_swapped_chunks_are_rejected() {
    let chunks = encode(&large().state);
    for index in 0..chunks.len() {
        let mut missing = chunks.clone();
        missing.remove(index);
        assert!(decode(&missing).is_err(), "without chunk {index}");

        let mut repeated = chunks.clone();
        repeated.insert(index, chunks[index].clone());
        assert!(decode(&repeated).is_err(), "chunk {index} twice");

        let mut swapped = chunks.clone();
        swapped.swap(index, (index + 1) % chunks.len());
        assert!(decode(&swapped).is_err(), "chunk {index} swapped with the next");
    }
}

#[test]
fn decoder_accepts_no_chunk_after_the_end_or_an_error() {
    let chunks = encode(&Node::bootstrapped().state);
    let mut done = Decoder::new();
    for chunk in &chunks {
        done.push(chunk).unwrap();
    }
    assert_eq!(done.push(&chunks[0]), Err(Error::AfterEnd));

    let mut failed = Decoder::new();
    assert!(failed.push(&chunks[1]).is_err());
    assert_eq!(failed.push(&chunks[0]), Err(Error::AfterEnd));
    assert_eq!(failed.finish(), Err(Error::Unfinished));

    let mut flooded = Decoder::new();
    let long = vec![0; SNAPSHOT_CHUNK_LEN_MAX + 1];
    assert_eq!(flooded.push(&long), Err(Error::ChunkTooLong(long.len())));
}

#[test]
fn membership_over_the_limit_is_rejected() {
    let raft = |len| RaftMeta {
        last_log: None,
        membership: vec![7; len],
    };
    let mut encoder = Encoder::new(&State::new(), raft(MEMBERSHIP_LEN_MAX)).unwrap();
    assert!(encoder.next().unwrap().len() <= SNAPSHOT_CHUNK_LEN_MAX);
    let rejected = Encoder::new(&State::new(), raft(MEMBERSHIP_LEN_MAX + 1)).unwrap_err();
    assert_eq!(rejected, Error::MembershipTooLong(MEMBERSHIP_LEN_MAX + 1));
}
