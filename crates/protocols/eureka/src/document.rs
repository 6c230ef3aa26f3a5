//! Reads a body in JSON or in XML, as Eureka's JSON would express it.

use quorate_gateway::json_memory;
use quorate_model::InvalidValue;
use serde_json::{Map, Value};
use xml::reader::{ParserConfig, XmlEvent};

/// The deepest nesting of elements. A registration needs 4.
const DEPTH_MAX: usize = 16;

/// An element around another one takes 7 bytes in the body, and a map of 640 bytes in memory.
const XML_MEMORY_PER_BYTE: usize = 100;

/// An element whose end has not been read yet.
#[derive(Default)]
struct Element {
    /// Its children, and its attributes with `@` before their names.
    fields: Map<String, Value>,
    text: String,
}

/// The most memory that parsing takes.
pub(crate) fn memory(body: &[u8]) -> usize {
    if is_xml(body) {
        XML_MEMORY_PER_BYTE * body.len()
    } else {
        json_memory(body)
    }
}

fn is_xml(body: &[u8]) -> bool {
    body.trim_ascii_start().starts_with(b"<")
}

pub(crate) fn parse(body: &[u8]) -> Result<Value, InvalidValue> {
    if is_xml(body) {
        return parse_xml(body.trim_ascii_start()).map_err(|problem| InvalidValue::new("XML", problem));
    }
    serde_json::from_slice(body).map_err(|error| InvalidValue::new("JSON", error.to_string()))
}

fn parse_xml(body: &[u8]) -> Result<Value, String> {
    let mut parents = Vec::new();
    let mut current = Element::default();
    for event in ParserConfig::new().create_reader(body) {
        match event.map_err(|error| error.to_string())? {
            XmlEvent::StartElement { .. } if parents.len() == DEPTH_MAX => {
                return Err(format!("more than {DEPTH_MAX} elements are nested"));
            }
            XmlEvent::StartElement { attributes, .. } => {
                parents.push(std::mem::take(&mut current));
                for attribute in attributes {
                    let name = format!("@{}", attribute.name.local_name);
                    current.fields.insert(name, attribute.value.into());
                }
            }
            XmlEvent::EndElement { name } => {
                let child = std::mem::replace(&mut current, parents.pop().unwrap_or_default());
                current.fields.insert(name.local_name, child.into_value());
            }
            XmlEvent::Characters(text) | XmlEvent::CData(text) | XmlEvent::Whitespace(text) => {
                current.text.push_str(&text);
            }
            // Its entities could make a short body long.
            XmlEvent::Doctype { .. } => return Err("remove the DOCTYPE".to_owned()),
            XmlEvent::StartDocument { .. }
            | XmlEvent::EndDocument
            | XmlEvent::ProcessingInstruction { .. }
            | XmlEvent::Comment(_) => {}
        }
    }
    Ok(current.into_value())
}

impl Element {
    fn into_value(mut self) -> Value {
        if self.fields.is_empty() {
            return self.text.into();
        }
        if !self.text.trim().is_empty() {
            self.fields.insert("$".to_owned(), self.text.trim().into());
        }
        self.fields.into()
    }
}
