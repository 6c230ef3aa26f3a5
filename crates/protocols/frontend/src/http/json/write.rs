//! Writes messages as JSON.
#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "the contract has no values of other kinds"
)]

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MapKey, MessageDescriptor, ReflectMessage as _, Value};
use serde::{Serialize, Serializer, ser::SerializeMap as _};

use super::enum_word;

/// The largest integer up to which a double represents every integer. Programs that store numbers as doubles, such as
/// JavaScript and jq, round larger ones, so that these are texts.
const EXACT_MAX: u64 = 1 << 53;

/// The JSON of an encoded message. Fails if the bytes are not a message of this type.
pub(in crate::http) fn to_json(descriptor: MessageDescriptor, bytes: &[u8]) -> Result<Vec<u8>, prost::DecodeError> {
    let message = DynamicMessage::decode(descriptor, bytes)?;
    Ok(serde_json::to_vec(&Message(&message)).expect("messages contain text keys and plain values only"))
}

/// The JSON of a message as text.
pub(super) fn json_text(message: &DynamicMessage) -> String {
    serde_json::to_string(&Message(message)).expect("messages contain text keys and plain values only")
}

struct Message<'a>(&'a DynamicMessage);

/// A value of a field, or an entry of a repeated one.
struct Entry<'a> {
    kind: &'a Kind,
    value: &'a Value,
}

struct Entries<'a> {
    kind: &'a Kind,
    values: &'a [Value],
}

impl Serialize for Message<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let descriptor = self.0.descriptor();
        let mut object = serializer.serialize_map(Some(descriptor.fields().len()))?;
        for field in descriptor.fields() {
            serialize_field(self.0, &field, &mut object)?;
        }
        object.end()
    }
}

fn serialize_field<M: serde::ser::SerializeMap>(
    message: &DynamicMessage,
    field: &FieldDescriptor,
    object: &mut M,
) -> Result<(), M::Error> {
    let name = field.json_name();
    if field.supports_presence() && !message.has_field(field) {
        return object.serialize_entry(name, &None::<()>);
    }
    let kind = field.kind();
    let value = message.get_field(field);
    match &*value {
        Value::Bytes(bytes) if super::is_base64(field) => object.serialize_entry(name, &BASE64_STANDARD.encode(bytes)),
        Value::List(values) => object.serialize_entry(name, &Entries { kind: &kind, values }),
        // Sorted, so that equal messages have equal JSON.
        Value::Map(entries) => {
            let entries: BTreeMap<&str, &str> = entries.iter().filter_map(text_entry).collect();
            object.serialize_entry(name, &entries)
        }
        value => object.serialize_entry(name, &Entry { kind: &kind, value }),
    }
}

/// All maps of the contract are from text to text.
fn text_entry<'a>((key, value): (&'a MapKey, &'a Value)) -> Option<(&'a str, &'a str)> {
    Some((key.as_str()?, value.as_str()?))
}

impl Serialize for Entries<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { kind, values } = self;
        serializer.collect_seq(values.iter().map(|value| Entry { kind, value }))
    }
}

impl Serialize for Entry<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match (self.value, self.kind) {
            (Value::Message(message), _) => Message(message).serialize(serializer),
            (Value::EnumNumber(number), Kind::Enum(kind)) => enum_word(kind, *number).serialize(serializer),
            (Value::U64(number), _) if *number > EXACT_MAX => serializer.collect_str(number),
            (Value::U64(number), _) => number.serialize(serializer),
            (Value::U32(number), _) => number.serialize(serializer),
            (Value::Bool(value), _) => value.serialize(serializer),
            (Value::String(text), _) => text.serialize(serializer),
            (Value::Bytes(bytes), _) => String::from_utf8_lossy(bytes).serialize(serializer),
            // The contract has no other types.
            (value, _) => Err(serde::ser::Error::custom(format!("no JSON for {value:?}"))),
        }
    }
}
