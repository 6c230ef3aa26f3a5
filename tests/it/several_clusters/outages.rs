//! Copies outlive an outage of their source or mirror, and are correct after it.

use std::{collections::BTreeMap, time::Duration};

use quorate_model::{Availability, Filter, Liveness};
use quorate_tests::{
    LeaseHolders, Program, SETTLED_WITHIN, Site, TrafficMode, WAN_DELAY, Wan, ensure, eventually, id, parts,
    registration, service,
};

use super::sites::{ids, register, wait_for_response};

/// So many lapses of ordinary leases would raise a guard for the whole target.
const COPIES: u16 = 20;

/// A source with instances of `web`, and a target with their copies beside leased instances of `local`.
struct Testbed {
    mirror: Option<Program>,
    holders: LeaseHolders,
    /// The port of each available instance of the source, by the id of its copy.
    expected: BTreeMap<String, u16>,
    source: Site,
    target: Site,
    wan: Wan,
}

// === impl Testbed ===

impl Testbed {
    async fn start(source_members: u64, flags: &[&str]) -> Option<Self> {
        let wan = Wan::make(source_members + 1)?;
        let (target, source) = (wan.site("west", 1).await, wan.site("east", source_members).await);
        let mut expected = BTreeMap::new();
        for number in 0..COPIES {
            register(&source, &number.to_string(), 80).await;
            expected.insert(format!("east.{number}"), 80);
        }
        let testbed = Self {
            mirror: Some(target.mirror_from(&source, flags).await),
            holders: LeaseHolders::start(&target.cluster, "local", 3, Duration::from_secs(6)).await,
            expected,
            source,
            target,
            wan,
        };
        testbed.wait_for_copies(Liveness::Live).await;
        Some(testbed)
    }

    /// Waits until the default response of the target has exactly the expected copies, and it stores no others.
    async fn wait_for_copies(&self, liveness: Liveness) {
        let (client, web) = (self.target.cluster.client(), service("web"));
        eventually(SETTLED_WITHIN, &format!("the copies are {liveness:?}"), async || {
            let found = client.resolve(&web, Filter::default()).await.unwrap().value.instances;
            let matching = found.iter().filter(|copy| copy.liveness() == liveness);
            let ports: BTreeMap<String, u16> = matching
                .map(|copy| {
                    (
                        copy.key().id.to_string(),
                        copy.spec().endpoints().as_slice()[0].port.get(),
                    )
                })
                .collect();
            ensure(ports == self.expected, format!("{ports:?}"))?;
            let stored = client.list_instances(&web).await.unwrap().value.instances.len();
            ensure(stored == ports.len(), format!("{stored} copies are stored"))
        })
        .await;
    }

    /// Asserts that all copies stay as suspect ones, and that no guard keeps a dead local instance.
    async fn assert_copies_are_kept_without_a_guard(&self) {
        self.wait_for_copies(Liveness::Suspect).await;
        let client = self.target.cluster.client();
        assert_eq!(client.list_guards().await.unwrap().value, []);
        self.holders.pause([0]);
        wait_for_response(&self.target, "local", &ids(["holder-1", "holder-2"])).await;
        assert_eq!(client.list_guards().await.unwrap().value, []);
        self.wait_for_copies(Liveness::Suspect).await;
    }

    /// Removes, drains, moves and adds instances through a member of the source. Most stay, because a mirror withholds
    /// the removal of most copies.
    async fn change_source(&mut self, member: u64) {
        let (member, web) = (self.source.cluster.member(member), service("web"));
        let client = member.client();
        eventually(SETTLED_WITHIN, "the source accepts writes", async || {
            client.deregister(&web, &id("0"), None).await
        })
        .await;
        let draining = Availability::Draining;
        client.set_availability(&web, &id("1"), None, draining).await.unwrap();
        self.expected.retain(|copy, _| copy != "east.0" && copy != "east.1");
        for (instance, port) in [("2", 81), ("new", 82)] {
            let options = registration(parts(port));
            client.register(&web, &id(instance), options).await.unwrap();
            self.expected.insert(format!("east.{instance}"), port);
        }
    }
}

#[tokio::test]
#[ignore = "long: mirrors"]
async fn copies_outlive_a_partition() {
    let Some(mut testbed) = Testbed::start(1, &["--standby"]).await else {
        return;
    };
    testbed.source.partition();
    testbed.assert_copies_are_kept_without_a_guard().await;
    testbed.change_source(1).await;
    testbed.source.reconnect();
    testbed.wait_for_copies(Liveness::Live).await;
}

#[tokio::test]
#[ignore = "long: mirrors"]
async fn copies_outlive_a_killed_mirror() {
    let Some(mut testbed) = Testbed::start(1, &[]).await else {
        return;
    };
    testbed.mirror.take().unwrap().process.kill();
    testbed.assert_copies_are_kept_without_a_guard().await;
    testbed.change_source(1).await;
    testbed.mirror = Some(testbed.target.mirror_from(&testbed.source, &[]).await);
    testbed.wait_for_copies(Liveness::Live).await;
}

#[tokio::test]
#[ignore = "long: mirrors"]
async fn copies_outlive_a_source_without_a_quorum() {
    let Some(mut testbed) = Testbed::start(3, &[]).await else {
        return;
    };
    for number in [2, 3] {
        testbed.source.cluster.member(number).kill();
    }
    testbed.assert_copies_are_kept_without_a_guard().await;
    testbed.source.cluster.member(2).start();
    testbed.change_source(1).await;
    testbed.wait_for_copies(Liveness::Live).await;
}

/// The isolated member still serves the watch, while the majority accepts changes that the mirror cannot see.
#[tokio::test]
#[ignore = "long: mirrors"]
async fn copies_become_suspect_if_the_mirror_reaches_only_a_minority_of_the_source() {
    let Some(mut testbed) = Testbed::start(3, &["--standby"]).await else {
        return;
    };
    testbed.source.partition();
    testbed.source.relays[0].set_both(TrafficMode::Delayed(WAN_DELAY));
    testbed.wan.isolate_first_member(&testbed.source);
    testbed.assert_copies_are_kept_without_a_guard().await;
    testbed.change_source(2).await;
    testbed.wan.heal();
    testbed.wait_for_copies(Liveness::Live).await;
}
