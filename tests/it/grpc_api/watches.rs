//! Watchers of real processes, checked by [`checker::watches`](quorate_tests::checker::watches).
//!
//! `.ci/long faults` runs a small storm of faults. The full storm, and the test with a thousand watchers, take longer:
//!
//! ```console
//! $ cargo build --release --package quorate-cli && export QUORATE_TEST_BINARY="$PWD/target/release/quorate" QUORATE_TEST_EVIDENCE=1
//! $ cargo test --workspace --features long --test it -- --ignored watches:: --nocapture --test-threads=1
//! ```
//!
//! `QUORATE_WATCHES_SECONDS` is the duration of the full storm (default 90).

#[cfg(feature = "long")]
mod bad_input;
mod barrier;
#[cfg(feature = "long")]
mod half_close;
mod raw_watch;
#[cfg(feature = "long")]
mod restored;
#[cfg(feature = "long")]
mod storm;
mod watch_clients;
