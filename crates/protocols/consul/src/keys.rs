//! Keys, sessions and transactions. The rules are in the state machine, and each write is one command.
//!
//! A member never repeats verbs that may be in a log: a second attempt could fail because of the first one, and report
//! a wrong `false`. Passing failures have the status 500, because the Go client gives up a lock at any other.

mod blocking;
pub(crate) mod read;
pub(crate) mod sessions;
pub(crate) mod transaction;
pub(crate) mod write;

use axum::response::{IntoResponse as _, Response};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use http::header::CONTENT_TYPE;
use quorate_model::{LeaseId, keys::KeyName};
use quorate_state::ConsulEntry;
use serde::Serialize;

use crate::{call::Call, refusal::Refusal};

pub(crate) use blocking::Counters;
pub(crate) use read::{CACHE_LEN_MAX, ResponseCache};

/// Responses up to this length are encoded in the handler, and are not compressed. That takes some microseconds.
const SHORT_LEN_MAX: usize = 16 << 10;

/// What an entry counts towards that length, beside its name and its value.
const ENTRY_LEN: usize = 256;

/// A key in a response.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct EntryJson {
    lock_index: u64,
    key: KeyName,
    flags: u64,
    value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    session: Option<String>,
    create_index: u64,
    modify_index: u64,
}

impl From<ConsulEntry> for EntryJson {
    fn from(entry: ConsulEntry) -> Self {
        let value = &entry.content.value;
        Self {
            lock_index: entry.lock_index,
            flags: entry.content.flags,
            value: (!value.is_empty()).then(|| BASE64_STANDARD.encode(&**value)),
            session: entry.session.map(|id| id.to_string()),
            create_index: entry.create_revision.get(),
            modify_index: entry.revision.get(),
            key: entry.name,
        }
    }
}

/// The key in the path.
fn key_name(call: &Call) -> Result<KeyName, Refusal> {
    Ok(call.required("Missing key name")?.parse()?)
}

/// A response without compression.
fn short_response(call: &Call, body: &impl Serialize) -> Result<Response, Refusal> {
    let body = call.admitted.respond(call.encode(body)?)?;
    Ok(([(CONTENT_TYPE, "application/json")], body).into_response())
}

/// Why a key cannot be changed here.
fn native_lock(key: &str, lease: LeaseId) -> String {
    format!("failed to change {key:?}, lease {lease} holds a lock of Quorate's own API there: see `quorate lock list`")
}
