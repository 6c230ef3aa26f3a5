//! The audit: a record of each write and each refusal.

use std::{sync::Arc, time::Duration};

use quorate_model::{Counters, JwtIdentity, MemberId, Revision, TokenId};
use tokio::sync::{
    mpsc::{self, OwnedPermit},
    watch,
};

use super::{Caller, RequestSource};
use crate::{Error, FairQueue, deadline::Deadline};

/// How long a request waits for the audit log: longer than the interval at which a failed write is retried, so that a
/// short failure has no effect. After a longer wait, the client could not use another member in time.
const SPACE_TIMEOUT: Duration = Duration::from_millis(1_500);

/// Requests that are next for the space in a full log: those of a few writes to its file. The others take turns by caller.
const NEXT_FOR_SPACE_MAX: usize = 256;

/// Receives the events of a member. Requests wait while it is full or fails, so that no event is lost.
#[derive(Debug, Clone)]
pub struct AuditLog {
    /// The queue of events.
    pub events: mpsc::Sender<AuditEvent>,
    /// The state of the log.
    pub status: watch::Receiver<AuditStatus>,
    /// The counters of the log, for the metrics of the member.
    pub counters: Counters,
}

/// The state of an audit log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct AuditStatus {
    /// Whether the last attempt to write records failed. Requests that need a record are rejected meanwhile.
    pub is_failing: bool,
}

/// A request that wrote something, or was refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuditEvent {
    /// The member that received the request.
    pub member: MemberId,
    /// Wall-clock milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// The source of the request.
    pub source: RequestSource,
    /// The id of the caller's token, valid or not.
    pub token: Option<TokenId>,
    /// The identity of the caller, if its JWT has a valid signature.
    pub identity: Option<Arc<JwtIdentity>>,
    /// Whether the caller presented the administrator token of this member.
    pub is_administrator: bool,
    /// One record for each write, at least one.
    pub records: Vec<AuditRecord>,
}

/// The result of a write, or of a refused request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuditRecord {
    /// The object. For a refused request, the permission that it needed.
    pub target: String,
    /// The revision of the write, or the error.
    pub result: Result<Revision, Error>,
}

/// The audit of a member, if it has one.
#[derive(Debug)]
pub(crate) struct Audit {
    member: MemberId,
    log: Option<AuditLog>,
    turns: Arc<FairQueue>,
}

/// Space for the event of a request. If the request is cancelled, the event is recorded with an unknown outcome.
#[derive(Debug)]
pub(crate) struct PendingAudit(Option<(OwnedPermit<AuditEvent>, AuditEvent)>);

// === impl AuditLog ===

impl AuditLog {
    /// Waits until the log works and has space. Returns none if it was closed.
    async fn reserve(&self) -> Option<OwnedPermit<AuditEvent>> {
        // Otherwise, the events of rejected requests would fill the memory, and a crash would lose them.
        self.status.clone().wait_for(|status| !status.is_failing).await.ok()?;
        self.events.clone().reserve_owned().await.ok()
    }
}

// === impl Audit ===

impl Audit {
    pub(crate) fn new(member: MemberId, log: Option<AuditLog>, counters: &Counters) -> Self {
        if let Some(log) = &log {
            counters.include(&log.counters);
        }
        let turns = Arc::new(FairQueue::with_reserve(NEXT_FOR_SPACE_MAX));
        Self { member, log, turns }
    }

    /// Whether the member has an audit log.
    pub(crate) fn is_on(&self) -> bool {
        self.log.is_some()
    }

    /// The state of the audit log, if the member has one.
    pub(crate) fn status(&self) -> Option<AuditStatus> {
        self.log.as_ref().map(|log| *log.status.borrow())
    }

    /// Reserves space for the event of a request before it has any effect. A request without targets has no event.
    pub(crate) async fn begin(
        &self,
        caller: &Caller,
        at_ms: u64,
        targets: impl FnOnce() -> Vec<String>,
        deadline: &Deadline,
    ) -> Result<PendingAudit, Error> {
        let Some(log) = &self.log else {
            return Ok(PendingAudit(None));
        };
        let targets = targets();
        if targets.is_empty() {
            return Ok(PendingAudit(None));
        }
        let reserving = async {
            let _turn = match log.events.capacity() {
                0 => Some(Box::pin(self.turns.enter(caller.key(), 1)).await),
                _ => None,
            };
            log.reserve().await
        };
        let reserved = deadline.at_most(SPACE_TIMEOUT).wait_for(reserving).await;
        let permit = reserved.ok().flatten().ok_or(Error::AuditUnavailable)?;
        let unknown = || Error::OutcomeUnknown {
            problem: "the client cancelled the request".to_owned(),
        };
        let records = targets.into_iter().map(|target| AuditRecord {
            target,
            result: Err(unknown()),
        });
        let event = AuditEvent {
            member: self.member,
            at_ms,
            source: caller.source().clone(),
            token: caller.token_id(),
            identity: caller.identity().cloned(),
            is_administrator: caller.is_administrator(),
            records: records.collect(),
        };
        Ok(PendingAudit(Some((permit, event))))
    }
}

// === impl PendingAudit ===

impl PendingAudit {
    /// Records the result of the request, which applies to all targets.
    pub(crate) fn finish(self, result: &Result<Revision, Error>) {
        self.finish_each(|_| result.clone());
    }

    /// Records the result of each target, by its index.
    pub(crate) fn finish_each(mut self, result: impl Fn(usize) -> Result<Revision, Error>) {
        if let Some((_, event)) = &mut self.0 {
            for (index, record) in event.records.iter_mut().enumerate() {
                record.result = result(index);
            }
        }
    }
}

/// Sends the event.
impl Drop for PendingAudit {
    fn drop(&mut self) {
        if let Some((permit, event)) = self.0.take() {
            permit.send(event);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;
    use crate::{
        access::Credential,
        testing::{deadline, member},
    };

    const LONG: Duration = Duration::from_secs(10);

    /// An audit with space for one event, the receiver of its events, and its status.
    fn audit() -> (Audit, mpsc::Receiver<AuditEvent>, watch::Sender<AuditStatus>) {
        let (events, received) = mpsc::channel(1);
        let (status, status_updates) = watch::channel(AuditStatus::default());
        let log = AuditLog {
            events,
            status: status_updates,
            counters: Counters::default(),
        };
        (Audit::new(member(2), Some(log), &Counters::default()), received, status)
    }

    async fn begin(audit: &Audit, targets: &[&str]) -> Result<PendingAudit, Error> {
        let caller = Caller::new(Credential::None, RequestSource::default());
        let targets = || targets.iter().map(ToString::to_string).collect();
        audit.begin(&caller, 7, targets, &deadline(LONG)).await
    }

    fn results(event: AuditEvent) -> Vec<Result<Revision, Error>> {
        event.records.into_iter().map(|record| record.result).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn request_is_rejected_long_before_its_deadline_while_the_log_fails_or_is_full() {
        let (audit, mut received, status) = audit();
        let fails_soon = async || {
            let started = Instant::now();
            let refused = begin(&audit, &["a"]).await.unwrap_err();
            assert_eq!((refused, started.elapsed()), (Error::AuditUnavailable, SPACE_TIMEOUT));
        };
        status.send_modify(|status| status.is_failing = true);
        fails_soon().await;
        status.send_modify(|status| status.is_failing = false);
        let pending = begin(&audit, &["a"]).await.unwrap();
        fails_soon().await;
        pending.finish(&Ok(Revision::new(3)));
        fails_soon().await;
        assert_eq!(results(received.recv().await.unwrap()), [Ok(Revision::new(3))]);
        begin(&audit, &["a"]).await.unwrap();
    }

    #[tokio::test]
    async fn cancelled_request_is_recorded_with_an_unknown_outcome() {
        let (audit, mut received, _status) = audit();
        drop(begin(&audit, &["a", "b"]).await.unwrap());
        let event = received.recv().await.unwrap();
        assert_eq!((event.member, event.at_ms), (member(2), 7));
        for result in results(event) {
            assert!(matches!(result, Err(Error::OutcomeUnknown { .. })), "{result:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn request_overtakes_the_backlog_of_another_caller_at_a_slow_log() {
        let (audit, mut received, _status) = audit();
        let flood = futures::future::join_all((0..2_000).map(|_| async { drop(begin(&audit, &["a"]).await) }));
        let slow_log = async {
            while received.recv().await.is_some() {
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        };
        let source = RequestSource {
            address: "10.0.0.1:1".parse().ok(),
            ..RequestSource::default()
        };
        let (caller, limit) = (Caller::new(Credential::None, source), deadline(SPACE_TIMEOUT / 2));
        let other = async {
            tokio::time::sleep(Duration::from_millis(1)).await;
            audit.begin(&caller, 7, || vec!["b".to_owned()], &limit).await
        };
        tokio::select! {
            _ = futures::future::join(flood, slow_log) => panic!("the log has closed"),
            begun = other => drop(begun.unwrap()),
        }
    }

    #[tokio::test]
    async fn request_without_targets_has_no_event() {
        let (audit, mut received, _status) = audit();
        begin(&audit, &[]).await.unwrap().finish(&Ok(Revision::ZERO));
        assert!(received.try_recv().is_err());
    }
}
