//! Collects the visible events of a scan in a page, and summarizes large revisions.

use std::{collections::BTreeMap, mem, ops::ControlFlow};

use quorate_model::Revision;
use quorate_timeline::{Category, Event, Kind, Record, Subject};

use super::EventQuery;

/// The most events of one revision that a grouped list shows one by one.
const UNGROUPED_MAX: usize = 10;

/// The bytes of a page: below 4 MiB, the default limit of gRPC clients.
const PAGE_LEN_MAX: usize = 3 << 20;

/// An upper bound for the bytes of an event without its explanation, team and addresses.
const EVENT_LEN: usize = 2_000;

/// An event in a list, or a summary of the events of one revision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedEvent {
    /// Its revision and time, and its author if the caller may see that. Contains no events.
    pub record: Record,
    /// The event.
    pub event: Event,
    /// The number of events that it stands for.
    pub count: u32,
}

/// The beginning of a page. It is valid on every member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EventCursor {
    /// The revision at which the list continues.
    pub revision: Revision,
    /// The events of that revision on earlier pages. A position in the store would reveal the number of hidden events.
    pub listed: u32,
}

/// A page in the order of the scan.
#[derive(Debug)]
pub(super) struct PageBuilder<'a> {
    query: &'a EventQuery,
    events: Vec<ListedEvent>,
    len: usize,
    /// The cursor after the last listed or skipped event.
    position: EventCursor,
    is_full: bool,
    group: Group,
}

/// The events of the current revision in a grouped list.
#[derive(Debug, Default)]
struct Group {
    /// The first ones, and the most recently scanned one.
    events: Vec<ListedEvent>,
    counts: BTreeMap<(Category, Kind), u32>,
    /// The narrowest subject that covers all of them, and a record with the author if any of them shows it.
    common: Option<(Subject, Record)>,
}

// === impl EventCursor ===

impl EventCursor {
    pub(super) const fn at(revision: Revision) -> Self {
        Self { revision, listed: 0 }
    }
}

// === impl PageBuilder ===

impl<'a> PageBuilder<'a> {
    pub(super) fn new(query: &'a EventQuery) -> Self {
        Self {
            query,
            events: Vec::new(),
            len: 0,
            position: EventCursor::at(Revision::ZERO),
            is_full: false,
            group: Group::default(),
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.is_full
    }

    /// Adds the next event of the scan. Breaks if the page is full.
    pub(super) fn add(&mut self, listed: ListedEvent) -> ControlFlow<()> {
        if self.query.is_grouped {
            if (self.group.events.first()).is_some_and(|first| first.record.revision != listed.record.revision) {
                self.end_group();
            }
            self.group.add(listed);
        } else {
            self.push(listed);
        }
        if self.is_full {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    }

    /// Returns the events, the oldest first, and the cursor of the first one that did not fit.
    pub(super) fn finish(mut self) -> (Vec<ListedEvent>, Option<EventCursor>) {
        self.end_group();
        if self.query.is_backward() {
            self.events.reverse();
        }
        (self.events, self.is_full.then_some(self.position))
    }

    fn end_group(&mut self) {
        for listed in mem::take(&mut self.group).finish(self.query.is_backward()) {
            self.push(listed);
        }
    }

    fn push(&mut self, listed: ListedEvent) {
        if self.is_full {
            return;
        }
        let revision = listed.record.revision;
        if revision != self.position.revision {
            self.position = EventCursor::at(revision);
        }
        let start = self.query.page.after;
        if start.is_none_or(|start| start.revision != revision || start.listed <= self.position.listed) {
            self.is_full = self.events.len() >= self.query.page.size || self.len >= PAGE_LEN_MAX;
            if self.is_full {
                return;
            }
            self.len += len_max(&listed);
            self.events.push(listed);
        }
        self.position.listed += 1;
    }
}

fn len_max(ListedEvent { record, event, .. }: &ListedEvent) -> usize {
    let addresses: usize = event.all_addresses().map(|address| address.to_string().len()).sum();
    EVENT_LEN + event.explanation.len() + record.team.len() + addresses
}

// === impl Group ===

impl Group {
    fn add(&mut self, listed: ListedEvent) {
        let ListedEvent { record, event, .. } = &listed;
        *self.counts.entry((event.category, event.kind)).or_default() += 1;
        let (subject, shown) = (self.common).get_or_insert_with(|| (event.subject.clone(), record.clone()));
        if *subject != event.subject {
            let namespace = subject.namespace().filter(|it| Some(*it) == event.subject.namespace());
            *subject = namespace.cloned().map_or(Subject::Cluster, Subject::Namespace);
        }
        if shown.author.is_none() {
            shown.clone_from(record);
        }
        self.events.truncate(UNGROUPED_MAX);
        self.events.push(listed);
    }

    /// Returns the events, or their summary. That has the most frequent kind, and the explanation of the first event,
    /// because causes come before their effects.
    fn finish(self, is_backward: bool) -> Vec<ListedEvent> {
        let most = self.counts.iter().max_by_key(|(_, count)| **count);
        let summary = self.common.zip(most).filter(|_| self.events.len() > UNGROUPED_MAX);
        let Some(((subject, record), (&(category, kind), _))) = summary else {
            return self.events;
        };
        let counts: Vec<String> = self.counts.iter().map(|(it, count)| describe(*it, *count)).collect();
        let first = &self.events[if is_backward { UNGROUPED_MAX } else { 0 }].event;
        let name = if let Subject::Key(key) = &first.subject {
            format!(" ({})", key.name.as_str())
        } else {
            String::new()
        };
        let explanation = format!("{}; the first{name}: {}", counts.join(", "), first.explanation);
        vec![ListedEvent {
            record,
            event: Event::new(subject, category, kind, explanation),
            count: self.counts.values().sum(),
        }]
    }
}

/// Such as "12 instances left".
fn describe((category, kind): (Category, Kind), count: u32) -> String {
    let noun = category.as_str();
    let verb = kind.as_str().trim_start_matches("guard-");
    let plural = if count == 1 || noun.ends_with('s') { "" } else { "s" };
    format!("{count} {noun}{plural} {verb}")
}
