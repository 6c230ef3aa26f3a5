//! Replaces clock, random numbers and scheduling of a node in a simulation.

use std::{cell::RefCell, collections::HashMap, time::Duration};

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use tokio::{
    runtime::{Handle, Id},
    time::Instant,
};

use super::{Gate, NodeRandom};

thread_local! {
    /// Contexts by the tokio runtime of their node. Empty outside of simulations, which run all nodes on one thread.
    static CONTEXTS: RefCell<HashMap<Id, State>> = RefCell::default();
}

/// The simulated environment of a node. Removed when it is dropped.
#[derive(Debug)]
pub struct SimulationContext {
    runtime: Id,
}

/// The speed of a clock, in millionths of real time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockRate(u32);

#[derive(Debug)]
struct State {
    rate: ClockRate,
    /// The moment at which node time and real time were equal.
    origin: Instant,
    random: SmallRng,
    gate: Gate,
}

// === impl SimulationContext ===

impl SimulationContext {
    /// Installs a context for the node on the current tokio runtime: a clock that runs at `rate`, random numbers
    /// derived from `seed`, and a `gate` that can pause raft.
    pub fn install(rate: ClockRate, seed: u64, gate: Gate) -> Self {
        let runtime = Handle::current().id();
        let state = State {
            rate,
            origin: Instant::now(),
            random: SmallRng::seed_from_u64(seed),
            gate,
        };
        CONTEXTS.with_borrow_mut(|contexts| contexts.insert(runtime, state));
        Self { runtime }
    }
}

impl Drop for SimulationContext {
    fn drop(&mut self) {
        CONTEXTS.with_borrow_mut(|contexts| contexts.remove(&self.runtime));
    }
}

// === impl ClockRate ===

impl ClockRate {
    /// The speed of real time.
    pub const REAL_TIME: Self = Self(1_000_000);

    /// A clock that advances by this many millionths of the real time; at least one.
    pub fn from_millionths(millionths: u32) -> Self {
        Self(millionths.max(1))
    }

    /// Converts a real duration to the duration on this clock.
    pub fn clock_duration(self, time: Duration) -> Duration {
        let nanos = time.as_nanos().saturating_mul(u128::from(self.0)) / u128::from(Self::REAL_TIME.0);
        within_time(nanos, time)
    }

    /// Converts a duration on this clock to a real one. Rounded up: with a shorter wait the deadline would not be
    /// reached, and the caller would wait for a duration of zero in an endless loop.
    pub fn real_duration(self, time: Duration) -> Duration {
        let converted = time.as_nanos().saturating_mul(u128::from(Self::REAL_TIME.0));
        within_time(converted.div_ceil(u128::from(self.0)), time)
    }
}

/// openraft uses very long durations for "never": they stay unchanged.
fn within_time(nanos: u128, time: Duration) -> Duration {
    u64::try_from(nanos).map_or(time, Duration::from_nanos)
}

/// Returns the gate for new tasks of raft.
pub(super) fn gate() -> Option<Gate> {
    with_state(|state| state.gate.clone())
}

/// Returns the start of the simulated node.
pub(super) fn origin() -> Option<Instant> {
    with_state(|state| state.origin)
}

/// Converts a duration on the clock of the node to a real one.
pub(super) fn real(time: Duration) -> Duration {
    with_state(|state| state.rate.real_duration(time)).unwrap_or(time)
}

/// Converts a real instant to one on the clock of the node.
pub(super) fn node_instant(real: Instant) -> Instant {
    let converted = with_state(|state| state.origin + state.rate.clock_duration(real - state.origin));
    converted.unwrap_or(real)
}

/// Converts an instant on the clock of the node to a real one.
pub(super) fn real_instant(node: Instant) -> Instant {
    let passed = with_state(|state| state.origin + state.rate.real_duration(node - state.origin));
    passed.unwrap_or(node)
}

/// Returns a new random number generator. Each one has a sequence of its own.
pub(super) fn random() -> NodeRandom {
    let seeded = with_state(|state| SmallRng::seed_from_u64(state.random.random()));
    seeded.map_or_else(thread_random, NodeRandom::Seeded)
}

#[expect(
    clippy::disallowed_methods,
    reason = "the one source of random numbers that a simulation replaces"
)]
fn thread_random() -> NodeRandom {
    NodeRandom::Thread(rand::rng())
}

/// Accesses the context of the running node, if it is simulated.
fn with_state<T>(access: impl FnOnce(&mut State) -> T) -> Option<T> {
    CONTEXTS.with_borrow_mut(|contexts| {
        if contexts.is_empty() {
            return None;
        }
        let runtime = Handle::try_current().ok()?.id();
        contexts.get_mut(&runtime).map(access)
    })
}

#[cfg(test)]
mod tests {
    use openraft::{AsyncRuntime as _, Instant as _};
    use rand::Rng as _;

    use super::*;
    use crate::runtime::{NodeInstant, NodeRuntime};

    const LONG: Duration = Duration::from_secs(1_000);

    #[tokio::test(start_paused = true)]
    async fn slow_clock_waits_longer_in_real_time() {
        let _context = SimulationContext::install(ClockRate::from_millionths(950_000), 1, Gate::default());
        let (began, real) = (NodeInstant::now(), Instant::now());
        NodeRuntime::sleep_until(began + LONG).await;
        assert_eq!(began.elapsed().as_secs(), LONG.as_secs());
        assert_eq!(real.elapsed().as_secs(), 1_052);
    }

    #[test]
    fn deadline_has_passed_after_the_converted_wait() {
        for millionths in [950_000, 950_001, 999_999, 1_000_000, 1_000_001, 1_049_999, 1_050_000] {
            let rate = ClockRate::from_millionths(millionths);
            for nanos in (0..5_000).chain(1_000_000_000..1_000_001_000) {
                let time = Duration::from_nanos(nanos);
                assert!(
                    rate.clock_duration(rate.real_duration(time)) >= time,
                    "{rate:?} {time:?}"
                );
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn clock_runs_in_real_time_without_a_context() {
        let (began, real) = (NodeInstant::now(), Instant::now());
        NodeRuntime::sleep(LONG).await;
        assert_eq!(began.elapsed(), real.elapsed());
    }

    #[tokio::test]
    async fn random_numbers_depend_on_the_seed_and_differ_between_generators() {
        let draws = |seed| {
            let _context = SimulationContext::install(ClockRate::REAL_TIME, seed, Gate::default());
            [random().next_u64(), random().next_u64()]
        };
        assert_eq!(draws(1), draws(1));
        assert_ne!(draws(1), draws(2));
        assert_ne!(draws(1)[0], draws(1)[1]);
    }
}
