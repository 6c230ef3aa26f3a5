//! Tells a TCP connection how many of its queries wait for another member or for a name server.

use std::sync::{Arc, Weak};

tokio::task_local! {
    static WAITS: Weak<()>;
}

/// Each wait holds a reference.
#[derive(Debug, Default)]
pub(crate) struct RemoteWaits(Arc<()>);

/// Counts the current query as waiting until the result is dropped. The caller must limit the number of such queries.
#[must_use]
pub(crate) fn begin() -> Option<Arc<()>> {
    WAITS.try_with(Weak::upgrade).ok()?
}

impl RemoteWaits {
    /// Counts the waits of a query.
    pub(crate) fn observe<F: Future>(&self, query: F) -> impl Future<Output = F::Output> + use<F> {
        WAITS.scope(Arc::downgrade(&self.0), query)
    }

    pub(crate) fn count(&self) -> usize {
        Arc::strong_count(&self.0) - 1
    }
}
