//! The watch hub: recent changes, the sessions that watch them, and their acknowledgements.
//!
//! The thread that applies log entries passes changes to the hub without waiting for it ([`Hub::feed`]). The task of
//! the hub sorts them into *topics*. A topic is a scope with a filter, and all watchers of the same scope and filter
//! share it. A subscription is a topic and a position in its log.
//!
//! So a slow watcher occupies no memory of its own: it reads from a log that others read too. If that log is truncated
//! beyond its position, it receives the whole state. A session pulls its updates ([`WatchSession::pull`]) when it is
//! woken, and only changes that match its topics wake it.
//!
//! # Invariants
//! - A subscription receives every change of its topic after its position once, in revision order, with all changes of
//!   a revision together; or a reset that replaces everything it has.
//! - Topics are complete up to the hub's position. A reader that loads the position first, and then reads a topic to
//!   its end, has every change up to that position.
//! - A change is encoded at most once in each format, and evaluated at most once by each distinct filter.
//! - Nothing waits for a watcher.

mod backlog;
mod batch;
mod counters;
mod delivery;
mod disconnected;
mod feed;
mod follower;
mod hub;
mod keys;
mod limits;
mod proxies;
mod resets;
mod ring;
mod selection;
mod session;
mod snapshot_request;
mod state_snapshot;
mod subscription;
#[cfg(test)]
mod tests;
mod topic;
mod topics;
mod unlisted;
mod watch_session;
mod written;

pub use batch::{Batch, Format, Item, MessageChunks};
pub use counters::{HubStatus, ProxyCounts};
pub use delivery::Delivery;
pub use disconnected::{AckStatus, LaggingSession};
pub use feed::AppliedChange;
pub use follower::{CatalogChange, ChangeBatch, Follower};
pub use hub::{Hub, SubscribeError};
pub use keys::{Awaited, KeyPart, KeySession, KeyTarget, KeyUpdate, Waiter};
pub use limits::Limits;
pub use proxies::{ProxyAccess, ProxyClient, ProxySession, ProxyStatus, lower_case};
pub use session::{AckBeyondSent, Watcher};
pub use snapshot_request::SnapshotRequest;
pub use state_snapshot::{SnapshotPart, StateSnapshot};
pub use watch_session::{SessionUpdate, WatchSession};
pub use written::WrittenScope;
