//! Parses JSON into messages.
#![expect(clippy::wildcard_enum_match_arm, reason = "values of all other kinds are refused")]

use base64::prelude::{BASE64_STANDARD, Engine as _};
use prost_reflect::{DynamicMessage, EnumDescriptor, FieldDescriptor, Kind, MapKey, MessageDescriptor, Value};
use quorate_model::InvalidValue;
use quorate_proto::convert::{FieldContext as _, InvalidField};
use serde_json::{Map, Value as Json};

/// The message with these fields. Fields that it does not have belong to its field `nested`, if that is given.
///
/// Fields are named as in the output, as in the contract (`ttl_ms`), or, if they are repeated, in the singular. Numbers
/// may be texts. A repeated field may be a single value.
pub(in crate::http) fn message_from(
    descriptor: &MessageDescriptor,
    mut fields: Map<String, Json>,
    nested: Option<&str>,
) -> Result<DynamicMessage, InvalidField> {
    if let Some(nested) = nested {
        let (mut own, rest): (Map<_, _>, Map<_, _>) = fields
            .into_iter()
            .partition(|(name, _)| find_field(descriptor, name).is_some());
        let inner = descriptor.get_field_by_json_name(nested).map(|field| field.kind());
        let inner = inner
            .as_ref()
            .and_then(Kind::as_message)
            .expect("the routes name messages");
        if let Some(name) = rest.keys().find(|name| find_field(inner, name).is_none()) {
            return Err(unknown_field(&[descriptor, inner], name));
        }
        if !rest.is_empty() {
            let inner = own.entry(nested).or_insert_with(|| Json::Object(Map::new()));
            let Json::Object(inner) = inner else {
                return Err(invalid("expected an object")).field(nested);
            };
            for (name, value) in rest {
                let problem = match inner.get(&name) {
                    Some(given) if *given != value => format!("it is {value}, and {given} in {nested}"),
                    _ => {
                        inner.insert(name, value);
                        continue;
                    }
                };
                return Err(invalid(problem)).field(&name);
            }
        }
        fields = own;
    }
    let mut message = DynamicMessage::new(descriptor.clone());
    for (name, json) in fields {
        let field = find_field(descriptor, &name).ok_or_else(|| unknown_field(&[descriptor], &name))?;
        if json.is_null() {
            continue;
        }
        if message.has_field(&field) {
            return Err(invalid("it is given more than once")).field(&name);
        }
        check_oneof(&message, &field).field(&name)?;
        let value = field_value(&field, json)?;
        message.set_field(&field, value);
    }
    Ok(message)
}

/// Sets a field to a text from a URL. `path` consists of field names, separated by dots. A field that is set already
/// becomes a list.
pub(in crate::http) fn insert_text(
    fields: &mut Map<String, Json>,
    path: &str,
    text: String,
) -> Result<(), InvalidField> {
    let (name, rest) = path
        .split_once('.')
        .map_or((path, None), |(name, rest)| (name, Some(rest)));
    match (fields.get_mut(name), rest) {
        (None | Some(Json::Null), None) => {
            fields.insert(name.to_owned(), Json::String(text));
        }
        (Some(Json::Array(list)), None) => list.push(Json::String(text)),
        (Some(single), None) => *single = Json::Array(vec![single.take(), Json::String(text)]),
        (Some(Json::Object(inner)), Some(rest)) => {
            return insert_text(inner, rest, text).map_err(|error| error.within(name));
        }
        (Some(_), Some(_)) => return Err(invalid("expected an object")).field(name),
        (None, Some(rest)) => {
            let mut inner = Map::new();
            insert_text(&mut inner, rest, text)?;
            fields.insert(name.to_owned(), Json::Object(inner));
        }
    }
    Ok(())
}

fn find_field(descriptor: &MessageDescriptor, name: &str) -> Option<FieldDescriptor> {
    let plural = || descriptor.get_field_by_json_name(&format!("{name}s"));
    descriptor
        .get_field_by_json_name(name)
        .or_else(|| descriptor.get_field_by_name(name))
        .or_else(|| plural().filter(FieldDescriptor::is_list))
}

fn unknown_field(descriptors: &[&MessageDescriptor], name: &str) -> InvalidField {
    let fields = descriptors.iter().flat_map(|descriptor| descriptor.fields());
    let known: Vec<String> = fields.map(|field| field.json_name().to_owned()).collect();
    let known = if known.is_empty() {
        "there are none".to_owned()
    } else {
        format!("there are {}", known.join(", "))
    };
    InvalidField::new(name, InvalidValue::new("field", format!("it does not exist; {known}")))
}

/// Rejects a second field of a `oneof`, which would replace the first.
fn check_oneof(message: &DynamicMessage, field: &FieldDescriptor) -> Result<(), InvalidValue> {
    let Some(oneof) = field.containing_oneof() else {
        return Ok(());
    };
    let other = oneof.fields().find(|other| message.has_field(other));
    other.map_or(Ok(()), |other| {
        Err(invalid(format!("it cannot be combined with {}", other.json_name())))
    })
}

fn field_value(field: &FieldDescriptor, json: Json) -> Result<Value, InvalidField> {
    let name = field.json_name();
    if field.is_map() {
        return map_value(json).field(name);
    }
    if super::is_base64(field) {
        let bytes = json.as_str().and_then(|text| BASE64_STANDARD.decode(text).ok());
        let bytes = bytes.ok_or_else(|| invalid("expected base64 with padding, such as \"ODA4MA==\" for 8080"));
        return bytes.map(|bytes| Value::Bytes(bytes.into())).field(name);
    }
    let kind = field.kind();
    if !field.is_list() {
        return entry(&kind, json, name);
    }
    let entries = match json {
        Json::Array(entries) => entries,
        single => vec![single],
    };
    let parse = |(index, json)| entry(&kind, json, &format!("{name}[{index}]"));
    entries
        .into_iter()
        .enumerate()
        .map(parse)
        .collect::<Result<_, _>>()
        .map(Value::List)
}

/// All maps of the contract are from text to text.
fn map_value(json: Json) -> Result<Value, InvalidValue> {
    let Json::Object(entries) = json else {
        return Err(invalid("expected an object with texts"));
    };
    let text = |(key, json): (String, Json)| match json {
        Json::String(text) => Ok((MapKey::String(key), Value::String(text))),
        other => Err(invalid(format!("the value of {key:?} is {other}; write it in quotes"))),
    };
    entries.into_iter().map(text).collect::<Result<_, _>>().map(Value::Map)
}

/// A single value. `path` names it in errors.
fn entry(kind: &Kind, json: Json, path: &str) -> Result<Value, InvalidField> {
    match kind {
        Kind::Message(descriptor) => {
            let message = match json {
                Json::Object(fields) => message_from(descriptor, fields, None),
                Json::String(choice) => return chosen(descriptor, &choice).map(Value::Message).field(path),
                Json::Array(_) if super::only_list(descriptor).is_some() => {
                    let list = super::only_list(descriptor).map(|field| (field.json_name().to_owned(), json));
                    message_from(descriptor, list.into_iter().collect(), None)
                }
                _ => return Err(invalid("expected an object")).field(path),
            };
            message.map(Value::Message).map_err(|error| error.within(path))
        }
        Kind::Enum(kind) => enum_number(kind, &json).map(Value::EnumNumber).field(path),
        Kind::Bool => boolean(&json).map(Value::Bool).field(path),
        Kind::String | Kind::Bytes => match json {
            Json::String(text) if *kind == Kind::String => Ok(Value::String(text)),
            Json::String(text) => Ok(Value::Bytes(text.into_bytes().into())),
            // The error omits the value, which may be a secret.
            Json::Array(_) => Err(invalid("expected one text, not a list")).field(path),
            _ => Err(invalid("expected a text; write it in quotes")).field(path),
        },
        Kind::Uint32 => {
            let number = integer(&json).field(path)?;
            let number = u32::try_from(number).map_err(|_| invalid(format!("{number} is too large")));
            number.map(Value::U32).field(path)
        }
        // The contract has no other types.
        _ => integer(&json).map(Value::U64).field(path),
    }
}

/// A message of which only a `oneof` without further fields is set, such as `linearizable`. An empty text or `true` is a
/// message without fields.
fn chosen(descriptor: &MessageDescriptor, choice: &str) -> Result<DynamicMessage, InvalidValue> {
    let mut message = DynamicMessage::new(descriptor.clone());
    if matches!(choice, "" | "true") && descriptor.fields().len() == 0 {
        return Ok(message);
    }
    let is_plain = |field: &FieldDescriptor| {
        field.containing_oneof().is_some() && field.kind().as_message().is_some_and(|inner| inner.fields().len() == 0)
    };
    let choices: Vec<FieldDescriptor> = descriptor.fields().filter(is_plain).collect();
    let Some(field) = choices.iter().find(|field| field.json_name() == choice) else {
        let names: Vec<&str> = choices.iter().map(FieldDescriptor::json_name).collect();
        let expected = if names.is_empty() {
            "an object".to_owned()
        } else {
            format!("{}, or an object", names.join(", "))
        };
        return Err(invalid(format!("{choice:?} is not {expected}")));
    };
    message.set_field(field, field.default_value());
    Ok(message)
}

fn enum_number(kind: &EnumDescriptor, json: &Json) -> Result<i32, InvalidValue> {
    let words = || kind.values().filter_map(|value| super::enum_word(kind, value.number()));
    let found = match json {
        Json::String(text) => {
            let word = super::enum_value_word(kind.name(), &text.to_ascii_uppercase().replace('-', "_"));
            kind.values()
                .find(|value| super::enum_word(kind, value.number()) == Some(&word))
        }
        Json::Number(number) => {
            let number = number.as_i64().and_then(|number| i32::try_from(number).ok());
            number.and_then(|number| kind.get_value(number))
        }
        _ => None,
    };
    found.map(|value| value.number()).ok_or_else(|| {
        let words: Vec<&str> = words().collect();
        invalid(format!("{json} is not one of {}", words.join(", ")))
    })
}

/// An empty text is true, so that `?all` sets `all`.
pub(in crate::http) fn boolean(json: &Json) -> Result<bool, InvalidValue> {
    match json {
        Json::Bool(value) => Ok(*value),
        Json::String(text) if text.is_empty() || text == "true" => Ok(true),
        Json::String(text) if text == "false" => Ok(false),
        other => Err(invalid(format!("{other} is not true or false"))),
    }
}

fn integer(json: &Json) -> Result<u64, InvalidValue> {
    let number = match json {
        Json::Number(number) => number.as_u64(),
        Json::String(text) => text.trim().parse().ok(),
        _ => None,
    };
    number.ok_or_else(|| invalid(format!("{json} is not a whole number of 0 or more")))
}

fn invalid(problem: impl Into<String>) -> InvalidValue {
    InvalidValue::new("value", problem)
}
