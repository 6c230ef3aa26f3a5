//! Round-trip and validation tests of the messages between members.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use proptest::prelude::*;

use super::*;

fn log_id(index: u64) -> LogId {
    LogId::new(LeaderId { term: 4, node_id: 2 }, index)
}

fn entry(index: u64, payload: EntryPayload<EncodedCommand, Membership>) -> Entry {
    Entry {
        log_id: log_id(index),
        payload: payload.into(),
    }
}

fn append() -> AppendEntriesRequest<TypeConfig> {
    let info = |target_role| member_info("[::1]:7400", "db.example:7300", target_role).unwrap();
    let successor = TargetRole::Successor(1.try_into().unwrap());
    let members = BTreeMap::from([
        (1, info(TargetRole::Voter)),
        (2, info(TargetRole::Learner)),
        (3, info(successor)),
    ]);
    let membership = Membership::new(vec![BTreeSet::from([1])], members).unwrap();
    let command = |stamp_ms| EncodedCommand::new(LogTime::from_ms(stamp_ms), Bytes::from_static(b"command"));
    AppendEntriesRequest {
        vote: Vote::new_committed(4, 2),
        prev_log_id: Some(log_id(6)),
        entries: vec![
            entry(7, EntryPayload::Blank),
            entry(8, EntryPayload::Normal(command(0))),
            entry(9, EntryPayload::Membership(membership)),
            entry(10, EntryPayload::Normal(command(1_000))),
        ],
        leader_commit: Some(log_id(5)),
    }
}

#[test]
fn append_request_round_trips() {
    let (sent, arrived) = (append(), append_from_wire(append_to_wire(append())).unwrap());
    assert_eq!(
        (sent.vote, sent.prev_log_id, sent.leader_commit),
        (arrived.vote, arrived.prev_log_id, arrived.leader_commit)
    );
    assert_eq!(sent.entries, arrived.entries);
}

#[test]
fn append_and_transfer_results_round_trip() {
    let results: [AppendResult<TypeConfig>; 4] = [
        Ok(None),
        Ok(Some(log_id(3))),
        Err(AppendError::Conflict {
            log_id: log_id(3),
            hint: None,
        }),
        Err(AppendError::HigherVote(Vote::new(9, 1))),
    ];
    for result in results {
        assert_eq!(append_result_from_wire(append_result_to_wire(&result)).unwrap(), result);
    }
    let results: [TransferLeaderResponse<TypeConfig>; 3] = [
        Ok(()),
        Err(TransferLeaderError::VoteChanged {
            expected: Vote::new_committed(1, 1),
            actual: Vote::new(2, 3),
        }),
        Err(TransferLeaderError::LogNotFlushed {
            expected: Some(log_id(3)),
            actual: None,
        }),
    ];
    for result in results {
        assert_eq!(
            transfer_result_from_wire(transfer_result_to_wire(&result)).unwrap(),
            result
        );
    }
}

#[test]
fn gap_between_entries_is_rejected() {
    let mut request = append_to_wire(append());
    request.entries.remove(1);
    assert!(
        append_from_wire(request)
            .unwrap_err()
            .to_string()
            .contains("entry 9 does not follow")
    );
    let mut request = append_to_wire(append());
    request.previous = None;
    assert!(append_from_wire(request).is_err());
}

#[test]
fn message_without_a_required_field_is_rejected() {
    let lacking: [fn(&mut pb::AppendRequest); 6] = [
        |request| request.vote = None,
        |request| request.entries[0].log_id = None,
        |request| {
            request.leader_commit = Some(pb::LogId {
                index: u64::MAX,
                ..Default::default()
            });
        },
        |request| request.entries[2].payload = Some(pb::entry::Payload::Membership(pb::Membership::default())),
        |request| request.entries[1].payload = None,
        |request| {
            request.entries[2].payload = Some(pb::entry::Payload::Membership(pb::Membership {
                configs: Vec::new(),
                members: vec![pb::membership::Member {
                    id: 1,
                    peer_address: "nowhere".to_owned(),
                    ..Default::default()
                }],
            }));
        },
    ];
    for spoil in lacking {
        let mut request = append_to_wire(append());
        spoil(&mut request);
        assert!(append_from_wire(request).is_err());
    }
    assert!(append_result_from_wire(pb::AppendResponse { result: None }).is_err());
    assert!(vote_request_from_wire(pb::VoteRequest::default(), None).is_err());
}

#[test]
fn transfer_ends_only_the_lease_of_the_leader_in_the_term_before() {
    for (is_transfer, own_term, ends_lease) in [(true, 6, true), (true, 7, false), (true, 5, false), (false, 6, false)]
    {
        let request = pb::VoteRequest {
            vote: Some(vote_to_wire(&Vote::new(7, 3))),
            last_log_id: None,
            leadership_transfer: is_transfer,
        };
        let own = Vote::new_committed(own_term, 1);
        let parsed = vote_request_from_wire(request, Some(own)).unwrap();
        assert_eq!(
            parsed.leadership_transfer_from,
            ends_lease.then_some(own),
            "term {own_term}"
        );
    }
}

proptest! {
    #[test]
    fn passed_on_confirmation_is_never_newer(times in prop::array::uniform4(0..10_000_000_u64)) {
        let [as_of, arrived_at, delay, offset] = times.map(Duration::from_micros);
        let offset = offset + Duration::from_secs(60);
        let own = Confirmation { index: LogIndex::new(7), as_of };
        let wire = confirmation_to_wire(own, arrived_at + delay).unwrap();
        let received = confirmation_from_wire(wire, offset + arrived_at).unwrap();
        prop_assert_eq!(received.index, own.index);
        prop_assert!(received.as_of <= offset + as_of);
        prop_assert!(received.as_of + delay + Duration::from_millis(1) >= offset + as_of.min(arrived_at));
    }
}
