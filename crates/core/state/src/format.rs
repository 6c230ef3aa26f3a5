//! The stored formats of commands, outcomes and state objects.
//!
//! These types are separate from those in memory, so that the latter can change. The types in this module must not
//! change: logs, snapshots and messages contain their bytes. A new format needs a new type with a new schema number.
//! New variants are only added at the end of an enum. Tests compare the bytes with golden files. All fields are
//! primitive or types of this module.

mod access;
mod atomic;
mod author;
mod check;
mod command;
mod consul;
mod copies;
mod encoding;
mod failed_probes;
mod governance;
mod guard;
mod keys;
mod lease;
mod logins;
mod mirror;
mod mutation;
mod object;
mod outcome;
mod overrides;
mod query;
mod quota;
mod recorded_use;
mod rejection;
mod retained_drain;
mod settings;
mod value;

pub(crate) use access::SenderV1;
pub(crate) use atomic::batch_digest;
pub use author::AuthorV1;
pub(crate) use failed_probes::request_digest;
pub(crate) use keys::{key_objects, transaction_digest};
pub(crate) use object::{Object, ObjectV1, is_extended, object_hash, object_len};

/// Schema number of all formats in this module.
pub(crate) const SCHEMA: u8 = 1;
