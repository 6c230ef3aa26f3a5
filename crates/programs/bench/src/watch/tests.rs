//! Runs watch benchmarks against simulated servers.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicU64, AtomicUsize, Ordering},
};

use parking_lot::Mutex;
use tokio::sync::broadcast;

use super::*;
use crate::{
    deliveries::{ChangeMarker, Watcher},
    targets::{ReceiveWindow, ServerWork, WatchTarget, Writer},
};

/// More messages than are ever queued.
const QUEUE_LEN: usize = 1_024;

/// Simulated servers that inject delivery errors.
struct Fake {
    shared: Arc<Shared>,
    /// Change that is not delivered to the first watcher.
    lost: Option<u64>,
    /// Change that is delivered twice to all watchers.
    repeated: Option<u64>,
    /// Change that is replaced by a full state. The change before it is not delivered either.
    resets: Option<u64>,
    /// Change after which the stream of the first watcher ends.
    disconnected_after: Option<u64>,
    /// Error of all attempts to watch.
    rejects: Option<Error>,
    /// Whether a server dies once there are watchers, so that the work of the servers is unknown.
    dies: bool,
}

struct Shared {
    newest: Mutex<ChangeMarker>,
    changes: broadcast::Sender<ChangeMarker>,
    /// Changes that fail without an effect.
    failing: BTreeSet<u64>,
    encodes: AtomicU64,
    wakes: AtomicU64,
    unrelated: AtomicU64,
    watchers: AtomicUsize,
    frozen: AtomicUsize,
    small_windows: AtomicUsize,
    cleaned: AtomicUsize,
}

impl Fake {
    fn new(failing: impl IntoIterator<Item = u64>) -> Self {
        let shared = Shared {
            newest: Mutex::default(),
            changes: broadcast::channel(QUEUE_LEN).0,
            failing: failing.into_iter().collect(),
            encodes: AtomicU64::new(7),
            wakes: AtomicU64::new(70),
            unrelated: AtomicU64::new(0),
            watchers: AtomicUsize::new(0),
            frozen: AtomicUsize::new(0),
            small_windows: AtomicUsize::new(0),
            cleaned: AtomicUsize::new(0),
        };
        Self {
            shared: Arc::new(shared),
            lost: None,
            repeated: None,
            resets: None,
            disconnected_after: None,
            rejects: None,
            dies: false,
        }
    }

    async fn run(self, plan: WatchPlan) -> (Arc<Shared>, Result<WatchFigures, Error>) {
        self.run_until(plan, std::future::pending()).await
    }

    async fn run_until(
        self,
        plan: WatchPlan,
        stop: impl Future<Output = ()>,
    ) -> (Arc<Shared>, Result<WatchFigures, Error>) {
        let shared = Arc::clone(&self.shared);
        (shared, WatchRun::new(Arc::new(self), plan).run(stop).await)
    }
}

impl WatchTarget for Fake {
    type Connection = ();
    type Writer = Arc<Shared>;

    async fn version(&self) -> Result<String, Error> {
        Ok("fake".to_owned())
    }

    async fn prepare(&self) -> Result<(), Error> {
        Ok(())
    }

    async fn clean_up(&self) {
        self.shared.cleaned.fetch_add(1, Ordering::Relaxed);
    }

    fn writer(&self) -> Result<Arc<Shared>, Error> {
        Ok(Arc::clone(&self.shared))
    }

    async fn connect(&self, _server: usize, window: ReceiveWindow) -> Result<(), Error> {
        self.shared
            .small_windows
            .fetch_add(usize::from(window == ReceiveWindow::Small), Ordering::Relaxed);
        Ok(())
    }

    async fn watch(&self, _connection: (), watcher: &mut Watcher) -> Error {
        if let Some(error) = &self.rejects {
            return error.clone();
        }
        let is_first = self.shared.watchers.fetch_add(1, Ordering::Relaxed) == 0;
        let mut changes = {
            let newest = self.shared.newest.lock();
            watcher.record_state(*newest);
            self.shared.changes.subscribe()
        };
        while let Ok(marker) = changes.recv().await {
            self.shared.wakes.fetch_add(1, Ordering::Relaxed);
            let sequence = Some(marker.sequence);
            if self.resets == sequence {
                watcher.record_state(marker);
            } else if self.resets != Some(marker.sequence + 1) && !(is_first && self.lost == sequence) {
                watcher.record_change(marker);
            }
            if self.repeated == sequence {
                watcher.record_change(marker);
            }
            if is_first && self.disconnected_after == sequence {
                break;
            }
        }
        Error::Target("a watch stream failed: gone".to_owned())
    }

    async fn watch_without_reading(&self, _connection: ()) -> Result<Box<dyn Send>, Error> {
        self.shared.frozen.fetch_add(1, Ordering::Relaxed);
        Ok(Box::new(()))
    }

    async fn change_unrelated(&self, _caller: usize, _number: u64) -> Result<(), String> {
        self.shared.unrelated.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    async fn work(&self) -> Result<Option<ServerWork>, Error> {
        if self.dies {
            return Err(Error::Target("the server returned no status".to_owned()));
        }
        Ok(Some(ServerWork {
            encodes: self.shared.encodes.load(Ordering::Relaxed),
            evaluations: 2 * self.shared.encodes.load(Ordering::Relaxed),
            wakes: self.shared.wakes.load(Ordering::Relaxed),
        }))
    }
}

impl Writer for Arc<Shared> {
    async fn change(&mut self, marker: ChangeMarker) -> Result<(), String> {
        if self.failing.contains(&marker.sequence) {
            return Err("no".to_owned());
        }
        let mut newest = self.newest.lock();
        *newest = marker;
        // There may be no receiver any more.
        let _no_receiver = self.changes.send(marker);
        self.encodes.fetch_add(2, Ordering::Relaxed);
        Ok(())
    }
}

/// A plan of 20 changes for 30 watchers on two servers.
fn plan() -> WatchPlan {
    let address = |port: u16| format!("127.0.0.1:{port}").parse().unwrap();
    WatchPlan {
        endpoints: vec![address(1), address(2)],
        at: vec![address(1), address(2)],
        watchers: 30,
        frozen: 0,
        connections: Some(2),
        instances: 1,
        time: Duration::from_secs(20),
        interval: Duration::from_secs(1),
        unrelated: 0,
        pids: Vec::new(),
    }
}

/// Sequence number of a measured change, after the changes of the warm-up.
fn counted(number: u64) -> u64 {
    5 + number
}

fn quick() -> WatchPlan {
    WatchPlan {
        time: Duration::from_millis(200),
        interval: Duration::from_millis(10),
        ..plan()
    }
}

#[tokio::test]
async fn all_changes_are_delivered_once_and_server_work_is_averaged() {
    let (shared, figures) = Fake::new([]).run(quick()).await;
    let figures = figures.unwrap();
    assert!((1..=20).contains(&figures.changes), "{figures:?}");
    assert_eq!(figures.deliveries, 30 * figures.changes, "{figures:?}");
    assert_eq!((figures.lost, figures.repeated, figures.reordered), (0, 0, 0));
    assert_eq!((figures.resets, figures.broken, figures.failed_changes), (0, 0, 0));
    assert_eq!(
        figures.wakes,
        Some(30 * figures.changes),
        "without those of the warm-up"
    );
    // Two for each change, on two servers.
    assert_eq!(
        (figures.encodes_per_change, figures.evaluations_per_change),
        (Some(1.0), Some(2.0))
    );
    assert!(figures.p50_ms <= figures.p99_ms && figures.p50_ms <= figures.call_p50_ms);
    assert_eq!(
        (figures.rss_per_watcher_bytes, figures.server_cpu_seconds),
        (None, None)
    );
    assert!(figures.notes[0].contains("no visible process"), "{figures:?}");
    assert_eq!(shared.cleaned.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn lost_repeated_and_covered_changes_are_counted() {
    let fake = Fake {
        lost: Some(counted(2)),
        repeated: Some(counted(3)),
        resets: Some(counted(5)),
        ..Fake::new([])
    };
    let plan = WatchPlan {
        time: Duration::from_secs(2),
        interval: Duration::from_millis(100),
        ..plan()
    };
    let (_, figures) = fake.run(plan).await;
    let figures = figures.unwrap();
    assert!(figures.changes >= 6, "{figures:?}");
    assert_eq!((figures.lost, figures.repeated), (1, 30));
    assert_eq!((figures.resets, figures.covered_by_resets), (30, 60));
    // Not delivered: the change that the state replaced, the one before it, and the lost one.
    assert_eq!(figures.deliveries, 30 * (figures.changes - 2) - 1);
}

#[tokio::test]
async fn changes_after_a_disconnect_are_lost() {
    let fake = Fake {
        disconnected_after: Some(counted(1)),
        ..Fake::new([])
    };
    let (_, figures) = fake.run(quick()).await;
    let figures = figures.unwrap();
    assert_eq!((figures.broken, figures.lost), (1, figures.changes - 1), "{figures:?}");
    assert!(
        figures.notes.iter().any(|note| note == "a watch stream failed: gone"),
        "{figures:?}"
    );
}

#[tokio::test]
async fn failed_changes_need_no_delivery_and_ten_in_a_row_abort_the_run() {
    let (_, figures) = Fake::new([counted(1)]).run(quick()).await;
    let figures = figures.unwrap();
    assert_eq!((figures.failed_changes, figures.lost), (1, 0), "{figures:?}");
    // The failures end this run, not its time.
    let plan = WatchPlan {
        interval: Duration::from_millis(1),
        ..plan()
    };
    let (shared, failed) = Fake::new(6..=1_000).run(plan).await;
    assert!(
        matches!(&failed, Err(Error::Target(problem)) if problem.contains("10 changes in a row")),
        "{failed:?}"
    );
    assert_eq!(shared.cleaned.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn unrelated_changes_wake_no_session() {
    let plan = WatchPlan {
        unrelated: 1_000,
        ..plan()
    };
    let (shared, figures) = Fake::new([]).run(plan).await;
    let figures = figures.unwrap();
    assert_eq!((figures.unrelated_writes, figures.wakes), (1_000, Some(0)));
    assert_eq!(shared.unrelated.load(Ordering::Relaxed), 1_000);
    assert_eq!((figures.changes, figures.deliveries, figures.lost), (1, 30, 0));
}

#[tokio::test]
async fn frozen_watchers_use_separate_connections() {
    let plan = WatchPlan { frozen: 150, ..quick() };
    let (shared, figures) = Fake::new([]).run(plan).await;
    assert_eq!(figures.unwrap().frozen, 150);
    assert_eq!(shared.frozen.load(Ordering::Relaxed), 150);
    assert_eq!(shared.small_windows.load(Ordering::Relaxed), 2);
}

#[tokio::test]
async fn rejected_watch_aborts_the_run_and_cleans_up() {
    let rejection = Error::Refused("no".to_owned());
    let fake = Fake {
        rejects: Some(rejection.clone()),
        ..Fake::new([])
    };
    let (shared, failed) = fake.run(plan()).await;
    assert_eq!(failed, Err(rejection));
    assert_eq!(shared.cleaned.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn results_without_a_dead_server_are_still_reported() {
    let mut server = std::process::Command::new("sleep").arg("60").spawn().unwrap();
    let plan = WatchPlan {
        pids: vec![server.id()],
        ..quick()
    };
    let fake = Fake {
        dies: true,
        ..Fake::new([])
    };
    let shared = Arc::clone(&fake.shared);
    let dying = async {
        while shared.watchers.load(Ordering::Relaxed) == 0 {
            tokio::task::yield_now().await;
        }
        server.kill().unwrap();
        server.wait().unwrap();
    };
    let ((_, figures), ()) = tokio::join!(fake.run(plan), dying);
    let figures = figures.unwrap();
    assert_eq!((figures.deliveries, figures.lost), (30 * figures.changes, 0));
    assert_eq!((figures.encodes_per_change, figures.wakes), (None, None));
    assert_eq!(
        (figures.rss_per_watcher_bytes, figures.server_cpu_seconds),
        (None, None)
    );
    let count_notes = |part: &str| figures.notes.iter().filter(|note| note.contains(part)).count();
    assert_eq!(
        (count_notes("returned no status"), count_notes("cannot be inspected")),
        (1, 1)
    );
}

#[tokio::test]
async fn stopped_run_cleans_up() {
    let fake = Fake::new([]);
    let shared = Arc::clone(&fake.shared);
    let watchers_open = async move {
        while shared.watchers.load(Ordering::Relaxed) == 0 {
            tokio::task::yield_now().await;
        }
    };
    let (shared, stopped) = fake.run_until(plan(), watchers_open).await;
    assert_eq!(stopped, Err(Error::Stopped));
    assert_eq!(shared.cleaned.load(Ordering::Relaxed), 1);
}

#[test]
fn default_is_one_connection_for_100_watchers() {
    let shared = |watchers, limit| {
        connections(&WatchPlan {
            watchers,
            connections: limit,
            ..plan()
        })
    };
    let cases = [
        (1, None),
        (2, None),
        (200, None),
        (201, None),
        (10_000, None),
        (10_000, Some(7)),
        (3, Some(7)),
    ];
    let found = cases.map(|(watchers, limit)| shared(watchers, limit));
    assert_eq!(found, [1, 2, 2, 4, 100, 7, 3]);
}

#[tokio::test]
async fn invalid_plans_are_rejected() {
    let plans = [
        WatchPlan { watchers: 0, ..plan() },
        WatchPlan {
            watchers: WATCHERS_MAX + 1,
            ..plan()
        },
        WatchPlan {
            frozen: WATCHERS_MAX + 1,
            ..plan()
        },
        WatchPlan {
            connections: Some(0),
            ..plan()
        },
        WatchPlan { instances: 0, ..plan() },
        WatchPlan {
            instances: INSTANCES_PER_SERVICE_MAX + 1,
            ..plan()
        },
        WatchPlan {
            time: Duration::ZERO,
            ..plan()
        },
        WatchPlan {
            interval: Duration::ZERO,
            ..plan()
        },
        WatchPlan {
            interval: Duration::from_nanos(1),
            ..plan()
        },
        WatchPlan {
            endpoints: Vec::new(),
            ..plan()
        },
    ];
    for plan in plans {
        assert!(
            matches!(watch(&plan, std::future::pending()).await, Err(Error::Plan(_))),
            "{plan:?}"
        );
    }
}
