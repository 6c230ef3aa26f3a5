//! The background tasks of a node. They have names, are joined at shutdown, and have a policy for an early end. Only
//! raft and the listeners run tasks of their own.

mod long_polls;

use std::{
    any::Any,
    collections::BTreeMap,
    panic::AssertUnwindSafe,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures::{FutureExt as _, future::BoxFuture};
use parking_lot::Mutex;
use quorate_consensus::runtime::gated;
use tokio::{runtime::Handle, sync::watch, time::timeout};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

pub use long_polls::LongPolls;

/// The consequence for the node when a task ends early.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum TaskPolicy {
    /// The node stops if the task ends or panics before the shutdown.
    Essential,
    /// The task may end. A panic is logged.
    Expendable,
}

/// An essential task ended before the shutdown.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the task {name} {how}: the node has to stop")]
pub struct TaskFailure {
    /// The name of the task.
    pub name: &'static str,
    /// How it ended.
    pub how: String,
}

/// Some tasks did not end in time at the shutdown.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("tasks are still running: {}", names.join(", "))]
pub struct StillRunning {
    /// Their names.
    pub names: Vec<&'static str>,
}

/// The tasks of a node. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Tasks {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    runtime: Handle,
    tracker: TaskTracker,
    stopping: CancellationToken,
    failure: watch::Sender<Option<TaskFailure>>,
    names: Names,
    long_polls: LongPolls,
}

/// The names of the running tasks, for [`StillRunning`].
#[derive(Debug, Default)]
struct Names {
    next: AtomicU64,
    /// Locked for one access, never across an await.
    running: Mutex<BTreeMap<u64, &'static str>>,
}

// === impl Tasks ===

impl Tasks {
    /// Tasks on this runtime.
    pub fn new(runtime: Handle) -> Self {
        let shared = Shared {
            runtime,
            tracker: TaskTracker::new(),
            stopping: CancellationToken::new(),
            failure: watch::Sender::default(),
            names: Names::default(),
            long_polls: LongPolls::default(),
        };
        Self {
            shared: Arc::new(shared),
        }
    }

    /// Runs a task that the shutdown may cancel at any await.
    pub fn spawn(&self, name: &'static str, policy: TaskPolicy, task: impl Future<Output = ()> + Send + 'static) {
        let stopping = self.shared.stopping.clone();
        let task = async move {
            stopping.run_until_cancelled_owned(task).await;
        };
        self.spawn_finishing(name, policy, task);
    }

    /// Runs a task that ends itself after [`Tasks::stopping`] is cancelled. The shutdown waits for it.
    pub fn spawn_finishing(
        &self,
        name: &'static str,
        policy: TaskPolicy,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        self.spawn_boxed(name, policy, Box::pin(task));
    }

    /// Not generic, so that the code of a task is compiled once.
    fn spawn_boxed(&self, name: &'static str, policy: TaskPolicy, task: BoxFuture<'static, ()>) {
        let shared = Arc::clone(&self.shared);
        let task = async move {
            let id = shared.names.add(name);
            let ended = AssertUnwindSafe(shared.long_polls.measure(task)).catch_unwind().await;
            shared.names.remove(id);
            shared.ended(name, policy, ended.err().map(|panic| describe(&*panic)));
        };
        // The only place that spawns detached tasks: the tracker joins them.
        self.shared.tracker.spawn_on(gated(task), &self.shared.runtime);
    }

    /// The time for which these tasks have held a thread without a pause.
    pub fn long_polls(&self) -> LongPolls {
        self.shared.long_polls.clone()
    }

    /// A token that the shutdown cancels.
    pub fn stopping(&self) -> CancellationToken {
        self.shared.stopping.clone()
    }

    /// Waits until an essential task fails. The node has to stop then.
    pub async fn failed(&self) -> TaskFailure {
        let mut failure = self.shared.failure.subscribe();
        loop {
            if let Some(failure) = failure.borrow_and_update().clone() {
                return failure;
            }
            // This cannot fail: `self` holds the sender.
            let _ = failure.changed().await;
        }
    }

    /// Stops all tasks, and waits for them for `time_max` at most.
    pub async fn stop(&self, time_max: Duration) -> Result<(), StillRunning> {
        self.shared.stopping.cancel();
        self.shared.tracker.close();
        let stopped = timeout(time_max, self.shared.tracker.wait()).await;
        stopped.map_err(|_| StillRunning {
            names: self.shared.names.running(),
        })
    }
}

// === impl Shared ===

impl Shared {
    fn ended(&self, name: &'static str, policy: TaskPolicy, panic: Option<String>) {
        let is_stopping = self.stopping.is_cancelled();
        let how = match (panic, policy) {
            (Some(message), _) => format!("panicked: {message}"),
            (None, TaskPolicy::Essential) if !is_stopping => "ended early".to_owned(),
            (None, TaskPolicy::Essential | TaskPolicy::Expendable) => return,
        };
        tracing::error!(task = name, "a task {how}");
        match policy {
            TaskPolicy::Essential => self.fail(TaskFailure { name, how }),
            TaskPolicy::Expendable => {}
        }
    }

    /// Only the first failure counts: it is likely to have caused the others.
    fn fail(&self, failure: TaskFailure) {
        self.failure.send_if_modified(|first| {
            let is_first = first.is_none();
            first.get_or_insert(failure);
            is_first
        });
    }
}

// === impl Names ===

impl Names {
    fn add(&self, name: &'static str) -> u64 {
        let id = self.next.fetch_add(1, Ordering::Relaxed);
        self.lock().insert(id, name);
        id
    }

    fn remove(&self, id: u64) {
        self.lock().remove(&id);
    }

    fn running(&self) -> Vec<&'static str> {
        self.lock().values().copied().collect()
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, BTreeMap<u64, &'static str>> {
        self.running.lock()
    }
}

fn describe(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&'static str>().map(|text| (*text).to_owned());
    text.or_else(|| panic.downcast_ref::<String>().cloned())
        .unwrap_or_else(|| "without a message".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_secs(10);

    #[tokio::test]
    async fn essential_task_that_ends_early_fails_the_node() {
        let tasks = Tasks::new(Handle::current());
        tasks.spawn("brief", TaskPolicy::Essential, async {});
        let failure = tasks.failed().await;
        assert_eq!((failure.name, failure.how.as_str()), ("brief", "ended early"));
    }

    #[tokio::test]
    async fn panic_is_caught_and_reported_with_its_message() {
        let tasks = Tasks::new(Handle::current());
        tasks.spawn("broken", TaskPolicy::Essential, async { panic!("at {}", 7) });
        assert_eq!(tasks.failed().await.how, "panicked: at 7");
    }

    #[tokio::test]
    async fn expendable_task_may_end() {
        let tasks = Tasks::new(Handle::current());
        tasks.spawn("guest", TaskPolicy::Expendable, async {});
        tasks.spawn("broken guest", TaskPolicy::Expendable, async { panic!("alas") });
        tasks.stop(LONG).await.unwrap();
        assert_eq!(tasks.failed().now_or_never(), None);
    }

    #[tokio::test]
    async fn all_tasks_are_stopped_and_joined() {
        let tasks = Tasks::new(Handle::current());
        let (done, was_done) = tokio::sync::oneshot::channel();
        let stopping = tasks.stopping();
        tasks.spawn("endless", TaskPolicy::Essential, std::future::pending());
        tasks.spawn_finishing("tidy", TaskPolicy::Essential, async move {
            stopping.cancelled().await;
            done.send(()).unwrap();
        });
        tasks.stop(LONG).await.unwrap();
        was_done.await.unwrap();
        assert_eq!(
            tasks.failed().now_or_never(),
            None,
            "the shutdown ends tasks without a failure"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn task_that_does_not_stop_is_reported() {
        let tasks = Tasks::new(Handle::current());
        tasks.spawn_finishing("stubborn", TaskPolicy::Expendable, std::future::pending());
        tokio::task::yield_now().await;
        let error = tasks.stop(LONG).await.unwrap_err();
        assert_eq!(error.names, ["stubborn"]);
    }
}
