//! Finds the patterns that match a name, without a scan.

use std::{iter, sync::Arc};

use quorate_model::keys::KeyPattern;

/// A set of patterns, sorted by their parts. A clone costs O(1).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PatternIndex(Arc<Vec<KeyPattern>>);

impl PatternIndex {
    /// The patterns that match a service or a key.
    pub fn matching<'a>(&'a self, namespace: &'a str, name: &'a str) -> impl Iterator<Item = &'a KeyPattern> {
        matching_runs(&self.0, 0, namespace)
            .flat_map(move |run| matching_runs(run, 1, name))
            .flatten()
    }

    /// All patterns.
    pub fn patterns(&self) -> &[KeyPattern] {
        &self.0
    }

    pub(super) fn set(&mut self, pattern: &KeyPattern, is_member: bool) {
        match self.0.binary_search_by(|other| other.parts().cmp(&pattern.parts())) {
            Err(position) if is_member => Arc::make_mut(&mut self.0).insert(position, pattern.clone()),
            Ok(position) if !is_member => drop(Arc::make_mut(&mut self.0).remove(position)),
            Ok(_) | Err(_) => {}
        }
    }
}

impl FromIterator<KeyPattern> for PatternIndex {
    fn from_iter<I: IntoIterator<Item = KeyPattern>>(patterns: I) -> Self {
        let mut patterns: Vec<KeyPattern> = patterns.into_iter().collect();
        patterns.sort_by(|one, other| one.parts().cmp(&other.parts()));
        patterns.dedup();
        Self(Arc::new(patterns))
    }
}

/// Whether a part of a pattern matches a name.
pub fn part_matches((text, is_prefix): (&str, bool), name: &str) -> bool {
    if is_prefix {
        name.starts_with(text)
    } else {
        name == text
    }
}

/// The runs of patterns with an equal `part` that matches `name`. `sorted` is ordered by that part.
///
/// Each prefix of a name sorts before the name, and is also a prefix of all texts between the two. So each binary search
/// either finds a prefix or shortens the text to search for.
fn matching_runs<'a>(
    mut sorted: &'a [KeyPattern],
    part: usize,
    name: &'a str,
) -> impl Iterator<Item = &'a [KeyPattern]> {
    let mut wanted = name.as_bytes();
    iter::from_fn(move || {
        loop {
            let end = sorted.partition_point(|pattern| pattern.parts()[part].0.as_bytes() <= wanted);
            let candidates: &'a [KeyPattern] = &sorted[..end];
            let last = candidates.last()?.parts()[part];
            let common_len = last.0.bytes().zip(wanted).take_while(|(a, b)| a == *b).count();
            wanted = &wanted[..common_len];
            if common_len < last.0.len() {
                continue;
            }
            let (rest, run) = candidates.split_at(candidates.partition_point(|pattern| pattern.parts()[part] < last));
            sorted = rest;
            if part_matches(last, name) {
                return Some(run);
            }
        }
    })
}
