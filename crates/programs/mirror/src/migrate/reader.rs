//! Reads Consul's lists one element at a time. Errors never quote content, which may be a secret or a value.

use http::{Method, StatusCode};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{Migration, Subject, Verdict};
use crate::{Error, consul::Head};

/// The longest element of a list, and the longest other response, in bytes: enough for the tags of all services.
const ELEMENT_LEN_MAX: usize = 32 << 20;

/// The advice for everything that Consul hides.
pub(super) const HIDDEN: &str = "Consul may hide some from this token: give --remote-token-file a token whose only \
                                 policy is global-management";

/// Finds the elements of the first list in a JSON text that arrives in parts.
#[derive(Debug, Default)]
struct Splitter {
    /// The incomplete element, or the text before the list.
    element: Vec<u8>,
    /// The number of open lists and objects, counted from the list.
    depth: usize,
    in_string: bool,
    is_escaped: bool,
    is_complete: bool,
}

/// Encodes a name for a path.
pub(super) fn encode(name: &str) -> String {
    utf8_percent_encode(name, NON_ALPHANUMERIC).to_string()
}

/// A text field, which is empty if it is absent.
pub(super) fn text<'a>(object: &'a Value, field: &str) -> &'a str {
    object[field].as_str().unwrap_or_default()
}

/// The elements of a list, which Consul omits or writes as `null` if it is empty.
pub(super) fn elements(list: &Value) -> &[Value] {
    list.as_array().map_or_default(Vec::as_slice)
}

// === impl Splitter ===

impl Splitter {
    /// Returns false if an element is too long, or if `visit` rejects it.
    fn feed(&mut self, part: &[u8], visit: &mut impl FnMut(&[u8]) -> bool) -> bool {
        let mut start = 0;
        for (at, &byte) in part.iter().enumerate() {
            if self.is_complete {
                break;
            }
            if self.in_string {
                self.in_string = self.is_escaped || byte != b'"';
                self.is_escaped = !self.is_escaped && byte == b'\\';
                continue;
            }
            match (byte, self.depth) {
                (b'"', _) => self.in_string = true,
                (b'[', 0) => {
                    self.element.clear();
                    self.depth = 1;
                    start = at + 1;
                }
                (b',' | b']', 1) => {
                    self.element.extend_from_slice(&part[start..at]);
                    if !self.element.trim_ascii().is_empty() && !visit(&self.element) {
                        return false;
                    }
                    self.element.clear();
                    self.is_complete = byte == b']';
                    start = at + 1;
                }
                (b'[' | b'{', 1..) => self.depth += 1,
                (b']' | b'}', 2..) => self.depth -= 1,
                _ => {}
            }
        }
        self.element.extend_from_slice(&part[start..]);
        self.element.len() <= ELEMENT_LEN_MAX
    }

    /// Whether the text had a whole list, or was `null`.
    fn finish(&self) -> bool {
        self.is_complete || self.depth == 0 && self.element.trim_ascii() == b"null"
    }
}

// === impl Migration ===

impl Migration {
    /// Passes the JSON of each element of a list to `visit`, which returns whether it is valid. A request with a body is
    /// a `PUT`. The caller has to check the status.
    pub(super) async fn stream(
        &self,
        uri: &str,
        body: String,
        mut visit: impl FnMut(&[u8]) -> bool,
    ) -> Result<Head, Error> {
        let method = if body.is_empty() { Method::GET } else { Method::PUT };
        let mut splitter = Splitter::default();
        let sink = |part: &[u8]| splitter.feed(part, &mut visit);
        let head = Box::pin(self.api.stream(method, uri, body, sink)).await?;
        if head.status == StatusCode::OK && !splitter.finish() {
            return Err(self.invalid(uri));
        }
        Ok(head)
    }

    /// Passes each element of a list to `visit`, and reports it if Consul refuses or filters the list.
    pub(super) async fn each<T: DeserializeOwned>(
        &self,
        subject: Subject,
        path: &str,
        mut visit: impl FnMut(T),
    ) -> Result<(), Error> {
        let parse = |json: &[u8]| serde_json::from_slice::<T>(json).map(&mut visit).is_ok();
        let head = self.stream(&format!("{path}?consistent"), String::new(), parse).await?;
        self.check_head(subject, path, &head)
    }

    /// Reads a whole response, which is `null` unless the status is 200. The caller has to check the status.
    pub(super) async fn read(&self, path: &str) -> Result<(Head, Value), Error> {
        let uri = format!("{path}?consistent");
        let mut body = Vec::new();
        let sink = |part: &[u8]| {
            body.extend_from_slice(part);
            body.len() <= ELEMENT_LEN_MAX
        };
        let head = Box::pin(self.api.stream(Method::GET, &uri, String::new(), sink)).await?;
        if head.status != StatusCode::OK {
            return Ok((head, Value::Null));
        }
        Ok((head, serde_json::from_slice(&body).map_err(|_| self.invalid(path))?))
    }

    /// Reports a response that is refused or filtered, and fails if Consul does not work.
    pub(super) fn check_head(&self, subject: Subject, path: &str, head: &Head) -> Result<(), Error> {
        if head.is_filtered || head.status == StatusCode::FORBIDDEN {
            self.note(Verdict::Unseen, subject, HIDDEN, path, &head.problem);
        } else if head.status.is_redirection() || head.status == StatusCode::BAD_REQUEST {
            let advice = "Consul redirects or rejects a path with this name: rename it";
            self.note(Verdict::Unseen, subject, advice, path, "");
        } else if head.status != StatusCode::OK {
            return Err(self.unexpected(path, head));
        }
        Ok(())
    }

    pub(super) fn unexpected(&self, path: &str, head: &Head) -> Error {
        let side = &self.api.side;
        let problem = format!("Consul responded to {path} with {}: {}", head.status, head.problem);
        match head.status.as_u16() {
            401 | 403 => side.denied(problem),
            429 | 500.. => side.unavailable(problem),
            _ => side.failed(format_args!("{problem}; check its address, and {}", side.tls_flags)),
        }
    }

    pub(super) fn invalid(&self, path: &str) -> Error {
        self.api.side.failed(format_args!(
            "the response to {path} is invalid, or has an element of more than {ELEMENT_LEN_MAX} bytes; check that \
             the address is that of Consul's HTTP API"
        ))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn split(text: &str, part_len: usize) -> Option<Vec<Value>> {
        let (mut splitter, mut found) = (Splitter::default(), Vec::new());
        let mut visit = |json: &[u8]| serde_json::from_slice(json).map(|it| found.push(it)).is_ok();
        let mut parts = text.as_bytes().chunks(part_len);
        let is_valid = parts.all(|part| splitter.feed(part, &mut visit));
        (is_valid && splitter.finish()).then_some(found)
    }

    #[test]
    fn elements_are_found_in_parts_of_any_length() {
        let list = json!(["a\\", "\"],", {"k": [1, {"é": "}"}]}, []]);
        for text in [format!("{list:#}\n"), format!("{{\"Results\":{list},\"Errors\":[1]}}")] {
            for part_len in 1..=text.len() {
                assert_eq!(split(&text, part_len).unwrap(), elements(&list), "{part_len}");
            }
        }
        assert_eq!([split("[ ]", 1), split("null\n", 1)], [Some(vec![]), Some(vec![])]);
    }

    #[test]
    fn truncated_or_invalid_list_is_rejected() {
        let text = r#"[null,"]",{"a":[]}]"#;
        for len in 0..text.len() {
            assert_eq!(split(&text[..len], 3), None, "{len}");
        }
        assert_eq!([split("<html>", 3), split("[}]", 3)], [None, None]);
    }
}
