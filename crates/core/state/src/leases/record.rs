//! A lease with its state.

use std::{num::NonZeroU32, sync::Arc};

use quorate_model::{
    Incarnation, Lapse, Lease, LeaseKind, LogTime, Revision, Sequence, TokenId,
    keys::{ConsulSessionId, limits::LOCK_TTL_MS_MAX},
};

use super::{Grantor, StrictLease, Team, attached::AttachedInstances};
use crate::{ConsulSession, keys::break_delay_ms, lease_revision};

/// A lease with its lapse, its outcome window and its instances.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaseRecord {
    lease: Lease,
    changed: Revision,
    /// Boxed: there may be a million leases, and few of them have lapsed.
    lapsed: Option<Box<LapseState>>,
    /// Boxed as well. Absent until an outcome is retained, the window moves, or a hash is stored.
    extras: Option<Box<Extras>>,
    grantor: Option<Grantor>,
    token: Option<TokenId>,
    team: Option<Team>,
    is_unguarded: bool,
    pub(super) is_abandoned: bool,
    pub(super) strict: Option<Arc<StrictLease>>,
    pub(super) instances: AttachedInstances,
}

/// The parts of a lease that most leases do not need.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Extras {
    window: OutcomeWindow,
    secret_hash: Option<Incarnation>,
}

/// The sequences for which writes are accepted and outcomes are retained.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct OutcomeWindow {
    /// The lowest accepted sequence.
    pub(super) start: Sequence,
    /// Revision at which an outcome was last retained.
    pub(super) last_used: Revision,
    /// Number of retained outcomes.
    pub(super) outcome_count: usize,
}

/// State of a lapsed lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LapseState {
    /// When it lapsed.
    pub lapse: Lapse,
    /// When it expires, unless a guard postpones that.
    pub expires_at: LogTime,
}

// === impl LeaseRecord ===

impl LeaseRecord {
    /// Creates a lease without retained outcomes.
    pub(crate) fn new(lease: Lease, window_start: Sequence, last_used: Revision) -> Self {
        let granted = lease_revision(lease.id);
        let window = OutcomeWindow {
            start: window_start,
            last_used,
            outcome_count: 0,
        };
        Self {
            changed: granted,
            lease,
            lapsed: None,
            extras: (window != OutcomeWindow::unused(granted)).then(|| Box::new(Extras::new(window))),
            grantor: None,
            token: None,
            team: None,
            is_unguarded: false,
            is_abandoned: false,
            strict: None,
            instances: AttachedInstances::default(),
        }
    }

    #[must_use]
    pub(crate) fn with_grantor(self, grantor: Option<Grantor>) -> Self {
        Self { grantor, ..self }
    }

    #[must_use]
    pub(crate) fn with_token(self, token: Option<TokenId>) -> Self {
        Self { token, ..self }
    }

    #[must_use]
    pub(crate) fn with_team(self, team: Option<Team>) -> Self {
        Self { team, ..self }
    }

    #[must_use]
    pub(crate) fn with_unguarded(self, is_unguarded: bool) -> Self {
        Self { is_unguarded, ..self }
    }

    #[must_use]
    pub(crate) fn with_abandoned(self, is_abandoned: bool) -> Self {
        Self { is_abandoned, ..self }
    }

    #[must_use]
    pub(crate) fn with_strict(self, strict: StrictLease) -> Self {
        let strict = Some(Arc::new(strict));
        Self { strict, ..self }
    }

    /// Sets the revision of the last grant, lapse or revival, and the lapse.
    #[must_use]
    pub(crate) fn with_lapse(self, changed: Revision, lapsed: Option<LapseState>) -> Self {
        Self {
            changed,
            lapsed: lapsed.map(Box::new),
            ..self
        }
    }

    /// Marks the lease as lapsed or live from the revision `at` on. Returns the previous lapse.
    pub(super) fn set_lapse(&mut self, at: Revision, lapsed: Option<LapseState>) -> Option<LapseState> {
        self.changed = at;
        self.is_abandoned &= lapsed.is_some();
        std::mem::replace(&mut self.lapsed, lapsed.map(Box::new)).map(|before| *before)
    }

    pub(super) fn lapsed_mut(&mut self) -> Option<&mut LapseState> {
        self.lapsed.as_deref_mut()
    }

    fn window(&self) -> OutcomeWindow {
        let unused = || OutcomeWindow::unused(lease_revision(self.lease.id));
        self.extras.as_ref().map_or_else(unused, |extras| extras.window)
    }

    /// Allocates the window if it is not stored yet.
    pub(super) fn window_mut(&mut self) -> &mut OutcomeWindow {
        &mut self.extras_mut().window
    }

    fn extras_mut(&mut self) -> &mut Extras {
        let window = self.window();
        self.extras.get_or_insert_with(|| Box::new(Extras::new(window)))
    }

    /// The hash of a secret that can report the denial of the holder. No response may contain it.
    pub(crate) fn secret_hash(&self) -> Option<Incarnation> {
        self.extras.as_ref()?.secret_hash
    }

    /// Returns the previous hash.
    pub(crate) fn replace_secret_hash(&mut self, hash: Incarnation) -> Option<Incarnation> {
        self.extras_mut().secret_hash.replace(hash)
    }

    /// Whether the repeated grant of an ordinary lease with this hash would succeed without a change.
    pub fn is_granted_with(&self, secret_hash: Option<Incarnation>) -> bool {
        !self.is_abandoned && !self.is_unguarded && self.strict.is_none() && self.secret_hash() == secret_hash
    }

    /// The revision at which it was last granted, lapsed or revived.
    pub fn changed_at(&self) -> Revision {
        self.changed
    }

    /// The lapse, if the lease has lapsed.
    pub fn lapsed(&self) -> Option<&LapseState> {
        self.lapsed.as_deref()
    }

    /// Number of attached instances.
    pub fn instance_count(&self) -> usize {
        self.instances.len()
    }

    /// Whether guards ignore the instances of the lease: they neither count them, nor keep them after a lapse.
    pub fn is_unguarded(&self) -> bool {
        self.is_unguarded
    }

    /// Whether a denied holder has reported its stop since the last grant or revival. No guard covers the lapse then.
    pub(crate) fn is_abandoned(&self) -> bool {
        self.is_abandoned
    }

    /// Whether such a report would change the lease.
    pub(crate) fn can_be_abandoned(&self) -> bool {
        !self.is_abandoned && !self.is_unguarded && self.strict.is_none() && self.instance_count() > 0
    }

    /// Whether the cluster has created the lease for copies. No other lease is unguarded and ends with its instances.
    pub fn holds_copies(&self) -> bool {
        self.is_unguarded && self.lease.kind == LeaseKind::Own
    }

    /// The properties of a strict lease.
    pub fn strict(&self) -> Option<&StrictLease> {
        self.strict.as_deref()
    }

    /// The properties of a session of the Consul API.
    pub fn session(&self) -> Option<&ConsulSession> {
        self.strict()?.session.as_deref()
    }

    /// The id of such a session.
    pub fn session_id(&self) -> Option<ConsulSessionId> {
        (self.session()).map(|_| ConsulSessionId::new(self.lease.incarnation.get(), self.lease.id))
    }

    /// The milliseconds for which a renewal keeps the lease alive: its TTL, unless it is a session. None if it never
    /// lapses.
    pub fn lapses_after_ms(&self) -> Option<NonZeroU32> {
        let own = Some(self.lease.ttl.as_ms());
        NonZeroU32::new(
            self.session()
                .map_or(own, ConsulSession::lifetime_ms)?
                .try_into()
                .ok()?,
        )
    }

    /// How long a key is delayed that is taken from this strict lease. Only a session can exceed the longest TTL of locks.
    pub(crate) fn break_delay_ms(&self) -> u64 {
        let ttl_ms = self.lapses_after_ms().map_or(0, |ms| ms.get().into());
        let lock_delay = self.strict().map(|strict| strict.lock_delay).unwrap_or_default();
        break_delay_ms(LOCK_TTL_MS_MAX.min(ttl_ms), lock_delay)
    }

    /// Number of held keys.
    pub fn key_count(&self) -> usize {
        self.strict().map_or(0, |strict| strict.keys.len())
    }

    /// The lease, as it was granted.
    pub fn lease(&self) -> &Lease {
        &self.lease
    }

    /// The record of the caller that granted the lease. Absent if it was granted below
    /// [`FeatureLevel::SENDERS`](quorate_model::FeatureLevel::SENDERS), or by a caller without a `register` rule while
    /// access was open. The lease of a single registration needs none, because it ends with its last instance.
    pub fn grantor(&self) -> Option<&Grantor> {
        self.grantor.as_ref()
    }

    /// The token that created the lease, and towards which it counts. It may have been revoked.
    pub fn token(&self) -> Option<TokenId> {
        self.token
    }

    /// The team of that token.
    pub(crate) fn team(&self) -> Option<&Team> {
        self.team.as_ref()
    }

    /// The lowest sequence that is still accepted.
    pub fn window_start(&self) -> Sequence {
        self.window().start
    }

    /// The revision at which an outcome was last retained, or else of the grant.
    pub fn last_used(&self) -> Revision {
        self.window().last_used
    }

    /// Number of retained outcomes.
    pub fn retained_outcome_count(&self) -> usize {
        self.window().outcome_count
    }
}

// === impl Extras ===

impl Extras {
    fn new(window: OutcomeWindow) -> Self {
        Self {
            window,
            secret_hash: None,
        }
    }
}

// === impl OutcomeWindow ===

impl OutcomeWindow {
    /// The window of a lease that was granted at `granted` and has no retained outcome yet.
    fn unused(granted: Revision) -> Self {
        Self {
            start: Sequence::FIRST,
            last_used: granted,
            outcome_count: 0,
        }
    }
}
