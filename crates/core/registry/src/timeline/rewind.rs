//! Reconstructs earlier default responses of a service, by undoing its events from the current view backwards.

use std::{collections::BTreeMap, ops::ControlFlow};

use quorate_model::{InstanceId, PageRequest, Revision, ServiceKey, time_text::format_utc};
use quorate_timeline::{Category, Coverage, Event, Position, Record, Scan, Selection, Store, Target};

use super::list::preceding;
use crate::Error;

/// A point in the timeline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Moment {
    /// After all events up to this wall-clock time.
    TimeMs(u64),
    /// After this revision.
    Revision(Revision),
}

/// A page of an earlier default response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PastInstances {
    /// The instances, ordered by id.
    pub instances: Vec<(InstanceId, Target)>,
    /// A revision at which the service had them.
    pub revision: Revision,
    /// The last id of the page, if more follow.
    pub next: Option<InstanceId>,
}

/// A service in the current view.
#[derive(Debug)]
pub(super) struct Rewind<'a> {
    pub(super) store: &'a Store,
    pub(super) service: &'a ServiceKey,
    /// The revision of the view, which the store has recorded.
    pub(super) revision: Revision,
    /// A wall-clock time that is not before that of the view.
    pub(super) now_ms: u64,
}

/// The earliest moment since which the timeline is complete.
#[derive(Debug, Clone, Copy)]
pub(super) struct Earliest {
    revision: Revision,
    pub(super) at_ms: u64,
}

// === impl Rewind ===

impl Rewind<'_> {
    /// Returns the instances at `moment`. `targets` are those of the view.
    pub(super) async fn instances(
        &self,
        mut targets: BTreeMap<InstanceId, Target>,
        moment: Moment,
        page: &PageRequest<InstanceId>,
    ) -> Result<PastInstances, Error> {
        if matches!(moment, Moment::TimeMs(at_ms) if at_ms > self.now_ms) {
            let problem = format!("the time is in the future: use one up to {}", format_utc(self.now_ms));
            return Err(Error::OutsideTimeline { problem });
        }
        self.earliest().check(moment)?;
        let mut revision = self.revision;
        let undo = |record: &Record, event: Event| {
            revision = preceding(record.revision);
            let Some(id) = event.id else { return };
            match event.before {
                Some(before) => targets.insert(id, before),
                None => targets.remove(&id),
            };
        };
        self.undo_until(moment, undo).await.check(moment)?;
        let (instances, next) = page.paginate(usize::MAX, targets.into_iter(), |(id, _)| id);
        Ok(PastInstances {
            instances,
            revision: match moment {
                Moment::TimeMs(_) => revision,
                Moment::Revision(requested) => requested,
            },
            next,
        })
    }

    pub(super) fn earliest(&self) -> Earliest {
        let mut earliest = Earliest {
            revision: Revision::ZERO,
            at_ms: 0,
        };
        let coverage = self.store.coverage(&Selection::Service(self.service.clone()));
        earliest.restrict(&coverage, self.revision);
        earliest
    }

    /// Visits the events of instances after `moment`, the newest first. The result accounts for events that turned out
    /// to be unreadable, or were deleted meanwhile.
    pub(super) async fn undo_until(&self, moment: Moment, mut undo: impl FnMut(&Record, Event) + Send) -> Earliest {
        let mut scan = Scan::new(Selection::Service(self.service.clone()));
        (scan.is_backward, scan.range.end) = (true, Position::after(self.revision));
        match moment {
            Moment::TimeMs(at_ms) => scan.since_ms = at_ms.saturating_add(1),
            Moment::Revision(revision) => scan.range.start = Position::after(revision),
        }
        let mut earliest = self.earliest();
        while !scan.range.is_empty() {
            let visit = |_: Position, record: &Record, event: Event| {
                if event.category == Category::Instance {
                    undo(record, event);
                }
                ControlFlow::Continue(())
            };
            let scanned = self.store.scan(&scan, visit).await;
            earliest.restrict(&scanned.coverage, self.revision);
            let Some(rest) = scanned.rest else { break };
            scan.range = rest;
        }
        earliest
    }
}

// === impl Earliest ===

impl Earliest {
    /// Moves past the beginning of the timeline, and past its gaps up to `newest`.
    fn restrict(&mut self, coverage: &Coverage, newest: Revision) {
        let gaps = coverage.gaps.iter().filter(|gap| gap.first <= newest);
        let ends = gaps.map(|gap| (gap.last, gap.until_ms));
        for (revision, at_ms) in ends.chain([(preceding(coverage.first), coverage.since_ms)]) {
            self.revision = self.revision.max(revision.min(newest));
            self.at_ms = self.at_ms.max(at_ms);
        }
    }

    fn check(self, moment: Moment) -> Result<(), Error> {
        let is_covered = match moment {
            Moment::TimeMs(at_ms) => at_ms >= self.at_ms,
            Moment::Revision(revision) => revision >= self.revision,
        };
        if is_covered {
            return Ok(());
        }
        let problem = format!(
            "the timeline of this member begins later, or has a gap since then: the earliest time is {} (revision {})",
            format_utc(self.at_ms),
            self.revision
        );
        Err(Error::OutsideTimeline { problem })
    }
}
