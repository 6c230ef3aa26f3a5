//! Mutations of valid encodings.

use proptest::{
    collection::vec,
    prelude::*,
    sample::{Index, select},
};

/// Integers that are far too large for any length, encoded with a fixed size, as bincode varints and as protobuf
/// varints.
const HUGE: &[&[u8]] = &[
    &[0xFF; 4],
    &[0xFF; 8],
    &[0, 0, 0, 0x7F],
    &[251, 0xFF, 0xFF],
    &[252, 0xFF, 0xFF, 0xFF, 0x7F],
    &[253, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0x7F],
    &[0xFF, 0xFF, 0xFF, 0xFF, 0x07],
    &[0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0x7F],
];

/// A single mutation.
#[derive(Debug, Clone)]
pub(crate) enum Mutation {
    /// Replaces everything with random bytes.
    Replace(Vec<u8>),
    /// Flips one bit.
    Flip(Index, u8),
    /// Removes the end.
    Truncate(Index),
    /// Appends random bytes.
    Append(Vec<u8>),
    /// Overwrites bytes with a huge integer.
    OverwriteWithHuge(Index, &'static [u8]),
    /// Inserts a huge integer.
    InsertHuge(Index, &'static [u8]),
    /// Joins the beginning with the end of another valid encoding.
    Splice(Index, Index),
    /// Duplicates a part.
    Duplicate(Index, Index),
    /// Removes a part.
    Remove(Index, Index),
}

/// Generates any mutation.
pub(crate) fn mutation() -> impl Strategy<Value = Mutation> {
    let offset = any::<Index>;
    prop_oneof![
        1 => vec(any::<u8>(), 0..200).prop_map(Mutation::Replace),
        4 => (offset(), 0_u8..8).prop_map(|(at, bit)| Mutation::Flip(at, bit)),
        2 => offset().prop_map(Mutation::Truncate),
        1 => vec(any::<u8>(), 1..20).prop_map(Mutation::Append),
        3 => (offset(), select(HUGE)).prop_map(|(at, number)| Mutation::OverwriteWithHuge(at, number)),
        2 => (offset(), select(HUGE)).prop_map(|(at, number)| Mutation::InsertHuge(at, number)),
        2 => (offset(), offset()).prop_map(|(left, right)| Mutation::Splice(left, right)),
        1 => (offset(), offset()).prop_map(|(one, other)| Mutation::Duplicate(one, other)),
        1 => (offset(), offset()).prop_map(|(one, other)| Mutation::Remove(one, other)),
    ]
}

// === impl Mutation ===

impl Mutation {
    /// Applies the mutation. `other` is another valid encoding.
    pub(crate) fn apply(&self, bytes: &[u8], other: &[u8]) -> Vec<u8> {
        match self {
            Self::Replace(noise) => noise.clone(),
            Self::Flip(at, bit) => {
                let mut flipped = bytes.to_vec();
                if !bytes.is_empty() {
                    flipped[at.index(bytes.len())] ^= 1 << bit;
                }
                flipped
            }
            Self::Truncate(at) => bytes[..offset(*at, bytes)].to_vec(),
            Self::Append(more) => [bytes, more].concat(),
            Self::OverwriteWithHuge(at, number) => {
                let from = offset(*at, bytes);
                let to = bytes.len().min(from + number.len());
                [&bytes[..from], *number, &bytes[to..]].concat()
            }
            Self::InsertHuge(at, number) => {
                let (left, right) = bytes.split_at(offset(*at, bytes));
                [left, *number, right].concat()
            }
            Self::Splice(left, right) => [&bytes[..offset(*left, bytes)], &other[offset(*right, other)..]].concat(),
            Self::Duplicate(one, another) => {
                let (from, to) = range(*one, *another, bytes);
                [&bytes[..to], &bytes[from..]].concat()
            }
            Self::Remove(one, another) => {
                let (from, to) = range(*one, *another, bytes);
                [&bytes[..from], &bytes[to..]].concat()
            }
        }
    }
}

/// An offset from 0 to the length, both included.
fn offset(at: Index, bytes: &[u8]) -> usize {
    at.index(bytes.len() + 1)
}

fn range(one: Index, other: Index, bytes: &[u8]) -> (usize, usize) {
    let (one, other) = (offset(one, bytes), offset(other, bytes));
    (one.min(other), one.max(other))
}
