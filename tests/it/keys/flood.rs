//! The longest values, written without a pause, disturb neither leases nor the leader.

use std::{cell::Cell, time::Duration};

use futures::future::join_all;
use quorate_tests::{Cluster, LeaseHolders, SETTLED_WITHIN, report_figure};

use crate::keys::calls::{Store, VALUE_LEN_MAX, binary, put};

/// Concurrent puts at each member.
const WRITERS_PER_MEMBER: usize = 8;

/// Keys that are overwritten in turn.
const KEYS: u64 = 100;

/// Fewest values: 500 MiB, so that each member takes several snapshots.
const VALUES_MIN: u64 = 1_000;

const LEASES: usize = 30;

/// A third of the default, so that a shorter stall makes a lease lapse.
const TTL: Duration = Duration::from_secs(5);

/// Fewest renewals during the writes: those of four TTLs.
const RENEWALS_MIN: u64 = 4 * 3 * LEASES as u64;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: faults"]
async fn no_lease_lapses_and_the_leader_stays_while_the_longest_values_are_written() {
    let cluster = Cluster::start(3).await;
    let holders = LeaseHolders::start(&cluster, "web", LEASES, TTL).await;
    let term = cluster.leader().await.wait_ready().await.header.term;
    let stores = join_all(cluster.members().iter().map(Store::of)).await;

    let (values, template) = (Cell::new(0), binary(VALUE_LEN_MAX, 0));
    let write = async |store: &Store| {
        while values.get() < VALUES_MIN || holders.renewal_counts().answered < RENEWALS_MIN {
            let number = values.replace(values.get() + 1);
            let value = [&number.to_be_bytes(), &template[8..]].concat();
            let written = store.put_key(put(&format!("large/{}", number % KEYS), value)).await;
            assert_eq!(written.unwrap().changed, 1);
        }
    };
    let writers = stores.iter().cycle().take(WRITERS_PER_MEMBER * stores.len());
    join_all(writers.map(write)).await;

    cluster.converge(SETTLED_WITHIN).await;
    for member in cluster.members() {
        let status = member.wait_ready().await;
        assert_eq!(status.header.term, term, "an election happened: {}", member.log());
        assert_eq!(status.value.leases.lapsed, 0, "{}", member.log());
    }
    let renewals = holders.renewal_counts();
    report_figure(format_args!("{} values of 512 KiB beside {renewals:?}", values.get()));
    assert_eq!((renewals.revived, renewals.unknown), (0, 0), "leases have lapsed");
}
