//! Joins the parts of events, and validates their order. Invalid events are not delivered.

use quorate_model::{
    Epoch, Revision,
    keys::{KeyScope, limits::KEYS_MAX},
};
use quorate_proto::registry::{self as pb, watch_keys_response::Part};

use super::KeyEvent;
use crate::{ResetReason, WatchPosition, keys::response::versions};

/// The most keys of an event. Locks may exceed the limit of the store, but not by this much.
const EVENT_KEYS_MAX: usize = 2 * KEYS_MAX;

/// The position of a watch. It is preserved when the watch moves to another member. Errors describe how a member has
/// violated the contract.
#[derive(Debug)]
pub(super) struct Assembler {
    scope: KeyScope,
    /// All events up to this position have been returned.
    cursor: Option<WatchPosition>,
    /// An incomplete event, with the number of its parts.
    partial: Option<(KeyEvent, u32)>,
}

impl Assembler {
    pub(super) fn new(scope: KeyScope) -> Self {
        Self {
            scope,
            cursor: None,
            partial: None,
        }
    }

    /// Discards an incomplete event, and returns the position from which a new stream starts.
    pub(super) fn resume(&mut self) -> Option<WatchPosition> {
        self.partial = None;
        self.cursor
    }

    /// Adds a part of the whole state, or of a batch. Returns the event if it is complete.
    pub(super) fn part(&mut self, part: Part, is_reset: bool) -> Result<Option<KeyEvent>, String> {
        let reset = is_reset.then(|| ResetReason::from(part.reason()));
        let new = empty_event(part.epoch, part.revision, reset);
        let head = |event: &KeyEvent| (event.epoch, event.revision, event.reset);
        let mut event = match self.partial.take() {
            _ if part.part == 0 => new,
            Some((event, count)) if count == part.part && head(&event) == head(&new) => event,
            Some(_) | None => return Err(format!("part {} does not follow the part before it", part.part)),
        };
        let changes = versions(&self.scope.namespace, "entries", part.entries).map_err(|error| error.to_string())?;
        if let Some(outside) = changes.iter().find(|change| !self.scope.contains(change.key())) {
            return Err(format!("{} does not belong to {}", outside.key(), self.scope));
        }
        event.changes.extend(changes);
        if event.changes.len() > EVENT_KEYS_MAX {
            return Err(format!("an event has more than {EVENT_KEYS_MAX} keys"));
        }
        if part.more {
            self.partial = Some((event, part.part.saturating_add(1)));
            return Ok(None);
        }
        self.advance(event).map(Some)
    }

    /// Returns the event without changes that stands for a progress marker.
    pub(super) fn progress(&mut self, progress: &pb::Progress) -> Result<KeyEvent, String> {
        if self.partial.is_some() {
            return Err("a progress marker has interrupted an event".to_owned());
        }
        self.advance(empty_event(progress.epoch, progress.revision, None))
    }

    fn advance(&mut self, event: KeyEvent) -> Result<KeyEvent, String> {
        let epoch = event.epoch;
        let revision = event.revision;
        let current = self.cursor.filter(|cursor| cursor.epoch == epoch);
        let follows = match (event.reset, current) {
            (Some(ResetReason::Ahead), _) | (Some(_), None) => true,
            (None, None) => false,
            (None, Some(current)) if !event.is_progress() => revision > current.revision,
            (_, Some(current)) => revision >= current.revision,
        };
        if !follows {
            return Err(format!(
                "revision {revision} of epoch {epoch} does not follow the last event"
            ));
        }
        self.cursor = Some(WatchPosition { epoch, revision });
        Ok(event)
    }
}

fn empty_event(epoch: u64, revision: u64, reset: Option<ResetReason>) -> KeyEvent {
    KeyEvent {
        epoch: Epoch::new(epoch),
        revision: Revision::new(revision),
        reset,
        changes: Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use quorate_model::{NamespaceName, keys::KeyPrefix};

    use super::*;

    fn part(revision: u64, number: u32, more: bool, key: &str) -> Part {
        Part {
            epoch: 1,
            revision,
            part: number,
            more,
            entries: vec![pb::KeyEntry {
                key: key.to_owned(),
                ..pb::KeyEntry::default()
            }],
            reason: pb::ResetReason::Slow.into(),
        }
    }

    /// Returns an assembler of `app/` that has the state of revision 5.
    fn started() -> Assembler {
        let prefix: KeyPrefix = "app/".parse().unwrap();
        let mut assembler = Assembler::new(KeyScope::new(NamespaceName::default(), prefix));
        assert!(assembler.part(part(5, 0, false, "app/a"), false).is_err());
        assert!(assembler.part(part(5, 0, false, "app/a"), true).unwrap().is_some());
        assembler
    }

    #[test]
    fn first_part_discards_an_incomplete_event() {
        let mut assembler = started();
        assert_eq!(assembler.part(part(6, 0, true, "app/a"), false), Ok(None));
        assert_eq!(assembler.part(part(8, 0, true, "app/b"), true), Ok(None));
        let event = assembler.part(part(8, 1, false, "app/c"), true).unwrap().unwrap();
        let names: Vec<_> = event.changes.iter().map(|it| it.key().name.as_str()).collect();
        assert_eq!((event.reset, names), (Some(ResetReason::Slow), vec!["app/b", "app/c"]));
    }

    #[test]
    fn watch_resumes_before_an_incomplete_event() {
        let mut assembler = started();
        assert_eq!(assembler.part(part(6, 0, true, "app/a"), false), Ok(None));
        assert_eq!(assembler.resume().unwrap().revision, Revision::new(5));
        assert!(assembler.part(part(6, 1, false, "app/b"), false).is_err());
    }

    #[test]
    fn repeated_missing_and_foreign_parts_are_rejected() {
        let other_epoch = Part {
            epoch: 2,
            ..part(7, 0, false, "app/b")
        };
        for (invalid, is_reset) in [
            (part(5, 0, false, "app/b"), false),
            (part(4, 0, false, "app/b"), true),
            (part(6, 2, false, "app/b"), false),
            (part(6, 1, false, "app/b"), true),
            (part(7, 1, false, "app/b"), false),
            (part(6, 1, false, "apple"), false),
            (other_epoch, false),
        ] {
            let mut assembler = started();
            assert_eq!(assembler.part(part(6, 0, true, "app/a"), false), Ok(None));
            assert!(assembler.part(invalid.clone(), is_reset).is_err(), "{invalid:?}");
            assert_eq!(assembler.resume().unwrap().revision, Revision::new(5));
        }
    }
}
