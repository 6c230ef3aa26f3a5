//! Reads JSON objects as Consul does: names in any letter case, `null` for absent fields, and no unknown fields.

use std::{collections::BTreeMap, time::Duration};

use http::StatusCode;
use quorate_gateway::json_memory;
use serde_json::{Map, Value as Json, error::Category};

use super::duration;
use crate::refusal::Refusal;

/// The longest body. A registration has at most a node and a service, of 54 KiB each.
const BODY_LEN_MAX: usize = 256 << 10;

/// The fields of an object that have not been read yet.
#[derive(Debug, Clone, Default)]
pub(crate) struct Fields(Map<String, Json>);

/// A type of Go, for errors.
type GoType = &'static str;

// === impl Fields ===

impl Fields {
    /// The memory of the fields of a body. Fails if the body is too long.
    pub(crate) fn memory(body: &[u8]) -> Result<usize, Refusal> {
        if body.len() > BODY_LEN_MAX {
            let text = format!("The body is longer than {} KiB", BODY_LEN_MAX >> 10);
            return Err(Refusal::new(StatusCode::PAYLOAD_TOO_LARGE, text));
        }
        Ok(json_memory(body))
    }

    /// Parses the body of a request.
    pub(crate) fn parse(body: &[u8]) -> Result<Self, Refusal> {
        Self::of(Self::parse_value(body)?, "", "struct")
    }

    /// Parses a body that is a list of objects.
    pub(crate) fn parse_list(body: &[u8], (list, element): (GoType, GoType)) -> Result<Vec<Self>, Refusal> {
        match Self::parse_value(body)? {
            Json::Null => Ok(Vec::new()),
            Json::Array(values) => values.into_iter().map(|value| Self::of(value, "", element)).collect(),
            other @ (Json::Bool(_) | Json::Number(_) | Json::String(_) | Json::Object(_)) => {
                Err(mismatch(&other, "", list))
            }
        }
    }

    fn parse_value(body: &[u8]) -> Result<Json, Refusal> {
        if body.starts_with(b"\xff\xfe") || body.starts_with(b"\xfe\xff") {
            return Err(Refusal::malformed("the body is UTF-16: save it as UTF-8"));
        }
        // Editors on Windows begin files with a byte-order mark.
        let text = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
        if text.trim_ascii().is_empty() {
            return Err(Refusal::malformed("EOF"));
        }
        serde_json::from_slice(text).map_err(|error| {
            let is_cut = error.classify() == Category::Eof;
            Refusal::malformed(if is_cut {
                "unexpected EOF".to_owned()
            } else {
                error.to_string()
            })
        })
    }

    fn of(value: Json, name: &str, expected: GoType) -> Result<Self, Refusal> {
        match value {
            Json::Object(fields) => Ok(Self(fields)),
            Json::Null => Ok(Self::default()),
            other @ (Json::Bool(_) | Json::Number(_) | Json::String(_) | Json::Array(_)) => {
                Err(mismatch(&other, name, expected))
            }
        }
    }

    /// Whether there is such a field, which may be `null`.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.0.keys().any(|key| is_same(key, name))
    }

    /// Whether there is such a field, and it is not `null`.
    pub(crate) fn is_set(&self, name: &str) -> bool {
        self.0.iter().any(|(key, value)| is_same(key, name) && !value.is_null())
    }

    /// Removes a field. `null` counts as absent.
    pub(crate) fn take(&mut self, name: &str) -> Option<Json> {
        let keys = self.0.keys().filter(|key| is_same(key, name));
        let keys: Vec<String> = keys.cloned().collect();
        let values: Vec<Json> = keys.iter().filter_map(|key| self.0.remove(key)).collect();
        values.into_iter().rfind(|value| !value.is_null())
    }

    /// Removes fields that have no effect.
    pub(crate) fn ignore(&mut self, names: &[&str]) {
        self.0.retain(|key, _| !names.iter().any(|name| is_same(key, name)));
    }

    /// Removes the fields of a feature that Quorate does not have. Refuses all values but their defaults.
    pub(crate) fn refuse(&mut self, names: &[&str], feature: &str) -> Result<(), Refusal> {
        let used = names
            .iter()
            .find(|name| self.take(name).is_some_and(|value| !is_default(&value)));
        used.map_or(Ok(()), |name| Err(Refusal::unsupported(&format!("{feature} ({name})"))))
    }

    /// A duration. Zero counts as absent.
    pub(crate) fn duration(&mut self, name: &str) -> Result<Option<Duration>, Refusal> {
        let Some(value) = self.take(name).filter(|value| *value != "") else {
            return Ok(None);
        };
        let duration = duration::from_json(&value);
        let duration = duration.ok_or_else(|| Refusal::malformed(format!("time: invalid duration {value}")))?;
        Ok(Some(duration).filter(|duration| !duration.is_zero()))
    }

    /// A text, which is empty if the field is absent.
    pub(crate) fn text(&mut self, name: &str) -> Result<String, Refusal> {
        match self.take(name) {
            None => Ok(String::new()),
            Some(value) => text(value, name),
        }
    }

    pub(crate) fn boolean(&mut self, name: &str) -> Result<bool, Refusal> {
        match self.take(name) {
            None => Ok(false),
            Some(Json::Bool(value)) => Ok(value),
            Some(other) => Err(mismatch(&other, name, "bool")),
        }
    }

    pub(crate) fn integer(&mut self, name: &str) -> Result<i64, Refusal> {
        match self.take(name) {
            None => Ok(0),
            Some(value) => value.as_i64().ok_or_else(|| mismatch(&value, name, "int")),
        }
    }

    pub(crate) fn texts(&mut self, name: &str) -> Result<Vec<String>, Refusal> {
        let value = self.take(name);
        value.map_or_else(|| Ok(Vec::new()), |value| texts(value, name))
    }

    /// A map from texts to texts.
    pub(crate) fn map(&mut self, name: &str) -> Result<BTreeMap<String, String>, Refusal> {
        let Self(entries) = self.object(name)?;
        let entries = entries.into_iter();
        entries.map(|(key, value)| Ok((key, text(value, name)?))).collect()
    }

    /// A map from texts to lists of texts.
    pub(crate) fn multimap(&mut self, name: &str) -> Result<BTreeMap<String, Vec<String>>, Refusal> {
        let Self(entries) = self.object(name)?;
        let entries = entries.into_iter();
        entries.map(|(key, value)| Ok((key, texts(value, name)?))).collect()
    }

    /// A nested object, which is empty if the field is absent.
    pub(crate) fn object(&mut self, name: &str) -> Result<Self, Refusal> {
        Self::of(self.take(name).unwrap_or_default(), name, "struct")
    }

    /// A list of objects.
    pub(crate) fn objects(&mut self, name: &str) -> Result<Vec<Self>, Refusal> {
        match self.take(name) {
            None => Ok(Vec::new()),
            Some(Json::Array(values)) => {
                let values = values.into_iter();
                values.map(|value| Self::of(value, name, "struct")).collect()
            }
            Some(other) => Err(mismatch(&other, name, "slice")),
        }
    }

    /// The entries of a map from texts to objects.
    pub(crate) fn entries(self, name: &str) -> Result<Vec<(String, Self)>, Refusal> {
        let Self(entries) = self;
        let entries = entries.into_iter();
        entries
            .map(|(key, value)| Ok((key, Self::of(value, name, "struct")?)))
            .collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether all values are the defaults of their types, also in nested objects.
    pub(crate) fn is_default(&self) -> bool {
        self.0.values().all(is_default)
    }

    /// Rejects fields that have not been read.
    pub(crate) fn finish(self) -> Result<(), Refusal> {
        match self.0.keys().next() {
            None => Ok(()),
            Some(name) => Err(Refusal::malformed(format!("json: unknown field {name:?}"))),
        }
    }
}

pub(super) fn is_default(value: &Json) -> bool {
    match value {
        Json::Null => true,
        Json::Bool(value) => !value,
        Json::Number(number) => number.as_f64() == Some(0.0),
        Json::String(text) => text.is_empty(),
        Json::Array(values) => values.is_empty(),
        Json::Object(fields) => fields.values().all(is_default),
    }
}

fn text(value: Json, name: &str) -> Result<String, Refusal> {
    match value {
        Json::String(text) => Ok(text),
        Json::Null => Ok(String::new()),
        other @ (Json::Bool(_) | Json::Number(_) | Json::Array(_) | Json::Object(_)) => {
            Err(mismatch(&other, name, "string"))
        }
    }
}

fn texts(value: Json, name: &str) -> Result<Vec<String>, Refusal> {
    let Json::Array(values) = value else {
        return Err(mismatch(&value, name, "[]string"));
    };
    values.into_iter().map(|value| text(value, name)).collect()
}

/// Whether a key means the field `name`. Some fields have another name with underscores.
fn is_same(key: &str, name: &str) -> bool {
    let letters = key.bytes().filter(|byte| *byte != b'_');
    letters
        .map(|byte| byte.to_ascii_lowercase())
        .eq(name.bytes().map(|byte| byte.to_ascii_lowercase()))
}

pub(super) fn type_name(value: &Json) -> &'static str {
    match value {
        Json::Null => "null",
        Json::Bool(_) => "bool",
        Json::Number(_) => "number",
        Json::String(_) => "string",
        Json::Array(_) => "array",
        Json::Object(_) => "object",
    }
}

fn mismatch(found: &Json, name: &str, expected: GoType) -> Refusal {
    let found = type_name(found);
    let target = if name.is_empty() {
        format!("value of type {expected}")
    } else {
        format!("struct field .{name} of type {expected}")
    };
    Refusal::malformed(format!("json: cannot unmarshal {found} into Go {target}"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use quorate_fuzz::Fuzz;

    use super::*;

    fn fields(body: &str) -> Fields {
        Fields::parse(body.as_bytes()).unwrap()
    }

    #[test]
    fn names_are_accepted_in_any_case_and_with_underscores() {
        let mut fields = fields(r#"{"NAME": "web", "enable_tag_override": true, "Port": null, "Tags": ["a"]}"#);
        assert_eq!(fields.text("Name"), Ok("web".to_owned()));
        assert_eq!(fields.boolean("EnableTagOverride"), Ok(true));
        assert_eq!(fields.integer("Port"), Ok(0));
        assert_eq!(fields.texts("Tags"), Ok(vec!["a".to_owned()]));
        assert_eq!(fields.finish(), Ok(()));
    }

    #[test]
    fn errors_have_the_words_of_consul() {
        let text = |error: Refusal| format!("{error:?}");
        assert!(text(Fields::parse(b"").unwrap_err()).contains("Request decode failed: EOF"));
        assert!(text(Fields::parse(b"{\"a\":1").unwrap_err()).contains("unexpected EOF"));
        assert!(text(fields("{\"a\":1}").finish().unwrap_err()).contains("unknown field"));
        let expected = "cannot unmarshal number into Go struct field .Name of type string";
        assert!(text(fields("{\"name\":1}").text("Name").unwrap_err()).contains(expected));
    }

    #[test]
    fn damaged_bodies_do_not_panic() {
        let valid = "[a-z]{1,8}".prop_map(|name| format!("{{\"{name}\": [1, {{}}]}}").into_bytes());
        Fuzz::new("Fields::parse", valid).decodes(|body| Fields::parse(body).is_ok());
    }
}
