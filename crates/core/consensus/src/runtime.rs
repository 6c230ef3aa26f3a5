//! The async runtime for openraft: tokio, with clock, random numbers and scheduling that a simulation can replace.
//!
//! openraft calls associated functions of its runtime type, so that a simulated node cannot pass it a runtime object. A
//! simulation installs a [`SimulationContext`] for the tokio runtime of a node instead. Without one, which is
//! everywhere but in a simulation, all calls go to tokio.

mod gate;
mod grid;
mod instant;
mod random;
mod simulation;

use std::{fmt, future::Future, time::Duration};

use futures::future::BoxFuture;
use futures::future::Either;
use openraft::{AsyncRuntime, OptionalSend};
use openraft_rt_tokio::TokioRuntime;

pub use self::{
    gate::Gate,
    grid::sleep_to_tick,
    instant::NodeInstant,
    random::NodeRandom,
    simulation::{ClockRate, SimulationContext},
};
pub(crate) use grid::next_tick;

/// Wraps a task of a node. In a simulation the task pauses while its node is stopped; elsewhere it runs unchanged.
pub fn gated<T: Future>(task: T) -> impl Future<Output = T::Output> {
    match simulation::gate() {
        None => Either::Left(task),
        Some(gate) => Either::Right(gate.hold(task)),
    }
}

/// Whether the caller runs in a simulation.
pub(crate) fn is_simulated() -> bool {
    simulation::gate().is_some()
}

/// The runtime type for openraft: tokio, or the context of a simulation.
pub struct NodeRuntime(TokioRuntime);

// === impl NodeRuntime ===

impl fmt::Debug for NodeRuntime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NodeRuntime")
    }
}

impl AsyncRuntime for NodeRuntime {
    type JoinError = tokio::task::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = tokio::task::JoinHandle<T>;
    type Sleep = tokio::time::Sleep;
    type Instant = NodeInstant;
    type TimeoutError = tokio::time::error::Elapsed;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = tokio::time::Timeout<T>;
    type ThreadLocalRng = NodeRandom;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        // Boxed, so that the code of a task is compiled once for each type of result.
        let future: BoxFuture<'static, T::Output> = Box::pin(future);
        TokioRuntime::spawn(match simulation::gate() {
            None => future,
            Some(gate) => Box::pin(gate.hold(future)),
        })
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        TokioRuntime::sleep(simulation::real(duration))
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        tokio::time::sleep_until(deadline.real())
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(duration: Duration, future: F) -> Self::Timeout<R, F> {
        tokio::time::timeout(simulation::real(duration), future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(deadline: Self::Instant, future: F) -> Self::Timeout<R, F> {
        tokio::time::timeout_at(deadline.real(), future)
    }

    fn is_panic(join_error: &Self::JoinError) -> bool {
        join_error.is_panic()
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        simulation::random()
    }

    type Mpsc = <TokioRuntime as AsyncRuntime>::Mpsc;
    type Watch = <TokioRuntime as AsyncRuntime>::Watch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn new(threads: usize) -> Self {
        Self(TokioRuntime::new(threads))
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        self.0.block_on(future)
    }
}

#[cfg(test)]
mod tests {
    use openraft::testing::runtime::Suite;

    use super::NodeRuntime;

    #[test]
    fn node_runtime_passes_the_runtime_suite_of_openraft() {
        Suite::<NodeRuntime>::test_all();
    }
}
