//! Observers of all changes.

use std::fmt::Debug;

use quorate_model::{Changes, Revision};

/// Receives the changes of all services in the order of their revisions, in the task of the hub.
pub trait Observer: Debug + Send + Sync {
    /// A log entry has made these changes.
    fn changed(&self, revision: Revision, changes: &Changes);

    /// Changes up to this revision are unknown: a snapshot was installed, or the hub was too slow.
    fn skipped(&self, revision: Revision);
}
