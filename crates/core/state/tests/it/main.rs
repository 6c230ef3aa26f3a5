//! Integration tests of the state machine: identity rules, leases, operator commands, limits, formats and snapshots.
//! They include a comparison with a naive model.

mod access;
mod applied_entries;
mod apply_time;
mod arbitrary;
mod atomic;
mod canonical;
mod changes;
mod checks;
mod copies;
mod feature_level;
mod formats;
mod full_cluster;
mod fuzz;
mod governance;
mod grantors;
mod guards;
mod histories;
mod hostile_bytes;
mod identity;
mod keys;
mod lapses;
mod leases;
mod limits;
mod membership;
mod naive;
mod operator;
mod properties;
mod queries;
mod quotas;
mod reserves;
mod restored;
mod samples;
mod snapshots;
mod traffic;
mod views;
