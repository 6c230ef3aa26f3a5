//! Blocking queries for keys and sessions. Their indexes follow from the replicated state alone.
//!
//! The revocation of a token does not wake its queries. They fail at the next change, or at the end of their wait.

use std::sync::atomic::{AtomicUsize, Ordering};

use quorate_model::{
    Revision,
    keys::{ConsulSessionId, KeyPrefix, KeyScope},
};
use quorate_registry::{Awaited, Header, ReadableKeys, Waiter, WithHeader};
use quorate_state::LeaseRecord;
use tokio::time::{Instant, sleep_until};

use crate::{
    call::Call,
    read::{read_with_quorum, wait_for_isolation},
    refusal::Refusal,
    request::parameters::{ReadMode, ReadOptions},
};

/// The keys and deletions that a handler examines for an index. A worker examines more.
const EXAMINED_MAX: usize = 1_000;

/// What a query reads.
#[derive(Debug)]
pub(super) enum Target {
    Keys(KeyScope),
    Session(ConsulSessionId),
    Sessions,
}

/// The state for a response.
#[derive(Debug)]
pub(super) struct Current {
    pub(super) keys: ReadableKeys,
    pub(super) header: Header,
    /// The last change of the target; never 0.
    pub(super) index: Revision,
}

/// The statistics of these queries.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    waiting: AtomicUsize,
    wakeups: AtomicUsize,
}

/// Counts a waiting query, also if its client disconnects.
struct Waiting<'a>(&'a AtomicUsize);

/// Reads the state. If the client sends an index, first waits until the target has changed since.
pub(super) async fn query(call: &Call, target: &Target, options: ReadOptions) -> Result<Current, Refusal> {
    call.check_scope()?;
    let until = Instant::now() + options.wait;
    let current = read(call, target, options.mode).await?;
    if current.index > options.after {
        return Ok(current);
    }
    Box::pin(wait(call, target, current, options, until)).await
}

async fn wait(
    call: &Call,
    target: &Target,
    first: Current,
    options: ReadOptions,
    until: Instant,
) -> Result<Current, Refusal> {
    if is_foreign(call, &first, options).await? {
        return read(call, target, ReadMode::Stale).await;
    }
    let awaited = match target {
        Target::Keys(scope) => Awaited::Keys(first.keys.visible(&followed(&first.keys, scope))),
        Target::Session(_) | Target::Sessions => Awaited::Sessions,
    };
    // A waiting query retains no state.
    drop(first);
    let waiter = call.registry().keys().waiter(awaited, options.after);
    let mut is_over = false;
    loop {
        // The first read has passed the barrier, and this state is newer.
        let current = read(call, target, ReadMode::Stale).await?;
        if is_over || current.index > options.after {
            return Ok(current);
        }
        drop(current);
        let woken = wait_until_woken(call, &waiter, options.mode, until);
        is_over = !call.admitted.block(until - Instant::now(), woken).await??;
    }
}

/// Returns false if the query has to respond without a change.
async fn wait_until_woken(call: &Call, waiter: &Waiter, mode: ReadMode, until: Instant) -> Result<bool, Refusal> {
    let counters = &call.shared.key_queries;
    let _waiting = Waiting::new(&counters.waiting);
    tokio::select! {
        () = waiter.woken() => {
            counters.wakeups.fetch_add(1, Ordering::Relaxed);
            Ok(true)
        }
        () = sleep_until(until) => Ok(false),
        () = call.shared.stopping.cancelled() => Ok(false),
        refusal = wait_for_isolation(call, mode), if mode != ReadMode::Stale => Err(refusal),
    }
}

/// Whether the index of the client is from another cluster, or from a state that a restore has undone.
async fn is_foreign(call: &Call, current: &Current, options: ReadOptions) -> Result<bool, Refusal> {
    let after = options.after;
    if after <= current.keys.revision().max(current.index) {
        return Ok(after != current.index && after < current.keys.restored_at());
    }
    if matches!(options.mode, ReadMode::Default | ReadMode::Consistent) {
        return Ok(true);
    }
    // This member may lag behind.
    let newest = read_with_quorum(call).await.transpose()?;
    Ok(newest.is_some_and(|newest| after > newest.view.0.revision()))
}

async fn read(call: &Call, target: &Target, mode: ReadMode) -> Result<Current, Refusal> {
    let scope = match target {
        Target::Keys(scope) => Some(scope),
        Target::Session(_) | Target::Sessions => None,
    };
    let key_requests = call.registry().keys();
    let reading = key_requests.readable_keys(scope, mode.into(), call.admitted.next_step());
    let WithHeader { header, value: keys } = reading.await?;
    let changed = match target {
        Target::Keys(scope) => {
            let followed = followed(&keys, scope);
            match keys.last_change(&followed, EXAMINED_MAX) {
                Some(changed) => changed,
                // A missing prefix is not worth the scan of a large folder.
                None if followed != *scope => keys.revision(),
                None => Box::pin(last_change_of_many(call, keys.clone(), followed)).await?,
            }
        }
        Target::Session(id) => (keys.session(*id)).map_or(keys.sessions_changed_at(), LeaseRecord::changed_at),
        Target::Sessions => keys.sessions_changed_at(),
    };
    let index = changed.max(Revision::new(1));
    let header = call.confirmed(header, mode);
    Ok(Current { keys, header, index })
}

/// The scope whose changes end a query. A prefix without keys follows the folder that contains it: Spring waits for its
/// folders one after another, and most of them do not exist.
fn followed(keys: &ReadableKeys, scope: &KeyScope) -> KeyScope {
    let is_missing = scope.range.is_prefix() && keys.list(scope, |entries| entries.next().is_none());
    let name = scope.range.as_str();
    let end = name.trim_end_matches('/').rfind('/').filter(|_| is_missing);
    let folder = end.and_then(|end| name[..=end].parse::<KeyPrefix>().ok());
    folder.map_or_else(
        || scope.clone(),
        |folder| KeyScope::new(scope.namespace.clone(), folder),
    )
}

async fn last_change_of_many(call: &Call, keys: ReadableKeys, scope: KeyScope) -> Result<Revision, Refusal> {
    let worker = call.admitted.worker().await?;
    let changed = worker.run(move || keys.last_change(&scope, usize::MAX).unwrap_or(keys.revision()));
    Ok(changed.await?)
}

// === impl Counters ===

impl Counters {
    pub(crate) fn waiting(&self) -> usize {
        self.waiting.load(Ordering::Relaxed)
    }

    /// How often a change has woken a query.
    pub(crate) fn wakeups(&self) -> usize {
        self.wakeups.load(Ordering::Relaxed)
    }
}

// === impl Waiting ===

impl<'a> Waiting<'a> {
    fn new(count: &'a AtomicUsize) -> Self {
        count.fetch_add(1, Ordering::Relaxed);
        Self(count)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
