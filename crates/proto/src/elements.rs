//! A limit on the memory that decoding a request may allocate.
//!
//! An empty element of a repeated field takes two bytes in a request and hundreds in memory, so a limit on the length
//! of a request is not sufficient. The elements are therefore counted in the encoded bytes before they are decoded.

use std::any::TypeId;

use prost::{
    DecodeError,
    bytes::Buf as _,
    encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field},
};
use tonic::Status;

use crate::{generated::elements::REQUESTS, status::Reason};

/// Shorter requests are not checked: their elements take at most a few MiB.
const CHECKED_LEN_MIN: usize = 8 << 10;

/// The memory limit for the elements of a request. A valid request of 1 MiB takes less than 11 MiB: a metadata entry
/// takes 5 bytes encoded and 48 decoded.
const ELEMENTS_LEN_MAX: usize = 16 << 20;

/// The memory limit per byte of longer requests, which members send. Log entries take less than half of it.
const ELEMENTS_LEN_PER_BYTE: usize = 8;

/// A repeated field of a message, or a field that holds a message with repeated fields.
#[derive(Debug)]
pub(crate) struct Field {
    number: u32,
    /// The size of an element in memory; 0 if the field is not repeated.
    element_len: usize,
    /// The fields of the message in this field.
    fields: &'static [Field],
}

// === impl Field ===

impl Field {
    /// A repeated field with elements of the type `T`.
    pub(crate) const fn repeated<T>(number: u32, fields: &'static [Self]) -> Self {
        let element_len = size_of::<T>();
        Self {
            number,
            element_len,
            fields,
        }
    }

    /// A field that is not repeated.
    pub(crate) const fn single(number: u32, fields: &'static [Self]) -> Self {
        Self {
            number,
            element_len: 0,
            fields,
        }
    }
}

/// Rejects an encoded request of the type `M` with too many elements to be decoded. Accepts all other messages.
pub(crate) fn check_element_count<M: 'static>(message: &[u8]) -> Result<(), Status> {
    if message.len() < CHECKED_LEN_MIN {
        return Ok(());
    }
    let Some((_, fields)) = REQUESTS.iter().find(|(id, _)| id() == TypeId::of::<M>()) else {
        return Ok(());
    };
    let max = ELEMENTS_LEN_MAX.max(message.len() * ELEMENTS_LEN_PER_BYTE);
    // If the message is malformed, the decoder returns a better error.
    let len = elements_len(fields, message, max).unwrap_or(0);
    if len <= max {
        return Ok(());
    }
    let mib = max >> 20;
    Err(Reason::RequestTooLarge.status(format!(
        "the elements of the request need more than {mib} MiB of memory: send fewer elements per request"
    )))
}

/// The memory that the elements of `message` take when they are decoded. Stops counting above `max`.
fn elements_len(fields: &[Field], mut message: &[u8], max: usize) -> Result<usize, DecodeError> {
    let mut len = 0;
    while message.has_remaining() && len <= max {
        let (number, wire_type) = decode_key(&mut message)?;
        let field = fields.iter().find(|field| field.number == number);
        let Some(field) = field.filter(|_| wire_type == WireType::LengthDelimited) else {
            skip_field(wire_type, number, &mut message, DecodeContext::default())?;
            continue;
        };
        let value_len = usize::try_from(decode_varint(&mut message)?).unwrap_or(usize::MAX);
        // In a truncated message, the existing part of the last field counts.
        let (value, rest) = message.split_at(value_len.min(message.len()));
        message = rest;
        len += field.element_len;
        if !field.fields.is_empty() {
            len += elements_len(field.fields, value, max - len.min(max))?;
        }
    }
    Ok(len)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use prost::Message as _;
    use quorate_fuzz::Fuzz;

    use super::*;
    use crate::{
        peer,
        registry::{
            self as pb,
            write_batch_request::{Item, item::Write},
        },
    };

    fn is_refused<M: 'static>(message: &[u8]) -> bool {
        match check_element_count::<M>(message) {
            Ok(()) => false,
            Err(status) => {
                assert_eq!(Reason::of(&status), Reason::RequestTooLarge);
                true
            }
        }
    }

    /// A batch of one registration.
    fn batch(register: pb::RegisterRequest) -> Vec<u8> {
        let write = Some(Write::Register(register));
        let items = vec![Item { write }];
        pb::WriteBatchRequest {
            items,
            key: None,
            atomic: false,
        }
        .encode_to_vec()
    }

    #[test]
    fn request_with_too_many_empty_elements_is_rejected() {
        let empty_items = b"\x0a\x00".repeat(500_000);
        assert!(is_refused::<pb::WriteBatchRequest>(&empty_items));
        // The same bytes as a string field.
        assert!(!is_refused::<pb::GetInstanceRequest>(&empty_items));
    }

    #[test]
    fn elements_of_nested_messages_count() {
        let endpoints = vec![pb::Endpoint::default(); 400_000];
        let register = pb::RegisterRequest {
            endpoints,
            ..pb::RegisterRequest::default()
        };
        assert!(is_refused::<pb::RegisterRequest>(&register.encode_to_vec()));
        assert!(is_refused::<pb::WriteBatchRequest>(&batch(register)));
    }

    #[test]
    fn requests_on_streams_and_between_members_are_checked() {
        let filter = pb::WatchFilter {
            tags: vec![String::new(); 1_000_000],
            ..pb::WatchFilter::default()
        };
        let subscribe = pb::watch_request::Subscribe {
            filter: Some(filter),
            ..pb::watch_request::Subscribe::default()
        };
        let request = Some(pb::watch_request::Request::Subscribe(subscribe));
        let watch = pb::WatchRequest { request };
        assert!(is_refused::<pb::WatchRequest>(&watch.encode_to_vec()));
        let empty_commands = b"\x0a\x00".repeat(2_000_000);
        assert!(is_refused::<peer::ProposeRequest>(&empty_commands));
    }

    #[test]
    fn valid_request_with_the_smallest_metadata_is_accepted() {
        let metadata = (0..64).map(|number| (number.to_string(), String::new())).collect();
        let register = pb::RegisterRequest {
            metadata,
            ..pb::RegisterRequest::default()
        };
        let item = batch(register);
        let items = item.repeat((1 << 20) / item.len());
        assert!(!is_refused::<pb::WriteBatchRequest>(&items));
    }

    #[test]
    fn malformed_request_is_passed_to_the_decoder() {
        let mut bytes = vec![0xff; CHECKED_LEN_MIN];
        assert!(!is_refused::<pb::WriteBatchRequest>(&bytes));
        // An item that is longer than the request.
        bytes[0] = 0x0a;
        assert!(!is_refused::<pb::WriteBatchRequest>(&bytes));
    }

    #[test]
    fn fuzzed_requests_are_rejected_or_decoded() {
        let item = batch(pb::RegisterRequest {
            service: "web".repeat(100),
            ..pb::RegisterRequest::default()
        });
        let valid = (1..200_usize).prop_map(move |count| item.repeat(count));
        Fuzz::new("check", valid).decodes(|bytes| {
            check_element_count::<pb::WriteBatchRequest>(bytes).is_ok() && pb::WriteBatchRequest::decode(bytes).is_ok()
        });
    }
}
