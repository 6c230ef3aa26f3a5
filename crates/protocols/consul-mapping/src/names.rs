//! Names of Consul as names of the registry.
//!
//! Consul accepts any text as the name of a service or a node, and as an id. Texts that the registry accepts stay as they
//! are. In others, each byte that is not allowed becomes an underscore and two hexadecimal digits, after a prefix.

/// The beginning of encoded texts.
const ENCODED: &str = "x--";

/// Encodes a text. The result contains only `A-Z a-z 0-9 . _ -`, and colons if `may_have_colons`.
pub fn encode(text: &str, may_have_colons: bool) -> String {
    let is_allowed = |byte: u8| {
        byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-') || (byte == b':' && may_have_colons)
    };
    if text.bytes().all(is_allowed) && !text.starts_with(ENCODED) {
        return text.to_owned();
    }
    let encoded = text.bytes().map(|byte| match byte {
        b'_' => "_5F".to_owned(),
        byte if is_allowed(byte) => char::from(byte).to_string(),
        byte => format!("_{byte:02X}"),
    });
    ENCODED.chars().map(String::from).chain(encoded).collect()
}

/// The text that was encoded as `name`.
pub fn decode(name: &str) -> String {
    let decoded = name.strip_prefix(ENCODED).and_then(|encoded| {
        let mut parts = encoded.split('_');
        let mut bytes = parts.next()?.as_bytes().to_vec();
        for part in parts {
            bytes.push(u8::from_str_radix(part.get(..2)?, 16).ok()?);
            bytes.extend_from_slice(&part.as_bytes()[2..]);
        }
        String::from_utf8(bytes).ok()
    });
    decoded.unwrap_or_else(|| name.to_owned())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use quorate_fuzz::Fuzz;

    use super::*;

    #[test]
    fn usual_names_stay_as_they_are() {
        assert_eq!(encode("web-1_a.b", false), "web-1_a.b");
        assert_eq!(encode("host:80", true), "host:80");
        assert_eq!(encode("host:80", false), "x--host_3A80");
        assert_eq!(encode("a_b/c", false), "x--a_5Fb_2Fc");
        assert_eq!(decode("web-1"), "web-1");
    }

    #[test]
    fn damaged_names_do_not_panic() {
        let valid = any::<String>().prop_map(|text| encode(&text, false).into_bytes());
        Fuzz::new("decode", valid).decodes(|bytes| {
            std::str::from_utf8(bytes).is_ok_and(|name| !decode(name).is_empty() || name.is_empty() || name == ENCODED)
        });
    }

    proptest! {
        #[test]
        fn every_text_has_a_name_of_its_own(text: String, may_have_colons: bool) {
            let name = encode(&text, may_have_colons);
            prop_assert_eq!(decode(&name), text);
        }
    }
}
