//! Tests that the check of watchers detects each kind of error, and nothing else.

mod resets;

use std::{sync::Arc, time::Duration};

use quorate_model::Availability;

use super::{
    sample::{key, point, resolved, sample},
    watches,
};
use crate::{
    record::Record,
    watching::record::{Change, EpochRevision, RecordedEvent, WatchRecord, Watcher, WatcherEvent},
};

/// Index of a watcher of everything.
const ALL: usize = 0;

/// Index of a watcher with a filter.
const SOME: usize = 2;

/// The violation in a sample after its corruption.
#[track_caller]
fn violation_after(corrupt: impl FnOnce(&mut WatchRecord)) -> String {
    let (mut watch_record, record) = sample(1);
    corrupt(&mut watch_record);
    let violation = watches(&watch_record, &record).expect_err("the corruption must be detected");
    violation.what
}

#[track_caller]
fn assert_detects(part: &str, corrupt: impl FnOnce(&mut WatchRecord)) {
    let what = violation_after(corrupt);
    assert!(what.contains(part), "{what:?} does not contain {part:?}");
}

/// Index of the n-th event of a kind.
fn nth(watcher: &Watcher, n: usize, matches: impl Fn(&WatcherEvent) -> bool) -> usize {
    let places = watcher
        .events
        .iter()
        .enumerate()
        .filter(|(_, recorded)| matches(&recorded.event));
    let index = places.map(|(index, _)| index).nth(n);
    index.expect("samples contain many events of each kind")
}

fn is_batch(what: &WatcherEvent) -> bool {
    matches!(what, WatcherEvent::Batch { .. })
}

/// Whether it is a batch with at least this number of changes.
fn is_batch_of(what: &WatcherEvent, least: usize) -> bool {
    matches!(what, WatcherEvent::Batch { changes, .. } if changes.len() >= least)
}

fn insert(watcher: &mut Watcher, index: usize, what: WatcherEvent) {
    let at = Duration::from_millis(watcher.events[index.min(watcher.events.len() - 1)].sequence);
    let sequence = watcher.events[index.min(watcher.events.len() - 1)].sequence;
    watcher.events.insert(
        index,
        RecordedEvent {
            sequence,
            at,
            event: what,
        },
    );
}

fn changes(watcher: &mut Watcher, index: usize) -> (EpochRevision, &mut Vec<Change>) {
    let WatcherEvent::Batch { at, changes } = &mut watcher.events[index].event else {
        panic!("event {index} is not a batch");
    };
    (*at, changes)
}

#[test]
fn valid_samples_pass() {
    for seed in 0..60 {
        let (watch_record, record) = sample(seed);
        let stats = watches(&watch_record, &record).unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
        for what in [
            "batches",
            "resumed",
            "resets: slow",
            "reads compared",
            "writes looked for",
            "changes compared",
            "waited for by barriers",
        ] {
            assert!(stats[what] > 0, "seed {seed}: the counter of {what} is 0: {stats:?}");
        }
    }
}

#[test]
fn missing_batch_is_detected() {
    assert_detects("lost", |watch_record| {
        let watcher = &mut watch_record.watchers[SOME];
        let index = nth(watcher, 5, is_batch);
        watcher.events.remove(index);
    });
}

#[test]
fn missing_change_within_a_batch_is_detected() {
    assert_detects("not atomic, and lost", |watch_record| {
        let watcher = &mut watch_record.watchers[ALL];
        let index = nth(watcher, 3, |what| is_batch_of(what, 2));
        changes(watcher, index).1.pop();
    });
}

#[test]
fn write_that_no_watcher_received_is_detected() {
    let (mut watch_record, record) = sample(1);
    let index = nth(
        &watch_record.watchers[ALL],
        8,
        |what| matches!(what, WatcherEvent::Batch { changes, .. } if matches!(changes[..], [Change::Put(_)])),
    );
    let (at, removed) = changes(&mut watch_record.watchers[ALL], index);
    let removed = removed.clone();
    for watcher in &mut watch_record.watchers {
        watcher.events.retain(
            |it| !matches!(&it.event, WatcherEvent::Batch { at: of, changes } if *of == at && *changes == removed),
        );
    }
    watch_record.reads.clear();
    assert!(watches(&watch_record, &Record::default()).is_err() || watches(&watch_record, &record).is_err());
    let what = watches(&watch_record, &record).unwrap_err().what;
    assert!(what.contains("lost") || what.contains("never had"), "{what}");
}

#[test]
fn difference_from_a_read_is_detected() {
    assert_detects("differs from a read", |watch_record| {
        let read = watch_record
            .reads
            .iter_mut()
            .find(|read| !read.instances.is_empty())
            .unwrap();
        read.instances.pop();
    });
}

#[test]
fn repeated_batch_is_detected() {
    assert_detects("repeated: the changes of a revision came twice", |watch_record| {
        let watcher = &mut watch_record.watchers[ALL];
        let index = nth(watcher, 4, is_batch);
        let again = watcher.events[index].event.clone();
        insert(watcher, index + 1, again);
    });
}

#[test]
fn split_revision_is_detected() {
    assert_detects("two batches", |watch_record| {
        let watcher = &mut watch_record.watchers[ALL];
        let index = nth(watcher, 3, |what| is_batch_of(what, 2));
        let (at, changes) = changes(watcher, index);
        let rest = vec![changes.pop().unwrap()];
        insert(watcher, index + 1, WatcherEvent::Batch { at, changes: rest });
    });
}

#[test]
fn reordered_batches_are_detected() {
    assert_detects("out of order", |watch_record| {
        let watcher = &mut watch_record.watchers[ALL];
        let of_puts = |recorded: &RecordedEvent| {
            let puts = |changes: &[Change]| changes.iter().all(|change| matches!(change, Change::Put(_)));
            matches!(&recorded.event, WatcherEvent::Batch { changes, .. } if puts(changes))
        };
        let index = watcher
            .events
            .windows(2)
            .position(|two| two.iter().all(of_puts))
            .unwrap();
        watcher.events.swap(index, index + 1);
    });
}

#[test]
fn change_that_is_part_of_the_state_is_detected() {
    assert_detects("already part of the state", |watch_record| {
        let watcher = &mut watch_record.watchers[ALL];
        let index = nth(watcher, 0, |what| matches!(what, WatcherEvent::Reset { .. }));
        let WatcherEvent::Reset { at, instances, .. } = &watcher.events[index].event else {
            unreachable!("selected above");
        };
        let (at, changes) = (*at, vec![Change::Put(Arc::clone(&instances[0]))]);
        insert(watcher, index + 1, WatcherEvent::Batch { at, changes });
    });
}

#[test]
fn early_progress_is_detected() {
    assert_detects("progress was ahead", |watch_record| {
        let watcher = &mut watch_record.watchers[ALL];
        let index = nth(watcher, 6, is_batch);
        let (at, _) = changes(watcher, index);
        insert(watcher, index, WatcherEvent::Progress { at });
    });
}

#[test]
fn decreasing_progress_is_detected() {
    assert_detects("progress goes back", |watch_record| {
        let watcher = &mut watch_record.watchers[ALL];
        let index = nth(watcher, 6, is_batch);
        let (at, _) = changes(watcher, index);
        insert(
            watcher,
            index + 1,
            WatcherEvent::Progress {
                at: point(at.revision - 1),
            },
        );
    });
}

#[test]
fn change_outside_of_the_watch_target_is_detected() {
    assert_detects("does not watch", |watch_record| {
        let watcher = &mut watch_record.watchers[SOME];
        let index = nth(watcher, 2, is_batch);
        let (at, changes) = changes(watcher, index);
        changes.push(Change::Put(resolved(key(1, 9), 3, Availability::Disabled, at.revision)));
    });
    assert_detects("does not watch", |watch_record| {
        let watcher = &mut watch_record.watchers[1];
        let index = nth(watcher, 2, is_batch);
        changes(watcher, index).1.push(Change::Deleted(key(2, 1)));
    });
}

#[test]
fn missing_deletion_of_a_filtered_instance_is_detected() {
    assert_detects("lost", |watch_record| {
        let watcher = &mut watch_record.watchers[SOME];
        let index = nth(
            watcher,
            0,
            |what| matches!(what, WatcherEvent::Batch { changes, .. } if matches!(changes[..], [Change::Deleted(_)])),
        );
        watcher.events.remove(index);
    });
}

#[test]
fn deletion_of_an_unknown_instance_is_detected() {
    assert_detects("never had", |watch_record| {
        let watcher = &mut watch_record.watchers[ALL];
        let index = nth(watcher, 2, is_batch);
        changes(watcher, index).1.push(Change::Deleted(key(1, 9)));
    });
}

#[test]
fn different_states_of_one_change_are_detected() {
    assert_detects("different states", |watch_record| {
        let watcher = &mut watch_record.watchers[4];
        let index = nth(
            watcher,
            3,
            |what| matches!(what, WatcherEvent::Batch { changes, .. } if matches!(changes[..], [Change::Put(_)])),
        );
        let (at, changes) = changes(watcher, index);
        let key = changes[0].key().unwrap().clone();
        changes[0] = Change::Put(resolved(key, 5, Availability::Enabled, at.revision));
        watch_record.reads.clear();
    });
}

#[test]
fn instance_from_a_later_revision_is_detected() {
    assert_detects("from the future", |watch_record| {
        let watcher = &mut watch_record.watchers[ALL];
        let index = nth(watcher, 3, is_batch);
        let (at, changes) = changes(watcher, index);
        changes.push(Change::Put(resolved(
            key(1, 9),
            3,
            Availability::Enabled,
            at.revision + 1,
        )));
    });
}

#[test]
fn empty_batch_is_detected() {
    assert_detects("without changes", |watch_record| {
        let watcher = &mut watch_record.watchers[ALL];
        let index = nth(watcher, 3, is_batch);
        changes(watcher, index).1.clear();
    });
}

#[test]
fn watcher_without_the_final_revision_is_detected() {
    assert_detects("did not receive everything", |watch_record| {
        let watcher = &mut watch_record.watchers[SOME];
        let last = nth(watcher, 3, is_batch);
        watcher.events.truncate(last);
    });
}

#[test]
fn update_before_the_first_state_is_detected() {
    assert_detects("before its state", |watch_record| {
        drop(watch_record.watchers[ALL].events.remove(1));
    });
}

#[test]
fn early_propagation_report_is_detected() {
    let behind = |watch_record: &mut WatchRecord, named: bool, disconnected_before: Duration| {
        let barrier = &mut watch_record.barriers[0];
        let watcher = &mut watch_record.watchers[ALL];
        let last = nth(watcher, 9, is_batch);
        watcher.events.truncate(last);
        let index = last as u64;
        watcher.events.push(RecordedEvent {
            sequence: index,
            at: barrier.returned_at.checked_sub(disconnected_before).unwrap(),
            event: WatcherEvent::Disconnected,
        });
        if named {
            barrier.sessions.insert(watcher.session);
        }
        watch_record.final_revision = None;
    };
    assert_detects("reported as propagated", |watch_record| {
        behind(watch_record, false, Duration::from_secs(2));
    });
    for (named, disconnected_before) in [(true, 2_000), (false, 20_000)] {
        let (mut watch_record, record) = sample(1);
        watch_record.barriers[0].returned_at = Duration::from_secs(100);
        behind(&mut watch_record, named, Duration::from_millis(disconnected_before));
        let checked = watches(&watch_record, &record);
        assert!(checked.is_ok(), "{checked:?}");
    }
    // If not all laggards are named, the other watchers are not checked.
    let (mut watch_record, record) = sample(1);
    behind(&mut watch_record, false, Duration::from_secs(2));
    watch_record.barriers[0].unnamed = 1;
    assert!(watches(&watch_record, &record).is_ok());
}

#[test]
fn watcher_that_leaves_a_listed_member_is_exempt_only_during_the_wait() {
    for (called, is_accepted) in [(2, true), (900, false)] {
        let (mut watch_record, record) = sample(1);
        let barrier = &mut watch_record.barriers[0];
        let events = &mut watch_record.watchers[ALL].events;
        events.truncate(2);
        let subscribed = |sequence, member| RecordedEvent {
            sequence,
            at: barrier.returned_at,
            event: WatcherEvent::Subscribed { member, from: None },
        };
        events[0] = subscribed(0, 7);
        events[1].sequence = 1;
        events.push(subscribed(500, 8));
        (barrier.called, barrier.returned) = (called, 1_000);
        barrier.members.insert(7);
        watch_record.watchers.truncate(ALL + 1);
        watch_record.final_revision = None;
        let checked = watches(&watch_record, &record);
        assert_eq!(checked.is_ok(), is_accepted, "{checked:?}");
    }
}

#[test]
fn invalid_message_is_detected() {
    assert_detects("invalid message", |watch_record| {
        insert(
            &mut watch_record.watchers[ALL],
            5,
            WatcherEvent::Invalid("a part without an end".to_owned()),
        );
    });
}
