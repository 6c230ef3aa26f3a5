//! `GET /v1/kv/KEY`: a key, its bare value, a tree, or the names in a tree.

use std::sync::Arc;

use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use http::{
    StatusCode,
    header::{CONTENT_LENGTH, CONTENT_SECURITY_POLICY, CONTENT_TYPE},
};
use quorate_model::{
    NamespaceName, Revision,
    keys::{KeyPrefix, KeyScope, PackedEntry},
};
use quorate_registry::ReadableKeys;
use quorate_state::ConsulEntry;

use super::{
    ENTRY_LEN, EntryJson, SHORT_LEN_MAX,
    blocking::{self, Current, Target},
    key_name,
};
use crate::{call::Call, json, refusal::Refusal, reply};

/// The size of the cache. Lists of keys are rarer than lists of services.
pub(crate) const CACHE_LEN_MAX: usize = 16 << 20;

/// The least JSON of an entry beside its name and its value.
const ENTRY_JSON_LEN_MIN: usize = 76;

/// Long responses by their requests with the readable scopes. The version is the index.
pub(crate) type ResponseCache = quorate_gateway::ResponseCache<String, Revision, Bytes>;

/// What a response shows of its keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Shape {
    Entries,
    Names,
    Raw,
}

pub(crate) async fn get(call: Arc<Call>) -> Result<Response, Refusal> {
    let options = call.parameters.read_options()?;
    let has = |name| call.parameters.has(name);
    let namespace = NamespaceName::default();
    let is_tree = has("keys") || has("recurse");
    let scope = if is_tree {
        KeyScope::new(namespace, call.argument.parse::<KeyPrefix>()?)
    } else {
        KeyScope::new(namespace, key_name(&call)?)
    };
    let shape = if has("keys") {
        Shape::Names
    } else if has("raw") && !is_tree {
        Shape::Raw
    } else {
        Shape::Entries
    };
    let Current { keys, header, index } = blocking::query(&call, &Target::Keys(scope.clone()), options).await?;
    let filtered = reply::filtered_header(is_tree && keys.visible(&scope) != [scope.clone()]);
    let first = keys.list(&scope, |entries| {
        entries.next().map(|entry| entry.shared_value().bytes().clone())
    });
    let response = match (first, shape) {
        (None, _) if shape != Shape::Names || !call.argument.is_empty() => StatusCode::NOT_FOUND.into_response(),
        // A value may be a page with scripts.
        (Some(value), Shape::Raw) => (
            [(CONTENT_TYPE, "text/plain"), (CONTENT_SECURITY_POLICY, "sandbox")],
            [(CONTENT_LENGTH, value.len())],
            call.admitted.respond(value)?,
        )
            .into_response(),
        _ if is_short(&keys, &scope, shape) => {
            let body = call.admitted.respond(render(&call, &keys, &scope, shape)?)?;
            ([(CONTENT_TYPE, "application/json")], body).into_response()
        }
        _ => {
            let body = Box::pin(long_body(&call, (keys, index), scope, shape)).await?;
            reply::json_response(&call, body.len(), call.admitted.respond_shared(body)?)
        }
    };
    Ok((reply::query_headers(index, &header, options), filtered, response).into_response())
}

fn is_short(keys: &ReadableKeys, scope: &KeyScope, shape: Shape) -> bool {
    let value_len = |entry: &PackedEntry| if shape == Shape::Names { 0 } else { entry.value().len() };
    let len = |entry: &PackedEntry| ENTRY_LEN + entry.name().len() + value_len(entry);
    let examined = SHORT_LEN_MAX / ENTRY_LEN + 1;
    keys.list(scope, |entries| entries.take(examined).map(len).sum::<usize>()) <= SHORT_LEN_MAX
}

/// A worker renders a long response once for all queries that a change wakes.
async fn long_body(
    call: &Arc<Call>,
    (keys, index): (ReadableKeys, Revision),
    scope: KeyScope,
    shape: Shape,
) -> Result<Bytes, Refusal> {
    let request = format!("{} {:?}", call.cache_key(), keys.visible(&scope));
    let find = || call.shared.key_responses.get(&request, |known| *known == index);
    if let Some(body) = find() {
        return Ok(body);
    }
    let worker = call.admitted.worker().await?;
    if let Some(body) = find() {
        return Ok(body);
    }
    let call = Arc::clone(call);
    let rendering = worker.run(move || {
        let body = Bytes::from(reply::compress(&call, render(&call, &keys, &scope, shape)?));
        // The cache contains the request twice.
        let len = body.len() + 2 * request.len();
        call.shared.key_responses.insert(request, index, body.clone(), len);
        Ok(body)
    });
    rendering.await?
}

fn render(call: &Call, keys: &ReadableKeys, scope: &KeyScope, shape: Shape) -> Result<Vec<u8>, Refusal> {
    let too_long = |_| {
        let text = "The response is longer than 64 MiB: read a longer prefix, or use `quorate key export`";
        Refusal::new(StatusCode::UNPROCESSABLE_ENTITY, text)
    };
    if shape == Shape::Names {
        // Old clients have this spelling.
        let separator = (call.parameters.get("separator")).or(call.parameters.get("seperator"));
        let separator = separator.unwrap_or_default();
        let encoded = keys.list(scope, |entries| {
            let all = entries.map(PackedEntry::name);
            call.encode(&json::list(top_names(all, call.argument.len(), separator)))
        });
        return encoded.map_err(too_long);
    }
    // A tree that is far too large is refused without taking memory.
    let least_len = |entry: &PackedEntry| ENTRY_JSON_LEN_MIN + entry.name().len() + entry.value().len() * 4 / 3;
    json::check_len(keys.list(scope, |entries| entries.map(least_len).sum())).map_err(too_long)?;
    let encoded = keys.list(scope, |entries| {
        let all = entries.map(|entry| EntryJson::from(ConsulEntry::from(&*entry.unpack())));
        call.encode(&json::list(all))
    });
    encoded.map_err(too_long)
}

/// Cuts sorted names after the first separator that follows their prefix, and removes repetitions.
fn top_names<'a>(
    names: impl Iterator<Item = &'a str>,
    prefix_len: usize,
    separator: &str,
) -> impl Iterator<Item = &'a str> {
    let cut = names.map(move |name| {
        let found = name[prefix_len..].find(separator).filter(|_| !separator.is_empty());
        found.map_or(name, |start| &name[..prefix_len + start + separator.len()])
    });
    let mut last = None;
    cut.filter(move |name| last.replace(*name) != Some(*name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_cut_after_the_first_separator_behind_the_prefix() {
        let all = ["ä/b", "ä/c/", "ä/c/d", "ä/c/e/f", "ä/g--h"];
        let names = |prefix: &str, separator| top_names(all.into_iter(), prefix.len(), separator).collect::<Vec<_>>();
        assert_eq!(names("ä/", "/"), ["ä/b", "ä/c/", "ä/g--h"]);
        assert_eq!(names("ä", "/"), ["ä/"]);
        assert_eq!(names("ä/", "--")[4], "ä/g--");
        assert_eq!(names("ä/", ""), all);
    }
}
