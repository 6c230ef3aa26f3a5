//! Golden-byte, round-trip and error tests of the codec.

use std::collections::{BTreeMap, BTreeSet};

use quorate_state::{
    Sender,
    applied_entry::{Author, ExchangeCause, LeaderCause},
};

use super::*;
use crate::{
    causes::Cause,
    type_config::{MemberInfo, Membership, StoredMembership, TargetRole},
};

fn log_id() -> LogId {
    LogId::new(LeaderId { term: 3, node_id: 2 }, 300)
}

fn membership() -> Membership {
    membership_with(TargetRole::Learner)
}

fn membership_with(target_role: TargetRole) -> Membership {
    named_membership(target_role, None)
}

/// Only the second member has the name.
fn named_membership(target_role: TargetRole, name: Option<&str>) -> Membership {
    let info = |port: u16, target_role| MemberInfo {
        name: name.filter(|_| port == 7401).map(|name| name.parse().unwrap()),
        zone: None,
        peer_address: format!("10.0.0.1:{port}").parse().unwrap(),
        client_address: "db.example:7300".parse().unwrap(),
        target_role,
    };
    let members = BTreeMap::from([(1, info(7400, TargetRole::Voter)), (2, info(7401, target_role))]);
    Membership::new(vec![BTreeSet::from([1])], members).unwrap()
}

fn successor() -> TargetRole {
    TargetRole::Successor(9.try_into().unwrap())
}

fn entries() -> Vec<Entry> {
    let command = |stamp_ms| EncodedCommand::new(LogTime::from_ms(stamp_ms), Bytes::from_static(b"command"));
    let payloads = [
        EntryPayload::Blank,
        EntryPayload::Normal(command(0)),
        EntryPayload::Membership(membership()),
        EntryPayload::Membership(membership_with(successor())),
        EntryPayload::Normal(command(1_000)),
        EntryPayload::Membership(named_membership(successor(), Some("db"))),
    ];
    payloads
        .into_iter()
        .map(|payload| Entry {
            log_id: log_id(),
            payload: payload.into(),
        })
        .collect()
}

fn timed_entry() -> Entry {
    let author = Author {
        sender: Some(Sender::Administrator),
        address: Some("10.0.0.7".parse().unwrap()),
    };
    let cause = Some(Cause {
        leader: Some(LeaderCause::Transfer),
        exchange: None,
        author,
    });
    Entry {
        log_id: log_id(),
        payload: Payload {
            content: EntryPayload::Blank,
            wall_ms: 200,
            cause,
        },
    }
}

#[test]
fn bytes_of_time_and_cause_are_golden() {
    let bytes = Codec::encode_entry(&timed_entry()).unwrap();
    assert_eq!(bytes[..8], [2, 3, 2, 251, 44, 1, 0, 200]);
    // The length and the schema of the cause, then the transfer, the administrator and its address.
    assert_eq!(bytes[8..], [10, 1, 1, 3, 1, 1, 1, 10, 0, 0, 7]);
}

#[test]
fn encoded_values_decode_to_the_same_values() {
    for entry in entries().into_iter().chain([timed_entry()]) {
        let decoded = Codec::decode_entry(Codec::encode_entry(&entry).unwrap()).unwrap();
        assert_eq!((decoded.log_id, decoded.payload), (entry.log_id, entry.payload));
    }
    for vote in [Vote::new(7, 1), Vote::new_committed(7, 1)] {
        assert_eq!(Codec::decode_vote(&Codec::encode_vote(&vote).unwrap()).unwrap(), vote);
    }
    for stored in [
        StoredMembership::default(),
        StoredMembership::new(Some(log_id()), membership()),
        StoredMembership::new(Some(log_id()), membership_with(successor())),
        StoredMembership::new(Some(log_id()), named_membership(successor(), Some("db"))),
    ] {
        assert_eq!(decode_membership(&encode_membership(&stored).unwrap()).unwrap(), stored);
    }
}

#[test]
fn bytes_on_disk_are_golden() {
    // Schema 1, term 3, member 2, index 300 (251 announces a two-byte number). The number of the payload follows.
    let head = [1, 3, 2, 251, 44, 1];
    assert_eq!(Codec::encode_log_id(&log_id()).unwrap()[..], head);
    assert_eq!(
        Codec::encode_vote(&Vote::new_committed(7, 1)).unwrap()[..],
        [1, 7, 1, 1]
    );
    let payloads: Vec<Vec<u8>> = entries()
        .iter()
        .map(|entry| Codec::encode_entry(entry).unwrap())
        .map(|bytes| bytes.strip_prefix(&head).expect("begins with the log id").to_vec())
        .collect();
    let command = [&[1, 7], b"command".as_slice()].concat();
    let member = |id: u8, port: &str, target_role: &[u8]| {
        let peer_address = format!("10.0.0.1:{port}");
        [
            &[id, 13],
            peer_address.as_bytes(),
            &[15],
            b"db.example:7300".as_slice(),
            target_role,
        ]
        .concat()
    };
    let membership = [
        &[2, 1, 1, 1, 2],
        &member(1, "7400", &[1])[..],
        &member(2, "7401", &[0])[..],
    ]
    .concat();
    // In the newer format member 2 is the successor of member 9.
    let newer = [
        &[3, 1, 1, 1, 2],
        &member(1, "7400", &[0])[..],
        &member(2, "7401", &[2, 9])[..],
    ]
    .concat();
    let stamped = [&[4, 251, 232, 3, 7], b"command".as_slice()].concat();
    let named = [
        &[5, 1, 1, 1, 2],
        &member(1, "7400", &[0, 0])[..],
        &member(2, "7401", &[2, 9, 1, 2, b'd', b'b'])[..],
    ]
    .concat();
    assert_eq!(payloads, [vec![0], command, membership, newer, stamped, named]);
}

#[test]
fn decode_rejects_newer_schema_and_damaged_bytes() {
    for entry in entries().into_iter().chain([timed_entry()]) {
        let bytes = Codec::encode_entry(&entry).unwrap();
        let mut newer = bytes.to_vec();
        newer[0] = 3;
        assert!(
            Codec::decode_entry(newer.into())
                .unwrap_err()
                .to_string()
                .contains("newer version")
        );
        for len in 0..bytes.len() {
            assert!(
                Codec::decode_entry(bytes.slice(..len)).is_err(),
                "{len} of {} bytes",
                bytes.len()
            );
        }
        let longer = [&bytes[..], &[0]].concat();
        assert!(Codec::decode_entry(longer.into()).is_err());
    }
}

#[test]
fn spare_or_zone_selects_the_fourth_format() {
    let mut info = membership().get_node(&1).unwrap().clone();
    info.zone = Some("a".parse().unwrap());
    let zoned = Membership::new(vec![BTreeSet::from([1])], BTreeMap::from([(1, info)])).unwrap();
    // The target role, the name and the zone of the last member.
    let cases = [
        (membership_with(TargetRole::Spare), vec![3, 0, 0]),
        (zoned, vec![0, 0, 1, 1, b'a']),
    ];
    for (membership, end) in cases {
        let stored = StoredMembership::new(Some(log_id()), membership.clone());
        let bytes = encode_membership(&stored).unwrap();
        assert!(bytes[0] == 4 && bytes.ends_with(&end), "{bytes:?}");
        assert_eq!(decode_membership(&bytes).unwrap(), stored);
        let entry = Entry {
            log_id: log_id(),
            payload: EntryPayload::Membership(membership).into(),
        };
        let bytes = Codec::encode_entry(&entry).unwrap();
        assert!(bytes[6] == 6 && bytes.ends_with(&end), "{bytes:?}");
        assert_eq!(Codec::decode_entry(bytes).unwrap().payload, entry.payload);
    }
}

#[test]
fn bytes_of_exchange_causes_are_golden() {
    for (exchange, number) in [
        (ExchangeCause::Silent, 128),
        (ExchangeCause::Spread, 129),
        (ExchangeCause::LowDisk, 130),
    ] {
        let cause = Some(Cause::from(exchange));
        let bytes = encode_cause(cause.clone());
        assert_eq!(bytes[..3], [1, 1, number]);
        assert_eq!(decode_cause(&bytes).unwrap(), cause);
    }
}
