//! Fuzz tests of the decoders of raft values.

use proptest::{
    collection::{btree_map, vec},
    option,
    prelude::*,
};
use quorate_fuzz::Fuzz;
use quorate_state::applied_entry::LeaderCause;

use super::*;
use crate::type_config::{MemberInfo, Membership, StoredMembership, TargetRole};

fn log_id() -> impl Strategy<Value = LogId> {
    any::<(u64, u64, u64)>().prop_map(|(term, node_id, index)| LogId::new(LeaderId { term, node_id }, index))
}

fn membership() -> impl Strategy<Value = Membership> {
    let target_role = prop_oneof![
        Just(TargetRole::Voter),
        Just(TargetRole::Learner),
        Just(TargetRole::Spare),
        Just(TargetRole::Successor(9.try_into().unwrap())),
    ];
    let info = (1..=u16::MAX, target_role).prop_map(|(port, target_role)| MemberInfo {
        name: (port % 3 == 0).then(|| "db".parse().unwrap()),
        zone: (port % 7 == 0).then(|| "a".parse().unwrap()),
        peer_address: format!("10.0.0.1:{port}").parse().unwrap(),
        client_address: "db.example:7300".parse().unwrap(),
        target_role,
    });
    btree_map(any::<u64>(), info, 1..5).prop_map(|members| {
        let voters = members.keys().copied().collect();
        Membership::new(vec![voters], members).unwrap()
    })
}

fn entry() -> impl Strategy<Value = Entry> {
    let command = (any::<u64>(), vec(any::<u8>(), 0..60))
        .prop_map(|(ms, bytes)| EncodedCommand::new(LogTime::from_ms(ms), bytes.into()));
    let payload = prop_oneof![
        Just(EntryPayload::Blank),
        command.prop_map(EntryPayload::Normal),
        membership().prop_map(EntryPayload::Membership),
    ];
    let payload = (payload, option::of(any::<u64>())).prop_map(|(content, wall_ms)| Payload {
        content,
        wall_ms: wall_ms.unwrap_or(0),
        cause: wall_ms.map(|_| LeaderCause::Silent.into()),
    });
    (log_id(), payload).prop_map(|(log_id, payload)| Entry { log_id, payload })
}

#[test]
fn decode_entry_rejects_damaged_bytes() {
    let encode = |entry: (LogId, _)| {
        let (log_id, payload) = entry;
        Codec::encode_entry(&Entry { log_id, payload }).unwrap().to_vec()
    };
    let valid = entry().prop_map(move |entry| encode((entry.log_id, entry.payload)));
    let decode = |bytes: &[u8]| {
        let entry = Codec::decode_entry(Bytes::copy_from_slice(bytes)).ok()?;
        Some((entry.log_id, entry.payload))
    };
    Fuzz::new("decode_entry", valid).round_trips(decode, encode);
}

#[test]
fn decode_log_id_and_vote_reject_damaged_bytes() {
    let encode = |log_id: LogId| Codec::encode_log_id(&log_id).unwrap().to_vec();
    let decode = |bytes: &[u8]| Codec::decode_log_id(bytes).ok();
    Fuzz::new("decode_log_id", log_id().prop_map(encode)).round_trips(decode, encode);

    let vote = any::<(u64, u64, bool)>().prop_map(|(term, node_id, committed)| Vote {
        leader_id: LeaderId { term, node_id },
        committed,
    });
    let encode = |vote: Vote| Codec::encode_vote(&vote).unwrap().to_vec();
    let decode = |bytes: &[u8]| Codec::decode_vote(bytes).ok();
    Fuzz::new("decode_vote", vote.prop_map(encode)).round_trips(decode, encode);
}

#[test]
fn decode_membership_rejects_damaged_bytes() {
    let stored = (option::of(log_id()), membership());
    let stored = stored.prop_map(|(log_id, membership)| StoredMembership::new(log_id, membership));
    let encode = |stored: StoredMembership| encode_membership(&stored).unwrap();
    let decode = |bytes: &[u8]| decode_membership(bytes).ok();
    Fuzz::new("decode_membership", stored.prop_map(encode)).round_trips(decode, encode);
}
