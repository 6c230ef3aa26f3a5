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
    let utf_16 = decode_utf_16(bytes)?;
    let text = quorate_files::decode_text(utf_16.as_ref().map_or(bytes, String::as_bytes));
    let elements: Vec<Element> = serde_json::from_str(text.map_err(|error| error.to_string())?)
        .map_err(|error| format!("{error}; expected a list of keys, such as {EXAMPLE}"))?;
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

/// Decodes the text if it is UTF-16, as Windows PowerShell writes redirected output. JSON begins with ASCII.
fn decode_utf_16(bytes: &[u8]) -> Result<Option<String>, String> {
    let unit = match bytes {
        [0xFF, 0xFE, ..] | [1..=127, 0, ..] => u16::from_le_bytes,
        [0xFE, 0xFF, ..] | [0, 1..=127, ..] => u16::from_be_bytes,
        _ => return Ok(None),
    };
    let (pairs, rest) = bytes.as_chunks::<2>();
    let text: Result<String, _> = char::decode_utf16(pairs.iter().copied().map(unit)).collect();
    let text = text.ok().filter(|_| rest.is_empty());
    text.map(Some).ok_or_else(|| "it is not valid UTF-16".to_owned())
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
        for text in [text.to_owned(), format!("\u{feff}{text}")] {
            let little: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let big: Vec<u8> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
            for bytes in [text.as_bytes(), &little, &big] {
                assert_eq!(parse(bytes).unwrap(), expected, "{bytes:?}");
            }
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
