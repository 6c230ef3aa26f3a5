//! `PUT /v1/txn`.

use std::sync::Arc;

use axum::response::{IntoResponse as _, Response};
use http::StatusCode;
use quorate_gateway::json_memory;
use quorate_registry::{Header, WithHeader};
use quorate_state::{ConsulEntry, KeyVerb, Verb, VerbFailure, VerbOutcome};
use serde::Serialize;

use super::{ENTRY_LEN, EntryJson, SHORT_LEN_MAX, native_lock, short_response};
use crate::{
    call::Call,
    json,
    refusal::Refusal,
    reply::{self, Reply},
    request::{
        parameters::ReadMode,
        transaction::{Operation, Transaction},
    },
};

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Body<R> {
    results: Option<R>,
    errors: Option<Vec<Failure>>,
    #[serde(flatten)]
    of_read: Option<QueryMeta>,
}

#[derive(Debug, Serialize)]
struct KeyResult {
    #[serde(rename = "KV")]
    entry: EntryJson,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Failure {
    op_index: usize,
    what: String,
}

/// The fields of a transaction without writes.
#[derive(Debug, Clone, Copy, Serialize)]
#[serde(rename_all = "PascalCase")]
struct QueryMeta {
    index: u64,
    /// In nanoseconds.
    last_contact: u64,
    known_leader: bool,
    consistency_level: &'static str,
}

pub(crate) async fn apply(call: Arc<Call>) -> Result<Response, Refusal> {
    // The values are copied when they are decoded, and again into the command.
    let memory = json_memory(call.body()) + 2 * call.body().len();
    call.admitted.decode(memory).await?;
    let request = Arc::clone(&call);
    let transaction = call
        .admitted
        .parse(move || Transaction::parse(request.body()))
        .await??;
    call.check_scope()?;
    let verbs: Vec<Verb> = transaction.operations.iter().map(|it| it.verb.clone()).collect();
    if transaction.writes && transaction.invalid.is_empty() {
        let outcome = (call
            .registry()
            .keys()
            .write_verbs(verbs, true, call.admitted.next_step()))
        .await?;
        return respond_when_ready(call, transaction, outcome, None).await;
    }
    // With writes, it has failed already. The client still learns which other operations would fail.
    let mode = (!transaction.writes).then(|| call.parameters.read_options());
    let mode = mode.transpose()?.map_or(ReadMode::Consistent, |options| options.mode);
    let has_tree = verbs.iter().any(|verb| !matches!(verb, Verb::Key(..)));
    let keys = call.registry().keys();
    let reading = keys.evaluate_verbs(verbs, mode.into(), call.admitted.next_step());
    let WithHeader {
        header,
        value: evaluation,
    } = reading.await?;
    let meta = (!transaction.writes).then(|| QueryMeta::new(&header, mode));
    if !has_tree {
        return respond_when_ready(call, transaction, evaluation.run()?, meta).await;
    }
    // One worker collects and encodes the entries, so that they never wait in memory.
    let worker = call.admitted.worker().await?;
    (worker.run(move || respond(&call, transaction, evaluation.run()?, meta))).await?
}

/// Uses a worker if the response is long.
async fn respond_when_ready(
    call: Arc<Call>,
    transaction: Transaction,
    outcome: VerbOutcome,
    of_read: Option<QueryMeta>,
) -> Result<Response, Refusal> {
    if is_short(&outcome) {
        return respond(&call, transaction, outcome, of_read);
    }
    let has_written = transaction.writes && transaction.invalid.is_empty();
    let responded = async {
        let worker = call.admitted.worker().await?;
        (worker.run(move || respond(&call, transaction, outcome, of_read))).await?
    };
    responded.await.map_err(|refusal| {
        let text = "The transaction took effect, but this member is too busy to send its results: read the keys";
        if has_written { Refusal::internal(text) } else { refusal }
    })
}

fn is_short(outcome: &VerbOutcome) -> bool {
    let VerbOutcome::Done(entries) = outcome else {
        return true;
    };
    let len = |entry: &ConsulEntry| ENTRY_LEN + entry.name.as_str().len() + entry.content.value.len();
    entries.iter().map(len).sum::<usize>() <= SHORT_LEN_MAX
}

fn respond(
    call: &Call,
    transaction: Transaction,
    outcome: VerbOutcome,
    of_read: Option<QueryMeta>,
) -> Result<Response, Refusal> {
    let is_short = is_short(&outcome);
    let mut failures = transaction.invalid;
    let mut entries = Vec::new();
    match outcome {
        VerbOutcome::Done(returned) => entries = returned,
        VerbOutcome::Partial => {}
        VerbOutcome::Failed(failed) => failures.extend(failed.into_iter().filter_map(|(index, failure)| {
            let operation = transaction.operations.get(usize::try_from(index).ok()?)?;
            Some((operation.position, describe(operation, failure)))
        })),
    }
    let response = if !failures.is_empty() {
        failed(call, failures, of_read)?
    } else if is_short {
        short_response(call, &success(entries, of_read))?
    } else {
        Reply::json(call, &success(entries, of_read))?.send(call)?
    };
    let headers = of_read.map(|it| reply::leader_headers(it.known_leader, (it.last_contact / 1_000_000).into()));
    Ok((headers, response).into_response())
}

fn success(entries: Vec<ConsulEntry>, of_read: Option<QueryMeta>) -> impl Serialize {
    let results = entries.into_iter().map(|entry| KeyResult { entry: entry.into() });
    Body {
        results: Some(json::list(results)),
        errors: None,
        of_read,
    }
}

fn failed(call: &Call, mut failures: Vec<(usize, String)>, of_read: Option<QueryMeta>) -> Result<Response, Refusal> {
    failures.sort();
    let errors = failures.into_iter().map(|(op_index, what)| Failure { op_index, what });
    let body = Body::<()> {
        results: None,
        errors: Some(errors.collect()),
        of_read,
    };
    Ok((StatusCode::CONFLICT, short_response(call, &body)?).into_response())
}

/// The words of Consul. Vault recognizes some of them.
fn describe(operation: &Operation, failure: VerbFailure) -> String {
    let scope = operation.verb.scope();
    let session = &operation.session;
    let key = scope.range.as_str();
    let verb = match &operation.verb {
        Verb::Key(_, verb) => Some(verb),
        Verb::GetTree(_) | Verb::DeleteTree(_) => None,
    };
    match (failure, verb) {
        (VerbFailure::Missing, Some(KeyVerb::CheckIndex(_))) => {
            format!("failed to check index, key {key:?} doesn't exist")
        }
        (VerbFailure::Missing, Some(KeyVerb::CheckSession(_))) => {
            format!("failed to check session, key {key:?} doesn't exist")
        }
        (VerbFailure::Missing, _) => format!("key {key:?} doesn't exist"),
        (VerbFailure::Exists, _) => format!("key {key:?} exists"),
        (VerbFailure::OtherRevision(current), Some(KeyVerb::CheckIndex(expected))) => {
            format!("failed index check for key {key:?}, current modify index {current} != {expected}")
        }
        (VerbFailure::OtherRevision(_), Some(KeyVerb::DeleteCas(_))) => {
            format!("failed to delete key {key:?}, index is stale")
        }
        (VerbFailure::OtherRevision(_), _) => format!("failed to set key {key:?}, index is stale"),
        (VerbFailure::OtherHolder(_), Some(KeyVerb::Lock(..))) => {
            format!("failed to lock key {key:?}, lock is already held")
        }
        (VerbFailure::OtherHolder(_), Some(KeyVerb::Unlock(..))) => {
            format!("failed to unlock key {key:?}, lock isn't held, or is held by another session")
        }
        (VerbFailure::OtherHolder(current), _) => {
            let current = current.map_or_default(|id| id.to_string());
            format!("failed session check for key {key:?}, current session {current:?} != {session:?}")
        }
        (VerbFailure::InvalidSession, _) => format!("invalid session {session:?}"),
        (VerbFailure::Delayed, _) => format!("failed to lock key {key:?} due to lock delay"),
        (VerbFailure::NativeLock(lease), _) => native_lock(key, lease),
    }
}

impl QueryMeta {
    fn new(header: &Header, mode: ReadMode) -> Self {
        let is_stale = matches!(mode, ReadMode::Stale | ReadMode::Bounded(_));
        let staleness = header.staleness.filter(|_| is_stale).unwrap_or_default();
        Self {
            index: 0,
            last_contact: u64::try_from(staleness.as_nanos()).unwrap_or(u64::MAX),
            known_leader: header.leader.is_some(),
            consistency_level: "",
        }
    }
}
