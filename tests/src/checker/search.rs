//! Searches for a valid order of the events of one instance.
//!
//! This is the algorithm of Wing and Gong with Lowe's cache: overlapping operations may have any order, others keep the
//! order of time, and a set of operations that led to the same state before is not tried again. Events that may not
//! have happened are tried only when nothing else is possible.

use std::collections::HashSet;

use super::{
    Violation,
    model::{ModelEvent, ModelState},
    revision_range::RevisionRange,
};
use crate::record::Record;

/// Most steps for one instance: far more than a valid history needs.
pub(super) const STEPS_MAX: u64 = 400_000;

/// Number of last operations of the order that are printed with a violation.
const TAIL: usize = 6;

/// An event in an interval of time or of revisions.
#[derive(Debug, Clone, Copy)]
pub(super) struct SearchEntry {
    /// Index of the operation in the record.
    pub(super) operation: usize,
    /// Beginning of the interval.
    pub(super) from: u64,
    /// End of the interval.
    pub(super) to: u64,
    /// Whether the event may not have happened.
    pub(super) is_optional: bool,
    /// Possible revisions of the event.
    pub(super) revisions: RevisionRange,
    pub(super) event: ModelEvent,
}

/// No valid order exists, or none was found within the limit.
#[derive(Debug)]
pub(super) struct SearchFailure {
    pub(super) is_undecided: bool,
    /// End of the longest valid order.
    pub(super) order: Vec<usize>,
    pub(super) state: ModelState,
    /// Required events, none of which can follow.
    pub(super) next: Vec<usize>,
}

/// A state and the events that led to it.
struct Frame {
    state: ModelState,
    /// All required events before this index have happened.
    first: usize,
    /// Sorted indexes of the other events that have happened.
    ahead: Vec<usize>,
    /// Events that can be next, the most promising last.
    choices: Vec<usize>,
    has_optional: bool,
    /// The event that led to this state.
    last_choice: Option<usize>,
}

struct Search {
    /// Required events ordered by the beginning of their interval, followed by the optional ones.
    entries: Vec<SearchEntry>,
    /// Number of required events.
    required: usize,
}

/// Searches for an order of `entries`, and returns the number of steps.
pub(super) fn find_order(entries: Vec<SearchEntry>, steps_max: u64) -> Result<u64, Box<SearchFailure>> {
    let search = Search::new(entries);
    let mut frames = vec![search.frame(ModelState::default(), 0, Vec::new(), None)];
    let mut tried = HashSet::new();
    let mut best = (0, search.failure(&frames, false));
    let mut steps = 0;
    while let Some(frame) = frames.last_mut() {
        if frame.first == search.required {
            return Ok(steps);
        }
        let Some(choice) = frame.choices.pop() else {
            if frame.has_optional {
                frames.pop();
            } else {
                search.add_optional(frame);
            }
            continue;
        };
        steps += 1;
        if steps > steps_max {
            best.1.is_undecided = true;
            break;
        }
        let Some(state) = search.step(&frame.state, choice) else {
            continue;
        };
        let (first, ahead) = search.advance(frame, choice);
        if tried.insert((first, ahead.clone(), state)) {
            frames.push(search.frame(state, first, ahead, Some(choice)));
            if first > best.0 {
                best = (first, search.failure(&frames, false));
            }
        }
    }
    Err(Box::new(best.1))
}

// === impl Search ===

impl Search {
    fn new(mut entries: Vec<SearchEntry>) -> Self {
        entries.sort_by_key(|entry| (entry.is_optional, entry.from, entry.to));
        let required = entries.partition_point(|entry| !entry.is_optional);
        Self { entries, required }
    }

    fn step(&self, state: &ModelState, choice: usize) -> Option<ModelState> {
        let entry = &self.entries[choice];
        state.after(&entry.event, entry.revisions)
    }

    fn frame(&self, state: ModelState, first: usize, ahead: Vec<usize>, last_choice: Option<usize>) -> Frame {
        let mut choices = self.next_required(first, &ahead);
        // An event that keeps the state cannot be a wrong choice. Of the others, the earliest end is the most promising.
        choices.sort_by_cached_key(|choice| {
            let keeps_state = self.step(&state, *choice) == Some(state);
            (keeps_state, std::cmp::Reverse((self.entries[*choice].to, *choice)))
        });
        Frame {
            state,
            first,
            ahead,
            choices,
            has_optional: false,
            last_choice,
        }
    }

    /// Required events that can be next.
    fn next_required(&self, first: usize, ahead: &[usize]) -> Vec<usize> {
        let (mut next, mut latest) = (Vec::new(), u64::MAX);
        for (choice, entry) in self.entries[..self.required].iter().enumerate().skip(first) {
            if entry.from > latest {
                break;
            }
            if ahead.binary_search(&choice).is_err() {
                next.push(choice);
                latest = latest.min(entry.to);
            }
        }
        next
    }

    /// Adds the optional events that are possible here. Those that make a required event possible are tried first.
    fn add_optional(&self, frame: &mut Frame) {
        frame.has_optional = true;
        let required = self.next_required(frame.first, &frame.ahead);
        let latest = required.iter().map(|event| self.entries[*event].to).min();
        let optional = (self.required..self.entries.len()).filter(|choice| {
            let is_open = latest.is_none_or(|latest| self.entries[*choice].from <= latest);
            is_open && frame.ahead.binary_search(choice).is_err()
        });
        let mut rated: Vec<(bool, usize)> = optional
            .filter_map(|choice| {
                let state = self.step(&frame.state, choice)?;
                let helps = required.iter().any(|event| self.step(&state, *event).is_some());
                Some((helps, choice))
            })
            .collect();
        rated.sort_unstable();
        frame.choices = rated.into_iter().map(|(_, choice)| choice).collect();
    }

    /// Returns the events that have happened after `choice`.
    fn advance(&self, frame: &Frame, choice: usize) -> (usize, Vec<usize>) {
        let (mut first, mut ahead) = (frame.first, frame.ahead.clone());
        let position = ahead.partition_point(|other| *other < choice);
        ahead.insert(position, choice);
        let run = ahead.iter().take_while(|number| {
            let is_next = **number == first && first < self.required;
            first += usize::from(is_next);
            is_next
        });
        let passed = run.count();
        ahead.drain(..passed);
        (first, ahead)
    }

    fn failure(&self, frames: &[Frame], is_undecided: bool) -> SearchFailure {
        let operation = |choice: usize| self.entries[choice].operation;
        let last = frames.last().expect("a search has a first frame");
        let tail = &frames[frames.len().saturating_sub(TAIL)..];
        let next = self.next_required(last.first, &last.ahead);
        SearchFailure {
            is_undecided,
            order: tail
                .iter()
                .filter_map(|frame| frame.last_choice)
                .map(operation)
                .collect(),
            state: last.state,
            next: next.into_iter().map(operation).collect(),
        }
    }
}

// === impl SearchFailure ===

impl SearchFailure {
    /// Converts the failure into a violation.
    pub(super) fn into_violation(self, what: &str, record: &Record) -> Violation {
        let reason = if self.is_undecided {
            "undecided: no valid order was found within the limit of steps"
        } else {
            "no valid order exists"
        };
        let line = |number: &usize| format!("  {}", record.operations[*number]);
        let mut proof = vec!["after".to_owned()];
        proof.extend(self.order.iter().map(line));
        proof.push(format!("the state is {:?}, and none of these can be next:", self.state));
        proof.extend(self.next.iter().map(line));
        Violation {
            what: format!("{what}: {reason}"),
            proof,
        }
    }
}
