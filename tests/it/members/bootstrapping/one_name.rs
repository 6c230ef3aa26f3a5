//! Nodes with one name for all of them in `peers`, as in Kubernetes and Compose, never form two clusters.

use std::{collections::BTreeSet, fs::OpenOptions, io::Write as _};

use futures::{StreamExt as _, stream};
use quorate_tests::{
    Cluster, Loopback, Member, MemberAddresses, ProcessEnvironment, READY_WITHIN, ensure, eventually, report_figure,
    run_program, seed, skip,
};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng, seq::SliceRandom as _};

use super::wait_for_log;

const NAME: &str = "all.quorate.test";

/// Runs a command with its first argument as the hosts file.
const WITH_HOSTS: &str = r#"mount --bind "$0" /etc/hosts && exec "$@""#;

/// A step of a first start.
#[derive(Debug, Clone, Copy)]
enum Step {
    /// The name gains the address of this node.
    Publish(usize),
    /// The node starts.
    Start(usize),
}

/// Three nodes, whose processes start and whose addresses appear in a random order. Returns the number of clusters.
async fn first_start(seed: u64, expects: bool) -> usize {
    let mut random = SmallRng::seed_from_u64(seed);
    let (addresses, mut cluster) = ([(); 3].map(|()| Loopback::claim()), Cluster::empty());
    let path = cluster.files().join("hosts");
    let mut hosts = OpenOptions::new().create(true).append(true).open(&path).unwrap();
    let wrapper = ["unshare", "--mount", "sh", "-c", WITH_HOSTS, path.to_str().unwrap()];
    let environment = ProcessEnvironment {
        wrapper: wrapper.map(str::to_owned).into(),
        // All lines of the name count, and no lookup leaves this machine.
        variables: [("RESOLV_MULTI", "on"), ("RES_OPTIONS", "attempts:0")]
            .map(|(name, value)| (name.to_owned(), value.into()))
            .into(),
        ..ProcessEnvironment::default()
    };
    let mut flags = vec![format!("--peers={NAME}:7400")];
    flags.extend(expects.then(|| "--expect=3".to_owned()));
    let mut steps: Vec<Step> = (0..3)
        .flat_map(|node| [Step::Publish(node), Step::Start(node)])
        .collect();
    steps.shuffle(&mut random);
    for (index, step) in steps.into_iter().enumerate() {
        match step {
            Step::Publish(node) => writeln!(hosts, "{} {NAME}", addresses[node].port(0).ip()).unwrap(),
            Step::Start(node) => {
                let (client, peer) = (addresses[node].port(7300), addresses[node].port(7400));
                cluster.add_with(environment.clone(), MemberAddresses { client, peer }, &flags);
            }
        }
        // Some steps are seconds apart, so that nodes decide with a partial view.
        if let Some(last) = cluster
            .members()
            .last()
            .filter(|_| index < 5 && random.random_bool(0.3))
        {
            wait_for_log(last, "still waiting").await;
        }
    }
    if !expects {
        for member in cluster.members() {
            wait_for_log(member, "leads to 3 nodes: list each node in `peers`, or set --expect").await;
        }
        let has_bootstrapped = |member: &&Member| member.log().contains("bootstrapping a cluster");
        return cluster.members().iter().filter(has_bootstrapped).count();
    }
    let mut clusters = BTreeSet::new();
    for member in cluster.members() {
        clusters.insert(member.wait_ready().await.header.cluster_id);
    }
    eventually(READY_WITHIN, "the cluster has three voters", async || {
        let members = cluster.member(1).wait_ready().await.value.members;
        ensure(
            members.iter().filter(|member| member.voter).count() == 3,
            format!("{members:?}"),
        )
    })
    .await;
    clusters.len()
}

async fn first_starts(count: u64) {
    if run_program("unshare", &["--mount", "true"]).await.code() != Some(0) {
        return skip("a hosts file of its own for each node needs root");
    }
    let first = seed().wrapping_mul(1_000);
    let starts = (0..count).flat_map(|round| [true, false].map(|expects| (first.wrapping_add(round), expects)));
    let checks = stream::iter(starts).for_each_concurrent(12, async |(seed, expects)| {
        let clusters = Box::pin(first_start(seed, expects)).await;
        assert_eq!(clusters, usize::from(expects), "seed {seed}, --expect: {expects}");
    });
    checks.await;
    report_figure(format_args!(
        "{count} first starts with --expect 3 formed one cluster each, and {count} without none"
    ));
}

#[tokio::test]
#[ignore = "long: processes"]
async fn nodes_behind_one_name_form_a_cluster_only_with_expect() {
    first_starts(1).await;
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn hundred_first_starts_behind_one_name_never_form_two_clusters() {
    first_starts(100).await;
}
