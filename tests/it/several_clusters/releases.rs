//! The released binaries as clients of a cluster with copies, and as sources of mirrors.

use std::{collections::BTreeMap, time::Duration};

use quorate_model::{FeatureLevel, Liveness, limits};
use quorate_tests::{Program, Release, SETTLED_WITHIN, Site, Wan, ensure, eventually, run_program, service};
use serde_json::Value;
use tokio::time::sleep;

use super::{
    drains::Drain,
    sites::{REST, View, copy_id, ids, register, wait_for_rest},
};

/// An id as Spring's clients choose them. Version 0.1.0 rejects a response with a colon in an id.
const WITH_COLON: &str = "host:web:8080";

/// `AVAILABILITY LIVENESS` of each instance, by its id.
type States = BTreeMap<String, String>;

/// A released binary, with running watches of the default response and of all instances.
struct OldClient {
    release: Release,
    endpoints: String,
    watches: [Program; 2],
}

fn list(field: &Value) -> &[Value] {
    field.as_array().map_or(&[], Vec::as_slice)
}

fn state(instance: &Value) -> (String, String) {
    let [id, availability, liveness] = ["id", "availability", "liveness"].map(|key| instance[key].as_str().unwrap());
    (id.to_owned(), format!("{availability} {liveness}"))
}

/// The state that the complete lines of `watch --output json` lead to.
fn replay(output: &str) -> States {
    let mut states = States::new();
    for line in output.split_inclusive('\n').filter(|line| line.ends_with('\n')) {
        let line: Value = serde_json::from_str(line).unwrap();
        if line["reset"].is_object() {
            assert!(states.is_empty(), "the watch has started again: {line}");
            states.extend(list(&line["reset"]["instances"]).iter().map(state));
        }
        for event in list(&line["batch"]["events"]) {
            if let Some(id) = event["deleted"]["id"].as_str() {
                states.remove(id);
            } else if event["put"].is_object() {
                states.extend([state(&event["put"])]);
            }
        }
    }
    states
}

// === impl OldClient ===

impl OldClient {
    fn start(release: Release, site: &Site) -> Self {
        let endpoints = format!("--endpoints={}", site.endpoints());
        let watches = [None, Some("--all")].map(|flag| {
            let name = format!("watch-{}{}", release.version, flag.unwrap_or_default());
            let arguments = ["watch", "web", "--output=json", &endpoints].into_iter().chain(flag);
            Program::start(&release.environment(), site.cluster.files(), &name, arguments)
        });
        Self {
            release,
            endpoints,
            watches,
        }
    }

    /// Version 0.1.0 has neither `--explain` nor roles.
    fn is_first_release(&self) -> bool {
        self.release.level == FeatureLevel::ZERO
    }

    fn knows_mirrors(&self) -> bool {
        self.release.level >= FeatureLevel::MIRRORS
    }

    /// Runs a command with a table and with JSON as its output, and returns the JSON.
    async fn run(&self, command: &[&str]) -> Value {
        let (binary, mut output) = (self.release.binary.to_str().unwrap(), String::new());
        for format in ["--output=table", "--output=json"] {
            let arguments = [command, &[format, &self.endpoints]].concat();
            output = run_program(binary, &arguments).await.exited_with(0).stdout;
        }
        serde_json::from_str(&output).unwrap()
    }

    /// Waits until the watches have these states, and asserts that all reads agree.
    async fn assert_sees(&self, all: &States) {
        let mut available = all.clone();
        available.retain(|_, state| state.starts_with("enabled"));
        for (watch, expected) in self.watches.iter().zip([&available, all]) {
            eventually(
                SETTLED_WITHIN,
                &format!("{} has {expected:?}", watch.name),
                async || {
                    let found = replay(&watch.process.output());
                    ensure(found == *expected, format!("{found:?}"))
                },
            )
            .await;
        }
        for (command, expected) in [(["resolve", "web"], &available), (["instances", "web"], all)] {
            let response = self.run(&command).await;
            let found: States = list(&response["instances"]).iter().map(state).collect();
            assert_eq!(found, *expected, "{command:?} of {}", self.release.version);
        }
        if self.is_first_release() {
            return;
        }
        let response = self.run(&["resolve", "web", "--explain"]).await;
        let explained = list(&response["instances"]);
        let found: States = explained.iter().map(|entry| state(&entry["instance"])).collect();
        assert_eq!(found, *all);
        for entry in explained {
            let (id, state) = state(&entry["instance"]);
            assert_eq!(entry["included"], available.contains_key(&id), "{entry}");
            // Version 0.2.0 does not know the rule `standby`, so only the text names it.
            let names_origin = entry["explanation"].as_str().unwrap().contains("copy from east");
            assert_eq!(names_origin, id.starts_with("east."), "{entry}");
            if state.starts_with("disabled") {
                let rule = if self.knows_mirrors() { "standby" } else { "override" };
                assert_eq!(entry["rule"], rule, "{entry}");
            }
        }
    }
}

#[tokio::test]
#[ignore = "long: mirrors"]
async fn releases_read_idle_active_and_suspect_copies() {
    let Some(wan) = Wan::make(2) else { return };
    let (west, east) = (wan.site("west", 1).await, wan.site("east", 1).await);
    register(&west, "own", 80).await;
    register(&east, "plain", 81).await;
    register(&east, WITH_COLON, 82).await;
    let mirror = west.mirror_from(&east, &["--standby"]).await;
    let releases = Release::all().into_iter();
    let clients: Vec<_> = releases.map(|release| OldClient::start(release, &west)).collect();
    let assert_all_see = async |own: &str, copies: &str| {
        let copies = ["plain", WITH_COLON].map(|instance| (copy_id(&east, instance), copies.to_owned()));
        let mut states = States::from(copies);
        states.insert("own".to_owned(), format!("{own} persistent"));
        for client in &clients {
            client.assert_sees(&states).await;
        }
    };

    assert_all_see("enabled", "disabled live").await;
    west.cluster.run_ok(&["drain", "web", "--id=own"]).await;
    assert_all_see("draining", "enabled live").await;
    drop(mirror);
    assert_all_see("draining", "enabled suspect").await;
    west.cluster.run_ok(&["enable", "web", "--id=own"]).await;
    assert_all_see("enabled", "disabled suspect").await;

    let role = ["role", "set", "from-east", "read default/*", "mirror east default/*"];
    west.cluster.run_ok(&role).await;
    for client in clients.iter().filter(|client| !client.is_first_release()) {
        let response = client.run(&["role", "list"]).await;
        let role = list(&response["roles"]).iter().find(|role| role["name"] == "from-east");
        assert_eq!(list(&role.unwrap()["rules"]), ["read default/*"]);
    }
}

#[tokio::test]
#[ignore = "long: mirrors"]
async fn releases_are_sources_of_mirrors() {
    let Some(wan) = Wan::make(5) else { return };
    let target = wan.site("west", 1).await;
    let (mut sources, mut mirrors, mut expected) = (Vec::new(), Vec::new(), ids(["own"]));
    register(&target, "own", 80).await;
    for (name, release) in ["zero", "one", "two", "three"].into_iter().zip(Release::all()) {
        let source = wan.site_of(name, &release).await;
        register(&source, "early", 81).await;
        mirrors.push(target.mirror_from(&source, &[]).await);
        register(&source, "late", 82).await;
        expected.extend([copy_id(&source, "early"), copy_id(&source, "late")]);
        sources.push(source);
    }
    let mut view = View::open(&target);
    view.wait_for(&expected).await;

    for source in &sources {
        let drain = Drain::start(source, "early");
        expected.remove(&copy_id(source, "early"));
        view.wait_for(&expected).await;
        view.watcher.acknowledge();
        drain.assert_succeeds().await;
    }

    // The copies lapse within this time, unless the progress markers of a release make the mirror renew them.
    wait_for_rest(&[&target], REST).await;
    let before = target.last_log_index().await;
    sleep(Duration::from_millis(limits::COPY_TTL_MS) + REST).await;
    // The leader records its time every 15 s.
    assert!(target.last_log_index().await <= before + 2);
    let client = target.cluster.client();
    let all = client.list_instances(&service("web")).await.unwrap().value.instances;
    let live = all.iter().filter(|instance| instance.liveness() == Liveness::Live);
    assert_eq!(live.count(), sources.len(), "{all:?}");
}
