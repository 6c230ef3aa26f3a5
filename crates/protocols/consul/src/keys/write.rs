//! `PUT` and `DELETE /v1/kv/KEY`.

use std::{num::IntErrorKind, sync::Arc};

use axum::response::Response;
use bytes::Bytes;
use http::StatusCode;
use quorate_gateway::{Failure as _, Reason};
use quorate_model::{
    Revision,
    keys::{ConsulSessionId, KeyName, Value, limits::VALUE_LEN_MAX},
};
use quorate_state::{ConsulEntry, Content, KeyVerb, Verb, VerbFailure, VerbOutcome};

use super::{key_name, native_lock, short_response};
use crate::{call::Call, refusal::Refusal, request::session};

pub(crate) async fn put(call: Arc<Call>) -> Result<Response, Refusal> {
    call.parameters.read_options()?;
    let name = key_name(&call)?;
    call.parameters.check_exclusive(&["cas", "acquire", "release"])?;
    let flags = number(&call, "flags")?.unwrap_or(0);
    let cas = number(&call, "cas")?;
    let len = call.body().len();
    if len > VALUE_LEN_MAX {
        let text = format!("Request body({len} bytes) too large, max size: {VALUE_LEN_MAX} bytes");
        return Err(Refusal::new(StatusCode::PAYLOAD_TOO_LARGE, text));
    }
    let value = Value::new(Bytes::copy_from_slice(call.body()))?;
    let content = Content { value, flags };
    let verb = match (cas, call.parameters.get("acquire"), call.parameters.get("release")) {
        (Some(cas), ..) => KeyVerb::Cas(content, Revision::new(cas)),
        (_, Some(""), _) | (.., Some("")) => return Err(Refusal::internal(session::MISSING)),
        (_, Some(id), _) => KeyVerb::Lock(content, session::id(id).map_err(Refusal::internal)?),
        (.., Some(id)) => {
            let holder = id.parse().unwrap_or(ConsulSessionId::NIL);
            return Box::pin(release(&call, name, content, holder)).await;
        }
        (None, None, None) => KeyVerb::Set(content),
    };
    write(&call, Verb::Key(name, verb)).await
}

/// If the new value exceeds a limit, releases the lock with the stored value, and still reports the refusal.
async fn release(call: &Call, name: KeyName, content: Content, holder: ConsulSessionId) -> Result<Response, Refusal> {
    let on_key = |verb: KeyVerb| Verb::Key(name.clone(), verb);
    let refusal = match write(call, on_key(KeyVerb::Unlock(content, holder))).await {
        Err(refusal) if refusal.reason() == Reason::LimitExceeded => refusal,
        result => return result,
    };
    let Some(stored) = transact(call, vec![on_key(KeyVerb::Get)]).await? else {
        return Err(refusal);
    };
    let verbs = vec![
        on_key(KeyVerb::CheckIndex(stored.revision)),
        on_key(KeyVerb::Unlock(stored.content, holder)),
    ];
    if transact(call, verbs).await?.is_none() {
        return Err(refusal);
    }
    Err(refusal.followed_by("The lock was then released without the new value."))
}

/// Returns the last entry of a transaction, unless a verb has failed.
async fn transact(call: &Call, verbs: Vec<Verb>) -> Result<Option<ConsulEntry>, Refusal> {
    let key_requests = call.registry().keys();
    let outcome = key_requests.write_verbs(verbs, true, call.admitted.next_step());
    let VerbOutcome::Done(mut entries) = outcome.await? else {
        return Ok(None);
    };
    Ok(entries.pop())
}

pub(crate) async fn delete(call: Arc<Call>) -> Result<Response, Refusal> {
    call.parameters.read_options()?;
    call.parameters.check_exclusive(&["recurse", "cas"])?;
    let verb = if call.parameters.has("recurse") {
        Verb::DeleteTree(call.argument.parse()?)
    } else {
        let name = key_name(&call)?;
        let cas = number(&call, "cas")?.map(Revision::new);
        Verb::Key(name, cas.map_or(KeyVerb::Delete, KeyVerb::DeleteCas))
    };
    write(&call, verb).await
}

async fn write(call: &Call, verb: Verb) -> Result<Response, Refusal> {
    call.check_scope()?;
    let keys = call.registry().keys();
    let outcome = keys.write_verbs(vec![verb], false, call.admitted.next_step());
    let VerbOutcome::Failed(failures) = outcome.await? else {
        return short_response(call, &true);
    };
    match failures.first() {
        Some((_, VerbFailure::InvalidSession)) => {
            let id = call.parameters.get("acquire").unwrap_or_default();
            Err(Refusal::internal(format!("invalid session {id:?}")))
        }
        // Most clients ignore `false` for a write without a condition.
        Some((_, VerbFailure::NativeLock(lease))) => Err(Refusal::locked(native_lock(&call.argument, *lease))),
        Some(_) | None => short_response(call, &false),
    }
}

/// A parameter with an unsigned number. Consul passes on the error of Go.
fn number(call: &Call, name: &str) -> Result<Option<u64>, Refusal> {
    let Some(text) = call.parameters.get(name) else {
        return Ok(None);
    };
    let problem = match text.parse::<u64>() {
        Ok(number) if !text.starts_with('+') => return Ok(Some(number)),
        Err(error) if *error.kind() == IntErrorKind::PosOverflow => "value out of range",
        Ok(_) | Err(_) => "invalid syntax",
    };
    Err(Refusal::internal(format!(
        "strconv.ParseUint: parsing {text:?}: {problem}"
    )))
}
