//! The gRPC health service (grpc.health.v1): reports whether the member accepts requests.

use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use quorate_proto::{
    cluster::{
        access_server, cluster_server, governance_server, logins_server, mirrors_server, operator_server,
        queries_server, quotas_server, sources_server, xds_server,
    },
    registry::{keys_server, leases_server, locks_server, registry_server, watches_server},
    status::Reason,
};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};
use tonic_health::pb::{
    HealthCheckRequest, HealthCheckResponse,
    health_check_response::ServingStatus,
    health_server::{Health, HealthServer},
};

/// Names with a health status: the member as a whole, and each of its services.
pub(super) const SERVICES: &[&str] = &[
    "",
    registry_server::SERVICE_NAME,
    leases_server::SERVICE_NAME,
    watches_server::SERVICE_NAME,
    keys_server::SERVICE_NAME,
    locks_server::SERVICE_NAME,
    cluster_server::SERVICE_NAME,
    operator_server::SERVICE_NAME,
    access_server::SERVICE_NAME,
    governance_server::SERVICE_NAME,
    xds_server::SERVICE_NAME,
    mirrors_server::SERVICE_NAME,
    queries_server::SERVICE_NAME,
    quotas_server::SERVICE_NAME,
    logins_server::SERVICE_NAME,
    sources_server::SERVICE_NAME,
];

/// The health of a member: all its services have the same status.
#[derive(Debug, Clone)]
struct MemberHealth {
    serving: watch::Receiver<bool>,
    stopping: CancellationToken,
}

/// A watch of one status.
struct HealthWatch {
    health: MemberHealth,
    /// The last status that was sent.
    sent: Option<ServingStatus>,
}

/// A health service that follows `serving`. Its streams end when `stopping` is cancelled.
pub(super) fn service(serving: watch::Receiver<bool>, stopping: CancellationToken) -> HealthServer<impl Health> {
    HealthServer::new(MemberHealth { serving, stopping })
}

fn response(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse { status: status.into() }
}

// === impl MemberHealth ===

impl MemberHealth {
    fn is_stopping(&self) -> bool {
        // The node drops the sender when it stops.
        self.stopping.is_cancelled() || self.serving.has_changed().is_err()
    }

    fn status(&self) -> ServingStatus {
        if *self.serving.borrow() && !self.is_stopping() {
            ServingStatus::Serving
        } else {
            ServingStatus::NotServing
        }
    }
}

#[tonic::async_trait]
impl Health for MemberHealth {
    async fn check(&self, request: Request<HealthCheckRequest>) -> Result<Response<HealthCheckResponse>, Status> {
        if SERVICES.contains(&request.get_ref().service.as_str()) {
            Ok(Response::new(response(self.status())))
        } else {
            Err(Reason::NotFound.status("this member has no service of this name"))
        }
    }

    type WatchStream = BoxStream<'static, Result<HealthCheckResponse, Status>>;

    async fn watch(&self, request: Request<HealthCheckRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let health = self.clone();
        let statuses = if SERVICES.contains(&request.get_ref().service.as_str()) {
            stream::unfold(HealthWatch { health, sent: None }, HealthWatch::next).boxed()
        } else {
            // The specification keeps the stream open, because the service may be added later.
            let unknown = stream::iter([ServingStatus::ServiceUnknown]).chain(stream::pending());
            unknown.take_until(health.stopping.cancelled_owned()).boxed()
        };
        Ok(Response::new(statuses.map(|status| Ok(response(status))).boxed()))
    }
}

// === impl HealthWatch ===

impl HealthWatch {
    /// Waits for a status other than the last one. `NOT_SERVING` is the last status before the stream ends.
    async fn next(mut self) -> Option<(ServingStatus, Self)> {
        loop {
            // Marked as seen before it is read, so that no change is missed.
            self.health.serving.mark_unchanged();
            let status = self.health.status();
            let is_stopping = self.health.is_stopping();
            if self.sent.replace(status) != Some(status) {
                return Some((status, self));
            }
            if is_stopping {
                return None;
            }
            tokio::select! {
                () = self.health.stopping.cancelled() => {}
                _changed_or_closed = self.health.serving.changed() => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    const WAIT_MAX: std::time::Duration = std::time::Duration::from_secs(20);

    fn member() -> (MemberHealth, watch::Sender<bool>) {
        let (sender, serving) = watch::channel(true);
        let stopping = CancellationToken::new();
        (MemberHealth { serving, stopping }, sender)
    }

    async fn watch_health(health: &MemberHealth, service: &str) -> BoxStream<'static, ServingStatus> {
        let service = service.to_owned();
        let watched = health.watch(Request::new(HealthCheckRequest { service })).await;
        let statuses = watched.unwrap().into_inner();
        statuses.map(|status| status.unwrap().status()).boxed()
    }

    #[tokio::test]
    async fn watch_sends_each_change_and_ends_with_not_serving_when_the_member_stops() {
        let (health, serving) = member();
        let mut statuses = watch_health(&health, "quorate.registry.v1.Registry").await;
        assert_eq!(statuses.next().await, Some(ServingStatus::Serving));
        assert_eq!(statuses.next().now_or_never(), None, "nothing has changed");
        for (is_serving, status) in [(false, ServingStatus::NotServing), (true, ServingStatus::Serving)] {
            serving.send_replace(is_serving);
            assert_eq!(statuses.next().await, Some(status));
        }

        health.stopping.cancel();
        let rest = tokio::time::timeout(WAIT_MAX, statuses.collect::<Vec<_>>()).await;
        assert_eq!(rest.expect("the stream ends"), [ServingStatus::NotServing]);
    }

    #[tokio::test]
    async fn unknown_service_is_not_found_by_check_and_stays_watched_until_the_member_stops() {
        let (health, _serving) = member();
        let service = "quorate.guess.v1.Guess".to_owned();
        let checked = health.check(Request::new(HealthCheckRequest { service })).await;
        assert_eq!(Reason::of(&checked.unwrap_err()), Reason::NotFound);

        let mut statuses = watch_health(&health, "quorate.guess.v1.Guess").await;
        assert_eq!(statuses.next().await, Some(ServingStatus::ServiceUnknown));
        assert_eq!(statuses.next().now_or_never(), None, "the stream stays open");
        health.stopping.cancel();
        let end = tokio::time::timeout(WAIT_MAX, statuses.next()).await;
        assert_eq!(end.expect("the stream ends"), None);
    }
}
