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
    /// Absent while all its fields have their initial values: there may be a million leases.
    extras: Option<Box<Extras>>,
    /// Absent if nothing is known.
    creator: Option<Arc<Creator>>,
    pub(super) instances: AttachedInstances,
}

/// The parts of a lease that most leases do not need.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Extras {
    window: OutcomeWindow,
    secret_hash: Option<Incarnation>,
    lapsed: Option<Box<LapseState>>,
    strict: Option<Arc<StrictLease>>,
    is_unguarded: bool,
    is_abandoned: bool,
}

/// The caller that created a lease. Its leases share one allocation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Creator {
    grantor: Option<Grantor>,
    token: Option<TokenId>,
    team: Option<Team>,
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
            extras: (window != OutcomeWindow::unused(granted)).then(|| Box::new(Extras::new(window))),
            creator: None,
            instances: AttachedInstances::default(),
        }
    }

    #[must_use]
    pub(crate) fn with_grantor(self, grantor: Option<Grantor>) -> Self {
        self.with_creator(|creator| creator.grantor = grantor)
    }

    #[must_use]
    pub(crate) fn with_token(self, token: Option<TokenId>) -> Self {
        self.with_creator(|creator| creator.token = token)
    }

    #[must_use]
    pub(crate) fn with_team(self, team: Option<Team>) -> Self {
        self.with_creator(|creator| creator.team = team)
    }

    fn with_creator(mut self, change: impl FnOnce(&mut Creator)) -> Self {
        let mut creator = self.creator.take().map_or_default(Arc::unwrap_or_clone);
        change(&mut creator);
        self.creator = (creator != Creator::default()).then(|| Arc::new(creator));
        self
    }

    /// Shares the memory of equal parts with another lease of the same token. The value does not change.
    #[must_use]
    pub(super) fn sharing_with(mut self, other: &Self) -> Self {
        if self.creator == other.creator {
            self.creator.clone_from(&other.creator);
        } else if self.team() == other.team() {
            return self.with_team(other.team().cloned());
        }
        self
    }

    #[must_use]
    pub(crate) fn with_unguarded(mut self, is_unguarded: bool) -> Self {
        if is_unguarded != self.is_unguarded() {
            self.change_extras(|extras| extras.is_unguarded = is_unguarded);
        }
        self
    }

    #[must_use]
    pub(crate) fn with_abandoned(mut self, is_abandoned: bool) -> Self {
        self.set_abandoned(is_abandoned);
        self
    }

    pub(super) fn set_abandoned(&mut self, is_abandoned: bool) {
        self.change_extras(|extras| extras.is_abandoned = is_abandoned);
    }

    #[must_use]
    pub(crate) fn with_strict(mut self, strict: StrictLease) -> Self {
        self.extras_mut().strict = Some(Arc::new(strict));
        self
    }

    pub(super) fn strict_mut(&mut self) -> Option<&mut StrictLease> {
        self.extras.as_mut()?.strict.as_mut().map(Arc::make_mut)
    }

    /// Sets the revision of the last grant, lapse or revival, and the lapse.
    #[must_use]
    pub(crate) fn with_lapse(mut self, changed: Revision, lapsed: Option<LapseState>) -> Self {
        self.changed = changed;
        self.change_extras(|extras| extras.lapsed = lapsed.map(Box::new));
        self
    }

    /// Marks the lease as lapsed or live from the revision `at` on. Returns the previous lapse.
    pub(super) fn set_lapse(&mut self, at: Revision, lapsed: Option<LapseState>) -> Option<LapseState> {
        let before = self.lapsed().copied();
        self.changed = at;
        self.change_extras(|extras| {
            extras.is_abandoned &= lapsed.is_some();
            extras.lapsed = lapsed.map(Box::new);
        });
        before
    }

    pub(super) fn lapsed_mut(&mut self) -> Option<&mut LapseState> {
        self.extras.as_mut()?.lapsed.as_deref_mut()
    }

    /// Frees extras that are no longer needed, so that the lease equals its copy from a snapshot.
    fn change_extras(&mut self, change: impl FnOnce(&mut Extras)) {
        change(self.extras_mut());
        let initial = Extras::new(OutcomeWindow::unused(lease_revision(self.lease.id)));
        self.extras.take_if(|extras| **extras == initial);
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
        !self.is_abandoned() && !self.is_unguarded() && self.strict().is_none() && self.secret_hash() == secret_hash
    }

    /// The revision at which it was last granted, lapsed or revived.
    pub fn changed_at(&self) -> Revision {
        self.changed
    }

    /// The lapse, if the lease has lapsed.
    pub fn lapsed(&self) -> Option<&LapseState> {
        self.extras.as_ref()?.lapsed.as_deref()
    }

    /// Number of attached instances.
    pub fn instance_count(&self) -> usize {
        self.instances.len()
    }

    /// Whether guards ignore the instances of the lease: they neither count them, nor keep them after a lapse.
    pub fn is_unguarded(&self) -> bool {
        self.extras.as_ref().is_some_and(|extras| extras.is_unguarded)
    }

    /// Whether a denied holder has reported its stop since the last grant or revival. No guard covers the lapse then.
    pub(crate) fn is_abandoned(&self) -> bool {
        self.extras.as_ref().is_some_and(|extras| extras.is_abandoned)
    }

    /// Whether such a report would change the lease.
    pub(crate) fn can_be_abandoned(&self) -> bool {
        !self.is_abandoned() && !self.is_unguarded() && self.strict().is_none() && self.instance_count() > 0
    }

    /// Whether the cluster has created the lease for copies. No other lease is unguarded and ends with its instances.
    pub fn holds_copies(&self) -> bool {
        self.is_unguarded() && self.lease.kind == LeaseKind::Own
    }

    /// The properties of a strict lease.
    pub fn strict(&self) -> Option<&StrictLease> {
        self.extras.as_ref()?.strict.as_deref()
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
        let lock_delay = self.strict().map_or_default(|strict| strict.lock_delay);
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
    /// feature level 3, or by a caller without a `register` rule while
    /// access was open. The lease of a single registration needs none, because it ends with its last instance.
    pub fn grantor(&self) -> Option<&Grantor> {
        self.creator.as_ref()?.grantor.as_ref()
    }

    /// The token that created the lease, and towards which it counts. It may have been revoked.
    pub fn token(&self) -> Option<TokenId> {
        self.creator.as_ref()?.token
    }

    /// The team of that token.
    pub(crate) fn team(&self) -> Option<&Team> {
        self.creator.as_ref()?.team.as_ref()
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
            lapsed: None,
            strict: None,
            is_unguarded: false,
            is_abandoned: false,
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

#[cfg(test)]
mod tests {
    use quorate_model::Instance;

    use super::*;

    /// The next size classes of mimalloc are 32 bytes larger.
    #[test]
    fn lease_and_instance_stay_in_their_size_classes() {
        let counters = 2 * size_of::<usize>();
        for (size, class) in [(size_of::<LeaseRecord>(), 128), (size_of::<Instance>(), 224)] {
            assert!(counters + size <= class, "{size} bytes in an Arc exceed {class}");
        }
    }
}
