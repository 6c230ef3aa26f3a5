//! Instants on the clock of a node.

use std::{
    ops::{Add, AddAssign, Sub, SubAssign},
    time::Duration,
};

use openraft::Instant;
use tokio::time;

use super::simulation;

/// An instant on the clock of a node, which may run faster or slower than that of other nodes. Comparable with instants
/// of the same node only.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct NodeInstant(time::Instant);

// === impl NodeInstant ===

impl NodeInstant {
    /// The same instant on the clock of the tokio runtime.
    pub(super) fn real(self) -> time::Instant {
        simulation::real_instant(self.0)
    }
}

impl Instant for NodeInstant {
    fn now() -> Self {
        Self(simulation::node_instant(time::Instant::now()))
    }

    fn checked_add(&self, time: Duration) -> Option<Self> {
        self.0.checked_add(time).map(Self)
    }

    fn checked_sub(&self, time: Duration) -> Option<Self> {
        self.0.checked_sub(time).map(Self)
    }
}

impl Add<Duration> for NodeInstant {
    type Output = Self;

    fn add(self, time: Duration) -> Self {
        Self(self.0 + time)
    }
}

impl AddAssign<Duration> for NodeInstant {
    fn add_assign(&mut self, time: Duration) {
        self.0 += time;
    }
}

impl Sub<Duration> for NodeInstant {
    type Output = Self;

    fn sub(self, time: Duration) -> Self {
        Self(self.0 - time)
    }
}

impl Sub for NodeInstant {
    type Output = Duration;

    fn sub(self, earlier: Self) -> Duration {
        self.0 - earlier.0
    }
}

impl SubAssign<Duration> for NodeInstant {
    fn sub_assign(&mut self, time: Duration) {
        self.0 -= time;
    }
}
