//! The format of `consul kv export`: a JSON list of keys, with their flags, and their values in base64.

use std::sync::Arc;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use quorate_model::keys::{KeyEntry, Value};
use serde::{Deserialize, Serialize};

use super::transfer::Imported;

const EXAMPLE: &str = r#"[{"key": "app/port", "flags": 0, "value": "ODA="}]"#;

/// An element of the list. Consul's HTTP API capitalizes the names, and has `null` for an empty value.
#[derive(Debug, Serialize, Deserialize)]
struct Element {
    #[serde(alias = "Key")]
    key: String,
    #[serde(alias = "Flags")]
    flags: Option<u64>,
    // Required, so that a list of names empties no key.
    #[serde(alias = "Value", deserialize_with = "Option::deserialize")]
    value: Option<String>,
}

pub(super) fn format(entries: &[Arc<KeyEntry>]) -> Vec<u8> {
    let element = |entry: &Arc<KeyEntry>| Element {
        key: entry.key.name.to_string(),
        flags: Some(entry.flags),
        value: Some(BASE64_STANDARD.encode(&*entry.value)),
    };
    let elements: Vec<Element> = entries.iter().map(element).collect();
    format!("{}\n", crate::output::json(&elements)).into_bytes()
}

pub(super) fn parse(bytes: &[u8]) -> Result<Vec<Imported>, String> {
    let text = match bytes {
        // Windows PowerShell writes redirected output in this way.
        [0xFF, 0xFE, rest @ ..] => String::from_utf16le(rest).map_err(|_| "it is not valid UTF-16")?,
        _ => quorate_files::decode_text(bytes)
            .map_err(|error| error.to_string())?
            .to_owned(),
    };
    let elements: Vec<Element> =
        serde_json::from_str(&text).map_err(|error| format!("{error}; expected a list of keys, such as {EXAMPLE}"))?;
    elements.into_iter().map(decode).collect()
}

fn decode(Element { key, flags, value }: Element) -> Result<Imported, String> {
    // The program `base64` breaks long lines.
    let encoded = value.unwrap_or_default().replace(['\r', '\n'], "");
    let bytes = BASE64_STANDARD.decode(encoded);
    let bytes = bytes.map_err(|_| format!("the value of {key:?} is not base64"))?;
    Ok(Imported {
        value: Value::new(bytes).map_err(|problem| format!("{key:?}: {problem}"))?,
        name: key,
        flags: flags.unwrap_or_default(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_read_as_programs_save_them() {
        let text = "[\r\n\t{\"key\": \"é/🦀\", \"flags\": 18446744073709551615, \"value\": \"AP\\n8=\"},\r\n\
                    \t{\"Key\": \"dir/\", \"Flags\": 0, \"Value\": null, \"LockIndex\": 0}, {\"key\": \"b\", \"value\": \"\"}]\r\n";
        let expected = [("é/🦀", &b"\0\xFF"[..], u64::MAX), ("dir/", b"", 0), ("b", b"", 0)];
        let expected = expected.map(|(name, value, flags)| Imported {
            name: name.to_owned(),
            value: Value::new(value).unwrap(),
            flags,
        });
        let marked = format!("\u{feff}{text}");
        let utf_16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [text.as_bytes(), marked.as_bytes(), &utf_16] {
            assert_eq!(parse(bytes).unwrap(), expected, "{bytes:?}");
        }
    }

    #[test]
    fn invalid_files_are_rejected_with_the_reason() {
        for (bytes, reason) in [
            (&b""[..], "expected a list of keys"),
            (br#"{"key": "a"}"#, "expected a list of keys"),
            (br#"[{"key": "a"}]"#, "missing field `value`"),
            (br#"[{"value": ""}]"#, "missing field `key`"),
            (br#"[{"key": "a", "flags": 1.8e19}]"#, "expected u64"),
            (br#"[{"key": "a", "value": "plain text"}]"#, "\"a\" is not base64"),
            (b"\xFF\xFE[\0]", "not valid UTF-16"),
            (b"[\"\xE9\"]", "not valid UTF-8"),
        ] {
            let problem = parse(bytes).unwrap_err();
            assert!(problem.contains(reason), "{problem}");
        }
    }
}
