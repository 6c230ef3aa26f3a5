//! The timeline of a service.

use std::{sync::Arc, time::Duration};

use quorate_consensus::Consensus;
use quorate_model::{Clock, Consistency, ServiceKey};
use quorate_watch::Observer;
use tokio::time::timeout;

use super::{CallerRegistry, reads::read_service};
use crate::{Error, EventList, TaskPolicy, Tasks, WithHeader, readiness::Readiness, timeline::Timeline};

/// How long a read waits for the hub and for a quorum. The timeline is most useful during an incident.
const CATCH_UP_TIME: Duration = Duration::from_secs(1);

/// Starts a timeline, whose history begins when the member is ready for the first time.
pub(super) fn start(
    consensus: &Consensus,
    clock: &Arc<dyn Clock>,
    readiness: &Readiness,
    tasks: &Tasks,
) -> Arc<Timeline> {
    let timeline = Arc::new(Timeline::new(consensus.clone(), Arc::clone(clock)));
    let observer: Arc<dyn Observer> = timeline.clone();
    consensus.hub().observe(&observer);
    let (waiting, mut readiness) = (Arc::clone(&timeline), readiness.subscribe());
    tasks.spawn("timeline", TaskPolicy::Expendable, async move {
        if readiness.wait_for(|is_ready| *is_ready).await.is_ok() {
            waiting.begin();
        }
    });
    timeline
}

impl CallerRegistry {
    /// Lists the events of a service that this member has recorded. With a quorum, they include all earlier writes.
    pub async fn list_events(&self, service: &ServiceKey, time_left: Duration) -> Result<WithHeader<EventList>, Error> {
        if self.shared.readiness.is_ready() {
            self.confirm(&self.deadline(time_left.min(CATCH_UP_TIME))).await;
        }
        let read = self.read(read_service(service), Consistency::Stale, time_left, |_, _| ());
        let header = read.await?.header;
        let processed = self.shared.consensus.hub().wait_processed(header.revision);
        let _is_behind = timeout(CATCH_UP_TIME, processed).await;
        let value = self.shared.timeline.list(service);
        Ok(WithHeader { header, value })
    }
}
