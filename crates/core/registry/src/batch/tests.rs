//! Tests of packing, execution and the error of a whole batch.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use proptest::{collection::vec, prelude::*};
use quorate_consensus::{Applied, ProposeError};
use quorate_model::{InstanceKey, InstancePatch, LeaseId, Metadata, RequestKey, Sequence, limits::LOG_ENTRY_LEN_MAX};
use quorate_state::{Authorization, Command, Mutation, Outcome, State};

use super::*;
use crate::{
    CallerKey, Limits,
    admission::Gate,
    route::Route,
    testing::{ScriptedConsensus, deadline},
};

/// The authorization of items that are authorized again.
const REPEATED: Authorization = Authorization {
    rules: Some(Revision::new(9)),
    sender: None,
    address: None,
    fan_out_max: None,
};

fn key(id: u8) -> InstanceKey {
    InstanceKey {
        namespace: "default".parse().unwrap(),
        service: "web".parse().unwrap(),
        id: format!("web-{id}").parse().unwrap(),
    }
}

fn deregister(id: u8) -> Mutation {
    let (key, generation) = (key(id), None);
    Mutation::Deregister { key, generation }
}

/// An update of `id` that takes slightly more than `len` bytes.
fn update(id: u8, len: usize) -> Mutation {
    let value = "x".repeat(len.min(8_000));
    let metadata = BTreeMap::from([("k".parse().unwrap(), value.try_into().unwrap())]);
    let patch = InstancePatch {
        metadata: Some(Metadata::try_from(metadata).unwrap()),
        ..InstancePatch::default()
    };
    Mutation::Update {
        key: key(id),
        generation: Some(Generation::new(u64::MAX)),
        patch,
    }
}

fn request_key() -> RequestKey {
    let last = Sequence::try_from(u64::MAX).unwrap();
    RequestKey::new(LeaseId::new(u64::MAX), last, last).unwrap()
}

fn placed(mutations: Vec<Mutation>) -> Vec<(u32, Mutation)> {
    (0..).zip(mutations).collect()
}

fn mutations() -> impl Strategy<Value = Vec<Mutation>> {
    let mutation = prop_oneof![
        (0..40_u8).prop_map(deregister),
        (0..40_u8, 0..8_000_usize).prop_map(|(id, len)| update(id, len)),
    ];
    vec(mutation, 0..200)
}

proptest! {
    #[test]
    fn each_item_is_in_one_entry_and_items_of_an_instance_keep_their_order(
        mutations in mutations(),
        keyed: bool,
        len_max in 9_000..LOG_ENTRY_LEN_MAX,
    ) {
        let key = keyed.then(request_key);
        let items = placed(mutations);
        let packed = Packer::new(key, len_max).unwrap().pack(items.clone());
        prop_assert_eq!(packed.too_large, []);

        let mut packed_items = Vec::new();
        for wave in packed.waves {
            let mut instances = BTreeSet::new();
            for entry in wave {
                prop_assert!(!entry.is_empty());
                prop_assert!(entry.iter().all(|(_, mutation)| instances.insert(mutation.key().clone())));
                let command = Command::Batch { key, items: entry.clone() };
                prop_assert!(command.encode().unwrap().len() <= len_max);
                packed_items.extend(entry);
            }
        }
        prop_assert_eq!(packed_items, items);
    }

    #[test]
    fn entries_are_filled_before_the_next_one_starts(mutations in mutations(), len_max in 9_000..LOG_ENTRY_LEN_MAX) {
        let packed = Packer::new(None, len_max).unwrap().pack(placed(mutations));
        for wave in packed.waves {
            for pair in wave.windows(2) {
                let mut both = pair[0].clone();
                both.push(pair[1][0].clone());
                // The packer assumes the maximum encoded length for each position and count, and for the authorization.
                let slack = 5 * both.len() + 2 + 20;
                let len = Command::Batch { key: None, items: both }.encode().unwrap().len();
                prop_assert!(len + slack > len_max, "{} bytes would have fit in {}", len, len_max);
            }
        }
    }
}

#[test]
fn item_that_fits_no_entry_is_reported_as_too_large() {
    let items = placed(vec![deregister(1), update(2, 8_000), deregister(3)]);
    let len = items[1].1.encoded_len();
    let packed = Packer::new(None, 4_000).unwrap().pack(items);
    assert_eq!(packed.too_large, [(1, len)]);
    assert_eq!(packed.waves.len(), 1);
    assert_eq!(packed.waves[0].len(), 1);
    let positions: Vec<_> = packed.waves[0][0].iter().map(|(position, _)| *position).collect();
    assert_eq!(positions, [0, 2]);
}

#[test]
fn empty_batch_has_no_entries() {
    let packed = Packer::new(None, LOG_ENTRY_LEN_MAX).unwrap().pack([]);
    assert_eq!(packed.waves.len(), 0);
}

#[test]
fn shared_failure_of_all_items_fails_the_request() {
    let done = Done::new(MutationOutcome::Deregistered { existed: true }, Revision::new(7));
    let outcomes = |list: Vec<Result<Done, Error>>| -> BatchOutcomes { (0..).zip(list).collect() };
    let common = |list| common_failure(&outcomes(list)).cloned();

    assert_eq!(
        common(vec![Err(Error::NoLeader), Err(Error::NoLeader)]),
        Some(Error::NoLeader)
    );
    let rejected = || Err(Rejection::LeaseNotFound.into());
    assert_eq!(
        common(vec![rejected(), rejected()]),
        Some(Rejection::LeaseNotFound.into())
    );

    assert_eq!(common(vec![]), None);
    assert_eq!(common(vec![Ok(done), Err(Error::NoLeader)]), None);
    assert_eq!(common(vec![Err(Error::DeadlineExceeded), Err(Error::NoLeader)]), None);
    assert_eq!(
        common(vec![Err(Rejection::NotFound.into()), Err(Rejection::NotFound.into())]),
        None
    );
}

/// Two waves: 40 items for different instances in several entries, then two more items for the first instances.
fn two_waves() -> PackedBatch {
    let first = (0..40).map(|id| update(id, 8_000));
    let items = placed(first.chain([deregister(0), deregister(1)]).collect());
    let packed = Packer::new(None, LOG_ENTRY_LEN_MAX).unwrap().pack(items);
    assert_eq!((packed.waves.len(), packed.waves[0].len()), (2, 5));
    packed
}

/// The result of an applied entry with this number of items.
fn entry_applied(revision: u64, items: usize) -> Applied {
    let done = MutationOutcome::Deregistered { existed: true };
    Applied {
        revision: Revision::new(revision),
        outcome: Outcome::Batch(vec![Ok(done); items]),
    }
}

/// Refuses the items at even positions.
struct RefuseEven;

impl AuthorizeItems for RefuseEven {
    async fn authorize(&self, items: Entry, is_repeated: bool) -> Result<AuthorizedItems, Error> {
        assert!(is_repeated, "the items were authorized before");
        let (refused, accepted) = items.into_iter().partition(|(position, _)| position % 2 == 0);
        let refused: Entry = refused;
        Ok(AuthorizedItems {
            accepted,
            refused: refused
                .into_iter()
                .map(|(position, _)| (position, Err(denied())))
                .collect(),
            access: REPEATED,
        })
    }
}

fn denied() -> Error {
    Error::PermissionDenied {
        permission: "register default/web".to_owned(),
    }
}

async fn run(script: &ScriptedConsensus, packed: PackedBatch, request_key: Option<RequestKey>) -> BatchRun {
    run_with(&Gate::new(Limits::default()), script, packed, request_key).await
}

async fn run_with(
    gate: &Gate,
    script: &ScriptedConsensus,
    packed: PackedBatch,
    request_key: Option<RequestKey>,
) -> BatchRun {
    let context = BatchContext {
        route: &Route::new(script.clone()),
        gate,
        consensus: script,
        caller: CallerKey::Unknown,
        authorizer: &RefuseEven,
        request_key,
        deadline: &deadline(Duration::from_secs(1)),
    };
    BatchRun::new(BatchOutcomes::new())
        .execute(packed, Authorization::default(), &context)
        .await
}

#[tokio::test(start_paused = true)]
async fn entry_is_authorized_again_after_a_change_of_permissions() {
    let (script, _) = ScriptedConsensus::new(Some(1));
    let narrowed = Applied {
        revision: Revision::new(2),
        outcome: Outcome::Rejected(Rejection::AccessNarrowed),
    };
    script.set_proposal_results([Ok(narrowed), Ok(entry_applied(3, 2))]);
    let items = placed(vec![deregister(0), deregister(1), deregister(2), deregister(3)]);
    let packed = Packer::new(None, LOG_ENTRY_LEN_MAX).unwrap().pack(items);
    let BatchRun { outcomes, .. } = run(&script, packed, None).await;
    let allowed: Vec<bool> = outcomes.values().map(Result::is_ok).collect();
    assert_eq!(allowed, [false, true, false, true]);
    assert_eq!(outcomes[&0], Err(denied()));
}

#[tokio::test(start_paused = true)]
async fn all_entries_are_applied_and_the_last_revision_is_returned() {
    let (script, _) = ScriptedConsensus::new(Some(1));
    let packed = two_waves();
    let lens: Vec<usize> = packed.waves.iter().flatten().map(Vec::len).collect();
    script.set_proposal_results((1..).zip(lens).map(|(revision, len)| Ok(entry_applied(revision, len))));
    let BatchRun { outcomes, revision } = run(&script, packed, None).await;
    assert!(outcomes.len() == 42 && outcomes.values().all(Result::is_ok));
    assert_eq!(revision, Some(Revision::new(6)));
    assert_eq!(outcomes[&41].as_ref().unwrap().revision, Revision::new(6));
}

#[tokio::test(start_paused = true)]
async fn batch_is_not_started_while_others_use_the_whole_limit() {
    let (script, _) = ScriptedConsensus::new(Some(1));
    let gate = Gate::new(Limits {
        writes_in_flight_max: 1,
        ..Limits::default()
    });
    let limit = deadline(Duration::from_secs(1));
    let command = Command::Mutate(deregister(0));
    let prepared = gate.prepare(
        CallerKey::Unknown,
        &command,
        Authorization::default(),
        &State::default(),
    );
    let _admission = gate.reserve(prepared.unwrap().1, &limit).await.unwrap();
    let BatchRun { outcomes, .. } = run_with(&gate, &script, two_waves(), None).await;
    assert!(
        outcomes
            .values()
            .all(|outcome| *outcome == Err(Error::DeadlineExceeded))
    );
    assert_eq!(script.proposed().len(), 0);
}

#[tokio::test(start_paused = true)]
async fn entries_after_an_unknown_outcome_are_skipped() {
    let (script, _) = ScriptedConsensus::new(Some(1));
    let packed = two_waves();
    let lens: Vec<usize> = packed.waves.iter().flatten().map(Vec::len).collect();
    let problem = "no response in time".to_owned();
    script.set_proposal_results([Err(ProposeError::OutcomeUnknown(problem.clone()))]);
    script.set_proposal_results(
        (2..)
            .zip(lens.iter().skip(1))
            .map(|(revision, len)| Ok(entry_applied(revision, *len))),
    );
    let BatchRun { outcomes, revision } = run(&script, packed, None).await;
    assert_eq!(script.proposed().len(), 5, "only the first wave is proposed");
    let failed_len = u32::try_from(lens[0]).unwrap();
    for (position, outcome) in outcomes {
        match position {
            position if position < failed_len => assert_eq!(
                outcome,
                Err(Error::OutcomeUnknown {
                    problem: problem.clone()
                })
            ),
            40.. => assert_eq!(outcome, Err(Error::DeadlineExceeded)),
            _ => assert!(outcome.is_ok()),
        }
    }
    assert_eq!(revision, Some(Revision::new(5)));
}

#[tokio::test(start_paused = true)]
async fn entry_with_a_request_key_is_retried_before_the_next_wave() {
    let (script, _) = ScriptedConsensus::new(Some(1));
    let packed = Packer::new(Some(request_key()), LOG_ENTRY_LEN_MAX).unwrap();
    let packed = packed.pack(placed(vec![deregister(1), deregister(1)]));
    let unknown = Err(ProposeError::OutcomeUnknown(String::new()));
    script.set_proposal_results([unknown, Ok(entry_applied(2, 1)), Ok(entry_applied(3, 1))]);
    let BatchRun { outcomes, .. } = run(&script, packed, Some(request_key())).await;
    assert!(outcomes.values().all(Result::is_ok));
    let proposed = script.proposed();
    assert_eq!(proposed.len(), 3);
    assert!(proposed[0] == proposed[1] && proposed[1] != proposed[2]);
}

#[tokio::test(start_paused = true)]
async fn mismatched_outcome_of_an_entry_is_reported_as_unknown() {
    let (script, _) = ScriptedConsensus::new(Some(1));
    script.set_proposal_results([Ok(entry_applied(2, 5))]);
    let packed = Packer::new(None, LOG_ENTRY_LEN_MAX)
        .unwrap()
        .pack(placed(vec![deregister(1)]));
    let BatchRun { outcomes, .. } = run(&script, packed, None).await;
    assert_eq!(outcomes[&0], Err(Error::outcome_mismatch()));
}
