//! JSON of the messages of the contract.
//!
//! Names, numbers and structure are those of the command line's `--output json`: field names in lowerCamelCase, numbers
//! as numbers, enum values as lower-case words, and a value for every field; absent ones are `null`.

mod parse;
mod recent;
mod watch;
mod write;

use std::{collections::HashMap, sync::LazyLock};

use prost_reflect::{DynamicMessage, EnumDescriptor, FieldDescriptor, MessageDescriptor};
use quorate_proto::convert::InvalidField;
use serde_json::{Map, Value};

use crate::contract::{POOL, message};

pub(super) use parse::{boolean, insert_text, message_from};
pub(super) use recent::{JsonParts, RecentJson};
pub(super) use watch::{WatchMessage, watch_request};
pub(super) use write::to_json;

/// The words for the values of each enum, by its full name.
static ENUM_WORDS: LazyLock<HashMap<String, HashMap<i32, String>>> = LazyLock::new(|| {
    let enums = POOL.all_enums();
    enums.map(|kind| (kind.full_name().to_owned(), words(&kind))).collect()
});

/// The message `name` of the registry with these fields, as its generated type.
pub(super) fn typed<M: prost::Message + Default>(name: &str, fields: Map<String, Value>) -> Result<M, InvalidField> {
    let descriptor = message(&format!("quorate.registry.v1.{name}")).expect("the contract has this message");
    message_from(&descriptor, fields, None).map(|message| convert(&message))
}

/// The same message as its generated type.
fn convert<M: prost::Message + Default>(message: &DynamicMessage) -> M {
    message.transcode_to().expect("both types have the same descriptor")
}

/// The field of a message that has only one, which is a list. Requests may contain the list instead of the message.
pub(super) fn only_list(message: &MessageDescriptor) -> Option<FieldDescriptor> {
    let mut fields = message.fields();
    let first = fields.next().filter(FieldDescriptor::is_list);
    first.filter(|_| fields.next().is_none())
}

/// Whether a field is written as base64: it contains the value of a key. Other bytes are text.
pub(super) fn is_base64(field: &FieldDescriptor) -> bool {
    field.name() == "value" && field.kind() == prost_reflect::Kind::Bytes
}

/// The word for a value of an enum; absent for "not specified" and for unknown values.
pub(super) fn enum_word(kind: &EnumDescriptor, number: i32) -> Option<&'static str> {
    ENUM_WORDS.get(kind.full_name())?.get(&number).map(String::as_str)
}

/// `HEALTH_PASSING` of the enum `Health` is `passing`.
fn words(kind: &EnumDescriptor) -> HashMap<i32, String> {
    let words = kind
        .values()
        .map(|value| (value.number(), enum_value_word(kind.name(), value.name())));
    words.filter(|(_, word)| word != "unspecified").collect()
}

fn enum_value_word(kind: &str, value: &str) -> String {
    let mut prefix = String::new();
    for letter in kind.chars() {
        if letter.is_ascii_uppercase() && !prefix.is_empty() {
            prefix.push('_');
        }
        prefix.push(letter.to_ascii_uppercase());
    }
    prefix.push('_');
    let word = value.strip_prefix(&prefix).unwrap_or(value);
    word.to_ascii_lowercase().replace('_', "-")
}

#[cfg(test)]
mod tests;
