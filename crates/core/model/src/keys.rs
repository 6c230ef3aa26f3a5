//! Keys: the configuration store, and locks.

mod entry;
mod growth;
mod lease;
mod packed;
mod scope;
mod session;
mod transaction;

pub mod limits;

pub use crate::{
    access::{KeyAction, KeyPattern, KeyPermission, KeyRule},
    names::{Comment, KeyName, KeyPrefix},
};
pub use entry::{Author, Deletion, KeyEntry, KeyHolder, KeyVersion, Stamp, Value};
#[doc(hidden)]
pub use growth::{Growth, GrowthByQuota};
pub use lease::LockDelay;
#[doc(hidden)]
pub use packed::PackedEntry;
pub use scope::{Key, KeyRange, KeyScope, KeySelection};
pub use session::ConsulSessionId;
pub use transaction::{HistoryDepth, Requires, StoreSize, Transaction};
#[doc(hidden)]
pub use transaction::{Operation, TransactionParts};
