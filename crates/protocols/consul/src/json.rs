//! Encodes responses element by element, so that a long list needs no more memory than its text.

use std::{cell::RefCell, io};

use http::StatusCode;
use serde::{Serialize, Serializer};
use serde_json::{Value as Json, ser::PrettyFormatter};

use super::refusal::Refusal;

/// The longest response: half of a member's limit for unread responses, and five times the largest usual service.
const RESPONSE_LEN_MAX: usize = 64 << 20;

struct List<I>(RefCell<I>);

struct Map<I>(RefCell<I>);

/// A buffer of at most [`RESPONSE_LEN_MAX`] bytes.
struct Limited(Vec<u8>);

/// An array that creates its elements while it is encoded.
pub(crate) fn list(elements: impl Iterator<Item: Serialize>) -> impl Serialize {
    List(RefCell::new(elements))
}

/// The same for an object.
pub(crate) fn map(entries: impl Iterator<Item = (String, Json)>) -> impl Serialize {
    Map(RefCell::new(entries))
}

pub(crate) fn encode(value: &impl Serialize, is_pretty: bool) -> Result<Vec<u8>, Refusal> {
    let mut text = Limited(Vec::new());
    let encoded = if is_pretty {
        let formatter = PrettyFormatter::with_indent(b"    ");
        value.serialize(&mut serde_json::Serializer::with_formatter(&mut text, formatter))
    } else {
        serde_json::to_writer(&mut text, value)
    };
    encoded.map_err(|error| Refusal::new(StatusCode::UNPROCESSABLE_ENTITY, error.to_string()))?;
    text.0.extend(is_pretty.then_some(b'\n'));
    Ok(text.0)
}

/// The text of a value within an array, for [`array`].
pub(crate) fn element(value: &Json, is_pretty: bool) -> Result<Box<[u8]>, Refusal> {
    let text = encode(&[value], is_pretty)?;
    let end = if is_pretty { "\n]\n" } else { "]" };
    Ok(text[1..text.len() - end.len()].into())
}

/// Joins encoded elements to the text that [`encode`] returns for their array.
pub(crate) fn array<'a>(
    elements: &(impl Iterator<Item = &'a [u8]> + Clone),
    is_pretty: bool,
) -> Result<Vec<u8>, Refusal> {
    // A bracket or a comma precedes each element.
    let len: usize = elements.clone().map(|element| 1 + element.len()).sum();
    if len == 0 {
        return encode(&Json::Array(Vec::new()), is_pretty);
    }
    let end = if is_pretty { "\n]" } else { "]" };
    check_len(len + end.len())?;
    let mut text = Vec::with_capacity(len + end.len() + usize::from(is_pretty));
    for element in elements.clone() {
        text.push(if text.is_empty() { b'[' } else { b',' });
        text.extend_from_slice(element);
    }
    text.extend_from_slice(end.as_bytes());
    text.extend(is_pretty.then_some(b'\n'));
    Ok(text)
}

/// Refuses a response that is too long.
pub(crate) fn check_len(len: usize) -> Result<(), Refusal> {
    if len > RESPONSE_LEN_MAX {
        return Err(Refusal::new(StatusCode::UNPROCESSABLE_ENTITY, too_long()));
    }
    Ok(())
}

fn too_long() -> String {
    let mib = RESPONSE_LEN_MAX >> 20;
    format!("The response is longer than {mib} MiB: select a part with ?filter=")
}

impl<I: Iterator<Item: Serialize>> Serialize for List<I> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(&mut *self.0.borrow_mut())
    }
}

impl<I: Iterator<Item = (String, Json)>> Serialize for Map<I> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(&mut *self.0.borrow_mut())
    }
}

impl io::Write for Limited {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.len() + bytes.len() > RESPONSE_LEN_MAX {
            return Err(io::Error::other(too_long()));
        }
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joined_elements_equal_the_encoded_array() {
        let values = [
            serde_json::json!({ "a": [1, {}], "b": "\n" }),
            Json::Null,
            Json::from(2),
        ];
        for is_pretty in [false, true] {
            let elements = values.each_ref().map(|value| element(value, is_pretty).unwrap());
            for count in 0..=values.len() {
                let joined = array(&elements[..count].iter().map(AsRef::as_ref), is_pretty);
                assert_eq!(joined.unwrap(), encode(&&values[..count], is_pretty).unwrap());
            }
        }
    }

    #[test]
    fn endless_list_is_refused_at_the_limit() {
        let elements = std::iter::repeat(Json::from("x".repeat(1 << 20)));
        let refusal = encode(&list(elements), false).unwrap_err();
        assert!(format!("{refusal:?}").contains("longer than 64 MiB"), "{refusal:?}");
    }
}
