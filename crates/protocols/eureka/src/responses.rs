//! Cache of encoded responses. A worker encodes each at most once a second, for all requests that need it.

use std::{collections::HashMap, sync::Arc, time::Duration};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use quorate_gateway::{Call, Failure as _, Reason, ResponseCache, Worker};
use quorate_model::{ReadableServices, Revision};
use tokio::sync::watch;

use crate::{catalog::Catalog, follower::Follower, listing::Query, refusal::Refusal};

/// The memory of the cache, in bytes. Each format of 10,000 instances takes 1 MiB, or 10 MiB without gzip.
const CACHE_LEN_MAX: usize = 32 << 20;

/// The approximate memory of a name or a pattern in a query.
const NAME_LEN: usize = 512;

/// How long a response is used although the catalog has changed.
const REUSE_TIME: Duration = Duration::from_secs(1);

/// A response of a large catalog is used for this multiple of the time for its encoding, if that is longer.
const REUSE_FACTOR: u32 = 4;

/// A request waits for a worker, and then encodes or waits for another request. It starts again if that one fails.
const STEPS_MAX: usize = 16;

type Encoded = Result<Bytes, Refusal>;

/// The responses of a member.
#[derive(Debug)]
pub(crate) struct Responses {
    cache: ResponseCache<Query, Validity, Encoded>,
    /// The encodings in progress: at most one for each worker. A request that still waits for a worker has none, so
    /// that no caller waits behind the queue of another one.
    running: Mutex<HashMap<Query, watch::Receiver<Option<Encoded>>>>,
}

/// A response is valid for its version of the catalog, and for any version until a time.
#[derive(Debug)]
struct Validity {
    version: u64,
    until: Duration,
}

/// What a request does next.
enum Step {
    Respond(Encoded),
    Wait(watch::Receiver<Option<Encoded>>),
    TakeWorker,
    Encode(watch::Sender<Option<Encoded>>),
}

impl Responses {
    pub(crate) fn new() -> Self {
        Self {
            cache: ResponseCache::new(CACHE_LEN_MAX),
            running: Mutex::default(),
        }
    }

    /// The response to a query, in bytes that requests share. `applied` is the revision of this member.
    pub(crate) async fn get(
        self: &Arc<Self>,
        call: &Call,
        follower: &Follower,
        applied: Revision,
        query: Query,
    ) -> Encoded {
        let clock = call.registry().clock();
        if let Some(recent) = self.cache.get(&query, |validity| clock.now() < validity.until) {
            return recent;
        }
        let mut worker: Option<Worker> = None;
        for _ in 0..STEPS_MAX {
            let catalog = follower.catalog(applied).await?;
            let step = self.next_step(&query, catalog.version, clock.now(), worker.is_some());
            match (step, worker.take()) {
                (Step::Respond(encoded), _) => return encoded,
                (Step::Wait(mut running), unused) => {
                    drop((catalog, unused));
                    if let Some(encoded) = running.wait_for(Option::is_some).await.ok().and_then(|it| it.clone()) {
                        return encoded;
                    }
                }
                (Step::Encode(waiting), Some(worker)) => {
                    let responses = Arc::clone(self);
                    let call = call.clone();
                    return (worker.run(move || responses.encode(&call, &catalog, query, &waiting))).await?;
                }
                (Step::TakeWorker | Step::Encode(_), _) => {
                    drop(catalog);
                    worker = Some(call.worker().await?);
                }
            }
        }
        let text = "this member cannot create the response now: use another member";
        Err(Refusal::new(Reason::Overloaded, text))
    }

    fn next_step(&self, query: &Query, version: u64, now: Duration, has_worker: bool) -> Step {
        let mut running = self.running();
        // An encoding that has failed only drops its sender.
        running.retain(|_, result| result.has_changed().is_ok());
        let is_valid = |validity: &Validity| validity.version >= version || now < validity.until;
        if let Some(encoded) = self.cache.get(query, is_valid) {
            return Step::Respond(encoded);
        }
        if let Some(result) = running.get(query) {
            return Step::Wait(result.clone());
        }
        if !has_worker {
            return Step::TakeWorker;
        }
        let (sender, receiver) = watch::channel(None);
        running.insert(query.clone(), receiver);
        Step::Encode(sender)
    }

    /// Runs on a worker, to its end even if the client leaves.
    fn encode(
        &self,
        call: &Call,
        catalog: &Catalog,
        query: Query,
        waiting: &watch::Sender<Option<Encoded>>,
    ) -> Encoded {
        let clock = call.registry().clock();
        let started = clock.now();
        let encoded = query.encode(catalog).map(Bytes::from);
        // A client that has just registered should find its application.
        let is_missing = encoded.as_ref().is_err_and(|error| error.reason() == Reason::NotFound);
        let mut running = self.running();
        running.remove(&query);
        if !is_missing {
            let validity = Validity {
                version: catalog.version,
                until: started + REUSE_TIME.max(clock.now().saturating_sub(started) * REUSE_FACTOR),
            };
            let patterns = match &query.readable {
                ReadableServices::All => 0,
                ReadableServices::Matching(patterns) => patterns.len(),
            };
            let len = encoded.as_ref().map_or(0, Bytes::len) + (1 + patterns) * NAME_LEN;
            self.cache.insert(query, validity, encoded.clone(), len);
        }
        waiting.send_replace(Some(encoded.clone()));
        encoded
    }

    fn running(&self) -> MutexGuard<'_, HashMap<Query, watch::Receiver<Option<Encoded>>>> {
        self.running.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        listing::Subject,
        writer::{Encoding, Format},
    };

    fn query(format: Format) -> Query {
        let is_compressed = true;
        Query {
            subject: Subject::Applications,
            readable: ReadableServices::All,
            encoding: Encoding { format, is_compressed },
        }
    }

    #[test]
    fn one_request_encodes_and_another_takes_over_if_it_fails() {
        let responses = Responses::new();
        let step = |format, has_worker| responses.next_step(&query(format), 1, Duration::ZERO, has_worker);
        assert!(matches!(step(Format::Json, false), Step::TakeWorker));
        let first = step(Format::Json, true);
        assert!(matches!(first, Step::Encode(_)));
        assert!(matches!(step(Format::Json, true), Step::Wait(_)));
        assert!(matches!(step(Format::Json, false), Step::Wait(_)));
        assert!(matches!(step(Format::Xml, true), Step::Encode(_)));
        drop(first);
        assert!(matches!(step(Format::Json, true), Step::Encode(_)));
    }

    #[test]
    fn response_is_reused_until_the_catalog_has_changed_and_its_time_is_over() {
        let (responses, query, until) = (Responses::new(), query(Format::Json), REUSE_TIME);
        (responses.cache).insert(query.clone(), Validity { version: 1, until }, Ok(Bytes::new()), 0);
        let is_reused = |version, now| matches!(responses.next_step(&query, version, now, false), Step::Respond(_));
        assert!(is_reused(1, 100 * until) && is_reused(2, until / 2));
        assert!(!is_reused(2, until));
    }
}
