//! Integration tests of the storage crate, in one binary to save link time.

#![expect(clippy::unwrap_used, reason = "a failed unwrap fails the test")]
#![expect(clippy::print_stdout, reason = "random tests print their seed")]

mod common;
mod copy;
mod crash_model;
mod damage;
mod feature_level;
mod fuzz;
mod history;
mod kill;
mod log;
mod long_records;
mod lost_files;
mod open;
mod page_cache;
mod pitfalls;
mod power_loss;
mod saved;
mod snapshots;
mod suite;
mod victim;
