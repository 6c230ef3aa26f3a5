//! Turns on the features of libraries that only tests need.
//!
//! Cargo compiles a library, and all crates that use it, once for each set of features. As a default member of the
//! workspace, this crate gives `cargo run` the set of `cargo test --workspace`. No crate depends on it, so
//! `cargo install` and `--package quorate-cli` build without these features.

use num_traits as _;
use prost_reflect as _;
use rand_of_turmoil as _;
use semver as _;
use serde_json as _;
use tokio as _;
