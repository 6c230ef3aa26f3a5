//! Keeps the session of a stream that has ended while its client was silent, or at a limit of the member.
//!
//! Such a client may be cut off and still call its last endpoints, so barriers have to name it until it returns, or
//! an operator dismisses it.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use quorate_gateway::{ClientConnection, Error, Reason};
use quorate_model::ServiceKey;
use tokio::{
    runtime::Handle,
    time::{Instant, sleep},
};

use super::Stream;
use crate::resources::Kind;

/// A client that has sent data this shortly before the end of its stream knows of the end.
const HEARD_WITHIN: Duration = Duration::from_secs(1);

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl Stream {
    /// Decides whether the client is expected back after the error that ends its stream.
    pub(crate) fn note_end(&mut self, error: &Error) {
        let has_resources = self.is_resumed || self.last_nonce > 0;
        if error.reason() == Reason::Unauthenticated {
            self.connection = ClientConnection::default();
        } else if error.reason() == Reason::Overloaded && has_resources {
            self.is_evicted.store(true, Ordering::Relaxed);
        }
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        let (connection, ended_at) = (self.connection.clone(), Instant::now());
        let is_evicted = self.is_evicted.load(Ordering::Relaxed);
        let eviction =
            (self.session_id.filter(|_| is_evicted)).and_then(|id| self.shared.evictions.record(id, ended_at));
        let is_silent = move || connection.silence() > ended_at.elapsed() + HEARD_WITHIN;
        let Some(runtime) = Handle::try_current().ok().filter(|_| is_silent() || eviction.is_some()) else {
            return;
        };
        if self.is_resumed && !self.types[Kind::Endpoints as usize].is_requested {
            // The client has the endpoints of its clusters and listeners from an earlier stream.
            for service in self.types.iter().flat_map(|it| it.subscriptions.services()) {
                self.session.watch(service);
            }
        }
        let catalog = self.call.registry().catalog();
        let exists = |key: &ServiceKey| {
            (catalog.as_ref()).is_ok_and(|it| it.services_in_any_case(&key.namespace, &key.service).next().is_some())
        };
        let Ok(share) = (self.shared.absent_names).acquire(self.call.caller(), self.session.memory()) else {
            if eviction.is_some() || !self.session.has_successor() {
                self.session.add_to_summary(exists);
            }
            return;
        };
        // A large roster is stored late. After a crash, these services wait for the next attempt of the client.
        let services = self.types.iter().flat_map(|it| it.subscriptions.services());
        for service in services.filter(|key| is_evicted && exists(key)) {
            self.session.record_served(service);
        }
        self.session.mark_absent();
        let cause = if is_evicted {
            "the member had no room for the stream"
        } else {
            "the client has fallen silent"
        };
        let problem = format!("{cause}: --wait names the client until it returns, or `quorate xds dismiss`");
        self.session.report_problem(problem);
        let session = Arc::clone(&self.session);
        // Also during a stop, after which the member stores the clients that are still silent.
        runtime.spawn(async move {
            // A newer stream alone does not end an eviction, because that stream may be refused too.
            let is_evicted = || {
                eviction
                    .as_ref()
                    .is_some_and(|eviction| eviction.is_pending(Instant::now()))
            };
            while (is_evicted() || is_silent() && !session.has_successor()) && session.is_awaited() {
                sleep(CHECK_INTERVAL).await;
            }
            drop(share);
        });
    }
}
