//! Fuzz tests of all decoders in this crate.

use proptest::{prelude::*, sample::Index};
use quorate_fuzz::{Fuzz, fix_envelope};
use quorate_model::envelope::Kind;
use quorate_state::{
    Command, Outcome, State,
    snapshot::{Decoder, Encoder, RaftMeta},
};

use crate::{
    arbitrary::{authorization, steps},
    keys::{self, arbitrary::command_of_any_kind as command},
    naive::Naive,
    samples::{Node, grant, register, spec_of},
};

fn chunks(state: &State) -> Vec<Vec<u8>> {
    let encoder = Encoder::new(state, RaftMeta::default()).expect("small enough");
    encoder.map(|chunk| chunk.to_vec()).collect()
}

/// States, each with the outcomes of the commands that led to it.
fn states() -> impl Strategy<Value = (State, Vec<Outcome>)> {
    let of_catalog = steps().prop_map(|steps| {
        let (mut state, mut naive, mut outcomes) = (State::new(), Naive::default(), Vec::new());
        for (index, step) in (1..).zip(&steps) {
            let command = step.resolve(&naive);
            naive.apply(index, step.stamp_ms(), &command);
            outcomes.push(state.apply(step.at(index), &command).0);
        }
        (state, outcomes)
    });
    prop_oneof![2 => of_catalog, 1 => keys::properties::states(), 1 => keys::consul::model::states()]
}

#[test]
fn command_decoder_never_panics_and_round_trips() {
    let valid = command().prop_map(|command| command.encode().unwrap().to_vec());
    Fuzz::new("Command::decode", valid)
        .with_repair(fix_envelope)
        .round_trips(
            |bytes| Command::decode(bytes).ok(),
            |command| command.encode().unwrap().to_vec(),
        );
}

#[test]
fn decoder_of_authorized_commands_never_panics() {
    let authorized = |(command, authorization)| Command::encode_authorized(&command, authorization);
    let valid = (command(), authorization()).prop_map(move |valid| authorized(valid).unwrap().to_vec());
    Fuzz::new("Command::decode, authorized", valid)
        .with_repair(fix_envelope)
        .decodes(|bytes| Command::decode(bytes).is_ok());
}

#[test]
fn outcome_decoder_never_panics_and_round_trips() {
    let valid = (states(), any::<Index>()).prop_map(|((_, outcomes), which)| {
        let some = || Node::bootstrapped().apply(&grant("pod", 1)).0;
        let outcome = if outcomes.is_empty() {
            some()
        } else {
            which.get(&outcomes).clone()
        };
        outcome.encode().unwrap().to_vec()
    });
    Fuzz::new("Outcome::decode", valid)
        .with_repair(fix_envelope)
        .round_trips(
            |bytes| Outcome::decode(bytes).ok(),
            |outcome| outcome.encode().unwrap().to_vec(),
        );
}

#[test]
fn decoder_never_panics_on_a_damaged_header() {
    let valid = states().prop_map(|(state, _)| chunks(&state).swap_remove(0));
    Fuzz::new("Decoder::push, header", valid)
        .with_repair(fix_envelope)
        .decodes(|bytes| Decoder::new().push(bytes).is_ok());
}

#[test]
fn decoder_never_panics_on_damaged_objects() {
    // Its header announces more objects than any of the generated states has.
    let mut large = Node::bootstrapped();
    for number in 0..200 {
        large.apply(&register(&number.to_string(), spec_of(80, "", 0)));
    }
    let header = chunks(&large.state).swap_remove(0);
    let valid = states().prop_map(|(state, _)| chunks(&state).swap_remove(1));
    let is_objects = |chunk: &Vec<u8>| chunk[1] == Kind::SnapshotChunk as u8;
    let valid = valid.prop_filter("a state without objects", is_objects);
    Fuzz::new("Decoder::push, objects", valid)
        .with_repair(fix_envelope)
        .decodes(|bytes| {
            let mut decoder = Decoder::new();
            decoder.push(&header).unwrap();
            decoder.push(bytes).is_ok()
        });
}

#[test]
fn decoder_never_panics_on_a_damaged_trailer() {
    let mut chunks = chunks(&Node::bootstrapped().state);
    let trailer = chunks.pop().unwrap();
    Fuzz::new("Decoder::push, trailer", Just(trailer))
        .with_repair(fix_envelope)
        .decodes(|bytes| {
            let mut decoder = Decoder::new();
            for chunk in &chunks {
                decoder.push(chunk).unwrap();
            }
            decoder.push(bytes).is_ok()
        });
}
