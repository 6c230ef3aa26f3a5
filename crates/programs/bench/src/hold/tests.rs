//! Holds leases on simulated servers, in simulated time.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering},
};

use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::*;
use crate::targets::{FrameResult, RenewalStream};

/// Servers in memory.
#[derive(Default)]
struct Fake {
    next: AtomicU64,
    /// Servers that do not answer renewals.
    unresponsive: Vec<usize>,
    /// Number of renewals by server and lease.
    renewed: Arc<Mutex<BTreeMap<(usize, u64), u64>>>,
    revoked: AtomicU64,
    registered: AtomicU64,
    /// Lease that is reported as lapsed by each renewal.
    lapsing: Option<u64>,
}

impl LeaseTarget for Fake {
    async fn version(&self) -> Result<String, Error> {
        Ok("0".to_owned())
    }

    fn server_count(&self) -> usize {
        3
    }

    async fn grant(&self, _server: usize, _ttl: LeaseTtl) -> Result<u64, String> {
        Ok(self.next.fetch_add(1, Ordering::Relaxed) + 1)
    }

    async fn register(&self, _server: usize, _offset: usize, leases: &[u64]) -> Result<(), String> {
        self.registered.fetch_add(leases.len() as u64, Ordering::Relaxed);
        Ok(())
    }

    async fn revoke(&self, _server: usize, _lease: u64) {
        self.revoked.fetch_add(1, Ordering::Relaxed);
    }

    fn renew(&self, server: usize) -> RenewalStream {
        let (frames, mut waiting) = mpsc::unbounded_channel::<(u64, Vec<u64>)>();
        let (results_sender, results_receiver) = mpsc::channel(8);
        let (renewed, lapsing) = (Arc::clone(&self.renewed), self.lapsing);
        let is_unresponsive = self.unresponsive.contains(&server);
        let mut pump = JoinSet::new();
        pump.spawn(async move {
            while let Some((frame, leases)) = waiting.recv().await {
                if is_unresponsive {
                    continue;
                }
                let lapsed = leases.iter().filter(|lease| Some(**lease) == lapsing).count() as u64;
                for lease in &leases {
                    *renewed.lock().entry((server, *lease)).or_default() += 1;
                }
                let result = FrameResult {
                    frame,
                    renewed: leases.len() as u64 - lapsed,
                    lapsed,
                };
                let _closed = results_sender.send(result).await;
            }
        });
        RenewalStream {
            frames,
            results: results_receiver,
            tasks: pump,
        }
    }

    async fn log_index(&self) -> Result<u64, String> {
        Ok(7)
    }

    async fn lapsed(&self, _leases: &[u64]) -> Result<u64, String> {
        Ok(0)
    }
}

fn plan() -> HoldPlan {
    HoldPlan {
        endpoints: vec!["127.0.0.1:1".parse().unwrap()],
        leases: 3_000,
        ttl: LeaseTtl::from_ms(6_000).unwrap(),
        time: Duration::from_secs(20),
        register: false,
        pids: Vec::new(),
    }
}

#[tokio::test(start_paused = true)]
async fn leases_are_renewed_every_third_of_their_ttl_at_one_server() {
    let target = Arc::new(Fake::default());
    let plan = HoldPlan {
        register: true,
        ..plan()
    };
    let figures = run_hold(Arc::clone(&target), &plan).await.unwrap();
    assert!(figures.is_held(), "{figures:?}");
    // 3,000 leases every 2 s.
    assert!((figures.renewals_per_second - 1_500.0).abs() < 10.0, "{figures:?}");
    assert_eq!((figures.log_entries_from_renewals, figures.server_cores), (0, None));
    let renewed = target.renewed.lock();
    assert_eq!(renewed.len(), 3_000, "each lease is renewed at one server");
    let per_server =
        [0, 1, 2].map(|server_number| renewed.keys().filter(|(server, _)| *server == server_number).count());
    assert_eq!(per_server, [1_000; 3]);
    // 2 s before the measurement, 20 s of it, and 1 s afterwards.
    assert!(renewed.values().all(|count| (11..=13).contains(count)), "{renewed:?}");
    assert_eq!(target.revoked.load(Ordering::Relaxed), 3_000);
    assert_eq!(target.registered.load(Ordering::Relaxed), 3_000);
}

#[tokio::test(start_paused = true)]
async fn leases_of_an_unresponsive_server_are_renewed_at_another() {
    let target = Arc::new(Fake {
        unresponsive: vec![1],
        ..Fake::default()
    });
    let figures = run_hold(Arc::clone(&target), &plan()).await.unwrap();
    // The failing server was detected before the measurement began.
    assert!(figures.is_held(), "{figures:?}");
    assert!((figures.renewals_per_second - 1_500.0).abs() < 10.0, "{figures:?}");
    let all_unresponsive = Fake {
        unresponsive: vec![0, 1, 2],
        ..Fake::default()
    };
    let figures = run_hold(Arc::new(all_unresponsive), &plan()).await.unwrap();
    assert!(figures.late_renewals >= 29_000, "{figures:?}");
    assert!(figures.renewals_per_second.abs() < f64::EPSILON, "{figures:?}");
}

#[tokio::test(start_paused = true)]
async fn lapsed_leases_are_counted() {
    let target = Fake {
        lapsing: Some(1_234),
        ..Fake::default()
    };
    let figures = run_hold(Arc::new(target), &plan()).await.unwrap();
    assert!((11..=13).contains(&figures.false_lapses), "{figures:?}");
}

#[tokio::test]
async fn invalid_plans_are_rejected() {
    for plan in [
        HoldPlan { leases: 0, ..plan() },
        HoldPlan {
            leases: LEASES_MAX + 1,
            ..plan()
        },
        HoldPlan {
            time: Duration::ZERO,
            ..plan()
        },
        HoldPlan {
            endpoints: Vec::new(),
            ..plan()
        },
    ] {
        assert!(matches!(hold(&plan).await, Err(Error::Plan(_))));
    }
}
