//! Reconstructs earlier default responses of a service, by undoing its events from the current view backwards.

use std::{collections::BTreeMap, ops::ControlFlow};

use quorate_model::{InstanceId, PageRequest, Revision, ServiceKey, time_text::format_utc};
use quorate_state::applied_entry::CLOCK_SKEW_MS_MAX;
use quorate_timeline::{Category, Coverage, Event, Kind, Position, Record, Scan, Selection, Store, Target};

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
    /// The current wall-clock time.
    pub(super) now_ms: u64,
    /// The view has all changes up to this time. Earlier than `now_ms` without a quorum.
    pub(super) known_ms: u64,
}

/// The earliest moment since which the timeline is complete.
#[derive(Debug, Clone, Copy)]
pub(super) struct Earliest {
    revision: Revision,
    pub(super) at_ms: u64,
    /// The last step of the time. Earlier times cannot be compared with later ones.
    step: Position,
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
        if matches!(moment, Moment::TimeMs(at_ms) if at_ms > self.known_ms) {
            let problem = format!("the timeline of this member ends at {}", format_utc(self.known_ms));
            return Err(Error::NoQuorum { problem });
        }
        let earliest = match moment {
            Moment::TimeMs(_) => self.earliest_time().await,
            Moment::Revision(_) => self.earliest(),
        };
        earliest.check(moment)?;
        if let Moment::TimeMs(at_ms) = moment {
            self.check_delays(at_ms, earliest).await?;
        }
        let mut revision = self.revision;
        let undo = |record: &Record, event: Event| {
            revision = preceding(record.revision);
            let Some(id) = event.id else { return };
            match event.before {
                Some(before) => targets.insert(id, before),
                None => targets.remove(&id),
            };
        };
        self.undo_until(moment, earliest, undo).await.check(moment)?;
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

    /// Refuses a time at which an earlier change of the service may have been waiting for a quorum.
    async fn check_delays(&self, at_ms: u64, earliest: Earliest) -> Result<(), Error> {
        let mut scan = Scan::new(Selection::Clock);
        scan.range = earliest.step..Position::after(self.revision);
        scan.since_ms = at_ms.saturating_add(1);
        scan.budget_bytes = usize::MAX;
        let mut from_ms = at_ms;
        let mut until_ms = None;
        let visit = |_: Position, record: &Record, event: Event| {
            let start_ms = event.id.and_then(|id| id.as_str().parse::<u64>().ok());
            if let Some(start_ms) = start_ms.filter(|ms| event.kind == Kind::Delayed && *ms <= at_ms) {
                from_ms = from_ms.min(start_ms);
                until_ms = Some(record.at_ms);
            }
            ControlFlow::Continue(())
        };
        self.store.scan(&scan, visit).await;
        let Some(until_ms) = until_ms else { return Ok(()) };
        scan.selection = Selection::OnlyService(self.service.clone());
        scan.since_ms = from_ms;
        scan.until_ms = at_ms;
        let mut has_change = false;
        let visit = |_: Position, _: &Record, event: Event| {
            has_change |= event.category == Category::Instance;
            if has_change {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        };
        let gaps = self.store.scan(&scan, visit).await.coverage.gaps;
        if !has_change && earliest.at_ms <= from_ms && gaps.iter().all(|gap| gap.until_ms < from_ms) {
            return Ok(());
        }
        let problem = format!(
            "changes waited for a quorum at that time: use one before {} or from {} on, or a revision",
            format_utc(from_ms),
            format_utc(until_ms)
        );
        Err(Error::OutsideTimeline { problem })
    }

    fn earliest(&self) -> Earliest {
        let mut earliest = Earliest {
            revision: Revision::ZERO,
            at_ms: 0,
            step: Position::MIN,
        };
        let coverage = self.store.coverage(&Selection::OnlyService(self.service.clone()));
        earliest.restrict(&coverage, self.revision);
        earliest
    }

    /// The earliest moment since which the timeline is complete, and its times are unambiguous.
    pub(super) async fn earliest_time(&self) -> Earliest {
        let mut earliest = self.earliest();
        let mut scan = Scan::new(Selection::Clock);
        scan.range.end = Position::after(self.revision);
        scan.budget_bytes = usize::MAX;
        // The last step, and the latest time that has passed twice.
        let mut last = (Position::MIN, 0);
        let mut repeated = None::<(u64, Position)>;
        let visit = |position: Position, record: &Record, event: Event| {
            if event.kind == Kind::Delayed {
                return ControlFlow::Continue(());
            }
            last = (position, record.at_ms);
            let from_ms = event.id.and_then(|id| id.as_str().parse::<u64>().ok());
            repeated = repeated.max(from_ms.filter(|ms| *ms <= self.now_ms).map(|ms| (ms, position)));
            ControlFlow::Continue(())
        };
        let gaps = self.store.scan(&scan, visit).await.coverage.gaps;
        earliest.restrict(
            &Coverage {
                gaps,
                ..Coverage::default()
            },
            self.revision,
        );
        (earliest.step, earliest.at_ms) = (last.0, earliest.at_ms.max(last.1));
        // The clock after the step may have been the wrong one, until an event shows that it has caught up.
        if let Some((mut at_ms, position)) = repeated {
            scan.selection = Selection::All;
            scan.since_ms = at_ms;
            scan.until_ms = self.now_ms;
            scan.range.start = position;
            let visit = |_: Position, record: &Record, _: Event| {
                at_ms = record.at_ms;
                ControlFlow::Break(())
            };
            self.store.scan(&scan, visit).await;
            earliest.at_ms = earliest.at_ms.max(at_ms);
        }
        earliest
    }

    /// Visits the events of instances after `moment`, the newest first. The result accounts for events that turned out
    /// to be unreadable, have no reliable time, or were deleted meanwhile.
    pub(super) async fn undo_until(
        &self,
        moment: Moment,
        mut earliest: Earliest,
        mut undo: impl FnMut(&Record, Event) + Send,
    ) -> Earliest {
        let mut scan = Scan::new(Selection::OnlyService(self.service.clone()));
        scan.is_backward = true;
        scan.range.end = Position::after(self.revision);
        match moment {
            Moment::TimeMs(at_ms) => {
                scan.since_ms = at_ms.saturating_add(1);
                scan.range.start = earliest.step.max(Position::after(earliest.revision));
            }
            Moment::Revision(revision) => scan.range.start = Position::after(revision),
        }
        while !scan.range.is_empty() {
            let visit = |_: Position, record: &Record, event: Event| {
                if event.category == Category::Instance {
                    // Such a change may have happened at any time before its recorded one.
                    if record.is_local_time || record.at_ms.saturating_sub(self.now_ms) > CLOCK_SKEW_MS_MAX {
                        earliest.at_ms = earliest.at_ms.max(record.at_ms);
                    }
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
            "the timeline of this member begins later, or has a gap or unreliable times since then: \
             the earliest time is {} (revision {})",
            format_utc(self.at_ms),
            self.revision
        );
        Err(Error::OutsideTimeline { problem })
    }
}
