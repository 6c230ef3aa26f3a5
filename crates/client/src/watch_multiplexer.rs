//! Multiplexes all watches of a client over one stream.
//!
//! One task per client, shared by its clones, sends all watches over one stream to one member. It starts with the first
//! watcher, and ends with the last handle.
//!
//! If the member fails or stops responding, the task resumes all watches through another one: immediately, or after a
//! delay once all members have failed. The delay is at most half a second at first, and grows to up to 5 s while no
//! member responds. The [`resume_state`] of each watch validates all events and their order before they are delivered.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll},
};

use parking_lot::Mutex;
use quorate_model::{Owner, WatchTarget};
use quorate_proto::request::watch::ProgressInterval;
use tokio::{
    sync::{mpsc, oneshot},
    task::JoinSet,
};

use crate::{Error, WatchPosition, rpc::RpcClient};

pub(crate) mod abort_on_drop;
mod entry;
pub(crate) mod partial_message;
mod queue;
mod resume_state;
mod stream;
mod task;
#[cfg(test)]
mod tests;

pub(crate) use entry::FIRST_MESSAGE_TIMEOUT_MIN;
use queue::EventQueue;
pub(crate) use queue::{AckPosition, QueuedEvent};
pub(crate) use stream::CLOSE_TIMEOUT;
use task::Task;
pub(crate) use task::{
    OPEN_TIMEOUT, RETRY_AFTER_MAX, STABLE_AFTER, STALENESS_MAX, new_backoff, rejection, unavailable,
};

/// Settings for the watches of a client.
#[derive(Debug, Clone)]
pub(crate) struct WatchOptions {
    /// The name of the client for operators.
    pub(crate) client_id: Option<Owner>,
    /// The requested interval between progress markers.
    pub(crate) progress_interval: ProgressInterval,
}

/// Multiplexes all watches of a client over one stream.
#[derive(Debug)]
pub(crate) struct WatchMultiplexer {
    pub(crate) options: WatchOptions,
    running: Mutex<Option<Running>>,
    next_token: AtomicU64,
}

#[derive(Debug)]
struct Running {
    /// Unbounded: each watch sends at most one command of each kind at a time.
    commands: mpsc::UnboundedSender<WatchCommand>,
    task: JoinSet<()>,
}

/// A watch that continues until it is dropped.
#[derive(Debug)]
pub(crate) struct WatchHandle {
    token: u64,
    queue: Arc<EventQueue>,
    commands: mpsc::UnboundedSender<WatchCommand>,
}

/// A command to the task.
#[derive(Debug)]
enum WatchCommand {
    Add(Box<NewWatch>),
    /// The queue of a watch has an acknowledgement, or space again.
    CheckQueue(u64),
    /// Stop the watch. `done` is dropped when the member has ended it.
    Remove {
        token: u64,
        done: Option<oneshot::Sender<()>>,
    },
}

/// A watch to start.
#[derive(Debug)]
struct NewWatch {
    /// Identifies the watch.
    token: u64,
    target: WatchTarget,
    from: Option<WatchPosition>,
    loads: bool,
    mirror: bool,
    queue: Arc<EventQueue>,
}

// === impl WatchMultiplexer ===

impl WatchMultiplexer {
    pub(crate) fn new(options: WatchOptions) -> Self {
        Self {
            options,
            running: Mutex::default(),
            next_token: AtomicU64::default(),
        }
    }

    /// Starts a watch. The task runs on the runtime of the first caller. If that runtime has ended, a new task is
    /// started, and earlier watches have failed.
    pub(crate) fn watch(
        &self,
        rpc: &Arc<RpcClient>,
        target: WatchTarget,
        from: Option<WatchPosition>,
        loads: bool,
        mirror: bool,
    ) -> WatchHandle {
        let token = self.next_token.fetch_add(1, Ordering::Relaxed);
        let queue = Arc::new(EventQueue::default());
        let mut command = WatchCommand::Add(Box::new(NewWatch {
            token,
            target,
            from,
            loads,
            mirror,
            queue: Arc::clone(&queue),
        }));
        let mut running = self.running.lock();
        let commands = loop {
            let started = running.get_or_insert_with(|| start(Arc::clone(rpc), self.options.clone()));
            let commands = started.commands.clone();
            match commands.send(command) {
                Ok(()) => break commands,
                Err(mpsc::error::SendError(unsent)) => {
                    command = unsent;
                    *running = None;
                }
            }
        };
        WatchHandle { token, queue, commands }
    }
}

fn start(rpc: Arc<RpcClient>, options: WatchOptions) -> Running {
    let (commands, receiver) = mpsc::unbounded_channel();
    let mut task = JoinSet::new();
    task.spawn(Task::new(rpc, options, receiver).run());
    Running { commands, task }
}

impl Drop for Running {
    fn drop(&mut self) {
        // The task ends after the last watcher, and closes its stream to the member first.
        self.task.detach_all();
    }
}

// === impl WatchHandle ===

impl WatchHandle {
    /// Returns the next event, or the error that ended the watch.
    pub(crate) fn poll_next(&self, context: &mut Context<'_>) -> Poll<Result<QueuedEvent, Error>> {
        self.queue.poll_pop(context).map_ok(|taken| {
            if taken.needs_check {
                self.send(WatchCommand::CheckQueue(self.token));
            }
            taken.item
        })
    }

    /// Acknowledges all events up to this position.
    pub(crate) fn acknowledge(&self, position: AckPosition) {
        if self.queue.acknowledge(position) {
            self.send(WatchCommand::CheckQueue(self.token));
        }
    }

    /// Acknowledges all events up to this position when the member requests that with a progress marker or a reset.
    pub(crate) fn acknowledge_on_request(&self, position: AckPosition) {
        if self.queue.acknowledge_on_request(position) {
            self.send(WatchCommand::CheckQueue(self.token));
        }
    }

    /// Ends the watch. The returned channel closes when the member has ended it.
    pub(crate) fn close(&self) -> oneshot::Receiver<()> {
        let (done, closed) = oneshot::channel();
        self.send(WatchCommand::Remove {
            token: self.token,
            done: Some(done),
        });
        closed
    }

    fn send(&self, command: WatchCommand) {
        // Fails if the task has ended. Then the queue contains the error.
        let _task_ended = self.commands.send(command);
    }
}

impl Drop for WatchHandle {
    fn drop(&mut self) {
        let token = self.token;
        self.send(WatchCommand::Remove { token, done: None });
    }
}
