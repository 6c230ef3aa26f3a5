//! Lists a page of events.

use std::ops::{ControlFlow, RangeInclusive};

use quorate_model::{PageRequest, Revision};
use quorate_timeline::{Category, Event, EventAddress, Gap, Position, Record, Scan, Selection, Store, Subject};

use super::{
    EventCursor, ListedEvent,
    page::PageBuilder,
    viewer::{Viewer, Visibility},
};
use crate::{access::Grants, deadline::Deadline};

/// The bytes that a scan reads before it checks its time.
const STEP_BYTES: usize = 4 << 20;

/// A request for events.
#[derive(Debug, Clone)]
pub struct EventQuery {
    /// The service or the namespace.
    pub selection: Selection,
    /// The revisions, which also determine the order of the pages.
    pub range: EventRange,
    /// The wall-clock times.
    pub times_ms: RangeInclusive<u64>,
    /// Categories, kinds or pairs such as `key/added`, of which an event needs one; empty for all events.
    pub kinds: Vec<String>,
    /// An address that an event needs. Without a port, it matches all ports.
    pub address: Option<EventAddress>,
    /// Whether large revisions are summarized.
    pub is_grouped: bool,
    /// The page.
    pub page: PageRequest<EventCursor>,
}

/// The revisions of a list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventRange {
    /// All, the newest page first.
    Newest,
    /// Those after this one, the oldest page first.
    After(Revision),
    /// One.
    Only(Revision),
}

/// A page of events.
#[derive(Debug, Clone)]
pub struct EventPage {
    /// The events, the oldest first.
    pub events: Vec<ListedEvent>,
    /// The gaps within the page, the oldest first.
    pub gaps: Vec<Gap>,
    /// The beginning of the next page.
    pub next: Option<EventCursor>,
    /// The revision with which the timeline begins.
    pub first: Revision,
    /// The wall-clock time at which it begins.
    pub since_ms: u64,
    /// Whether there were earlier events.
    pub has_dropped: bool,
    /// The revision after which a follower continues.
    pub last: Revision,
}

impl EventQuery {
    /// The gap after `newest` on a member that knows the changes only up to `known_ms`, if this page would list them.
    pub(super) fn final_gap(&self, newest: Revision, known_ms: u64, now_ms: u64) -> Option<Gap> {
        let is_open = self.is_backward() && self.page.after.is_none();
        (is_open && known_ms < now_ms.min(*self.times_ms.end())).then(|| Gap {
            first: following(newest),
            last: following(newest),
            from_ms: known_ms,
            until_ms: now_ms,
        })
    }

    pub(super) fn is_backward(&self) -> bool {
        self.range == EventRange::Newest
    }

    /// The newest revision that the request refers to. It may come from a member that is ahead of this one.
    pub(super) fn known_revision(&self) -> Option<Revision> {
        let named = match self.range {
            EventRange::Newest => None,
            EventRange::After(revision) | EventRange::Only(revision) => Some(revision),
        };
        named.max(self.page.after.map(|cursor| cursor.revision))
    }

    /// The first and the last revision of this page and all later ones.
    fn revisions(&self, newest: Revision) -> (Revision, Revision) {
        let cursor = self.page.after.map(|cursor| cursor.revision);
        match self.range {
            EventRange::Newest => (Revision::ZERO, cursor.unwrap_or(newest)),
            EventRange::After(revision) => (cursor.unwrap_or(following(revision)), newest),
            EventRange::Only(revision) => (revision, revision),
        }
    }

    fn matches(&self, event: &Event) -> bool {
        // The guard of a zone has no rule here, and an event of its own for each affected service.
        let is_in_scope = !matches!(self.selection, Selection::Service(_))
            || (event.subject != Subject::Cluster && event.category != Category::Key)
            || (event.category == Category::Guard && event.rule.is_some());
        let words = [event.category.as_str(), event.kind.as_str()];
        let has_address = |wanted: &EventAddress| {
            let mut addresses = event.all_addresses();
            addresses.any(|it| it.address == wanted.address && (wanted.port.is_none() || it.port == wanted.port))
        };
        is_in_scope
            && (self.kinds.is_empty()
                || self
                    .kinds
                    .iter()
                    .any(|it| it.split('/').all(|word| words.contains(&word))))
            && self.address.as_ref().is_none_or(has_address)
    }

    /// Whether a record is known to be within the period. If not, extends the gap that stands for such records.
    fn is_dated(&self, record: &Record, undated: &mut Option<Gap>) -> bool {
        if !record.is_replayed || *self.times_ms.start() == 0 {
            return true;
        }
        let revision = record.revision;
        let gap = undated.get_or_insert(Gap {
            first: revision,
            last: revision,
            from_ms: 0,
            until_ms: 0,
        });
        (gap.first, gap.last) = (gap.first.min(revision), gap.last.max(revision));
        gap.until_ms = gap.until_ms.max(record.at_ms);
        false
    }

    fn select(&self, viewer: &mut Viewer, record: &Record, mut event: Event) -> Option<ListedEvent> {
        let record = match self.matches(&event).then(|| viewer.visibility(&event))? {
            Visibility::Hidden => return None,
            Visibility::WithoutAuthor => Record {
                revision: record.revision,
                at_ms: record.at_ms,
                is_local_time: record.is_local_time,
                ..Record::default()
            },
            Visibility::WithAuthor => record.clone(),
        };
        viewer.redact(&mut event);
        Some(ListedEvent {
            record,
            event,
            count: 1,
        })
    }

    /// Lists a page of the events up to `newest`, which the store has recorded. After `slice`, the page ends with the
    /// current revision.
    pub(super) async fn run(&self, store: &Store, grants: Grants, newest: Revision, slice: &Deadline) -> EventPage {
        let mut viewer = Viewer::new(grants);
        let mut builder = PageBuilder::new(self);
        let (first, last) = self.revisions(newest);
        let mut scan = Scan {
            selection: self.selection.clone(),
            range: Position::first_of(first)..Position::after(last),
            since_ms: *self.times_ms.start(),
            until_ms: *self.times_ms.end(),
            is_backward: self.is_backward(),
            budget_bytes: STEP_BYTES,
        };
        let mut gaps = Vec::new();
        let mut unscanned = None;
        let mut undated = None;
        let mut coverage = store.coverage(&self.selection);
        while !scan.range.is_empty() && !builder.is_full() {
            let visit = |_: Position, record: &Record, event: Event| {
                let listed = self.select(&mut viewer, record, event);
                let listed = listed.filter(|_| self.is_dated(record, &mut undated));
                listed.map_or(ControlFlow::Continue(()), |listed| builder.add(listed))
            };
            let mut scanned = store.scan(&scan, visit).await;
            gaps.append(&mut scanned.coverage.gaps);
            // The latest beginning counts: the scan may have passed events that arrive from a peer meanwhile.
            if scanned.coverage.first > coverage.first {
                coverage = scanned.coverage;
            }
            let Some(rest) = scanned.rest else { break };
            scan.range = rest;
            if unscanned.is_none() && slice.left().is_err() {
                unscanned = end_with_current_revision(&mut scan);
            }
        }
        gaps.extend(undated);
        let (events, next) = builder.finish();
        let next = next.or(unscanned.map(EventCursor::at));
        if !self.is_backward() && first < coverage.first && scan.since_ms <= coverage.since_ms {
            gaps.push(Gap {
                first,
                last: preceding(coverage.first),
                from_ms: 0,
                until_ms: coverage.since_ms,
            });
        }
        let (first, last) = match next {
            Some(next) if self.is_backward() => (following(next.revision), last),
            Some(next) => (first, preceding(next.revision)),
            None => (first, last),
        };
        EventPage {
            events,
            gaps: clip(gaps, first, last),
            next,
            first: coverage.first,
            since_ms: coverage.since_ms,
            has_dropped: coverage.has_dropped,
            last: if self.is_backward() { newest } else { last },
        }
    }
}

/// Shortens a scan so that it splits no summary. Returns the next revision that it omits.
fn end_with_current_revision(scan: &mut Scan) -> Option<Revision> {
    let range = &mut scan.range;
    let first = range.start.revision;
    let last = range.end.revision;
    if scan.is_backward {
        (first < last).then(|| {
            range.start = Position::first_of(last);
            preceding(last)
        })
    } else {
        (Position::after(first) < range.end).then(|| {
            range.end = Position::after(first);
            following(first)
        })
    }
}

/// Sorts and merges the parts of gaps between two revisions, so that each missing revision is on one page.
fn clip(mut gaps: Vec<Gap>, first: Revision, last: Revision) -> Vec<Gap> {
    gaps.retain_mut(|gap| {
        (gap.first, gap.last) = (gap.first.max(first), gap.last.min(last));
        gap.first <= gap.last
    });
    gaps.sort_by_key(|gap| gap.first);
    gaps.dedup_by(|next, gap| {
        let is_adjacent = next.first <= following(gap.last);
        if is_adjacent {
            (gap.last, gap.until_ms) = (gap.last.max(next.last), gap.until_ms.max(next.until_ms));
        }
        is_adjacent
    });
    gaps
}

const fn following(revision: Revision) -> Revision {
    Revision::new(revision.get().saturating_add(1))
}

pub(super) const fn preceding(revision: Revision) -> Revision {
    Revision::new(revision.get().saturating_sub(1))
}
