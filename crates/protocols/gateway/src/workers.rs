//! Long work, such as filters and lists of the whole catalog.
//!
//! [Turns](crate::turns) divide the processor between handlers that return to the runtime within milliseconds. Work
//! that a caller can make longer runs on another thread, so that renewals never wait for it.

use std::{panic::resume_unwind, sync::Arc, time::Duration};

use quorate_registry::{Admission, CallerKey, FairQueue};
use tokio::{task::spawn_blocking, time::timeout};

use crate::{Error, Reason};

/// The workers for one kind of work. Their number also limits the memory of responses that are being built.
#[derive(Debug)]
pub(crate) struct Workers {
    queue: Arc<FairQueue>,
    /// The kind of work, for errors.
    work: &'static str,
}

/// The permission to do long work, until it is dropped.
#[derive(Debug)]
pub struct Worker(Admission);

// === impl Workers ===

impl Workers {
    /// One worker for each thread that serves clients, and one more, because no caller gets the last one.
    pub(crate) fn new(threads: usize, work: &'static str) -> Self {
        let queue = Arc::new(FairQueue::with_reserve(threads + 1));
        Self { queue, work }
    }

    /// Waits for a worker. Callers get them in turn.
    pub(crate) async fn enter(&self, caller: CallerKey, time_left: Duration) -> Result<Worker, Error> {
        let admission = timeout(time_left, self.queue.enter(caller, 1)).await;
        admission.map(Worker).map_err(|_| {
            let work = self.work;
            let message =
                format!("this member has reached its limit of {work}: request fewer at a time, or use another member");
            Error::new(Reason::Overloaded, message)
        })
    }
}

// === impl Worker ===

impl Worker {
    /// Does the work on another thread. The worker stays occupied until the work ends, also if the client has left.
    pub async fn run<T: Send + 'static>(self, work: impl FnOnce() -> T + Send + 'static) -> Result<T, Error> {
        let working = spawn_blocking(move || {
            let Self(_admission) = self;
            work()
        });
        working.await.map_err(|error| match error.try_into_panic() {
            Ok(panic) => resume_unwind(panic),
            Err(_) => Error::new(Reason::Stopping, "this member is shutting down: use another member"),
        })
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn work_of_one_caller_delays_neither_the_runtime_nor_another_caller() {
        let (workers, time) = (Workers::new(1, "lists"), Duration::from_secs(60));
        let (finish, finished) = std::sync::mpsc::channel();
        let worker = workers.enter(CallerKey::Unknown, time).await.unwrap();
        // The client leaves while the work continues.
        assert!(worker.run(move || finished.recv()).now_or_never().is_none());
        assert!(workers.enter(CallerKey::Unknown, time).now_or_never().is_none());
        let other = workers.enter(CallerKey::Administrator, time).await.unwrap();
        assert_eq!(other.run(|| 7).await.unwrap(), 7);
        finish.send(()).unwrap();
        workers.enter(CallerKey::Unknown, time).await.unwrap();
    }
}
