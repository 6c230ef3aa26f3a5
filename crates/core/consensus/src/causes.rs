//! The causes of new leaders and of membership changes, until the leader writes them into their entries.

use parking_lot::{Mutex, MutexGuard};
use quorate_model::FeatureLevel;
use quorate_state::applied_entry::{Author, ExchangeCause, LeaderCause};

/// The cause of an entry without a command.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Cause {
    /// Absent for a membership change.
    pub(crate) leader: Option<LeaderCause>,
    /// Present if the leader exchanges a voter for a spare.
    pub(crate) exchange: Option<ExchangeCause>,
    pub(crate) author: Author,
}

/// The causes that this member knows.
#[derive(Debug, Default)]
pub(crate) struct Causes(Mutex<PendingCauses>);

#[derive(Debug, Default)]
struct PendingCauses {
    /// The cause of the change that this leader is making.
    change: Cause,
    /// The last term whose end has a known cause.
    end: Option<(u64, Cause)>,
}

/// Names an operator as the author of membership changes and transfers of leadership, until it is dropped.
#[derive(Debug)]
#[must_use = "dropping it ends the attribution"]
pub struct Attribution<'a>(&'a Causes);

// === impl Cause ===

impl Cause {
    /// The part that the log of a feature level can contain.
    pub(crate) fn at_level(mut self, level: FeatureLevel) -> Self {
        if level < FeatureLevel::DISK_CAUSES {
            self.leader.take_if(|cause| *cause == LeaderCause::LowDisk);
            self.exchange.take_if(|cause| *cause == ExchangeCause::LowDisk);
        }
        self
    }
}

impl From<LeaderCause> for Cause {
    fn from(cause: LeaderCause) -> Self {
        Self {
            leader: Some(cause),
            ..Self::default()
        }
    }
}

impl From<Author> for Cause {
    fn from(author: Author) -> Self {
        Self {
            author,
            ..Self::default()
        }
    }
}

impl From<ExchangeCause> for Cause {
    fn from(cause: ExchangeCause) -> Self {
        Self {
            exchange: Some(cause),
            ..Self::default()
        }
    }
}

// === impl Causes ===

impl Causes {
    pub(crate) fn attribute_to(&self, cause: impl Into<Cause>) -> Attribution<'_> {
        self.lock().change = cause.into();
        Attribution(self)
    }

    pub(crate) fn of_change(&self) -> Cause {
        self.lock().change.clone()
    }

    /// Records why the leadership of `term` ends. The end of a process does not hide its earlier hand-over.
    pub(crate) fn note_end(&self, term: u64, cause: Cause) {
        let is_hand_over = cause.leader != Some(LeaderCause::ProcessEnded);
        let end = &mut self.lock().end;
        if end
            .as_ref()
            .is_none_or(|(known, _)| *known < term || (*known == term && is_hand_over))
        {
            *end = Some((term, cause));
        }
    }

    /// Why the leadership of `term`, or a later one, has ended.
    pub(crate) fn end_of(&self, term: u64) -> Option<Cause> {
        let (known, cause) = self.lock().end.clone()?;
        (known >= term).then_some(cause)
    }

    fn lock(&self) -> MutexGuard<'_, PendingCauses> {
        self.0.lock()
    }
}

// === impl Attribution ===

impl Drop for Attribution<'_> {
    fn drop(&mut self) {
        self.0.lock().change = Cause::default();
    }
}
