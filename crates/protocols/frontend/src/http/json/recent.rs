//! Translates responses to JSON, those that many clients receive only once.

use bytes::Bytes;
use prost::{DecodeError, encoding::decode_varint};
use prost_reflect::MessageDescriptor;
use quorate_gateway::ResponseCache;

use super::to_json;
use crate::contract::message;

/// Responses and JSON that are kept. That is enough for about 100,000 instances.
const KEPT_LEN_MAX: usize = 64 << 20;

/// Longer requests are rare, and rarely repeated.
const REQUEST_LEN_MAX: usize = 256;

/// The beginning of the JSON of a response without its header.
const NO_HEADER: &[u8] = b"{\"header\":null";

/// The encoded beginning of field 1, which is the header of each response.
const HEADER_TAG: u8 = 0x0a;

/// Translates responses, and keeps the JSON of recent ones.
///
/// A repeated request usually has the same response, apart from the header. Its JSON is used again only if all other
/// bytes are the same, so that it can never be outdated or belong to a caller with other permissions.
#[derive(Debug)]
pub(in crate::http) struct RecentJson(ResponseCache<Vec<u8>, Vec<u8>, Bytes>);

/// The JSON of a response: its own beginning, and a rest that equal responses share.
#[derive(Debug)]
pub(in crate::http) struct JsonParts {
    pub(in crate::http) own: Vec<u8>,
    pub(in crate::http) shared: Bytes,
}

// === impl RecentJson ===

impl RecentJson {
    /// The key of an encoded request for a method; none if its response is not kept.
    pub(in crate::http) fn key(method: &str, request: &[u8]) -> Option<Vec<u8>> {
        (request.len() <= REQUEST_LEN_MAX).then(|| [method.as_bytes(), request].concat())
    }

    /// Whether the JSON of this response is kept.
    pub(in crate::http) fn contains(&self, key: &Vec<u8>, response: &[u8]) -> bool {
        split_header(response).is_some_and(|(_, message)| self.0.get(key, |known| known == message).is_some())
    }

    /// The JSON of an encoded response to the request with this key.
    pub(in crate::http) fn to_json(
        &self,
        key: Option<Vec<u8>>,
        descriptor: MessageDescriptor,
        response: &Bytes,
    ) -> Result<JsonParts, DecodeError> {
        let Some((key, (header, message))) = key.zip(split_header(response)) else {
            let own = to_json(descriptor, response)?;
            let shared = Bytes::new();
            return Ok(JsonParts { own, shared });
        };
        let json = if let Some(json) = self.0.get(&key, |known| known == message) {
            json
        } else {
            // Limits count the length, so no capacity may remain.
            let json = Bytes::from(to_json(descriptor, message)?.into_boxed_slice());
            self.0
                .insert(key, message.to_vec(), json.clone(), message.len() + json.len());
            json
        };
        let header = to_json(header_descriptor(), header)?;
        let rest = json.strip_prefix(NO_HEADER);
        let rest = rest.expect("a test checks that each response begins with its header");
        Ok(JsonParts {
            own: [b"{\"header\":", &*header].concat(),
            shared: json.slice_ref(rest),
        })
    }
}

impl Default for RecentJson {
    fn default() -> Self {
        Self(ResponseCache::new(KEPT_LEN_MAX))
    }
}

/// The header of an encoded response, and the rest. `None` if the response does not begin with its header.
fn split_header(response: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut rest = response.strip_prefix(&[HEADER_TAG])?;
    let len = usize::try_from(decode_varint(&mut rest).ok()?).ok()?;
    rest.split_at_checked(len)
}

fn header_descriptor() -> MessageDescriptor {
    message("quorate.registry.v1.ResponseHeader").expect("the contract has this message")
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use quorate_proto::registry::{Instance, ResolveResponse, ResponseHeader};

    use super::*;
    use crate::{
        contract,
        http::routes::{Kind, routes},
    };

    #[test]
    fn repeated_responses_have_their_own_header() {
        let recent = RecentJson::default();
        let descriptor = message("quorate.registry.v1.ResolveResponse").unwrap();
        for (revision, id) in [(1, "a"), (2, "a"), (2, "b"), (3, "b")] {
            let response = ResolveResponse {
                header: Some(ResponseHeader {
                    revision,
                    ..ResponseHeader::default()
                }),
                instances: vec![Instance {
                    id: id.to_owned(),
                    ..Instance::default()
                }],
                ..ResolveResponse::default()
            };
            let response = Bytes::from(response.encode_to_vec());
            for request in ["resolve".to_owned(), "long".repeat(100)] {
                let json = recent
                    .to_json(RecentJson::key("", request.as_bytes()), descriptor.clone(), &response)
                    .unwrap();
                assert_eq!(
                    [&*json.own, &*json.shared].concat(),
                    to_json(descriptor.clone(), &response).unwrap()
                );
            }
        }
    }

    #[test]
    fn every_response_begins_with_its_header() {
        for route in routes().filter(|route| route.kind == Kind::Object) {
            let response = contract::method(&route.method()).unwrap().output();
            assert_eq!(response.fields().next().unwrap().name(), "header", "{}", route.rpc);
            assert!(to_json(response, &[]).unwrap().starts_with(NO_HEADER), "{}", route.rpc);
        }
    }
}
