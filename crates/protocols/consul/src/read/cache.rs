//! The cache of encoded responses, so that the queries that a change wakes share one.

use std::sync::Arc;

use bytes::Bytes;
use quorate_model::{ReadableServices, Revision};
use quorate_registry::CallerKey;

use super::rows::Rows;
use crate::{
    call::Call,
    index::Topic,
    mapping::{members, view::View},
    refusal::Refusal,
    reply,
};

/// The size of the cache: twice the entry for 10,000 instances of 1.3 KB each, which has the response and its rows.
pub(crate) const CACHE_LEN_MAX: usize = 64 << 20;

/// The largest entry with rows. The cache rejects entries above half of its size, and adds its own overhead.
const ENTRY_LEN_MAX: usize = CACHE_LEN_MAX / 2 - 4096;

/// Responses by their requests with the permissions. The version is the state of the members.
pub(crate) type ResponseCache = quorate_gateway::ResponseCache<Key, String, Cached>;

type Key = (String, ReadableServices, Option<CallerKey>);

/// A response in the cache.
#[derive(Debug, Clone)]
pub(crate) struct Cached {
    /// The revision of the view that it shows.
    revision: Revision,
    body: Bytes,
    /// Absent if the response is not a list, or if the rows are too large.
    rows: Option<Rows>,
}

/// The rows of an outdated list, and the revision that they show.
pub(super) type Previous<'a> = Option<(&'a Rows, Revision)>;

/// The result of rendering a response.
pub(super) enum Rendered {
    /// The previous rows are still correct.
    Unchanged,
    /// The JSON, with the rows if it is a list.
    New(Vec<u8>, Option<Rows>),
}

/// The body of a response whose topic has last changed at `changed`. A worker renders it unless the cache has it.
pub(super) async fn body(
    call: &Arc<Call>,
    view: View,
    (topic, changed): (&Topic, Revision),
    render: impl FnOnce(&Call, &View, Previous<'_>) -> Result<Rendered, Refusal> + Send + 'static,
) -> Result<Bytes, Refusal> {
    // What a client sees of nodes also depends on the services that it may register.
    let is_restricted = *view.0.readable() != ReadableServices::All && view.0.may_register_any();
    let caller = is_restricted.then(|| call.admitted.registry().caller_key());
    let key = (call.cache_key(), view.0.readable().clone(), caller);
    let version = version(call, topic);
    let revision = view.0.revision();
    // The index may contain a change that the view lacks.
    let needed = changed.min(revision);
    let find = move |call: &Call, key: &Key, version: &str| call.shared.responses.get(key, |known| known == version);
    if let Some(cached) = find(call, &key, &version).filter(|cached| cached.revision >= needed) {
        return Ok(cached.body);
    }
    let worker = call.admitted.worker().await?;
    // A query that the same change has woken may have rendered it meanwhile.
    let outdated = match find(call, &key, &version) {
        Some(cached) if cached.revision >= needed => return Ok(cached.body),
        outdated => outdated,
    };
    let call = Arc::clone(call);
    let rendering = worker.run(move || {
        let previous = (outdated.as_ref()).and_then(|cached| Some((cached.rows.as_ref()?, cached.revision)));
        let (body, rows) = match render(&call, &view, previous)? {
            Rendered::Unchanged => {
                let Cached { body, rows, .. } = outdated.expect("only previous rows can be unchanged");
                (body, rows)
            }
            Rendered::New(json, rows) => (reply::compress(&call, json).into(), rows),
        };
        // The cache contains the key twice.
        let len = body.len() + 2 * key.0.len() + version.len();
        let rows = rows.filter(|rows| len + rows.memory() <= ENTRY_LEN_MAX);
        let len = len + rows.as_ref().map_or(0, Rows::memory);
        let cached = Cached {
            revision,
            body: body.clone(),
            rows,
        };
        call.shared.responses.insert(key, version, cached, len);
        Ok(body)
    });
    rendering.await?
}

/// The state of the members, if the topic depends on it. They fail and recover without a change of the catalog.
fn version(call: &Call, topic: &Topic) -> String {
    let is_one_service = matches!(topic, Topic::Service(name) | Topic::Health(name) if name != members::SERVICE);
    format!("{:?}", (!is_one_service).then(|| call.members()))
}
