//! An incident in a cluster that enforces access, and its story on each member.

use std::path::PathBuf;

use quorate_tests::{Cluster, Member, Process, READY_WITHIN, SETTLED_WITHIN, ensure, eventually};
use serde_json::Value;

use super::{SHORT_LOG, complete_timeline, having, json_at, lines, list, pass_snapshot, run_at};

const SECRET: &str = "value-that-no-event-has";

/// The events of `web` and of the key, with their authors, and a part of each explanation.
const STORY: [(&str, &str); 17] = [
    ("instance entered 1 deployer", "registered"),
    ("deployment started deployer", "version 1.0"),
    ("instance entered 2 deployer", "registered"),
    ("instance entered 3 deployer", "registered"),
    ("instance entered 4 deployer", "registered"),
    ("settings changed on-call", "minimum of available instances 1"),
    ("key added web/pool developer", "created"),
    ("instance changed 2 deployer", "version changed from 1.0 to 2.0"),
    ("deployment started deployer", "version 2.0"),
    ("override added on-call", "version 2.0: leaks"),
    ("instance left 2 on-call", "leaks"),
    ("key changed web/pool developer", "smaller"),
    ("instance left 3", "not renewed"),
    ("instance left 4", "not renewed"),
    ("instance left 1 on-call", "(forced)"),
    ("instance entered 1 on-call", "enabled"),
    ("key removed web/pool developer", "deleted"),
];

struct Incident {
    cluster: Cluster,
    /// The linearizable responses for `web` after each step.
    responses: Vec<Value>,
    /// The number of instances that were registered to cause snapshots.
    fillers: usize,
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn each_member_has_the_whole_incident_after_a_crash_of_all_and_a_replacement() {
    let mut incident = Incident::start().await;
    let zone = incident.deploy().await;
    incident.step("deployer", &registration(2, "2.0", "a"), "1 2 3 4").await;
    incident
        .step(
            "on-call",
            "override set web --version=2.0 --disable --reason=leaks",
            "1 3 4",
        )
        .await;
    incident.snapshot().await;
    incident
        .run("developer", &format!("key put web/pool {SECRET}-2 --comment=smaller"))
        .await;
    incident.snapshot().await;
    for (mut holder, remaining) in zone.into_iter().zip(["1 4", "1"]) {
        holder.kill();
        incident.wait_for(remaining).await;
    }
    let drain = format!("drain web --id=1 {}", incident.flag("on-call"));
    run_at(incident.member(), &drain)
        .await
        .assert_stderr_line(&["default/web would have 0 and needs 1"]);
    incident.step("on-call", "drain web --id=1 --force", "").await;

    // Members store the commit index with the next entry. Without it, `--at` could not tell when the drain took effect.
    incident.cluster.converge(SETTLED_WITHIN).await;
    incident.run("admin", "token create --role=shop").await;
    incident.cluster.converge(SETTLED_WITHIN).await;
    incident.cluster.kill_all();
    incident.cluster.members().iter().for_each(Member::start);
    incident.cluster.converge(SETTLED_WITHIN).await;
    incident.step("on-call", "enable web --id=1", "1").await;
    let replaced = incident.replace_leader().await;
    incident.run("developer", "key delete web/pool").await;

    let events = complete_timeline(&incident.cluster, &incident.flag("admin")).await;
    assert_story(&events);
    assert_members(&events, replaced);
    assert_eq!(list(&having(&events, "service", "filler")).len(), incident.fillers);
    for member in incident.cluster.present() {
        incident.assert_past(member, &events).await;
        incident.assert_filters(member, &events).await;
    }
}

fn registration(number: u16, version: &str, zone: &str) -> String {
    format!("register web --id={number} --address=10.0.0.{number} --port=80 --version={version} --zone={zone}")
}

/// Omits the removals of lapsed instances, which may happen at any time during the test.
fn steady(events: &Value) -> Value {
    let is_steady = |event: &&Value| event["explanation"] != "it was removed after its lease had lapsed";
    list(events).iter().filter(is_steady).cloned().collect()
}

fn assert_story(events: &Value) {
    let mut story = steady(&having(events, "namespace", "default"));
    story
        .as_array_mut()
        .unwrap()
        .retain(|event| event["service"] != "filler");
    assert_eq!(
        lines(&story, "category action id key author/name"),
        STORY.map(|(line, _)| line)
    );
    for (event, (_, cause)) in list(&story).iter().zip(STORY) {
        assert!(
            event["explanation"].as_str().unwrap().contains(cause),
            "no {cause:?} in {event}"
        );
        assert!(event["atMs"].is_u64(), "not the time of the leader: {event}");
        let author = &event["author"];
        assert_eq!(author["team"], author["name"], "{event}");
        assert!(
            author.is_null() || author["address"].as_str().unwrap().starts_with("127."),
            "{event}"
        );
    }
    let times: Vec<u64> = list(events).iter().filter_map(|event| event["atMs"].as_u64()).collect();
    assert!(times.is_sorted(), "{times:?}");
    assert!(!events.to_string().contains(SECRET), "{story:#}");
}

fn assert_members(events: &Value, replaced: u64) {
    let members = having(events, "category", "member");
    assert_eq!(lines(&having(&members, "action", "added"), "id"), ["1", "2", "3", "4"]);
    assert_eq!(
        lines(&having(&members, "action", "removed"), "id"),
        [replaced.to_string()]
    );
    // A busy machine may cause further elections.
    let after_drain = list(events)
        .iter()
        .skip_while(|it| it["action"] != "left" || it["id"] != "1");
    let leaders = lines(
        &having(&after_drain.cloned().collect(), "category", "leader"),
        "explanation author/name",
    );
    let mut rest = leaders.iter();
    for cause in [
        "there was no leader when it started",
        "an operator transferred the leadership admin",
    ] {
        assert!(rest.any(|line| line.ends_with(cause)), "no {cause:?} in {leaders:#?}");
    }
}

impl Incident {
    async fn start() -> Self {
        let cluster = Cluster::start_with(3, SHORT_LOG).await;
        let incident = Self {
            cluster,
            responses: Vec::new(),
            fillers: 0,
        };
        for (role, rule) in [
            ("admin", None),
            ("deployer", Some("register default/web")),
            ("developer", Some("key-write default/web/*")),
            ("on-call", Some("operate default/*")),
            ("shop", Some("read default/web")),
        ] {
            if let Some(rule) = rule {
                incident.cluster.run_ok(&["role", "set", role, rule]).await;
            }
            let line = format!(
                "token create --role={role} --description={role} --out={}",
                incident.token(role).display()
            );
            run_at(incident.member(), &line).await.exited_with(0);
        }
        incident.run("admin", "access enforce --peer-network-is-private").await;
        incident
    }

    fn token(&self, role: &str) -> PathBuf {
        self.cluster.files().join(format!("{role}.token"))
    }

    fn flag(&self, role: &str) -> String {
        format!("--token-file={}", self.token(role).display())
    }

    fn member(&self) -> &Member {
        self.cluster.present().last().unwrap()
    }

    async fn run(&self, role: &str, line: &str) -> Value {
        json_at(self.member(), &format!("{line} {}", self.flag(role))).await
    }

    /// Runs a command after which `web` has these ids.
    async fn step(&mut self, role: &str, line: &str, ids: &str) {
        self.run(role, line).await;
        self.wait_for(ids).await;
    }

    async fn wait_for(&mut self, ids: &str) {
        let response = eventually(READY_WITHIN, &format!("web has the instances {ids:?}"), async || {
            let response = self.run("shop", "resolve web --consistency=linearizable").await;
            ensure(
                lines(&response["instances"], "id").join(" ") == ids,
                response.to_string(),
            )
            .map(|()| response)
        })
        .await;
        self.responses.push(response);
    }

    async fn snapshot(&mut self) {
        let client = self
            .cluster
            .client_builder(0)
            .token_file(self.token("admin"))
            .build()
            .unwrap();
        self.fillers += pass_snapshot(&self.cluster, &client).await;
    }

    /// Sets up the service. Returns the processes that renew the leases in zone `b`.
    async fn deploy(&mut self) -> Vec<Process> {
        self.step("deployer", &registration(1, "1.0", "a"), "1").await;
        self.step("deployer", &registration(2, "1.0", "a"), "1 2").await;
        let flags = format!(
            "{} --endpoints={}",
            self.flag("deployer"),
            self.member().addresses().client
        );
        let mut zone = Vec::new();
        for (number, ids) in [(3, "1 2 3"), (4, "1 2 3 4")] {
            let line = format!("{} --keep-alive --ttl=5s {flags}", registration(number, "1.0", "b"));
            zone.push(Process::start(
                self.cluster.files(),
                &format!("web-{number}"),
                line.split(' '),
            ));
            self.wait_for(ids).await;
        }
        self.run("on-call", "service set web --min-available=1").await;
        self.run("developer", &format!("key put web/pool {SECRET}-1")).await;
        zone
    }

    /// Transfers the leadership, and replaces the former leader with an empty member. Returns the former leader.
    async fn replace_leader(&mut self) -> u64 {
        let old = self.run("admin", "services").await["header"]["leaderId"]
            .as_u64()
            .unwrap();
        self.run("admin", &format!("transfer-leader --to={}", old % 3 + 1))
            .await;
        self.snapshot().await;
        self.snapshot().await;
        self.cluster.member(old).kill();
        self.cluster.forget(old);
        let flags = [
            format!("--join={}", self.member().addresses().peer),
            format!("--replace={old}"),
        ];
        self.cluster.add(&flags);
        self.cluster.converge(SETTLED_WITHIN).await;
        eventually(SETTLED_WITHIN, "the replaced member is removed", async || {
            let listed = self.run("admin", "member list").await;
            ensure(lines(&listed["members"], "voter") == ["true"; 3], listed)
        })
        .await;
        let log = self.member().log();
        assert!(log.contains("installed a snapshot"), "{log}");
        old
    }

    /// Asserts that the member repeats each recorded response, by its revision and by the time of its last change.
    async fn assert_past(&self, member: &Member, events: &Value) {
        let (flag, changes) = (self.flag("shop"), having(events, "service", "web"));
        for response in &self.responses {
            let revision = response["header"]["revision"].as_u64().unwrap();
            let last = list(&changes)
                .iter()
                .rfind(|it| it["revision"].as_u64() <= Some(revision));
            let expected = lines(
                &response["instances"],
                "id endpoints/0/address endpoints/0/port version zone weight",
            );
            for at in [
                format!("--at-revision={revision}"),
                format!("--at={}", last.unwrap()["atMs"]),
            ] {
                let past = json_at(member, &format!("resolve web {at} {flag}")).await;
                let found = lines(
                    &past["instances"],
                    "id endpoint/address endpoint/port version zone weight",
                );
                assert_eq!(found, expected, "member {} with {at}", member.number());
            }
        }
        let refused = run_at(member, &format!("resolve web --at=2020-01-01 {flag}")).await;
        refused.exited_with(1).assert_stderr_line(&["the earliest time is"]);
    }

    async fn assert_filters(&self, member: &Member, events: &Value) {
        let listed = async |role: &str, flags: &str| {
            let page = json_at(member, &format!("events {flags} {}", self.flag(role))).await;
            lines(&steady(&page["events"]), "action id key author/name")
        };
        // A reader of `web` sees no other events, and no authors.
        let of_web = steady(&having(events, "service", "web"));
        assert_eq!(listed("shop", "-A").await, lines(&of_web, "action id"));
        let of_host = listed("on-call", "--since=1h --address=10.0.0.2").await;
        assert_eq!(of_host, ["entered 2 deployer", "changed 2 deployer", "left 2 on-call"]);
        let of_keys = having(events, "category", "key");
        let period = format!("--kind=key --since={0} --until={0}", of_keys[1]["atMs"]);
        assert_eq!(listed("admin", &period).await, ["changed web/pool developer"]);
    }
}
