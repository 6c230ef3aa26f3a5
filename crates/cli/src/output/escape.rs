//! Escapes invisible characters in texts from clients and members, which could otherwise make one line look like
//! another on a terminal.

use std::borrow::Cow;

/// Escapes invisible characters in a text, such as `\u{202e}`. Line breaks and tabs are kept.
pub(super) fn escape_invisible(text: &str) -> Cow<'_, str> {
    escaped(text, |c| c.escape_unicode().to_string())
}

/// The same for bytes that need not be UTF-8, such as `\xff`.
pub(super) fn escape_bytes(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(&escape_invisible(chunk.valid()));
        text.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    text
}

/// Escapes invisible characters in JSON, such as `\u202e`. The parsed text stays the same: outside of strings, JSON has
/// no invisible characters except line breaks.
pub(super) fn escape_invisible_json(json: &str) -> Cow<'_, str> {
    escaped(json, |c| {
        let mut units = [0; 2];
        let units = c.encode_utf16(&mut units).iter();
        units.map(|unit| format!("\\u{unit:04x}")).collect::<Vec<_>>().concat()
    })
}

fn escaped(text: &str, escape: impl Fn(char) -> String) -> Cow<'_, str> {
    if !text.contains(is_invisible) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len() + 8);
    for c in text.chars() {
        if is_invisible(c) {
            escaped.push_str(&escape(c));
        } else {
            escaped.push(c);
        }
    }
    Cow::Owned(escaped)
}

/// Returns true for control characters, and for Unicode format characters that change the text direction or have no
/// width.
fn is_invisible(c: char) -> bool {
    match c {
        '\n' | '\t' => false,
        '\u{ad}'
        | '\u{61c}'
        | '\u{180e}'
        | '\u{200b}'..='\u{200f}'
        | '\u{2028}'..='\u{202e}'
        | '\u{2060}'..='\u{206f}'
        | '\u{feff}'
        | '\u{fff9}'..='\u{fffb}'
        | '\u{e0000}'..='\u{e007f}' => true,
        _ => c.is_control(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::format::escape_controls;

    #[test]
    fn direction_marks_and_control_characters_are_escaped() {
        let marks = ('\u{202a}'..='\u{202e}').chain('\u{2066}'..='\u{2069}');
        for mark in marks.chain(['\u{200e}', '\u{200f}', '\u{61c}', '\u{200b}', '\u{1b}', '\u{9b}', '\r']) {
            let (text, escaped) = (format!("a{mark}b"), format!("a\\u{{{:x}}}b", u32::from(mark)));
            assert_eq!(escape_invisible(&text), escaped);
            assert!(!escape_controls(&text).contains(mark), "{escaped}");
        }
    }

    #[test]
    fn escaped_json_parses_to_the_same_text() {
        let text = "a\u{202e}b\u{9b}\u{1b}\u{e0041}\n\"c\"";
        let json = serde_json::to_string(text).unwrap();
        let escaped = escape_invisible_json(&json);
        assert!(escaped.is_ascii(), "{escaped}");
        assert_eq!(serde_json::from_str::<String>(&escaped).unwrap(), text);
    }

    #[test]
    fn text_in_any_language_is_unchanged() {
        for text in ["line\n\tline", "naïve café", "日本語", "שלום", "مرحبا", "🦀"] {
            assert!(matches!(escape_invisible(text), Cow::Borrowed(_)), "{text}");
        }
    }
}
