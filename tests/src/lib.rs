//! The test harness for complete clusters.
//!
//! [`Cluster`] runs real `quorate` processes, each [`Member`] with a directory of its own. [`run`] runs a command.
//! [`Load`] writes continuously, and [`History::check`] detects lost writes. [`eventually()`] waits for a condition
//! with a timeout; tests wait in no other way. A [`workload`] performs random operations and records them, and the
//! [`checker`] decides whether the [`record`] is valid.
//!
//! No test leaves anything behind, even if it panics: all processes are killed and all directories are removed. A
//! failing test prints the last lines of every member's log.
//!
//! A test whose environment lacks something calls [`skip`] and returns. Skipped tests are counted and listed at the end
//! of a run, which shows what a successful run did not test.
//!
//! All functions panic, and so fail the test, when a condition is not met.

#![expect(clippy::missing_panics_doc, reason = "documented for the whole crate")]

mod binary;
pub mod checker;
mod cluster;
mod command;
mod eventually;
mod history;
mod holders;
mod key_clients;
mod load;
mod loopback;
mod measured_operations;
mod member;
mod memory;
mod network;
mod power;
mod process;
mod program;
mod proxy;
mod random;
pub mod record;
mod release;
mod report;
mod root;
mod run_results;
pub mod secure;
mod tools;
mod tracer;
pub mod tree;
mod values;
mod volume;
mod wall_clock;
mod wan;
pub mod watching;
mod workers;
pub mod workload;

pub use binary::binary_under_test;
pub use cluster::{Cluster, SETTLED_WITHIN};
pub use command::{Finished, run, run_example, run_program, run_with};
pub use eventually::{ensure, eventually};
pub use history::{Action, History, Operation, Outcome, StoredValue};
pub use holders::{HeldLease, LeaseHolders, RenewalCounts};
pub use key_clients::KeyClients;
pub use load::Load;
pub use loopback::Loopback;
pub use measured_operations::{MeasuredOperation, OperationRunner};
pub use member::{Member, MemberAddresses, READY_WITHIN};
pub use memory::{peak_resident, peak_resident_of, resident};
pub use network::Network;
pub use power::PowerDisk;
pub use process::{Process, ProcessEnvironment};
pub use program::Program;
pub use proxy::{Cut, Direction, Proxy, ProxyStats, TrafficMode};
pub use quorate_certificates as certificates;
pub use random::seed;
pub use release::Release;
pub use report::{report_figure, skip};
pub use root::Root;
pub use run_results::RunResults;
pub use tools::missing;
pub use tracer::{Injection, Tracer};
pub use values::{id, key, label, parts, registration, service};
pub use volume::Volume;
pub use wall_clock::WallClock;
pub use wan::{Site, WAN_DELAY, Wan};
pub use workers::{SessionWorkers, WorkerReport};
