//! The deterministic simulation: complete nodes on a simulated network with simulated disks, one seed after the other.
//!
//! The seed determines everything: the number of members, the speed of their clocks, the operations of clients, and the
//! faults with their times ([`plan`]). A run ([`simulation`]) drives the nodes of `quorate-server` and clients of the
//! SDK on turmoil's network, injects the planned faults ([`fault`]), checks invariants after each tick ([`invariant`]),
//! and ends all faults. It then checks [`progress`] during one [`lasting`] fault, and finally the recorded history.
//! Each seed runs in a process of its own ([`runner`]), so that panics, aborts and thread-local state of one run do not
//! affect another.
//!
//! A second scenario tests spares. docs/develop/testing.md describes how to run both.

mod conditional;
mod fault;
mod holders;
mod invariant;
mod lasting;
mod liveness;
mod network;
mod node;
mod operator;
mod plan;
mod progress;
mod relay;
mod runner;
mod seed_result;
mod simulation;
mod status_monitor;
mod telemetry;
mod watchers;

fn main() -> std::process::ExitCode {
    if cfg!(tokio_unstable) {
        return runner::main();
    }
    // tokio could not be seeded, and turmoil would ignore panics in tasks.
    quorate_tests::skip("the simulation needs `--cfg tokio_unstable`, which .cargo/config.toml sets: unset RUSTFLAGS");
    std::process::ExitCode::SUCCESS
}
