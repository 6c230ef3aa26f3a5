//! The events of keys and locks.

use quorate_model::keys::{Key, KeyRange, Operation};
use quorate_state::{
    Command,
    applied_entry::{KeyChange, KeyChangeKind},
};

use super::with_reason;
use crate::record::{Category, Event, Kind, Subject};

/// The event of a prefix does not name it, because all readers of the namespace see that event.
pub(super) fn add_history_events(command: Option<&Command>, events: &mut Vec<Event>) {
    let Some(Command::WriteKeys(write)) = command else {
        return;
    };
    for operation in &write.transaction.operations {
        if let Operation::SetHistoryDepth { depth, .. } = operation {
            let subject = Subject::Namespace(write.transaction.namespace.clone());
            let what = depth.map_or_else(|| "reset".to_owned(), |depth| format!("set to {}", depth.get()));
            let text = format!("the history depth of a prefix was {what}");
            events.push(Event::new(subject, Category::Key, Kind::Changed, text));
        }
        let Operation::Purge(range) = operation else { continue };
        let namespace = write.transaction.namespace.clone();
        let (subject, text) = if let KeyRange::Key(name) = range {
            (
                Subject::Key(Key::new(namespace, name.clone())),
                "its history was purged",
            )
        } else {
            (Subject::Namespace(namespace), "the history of a prefix was purged")
        };
        events.push(Event::new(subject, Category::Key, Kind::Changed, text));
    }
}

/// Keys without a history, and locks that are only acquired and released, change too often to have events.
pub(super) fn event(change: &KeyChange, command: Option<&Command>) -> Option<Event> {
    let reason = change.stamp.comment.as_str();
    let subject = || Subject::Key(change.key.clone());
    if let Some(lease) = change.holder_before.filter(|_| change.is_lock_lost) {
        let (kind, what) = match command {
            Some(Command::LapseLeases { .. } | Command::LapseRestoredLeases { .. } | Command::PassTime) => {
                (Kind::Expired, "was lost")
            }
            Some(Command::WriteKeys(_)) => (Kind::Broken, "was broken"),
            _ => (Kind::Broken, "was lost"),
        };
        let explanation = with_reason(format!("the lock of lease {lease} {what}"), reason);
        return Some(Event::new(subject(), Category::Lock, kind, explanation));
    }
    if !change.has_history {
        return None;
    }
    let is_locking = change.holder_before != change.holder_after;
    let is_of_consul = command.and_then(Command::verbs).is_some();
    let (kind, what) = match (change.kind, is_locking) {
        (KeyChangeKind::Created, _) if is_of_consul || !is_locking => (Kind::Added, "it was created"),
        (KeyChangeKind::Changed, _) => (Kind::Changed, "it was changed"),
        (KeyChangeKind::Deleted, false) => (Kind::Removed, "it was deleted"),
        // In the Consul API, a release deletes no key, and any writer may delete a locked one.
        (KeyChangeKind::Deleted, true) if is_of_consul => {
            (Kind::Removed, "it was deleted while a session held its lock")
        }
        (KeyChangeKind::Touched | KeyChangeKind::Created | KeyChangeKind::Deleted, _) => return None,
    };
    Some(Event::new(subject(), Category::Key, kind, with_reason(what, reason)))
}
