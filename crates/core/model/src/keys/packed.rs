//! The form in which a member stores the current entry of a key.

use std::{fmt, num::NonZeroU64, sync::Arc};

use bytes::{Buf as _, Bytes};

use super::{Author, Comment, Key, KeyEntry, KeyHolder, KeyName, KeyScope, Stamp, Value};
use crate::{Incarnation, InvalidValue, LeaseId, NamespaceName, Revision, TokenId};

/// Values of this length and more are shared instead of copied, so that a rollback copies 10 MiB at most.
const SHARED_LEN_MIN: usize = 1 << 10;

/// The same for the name and the comment together. Unpacking copies and validates inline texts, and a rollback unpacks
/// each key that it examines.
const SHARED_TEXT_LEN_MIN: usize = 256;

/// The length of the namespace in one byte, that of the name in two, and a bit for each number that is not 0.
const HEADER_LEN: usize = 5;

/// The longest LEB128 encoding of a `u64`.
const NUMBER_LEN_MAX: usize = 10;

const IS_LOCK: u64 = 1;
const HAS_TIME: u64 = 1 << 1;
const BY_TOKEN: u64 = 1 << 2;
const BY_ADMINISTRATOR: u64 = 1 << 3;
const IS_HELD: u64 = 1 << 4;
const IS_EPHEMERAL: u64 = 1 << 5;
const NEVER_ENDS: u64 = 1 << 6;

/// A [`KeyEntry`] in one allocation, unless its value or its texts are long. Cheap to clone.
///
/// The bytes are the header, the namespace unless it is the default, the name, the numbers that are not 0, the comment,
/// and the value. They exist only in memory, so the layout may change.
#[derive(Clone, PartialEq, Eq)]
pub struct PackedEntry(Storage);

#[derive(Clone, PartialEq, Eq)]
enum Storage {
    Inline(Arc<[u8]>),
    Split(Arc<SplitEntry>),
}

#[derive(PartialEq, Eq)]
struct SplitEntry {
    /// Without the following fields.
    bytes: Box<[u8]>,
    name: KeyName,
    comment: Comment,
    value: Value,
}

/// The numbers of an entry in their order.
#[derive(Clone, Copy)]
enum Field {
    Bits,
    Revision,
    CommentLen,
    /// This and the next one are distances from the revision.
    Created,
    Since,
    Time,
    Author,
    Flags,
    LockIndex,
    Lease,
    Token,
    Nonce,
}

const FIELDS: usize = Field::Nonce as usize + 1;

#[derive(Default)]
struct Numbers([u64; FIELDS]);

fn valid<T>(result: Result<T, InvalidValue>) -> T {
    result.expect("it was valid when it was packed")
}

fn text(bytes: &[u8]) -> &str {
    str::from_utf8(bytes).expect("it was packed from a text")
}

// === impl PackedEntry ===

impl PackedEntry {
    /// Packs an entry with two facts about its history, which [`PackedEntry::history`] returns.
    pub fn new(entry: &KeyEntry, since: Revision, is_lock: bool) -> Self {
        let name = entry.key.name.as_str();
        let comment = entry.stamp.comment.as_str();
        let namespace = match entry.key.namespace.as_str() {
            NamespaceName::DEFAULT => "",
            other => other,
        };
        let is_inline = entry.value.len() < SHARED_LEN_MIN && name.len() + comment.len() < SHARED_TEXT_LEN_MIN;
        let (name, comment) = if is_inline { (name, comment) } else { ("", "") };
        let value: &[u8] = if is_inline { &entry.value[..] } else { &[] };
        let content_len = namespace.len() + name.len() + comment.len() + value.len();
        let mut bytes = Vec::with_capacity(HEADER_LEN + FIELDS * NUMBER_LEN_MAX + content_len);
        let [low, high, ..] = name.len().to_le_bytes();
        bytes.extend_from_slice(&[namespace.len().to_le_bytes()[0], low, high, 0, 0]);
        bytes.extend_from_slice(namespace.as_bytes());
        bytes.extend_from_slice(name.as_bytes());
        let present = Numbers::of(entry, since, is_lock).write(&mut bytes);
        bytes[3..HEADER_LEN].copy_from_slice(&present.to_le_bytes());
        bytes.extend_from_slice(comment.as_bytes());
        bytes.extend_from_slice(value);
        Self(if is_inline {
            Storage::Inline(bytes.into())
        } else {
            Storage::Split(Arc::new(SplitEntry {
                bytes: bytes.as_slice().into(),
                name: entry.key.name.clone(),
                comment: entry.stamp.comment.clone(),
                value: entry.value.clone(),
            }))
        })
    }

    /// The entry. It shares the memory of the value.
    pub fn unpack(&self) -> Arc<KeyEntry> {
        self.unpack_as(self.key())
    }

    /// The same for a caller that has the key already.
    pub fn unpack_as(&self, key: Key) -> Arc<KeyEntry> {
        let (numbers, comment, value) = self.parts();
        let author = if numbers.has(BY_TOKEN) {
            Some(Author::Token(valid(TokenId::try_from(numbers.get(Field::Author)))))
        } else {
            numbers.has(BY_ADMINISTRATOR).then_some(Author::Administrator)
        };
        Arc::new(KeyEntry {
            key,
            value: self.share(value.len()),
            flags: numbers.get(Field::Flags),
            create_revision: numbers.earlier(Field::Created),
            holder: numbers.holder(),
            lock_index: numbers.get(Field::LockIndex),
            stamp: Stamp {
                revision: Revision::new(numbers.get(Field::Revision)),
                at_ms: numbers.has(HAS_TIME).then_some(numbers.get(Field::Time)),
                author,
                comment: match &self.0 {
                    Storage::Inline(_) => valid(Comment::try_from(text(comment))),
                    Storage::Split(split) => split.comment.clone(),
                },
            },
        })
    }

    /// The namespace and the name, which have the order of [`Key`].
    #[inline]
    pub fn sort_key(&self) -> (&[u8], &[u8]) {
        let (bytes, (start, end)) = (self.bytes(), self.name_bounds());
        let namespace = if start == HEADER_LEN {
            NamespaceName::DEFAULT.as_bytes()
        } else {
            &bytes[HEADER_LEN..start]
        };
        match &self.0 {
            Storage::Inline(_) => (namespace, &bytes[start..end]),
            Storage::Split(split) => (namespace, split.name.as_str().as_bytes()),
        }
    }

    /// The namespace of the key.
    pub fn namespace(&self) -> &str {
        text(self.sort_key().0)
    }

    /// The name of the key.
    pub fn name(&self) -> &str {
        match &self.0 {
            Storage::Inline(_) => text(self.sort_key().1),
            Storage::Split(split) => split.name.as_str(),
        }
    }

    /// A copy of the key.
    pub fn key(&self) -> Key {
        let name: KeyName = match &self.0 {
            Storage::Inline(_) => valid(self.name().parse()),
            Storage::Split(split) => split.name.clone(),
        };
        Key::new(valid(self.namespace().parse()), name)
    }

    /// See [`KeyScope::contains`].
    pub fn is_in(&self, scope: &KeyScope) -> bool {
        let ((namespace, name), range) = (self.sort_key(), scope.range.as_str().as_bytes());
        namespace == scope.namespace.as_str().as_bytes()
            && name.starts_with(range)
            && (scope.range.is_prefix() || name.len() == range.len())
    }

    /// The value.
    pub fn value(&self) -> &[u8] {
        self.parts().2
    }

    /// The value as a handle to the same memory.
    pub fn shared_value(&self) -> Value {
        self.share(self.value().len())
    }

    /// Whether the flags and the value are those of `other`.
    pub fn has_content_of(&self, other: &KeyEntry) -> bool {
        let (numbers, _, value) = self.parts();
        numbers.get(Field::Flags) == other.flags && *value == *other.value
    }

    /// See [`KeyEntry::revision`].
    pub fn revision(&self) -> Revision {
        Revision::new(self.parts().0.get(Field::Revision))
    }

    /// See [`KeyEntry::holder`].
    pub fn holder(&self) -> Option<KeyHolder> {
        self.parts().0.holder()
    }

    /// The acquisitions through the Consul API since the last plain write.
    pub fn lock_index(&self) -> u64 {
        self.parts().0.get(Field::LockIndex)
    }

    /// See [`KeyEntry::is_ephemeral`].
    pub fn is_ephemeral(&self) -> bool {
        self.parts().0.has(IS_EPHEMERAL)
    }

    /// See [`KeyEntry::size`].
    pub fn size(&self) -> usize {
        let (_, comment, value) = self.parts();
        self.sort_key().1.len() + comment.len() + value.len()
    }

    /// The arguments `since` and `is_lock` of [`PackedEntry::new`].
    pub fn history(&self) -> (Revision, bool) {
        let numbers = self.parts().0;
        (numbers.earlier(Field::Since), numbers.has(IS_LOCK))
    }

    #[inline]
    fn bytes(&self) -> &[u8] {
        match &self.0 {
            Storage::Inline(bytes) => bytes,
            Storage::Split(split) => &split.bytes,
        }
    }

    #[inline]
    fn name_bounds(&self) -> (usize, usize) {
        let bytes = self.bytes();
        let start = HEADER_LEN + usize::from(bytes[0]);
        (start, start + usize::from(u16::from_le_bytes([bytes[1], bytes[2]])))
    }

    /// The numbers, the comment and the value.
    fn parts(&self) -> (Numbers, &[u8], &[u8]) {
        let bytes = self.bytes();
        let (numbers, rest) = Numbers::read(u16::from_le_bytes([bytes[3], bytes[4]]), &bytes[self.name_bounds().1..]);
        let comment_len = usize::try_from(numbers.get(Field::CommentLen)).expect("it was a length");
        match &self.0 {
            Storage::Inline(_) => (numbers, &rest[..comment_len], &rest[comment_len..]),
            Storage::Split(split) => (numbers, split.comment.as_str().as_bytes(), &split.value[..]),
        }
    }

    fn share(&self, value_len: usize) -> Value {
        match &self.0 {
            Storage::Inline(bytes) => {
                let mut value = Bytes::from_owner(Arc::clone(bytes));
                value.advance(bytes.len() - value_len);
                valid(Value::new(value))
            }
            Storage::Split(split) => split.value.clone(),
        }
    }
}

/// Does not show the value.
impl fmt::Debug for PackedEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&(self.unpack(), self.history()), f)
    }
}

// === impl Numbers ===

impl Numbers {
    fn of(entry: &KeyEntry, since: Revision, is_lock: bool) -> Self {
        let mut numbers = Self::default();
        let stamp = &entry.stamp;
        let revision = entry.revision().get();
        let bit = |bit: u64, is_set: bool| if is_set { bit } else { 0 };
        let mut set = |field: Field, number: u64| numbers.0[field as usize] |= number;
        set(Field::Bits, bit(IS_LOCK, is_lock));
        set(Field::Bits, bit(HAS_TIME, stamp.at_ms.is_some()));
        set(Field::Revision, revision);
        set(Field::CommentLen, stamp.comment.as_str().len() as u64);
        set(Field::Created, revision.wrapping_sub(entry.create_revision.get()));
        set(Field::Since, revision.wrapping_sub(since.get()));
        set(Field::Time, stamp.at_ms.unwrap_or(0));
        set(Field::Flags, entry.flags);
        set(Field::LockIndex, entry.lock_index);
        match stamp.author {
            Some(Author::Token(id)) => {
                set(Field::Bits, BY_TOKEN);
                set(Field::Author, id.get());
            }
            Some(Author::Administrator) => set(Field::Bits, BY_ADMINISTRATOR),
            None => {}
        }
        if let Some(holder) = entry.holder {
            set(Field::Bits, IS_HELD | bit(IS_EPHEMERAL, holder.is_ephemeral));
            set(Field::Bits, bit(NEVER_ENDS, holder.never_ends));
            set(Field::Lease, holder.lease.get());
            set(Field::Token, holder.token.get());
            set(Field::Nonce, holder.session_nonce.map_or(0, Incarnation::get));
        }
        numbers
    }

    /// Appends the numbers that are not 0, and returns a bit for each of them.
    fn write(&self, bytes: &mut Vec<u8>) -> u16 {
        let mut present = 0_u16;
        for (position, mut number) in self.0.into_iter().enumerate().filter(|(_, number)| *number != 0) {
            present |= 1 << position;
            while number >= 0x80 {
                bytes.push(number.to_le_bytes()[0] | 0x80);
                number >>= 7;
            }
            bytes.push(number.to_le_bytes()[0]);
        }
        present
    }

    /// Also returns the bytes after the numbers.
    fn read(mut present: u16, bytes: &[u8]) -> (Self, &[u8]) {
        let mut numbers = Self::default();
        let mut len = 0_usize;
        let mut shift = 0_u32;
        while present != 0 {
            let byte = bytes[len];
            numbers.0[present.trailing_zeros() as usize] |= u64::from(byte & 0x7f) << shift;
            len += 1;
            shift += 7;
            if byte < 0x80 {
                present &= present - 1;
                shift = 0;
            }
        }
        (numbers, &bytes[len..])
    }

    fn get(&self, field: Field) -> u64 {
        self.0[field as usize]
    }

    fn has(&self, bit: u64) -> bool {
        self.get(Field::Bits) & bit != 0
    }

    fn earlier(&self, distance: Field) -> Revision {
        Revision::new(self.get(Field::Revision).wrapping_sub(self.get(distance)))
    }

    fn holder(&self) -> Option<KeyHolder> {
        self.has(IS_HELD).then(|| KeyHolder {
            lease: LeaseId::new(self.get(Field::Lease)),
            token: Revision::new(self.get(Field::Token)),
            is_ephemeral: self.has(IS_EPHEMERAL),
            never_ends: self.has(NEVER_ENDS),
            session_nonce: NonZeroU64::new(self.get(Field::Nonce)).map(Incarnation::new),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{keys::limits::KEY_LEN_MAX, limits::NAME_LEN_MAX};

    fn entry(namespace: &str, name: &str, value_len: usize) -> KeyEntry {
        let key = Key::new(namespace.parse().unwrap(), name.parse().unwrap());
        let stamp = Stamp::new(Revision::new(1 << 20), Some(1 << 41), None, Comment::default());
        KeyEntry::new(key, Value::new(vec![0xff_u8; value_len]).unwrap(), stamp)
    }

    #[test]
    fn plain_entry_needs_15_bytes_beside_its_name_and_value() {
        let entry = entry("default", "app/a", 256);
        let packed = PackedEntry::new(&entry, entry.revision(), false);
        assert_eq!(packed.bytes().len(), entry.size() + 15);
        assert_eq!(size_of::<PackedEntry>(), 2 * size_of::<usize>());
        assert_eq!(*packed.unpack(), entry);
        assert_eq!(packed.unpack().value.as_ptr(), packed.value().as_ptr());
    }

    #[test]
    fn long_value_is_not_copied() {
        let entry = entry("a", "b", SHARED_LEN_MIN);
        let packed = PackedEntry::new(&entry, Revision::ZERO, false);
        assert_eq!(packed.value().as_ptr(), entry.value.as_ptr());
    }

    #[test]
    fn long_texts_are_not_copied() {
        let text = "x".repeat(SHARED_TEXT_LEN_MIN / 2);
        let mut entry = entry("a", &text, 1);
        entry.stamp.comment = text.parse().unwrap();
        let packed = PackedEntry::new(&entry, Revision::ZERO, false);
        let addresses = |it: &KeyEntry| (it.key.name.as_str().as_ptr(), it.stamp.comment.as_str().as_ptr());
        assert_eq!(addresses(&packed.unpack()), addresses(&entry));
        assert_eq!(packed.sort_key().1, text.as_bytes());
    }

    #[test]
    fn all_fields_survive_packing() {
        for (case, number) in (0..96_usize).flat_map(|case| [0, 127, 128, u64::MAX].map(|number| (case, number))) {
            let is = |bit: usize| case & (1 << bit) != 0;
            let value_len = [0, SHARED_LEN_MIN - 1, SHARED_LEN_MIN][case % 3];
            let name = "ä".repeat(if case % 5 == 0 { KEY_LEN_MAX / 2 } else { 100 });
            let mut entry = entry(&"n".repeat(NAME_LEN_MAX), &name, value_len);
            let token = Author::Token(TokenId::from_random(number));
            let author = [None, Some(token), Some(Author::Administrator)][case / 32];
            let (at_ms, since) = (is(0).then_some(number), Revision::new(number ^ 1));
            entry.stamp = Stamp::new(Revision::new(number), at_ms, author, "für".parse().unwrap());
            (entry.flags, entry.lock_index) = (number ^ 2, number ^ 3);
            let mut holder = KeyHolder::new(LeaseId::new(number ^ 4), Revision::new(number ^ 5), is(1));
            (holder.never_ends, holder.session_nonce) = (is(2), Incarnation::try_from(number).ok());
            entry.holder = is(3).then_some(holder);
            let packed = PackedEntry::new(&entry, since, is(4));
            assert_eq!((&*packed.unpack(), packed.history()), (&entry, (since, is(4))));
            assert_eq!(packed.size(), entry.size());
            assert_eq!(packed.is_ephemeral(), entry.is_ephemeral());
            assert!(packed.has_content_of(&entry), "{entry:?}");
        }
    }
}
