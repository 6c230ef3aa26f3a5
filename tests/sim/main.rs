//! The deterministic simulation: complete nodes on a simulated network with simulated disks, one seed after the other.
//!
//! The seed determines everything: the number of members, the speed of their clocks, the operations of clients, and the
//! faults with their times ([`plan`]). A run ([`simulation`]) drives the nodes of `quorate-server` and clients of the
//! SDK on turmoil's network, injects the planned faults ([`fault`]), checks invariants after each tick ([`invariant`]),
//! and ends all faults. It then checks [`progress`] during one [`lasting`] fault, and finally the recorded history.
//! Each seed runs in a process of its own ([`runner`]), so that panics, aborts and thread-local state of one run do not
//! affect another.
//!
//! A second scenario, in `simulation/spares.rs`, tests the replacement of voters by spares.
//!
//! # Checks
//!
//! Besides a violation that the checker finds in its history, a run fails if:
//!
//! - after any tick, a granted vote is not durable, an acknowledged entry is not durable on a majority, or a log has a
//!   gap;
//! - a term decreases, or state hashes differ at equal revisions;
//! - the clients in [`holders`], [`conditional`], [`progress`] or `tests/src/key_clients.rs` observe an error that
//!   their module lists;
//! - no write is acknowledged for 8 s of the storm, while a majority of the voters is running and connected;
//! - the members do not reach the same state within a simulated minute after the last repair;
//! - a member's `ResolveAt` differs from a linearizable read at that revision, or gaps leave too few reads to compare;
//! - a planned fault did not happen, or too few writes or linearizable reads succeeded.
//!
//! [`lasting`] has the lasting faults, each with its time for recovery and its number of leader changes. Any 12
//! consecutive seeds have all of them. The cluster has recovered when it has a leader, each healthy member applies
//! acknowledged writes within a second, and every write succeeds within its deadline.
//!
//! The seeds `84..88` fail if a kind of fault is missing from their storms, and 24 or more seeds if one is too rare.
//! Output lines that begin with `FIRED: ` and `COUNT: ` list the faults and the numbers of checked items.
//!
//! # Options
//!
//! | Variable | Effect |
//! |---|---|
//! | `QUORATE_SEEDS` | one seed, or `A..B` without `B` |
//! | `QUORATE_SIM_PROCESSES` | the number of seeds at a time; by default, one for each CPU |
//! | `QUORATE_SIM_LASTING` | the lasting fault of all seeds, such as `firewall` or `firewall:leader`, or `none` |
//! | `QUORATE_SIM_SKIP_STORM` | omits the faults before the lasting one |
//! | `QUORATE_SIM_SPARES` | runs the scenario with spares |
//! | `QUORATE_SIM_EVIDENCE` | a file for the summary, which names `QUORATE_COMMIT`; an interrupted run then continues |
//! | `QUORATE_SIM_LOG` | a `tracing` filter for the logs of the nodes; run the test binary with `--one-seed SEED` |
//!
//! # Adding a fault or a check
//!
//! A failure may be an error of the harness. Check these causes first:
//!
//! - Only requests with a request key, and those of raft, may be delivered twice. Others take effect twice.
//! - A fault that waits for a state of the cluster never ends if other faults take the quorum away.
//! - A fault that affects certain requests has to last until there is such a request.
//! - If clients still write during the final read, their writes appear to be lost.
//! - On a clock with another rate, a timeout that is rounded down ends just before its deadline. Raft then spins.
//! - A node that is stopped in the tick of its start can miss the signal.
//! - If a node starts another thread, such as one that frees memory, a seed does not repeat.
//! - A paused node continues a request that it is processing, until that waits for a task or a connection.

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
