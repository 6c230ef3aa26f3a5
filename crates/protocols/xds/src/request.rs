//! The requests of both variants of the protocol, in one form.
//!
//! The messages here have only the fields that are used. Those of `envoy-types` would decode a node to a hundred times
//! its length, and fail for a name that is not UTF-8, which Envoy may take from the request of a user.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::{
    DecodeError, Message,
    encoding::{DecodeContext, decode_key, skip_field},
};
use quorate_gateway::{Error, Reason};

use crate::{response::Version, subscriptions::NAMES_MAX};

/// The fields of a request, which limit its memory: the subscriptions and versions of more names than are served.
const FIELDS_MAX: usize = 5 * NAMES_MAX;

/// The bytes of a client's text that operators see.
const TEXT_LEN_MAX: usize = 256;

/// The variant of the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Variant {
    /// Each request has all names.
    StateOfTheWorld,
    /// Each request has the changes of the names.
    Delta,
}

/// A request.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Request {
    /// The encoded node. Only the first request needs one.
    pub(crate) node: Bytes,
    pub(crate) type_url: String,
    /// The response that it acknowledges or rejects, or an earlier one.
    pub(crate) nonce: String,
    /// The reason why the client rejects the response.
    pub(crate) rejection: Option<String>,
    /// All names, or the added ones.
    pub(crate) names: Vec<Bytes>,
    pub(crate) removed_names: Vec<Bytes>,
    /// The names of the resources that the client has from an earlier stream. Only delta has them.
    pub(crate) known_names: Vec<Bytes>,
    /// The versions that the client has.
    pub(crate) versions: Vec<Version>,
    /// The whole version in state of the world, which also names localities.
    pub(crate) version_text: String,
}

#[derive(Message)]
struct DiscoveryRequest {
    #[prost(string, tag = "1")]
    version_info: String,
    #[prost(bytes = "bytes", tag = "2")]
    node: Bytes,
    #[prost(bytes = "bytes", repeated, tag = "3")]
    resource_names: Vec<Bytes>,
    #[prost(string, tag = "4")]
    type_url: String,
    #[prost(string, tag = "5")]
    response_nonce: String,
    #[prost(message, optional, tag = "6")]
    error_detail: Option<ErrorDetail>,
}

#[derive(Message)]
struct DeltaDiscoveryRequest {
    #[prost(bytes = "bytes", tag = "1")]
    node: Bytes,
    #[prost(string, tag = "2")]
    type_url: String,
    #[prost(bytes = "bytes", repeated, tag = "3")]
    resource_names_subscribe: Vec<Bytes>,
    #[prost(bytes = "bytes", repeated, tag = "4")]
    resource_names_unsubscribe: Vec<Bytes>,
    #[prost(btree_map = "string, string", tag = "5")]
    initial_resource_versions: BTreeMap<String, String>,
    #[prost(string, tag = "6")]
    response_nonce: String,
    #[prost(message, optional, tag = "7")]
    error_detail: Option<ErrorDetail>,
}

#[derive(Message)]
struct ErrorDetail {
    #[prost(bytes = "bytes", tag = "2")]
    message: Bytes,
}

// === impl Request ===

impl Request {
    pub(crate) fn decode(variant: Variant, message: &Bytes) -> Result<Self, Error> {
        check_fields(message)?;
        let request = match variant {
            Variant::StateOfTheWorld => DiscoveryRequest::decode(message.clone()).map(Self::from),
            Variant::Delta => DeltaDiscoveryRequest::decode(message.clone()).map(Self::from),
        };
        let request = request.map_err(|error| malformed(&error))?;
        if request.type_url.is_empty() {
            return Err(Error::new(
                Reason::InvalidArgument,
                "the request has no type_url: name a type of resource",
            ));
        }
        Ok(request)
    }
}

impl From<DiscoveryRequest> for Request {
    fn from(message: DiscoveryRequest) -> Self {
        Self {
            node: message.node,
            type_url: message.type_url,
            nonce: message.response_nonce,
            rejection: message.error_detail.map(|detail| short_text(&detail.message)),
            names: message.resource_names,
            versions: Version::parse(&message.version_info).into_iter().collect(),
            version_text: message.version_info,
            ..Self::default()
        }
    }
}

impl From<DeltaDiscoveryRequest> for Request {
    fn from(message: DeltaDiscoveryRequest) -> Self {
        let known = message.initial_resource_versions;
        Self {
            node: message.node,
            type_url: message.type_url,
            nonce: message.response_nonce,
            rejection: message.error_detail.map(|detail| short_text(&detail.message)),
            names: message.resource_names_subscribe,
            removed_names: message.resource_names_unsubscribe,
            version_text: String::new(),
            versions: known.values().filter_map(|text| Version::parse(text)).collect(),
            known_names: known.into_keys().map(Bytes::from).collect(),
        }
    }
}

fn check_fields(mut message: &[u8]) -> Result<(), Error> {
    for _ in 0..=FIELDS_MAX {
        if message.is_empty() {
            return Ok(());
        }
        let skipped = decode_key(&mut message)
            .and_then(|(tag, wire_type)| skip_field(wire_type, tag, &mut message, DecodeContext::default()));
        skipped.map_err(|error| malformed(&error))?;
    }
    let message = format!("the request has more than {FIELDS_MAX} fields: request at most {NAMES_MAX} names");
    Err(Error::new(Reason::RequestTooLarge, message))
}

pub(crate) fn malformed(error: &DecodeError) -> Error {
    let message = format!("the request is not a valid message of xDS version 3 ({error})");
    Error::new(Reason::InvalidArgument, message)
}

/// The beginning of a client's text, without control characters.
pub(crate) fn short_text(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(&bytes[..bytes.len().min(TEXT_LEN_MAX)]);
    let mut text = text.replace(char::is_control, " ");
    while text.len() > TEXT_LEN_MAX {
        text.pop();
    }
    text
}

#[cfg(test)]
mod tests {
    use envoy_types::pb::{envoy::service::discovery::v3 as envoy, google::rpc::Status};
    use proptest::prelude::*;

    use super::*;
    use crate::message;

    fn decode(variant: Variant, message: &impl Message) -> Result<Request, Error> {
        Request::decode(variant, &message.encode_to_vec().into())
    }

    #[test]
    fn fields_have_the_numbers_of_envoy() {
        let error_detail = Some(message!(Status {
            message: "bad\nweight".to_owned(),
        }));
        let expected = Request {
            type_url: "type".to_owned(),
            nonce: "3".to_owned(),
            rejection: Some("bad weight".to_owned()),
            names: vec!["web".into()],
            versions: vec![Version::parse("1-20-ab").unwrap()],
            version_text: "1-20-ab".to_owned(),
            ..Request::default()
        };
        let whole = message!(envoy::DiscoveryRequest {
            version_info: "1-20-ab".to_owned(),
            resource_names: vec!["web".to_owned()],
            type_url: "type".to_owned(),
            response_nonce: "3".to_owned(),
            error_detail: error_detail.clone(),
        });
        assert_eq!(decode(Variant::StateOfTheWorld, &whole).unwrap(), expected);
        let delta = message!(envoy::DeltaDiscoveryRequest {
            type_url: "type".to_owned(),
            resource_names_subscribe: vec!["web".to_owned()],
            resource_names_unsubscribe: vec!["old".to_owned()],
            initial_resource_versions: [("db".to_owned(), "1-20-ab".to_owned())].into(),
            response_nonce: "3".to_owned(),
            error_detail,
        });
        let expected = Request {
            removed_names: vec!["old".into()],
            known_names: vec!["db".into()],
            version_text: String::new(),
            ..expected
        };
        assert_eq!(decode(Variant::Delta, &delta).unwrap(), expected);
    }

    #[test]
    fn request_with_too_many_names_is_refused_before_it_is_decoded() {
        let request = message!(envoy::DiscoveryRequest {
            resource_names: vec![String::new(); FIELDS_MAX + 1],
        });
        let error = decode(Variant::StateOfTheWorld, &request).unwrap_err();
        assert_eq!(error.reason(), Reason::RequestTooLarge);
    }

    proptest! {
        #[test]
        fn short_text_is_short_and_has_no_control_characters(bytes in prop::collection::vec(any::<u8>(), 0..600)) {
            let text = short_text(&bytes);
            prop_assert!(text.len() <= TEXT_LEN_MAX && !text.contains(char::is_control));
        }
    }
}
