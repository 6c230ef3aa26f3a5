//! Skips polls of a source that has not woken its task.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
};

use futures::task::{ArcWake, AtomicWaker, waker_ref};

/// Polls a pending source again only after that source has woken the task.
///
/// A task polls all its sources whenever one of them wakes it. With thousands of connections, each layer of an idle
/// source then costs a cache miss.
#[derive(Debug, Default)]
pub struct PollGate(Arc<Signal>);

#[derive(Debug, Default)]
struct Signal {
    /// Whether the source is pending, and has not used its waker since.
    is_idle: AtomicBool,
    task: AtomicWaker,
}

impl PollGate {
    /// Calls `source` unless it is known to be pending. All calls must poll the same source, which has to retain the
    /// waker between them.
    pub fn poll<T>(&mut self, cx: &Context<'_>, source: impl FnOnce(&mut Context<'_>) -> Poll<T>) -> Poll<T> {
        self.bypass(cx, |cx| {
            // Follows the registration and precedes the poll, so that no concurrent wake-up is lost.
            if self.0.is_idle.swap(true, Ordering::AcqRel) {
                return Poll::Pending;
            }
            let polled = source(cx);
            if polled.is_ready() {
                self.0.is_idle.store(false, Ordering::Release);
            }
            polled
        })
    }

    /// Always calls `operation`, with the waker of the gate. For other operations on the source, which may replace the
    /// waker that it retains.
    pub(crate) fn bypass<T>(&self, cx: &Context<'_>, operation: impl FnOnce(&mut Context<'_>) -> T) -> T {
        self.0.task.register(cx.waker());
        let waker = waker_ref(&self.0);
        operation(&mut Context::from_waker(&waker))
    }
}

impl ArcWake for Signal {
    fn wake_by_ref(arc_self: &Arc<Self>) {
        arc_self.is_idle.store(false, Ordering::Release);
        arc_self.task.wake();
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use futures::{StreamExt as _, channel::mpsc};

    use super::*;

    #[test]
    fn source_is_polled_only_after_it_has_woken_the_latest_task() {
        let (sender, mut receiver) = mpsc::unbounded::<u8>();
        let (mut gate, mut polls) = (PollGate::default(), 0);
        let mut poll = |waker: &Waker| {
            gate.poll(&Context::from_waker(waker), |cx| {
                polls += 1;
                receiver.poll_next_unpin(cx)
            })
        };
        let task = Arc::new(Signal::default());
        task.is_idle.store(true, Ordering::Relaxed);
        assert_eq!(poll(Waker::noop()), Poll::Pending);
        assert_eq!(poll(&waker_ref(&task)), Poll::Pending);
        sender.unbounded_send(1).unwrap();
        sender.unbounded_send(2).unwrap();
        assert!(!task.is_idle.load(Ordering::Relaxed), "the task was not woken");
        assert_eq!(poll(Waker::noop()), Poll::Ready(Some(1)));
        assert_eq!(poll(Waker::noop()), Poll::Ready(Some(2)));
        assert_eq!(polls, 3);
    }
}
