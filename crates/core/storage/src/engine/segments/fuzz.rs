//! Fuzz test of the frames of a segment.

use proptest::{collection::vec, prelude::*, sample::select};
use quorate_fuzz::Fuzz;

use super::{
    frame::{Encoding, Frame},
    segment,
};
use crate::engine::Slot;

/// Length of a head. Copied from the format, like the offsets below.
const HEAD_LEN: usize = 24;

/// The sixth byte of a frame in the marked encoding.
const MARK: u8 = 0xA5;

#[test]
fn scan_rejects_damaged_segments() {
    let value = || vec(any::<u8>(), 0..1200);
    let frame = prop_oneof![
        any::<(u64, u64)>().prop_map(|(segment, previous_end)| Frame::Begin { segment, previous_end }),
        (any::<u64>(), value()).prop_map(|(index, value)| Frame::Put {
            index,
            value: value.into()
        }),
        any::<(u64, u64)>().prop_map(|(start, end)| Frame::Remove(start..end)),
        value().prop_map(|value| Frame::Save {
            slot: Slot::Vote,
            value: value.into()
        }),
    ];
    let encoding = select(vec![Encoding::Plain, Encoding::Marked]);
    let valid = vec((frame, encoding), 1..5).prop_map(|frames| {
        let mut bytes = Vec::new();
        for (frame, encoding) in frames {
            frame.write(encoding, &mut bytes);
        }
        bytes
    });
    Fuzz::new("Frame::parse", valid)
        .with_repair(with_checksums)
        .decodes(|bytes| segment::scan(bytes, |_, _| {}).is_ok());
}

/// Recalculates the checksums of all complete frames.
fn with_checksums(_: &[u8], damaged: &[u8]) -> Vec<u8> {
    let mut bytes = damaged.to_vec();
    let mut rest = &mut bytes[..];
    while let Some((head, rest_of_bytes)) = rest.split_first_chunk_mut::<HEAD_LEN>() {
        // Offsets of the head checksum, of the bytes that it covers, and of the body length.
        let (checksum, covered, len) = if head[5] == MARK { (1, 5, 15) } else { (0, 4, 16) };
        let body_len = u32::from_le_bytes([head[len], head[len + 1], head[len + 2], head[len + 3]]) as usize;
        let Some((body, next)) = rest_of_bytes.split_at_mut_checked(body_len) else {
            break;
        };
        head[len + 4..len + 8].copy_from_slice(&crc32fast::hash(body).to_le_bytes());
        let head_checksum = crc32fast::hash(&head[covered..]);
        head[checksum..checksum + 4].copy_from_slice(&head_checksum.to_le_bytes());
        rest = next;
    }
    bytes
}
