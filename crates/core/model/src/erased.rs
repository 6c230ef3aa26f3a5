//! A shared pointer that keeps builds fast.
//!
//! The future of an `async fn` is checked for `Send` in each crate that awaits it, and each check visits all types
//! behind the handles that it holds. So the large handles are trait objects, and large futures are boxed at the borders
//! of crates.

use std::{borrow::Borrow, fmt, ops::Deref, sync::Arc};

/// Like `Arc<T>`, but `Send` and `Sync` are proven once, when the pointer is created.
///
/// For each future that holds an `Arc<T>`, the compiler visits all types that `T` contains. That is slow for the
/// handles of large components, which most futures hold. The price of this pointer is an indirect call for each access.
pub struct ErasedArc<T>(Arc<dyn Borrow<T> + Send + Sync>);

impl<T: Send + Sync + 'static> ErasedArc<T> {
    /// Moves a value to the heap.
    pub fn new(value: T) -> Self {
        Self(Arc::new(value))
    }
}

impl<T> Clone for ErasedArc<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> Deref for ErasedArc<T> {
    type Target = T;

    fn deref(&self) -> &T {
        (*self.0).borrow()
    }
}

impl<T: fmt::Debug> fmt::Debug for ErasedArc<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        T::fmt(self, f)
    }
}
