//! Chooses the events that a full store evicts: max-min fairness among teams, their scopes, and their subjects.

use std::collections::{BTreeMap, BTreeSet};

use super::frame::{Row, Tag};

/// The accounts that are counted separately: some 3 MiB, during an eviction only.
pub(super) const ACCOUNTS_MAX: usize = 16_384;

/// The key of the account that pools the children for which there is no room.
const POOL: u64 = u64::MAX;

/// The bytes of all rows, as a tree of accounts.
#[derive(Default)]
pub(super) struct Shares {
    root: Account,
    accounts: usize,
}

#[derive(Default)]
struct Account {
    bytes: u64,
    /// The bytes that may stay.
    share: u64,
    children: BTreeMap<u64, Account>,
}

// === impl Shares ===

impl Shares {
    pub(super) fn count(&mut self, row: &Row<'_>) {
        let mut account = &mut self.root;
        account.bytes += row.cost();
        for key in path(row) {
            account = account.children.entry(key).or_default();
            self.accounts += usize::from(account.bytes == 0);
            account.bytes += row.cost();
        }
        if self.accounts > ACCOUNTS_MAX {
            self.root.prune(ACCOUNTS_MAX as u64 * 3 / 4);
            self.accounts = self.root.size();
        }
    }

    /// Divides `bytes` among the counted rows, and returns the subjects that have an account.
    pub(super) fn divide(&mut self, bytes: u64) -> BTreeSet<Tag> {
        self.root.divide(bytes);
        let mut tags = BTreeSet::new();
        for (&scope, account) in self.root.children.values().flat_map(|team| &team.children) {
            if let Ok(scope) = u32::try_from(scope) {
                tags.extend(account.children.keys().map(|&subject| Tag { scope, subject }));
            }
        }
        tags
    }

    /// Decides about the counted rows, the oldest first. A row goes while all its accounts exceed their shares.
    pub(super) fn evicts(&mut self, row: &Row<'_>) -> bool {
        self.root.evicts(&path(row), row.cost())
    }
}

// === impl Account ===

impl Account {
    fn size(&self) -> usize {
        1 + self.children.values().map(Self::size).sum::<usize>()
    }

    /// Shrinks the tree to about `size` accounts. They are divided fairly too, so a flood of names pools only its own.
    fn prune(&mut self, size: u64) {
        if self.size() as u64 <= size {
            return;
        }
        let room = size.saturating_sub(1);
        let excess = (self.children.len() as u64).saturating_sub(room);
        if room == 0 {
            self.children.clear();
        } else if excess > 0 {
            let mut pool = self.children.remove(&POOL).unwrap_or_default();
            let mut lightest: Vec<_> = self.children.iter().map(|(&key, child)| (child.bytes, key)).collect();
            lightest.sort_unstable();
            for ((bytes, key), _) in lightest.into_iter().zip(0..=excess) {
                self.children.remove(&key);
                pool.bytes += bytes;
            }
            self.children.insert(POOL, pool);
        }
        let level = fair_level(self.children.values().map(|child| child.size() as u64), room);
        for child in self.children.values_mut() {
            child.prune(level);
        }
    }

    fn divide(&mut self, share: u64) {
        self.share = share;
        let counted: u64 = self.children.values().map(|child| child.bytes).sum();
        if counted > 0 && counted < self.bytes {
            self.children.entry(POOL).or_default().bytes += self.bytes - counted;
        }
        let level = fair_level(self.children.values().map(|child| child.bytes), share);
        for child in self.children.values_mut() {
            child.divide(level);
        }
    }

    fn evicts(&mut self, path: &[u64], cost: u64) -> bool {
        if self.bytes <= self.share {
            return false;
        }
        if let Some((key, rest)) = path.split_first() {
            let key = if self.children.contains_key(key) { *key } else { POOL };
            if self
                .children
                .get_mut(&key)
                .is_some_and(|child| !child.evicts(rest, cost))
            {
                return false;
            }
        }
        self.bytes = self.bytes.saturating_sub(cost);
        true
    }
}

fn path(row: &Row<'_>) -> [u64; 3] {
    [row.team.into(), row.tag.scope.into(), row.tag.subject]
}

/// The highest limit for each of the sizes with which their sum is at most `total`.
fn fair_level(sizes: impl Iterator<Item = u64>, mut total: u64) -> u64 {
    let mut sizes: Vec<_> = sizes.collect();
    sizes.sort_unstable();
    for (index, &size) in sizes.iter().enumerate() {
        let level = total / (sizes.len() - index) as u64;
        if size > level {
            return level;
        }
        total -= size;
    }
    u64::MAX
}
