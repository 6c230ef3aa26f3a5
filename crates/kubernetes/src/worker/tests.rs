//! Tests of the loop with a direction that only counts its writes, in simulated time.

use std::{
    cell::{Cell, RefCell},
    future::{pending, ready},
    rc::Rc,
};

use tokio::time::{sleep, timeout};

use super::*;
use crate::{
    report::Report,
    testing::{args, name},
};

/// The name of a service selects how its check or its writes fail.
#[derive(Clone, Default)]
struct Counter {
    changed: Rc<RefCell<Vec<ServiceName>>>,
    is_current: Rc<Cell<bool>>,
    problem: Option<Problem>,
    writes: Rc<RefCell<Vec<String>>>,
    settled: Rc<RefCell<Vec<String>>>,
}

impl Direction for Counter {
    type Effect = ();

    async fn observe(&mut self) -> Vec<ServiceName> {
        if self.changed.borrow().is_empty() {
            pending::<()>().await;
        }
        self.changed.take()
    }

    fn is_current(&self) -> bool {
        self.is_current.get() && self.changed.borrow().is_empty()
    }

    fn problems(&self) -> Vec<Problem> {
        self.problem.iter().cloned().collect()
    }

    fn plan(&mut self, service: &ServiceName) -> Work<()> {
        let (log, service) = (Rc::clone(&self.writes), service.to_string());
        let check = (service == "unreadable").then(|| ready(Err(Problem::new(Reason::Denied, "no"))).boxed_local());
        let changed = Rc::clone(&self.changed);
        let writes = async move {
            log.borrow_mut().push(service.clone());
            let mut done = Done::default();
            match service.as_str() {
                "refused" => done.failures.push(Problem::new(Reason::Refused, "quota")),
                "broken" => done.failures.push(Problem::new(Reason::ServerError, "500")),
                "down" => done.failures.push(Problem::new(Reason::Unavailable, "503")),
                "busy" => {
                    changed.borrow_mut().push(name("busy"));
                    sleep(Duration::from_secs(1)).await;
                }
                "hanging" => pending().await,
                _ => done.writes = 1,
            }
            done
        };
        let writes = writes.boxed_local();
        Work {
            instances: 1,
            skipped: Vec::new(),
            changes: Vec::new(),
            next: Next::Job { check, writes },
        }
    }

    fn record(&mut self, _: &ServiceName, (): ()) -> Option<Instant> {
        None
    }

    fn settle(&mut self, service: &ServiceName) {
        self.settled.borrow_mut().push(service.to_string());
    }

    fn acknowledge(&mut self) {}
}

impl Counter {
    fn with_changes(services: &[&str]) -> Self {
        let counter = Self::default();
        counter.changed.replace(services.iter().copied().map(name).collect());
        counter.is_current.set(true);
        counter
    }

    fn writes_of(&self, service: &str) -> usize {
        self.writes
            .borrow()
            .iter()
            .filter(|written| *written == service)
            .count()
    }

    /// Runs a worker for at most a minute. Returns the result of a single pass, and the problems.
    async fn run(&self, flags: &str) -> (Option<bool>, String) {
        let (mut report, args) = (Report::default(), args(flags));
        let (connection, scope) = (report.add("connection", ""), report.add("export", "shop"));
        connection.set_current(true);
        let result = timeout(Duration::from_mins(1), run(self.clone(), &args, &scope, &connection)).await;
        (result.ok(), report.problems())
    }
}

#[tokio::test(start_paused = true)]
async fn changes_wait_until_both_sides_are_current() {
    let counter = Counter::with_changes(&["web"]);
    counter.is_current.set(false);
    let outage = async {
        sleep(Duration::from_secs(50)).await;
        assert_eq!(counter.writes_of("web"), 0);
        counter.is_current.set(true);
    };
    tokio::join!(counter.run(""), outage);
    assert_eq!(counter.writes_of("web"), 1);
}

#[tokio::test(start_paused = true)]
async fn failing_service_is_retried_with_pauses_and_stops_no_other_service() {
    let counter = Counter::with_changes(&["hanging", "refused", "web"]);
    let (_, problems) = counter.run("").await;
    assert_eq!(problems, "export shop/refused: refused: quota\n");
    assert_eq!((counter.writes_of("web"), counter.writes_of("refused")), (1, 8));
    let is_settled = |service: &str| counter.settled.borrow().iter().any(|settled| settled == service);
    assert!(is_settled("web") && is_settled("refused") && !is_settled("hanging"));
}

#[tokio::test(start_paused = true)]
async fn failed_check_prevents_the_writes_and_fails_a_single_pass() {
    for flags in ["--purge", "--dry-run"] {
        let counter = Counter::with_changes(&["unreadable"]);
        let expected = (Some(false), "export shop/unreadable: denied: no\n".to_owned());
        assert_eq!(counter.run(flags).await, expected, "{flags}");
        assert_eq!(counter.writes_of("unreadable"), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_dry_run_skips_the_writes_of_a_single_pass() {
    for (flags, writes) in [("--purge", 1), ("--dry-run", 0), ("--purge --dry-run", 0)] {
        let counter = Counter::with_changes(&["web"]);
        assert_eq!(counter.run(flags).await.0, Some(true), "{flags}");
        assert_eq!(counter.writes_of("web"), writes, "{flags}");
    }
}

#[tokio::test(start_paused = true)]
async fn single_pass_fails_if_a_side_cannot_be_listed() {
    let counter = Counter {
        problem: Some(Problem::new(Reason::Unavailable, "down")),
        ..Counter::default()
    };
    let expected = (Some(false), "export shop: unavailable: down\n".to_owned());
    assert_eq!(counter.run("--purge").await, expected);
}

#[tokio::test(start_paused = true)]
async fn repeated_server_errors_are_settled_and_an_outage_is_not() {
    let counter = Counter::with_changes(&["broken", "down"]);
    counter.run("").await;
    // The first three of the eight attempts are not settled.
    assert_eq!(counter.writes_of("broken"), 8);
    assert_eq!(*counter.settled.borrow(), ["broken"; 5]);
}

#[tokio::test(start_paused = true)]
async fn job_is_settled_although_its_service_has_changed_again() {
    let counter = Counter::with_changes(&["busy"]);
    counter.run("").await;
    assert!(counter.settled.borrow().len() > 1);
}
