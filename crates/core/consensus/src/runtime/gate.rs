//! Pauses a simulated process, as SIGSTOP pauses a real one.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
};

use parking_lot::Mutex;

/// Pauses all tasks behind it while it is closed. Cheap to clone; all clones are the same gate.
#[derive(Debug, Clone, Default)]
pub struct Gate(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    is_closed: bool,
    /// Tasks that were polled while the gate was closed, in order.
    waiting: Vec<Waker>,
}

/// A future that is not polled while its gate is closed.
#[derive(Debug)]
pub(super) struct Gated<F> {
    gate: Gate,
    future: Pin<Box<F>>,
}

// === impl Gate ===

impl Gate {
    /// Pauses all tasks.
    pub fn close(&self) {
        self.with(|state| state.is_closed = true);
    }

    /// Resumes all tasks.
    pub fn open(&self) {
        let waiting = self.with(|state| {
            state.is_closed = false;
            std::mem::take(&mut state.waiting)
        });
        waiting.into_iter().for_each(Waker::wake);
    }

    /// Ready while the gate is open. Otherwise wakes the task when the gate opens.
    pub fn pass(&self, cx: &Context<'_>) -> Poll<()> {
        self.with(|state| {
            if !state.is_closed {
                return Poll::Ready(());
            }
            state.waiting.push(cx.waker().clone());
            Poll::Pending
        })
    }

    pub(super) fn hold<F: Future>(&self, future: F) -> Gated<F> {
        Gated {
            gate: self.clone(),
            future: Box::pin(future),
        }
    }

    fn with<T>(&self, work: impl FnOnce(&mut State) -> T) -> T {
        work(&mut self.0.lock())
    }
}

// === impl Gated ===

impl<F: Future> Future for Gated<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        match self.gate.pass(cx) {
            Poll::Ready(()) => self.future.as_mut().poll(cx),
            Poll::Pending => Poll::Pending,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn future_pauses_behind_a_closed_gate_and_resumes_when_it_opens() {
        let gate = Gate::default();
        gate.close();
        let mut gated = std::pin::pin!(gate.hold(async { 7 }));
        assert!(futures::poll!(gated.as_mut()).is_pending());
        gate.open();
        assert_eq!(gated.await, 7);
    }
}
