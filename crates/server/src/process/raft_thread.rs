//! The thread that runs raft and the requests of other members. One thread for clients as well would be 10 % faster,
//! but clients would then delay heartbeats.

use std::{
    io,
    thread::{self, JoinHandle},
    time::Duration,
};

use tokio::{
    runtime::{Builder, Handle},
    sync::oneshot,
};

use crate::free_memory;

/// The name of the thread.
const NAME: &str = "raft";

/// A thread with its own runtime.
pub(super) struct RaftThread {
    handle: Handle,
    stop: oneshot::Sender<Duration>,
    thread: JoinHandle<()>,
}

// === impl RaftThread ===

impl RaftThread {
    pub(super) fn start() -> io::Result<Self> {
        let runtime = Builder::new_current_thread()
            .on_thread_park(free_memory::release_if_requested)
            .enable_all()
            .build()?;
        let handle = runtime.handle().clone();
        let (stop, stopped) = oneshot::channel();
        let thread = thread::Builder::new().name(NAME.to_owned()).spawn(move || {
            // If the sender was dropped, nothing waits for the thread either.
            let time_max = runtime.block_on(stopped).unwrap_or_default();
            runtime.shutdown_timeout(time_max);
        })?;
        Ok(Self { handle, stop, thread })
    }

    /// The handle to spawn tasks on the thread.
    pub(super) fn handle(&self) -> &Handle {
        &self.handle
    }

    /// Drops all tasks and ends the thread. Waits for their blocking calls, at most `time_max`.
    pub(super) fn stop(self, time_max: Duration) {
        if self.stop.send(time_max).is_err() || self.thread.join().is_err() {
            tracing::warn!("the thread {NAME} has panicked");
        }
    }
}
