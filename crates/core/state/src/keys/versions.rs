//! The earlier versions of all keys. Each key has one list, so an overwrite changes a single item of the map.

use std::{ops::Bound, sync::Arc};

use imbl::OrdMap;
use quorate_model::{
    Revision,
    keys::{Key, KeyVersion},
};

/// A version, and the revision that replaced it.
pub(super) type Replaced = (KeyVersion, Revision);

/// Versions in the order of their keys and revisions. A clone costs O(1).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Versions {
    /// No list is empty. The history depth limits their length, and thus the cost of copying one.
    by_key: OrdMap<Key, Arc<Vec<Replaced>>>,
    len: usize,
}

fn search(list: &[Replaced], revision: Revision) -> Result<usize, usize> {
    list.binary_search_by_key(&revision, |(version, _)| version.stamp().revision)
}

impl Versions {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The versions of a key, the oldest first.
    pub(super) fn of(&self, key: &Key) -> &[Replaced] {
        self.by_key.get(key).map_or(&[][..], |list| list.as_slice())
    }

    pub(super) fn contains(&self, key: &Key, revision: Revision) -> bool {
        search(self.of(key), revision).is_ok()
    }

    /// The last version of a key that is not newer than a revision.
    pub(super) fn at(&self, key: &Key, revision: Revision) -> Option<&Replaced> {
        let list = self.of(key);
        list[..list.partition_point(|(version, _)| version.stamp().revision <= revision)].last()
    }

    /// The versions of all keys from `start` on.
    pub(super) fn range(&self, start: Bound<Key>) -> impl Iterator<Item = &Replaced> {
        let rest = self.by_key.range::<_, Key>((start, Bound::Unbounded));
        rest.flat_map(|(_, list)| list.iter())
    }

    /// All versions, without borrowing.
    pub(super) fn into_all(self) -> impl Iterator<Item = Replaced> + Send {
        self.by_key.into_iter().flat_map(|(_, list)| Arc::unwrap_or_clone(list))
    }

    /// Adds a new version, and keeps the newest `depth` of its key, which must be positive. Returns the dropped ones.
    pub(super) fn insert(&mut self, new: Replaced, depth: usize) -> Vec<Replaced> {
        self.len += 1;
        let Some(list) = self.by_key.get_mut(new.0.key()).map(Arc::make_mut) else {
            self.by_key.insert(new.0.key().clone(), Arc::new(vec![new]));
            return Vec::new();
        };
        let (Ok(position) | Err(position)) = search(list, new.0.stamp().revision);
        list.reserve_exact(1);
        list.insert(position, new);
        let excess = list.len().saturating_sub(depth);
        let dropped: Vec<Replaced> = list.drain(..excess).collect();
        list.shrink_to(2 * list.len());
        self.len -= dropped.len();
        dropped
    }

    pub(super) fn remove(&mut self, key: &Key, revision: Revision) -> Option<Replaced> {
        let list = Arc::make_mut(self.by_key.get_mut(key)?);
        let position = search(list, revision).ok()?;
        let removed = list.remove(position);
        list.shrink_to(2 * list.len());
        if list.is_empty() {
            self.by_key.remove(key);
        }
        self.len -= 1;
        Some(removed)
    }
}

#[cfg(test)]
mod tests {
    use quorate_model::{
        NamespaceName,
        keys::{Comment, Deletion, Stamp},
    };

    use super::*;

    fn key() -> Key {
        Key::new(NamespaceName::default(), "a".parse().unwrap())
    }

    fn version(revision: u64) -> Replaced {
        let stamp = Stamp::new(Revision::new(revision), None, None, Comment::default());
        let deletion = Arc::new(Deletion { key: key(), stamp });
        (KeyVersion::Deleted(deletion), Revision::new(revision + 1))
    }

    #[test]
    fn insert_drops_the_oldest_versions_without_changing_clones() {
        let mut versions = Versions::default();
        versions.insert(version(4), 2);
        versions.insert(version(2), 2);
        let before = versions.clone();
        assert_eq!(versions.insert(version(6), 1), [version(2), version(4)]);
        assert_eq!(versions.remove(&key(), Revision::new(6)), Some(version(6)));
        assert_eq!(versions, Versions::default());
        assert_eq!(before.len(), 2);
        assert_eq!(before.at(&key(), Revision::new(3)), Some(&version(2)));
        assert_eq!(before.at(&key(), Revision::new(1)), None);
    }
}
