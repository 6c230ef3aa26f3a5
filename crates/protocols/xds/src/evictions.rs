//! The clients whose streams have ended at a limit of the member, and that have not requested endpoints again.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use quorate_model::SessionId;
use tokio::time::Instant;

/// The wait for the next attempt of an evicted client: the longest backoff of gRPC, with its jitter.
const RETRY_WAIT: Duration = Duration::from_secs(150);

/// Has at most one entry for each [`Eviction`], whose session counts towards the memory for missing clients.
#[derive(Debug, Default)]
pub(crate) struct Evictions(Mutex<HashMap<SessionId, Times>>);

#[derive(Debug)]
struct Times {
    evicted_at: Instant,
    refused_at: Instant,
}

/// The wait for one client, until this is dropped.
#[derive(Debug)]
pub(crate) struct Eviction {
    evictions: Arc<Evictions>,
    session: SessionId,
    at: Instant,
}

// === impl Evictions ===

impl Evictions {
    /// Begins the wait for a client. Returns None if the client has a wait already, which then starts again.
    pub(crate) fn record(self: &Arc<Self>, session: SessionId, at: Instant) -> Option<Eviction> {
        let mut sessions = self.sessions();
        if let Some(times) = sessions.get_mut(&session) {
            times.refused_at = at;
            return None;
        }
        sessions.insert(
            session,
            Times {
                evicted_at: at,
                refused_at: at,
            },
        );
        let evictions = Arc::clone(self);
        Some(Eviction { evictions, session, at })
    }

    /// Starts the wait for a client again. Returns false if the client has no wait.
    pub(crate) fn extend(&self, session: SessionId, at: Instant) -> bool {
        (self.sessions().get_mut(&session))
            .map(|times| times.refused_at = at)
            .is_some()
    }

    /// Ends the wait for a client, because barriers know its new stream.
    pub(crate) fn record_return(&self, session: SessionId) {
        self.sessions().remove(&session);
    }

    fn sessions(&self) -> MutexGuard<'_, HashMap<SessionId, Times>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

// === impl Eviction ===

impl Eviction {
    pub(crate) fn is_pending(&self, now: Instant) -> bool {
        let is_pending = |times: &Times| times.evicted_at == self.at && now < times.refused_at + RETRY_WAIT;
        self.evictions.sessions().get(&self.session).is_some_and(is_pending)
    }
}

impl Drop for Eviction {
    fn drop(&mut self) {
        let mut sessions = self.evictions.sessions();
        if sessions
            .get(&self.session)
            .is_some_and(|times| times.evicted_at == self.at)
        {
            sessions.remove(&self.session);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wait_lasts_while_the_client_is_refused_and_ends_with_its_return() {
        let (evictions, session, start) = (Arc::<Evictions>::default(), 1_u64.try_into().unwrap(), Instant::now());
        let [retry, end] = [start + RETRY_WAIT / 2, start + RETRY_WAIT];
        let first = evictions.record(session, start).unwrap();
        assert!(first.is_pending(retry) && !first.is_pending(end));
        assert!(evictions.record(session, retry).is_none());
        assert!(first.is_pending(end));
        assert!(evictions.extend(session, end) && first.is_pending(retry + RETRY_WAIT));

        evictions.record_return(session);
        let second = evictions.record(session, end).unwrap();
        assert!(!first.is_pending(end));
        drop(first);
        assert!(second.is_pending(end));
        drop(second);
        assert!(evictions.sessions().is_empty());
    }
}
