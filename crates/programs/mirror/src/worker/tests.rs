//! Tests of the renewals and the status of a worker. They supply the events of the source, and send no request.

use quorate_model::Origin;
use tokio::time::advance;

use super::*;
use crate::{Side, copy::Items};

/// A worker that has compared this number of stored copies with an empty source.
fn worker(status: &Status, copies: usize) -> Worker<'_> {
    let options = Options {
        origin: Origin::new("east".parse().unwrap(), false),
        namespaces: vec![status.namespace.clone()],
        allows_removal: false,
        keeps_suspect: false,
        log: |_| {},
        print: |_| {},
    };
    let target = Target::new(&Rc::new(Side::for_tests().0), &status.namespace, &options.origin).unwrap();
    let copies = (0..copies).map(|id| (("web".parse().unwrap(), format!("east.{id}").parse().unwrap()), 1));
    let listing = Listing {
        copies: copies.collect(),
        header: None,
    };
    let slots = Rc::new(Semaphore::new(1));
    let mut worker = Worker::new(
        (Source::for_tests(), None),
        target,
        listing,
        Rc::new(options),
        slots,
        status,
    );
    worker.observe(Event::All(Items::new()));
    worker
}

fn marker(is_fresh: bool) -> Event {
    Event::Marker {
        is_fresh,
        checkpoint: None,
    }
}

/// Runs the maintenance once, and returns whether it has renewed the copies.
async fn renews(worker: &mut Worker<'_>) -> bool {
    worker.pass_markers();
    worker.maintain();
    let Some(done) = worker.jobs.next().await else {
        return false;
    };
    assert!(matches!(done, Done::Renewal(Ok(()))));
    worker.finish(done);
    true
}

#[tokio::test(start_paused = true)]
async fn copies_are_renewed_only_while_the_source_is_current() {
    let status = Status::default();
    let mut worker = worker(&status, 0);
    assert!(!renews(&mut worker).await, "before the first marker");
    worker.observe(marker(true));
    assert!(renews(&mut worker).await, "after a fresh marker");
    assert!(!renews(&mut worker).await, "before the next renewal is due");
    advance(Duration::from_secs(3)).await;
    assert!(renews(&mut worker).await, "3 s after the marker");
    advance(Duration::from_secs(3)).await;
    assert!(!renews(&mut worker).await, "6 s after the marker");
    worker.observe(marker(false));
    assert!(!renews(&mut worker).await, "after a stale marker");
    worker.observe(marker(true));
    assert!(renews(&mut worker).await, "after the source has returned");
}

#[tokio::test(start_paused = true)]
async fn copies_are_not_renewed_while_removals_are_unwritten_or_withheld() {
    for (copies, withheld) in [(1, 0), (3, 3)] {
        let status = Status::default();
        let mut worker = worker(&status, copies);
        assert_eq!(worker.table.withheld(), withheld);
        worker.observe(marker(true));
        assert!(!renews(&mut worker).await, "with {copies} outdated copies");
    }
}

#[tokio::test(start_paused = true)]
async fn reset_of_a_running_watch_withholds_no_removal_and_releases_none() {
    let status = Status::default();
    let mut stopped = worker(&status, 3);
    stopped.observe(Event::Continued(Items::new()));
    assert_eq!(stopped.table.withheld(), 3);

    // The same copies, after a comparison that has passed.
    for (event, withheld) in [(Event::All(Items::new()), 3), (Event::Continued(Items::new()), 0)] {
        let mut worker = worker(&status, 3);
        worker.table.compare(Items::new(), true);
        worker.observe(event);
        assert_eq!(worker.table.withheld(), withheld);
    }
}

#[tokio::test(start_paused = true)]
async fn silent_source_counts_as_a_failure_every_five_seconds() {
    let status = Status::default();
    let mut worker = worker(&status, 0);
    for (seconds, is_heard, failures) in [(4, true, 0), (4, false, 0), (1, false, 1), (4, false, 1), (1, false, 2)] {
        advance(Duration::from_secs(seconds)).await;
        worker.observe(marker(is_heard));
        worker.publish();
        assert_eq!(status.failures.get(), failures);
    }
}

#[tokio::test(start_paused = true)]
async fn mirror_is_not_current_from_a_wrong_count_until_the_repair_is_written() {
    let status = Status::default();
    let mut worker = worker(&status, 0);
    let is_current = |worker: &mut Worker<'_>| {
        worker.advance_repair();
        worker.publish();
        status.is_current.get()
    };
    worker.observe(marker(true));
    assert!(renews(&mut worker).await && is_current(&mut worker));
    for _ in 0..2 {
        worker.check_count(Some(1), 0);
        assert!(!is_current(&mut worker), "after a wrong count");
    }
    worker.finish(Done::List(Ok(Listing::default())));
    assert!(!is_current(&mut worker), "after a list that started earlier");
    worker.maintain();
    assert!(worker.list.is_running);
    let mut listing = Listing::default();
    listing
        .copies
        .insert(("web".parse().unwrap(), "east.1".parse().unwrap()), 1);
    worker.finish(Done::List(Ok(listing)));
    assert!(!is_current(&mut worker), "before the write");
    let changes = worker.table.take_changes();
    let written = Written {
        outcomes: vec![Outcome::Done],
        ..Written::default()
    };
    worker.finish(Done::Write(changes, written));
    assert!(is_current(&mut worker), "after the write");
    advance(Duration::from_secs(3)).await;
    assert!(!is_current(&mut worker), "without a response to a probe");
}

#[tokio::test(start_paused = true)]
async fn revived_copy_interrupts_a_write_to_consul_and_goes_first_in_the_next() {
    let status = Status::default();
    let mut worker = worker(&status, 1);
    worker.observe(marker(true));
    worker.start_write();
    worker.table.start_list();
    let mut listing = Listing::default();
    let revived = ("web".parse().unwrap(), "east.9".parse().unwrap());
    listing.copies.insert(revived, 1);
    worker.finish(Done::List(Ok(listing)));
    assert!(matches!(&*worker.target, Target::Consul(it) if it.is_interrupted.get()));
    let done = worker.jobs.next().await.unwrap();
    worker.finish(done);
    worker.pass_markers();
    assert_eq!((worker.markers.len(), status.failures.get()), (1, 0));
    let changes = worker.table.take_changes();
    let ids: Vec<_> = changes.iter().map(|it| it.key.1.to_string()).collect();
    assert_eq!(ids, ["east.9", "east.0"]);
}
