//! Sessions that have not acknowledged a revision, including those that disconnected recently.

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    hash::Hash,
    time::Duration,
};

use quorate_model::{MemberId, Owner, Revision, SessionId, limits::SUBSCRIPTIONS_PER_STREAM_MAX};

use crate::session::Watcher;

/// The scopes that are remembered without their sessions. Each check of a barrier reads all of them.
const UNRECORDED_SCOPES_MAX: usize = 20_000;

/// The interval at which expired ones are removed.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(1);

/// Which sessions have acknowledged a revision in a scope.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AckStatus {
    /// Sessions that have not acknowledged it.
    pub lagging: Vec<LaggingSession>,
    /// The number of sessions that have acknowledged it.
    pub acknowledged: usize,
    /// Sessions that lagged on another member, but have resumed on this one and acknowledged the revision.
    pub resumed: Vec<SessionId>,
    /// Whether sessions may have disconnected recently without being recorded here.
    pub may_be_incomplete: bool,
    /// The time until xDS clients that have acknowledged it have also applied it.
    pub applied_in: Duration,
}

/// A session that has not acknowledged a revision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LaggingSession {
    /// The name of the client, for operators.
    pub client: Option<Owner>,
    /// Identifies the client across its streams.
    pub session: Option<SessionId>,
    /// The address of the client.
    pub address: String,
    /// The last revision that it has acknowledged.
    pub acknowledged: Revision,
    /// Whether its stream is still open.
    pub connected: bool,
    /// The message with which an xDS client has rejected a response.
    pub rejection: Option<String>,
    /// The member at which a missing xDS client was last seen. Without a session, it has any number of unknown clients.
    pub former_member: Option<MemberId>,
}

/// The subscriptions of a disconnected session, or those that an open session was refused.
#[derive(Debug)]
pub(crate) struct DisconnectedSession<S> {
    pub(crate) watcher: Watcher,
    /// The scopes, each with the last revision that the client had acknowledged.
    pub(crate) watched: Vec<(S, Revision)>,
    /// When it disconnected, or when its last subscription was refused, on the clock of the member.
    pub(crate) at: Duration,
}

/// Sessions that disconnected recently, the oldest first.
#[derive(Debug)]
pub(crate) struct DisconnectedSessions<S> {
    sessions: VecDeque<DisconnectedSession<S>>,
    /// Refused subscriptions of open sessions, by session number: their clients may still use the state that they have.
    refused: BTreeMap<u64, DisconnectedSession<S>>,
    retention: Duration,
    /// The maximum number of recorded sessions: as many as may be open.
    sessions_max: usize,
    /// Until then, other sessions may have disconnected recently without being recorded here.
    incomplete_until: Option<Duration>,
    /// The same for single scopes, so that a client that keeps reconnecting delays only the writes that it watches.
    unrecorded_until: HashMap<S, Duration>,
    cleaned_at: Duration,
}

/// The lagging sessions that receive nothing from this member.
#[derive(Debug)]
pub(crate) struct Absent {
    disconnected: Vec<LaggingSession>,
    refused: Vec<LaggingSession>,
    may_be_incomplete: bool,
}

// === impl AckStatus ===

impl AckStatus {
    /// `connected` are the open sessions, each with the revision that it has acknowledged.
    pub(crate) fn new<'a>(
        connected: impl Iterator<Item = (&'a Watcher, Revision)>,
        absent: Absent,
        revision: Revision,
        lagging_elsewhere: &[SessionId],
    ) -> Self {
        let mut status = Self {
            may_be_incomplete: absent.may_be_incomplete,
            ..Self::default()
        };
        let mut sessions_here: BTreeMap<SessionId, bool> = BTreeMap::new();
        for (watcher, acknowledged) in connected {
            let has_acknowledged = acknowledged >= revision;
            if let Some(id) = watcher.session {
                *sessions_here.entry(id).or_insert(true) &= has_acknowledged;
            }
            if has_acknowledged {
                status.acknowledged += 1;
            } else {
                status.lagging.push(LaggingSession::of(watcher, acknowledged, true));
            }
        }
        for session in absent.refused {
            // A refused subscription receives nothing, even if the other subscriptions of the session have
            // acknowledged.
            if let Some(has_acknowledged) = session.session.and_then(|id| sessions_here.get_mut(&id)) {
                *has_acknowledged = false;
            }
            status.lagging.push(session);
        }
        // A session that has resumed here is represented by its open stream.
        let has_resumed = |session: &LaggingSession| session.session.is_some_and(|id| sessions_here.contains_key(&id));
        let disconnected = absent.disconnected.into_iter();
        status
            .lagging
            .extend(disconnected.filter(|session| !has_resumed(session)));
        let resumed = lagging_elsewhere
            .iter()
            .filter(|id| sessions_here.get(id) == Some(&true));
        status.resumed = resumed.copied().collect();
        status
    }

    /// Adds the sessions of another kind.
    pub(crate) fn merge(mut self, other: Self) -> Self {
        self.lagging.extend(other.lagging);
        self.acknowledged += other.acknowledged;
        self.resumed.extend(other.resumed);
        self.may_be_incomplete |= other.may_be_incomplete;
        self.applied_in = self.applied_in.max(other.applied_in);
        self
    }
}

// === impl DisconnectedSessions ===

impl<S: Eq + Hash> DisconnectedSessions<S> {
    pub(crate) fn new(retention: Duration, sessions_max: usize) -> Self {
        Self {
            sessions: VecDeque::new(),
            refused: BTreeMap::new(),
            retention,
            sessions_max,
            incomplete_until: None,
            unrecorded_until: HashMap::new(),
            cleaned_at: Duration::ZERO,
        }
    }

    /// Records that sessions may have disconnected until now without being recorded.
    pub(crate) fn mark_incomplete(&mut self, now: Duration) {
        self.incomplete_until = Some(now + self.retention);
    }

    /// The same for a session that watched `scope` until `at`.
    fn mark_unrecorded(&mut self, scope: S, at: Duration) {
        let until = if self.unrecorded_until.len() < UNRECORDED_SCOPES_MAX {
            self.unrecorded_until.entry(scope).or_default()
        } else {
            self.incomplete_until.get_or_insert_default()
        };
        *until = (at + self.retention).max(*until);
    }

    pub(crate) fn add(&mut self, session: DisconnectedSession<S>) {
        self.drop_expired(session.at);
        if self.sessions.len() >= self.sessions_max
            && let Some(oldest) = self.sessions.pop_front()
        {
            for (scope, _) in oldest.watched {
                self.mark_unrecorded(scope, oldest.at);
            }
        }
        self.sessions.push_back(session);
    }

    /// Records a refused subscription of an open session, with the last revision that its client has acknowledged.
    pub(crate) fn add_refused(
        &mut self,
        session_number: u64,
        watcher: &Watcher,
        subscription: (S, Revision),
        now: Duration,
    ) {
        let before = self.take_refused(session_number, now);
        let mut refused = before.unwrap_or_else(|| DisconnectedSession {
            watcher: watcher.clone(),
            watched: Vec::new(),
            at: now,
        });
        if refused.watched.len() < SUBSCRIPTIONS_PER_STREAM_MAX {
            refused.watched.push(subscription);
        } else {
            self.drop_expired(now);
            self.mark_unrecorded(subscription.0, now);
        }
        refused.at = now;
        self.refused.insert(session_number, refused);
    }

    /// Removes refused subscriptions with this scope: the session has subscribed to it again.
    pub(crate) fn clear_refused(&mut self, session_number: u64, scope: &S) {
        let Some(refused) = self.refused.get_mut(&session_number) else {
            return;
        };
        if let Some(index) = refused.watched.iter().position(|(watched, _)| watched == scope) {
            refused.watched.swap_remove(index);
        }
    }

    /// Removes and returns the recently refused subscriptions of a session.
    pub(crate) fn take_refused(&mut self, session_number: u64, now: Duration) -> Option<DisconnectedSession<S>> {
        let refused = self.refused.remove(&session_number)?;
        (!refused.is_expired(now, self.retention)).then_some(refused)
    }

    /// Returns the recorded sessions with an affected scope that had not acknowledged the revision.
    pub(crate) fn lagging(&mut self, is_affected: impl Fn(&S) -> bool, revision: Revision, now: Duration) -> Absent {
        self.drop_expired(now);
        let lagging = |session: &DisconnectedSession<S>| session.lagging(&is_affected, revision);
        let refused = self.refused.values().filter(|it| !it.is_expired(now, self.retention));
        Absent {
            disconnected: self.sessions.iter().filter_map(lagging).collect(),
            refused: refused.filter_map(lagging).collect(),
            may_be_incomplete: self.incomplete_until.is_some_and(|until| now <= until)
                || (self.unrecorded_until.iter()).any(|(scope, until)| now <= *until && is_affected(scope)),
        }
    }

    fn drop_expired(&mut self, now: Duration) {
        if now >= self.cleaned_at + CLEANUP_INTERVAL {
            self.cleaned_at = now;
            self.unrecorded_until.retain(|_, until| now <= *until);
        }
        let is_over = |session: &DisconnectedSession<S>| session.is_expired(now, self.retention);
        while self.sessions.front().is_some_and(is_over) {
            self.sessions.pop_front();
        }
    }
}

// === impl DisconnectedSession ===

impl<S> DisconnectedSession<S> {
    fn is_expired(&self, now: Duration, retention: Duration) -> bool {
        now.saturating_sub(self.at) > retention
    }

    /// Returns the session if it watched an affected scope and had not acknowledged the revision.
    fn lagging(&self, is_affected: impl Fn(&S) -> bool, revision: Revision) -> Option<LaggingSession> {
        let watched = self.watched.iter().filter(|(watched, _)| is_affected(watched));
        let acknowledged = watched.map(|(_, acknowledged)| *acknowledged).min()?;
        (acknowledged < revision).then(|| LaggingSession::of(&self.watcher, acknowledged, false))
    }
}

// === impl LaggingSession ===

impl LaggingSession {
    pub(crate) fn of(watcher: &Watcher, acknowledged: Revision, connected: bool) -> Self {
        Self {
            client: watcher.client.clone(),
            session: watcher.session,
            address: watcher.address.clone(),
            acknowledged,
            connected,
            rejection: None,
            former_member: None,
        }
    }
}
