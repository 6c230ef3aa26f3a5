//! Pages of lists.

use crate::limits::PAGE_SIZE_MAX;

/// A request for a page of a list that is ordered by key.
///
/// The key of the last entry serves as the page token. It stays valid on every member, and while the list changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PageRequest<K> {
    /// The maximum number of entries. The limit of the list applies as well.
    pub size: usize,
    /// The key of the last entry of the previous page; absent for the first page.
    pub after: Option<K>,
}

// === impl PageRequest ===

impl<K> PageRequest<K> {
    /// Returns a request for `size` entries after `after`. 0 requests the maximum, [`PAGE_SIZE_MAX`], and so does a
    /// larger number.
    #[must_use]
    pub fn new(size: usize, after: Option<K>) -> Self {
        let size = match size {
            0 => PAGE_SIZE_MAX,
            _ => size.min(PAGE_SIZE_MAX),
        };
        Self { size, after }
    }

    /// Returns this page of `entries`, which are ordered by key, and the last key of the page if more follow.
    pub fn paginate<T>(
        &self,
        size_max: usize,
        entries: impl Iterator<Item = T>,
        key: impl Fn(&T) -> &K,
    ) -> (Vec<T>, Option<K>)
    where
        K: Ord + Clone,
    {
        let size = self.size.clamp(1, size_max);
        let mut entries = entries.skip_while(|entry| self.after.as_ref().is_some_and(|after| key(entry) <= after));
        let page: Vec<T> = entries.by_ref().take(size).collect();
        let next = entries.next().and(page.last()).map(|last| key(last).clone());
        (page, next)
    }
}

/// The first page, of the maximum size.
impl<K> Default for PageRequest<K> {
    fn default() -> Self {
        Self::new(PAGE_SIZE_MAX, None)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const SIZE_MAX: usize = 5;

    #[test]
    fn requested_size_is_at_least_one_and_at_most_the_limit() {
        let size = |requested| PageRequest::<u8>::new(requested, None).size;
        assert_eq!(size(0), PAGE_SIZE_MAX);
        assert_eq!(size(1), 1);
        assert_eq!(size(PAGE_SIZE_MAX + 1), PAGE_SIZE_MAX);
    }

    #[test]
    fn page_size_is_clamped_to_the_limits() {
        let cut = |size| PageRequest { size, after: None }.paginate(SIZE_MAX, 0..9, |n| n);
        assert_eq!(cut(0), (vec![0], Some(0)));
        assert_eq!(cut(SIZE_MAX + 1), (vec![0, 1, 2, 3, 4], Some(4)));
    }

    #[test]
    fn last_page_has_no_next_key_even_if_it_is_full() {
        let cut = |size, after| PageRequest { size, after }.paginate(SIZE_MAX, 0..4, |n| n);
        assert_eq!(cut(4, None), (vec![0, 1, 2, 3], None));
        assert_eq!(cut(2, Some(1)), (vec![2, 3], None));
        assert_eq!(cut(2, Some(3)), (vec![], None));
    }

    #[test]
    fn page_starts_after_a_key_that_was_removed() {
        let page = PageRequest {
            size: 2,
            after: Some(3),
        };
        assert_eq!(
            page.paginate(SIZE_MAX, [1, 2, 5, 8, 9].into_iter(), |n| n),
            (vec![5, 8], Some(8))
        );
    }

    proptest! {
        #[test]
        fn all_pages_together_are_the_list(
            list in prop::collection::btree_set(any::<u16>(), 0..40),
            size in 1..9_usize,
        ) {
            let mut collected = Vec::new();
            let mut after = None;
            loop {
                let (page, next) = PageRequest { size, after }.paginate(8, list.iter().copied(), |n| n);
                collected.extend(page);
                after = next;
                if after.is_none() {
                    break;
                }
            }
            prop_assert_eq!(collected, list.into_iter().collect::<Vec<_>>());
        }
    }
}
