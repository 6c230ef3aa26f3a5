//! Messages that contain bytes shared by many streams.

use bytes::{BufMut, Bytes};
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint, key_len};
use quorate_model::SubscriptionId;
use quorate_proto::registry as pb;
use quorate_watch::MessageChunks;

use crate::grpc::streaming;

/// The field numbers of `WatchResponse`. Batches and snapshots are framed with them, without being copied into a
/// message.
pub(super) const BATCH_FIELD: u32 = 4;
pub(super) const RESET_FIELD: u32 = 3;
pub(super) const LOADS_FIELD: u32 = 7;
const SUBSCRIPTION_FIELD: u32 = 1;

/// An encoded message: a few bytes for the subscription id, and chunks that other streams may share.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::grpc) struct Frame {
    subscription: Option<SubscriptionId>,
    pieces: MessageChunks,
}

// === impl Frame ===

impl Frame {
    /// A message that no other stream shares.
    pub(super) fn of(message: &pb::WatchResponse) -> Self {
        Self {
            subscription: None,
            pieces: [prost::Message::encode_to_vec(message).into()].into(),
        }
    }

    /// A message for a subscription. `pieces` contains all other fields: see [`field`].
    pub(super) const fn to(subscription: SubscriptionId, pieces: MessageChunks) -> Self {
        Self {
            subscription: Some(subscription),
            pieces,
        }
    }

    #[cfg(test)]
    pub(super) fn to_message(&self) -> pb::WatchResponse {
        let mut bytes = Vec::new();
        streaming::Encode::encode(self, &mut bytes);
        assert_eq!(bytes.len(), streaming::Encode::encoded_len(self));
        prost::Message::decode(bytes.as_slice()).unwrap()
    }
}

impl streaming::Encode for Frame {
    fn encoded_len(&self) -> usize {
        let id_len = |id: SubscriptionId| key_len(SUBSCRIPTION_FIELD) + encoded_len_varint(id.get());
        self.subscription.map_or(0, id_len) + self.pieces.iter().map(Bytes::len).sum::<usize>()
    }

    fn encode(&self, into: &mut Vec<u8>) {
        if let Some(id) = self.subscription {
            encode_key(SUBSCRIPTION_FIELD, WireType::Varint, into);
            encode_varint(id.get(), into);
        }
        self.pieces.iter().for_each(|piece| into.put_slice(piece));
    }
}

/// Encodes the field `number`, which is a message. It starts with `head`, followed by shared bytes.
pub(super) fn field(number: u32, head: &[u8], shared: impl IntoIterator<Item = Bytes>) -> MessageChunks {
    // A placeholder for the length.
    let mut pieces = vec![Bytes::new()];
    pieces.extend(shared);
    let len = head.len() + pieces.iter().map(Bytes::len).sum::<usize>();
    let mut beginning = Vec::with_capacity(key_len(number) + encoded_len_varint(len as u64) + head.len());
    encode_key(number, WireType::LengthDelimited, &mut beginning);
    encode_varint(len as u64, &mut beginning);
    beginning.put_slice(head);
    pieces[0] = beginning.into();
    pieces.into()
}

/// Encodes `message` as an entry of the repeated field `field`.
pub(super) fn entry(field: u32, message: &impl prost::Message, into: &mut Vec<u8>) {
    encode_key(field, WireType::LengthDelimited, into);
    encode_varint(message.encoded_len() as u64, into);
    message.encode_raw(into);
}

/// The length of `message` as an entry of the repeated field `field`.
pub(super) fn entry_len(field: u32, message: &impl prost::Message) -> usize {
    let len = message.encoded_len();
    key_len(field) + encoded_len_varint(len as u64) + len
}
