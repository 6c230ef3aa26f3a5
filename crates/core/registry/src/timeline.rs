//! Queries of the timeline, and the filling of its gaps from other members.

mod chart;
pub(crate) mod fill;
mod list;
mod page;
pub(crate) mod requests;
mod rewind;
#[cfg(test)]
mod tests;
mod viewer;

use quorate_consensus::Consensus;
use quorate_timeline::Store;

use crate::{TaskPolicy, Tasks};

pub use chart::{Chart, ChartPoint, ChartQuery};
pub use list::{EventPage, EventQuery, EventRange};
pub use page::{EventCursor, ListedEvent};
pub use rewind::{Moment, PastInstances};

/// Queries that scan at a time, each with a few MiB. They run in the turns of their callers, and occupy no worker of the
/// gateway: a slow disk would otherwise delay lists of the catalog.
pub(crate) const SCANS_MAX: usize = 6;

/// Starts the tasks, and returns `store`. A member without one records late commits too, for its followers.
pub(crate) fn start(store: Option<Store>, consensus: &Consensus, tasks: &Tasks) -> Option<Store> {
    async fn run(consensus: Consensus) {
        loop {
            consensus.record_late_commit().await;
        }
    }
    tasks.spawn("late-commits", TaskPolicy::Essential, run(consensus.clone()));
    store.inspect(|store| fill::start(store, consensus, tasks))
}
