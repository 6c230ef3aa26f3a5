//! Sessions that have not acknowledged a revision, including those that disconnected recently.

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    hash::Hash,
    mem,
    sync::Arc,
    time::Duration,
};

use quorate_model::{Owner, ReadableServices, Revision, SessionId, limits::SUBSCRIPTIONS_PER_STREAM_MAX};

use crate::session::Watcher;

/// The scopes that are remembered without their sessions. Each check of a barrier reads all of them.
const UNRECORDED_SCOPES_MAX: usize = 20_000;

/// The scopes of all recorded sessions: about 100 MiB.
const RECORDED_SCOPES_MAX: usize = 1_000_000;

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
    /// The time since this member restarted, and so lost all records. Absent in its first process.
    pub restarted_ago: Option<Duration>,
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
    /// How long barriers still wait for a disconnected session. Absent while its stream is open.
    pub remaining: Option<Duration>,
    /// The message with which an xDS client has rejected a response.
    pub rejection: Option<String>,
}

/// The subscriptions of a disconnected session, or those that an open session was refused.
#[derive(Debug)]
pub(crate) struct DisconnectedSession<S> {
    pub(crate) watcher: Watcher,
    /// The scopes, each with the last revision that the client had acknowledged.
    pub(crate) watched: Vec<(S, Revision)>,
    /// When barriers stop waiting for it, on the clock of the member.
    pub(crate) until: Duration,
}

/// Sessions that disconnected recently. `S` is a scope, and `R` is everything that a watcher may read.
#[derive(Debug)]
pub(crate) struct DisconnectedSessions<S, R = ReadableServices> {
    /// The oldest first, each with the permissions of its group. Their reference count is the size of the group.
    sessions: VecDeque<(DisconnectedSession<S>, Arc<R>)>,
    /// Refused subscriptions of open sessions, by session number: their clients may still use the state that they have.
    refused: BTreeMap<u64, DisconnectedSession<S>>,
    /// The number of scopes in `sessions`.
    recorded_scopes: usize,
    /// The maximum number of recorded sessions: as many as may be open.
    sessions_max: usize,
    /// Until then, other sessions may have disconnected recently without being recorded here.
    incomplete_until: Option<Duration>,
    /// Groups of watchers with equal permissions: at most one for each token. Beyond a limit, a large group loses its
    /// details, so that a client that keeps reconnecting delays only the writes that it may read.
    groups: HashMap<Arc<R>, Unrecorded<S>>,
    /// The number of scopes in all groups.
    unrecorded_scopes: usize,
    cleaned_at: Duration,
}

/// Until when a group may have disconnected sessions that are not recorded.
#[derive(Debug)]
struct Unrecorded<S> {
    scopes: HashMap<S, Duration>,
    /// For everything that the group may read.
    all: Option<Duration>,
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
                status.lagging.push(LaggingSession::of(watcher, acknowledged, None));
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

impl<S: Eq + Hash, R: Eq + Hash> DisconnectedSessions<S, R> {
    pub(crate) fn new(sessions_max: usize) -> Self {
        Self {
            sessions: VecDeque::new(),
            refused: BTreeMap::new(),
            recorded_scopes: 0,
            sessions_max,
            incomplete_until: None,
            groups: HashMap::new(),
            unrecorded_scopes: 0,
            cleaned_at: Duration::ZERO,
        }
    }

    /// Records that barriers have to wait until this time for sessions that are not recorded.
    pub(crate) fn mark_incomplete(&mut self, until: Duration) {
        self.incomplete_until = Some(until);
    }

    /// The same for a session that watched `scope`.
    fn mark_unrecorded(&mut self, group: &Arc<R>, scope: S, until: Duration) {
        if let Some(unrecorded) = self.groups.get_mut(group) {
            self.unrecorded_scopes += usize::from(!unrecorded.scopes.contains_key(&scope));
            let latest = unrecorded.scopes.entry(scope).or_default();
            *latest = until.max(*latest);
        }
        if self.unrecorded_scopes > UNRECORDED_SCOPES_MAX
            && let Some(largest) = self.groups.values_mut().max_by_key(|it| it.scopes.len())
        {
            self.unrecorded_scopes -= largest.scopes.len();
            largest.all = mem::take(&mut largest.scopes).into_values().chain(largest.all).max();
        }
    }

    fn group_of(&mut self, readable: R) -> Arc<R> {
        let entry = self.groups.entry(Arc::new(readable));
        let group = Arc::clone(entry.key());
        entry.or_insert_with(|| Unrecorded {
            scopes: HashMap::new(),
            all: None,
        });
        group
    }

    pub(crate) fn add(&mut self, session: DisconnectedSession<S>, readable: R, now: Duration) {
        self.drop_expired(now);
        let group = self.group_of(readable);
        self.recorded_scopes += session.watched.len();
        self.sessions.push_back((session, group));
        while self.sessions.len() > self.sessions_max || self.recorded_scopes > RECORDED_SCOPES_MAX {
            let average = self.sessions.len().div_ceil(self.groups.len());
            // The map has one more reference.
            let index = self.sessions.iter().position(|(_, it)| Arc::strong_count(it) > average);
            let Some((oldest, group)) = index.and_then(|index| self.sessions.remove(index)) else {
                return;
            };
            self.recorded_scopes -= oldest.watched.len();
            for (scope, _) in oldest.watched {
                self.mark_unrecorded(&group, scope, oldest.until);
            }
        }
    }

    /// Records a refused subscription of an open session, with the last revision that its client has acknowledged.
    pub(crate) fn add_refused(
        &mut self,
        session_number: u64,
        (watcher, readable): (&Watcher, R),
        subscription: (S, Revision),
        (now, until): (Duration, Duration),
    ) {
        let before = self.take_refused(session_number, now);
        let mut refused = before.unwrap_or_else(|| DisconnectedSession {
            watcher: watcher.clone(),
            watched: Vec::new(),
            until,
        });
        if refused.watched.len() < SUBSCRIPTIONS_PER_STREAM_MAX {
            refused.watched.push(subscription);
        } else {
            self.drop_expired(now);
            let group = self.group_of(readable);
            self.mark_unrecorded(&group, subscription.0, until);
        }
        refused.until = until;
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
        (now <= refused.until).then_some(refused)
    }

    /// Returns the recorded sessions with an affected scope that had not acknowledged the revision.
    pub(crate) fn lagging(
        &mut self,
        is_affected: impl Fn(&S) -> bool,
        may_read: impl Fn(&R) -> bool,
        revision: Revision,
        now: Duration,
    ) -> Absent {
        self.drop_expired(now);
        let lagging = |session: &DisconnectedSession<S>| session.lagging(&is_affected, revision, now);
        Absent {
            disconnected: self.sessions.iter().filter_map(|(it, _)| lagging(it)).collect(),
            refused: self.refused.values().filter_map(lagging).collect(),
            may_be_incomplete: self.incomplete_until.is_some_and(|until| now <= until)
                || self.groups.iter().any(|(readable, unrecorded)| {
                    (unrecorded.all.is_some_and(|until| now <= until) && may_read(readable.as_ref()))
                        || (unrecorded.scopes.iter()).any(|(scope, until)| now <= *until && is_affected(scope))
                }),
        }
    }

    fn drop_expired(&mut self, now: Duration) {
        if now >= self.cleaned_at + CLEANUP_INTERVAL {
            self.cleaned_at = now;
            self.sessions.retain(|(session, _)| now <= session.until);
            self.recorded_scopes = self.sessions.iter().map(|(session, _)| session.watched.len()).sum();
            self.groups.retain(|group, unrecorded| {
                unrecorded.scopes.retain(|_, until| now <= *until);
                Arc::strong_count(group) > 1 || !unrecorded.scopes.is_empty() || unrecorded.all >= Some(now)
            });
            self.unrecorded_scopes = self.groups.values().map(|it| it.scopes.len()).sum();
        }
    }
}

// === impl DisconnectedSession ===

impl<S> DisconnectedSession<S> {
    /// Returns the session if it watched an affected scope and had not acknowledged the revision.
    fn lagging(&self, is_affected: impl Fn(&S) -> bool, revision: Revision, now: Duration) -> Option<LaggingSession> {
        let remaining = self.until.checked_sub(now)?;
        let watched = self.watched.iter().filter(|(watched, _)| is_affected(watched));
        let acknowledged = watched.map(|(_, acknowledged)| *acknowledged).min()?;
        (acknowledged < revision).then(|| LaggingSession::of(&self.watcher, acknowledged, Some(remaining)))
    }
}

// === impl LaggingSession ===

impl LaggingSession {
    /// Whether its stream is still open.
    pub fn is_connected(&self) -> bool {
        self.remaining.is_none()
    }

    pub(crate) fn of(watcher: &Watcher, acknowledged: Revision, remaining: Option<Duration>) -> Self {
        Self {
            client: watcher.client.clone(),
            session: watcher.session,
            address: watcher.address.clone(),
            acknowledged,
            remaining,
            rejection: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flood_of_scopes_affects_only_the_writes_that_its_watcher_may_read() {
        let mut sessions = DisconnectedSessions::<(char, usize), char>::new(4);
        let flood = (0..2 * UNRECORDED_SCOPES_MAX).map(|number| ('a', number));
        for scope in std::iter::once(('b', 0)).chain(flood) {
            let session = DisconnectedSession {
                watcher: Watcher {
                    client: None,
                    session: None,
                    address: String::new(),
                },
                watched: vec![(scope, Revision::ZERO)],
                until: CLEANUP_INTERVAL,
            };
            sessions.add(session, scope.0, Duration::ZERO);
        }
        let mut status = |team: char, now: Duration| {
            let absent = sessions.lagging(|it| *it == (team, 0), |it| *it == team, Revision::new(1), now);
            (absent.disconnected.len(), absent.may_be_incomplete)
        };
        assert_eq!(status('a', Duration::ZERO), (0, true));
        assert_eq!(status('b', Duration::ZERO), (1, false));
        assert_eq!(status('a', 2 * CLEANUP_INTERVAL), (0, false));
    }
}
