//! Changes cross the delay between two sites, and `drain --wait` waits for the watchers of both.

use quorate_tests::{Program, SETTLED_WITHIN, Site, WAN_DELAY, Wan};
use tokio::time::Instant;

use super::sites::{View, ids, register};

/// Several barriers of a mirror at its target. It must not acknowledge a change when one of them times out.
const BEYOND_BARRIER: &str = "--wait-timeout=5s";

/// Five round trips between the sites.
const BRIEFLY: &str = "--wait-timeout=1s";

/// A running `drain --wait` of an instance of `web`.
pub(super) struct Drain<'a> {
    site: &'a Site,
    id: String,
    program: Program,
}

// === impl Drain ===

impl<'a> Drain<'a> {
    pub(super) fn start(site: &'a Site, instance: &str) -> Self {
        let id = format!("--id={instance}");
        let command = ["drain", "web", &id, "--wait", "--wait-timeout=4m"];
        let program = site.spawn(&format!("drain-{instance}"), &command);
        Self { site, id, program }
    }

    /// Asserts that a second drain of the instance times out, and that the first one is still waiting after that.
    async fn assert_waits(&mut self, timeout: &str) {
        let command = ["drain", "web", &self.id, "--wait", timeout];
        self.site.cluster.run(&command).await.exited_with(4);
        assert_eq!(self.program.process.exit_status(), None, "the drain has returned");
    }

    pub(super) async fn assert_succeeds(mut self) {
        let status = self.program.process.wait_for_exit(SETTLED_WITHIN).await;
        assert!(status.success(), "the drain has ended with {status}");
    }
}

#[tokio::test]
#[ignore = "long: mirrors"]
async fn no_change_arrives_before_the_delay_between_the_sites() {
    let Some(wan) = Wan::make(2) else { return };
    let (west, east) = (wan.site("west", 1).await, wan.site("east", 1).await);
    register(&east, "0", 80).await;
    let _mirror = west.mirror_from(&east, &[]).await;
    let (mut view, mut expected) = (View::open(&west), ids(["east.0"]));
    view.wait_for(&expected).await;
    for number in 1..=20 {
        let started = Instant::now();
        register(&east, &number.to_string(), 80).await;
        expected.insert(format!("east.{number}"));
        view.wait_for(&expected).await;
        // A slow machine cannot violate a lower bound.
        let took = started.elapsed();
        assert!(took >= WAN_DELAY, "change {number} has arrived after {took:?}");
    }
}

#[tokio::test]
#[ignore = "long: mirrors"]
async fn drain_waits_for_the_watchers_of_both_clusters() {
    let Some(wan) = Wan::make(2) else { return };
    let (west, east) = (wan.site("west", 1).await, wan.site("east", 1).await);
    for instance in ["a", "b", "c"] {
        register(&east, instance, 80).await;
    }
    let _mirror = west.mirror_from(&east, &["--standby"]).await;
    let (mut near, mut far) = (View::open(&east), View::open(&west));
    near.wait_for(&ids(["a", "b", "c"])).await;
    far.wait_for(&ids(["east.a", "east.b", "east.c"])).await;

    let mut drain = Drain::start(&east, "a");
    near.wait_for(&ids(["b", "c"])).await;
    far.wait_for(&ids(["east.b", "east.c"])).await;
    near.watcher.acknowledge();
    drain.assert_waits(BEYOND_BARRIER).await;
    // The mirror applies later changes while it withholds its acknowledgement.
    register(&east, "d", 80).await;
    far.wait_for(&ids(["east.b", "east.c", "east.d"])).await;
    far.watcher.acknowledge();
    drain.assert_succeeds().await;

    let mut drain = Drain::start(&east, "b");
    near.wait_for(&ids(["c", "d"])).await;
    far.wait_for(&ids(["east.c", "east.d"])).await;
    far.watcher.acknowledge();
    drain.assert_waits(BRIEFLY).await;
    near.watcher.acknowledge();
    drain.assert_succeeds().await;
}

#[tokio::test]
#[ignore = "long: mirrors"]
async fn simultaneous_drains_with_mirrors_in_both_directions_wait_only_for_the_watchers() {
    let Some(wan) = Wan::make(2) else { return };
    let (west, east) = (wan.site("west", 1).await, wan.site("east", 1).await);
    let instances = ["a", "b", "c"];
    for instance in instances {
        register(&west, instance, 80).await;
        register(&east, instance, 81).await;
    }
    let _mirrors = [west.mirror_from(&east, &[]).await, east.mirror_from(&west, &[]).await];
    let mut views = [View::open(&west), View::open(&east)];
    let wait_for = async |views: &mut [View; 2], instances: &[&str]| {
        for (view, origin) in views.iter_mut().zip(["east", "west"]) {
            let with_copies = instances
                .iter()
                .flat_map(|id| [(*id).to_owned(), format!("{origin}.{id}")]);
            view.wait_for(&ids(with_copies)).await;
        }
    };
    wait_for(&mut views, &instances).await;

    // Each watcher is the last one to acknowledge once.
    for late in 0..views.len() {
        let mut drains = [&west, &east].map(|site| Drain::start(site, instances[late]));
        wait_for(&mut views, &instances[late + 1..]).await;
        views[1 - late].watcher.acknowledge();
        for drain in &mut drains {
            drain.assert_waits(BRIEFLY).await;
        }
        views[late].watcher.acknowledge();
        for drain in drains {
            drain.assert_succeeds().await;
        }
    }
}
