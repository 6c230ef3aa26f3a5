//! Tasks that clean up after their handle.

use tokio::task::JoinSet;

/// A task that continues when this is dropped. It has to notice the end of its handle, and then finish by itself.
#[derive(Debug)]
pub(super) struct Background<T: 'static = ()>(JoinSet<T>);

impl<T: Send + 'static> Background<T> {
    pub(super) fn spawn(task: impl Future<Output = T> + Send + 'static) -> Self {
        let mut tasks = JoinSet::new();
        tasks.spawn(task);
        Self(tasks)
    }

    /// Waits for the result of the task. There is none if its runtime has ended.
    pub(super) async fn join(mut self) -> Option<T> {
        self.0.join_next().await?.ok()
    }
}

impl<T: 'static> Drop for Background<T> {
    fn drop(&mut self) {
        self.0.detach_all();
    }
}
