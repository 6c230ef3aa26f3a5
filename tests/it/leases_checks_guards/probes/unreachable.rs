//! Members that cannot reach the checked instances, in network namespaces.

use std::time::Duration;

use quorate_model::{Health, MemberId, PaceParts, ResolvedInstance, assigned_probers};
use quorate_tests::{Cluster, Network, READY_WITHIN, Release, ensure, eventually, key, report_figure, run, skip};
use tokio::{net::TcpListener, time::Instant};

use super::{Target, alive, check, checked, fast_pace, found, http, register, wait_for_health};

/// The time for a few probes and an announcement.
const WITHIN: Duration = Duration::from_secs(15);

/// A cluster, and the server of its instances.
struct Site {
    cluster: Cluster,
    target: Target,
    network: Network,
}

impl Site {
    /// Starts `count` voters. The first one runs `release`, if there is one.
    async fn start(count: u64, mut release: Option<Release>) -> Option<Self> {
        let network = Network::make(count).inspect_err(|problem| skip(problem)).ok()?;
        let mut cluster = Cluster::empty();
        for number in 1..=count {
            let start = match number {
                1 => "--bootstrap".to_owned(),
                _ => format!("--join={}", network.addresses(1).peer),
            };
            let mut environment = network.environment(number);
            environment.binary = release.take().map(|release| release.binary);
            let flags = [start, format!("--name=node-{number}")];
            let member = cluster.add_with(environment, network.addresses(number), &flags);
            member.wait_ready().await;
            let promoted = member.wait_until("is a voter", READY_WITHIN, |status| {
                status.value.members.iter().all(|member| member.voter)
            });
            promoted.await;
        }
        #[expect(clippy::disallowed_methods, reason = "the test is the checked instance")]
        let listener = TcpListener::bind((network.bridge_address(), 0)).await;
        let target = Target::serve(listener.expect("the bridge has this address"));
        Some(Self {
            cluster,
            target,
            network,
        })
    }

    /// Registers an instance for whose check these members have the highest ranks, and waits until it passes.
    async fn add(&self, prefix: &str, ranked: &[u64]) -> (String, ResolvedInstance) {
        let members: Vec<MemberId> = self.cluster.present().map(quorate_tests::Member::id).collect();
        let ranked: Vec<MemberId> = ranked.iter().map(|number| self.cluster.member(*number).id()).collect();
        let mut names = (0..10_000).map(|number| format!("{prefix}-{number}"));
        let name = names.find(|name| assigned_probers(&members, &key("web", name), &alive(), 7).starts_with(&ranked));
        let (name, client) = (name.expect("each order occurs"), self.cluster.client());
        let pace = PaceParts {
            timeout_ms: 1_000,
            ..fast_pace()
        };
        register(&client, &name, checked(self.target.address, check(http(), pace))).await;
        wait_for_health(&client, &name, Health::Passing, WITHIN).await;
        let instance = found(&client, &name).await;
        (name, instance)
    }

    fn drop_responses(&self, member: u64) {
        let (ip, port) = (self.target.address.ip(), self.target.address.port());
        self.network
            .drop_received(member, &format!("ip saddr {ip} tcp sport {port}"));
    }

    /// Waits until `status` and `resolve --explain` at the member `asked` name exactly the `faulty` members.
    async fn wait_until_named(&self, asked: u64, faulty: &[u64]) {
        let endpoints = format!("--endpoints={}", self.network.addresses(asked).client);
        for command in [&["resolve", "web", "--explain"][..], &["status"]] {
            eventually(WITHIN, &format!("member {asked} names {faulty:?}"), async || {
                let output = run(command.iter().copied().chain([endpoints.as_str()])).await.stdout;
                let is_named = |number| output.replace(')', "").contains(&format!("node-{number} cannot reach"));
                let is_exact = (1..=5).all(|number| is_named(number) == faulty.contains(&number));
                ensure(is_exact && !output.is_empty(), output)
            })
            .await;
        }
    }

    async fn wait_for_all(&self, instances: &[(String, ResolvedInstance)], health: Health) {
        for (name, _) in instances {
            wait_for_health(&self.cluster.client(), name, health, WITHIN).await;
        }
    }
}

/// Takes instances through all their states while the `faulty` members cannot reach them.
async fn check_instances_despite(site: &Site, faulty: &[u64], rejects: bool) {
    let count = site.cluster.members().len() as u64;
    let mut instances = Vec::new();
    let mut ranked = faulty.to_vec();
    for _ in faulty {
        // The first candidate for a confirmation is faulty too, if there are two.
        ranked.rotate_left(1);
        instances.push(site.add("old", &ranked).await);
    }
    for member in faulty {
        if rejects {
            site.network.reject_connections(*member, site.target.address.port());
        } else {
            site.drop_responses(*member);
        }
    }
    instances.push(site.add("new", faulty).await);
    for asked in 1..=count {
        site.wait_until_named(asked, faulty).await;
    }
    for (name, before) in &instances {
        let after = found(&site.cluster.client(), name).await;
        assert_eq!(after.instance.modify_revision(), before.instance.modify_revision());
    }

    site.target.respond_with(500);
    site.wait_for_all(&instances, Health::Critical).await;
    site.target.respond_with(200);
    site.wait_for_all(&instances, Health::Passing).await;

    (1..=count).for_each(|member| site.drop_responses(member));
    let since = Instant::now();
    site.wait_for_all(&instances, Health::Critical).await;
    report_figure(format_args!("moved checks were critical after {:.1?}", since.elapsed()));

    site.network.heal();
    for member in faulty {
        site.drop_responses(*member);
    }
    site.wait_for_all(&instances, Health::Passing).await;
    site.wait_until_named(count, faulty).await;

    site.network.heal();
    for asked in 1..=count {
        site.wait_until_named(asked, &[]).await;
    }
}

#[tokio::test]
#[ignore = "long: faults"]
async fn instances_stay_if_the_leader_cannot_reach_them() {
    for (count, rejects) in [(3, false), (5, true)] {
        let Some(site) = Site::start(count, None).await else {
            return;
        };
        let leader = site.cluster.leader().await.number();
        check_instances_despite(&site, &[leader], rejects).await;
    }
}

#[tokio::test]
#[ignore = "long: faults"]
async fn instances_stay_if_one_of_three_or_two_of_five_members_cannot_reach_them() {
    for (count, rejects) in [(3, true), (5, false)] {
        let Some(site) = Site::start(count, None).await else {
            return;
        };
        let followers = site.cluster.followers().await;
        let faulty: Vec<u64> = followers.iter().step_by(2).map(|member| member.number()).collect();
        check_instances_despite(&site, &faulty, rejects).await;
    }
}

#[tokio::test]
#[ignore = "long: faults"]
async fn checks_leave_a_member_that_responds_but_cannot_call_the_leader() {
    let Some(site) = Site::start(3, None).await else {
        return;
    };
    let follower = site.cluster.leader().await.number() % 3 + 1;
    let instances = [site.add("old", &[follower]).await];
    let port = site.network.addresses(follower).peer.port();
    site.network.drop_received(follower, &format!("tcp sport {port}"));
    site.target.respond_with(500);
    site.wait_for_all(&instances, Health::Critical).await;
}
