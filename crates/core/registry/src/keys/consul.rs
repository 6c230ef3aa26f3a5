//! The keys and sessions of the Consul API. Each write is one command.

use std::{sync::Arc, time::Duration};

use async_recursion::async_recursion as boxed;
use quorate_model::{
    ClusterAction, Consistency, Incarnation, Permission, Renewal, Revision,
    keys::{ConsulSessionId, KeyAction, KeyPermission, KeyScope, LockDelay, PackedEntry},
};
use quorate_state::{
    Command, ConsulCommand, ConsulSession, LeaseRecord, Outcome, SessionGrant, State, StrictLease, Verb, VerbOutcome,
    Verbs,
};
use quorate_watch::{Awaited, Waiter};

use crate::KeyRequests;
use crate::{
    Error, WithHeader,
    access::{Grants, Needs},
    route::Retry,
};

/// The keys and sessions that a caller may read, at one revision. Cheap to clone.
#[derive(Debug, Clone)]
pub struct ReadableKeys {
    state: Arc<State>,
    grants: Grants,
}

/// Authorized verbs, and a state.
#[derive(Debug)]
pub struct Evaluation {
    state: Arc<State>,
    verbs: Verbs,
}

// === impl KeyRequests ===

impl KeyRequests<'_> {
    /// A state in which the caller may list a scope; without a scope, one in which it has a valid token.
    #[boxed]
    pub async fn readable_keys(
        &self,
        scope: Option<&KeyScope>,
        consistency: Consistency,
        time_left: Duration,
    ) -> Result<WithHeader<ReadableKeys>, Error> {
        // As in Consul, a tree is empty for a token without rules for keys: programs look for optional configuration.
        let key = scope.filter(|scope| !scope.range.is_prefix());
        let needs = key.map_or(Permission::Token.into(), Needs::to_list);
        let deadline = self.registry.shared.deadline(time_left);
        let (view, grants) = self.registry.authorize_read(needs, consistency, &deadline).await?;
        Ok(WithHeader {
            header: self.registry.header(&view),
            value: ReadableKeys {
                state: view.state,
                grants,
            },
        })
    }

    /// Starts to wait for changes after a revision. A read that follows has all changes that do not wake the waiter.
    pub fn waiter(self, awaited: Awaited, after: Revision) -> Waiter {
        self.registry.shared.consensus.hub().waiter(awaited, after)
    }

    /// Authorizes verbs, and selects the state for their evaluation.
    #[boxed]
    pub async fn evaluate_verbs(
        &self,
        verbs: Vec<Verb>,
        consistency: Consistency,
        time_left: Duration,
    ) -> Result<WithHeader<Evaluation>, Error> {
        let verbs = self.verbs(verbs, true);
        let deadline = self.registry.shared.deadline(time_left);
        let (view, _) = (self
            .registry
            .authorize_read(Needs::of_verbs(&verbs), consistency, &deadline))
        .await?;
        Ok(WithHeader {
            header: self.registry.header(&view),
            value: Evaluation {
                state: view.state,
                verbs,
            },
        })
    }

    /// Applies all verbs, or none. The result is never [`VerbOutcome::Partial`].
    ///
    /// A command that may be in a log is not repeated: a second attempt could fail because of the first one.
    #[boxed]
    pub async fn write_verbs(
        &self,
        verbs: Vec<Verb>,
        is_transaction: bool,
        time_left: Duration,
    ) -> Result<VerbOutcome, Error> {
        let command = Command::Consul(Box::new(ConsulCommand::Write(self.verbs(verbs, is_transaction))));
        let deadline = self.registry.shared.deadline(time_left);
        let step = async || {
            let written = self
                .registry
                .write(&command, Retry::NotIdempotent, &deadline, |outcome| {
                    let Outcome::Verbs(outcome) = outcome else { return None };
                    Some(outcome)
                });
            written.await.map(|written| written.value)
        };
        let mut outcome = step().await?;
        while outcome == VerbOutcome::Partial {
            // No result may claim that nothing was done.
            let partial = |cause: String| Error::OutcomeUnknown {
                problem: format!(
                    "a part of the keys was deleted before a step failed ({cause}); repeat it for the rest"
                ),
            };
            outcome = step().await.map_err(|error| partial(error.to_string()))?;
            if matches!(outcome, VerbOutcome::Failed(_)) {
                return Err(partial("a key was locked".to_owned()));
            }
        }
        Ok(outcome)
    }

    /// Creates a session. `nonce` is a random number.
    #[boxed]
    pub async fn create_session(
        &self,
        nonce: Incarnation,
        session: ConsulSession,
        lock_delay: LockDelay,
        time_left: Duration,
    ) -> Result<ConsulSessionId, Error> {
        let command = Command::Consul(Box::new(ConsulCommand::CreateSession(SessionGrant {
            nonce,
            lock_delay,
            session: Arc::new(session),
            granted_at_ms: self.registry.shared.clock.wall_ms(),
        })));
        let granted = self.registry.leases().grant(&command, time_left).await?;
        Ok(ConsulSessionId::new(nonce.get(), granted.value.id))
    }

    /// Ends a session, if it exists.
    #[boxed]
    pub async fn destroy_session(&self, id: ConsulSessionId, time_left: Duration) -> Result<(), Error> {
        let command = Command::Consul(Box::new(ConsulCommand::DestroySession(id)));
        let destroyed = |outcome| matches!(outcome, Outcome::LeaseRevoked { .. }).then_some(());
        // An id is never used again, so a repetition has no further effect.
        self.registry
            .write(
                &command,
                Retry::Idempotent,
                &self.registry.shared.deadline(time_left),
                destroyed,
            )
            .await
            .map(drop)
    }

    /// Renews a session, and returns its lease. None if it has ended.
    #[boxed]
    pub async fn renew_session(&self, id: ConsulSessionId, time_left: Duration) -> Result<Option<LeaseRecord>, Error> {
        let deadline = self.registry.shared.deadline(time_left);
        // The lessor confirms a session with a TTL. For all others, this member may lag behind.
        let view = self.registry.shared.reader.current_view();
        let consistency = match view.state.consul_session(id).and_then(LeaseRecord::lapses_after_ms) {
            Some(_) => Consistency::Stale,
            None => Consistency::Linearizable,
        };
        let needs = Needs {
            leases: vec![id.lease()],
            ..KeyPermission::Any(KeyAction::Write).into()
        };
        let (view, _) = self.registry.authorize_read(needs, consistency, &deadline).await?;
        let record = view.state.consul_session(id).cloned();
        drop(view);
        if record.as_ref().and_then(LeaseRecord::lapses_after_ms).is_none() {
            return Ok(record);
        }
        let renewed = self
            .registry
            .leases()
            .renew_leases(vec![(id.lease(), None)], deadline.left()?)
            .await?;
        Ok(record.filter(|_| renewed.value.iter().all(|it| it.renewal != Renewal::Unknown)))
    }

    fn verbs(self, verbs: Vec<Verb>, is_transaction: bool) -> Verbs {
        Verbs {
            verbs,
            is_transaction,
            written_at_ms: self.registry.shared.clock.wall_ms(),
        }
    }
}

// === impl Evaluation ===

impl Evaluation {
    /// The outcome of the verbs, without any effect. The time for it depends on the size of their trees.
    pub fn run(self) -> Result<VerbOutcome, Error> {
        Ok(self.state.evaluate(&self.verbs)?)
    }
}

// === impl ReadableKeys ===

impl ReadableKeys {
    /// The revision of the state.
    pub fn revision(&self) -> Revision {
        self.state.revision()
    }

    /// The first revision since the cluster was restored; 0 if it never was.
    pub fn restored_at(&self) -> Revision {
        self.state.cluster().map_or(Revision::ZERO, |cluster| cluster.base)
    }

    /// The parts of a scope that the caller may read: in order, and without overlaps.
    pub fn visible(&self, scope: &KeyScope) -> Vec<KeyScope> {
        self.grants.visible_keys(scope)
    }

    /// Calls `read` with the keys of a scope that the caller may read, in order.
    pub fn list<T>(&self, scope: &KeyScope, read: impl FnOnce(&mut dyn Iterator<Item = &PackedEntry>) -> T) -> T {
        let store = self.state.keys();
        let visible = self.visible(scope);
        read(&mut visible.iter().flat_map(|it| store.list(it, None)))
    }

    /// The last change of those keys, or a later revision. None if finding it takes more than `examined_max` steps.
    pub fn last_change(&self, scope: &KeyScope, examined_max: usize) -> Option<Revision> {
        let visible = self.visible(scope);
        visible.iter().try_fold(Revision::ZERO, |last, part| {
            Some(last.max(self.state.keys().last_change(part, examined_max / visible.len())?))
        })
    }

    /// The revision at which a session was last created or ended.
    pub fn sessions_changed_at(&self) -> Revision {
        self.state.keys().sessions_changed_at()
    }

    /// The lease of a session, if it exists and the caller may see it.
    pub fn session(&self, id: ConsulSessionId) -> Option<&LeaseRecord> {
        self.state.consul_session(id).filter(|record| self.may_see(record))
    }

    /// The leases of all sessions that the caller may see, the oldest first.
    pub fn sessions(&self) -> impl Iterator<Item = &LeaseRecord> {
        self.state.consul_sessions().filter(|record| self.may_see(record))
    }

    /// The readers of a lock look up the node of its holder.
    fn may_see(&self, record: &LeaseRecord) -> bool {
        let mut keys = record.strict().into_iter().flat_map(StrictLease::keys);
        self.grants.allows(&Permission::Cluster(ClusterAction::Read).into())
            || self.grants.may_use(record)
            || keys.any(|key| (self.grants).allows(&KeyPermission::Scope(KeyAction::Read, key.clone().into()).into()))
    }
}
