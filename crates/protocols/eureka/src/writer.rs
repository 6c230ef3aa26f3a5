//! Writes a document as JSON or as XML, so that both formats have one description.

use std::{fmt::Display, io::Write as _};

use flate2::{Compression, write::GzEncoder};

/// The bytes that are compressed at a time.
const PIECE_LEN: usize = 64 << 10;

const INFALLIBLE: &str = "memory accepts all writes";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Format {
    Json,
    Xml,
}

/// The representation of a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Encoding {
    pub(crate) format: Format,
    pub(crate) is_compressed: bool,
}

/// A document that is being written. Names of elements are constants, unless a method says otherwise.
#[derive(Debug)]
pub(crate) struct Writer {
    format: Format,
    /// The text that was not compressed yet.
    text: Vec<u8>,
    compressor: Option<GzEncoder<Vec<u8>>>,
    /// The length of the text that was compressed.
    compressed_text_len: usize,
    /// Whether the current JSON object or list has a value.
    needs_comma: bool,
}

impl Writer {
    pub(crate) fn new(encoding: Encoding) -> Self {
        let beginning = match encoding.format {
            Format::Json => "{",
            Format::Xml => r#"<?xml version="1.0" encoding="UTF-8"?>"#,
        };
        Self {
            format: encoding.format,
            text: beginning.into(),
            compressor: (encoding.is_compressed).then(|| GzEncoder::new(Vec::new(), Compression::fast())),
            compressed_text_len: 0,
            needs_comma: false,
        }
    }

    /// Selects a value by the format.
    pub(crate) fn either<T>(&self, json: T, xml: T) -> T {
        match self.format {
            Format::Json => json,
            Format::Xml => xml,
        }
    }

    /// Writes an element with children.
    pub(crate) fn object(&mut self, name: &str, children: impl FnOnce(&mut Self)) {
        self.object_with(name, None, children);
    }

    /// The same with an attribute, whose name and value are constants.
    pub(crate) fn object_with(
        &mut self,
        name: &str,
        attribute: Option<(&str, &str)>,
        children: impl FnOnce(&mut Self),
    ) {
        match (self.format, attribute) {
            (Format::Json, _) => {
                self.open(name);
                self.json_object(|writer| {
                    if let Some((key, value)) = attribute {
                        writer.text(&format!("@{key}"), value);
                    }
                    children(writer);
                });
                return;
            }
            (Format::Xml, Some((key, value))) => self.push(&["<", name, " ", key, "=\"", value, "\">"]),
            (Format::Xml, None) => self.open(name),
        }
        children(self);
        self.close(name);
    }

    /// Writes an element for each item. In JSON they are a list, also if there is one or none.
    pub(crate) fn list<T>(&mut self, name: &str, items: impl Iterator<Item = T>, children: impl Fn(&mut Self, T)) {
        if self.format == Format::Xml {
            return items.for_each(|item| self.object(name, |writer| children(writer, item)));
        }
        self.open(name);
        self.push(&["["]);
        for (index, item) in items.enumerate() {
            self.push(&[if index == 0 { "" } else { "," }]);
            self.json_object(|writer| children(writer, item));
        }
        self.push(&["]"]);
    }

    /// Writes an element with a text. In XML, characters that it cannot contain become U+FFFD.
    pub(crate) fn text(&mut self, name: &str, value: &str) {
        self.open(name);
        match self.format {
            Format::Json => serde_json::to_writer(&mut self.text, value).expect(INFALLIBLE),
            Format::Xml => self.escape_xml(value),
        }
        self.close(name);
    }

    /// The same with a name from a client. XML lacks the entries that it cannot express.
    pub(crate) fn entry(&mut self, name: &str, value: &str) {
        if self.format == Format::Json || (is_xml_name(name) && value.chars().all(is_xml_character)) {
            self.text(name, value);
        }
    }

    pub(crate) fn number(&mut self, name: &str, value: impl Display) {
        self.open(name);
        write!(self.text, "{value}").expect(INFALLIBLE);
        self.close(name);
    }

    /// Writes a number as the content of an element that has an attribute.
    pub(crate) fn content(&mut self, value: impl Display) {
        if self.format == Format::Json {
            self.open("$");
        }
        write!(self.text, "{value}").expect(INFALLIBLE);
    }

    /// The approximate length of the response so far.
    pub(crate) fn len(&self) -> usize {
        self.text.len() + self.compressor.as_ref().map_or(0, |it| it.get_ref().len())
    }

    /// The length of the document so far, without compression.
    pub(crate) fn text_len(&self) -> usize {
        self.compressed_text_len + self.text.len()
    }

    pub(crate) fn finish(mut self) -> Vec<u8> {
        self.push(&[self.either("}", "")]);
        let mut bytes = match self.compressor {
            Some(mut compressor) => {
                let written = compressor.write_all(&self.text);
                written.and_then(|()| compressor.finish()).expect(INFALLIBLE)
            }
            None => self.text,
        };
        // Limits count the length.
        bytes.shrink_to_fit();
        bytes
    }

    fn open(&mut self, name: &str) {
        if let Some(compressor) = self.compressor.as_mut().filter(|_| self.text.len() >= PIECE_LEN) {
            compressor.write_all(&self.text).expect(INFALLIBLE);
            self.compressed_text_len += self.text.len();
            self.text.clear();
        }
        if self.format == Format::Xml {
            return self.push(&["<", name, ">"]);
        }
        if std::mem::replace(&mut self.needs_comma, true) {
            self.text.push(b',');
        }
        serde_json::to_writer(&mut self.text, name).expect(INFALLIBLE);
        self.text.push(b':');
    }

    fn close(&mut self, name: &str) {
        if self.format == Format::Xml {
            self.push(&["</", name, ">"]);
        }
    }

    fn json_object(&mut self, children: impl FnOnce(&mut Self)) {
        self.text.push(b'{');
        self.needs_comma = false;
        children(self);
        self.text.push(b'}');
        self.needs_comma = true;
    }

    fn escape_xml(&mut self, value: &str) {
        let mut written = 0;
        for (index, character) in value.char_indices() {
            let escaped = match character {
                '&' => "&amp;",
                '<' => "&lt;",
                '>' => "&gt;",
                // Parsers replace it with a line feed.
                '\r' => "&#13;",
                _ if is_xml_character(character) => continue,
                _ => "\u{fffd}",
            };
            self.push(&[&value[written..index], escaped]);
            written = index + character.len_utf8();
        }
        self.push(&[&value[written..]]);
    }

    fn push(&mut self, parts: &[&str]) {
        for part in parts {
            self.text.extend_from_slice(part.as_bytes());
        }
    }
}

/// Whether XML 1.0 allows a character.
pub(crate) fn is_xml_character(character: char) -> bool {
    matches!(character, '\t' | '\n' | '\r' | ' '..='\u{fffd}' | '\u{10000}'..)
}

/// Whether all parsers accept a name for an element. They differ outside of ASCII, and a colon needs a namespace.
fn is_xml_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-' | b'.');
    name.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_') && name.bytes().all(is_allowed)
}
