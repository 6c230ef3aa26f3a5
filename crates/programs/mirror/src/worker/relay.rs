//! Sends acknowledgements to the source. With Consul between two mirrors, they pass through the nodes of its readers.

use std::{mem, rc::Rc, time::Duration};

use futures::FutureExt as _;
use quorate_model::limits;
use tokio::time::Instant;

use super::{BARRIER_PACE, Done, Schedule, TICK, Worker};
use crate::{
    Error,
    consul::{ReaderNode, Readers},
    source::Checkpoint,
    target::Target,
};

/// A reader repeats its acknowledgement at this interval, because a restore of Consul can remove its node.
const REPEAT_INTERVAL: Duration = Duration::from_secs(3);

/// After this time, the log names a lagging reader, and the polls slow down.
const LAG_TIME: Duration = Duration::from_secs(3);

/// A reader that lags for this time counts as stopped. Until then, it may be waiting for the caches at its target.
const STOPPED_AFTER: Duration = Duration::from_millis(limits::PROPAGATE_MS_DEFAULT);

pub(super) struct Relay {
    /// Present if this mirror is a reader.
    pub(super) node: Option<Rc<ReaderNode>>,
    /// The newest checkpoint that has propagated at the target, until it is passed on.
    pub(super) latest: Option<Checkpoint>,
    schedule: Schedule,
    /// The last index that this reader has sent.
    sent: Option<(u64, Instant)>,
    awaited: Option<Awaited>,
    /// The number of the last write that all readers have applied.
    confirmed: Option<u64>,
    /// The stopped readers with their indexes. They are not waited for until they acknowledge another index.
    stopped: Vec<(String, u64)>,
}

/// A checkpoint that waits for readers. Later ones do not replace it, so that a slow reader can reach it.
struct Awaited {
    checkpoint: Checkpoint,
    write: u64,
    /// The index of Consul after that write.
    index: Option<u64>,
    since: Instant,
    is_logged: bool,
}

// === impl Relay ===

impl Relay {
    pub(super) fn new() -> Self {
        Self {
            node: None,
            latest: None,
            schedule: Schedule::after(Duration::ZERO),
            sent: None,
            awaited: None,
            confirmed: None,
            stopped: Vec::new(),
        }
    }
}

// === impl Worker ===

impl Worker<'_> {
    pub(super) fn relay_checkpoint(&mut self) {
        let relay = &mut self.relay;
        if let (Some(node), Some(Checkpoint::Index(index))) = (&relay.node, relay.latest) {
            let is_due = relay
                .sent
                .is_none_or(|(sent, at)| sent != index || at.elapsed() >= REPEAT_INTERVAL);
            if is_due && relay.schedule.start() {
                relay.sent = Some((index, Instant::now()));
                let node = Rc::clone(node);
                let job = async move { Done::Relayed(node.acknowledge(index).await) };
                self.jobs.push(job.boxed_local());
            }
        }
        let Some(source) = self.source.quorate() else { return };
        if let Some(checkpoint) = relay.latest.take_if(|_| relay.awaited.is_none()) {
            if matches!(*self.target, Target::Quorate(_)) || relay.confirmed == Some(self.completed) {
                source.acknowledge(checkpoint);
                return;
            }
            relay.awaited = Some(Awaited {
                checkpoint,
                write: self.completed,
                index: None,
                since: Instant::now(),
                is_logged: false,
            });
        }
        if relay.awaited.is_some() && relay.schedule.start() {
            let target = Rc::clone(&self.target);
            let job = async move { Done::Readers(target.readers().await) };
            self.jobs.push(job.boxed_local());
        }
    }

    pub(super) fn finish_relay(&mut self, error: Option<Error>, pause: Duration) {
        if let Some(error) = error.as_ref().filter(|_| self.relay.schedule.error.is_none()) {
            self.report.detail(format_args!("drains have to wait: {error}"));
        }
        self.relay.schedule.finish(error, pause, self.status);
    }

    pub(super) fn finish_readers(&mut self, result: Result<Readers, Error>) {
        let mut pause = Duration::ZERO;
        if !self.repair.is_complete() || self.table.withheld() > 0 {
            // The readers also have to apply the repair. The next marker covers this one.
            self.relay.awaited = None;
            self.relay.confirmed = None;
        }
        if let (Ok(readers), Some(awaited)) = (&result, &mut self.relay.awaited) {
            let required = *awaited.index.get_or_insert(readers.index);
            if awaited.since.elapsed() >= STOPPED_AFTER {
                self.relay.stopped = readers.laggards(required).cloned().collect();
            }
            if let Some((node, _)) = readers.laggards(required).find(|it| !self.relay.stopped.contains(it)) {
                let is_late = awaited.since.elapsed() >= LAG_TIME;
                pause = if is_late { BARRIER_PACE } else { TICK };
                if is_late && !mem::replace(&mut awaited.is_logged, true) {
                    self.report.detail(format_args!(
                        "drains at the source have to wait for up to {STOPPED_AFTER:?}: the mirror with --include-origin that \
                         has the node {node:?} in Consul lags or is stopped"
                    ));
                }
            } else if let Some(source) = self.source.quorate() {
                source.acknowledge(awaited.checkpoint);
                self.relay.confirmed = Some(awaited.write);
                self.relay.awaited = None;
            }
        }
        self.finish_relay(result.err(), pause);
    }
}
