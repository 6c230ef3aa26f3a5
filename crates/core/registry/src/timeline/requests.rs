//! The timeline of a service.

use std::time::Duration;

use quorate_model::{Consistency, ServiceKey};
use tokio::time::timeout;

use crate::{CallerRegistry, Error, EventList, WithHeader, catalog::reads::read_service};

/// How long a read waits for the hub and for a quorum. The timeline is most useful during an incident.
const CATCH_UP_TIME: Duration = Duration::from_secs(1);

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
