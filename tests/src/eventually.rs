//! Waits for conditions. Tests wait in no other way.

use std::{env, fmt::Display, time::Duration};

use tokio::time::{Instant, sleep, timeout_at};

/// Bounds of the pause between two checks of a condition. The pause is an eighth of the wait so far, because checks
/// without pauses would take the processors from the members.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// Factor for all timeouts, for busy machines.
const TIMEOUT_FACTOR: &str = "QUORATE_TEST_PATIENCE";

/// Waits until `condition` returns `Ok`, and returns its value. Panics on a timeout with the last error.
pub async fn eventually<T, E: Display>(
    within: Duration,
    what: &str,
    mut condition: impl AsyncFnMut() -> Result<T, E>,
) -> T {
    let factor = env::var(TIMEOUT_FACTOR).map_or(1, |times| times.parse().expect("QUORATE_TEST_PATIENCE is a number"));
    let within = within * factor;
    let began = Instant::now();
    let until = began + within;
    let mut seen = "none".to_owned();
    loop {
        match timeout_at(until, condition()).await {
            Ok(Ok(value)) => return value,
            Ok(Err(error)) => seen = error.to_string(),
            Err(_) => {}
        }
        assert!(
            Instant::now() < until,
            "timed out after {within:?}: {what}; last error: {seen}"
        );
        let pause = began.elapsed().min(until - Instant::now()) / 8;
        sleep(pause.clamp(PAUSE_MIN, PAUSE_MAX)).await;
    }
}

/// Returns `Ok` if `holds`, else the error `seen`. For conditions of [`eventually`].
pub fn ensure<E: Display>(holds: bool, seen: E) -> Result<(), E> {
    if holds { Ok(()) } else { Err(seen) }
}
