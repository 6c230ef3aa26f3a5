//! Tests of the table. A key is written as `service/id`.

use quorate_model::{Endpoint, InstanceSpec, SpecParts};

use super::*;

fn key(text: &str) -> Key {
    let (service, id) = text.split_once('/').unwrap();
    (service.parse().unwrap(), id.parse().unwrap())
}

fn copy(hash: u64) -> Rc<Desired> {
    let endpoint = Endpoint {
        address: "10.0.0.1".parse().unwrap(),
        port: "80".parse().unwrap(),
        protocol: None,
    };
    let spec = InstanceSpec::new(SpecParts::new(endpoint.into())).unwrap();
    Rc::new(Desired { spec, hash, node: None })
}

/// A key that begins with `!` is that of an unavailable instance.
fn items(keys: &str) -> Items {
    let item = |it: &str| {
        (
            key(it.trim_start_matches('!')),
            (!it.starts_with('!')).then(|| Ok(copy(1))),
        )
    };
    keys.split_whitespace().map(item).collect()
}

fn list(table: &mut Table, keys: &str) -> usize {
    table.finish_list(Some(keys.split_whitespace().map(|it| (key(it), 1)).collect()))
}

/// The table after the first comparison.
fn compared(stored: &str, desired: &str) -> Table {
    let mut table = Table::default();
    list(&mut table, stored);
    table.compare(items(desired), false);
    table
}

/// Finishes all changes with one outcome, and describes them.
fn write_with(table: &mut Table, outcome: &Outcome) -> String {
    let changes = table.take_changes();
    let texts = changes.iter().map(|change| {
        table.finish(change, outcome);
        let sign = if change.desired.is_some() { '+' } else { '-' };
        format!("{sign}{}/{}", change.key.0, change.key.1)
    });
    texts.collect::<Vec<_>>().join(" ")
}

fn write(table: &mut Table) -> String {
    write_with(table, &Outcome::Done)
}

#[test]
fn comparison_writes_only_differences_with_additions_first() {
    assert_eq!(write(&mut compared("a/1 a/2", "a/1 a/2")), "");
    let mut table = compared("a/1 a/2", "a/2 b/1");
    assert_eq!(write(&mut table), "+b/1 -a/1");
    assert_eq!((table.entries.len(), table.is_dirty()), (2, false));
}

#[test]
fn changes_coalesce_while_a_write_is_in_flight() {
    let mut table = compared("", "a/1");
    let in_flight = table.take_changes();
    table.set(&key("a/1"), None);
    table.set(&key("a/2"), Some(Ok(copy(1))));
    table.set(&key("a/2"), None);
    assert!(table.finish(&in_flight[0], &Outcome::Done));
    assert_eq!(write(&mut table), "-a/1");
    assert!(table.entries.is_empty());
}

#[test]
fn put_with_unknown_outcome_is_repeated_or_undone() {
    let mut table = compared("", "a/1 a/2");
    write_with(&mut table, &Outcome::Unknown);
    table.set(&key("a/1"), None);
    assert_eq!(write(&mut table), "+a/2 -a/1");
}

#[test]
fn refused_update_removes_the_copy_and_is_retried() {
    let mut table = compared("a/1", "a/1 a/2");
    table.set(&key("a/1"), Some(Ok(copy(2))));
    assert_eq!(write_with(&mut table, &Outcome::Refused("no".into())), "+a/1 +a/2");
    assert_eq!(write(&mut table), "-a/1");
    assert_eq!(table.take_notes(), ["skipped a/1: no", "skipped a/2: no"]);
    assert_eq!(list(&mut table, ""), 0, "a retry is no repair");
    assert_eq!(table.skipped(), 2);
    assert_eq!(write_with(&mut table, &Outcome::Refused("no".into())), "+a/1");
    assert_eq!(write(&mut table), "", "only one retry follows the removal");
    table.retry_refused();
    assert_eq!(write(&mut table), "+a/1 +a/2");
    assert_eq!(table.skipped(), 0);
}

#[test]
fn invalid_instance_is_counted_until_it_leaves_its_service() {
    let mut table = compared("a/1 b/1", "a/1 b/1");
    table.apply(Vec::new(), Items::from([(key("a/1"), Some(Err("too long".into())))]));
    assert_eq!((write(&mut table).as_str(), table.skipped()), ("-a/1", 1));
    table.set_service(&key("a/1").0, items("a/2"));
    assert_eq!((write(&mut table).as_str(), table.skipped()), ("+a/2", 0));
}

#[test]
fn list_repairs_the_target_but_ignores_concurrent_writes() {
    let mut table = compared("a/1 a/2", "a/1 a/2");
    table.start_list();
    table.set(&key("a/2"), None);
    table.set(&key("a/3"), Some(Ok(copy(1))));
    assert_eq!(write(&mut table), "+a/3 -a/2");
    assert_eq!(list(&mut table, "a/2 a/4"), 2);
    assert_eq!(write(&mut table), "-a/4 +a/1");
}

#[test]
fn comparison_stops_only_if_more_than_one_and_more_than_half_are_lost() {
    for (stored, desired, withheld) in [
        ("a/1", "", 0),
        ("a/1 a/2", "", 2),
        ("a/1 a/2 b/1 b/2", "a/1 a/2", 0),
        ("a/1 a/2 b/1", "b/1", 2),
        ("a/1 a/2 a/3", "a/4 a/5 a/6", 0),
        ("a/1 a/2 a/3", "b/1 b/2 b/3", 3),
    ] {
        assert_eq!(compared(stored, desired).withheld(), withheld, "{stored} to {desired}");
    }
    let mut table = compared("a/1 a/2", "");
    table.compare(Items::new(), true);
    assert_eq!(write(&mut table), "-a/1 -a/2");
}

#[test]
fn stopped_comparison_applies_other_changes_and_resumes_when_instances_return() {
    let mut table = compared("a/1 a/2 a/3 b/1", "b/1 c/1 c/2 c/3");
    assert_eq!(write(&mut table), "+c/1 +c/2 +c/3");
    table.set(&key("c/1"), None);
    table.reconsider();
    assert_eq!((write(&mut table).as_str(), table.withheld()), ("-c/1", 3));
    table.set_service(&key("a/1").0, items("a/1 a/4"));
    table.reconsider();
    assert_eq!((write(&mut table).as_str(), table.withheld()), ("+a/4 -a/2 -a/3", 0));
}

#[test]
fn only_vanished_instances_count_towards_the_stop() {
    for (listed, written, withheld) in [
        ("!a/1 !a/2 !a/3 !a/4", "-a/1 -a/2 -a/3 -a/4", 0),
        ("!a/1 !a/2", "-a/1 -a/2 -a/3 -a/4", 0),
        ("!a/1", "-a/1", 3),
        ("!a/5 !a/6 !a/7", "", 4),
    ] {
        let mut table = compared("a/1 a/2 a/3 a/4", listed);
        assert_eq!(
            (write(&mut table).as_str(), table.withheld()),
            (written, withheld),
            "{listed}"
        );
    }
}

#[test]
fn stopped_comparison_removes_instances_that_return_as_unavailable() {
    let mut table = compared("a/1 a/2 a/3 a/4", "");
    table.apply(Vec::new(), items("!a/1"));
    table.reconsider();
    assert_eq!((write(&mut table).as_str(), table.withheld()), ("-a/1", 3));
    assert_eq!(list(&mut table, "a/1 a/2 a/3 a/4"), 1, "after a restore of the target");
    assert_eq!(write(&mut table), "-a/1");
    table.set_service(&key("a/1").0, items("!a/2"));
    table.reconsider();
    assert_eq!((write(&mut table).as_str(), table.withheld()), ("-a/2 -a/3 -a/4", 0));
    assert_eq!(table.uncopied, BTreeSet::from([key("a/2")]));
}

#[test]
fn refused_change_of_metadata_keeps_the_copy_until_it_is_drained_or_accepted() {
    let mut table = compared("a/1 a/2 a/3", "a/1 a/2 a/3");
    for id in ["a/1", "a/2", "a/3"] {
        table.set(&key(id), Some(Ok(copy(ROUTING_BITS + 2))));
    }
    assert_eq!(write_with(&mut table, &Outcome::Refused("no".into())), "+a/1 +a/2 +a/3");
    assert_eq!((write(&mut table).as_str(), table.skipped()), ("", 3));
    table.apply(Vec::new(), items("!a/1 a/2"));
    assert_eq!((write(&mut table).as_str(), table.skipped()), ("-a/1", 1));
    table.retry_refused();
    assert_eq!((write(&mut table).as_str(), table.skipped()), ("+a/3", 0));
}

#[test]
fn expected_count_allows_for_concurrent_writes() {
    let mut table = compared("a/1 a/2", "a/1 a/2 a/3");
    write_with(&mut table, &Outcome::Unknown);
    let counts = |writes| {
        (0..6)
            .filter(|count| table.may_store(*count, writes))
            .collect::<Vec<_>>()
    };
    assert_eq!((counts(0), counts(1)), (vec![2, 3], vec![1, 2, 3, 4]));
}

#[test]
fn each_removal_retries_one_refused_put_and_prefers_its_service() {
    let mut table = compared("b/1 b/2", "a/1 a/2 b/1 b/2 b/3");
    write_with(&mut table, &Outcome::Refused("full".into()));
    for (drained, retried) in [("!b/1", "+b/3"), ("!b/2", "+a/1")] {
        table.apply(Vec::new(), items(drained));
        let changes = table.take_changes();
        table.finish(&changes[0], &Outcome::Done);
        table.retry_after_removals(&changes);
        assert_eq!(write(&mut table), retried);
    }
}

#[test]
fn repair_begins_with_dead_copies_also_after_a_failed_write() {
    let mut table = compared("a/1 b/1 c/1", "a/1 b/1 c/1");
    table.start_list();
    table.finish_list(Some([(key("b/1"), 2), (key("c/2"), 1)].into()));
    for outcome in [Outcome::Unknown, Outcome::Done] {
        assert_eq!(write_with(&mut table, &outcome), "-c/2 +b/1 +c/1 +a/1");
    }
    table.set_service(&key("b/1").0, items("b/2"));
    assert_eq!(write(&mut table), "+b/2 -b/1");
}
