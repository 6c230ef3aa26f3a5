//! The current entries of all keys, in a copy-on-write B+ tree.
//!
//! An `OrdMap` would need a second copy of each name, and allocates whole nodes although they are half empty. An `OrdSet`
//! would retain deleted values in its separators.

use std::{iter, ops::Bound, sync::Arc};

use quorate_model::keys::{Key, PackedEntry};

/// A write copies one node of each level while a reader has the previous state.
const NODE_LEN_MAX: usize = 16;

/// See [`PackedEntry::sort_key`].
type SortKey<'a> = (&'a [u8], &'a [u8]);

/// Entries in the order of their keys. A clone costs O(1).
#[derive(Debug, Clone, Default)]
pub(super) struct Entries {
    root: Arc<Node>,
    len: usize,
}

/// Only the root can be empty. Nodes are not merged, so the height is logarithmic in the number of all insertions.
#[derive(Debug, Clone, Default)]
struct Node {
    /// In a branch, the last entry of each child.
    entries: Vec<PackedEntry>,
    /// Empty in a leaf.
    children: Vec<Arc<Self>>,
}

fn sort_key(key: &Key) -> SortKey<'_> {
    (key.namespace.as_str().as_bytes(), key.name.as_str().as_bytes())
}

fn insert_exact<T>(items: &mut Vec<T>, position: usize, item: T) {
    items.reserve_exact(1);
    items.insert(position, item);
}

/// Moves both halves, because the allocator does not shrink a block by a half or less.
fn split_exact<T>(items: &mut Vec<T>) -> Vec<T> {
    let upper = items.split_off(items.len() / 2);
    let mut lower = Vec::with_capacity(items.len());
    lower.append(items);
    *items = lower;
    upper
}

// === impl Entries ===

impl Entries {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(super) fn get(&self, key: &Key) -> Option<&PackedEntry> {
        let key = sort_key(key);
        let next = self.seek(|entry| entry.sort_key() < key, |_| {}).first();
        next.filter(|entry| entry.sort_key() == key)
    }

    pub(super) fn range<'a>(&'a self, start: Bound<&Key>) -> impl Iterator<Item = &'a PackedEntry> + use<'a> {
        let is_skipped = |entry: &PackedEntry| match start {
            Bound::Included(key) => entry.sort_key() < sort_key(key),
            Bound::Excluded(key) => entry.sort_key() <= sort_key(key),
            Bound::Unbounded => false,
        };
        // The subtrees that follow, the next one last.
        let mut later: Vec<&'a Arc<Node>> = Vec::new();
        let first = self.seek(is_skipped, |siblings| later.extend(siblings.iter().rev()));
        let nodes = iter::from_fn(move || {
            let node = later.pop()?;
            later.extend(node.children.iter().rev());
            Some(node)
        });
        let leaves = nodes.filter(|node| node.children.is_empty());
        first.iter().chain(leaves.flat_map(|leaf| &leaf.entries))
    }

    /// All entries in order, without borrowing.
    pub(super) fn into_all(self) -> impl Iterator<Item = PackedEntry> + Send {
        let mut later = vec![self.root];
        let nodes = iter::from_fn(move || {
            let node = later.pop()?;
            later.extend(node.children.iter().rev().cloned());
            Some(node)
        });
        let leaves = nodes.filter(|node| node.children.is_empty());
        leaves.flat_map(|leaf| Arc::unwrap_or_clone(leaf).entries)
    }

    /// Inserts, replaces or removes the entry of a key.
    pub(super) fn set(&mut self, key: &Key, entry: Option<PackedEntry>) {
        self.len += usize::from(entry.is_some());
        let root = Arc::make_mut(&mut self.root);
        self.len -= usize::from(root.set(sort_key(key), entry));
        if let Some(upper) = root.split() {
            let lower = std::mem::take(root);
            root.insert_child(0, lower);
            root.insert_child(1, upper);
        }
        while self.root.children.len() == 1 {
            self.root = Arc::clone(&self.root.children[0]);
        }
    }

    /// The rest of the leaf with the first entry that is not skipped. Empty if there is no such entry.
    /// Passes the later siblings of each node on the way to `visit`.
    fn seek<'a>(
        &'a self,
        is_skipped: impl Fn(&PackedEntry) -> bool,
        mut visit: impl FnMut(&'a [Arc<Node>]),
    ) -> &'a [PackedEntry] {
        let mut node = &self.root;
        loop {
            let position = node.entries.partition_point(&is_skipped);
            let Some([child, siblings @ ..]) = node.children.get(position..) else {
                return &node.entries[position..];
            };
            visit(siblings);
            node = child;
        }
    }
}

/// Ignores the shape of the tree, which depends on the order of the writes.
impl PartialEq for Entries {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.root, &other.root) || self.range(Bound::Unbounded).eq(other.range(Bound::Unbounded))
    }
}

impl Eq for Entries {}

// === impl Node ===

impl Node {
    /// Returns whether the key existed. The node may be empty or overfull afterwards.
    fn set(&mut self, key: SortKey<'_>, entry: Option<PackedEntry>) -> bool {
        let position = self.entries.partition_point(|other| other.sort_key() < key);
        let is_here = self.entries.get(position).is_some_and(|other| other.sort_key() == key);
        if self.children.is_empty() {
            match entry {
                Some(entry) if is_here => self.entries[position] = entry,
                Some(entry) => insert_exact(&mut self.entries, position, entry),
                None if is_here => drop(self.entries.remove(position)),
                None => {}
            }
            return is_here;
        }
        let is_beyond = position == self.children.len();
        let position = position - usize::from(is_beyond);
        let child = Arc::make_mut(&mut self.children[position]);
        let existed = child.set(key, entry);
        let upper = child.split();
        if is_here || is_beyond || upper.is_some() {
            if let Some(last) = child.entries.last().cloned() {
                self.entries[position] = last;
            } else {
                self.entries.remove(position);
                self.children.remove(position);
            }
        }
        if let Some(upper) = upper {
            self.insert_child(position + 1, upper);
        }
        existed
    }

    /// Removes and returns the upper half of an overfull node.
    fn split(&mut self) -> Option<Self> {
        (self.entries.len() > NODE_LEN_MAX).then(|| Self {
            entries: split_exact(&mut self.entries),
            children: split_exact(&mut self.children),
        })
    }

    fn insert_child(&mut self, position: usize, child: Self) {
        let last = child.entries.last().expect("it is half of a full node");
        insert_exact(&mut self.entries, position, last.clone());
        insert_exact(&mut self.children, position, Arc::new(child));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use quorate_model::{
        Revision,
        keys::{Comment, KeyEntry, Stamp, Value},
    };

    use super::*;

    const KEYS: u64 = 1_000;

    fn key(number: u64) -> Key {
        let namespace = match number % 3 {
            0 => "a",
            1 => "default",
            _ => "default-2",
        };
        Key::new(namespace.parse().unwrap(), number.to_string().parse().unwrap())
    }

    fn packed(key: &Key, revision: u64) -> PackedEntry {
        let stamp = Stamp::new(Revision::new(revision), None, None, Comment::default());
        let entry = KeyEntry::new(key.clone(), Value::default(), stamp);
        PackedEntry::new(&entry, Revision::ZERO, false)
    }

    fn check_separators(node: &Node) {
        assert!(node.entries.len() <= NODE_LEN_MAX);
        for (separator, child) in node.entries.iter().zip(&node.children) {
            assert_eq!(Some(separator), child.entries.last());
            check_separators(child);
        }
    }

    #[test]
    fn tree_matches_a_map_and_leaves_clones_unchanged() {
        let (mut entries, mut model) = (Entries::default(), BTreeMap::<Key, PackedEntry>::new());
        // Each stride visits all keys, and writes so many of ten. It removes the others.
        for (stride, written) in [(1, 10), (377, 5), (999, 10), (611, 1), (13, 0)] {
            let (view, expected) = (entries.clone(), model.clone());
            for step in 0..KEYS {
                let key = key(step * stride % KEYS);
                let entry = (step % 10 < written).then(|| packed(&key, stride));
                model.remove(&key);
                model.extend(entry.clone().map(|entry| (key.clone(), entry)));
                entries.set(&key, entry);
                assert_eq!((entries.get(&key), entries.len()), (model.get(&key), model.len()));
                for start in [Bound::Included(&key), Bound::Excluded(&key)] {
                    let rest = model.range::<Key, _>((start, Bound::Unbounded)).map(|(_, entry)| entry);
                    assert!(entries.range(start).take(20).eq(rest.take(20)), "{start:?}");
                }
            }
            check_separators(&entries.root);
            assert!(view.into_all().eq(expected.into_values()), "stride {stride}");
        }
        assert!(entries.root.children.is_empty());
    }
}
