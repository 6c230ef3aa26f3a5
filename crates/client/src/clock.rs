//! The default clock of locks.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate_model::Clock;

/// The system clock. Unlike that of `Instant`, it also runs while the machine is suspended.
#[derive(Debug)]
pub(crate) struct SystemClock;

impl Clock for SystemClock {
    #[cfg(unix)]
    fn now(&self) -> Duration {
        use rustix::time::{ClockId, clock_gettime};

        #[cfg(target_os = "linux")]
        const CLOCK: ClockId = ClockId::Boottime;
        #[cfg(not(target_os = "linux"))]
        const CLOCK: ClockId = ClockId::Monotonic;

        Duration::try_from(clock_gettime(CLOCK)).expect("the time since the machine started is not negative")
    }

    #[cfg(not(unix))]
    fn now(&self) -> Duration {
        static ORIGIN: std::sync::OnceLock<tokio::time::Instant> = std::sync::OnceLock::new();
        ORIGIN.get_or_init(tokio::time::Instant::now).elapsed()
    }

    #[expect(
        clippy::disallowed_methods,
        reason = "the default clock; simulations inject their own"
    )]
    fn wall_ms(&self) -> u64 {
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX)
    }
}
