//! The division of the history and of the remembered deletions by the patterns of rules and quotas.
//!
//! The keys of a pattern such as `*/config/a/*` have no common beginning. So their paths get a *tag* in front, with the name
//! in the pattern, and form a subtree like those of any other team.

use std::{iter, ops::Bound};

use bytes::Bytes;
use imbl::OrdMap;
use quorate_model::{
    NamespaceName,
    keys::{Key, KeyPattern, KeyPrefix, KeyScope},
};

use super::group::key_path;

/// Begins a tag. UTF-8 lacks this byte.
const TAG_START: u8 = 0xfe;

/// Ends a tag, and the path of a group. UTF-8 lacks this byte too, so no such path begins with another.
const END: u8 = 0xff;

/// A multiset of paths.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct PathSet(OrdMap<Bytes, usize>);

/// The patterns that have a tag, or match only a part of one top-level prefix. Other patterns need no groups of their own.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Boundaries {
    beginnings: PathSet,
    /// The names in their tags.
    tags: PathSet,
}

pub(super) fn tagged(name: &[u8], path: &[u8]) -> Bytes {
    [[TAG_START].as_slice(), name, [END].as_slice(), path].concat().into()
}

/// The name in the tag of a path, which may end within that tag.
pub(super) fn tag_of(path: &[u8]) -> Option<&[u8]> {
    path.strip_prefix(&[TAG_START])?.split(|byte| *byte == END).next()
}

/// The part of a path after its tag; empty if it ends within that tag.
pub(super) fn untagged(path: &[u8]) -> &[u8] {
    let start = tag_of(path).map_or(0, |name| name.len() + 2);
    path.get(start..).unwrap_or_default()
}

/// The common beginning of the groups of a pattern; none if it matches all keys.
pub(super) fn beginning(pattern: &KeyPattern) -> Option<Bytes> {
    let [(namespace, spans_namespaces), (name, is_prefix)] = pattern.parts();
    let name = [name, if is_prefix { "" } else { "\0" }].concat();
    if !spans_namespaces {
        Some(Bytes::from(format!("{namespace}/{name}")))
    } else if name.is_empty() {
        (!namespace.is_empty()).then(|| Bytes::copy_from_slice(namespace.as_bytes()))
    } else {
        Some(tagged(name.as_bytes(), namespace.as_bytes()))
    }
}

/// The beginning of a pattern that belongs to the [`Boundaries`].
fn boundary(pattern: &KeyPattern) -> Option<Bytes> {
    let [_, (name, is_prefix)] = pattern.parts();
    let divides_top = (name.split_once('/')).is_some_and(|(_, below)| !is_prefix || !below.is_empty());
    beginning(pattern).filter(|path| divides_top || tag_of(path).is_some())
}

/// The keys of a sorted collection that match any pattern, each once. `seek` returns its first key from a bound on.
///
/// The search skips from one possible match to the next, so other keys cost only a few steps for each namespace.
pub(super) fn matching_keys<'a>(
    patterns: &[&KeyPattern],
    mut seek: impl FnMut(Bound<Key>) -> Option<&'a Key>,
) -> Vec<&'a Key> {
    let mut found = Vec::new();
    let mut from = Bound::Unbounded;
    while let Some(key) = seek(from) {
        let Some(next) = patterns.iter().filter_map(|pattern| next_match(pattern, key)).min() else {
            break;
        };
        let start = if next == (key.namespace.as_str(), false, key.name.as_str()) {
            found.push(key);
            None
        } else {
            key_at(next)
        };
        from = start.map_or_else(|| Bound::Excluded(key.clone()), Bound::Included);
    }
    found
}

/// A position in the order of keys: a namespace, whether the next possible namespace is meant instead, and a name.
type Position<'a> = (&'a str, bool, &'a str);

/// A lower bound of the matches from `key` on, if there can be any. It equals the key only if that matches.
fn next_match<'a>(pattern: &'a KeyPattern, key: &'a Key) -> Option<Position<'a>> {
    let [(first_namespace, spans_namespaces), (first_name, is_prefix)] = pattern.parts();
    let namespace = key.namespace.as_str();
    let name = key.name.as_str();
    let is_reached = namespace == first_namespace || spans_namespaces && namespace.starts_with(first_namespace);
    if !is_reached {
        (namespace < first_namespace).then_some((first_namespace, false, first_name))
    } else if name <= first_name || is_prefix && name.starts_with(first_name) {
        Some((namespace, false, name.max(first_name)))
    } else {
        spans_namespaces.then_some((namespace, true, first_name))
    }
}

/// None if the position is no valid key, as after a namespace of the maximum length.
fn key_at((namespace, is_next, name): Position<'_>) -> Option<Key> {
    let lowest = NamespaceName::lowest();
    let namespace = [namespace, if is_next { lowest.as_str() } else { "" }].concat();
    Some(KeyScope::new(namespace.parse().ok()?, KeyPrefix::try_from(name).ok()?).first())
}

// === impl PathSet ===

impl PathSet {
    /// Returns whether the path is new.
    pub(super) fn add(&mut self, path: &[u8]) -> bool {
        let count = self.0.entry(Bytes::copy_from_slice(path)).or_default();
        *count += 1;
        *count == 1
    }

    /// Returns whether the path is gone.
    pub(super) fn remove(&mut self, path: &[u8]) -> bool {
        let path = Bytes::copy_from_slice(path);
        let count = self.0.remove(&path).unwrap_or(0);
        if count > 1 {
            self.0.insert(path, count - 1);
        }
        count == 1
    }

    /// The paths with which `path` begins, and those that begin with it.
    pub(super) fn overlapping(&self, path: Bytes) -> impl Iterator<Item = &Bytes> {
        let after = (Bound::Excluded(path.clone()), Bound::Unbounded);
        let longer = self.0.range::<_, Bytes>(after).map(|(it, _)| it);
        let shorter = self.prefixes_of(path.clone());
        shorter.chain(longer.take_while(move |it| it.starts_with(&path)))
    }

    /// The paths with which `path` begins, the longest first.
    fn prefixes_of(&self, path: Bytes) -> impl Iterator<Item = &Bytes> {
        iter::successors(self.longest_prefix(path), move |last| {
            self.longest_prefix(last.slice(..last.len().checked_sub(1)?))
        })
    }

    /// Each step shortens the path to a fork of the set.
    pub(super) fn longest_prefix(&self, mut path: Bytes) -> Option<&Bytes> {
        loop {
            let (previous, _) = self.0.get_prev(&path)?;
            let common = previous.iter().zip(&path[..]).take_while(|(a, b)| a == b).count();
            if common == previous.len() {
                return Some(previous);
            }
            path.truncate(common);
        }
    }
}

// === impl Boundaries ===

impl Boundaries {
    /// Adds or removes a pattern. Returns whether a boundary has appeared or disappeared.
    pub(super) fn update(&mut self, pattern: &KeyPattern, change: fn(&mut PathSet, &[u8]) -> bool) -> bool {
        let Some(path) = boundary(pattern) else {
            return false;
        };
        if let Some(name) = tag_of(&path) {
            change(&mut self.tags, name);
        }
        change(&mut self.beginnings, &path)
    }

    /// The path of the group of a key: its tag, and its longest boundary or else its top-level prefix.
    ///
    /// Keys without a slash may belong to different teams, so each has a group of its own.
    pub(super) fn group_path(&self, key: &Key) -> Bytes {
        let (path, below_group) = self.locate(key);
        [&path[..path.len() - below_group], [END].as_slice()].concat().into()
    }

    /// The path of a key with its tag, and the number of bytes at its end that its group lacks.
    ///
    /// Of several boundaries, that with the longest name decides about the tag. At a tie, a named namespace wins.
    pub(super) fn locate(&self, key: &Key) -> (Bytes, usize) {
        let path = key_path(key);
        let namespace = key.namespace.as_str().as_bytes();
        let name_start = namespace.len() + 1;
        let top_len = key.name.as_str().find('/').map(|slash| name_start + slash + 1);
        if self.beginnings.0.is_empty() {
            // The searches share the path, which costs another allocation.
            let below_group = top_len.map_or(0, |len| path.len() - len);
            return (path, below_group);
        }
        let named_len = self.beginnings.longest_prefix(path.clone()).map(Bytes::len);
        let below_group = named_len.or(top_len).map_or(0, |len| path.len() - len);
        let tag = (self.tags.prefixes_of(path.slice(name_start..)))
            .take_while(|name| named_len.is_none_or(|len| len < name_start + name.len()))
            .find(|name| self.beginnings.longest_prefix(tagged(name, namespace)).is_some());
        match tag {
            Some(name) => (tagged(name, &path), below_group),
            None => (path, below_group),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn key(text: &str) -> Key {
        let (namespace, name) = text.split_once('/').unwrap();
        Key::new(namespace.parse().unwrap(), name.parse().unwrap())
    }

    #[test]
    fn search_returns_each_match_once_and_skips_other_keys() {
        let expected = ["m/b/1", "n/b/1", "n/b/2", "n-/b/1", "n-/d"].map(key);
        let mut keys = BTreeSet::from(expected.clone());
        for start in ["m/a", "m/d", "n/a", "n/c", "n-/d", "o/z"] {
            keys.extend((0..100).map(|number| key(&format!("{start}{number}"))));
        }
        keys.insert(key("m/d"));
        let patterns = ["*/b/*", "n/b/1", "n*/d"].map(|text| text.parse::<KeyPattern>().unwrap());
        let mut steps = 0;
        let found = matching_keys(&patterns.each_ref(), |from| {
            steps += 1;
            keys.range::<Key, _>((from, Bound::Unbounded)).next()
        });
        assert_eq!(found, expected.each_ref());
        assert!(steps <= 15, "{steps} steps");
    }

    #[test]
    fn matching_pattern_with_the_longest_name_decides_about_the_tag() {
        let mut boundaries = Boundaries::default();
        for pattern in ["*/c/*", "ci-*/c/a/*", "ci-1/c/a/*", "ci-*/*"] {
            boundaries.update(&pattern.parse().unwrap(), PathSet::add);
        }
        for (text, tag) in [
            ("prod/c/a/k", Some("c/")),
            ("ci-2/c/a/k", Some("c/a/")),
            ("ci-1/c/a/k", None),
            ("ci-1/d/k", None),
        ] {
            let path = boundaries.group_path(&key(text));
            assert_eq!(tag_of(&path), tag.map(str::as_bytes), "{text}");
        }
    }
}
