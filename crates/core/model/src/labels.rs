//! Metadata and tags of instances.

use std::collections::{BTreeMap, BTreeSet};

use crate::{InvalidValue, MetadataKey, MetadataValue, Tag, error::check_count, limits, names::share};

/// Up to this number of keys, a scan is faster than a binary search: it skips keys of another length unread.
const SCANNED_KEYS_MAX: usize = 8;

/// Keys and values: at most [`limits::LARGE_METADATA_KEYS_MAX`] keys and [`limits::LARGE_METADATA_LEN_MAX`] bytes.
///
/// Stored as a sorted slice. Most instances have few keys, for which a map needs several times the memory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Metadata(Box<[(MetadataKey, MetadataValue)]>);

/// Iterator over metadata in the order of the keys.
pub type MetadataIter<'a> =
    std::iter::Map<std::slice::Iter<'a, Entry>, fn(&'a Entry) -> (&'a MetadataKey, &'a MetadataValue)>;

type Entry = (MetadataKey, MetadataValue);

/// A set of at most [`limits::LARGE_TAGS_MAX`] tags, stored as a sorted slice.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Tags(Box<[Tag]>);

fn texts_len(entries: &[Entry]) -> usize {
    let len = |(key, value): &Entry| key.as_str().len() + value.as_str().len();
    entries.iter().map(len).sum()
}

// === impl Metadata ===

impl Metadata {
    /// Parses pairs of keys and values. Rejects duplicate keys.
    pub fn parse<K, V>(pairs: impl IntoIterator<Item = (K, V)>) -> Result<Self, InvalidValue>
    where
        K: TryInto<MetadataKey, Error = InvalidValue>,
        V: TryInto<MetadataValue, Error = InvalidValue>,
    {
        let pairs = pairs.into_iter();
        let entries = pairs.map(|(key, value)| Ok((key.try_into()?, value.try_into()?)));
        Self::from_entries(entries.collect::<Result<Vec<Entry>, InvalidValue>>()?)
    }

    /// Accepts entries in any order. Rejects duplicate keys.
    #[doc(hidden)]
    pub fn from_entries(mut entries: Vec<(MetadataKey, MetadataValue)>) -> Result<Self, InvalidValue> {
        // Stored metadata is already sorted, which makes this stable sort cheap.
        entries.sort_by(|(one, _), (other, _)| one.cmp(other));
        if let Some(twice) = entries.windows(2).find(|pair| pair[0].0 == pair[1].0) {
            let key = &twice[0].0;
            return Err(InvalidValue::new("metadata", format!("the key {key} is given twice")));
        }
        Self::from_sorted(entries)
    }

    fn from_sorted(entries: Vec<Entry>) -> Result<Self, InvalidValue> {
        check_count("metadata", entries.len(), limits::LARGE_METADATA_KEYS_MAX)?;
        let len = texts_len(&entries);
        if len > limits::LARGE_METADATA_LEN_MAX {
            let max = limits::LARGE_METADATA_LEN_MAX;
            let problem = format!("{len} bytes of keys and values are over the limit of {max}");
            return Err(InvalidValue::new("metadata", problem));
        }
        Ok(Self(entries.into()))
    }

    /// Whether it exceeds a limit of the versions before 0.4.0.
    pub fn is_large(&self) -> bool {
        self.len() > limits::METADATA_KEYS_MAX || texts_len(&self.0) > limits::METADATA_LEN_MAX
    }

    /// The value of `key`.
    pub fn get(&self, key: &MetadataKey) -> Option<&MetadataValue> {
        self.find(key).map(|(_, value)| value)
    }

    fn find(&self, key: &MetadataKey) -> Option<&Entry> {
        if self.len() <= SCANNED_KEYS_MAX {
            return self.0.iter().find(|(other, _)| other == key);
        }
        let index = self.0.binary_search_by(|(other, _)| other.cmp(key)).ok()?;
        self.0.get(index)
    }

    /// Iterates over the entries in the order of the keys.
    pub fn iter(&self) -> MetadataIter<'_> {
        self.0.iter().map(|(key, value)| (key, value))
    }

    /// Shares the memory of equal texts with `like`.
    pub(crate) fn share_texts(&mut self, like: &Self) {
        for (key, value) in &mut self.0 {
            if let Some((other_key, other_value)) = like.find(key) {
                share(key, other_key);
                share(value, other_value);
            }
        }
    }

    /// Number of keys.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there are no keys.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl TryFrom<BTreeMap<MetadataKey, MetadataValue>> for Metadata {
    type Error = InvalidValue;

    fn try_from(entries: BTreeMap<MetadataKey, MetadataValue>) -> Result<Self, InvalidValue> {
        Self::from_sorted(entries.into_iter().collect())
    }
}

impl<'a> IntoIterator for &'a Metadata {
    type Item = (&'a MetadataKey, &'a MetadataValue);
    type IntoIter = MetadataIter<'a>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

// === impl Tags ===

impl Tags {
    /// Parses tags. Removes duplicates.
    pub fn parse<T>(tags: impl IntoIterator<Item = T>) -> Result<Self, InvalidValue>
    where
        T: TryInto<Tag, Error = InvalidValue>,
    {
        let tags = tags.into_iter().map(TryInto::try_into);
        Self::from_list(tags.collect::<Result<Vec<Tag>, InvalidValue>>()?)
    }

    /// Accepts tags in any order. Removes duplicates.
    #[doc(hidden)]
    pub fn from_list(mut tags: Vec<Tag>) -> Result<Self, InvalidValue> {
        tags.sort();
        tags.dedup();
        Self::from_sorted(tags)
    }

    fn from_sorted(tags: Vec<Tag>) -> Result<Self, InvalidValue> {
        check_count("tags", tags.len(), limits::LARGE_TAGS_MAX)?;
        Ok(Self(tags.into()))
    }

    /// Whether it exceeds a limit of the versions before 0.4.0.
    pub fn is_large(&self) -> bool {
        self.len() > limits::TAGS_MAX || self.iter().any(|tag| tag.as_str().len() > limits::TAG_LEN_MAX)
    }

    /// Whether `tag` is in the set.
    pub fn contains(&self, tag: &Tag) -> bool {
        self.find(tag).is_some()
    }

    fn find(&self, tag: &Tag) -> Option<&Tag> {
        let index = self.0.binary_search(tag).ok()?;
        self.0.get(index)
    }

    /// Whether all tags are also in `others`.
    pub fn is_subset(&self, others: &Self) -> bool {
        self.iter().all(|tag| others.contains(tag))
    }

    /// Iterates over the tags in order.
    pub fn iter(&self) -> std::slice::Iter<'_, Tag> {
        self.0.iter()
    }

    /// Shares the memory of equal texts with `like`.
    pub(crate) fn share_texts(&mut self, like: &Self) {
        for tag in &mut self.0 {
            if let Some(other) = like.find(tag) {
                share(tag, other);
            }
        }
    }

    /// Number of tags.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there are no tags.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl TryFrom<BTreeSet<Tag>> for Tags {
    type Error = InvalidValue;

    fn try_from(tags: BTreeSet<Tag>) -> Result<Self, InvalidValue> {
        Self::from_sorted(tags.into_iter().collect())
    }
}

impl<'a> IntoIterator for &'a Tags {
    type Item = &'a Tag;
    type IntoIter = std::slice::Iter<'a, Tag>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn metadata(keys: usize, value_len: usize) -> Result<Metadata, InvalidValue> {
        // The keys have four bytes.
        Metadata::parse((0..keys).map(|number| (format!("k{number:03}"), "v".repeat(value_len))))
    }

    #[test]
    fn metadata_is_sorted_and_found_by_key() {
        let metadata = Metadata::parse([("b", "2"), ("a", "1"), ("c", "")]).unwrap();
        let shown: Vec<_> = metadata
            .iter()
            .map(|(key, value)| (key.as_str(), value.as_str()))
            .collect();
        assert_eq!(shown, [("a", "1"), ("b", "2"), ("c", "")]);
        let get = |key: &str| metadata.get(&key.parse().unwrap()).map(MetadataValue::as_str);
        assert_eq!((get("b"), get("c"), get("d")), (Some("2"), Some(""), None));
    }

    #[test]
    fn duplicate_tags_are_removed() {
        let tags = |tags: &[&str]| Tags::parse(tags.iter().copied()).unwrap();
        assert_eq!(tags(&["u", "t", "u"]), tags(&["t", "u"]));
        assert!(tags(&["t"]).is_subset(&tags(&["t", "u"])) && tags(&[]).is_subset(&tags(&[])));
        assert!(!tags(&["t", "v"]).is_subset(&tags(&["t", "u"])));
    }

    #[test]
    fn metadata_is_large_over_64_keys_and_rejected_over_72() {
        let is_large = |keys| metadata(keys, 0).unwrap().is_large();
        assert_eq!([64, 65, 72].map(is_large), [false, true, true]);
        assert_eq!(
            metadata(73, 0).unwrap_err().problem(),
            "73 entries are over the limit of 72"
        );
    }

    #[test]
    fn metadata_is_large_over_8_kib_and_rejected_over_48() {
        let is_large = |value_len| metadata(1, value_len).unwrap().is_large();
        assert_eq!([8_188, 8_189, 16_384].map(is_large), [false, true, true]);
        assert!(metadata(1, 16_385).is_err());
        assert!(metadata(48, 1_020).is_ok());
        assert!(metadata(48, 1_021).is_err());
    }

    #[test]
    fn duplicate_metadata_keys_are_rejected() {
        assert!(Metadata::parse([("k", "v"), ("k", "v")]).is_err());
    }

    #[test]
    fn different_tags_are_large_over_64_and_rejected_over_256() {
        let tags = |count: usize| (0..count).map(|number| format!("t{number}"));
        let is_large = |count| Tags::parse(tags(count).chain(tags(count))).unwrap().is_large();
        assert_eq!([64, 65, 256].map(is_large), [false, true, true]);
        assert!(Tags::parse(tags(257)).is_err());
    }

    #[test]
    fn tag_over_256_bytes_is_large() {
        let is_large = |len| Tags::parse(["t".repeat(len)]).unwrap().is_large();
        assert_eq!([256, 257].map(is_large), [false, true]);
    }
}
