//! Messages of watches.

use bytes::Bytes;
use prost_reflect::{DynamicMessage, Value};
use quorate_proto::{convert::InvalidField, registry::WatchRequest, status::Reason};
use serde_json::{Map, Value as Json};

use super::{convert, message_from, write};
use crate::{contract::message, http::error::Failure};

const MESSAGE: &str = "quorate.registry.v1.WatchResponse";
const KEYS_MESSAGE: &str = "quorate.registry.v1.WatchKeysResponse";

/// A message to a watching client.
pub(in crate::http) struct WatchMessage {
    kind: String,
    content: DynamicMessage,
}

/// The request `kind` of a watching client with these fields. Those that a subscription does not have belong to its
/// filter.
pub(in crate::http) fn watch_request(kind: &str, fields: Map<String, Json>) -> Result<WatchRequest, InvalidField> {
    let descriptor = message("quorate.registry.v1.WatchRequest").expect("the contract has this message");
    let field = descriptor.get_field_by_name(kind).expect("the request has this kind");
    let inner = field.kind().as_message().expect("all kinds are messages").clone();
    let nested = inner.get_field_by_name("filter").map(|_| "filter");
    let content = message_from(&inner, fields, nested)?;
    let mut request = DynamicMessage::new(descriptor);
    request.set_field(&field, Value::Message(content));
    Ok(convert(&request))
}

// === impl WatchMessage ===

impl WatchMessage {
    /// Decodes a message. Returns `None` if it is not valid.
    pub(in crate::http) fn parse(bytes: &Bytes, is_of_keys: bool) -> Option<Self> {
        let descriptor = message(if is_of_keys { KEYS_MESSAGE } else { MESSAGE })?;
        let mut decoded = DynamicMessage::decode(descriptor, bytes.as_ref()).ok()?;
        let (field, mut told) = decoded.take_fields().find(|(_, value)| value.as_message().is_some())?;
        Some(Self {
            kind: field.json_name().to_owned(),
            content: std::mem::replace(told.as_message_mut()?, DynamicMessage::new(message(MESSAGE)?)),
        })
    }

    /// The name of its kind, such as `reset`.
    pub(in crate::http) fn kind(&self) -> &str {
        &self.kind
    }

    /// The epoch and revision that the client has after this message. Absent if other parts follow.
    pub(in crate::http) fn position(&self) -> Option<(u64, u64)> {
        let field = |name: &str| self.content.get_field_by_name(name);
        let has_more = field("more").is_some_and(|more| more.as_bool() == Some(true));
        let position = Some((field("epoch")?.as_u64()?, field("revision")?.as_u64()?));
        position.filter(|_| !has_more)
    }

    /// The error that ended the subscription.
    pub(in crate::http) fn refusal(&self) -> Option<Failure> {
        if self.kind != "ended" {
            return None;
        }
        let text = |name: &str| Some(self.content.get_field_by_name(name)?.as_str()?.to_owned());
        let reason = Reason::from_word(&text("reason")?).unwrap_or(Reason::Internal);
        Some(Failure::new(reason, text("message")?))
    }

    /// The JSON of its content.
    pub(in crate::http) fn json(&self) -> String {
        write::json_text(&self.content)
    }
}
