//! Patroni with two `PostgreSQL` servers. A client tries to write to both of them all the time.

use std::time::Duration;

use http::StatusCode;
use quorate_tests::{Program, SETTLED_WITHIN, ensure, eventually, report_figure};
use tokio::time::Instant;

use super::{
    TAKEOVER_WITHIN, file,
    host::Host,
    site::{BALANCED_MEMBER, DIRECT_MEMBER, Site},
    wait_for_status,
};

const RULES: &[&str] = &["key-write default/service/shop/*", "register default/shop"];

const LEADER_KEY: &str = "service/shop/leader";

/// The `ttl` of `patroni.yml`.
const SESSION_LIFE: Duration = Duration::from_secs(20);

const API_PORT: u16 = 8_008;

/// The output of the writer for a round in which all servers have refused.
const NONE: &str = "none";

/// A process of `writer.py`.
struct Writer(Program);

/// Starts Patroni, and waits until its server has a role: `primary` or `replica`.
async fn start_server(host: &Host, role: &str) -> Program {
    let variables = [
        format!("PATRONI_NAME={}", host.name),
        format!("PATRONI_CONSUL_HOST={}", host.agent),
        format!("PATRONI_CONSUL_TOKEN={}", host.token),
        format!("PATRONI_RESTAPI_CONNECT_ADDRESS={}:{API_PORT}", host.ip),
        format!("PATRONI_POSTGRESQL_CONNECT_ADDRESS={}:5432", host.ip),
        format!("PATRONI_POSTGRESQL_DATA_DIR={}/data", host.directory.display()),
    ];
    let program = host.start("patroni", &[&file("patroni.yml")], &variables);
    wait_for_role(host, role).await;
    program
}

async fn wait_for_role(host: &Host, role: &str) {
    wait_for_status(&host.api(API_PORT), &format!("/{role}"), StatusCode::OK).await;
}

/// Starts both servers and the writer, and asserts that the death of the leader fails no write.
async fn start_and_kill_leader(site: &Site, primary: &Host, replica: &Host) -> ([Program; 2], Writer) {
    let servers = [
        start_server(primary, "primary").await,
        start_server(replica, "replica").await,
    ];
    site.wait_for_service("shop", "primary", primary).await;
    site.wait_for_service("shop", "replica", replica).await;
    let writer = Writer::start(site);
    writer.wait_for(primary).await;
    let lock = site.held(LEADER_KEY).await;
    let member = site.held(&format!("service/shop/members/{}", replica.name)).await;

    site.kill_leader_behind_balancer().await;
    site.assert_stays_held(&lock, SESSION_LIFE).await;
    assert_eq!(writer.phases(), [primary.name]);
    let session = site.held(member["Key"].as_str().unwrap()).await["Session"].take();
    assert_eq!(session, member["Session"], "the replica has lost its session");
    site.restart(BALANCED_MEMBER).await;
    (servers, writer)
}

#[tokio::test]
#[ignore = "long: clients"]
async fn primary_behind_a_balancer_outlives_the_leader_and_is_replaced_when_it_is_killed() {
    let Some(site) = Site::start(&["patroni"], RULES).await else {
        return;
    };
    let (primary, replica) = (&site.balanced, &site.direct);
    let ([mut first, _second], writer) = start_and_kill_leader(&site, primary, replica).await;

    // Another leader has to end the session than the one that got its last renewal.
    first.process.kill();
    let killed_at = Instant::now();
    site.kill_as_leader(BALANCED_MEMBER).await;
    writer.wait_for(replica).await;
    report_figure(format_args!(
        "the replica accepted writes {:.1?} after the death of the primary",
        killed_at.elapsed()
    ));
    site.wait_for_service("shop", "primary", replica).await;
    writer.assert_one_failover(primary, replica);
}

#[tokio::test]
#[ignore = "long: clients"]
async fn primary_on_one_member_outlives_the_leader_and_steps_down_in_time_without_its_member() {
    let Some(site) = Site::start(&["patroni"], RULES).await else {
        return;
    };
    let (primary, replica) = (&site.direct, &site.balanced);
    let (_servers, writer) = start_and_kill_leader(&site, primary, replica).await;

    site.kill_as_leader(DIRECT_MEMBER).await;
    let killed_at = Instant::now();
    eventually(SETTLED_WITHIN, "the primary steps down", async || {
        ensure(writer.phases().len() > 1, "it accepts writes")
    })
    .await;
    let stepped_down = killed_at.elapsed();
    writer.wait_for(replica).await;
    report_figure(format_args!(
        "without its member, the primary stepped down after {stepped_down:.1?}, and the replica accepted writes after \
         {:.1?}",
        killed_at.elapsed()
    ));

    site.restart(DIRECT_MEMBER).await;
    site.wait_for_service("shop", "replica", primary).await;
    site.wait_for_service("shop", "primary", replica).await;
    writer.assert_one_failover(primary, replica);
}

// === impl Writer ===

impl Writer {
    fn start(site: &Site) -> Self {
        let [first, second] = site.hosts().map(|host| format!("{}={}", host.name, host.ip));
        Self(site.direct.start("python", &[&file("writer.py"), &first, &second], &[]))
    }

    /// The results of its rounds, without repetitions. Panics if both servers have accepted a write in one round.
    fn phases(&self) -> Vec<String> {
        let output = self.0.process.output();
        let complete = output.rsplit_once('\n').unwrap_or_default().0;
        let mut phases: Vec<&str> = complete.lines().collect();
        phases.dedup();
        assert!(
            phases.iter().all(|names| !names.contains(' ')),
            "two primaries: {phases:?}"
        );
        assert_eq!(self.0.process.log(), "", "the writer has failed");
        phases.into_iter().map(str::to_owned).collect()
    }

    async fn wait_for(&self, host: &Host) {
        eventually(TAKEOVER_WITHIN, &format!("{} accepts writes", host.name), async || {
            let phases = self.phases();
            ensure(phases.last().is_some_and(|name| name == host.name), phases.join(", "))
        })
        .await;
    }

    fn assert_one_failover(&self, from: &Host, to: &Host) {
        assert_eq!(self.phases(), [from.name, NONE, to.name]);
        let rounds = self.0.process.output().lines().count();
        report_figure(format_args!("{rounds} rounds of writes, and none with two primaries"));
    }
}
