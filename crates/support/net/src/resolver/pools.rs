//! Divides the threads of a resolver, so that names whose server does not respond delay no other names.

use std::{collections::HashMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore};

use super::LOOKUPS_MAX;

/// Further threads of a pool, of which each domain gets at most one.
const RESERVED_MAX: usize = 64;

/// Those of one owner.
const RESERVED_OF_OWNER_MAX: usize = 8;

/// A slower lookup has waited for a server that did not respond: the shortest timeout of the C library.
const SLOW_TIME: Duration = Duration::from_secs(1);

/// The names in each of the two generations of results: usually about 4 MiB.
const NAMES_MAX: usize = 50_000;

/// Separate threads for new names, and for those whose last lookup was fast or slow.
#[derive(Default)]
pub(super) struct Pools {
    new: Pool,
    fast: Pool,
    slow: Pool,
    /// By name, the newer generation first.
    was_slow: Mutex<[HashMap<String, bool>; 2]>,
}

/// An owner, and one of its domains or all of them.
type Group = (Option<u64>, Option<String>);

struct Pool {
    shared: Arc<Semaphore>,
    reserved: Arc<Semaphore>,
    /// The permits for reserved threads of each group with lookups.
    groups: Mutex<HashMap<Group, Arc<Semaphore>>>,
}

// === impl Pools ===

impl Pools {
    /// Waits for a thread for the lookup of `host`.
    pub(super) async fn acquire(
        &self,
        owner: Option<u64>,
        host: &str,
    ) -> Result<Vec<OwnedSemaphorePermit>, AcquireError> {
        let pool = self.pool_of(host);
        let reserved = async {
            let name = host.split_once('.').map_or("", |(_, domain)| domain);
            let domain = pool.limit_of((owner, Some(name.to_owned())), 1).acquire_owned().await?;
            let max = owner.map_or(RESERVED_MAX, |_| RESERVED_OF_OWNER_MAX);
            let share = pool.limit_of((owner, None), max).acquire_owned().await?;
            let thread = Arc::clone(&pool.reserved).acquire_owned().await?;
            Ok::<_, AcquireError>(vec![domain, share, thread])
        };
        tokio::select! {
            biased;
            thread = Arc::clone(&pool.shared).acquire_owned() => Ok(vec![thread?]),
            permits = reserved => permits,
        }
    }

    /// Records the duration of a lookup.
    pub(super) fn record(&self, host: String, duration: Duration) {
        let mut generations = self.was_slow.lock();
        let [newer, older] = &mut *generations;
        if newer.len() >= NAMES_MAX {
            *older = std::mem::take(newer);
        }
        newer.insert(host, duration >= SLOW_TIME);
    }

    fn pool_of(&self, host: &str) -> &Pool {
        let generations = self.was_slow.lock();
        match generations.iter().find_map(|names| names.get(host)) {
            None => &self.new,
            Some(false) => &self.fast,
            Some(true) => &self.slow,
        }
    }
}

// === impl Pool ===

impl Pool {
    fn limit_of(&self, group: Group, max: usize) -> Arc<Semaphore> {
        let mut groups = self.groups.lock();
        if groups.len() == groups.capacity() {
            groups.retain(|_, permits| Arc::strong_count(permits) > 1);
        }
        Arc::clone(groups.entry(group).or_insert_with(|| Arc::new(Semaphore::new(max))))
    }
}

impl Default for Pool {
    fn default() -> Self {
        Self {
            shared: Arc::new(Semaphore::new(LOOKUPS_MAX)),
            reserved: Arc::new(Semaphore::new(RESERVED_MAX)),
            groups: Mutex::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn silent_names_leave_threads_to_other_domains_and_to_names_that_respond() {
        let pools = Pools::default();
        let start = |host: &str| pools.acquire(None, host).now_or_never();
        let few: Vec<_> = (0..400).filter_map(|it| start(&format!("h{it}.d{}", it % 4))).collect();
        assert_eq!(few.len(), LOOKUPS_MAX + 4);
        assert!(start("db.other").is_some());
        pools.record("db.other".to_owned(), Duration::ZERO);

        let many: Vec<_> = (0..400).filter_map(|it| start(&format!("h.d{it}"))).collect();
        assert_eq!(many.len(), RESERVED_MAX - 4);
        assert!(start("db.other").is_some());
        drop((few, many));

        (0..400).for_each(|it| pools.record(format!("h.d{it}"), SLOW_TIME));
        let slow: Vec<_> = (0..400).filter_map(|it| start(&format!("h.d{it}"))).collect();
        assert_eq!(slow.len(), LOOKUPS_MAX + RESERVED_MAX);
        assert!(start("new.d0").is_some());
    }

    #[test]
    fn owner_of_many_silent_domains_leaves_threads_to_others() {
        let pools = Pools::default();
        let start = |owner: u64, host: &str| pools.acquire(Some(owner), host).now_or_never();
        let silent: Vec<_> = (0..400).filter_map(|it| start(1, &format!("h.d{it}"))).collect();
        assert_eq!(silent.len(), LOOKUPS_MAX + RESERVED_OF_OWNER_MAX);
        assert!(start(2, "db.d33").is_some());
    }
}
