//! Records from when on each subject is complete, in bounded memory. A mark may be too late, but never too early.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::Revision;

use super::{
    frame::{Input, Output, Tag},
    shares::ACCOUNTS_MAX,
};

/// The scopes with a mark of their own: three for each of over a thousand namespaces.
const SCOPES_MAX: usize = 4096;

/// The revision and the time after the last dropped event. Both are 0 if there is none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Mark {
    pub(super) first: Revision,
    pub(super) since_ms: u64,
}

/// The most specific mark applies, so that evictions of countless names do not affect a tracked subject.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Marks {
    /// All earlier events are gone. Applies in addition to the other marks.
    pub(super) floor: Mark,
    subjects: BTreeMap<Tag, Mark>,
    scopes: BTreeMap<u32, Mark>,
    others: Mark,
}

// === impl Mark ===

impl Mark {
    pub(super) fn raise(&mut self, other: Self) {
        self.first = self.first.max(other.first);
        self.since_ms = self.since_ms.max(other.since_ms);
    }

    pub(super) fn latest(marks: impl Iterator<Item = Self>) -> Self {
        let mut latest = Self::default();
        for mark in marks {
            latest.raise(mark);
        }
        latest
    }
}

// === impl Marks ===

impl Marks {
    pub(super) fn of_subject(&self, tag: Tag) -> Mark {
        self.subjects
            .get(&tag)
            .copied()
            .unwrap_or_else(|| self.of_untracked(tag.scope))
    }

    pub(super) fn of_scope(&self, scope: u32) -> Mark {
        let tag = |subject| Tag { scope, subject };
        let subjects = self.subjects.range(tag(0)..=tag(u64::MAX)).map(|(_, mark)| *mark);
        Mark::latest(subjects.chain([self.of_untracked(scope)]))
    }

    pub(super) fn of_all(&self) -> Mark {
        Mark::latest(
            self.subjects
                .values()
                .chain(self.scopes.values())
                .copied()
                .chain([self.others]),
        )
    }

    /// Records an eviction.
    pub(super) fn raise(&mut self, tag: Tag, mark: Mark) {
        match self.subjects.get_mut(&tag) {
            Some(known) => known.raise(mark),
            None => self.raise_untracked(tag.scope, mark),
        }
    }

    /// Like [`Marks::raise`], but first gives the subject a mark of its own, if there is room.
    pub(super) fn raise_only(&mut self, tag: Tag, mark: Mark) {
        if self.subjects.len() < 2 * ACCOUNTS_MAX {
            let known = self.of_subject(tag);
            self.subjects.insert(tag, known);
        }
        self.raise(tag, mark);
    }

    /// Raises the marks of all subjects of a scope.
    pub(super) fn raise_scope(&mut self, scope: u32, mark: Mark) {
        let tag = |subject| Tag { scope, subject };
        for (_, known) in self.subjects.range_mut(tag(0)..=tag(u64::MAX)) {
            known.raise(mark);
        }
        self.raise_untracked(scope, mark);
    }

    /// Records an eviction of unknown subjects.
    pub(super) fn raise_all(&mut self, mark: Mark) {
        self.others.raise(mark);
        for known in self.subjects.values_mut().chain(self.scopes.values_mut()) {
            known.raise(mark);
        }
    }

    /// Gives exactly these subjects a mark of their own.
    pub(super) fn track(&mut self, tags: &BTreeSet<Tag>) {
        let subjects = tags.iter().map(|&tag| (tag, self.of_subject(tag))).collect();
        for (tag, mark) in std::mem::replace(&mut self.subjects, subjects) {
            self.raise(tag, mark);
        }
    }

    /// Adds the evictions of a peer up to `limit`, the last one in the frames that it has sent.
    pub(super) fn merge(&mut self, peer: &Self, limit: Mark) {
        let limited = |mark: Mark| Mark {
            first: mark.first.min(limit.first),
            since_ms: mark.since_ms.min(limit.since_ms),
        };
        for &tag in peer.subjects.keys() {
            if self.subjects.len() < 2 * ACCOUNTS_MAX {
                let mark = self.of_subject(tag);
                self.subjects.insert(tag, mark);
            }
        }
        for (&tag, &mark) in &peer.subjects {
            self.raise(tag, limited(mark));
        }
        for (&scope, &mark) in &peer.scopes {
            self.raise_untracked(scope, limited(mark));
        }
        for (&tag, mark) in &mut self.subjects {
            mark.raise(limited(peer.of_subject(tag)));
        }
        for (&scope, mark) in &mut self.scopes {
            mark.raise(limited(peer.of_untracked(scope)));
        }
        self.others.raise(limited(peer.others));
    }

    pub(super) fn encode(&self, output: &mut Vec<u8>) {
        output.put_mark(self.floor);
        output.put_mark(self.others);
        output.put_number(self.scopes.len() as u64);
        for (&scope, &mark) in &self.scopes {
            output.extend_from_slice(&scope.to_le_bytes());
            output.put_mark(mark);
        }
        output.put_number(self.subjects.len() as u64);
        for (&tag, &mark) in &self.subjects {
            output.put_tag(tag);
            output.put_mark(mark);
        }
    }

    pub(super) fn decode(input: &mut Input<'_>) -> Option<Self> {
        let mut marks = Self {
            floor: input.mark()?,
            others: input.mark()?,
            ..Self::default()
        };
        for _ in 0..input.number()? {
            marks.scopes.insert(u32::from_le_bytes(input.array()?), input.mark()?);
        }
        for _ in 0..input.number()? {
            marks.subjects.insert(input.tag()?, input.mark()?);
        }
        Some(marks)
    }

    fn of_untracked(&self, scope: u32) -> Mark {
        self.scopes.get(&scope).copied().unwrap_or(self.others)
    }

    fn raise_untracked(&mut self, scope: u32, mark: Mark) {
        if self.scopes.len() < SCOPES_MAX || self.scopes.contains_key(&scope) {
            self.scopes.entry(scope).or_insert(self.others).raise(mark);
        } else {
            self.others.raise(mark);
        }
    }
}
