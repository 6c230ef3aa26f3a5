//! Measures how long background tasks keep their thread from requests.

use std::{
    future::poll_fn,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures::{FutureExt as _, future::BoxFuture};
use tokio::time::Instant;

/// Ten short rounds of the gateway. Ordinary polls take microseconds.
const POLL_TIME_MIN: Duration = Duration::from_millis(2);

/// The total time of the long polls of background tasks, such as for a large change of an index. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct LongPolls {
    micros: Arc<AtomicU64>,
}

impl LongPolls {
    /// Counts a poll if it was long.
    pub fn record(&self, time: Duration) {
        if time >= POLL_TIME_MIN {
            let micros = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
            self.micros.fetch_add(micros, Ordering::Relaxed);
        }
    }

    /// The time since the last call.
    pub fn take(&self) -> Duration {
        Duration::from_micros(self.micros.swap(0, Ordering::Relaxed))
    }

    /// Runs a task, and records its polls.
    pub(super) async fn measure(&self, mut task: BoxFuture<'static, ()>) {
        poll_fn(|context| {
            let started = Instant::now();
            let polled = task.poll_unpin(context);
            self.record(started.elapsed());
            polled
        })
        .await;
    }
}
