//! Tests of the renewals of a worker. They supply the events of the source, and send no request.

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
    let mut worker = Worker::new(Source::for_tests(), target, listing, Rc::new(options), slots, status);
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
