//! Data directories and saved snapshots of each release open completely: all responses are the same as then.
//!
//! The data is in `tests/releases`.

use std::{
    fs,
    net::{Ipv4Addr, SocketAddr, TcpListener},
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};

use quorate_tests::{Finished, MemberAddresses, Process, READY_WITHIN, ensure, eventually, run, run_program, run_with};
use serde_json::{Map, Value};
use tempfile::TempDir;

use crate::http::client::HttpApi;

const ENGINES: [&str; 2] = ["sled", "segments"];

/// The data directories after SIGTERM and after `kill -9`, and the saved snapshot.
const SOURCES: [&str; 3] = ["stopped", "killed", SNAPSHOT];
const SNAPSHOT: &str = "state.snap";

/// The stored minimum allows one drain.
const DRAINS: [(&str, i32); 2] = [("drain governed-1 --id=g0", 0), ("drain governed-1 --id=g1", 7)];

/// Fields that change over time, or that depend on the responding member.
const CHANGING_FIELDS: [&str; 11] = [
    "header",
    "renewedAgoMs",
    "remainingMs",
    "drainRemainingMs",
    "load",
    "stalenessMs",
    "CreateIndex",
    "ModifyIndex",
    "ContentHash",
    "lastRenewalTimestamp",
    "lastUpdatedTimestamp",
];

/// The secret in the `admin_token_file` of the server.
const ADMIN: &str = "administrator-of-the-data-of-a-release";

/// The imported secrets in the data of version 0.4.0 are this text and a number.
const IMPORTED: &str = "an-imported-secret-that-is-valid-only-for-this-data-";

/// A server that runs on the data of a release.
struct Opened {
    /// The data directory or the snapshot.
    source: PathBuf,
    client: SocketAddr,
    consul: SocketAddr,
    eureka: SocketAddr,
    process: Process,
    files: TempDir,
}

#[tokio::test]
#[ignore = "long: processes"]
async fn data_of_release_zero_opens_completely() {
    open_all("0.1.0", 24, &[]).await;
}

#[tokio::test]
#[ignore = "long: processes"]
async fn data_of_release_one_opens_completely() {
    open_all("0.2.0", 33, &[]).await;
}

#[tokio::test]
#[ignore = "long: processes"]
async fn data_of_release_two_opens_completely() {
    open_all("0.3.0", 52, &DRAINS).await;
}

#[tokio::test]
#[ignore = "long: processes"]
async fn data_of_release_three_opens_completely() {
    open_all("0.4.0", 60, &DRAINS).await;
}

/// Opens each source in the archive of `version`, compares `count` responses, and checks the exit codes of `commands`.
async fn open_all(version: &str, count: usize, commands: &[(&str, i32)]) {
    let unpacked = unpack(version).await;
    for engine in ENGINES {
        let data = unpacked.path().join(engine);
        let mut stored = read_json(&data.join("answers.json"));
        if ["0.2.0", "0.3.0"].contains(&version) {
            add_effects_of_level_4(&mut stored["answers"]);
        }
        let answers = stored["answers"].as_object().unwrap();
        assert_eq!(answers.len(), count);
        // Version 0.1.0 has no tokens.
        let parts = stored["tokenParts"].as_array();
        let token = parts.map(|parts| parts.iter().filter_map(Value::as_str).collect::<Vec<_>>().join("_"));

        for source in SOURCES {
            let opened = Opened::start(data.join(source), engine).await;
            let mut answers = answers.clone();
            // A restore ends all locks and their leases, and a snapshot has no timeline.
            if source == SNAPSHOT && answers.contains_key("locks: keys") {
                answers.retain(|name, _| !name.starts_with("locks") && name != "leases");
            }
            opened.compare(&answers).await;
            opened.register("shop", token.as_deref()).await.exited_with(0);
            if let Some(token) = &token {
                // Access is still enforced, and the stored token has its role.
                opened.register("other", Some(token)).await.exited_with(1);
                opened.register("shop", None).await.exited_with(1);
            }
            for (line, code) in commands {
                let command: Vec<_> = line.split(' ').collect();
                opened.run(&command, Some(ADMIN)).await.exited_with(*code);
            }
        }
    }
}

/// The cluster raises itself to this level, at which Consul's weight for warnings and a missing port count in all APIs.
fn add_effects_of_level_4(answers: &mut Value) {
    for instance in answers["default instances shop"]["instances"].as_array_mut().unwrap() {
        if instance["weight"] == 500 && instance["health"] == "warning" {
            instance["weight"] = 200.into();
        }
    }
    for instance in answers["default instances x--app_231"]["instances"]
        .as_array_mut()
        .unwrap()
    {
        instance["endpoints"][0]["protocol"] = "no-port".into();
    }
}

// === impl Opened ===

impl Opened {
    /// Starts a server on a data directory, or on a restored snapshot.
    async fn start(source: PathBuf, engine: &str) -> Self {
        let files = TempDir::with_prefix("quorate-test-").unwrap();
        let data = files.path().join("data");
        let data_dir = format!("--data-dir={}", data.display());
        // In the Consul API, the services of a member's host belong to its address, which was this one.
        let free = [(); 4].map(|()| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap());
        let [client, peer, consul, eureka] = free.map(|listener| listener.local_addr().unwrap());
        if source.ends_with(SNAPSHOT) {
            let arguments = [
                "snapshot".to_owned(),
                "restore".to_owned(),
                source.display().to_string(),
                data_dir.clone(),
                format!("--storage-engine={engine}"),
                format!("--advertise-client={client}"),
                format!("--advertise-peer={peer}"),
            ];
            run(arguments).await.exited_with(0);
        } else {
            fs::rename(&source, &data).unwrap();
        }
        let admin = files.path().join("admin.token");
        fs::write(&admin, ADMIN).unwrap();
        fs::set_permissions(&admin, fs::Permissions::from_mode(0o600)).unwrap();
        let configuration = files.path().join("quorate.toml");
        let text = format!(
            "admin_token_file = '{}'\nlisten_consul = '{consul}'\nlisten_eureka = '{eureka}'",
            admin.display()
        );
        fs::write(&configuration, text).unwrap();
        let mut arguments = vec![
            "server".to_owned(),
            data_dir,
            format!("--config={}", configuration.display()),
        ];
        arguments.extend(MemberAddresses { client, peer }.flags());
        let opened = Self {
            source,
            client,
            consul,
            eureka,
            process: Process::start(files.path(), "server", arguments),
            files,
        };
        eventually(READY_WITHIN, "the server is ready", async || {
            let finished = opened.run(&["status", "--ready"], Some(ADMIN)).await;
            ensure(
                finished.code() == Some(0),
                format!("{finished:?}\n{}", opened.process.log()),
            )
        })
        .await;
        opened
    }

    /// Asserts that the server gives these responses, which are named after their requests.
    async fn compare(&self, answers: &Map<String, Value>) {
        for (name, then) in answers {
            let [then, now] = [then.clone(), self.answer(name).await].map(without_changing_fields);
            assert_eq!(first_difference(&then, &now, name), None, "{}", self.source.display());
        }
    }

    async fn answer(&self, name: &str) -> Value {
        let command: &[&str] = match name.split(' ').collect::<Vec<_>>()[..] {
            ["consul", "kv"] => return self.consul("kv/app/flagged").await,
            ["consul", path] => return self.consul(path).await,
            ["locks:", "sessions"] => return self.consul("session/list").await,
            ["locks:", "keys"] => return self.consul("kv/locks/?recurse").await,
            ["eureka"] => {
                let api = HttpApi::at(self.eureka).with("accept", "application/json");
                return api.with_token(ADMIN).get("/eureka/apps/ORDERS").await.ok();
            }
            ["long", "value"] => return self.hash_of("app/long").await,
            ["locks", "and", "timeline"] => return self.events_of("governed-1").await,
            ["queries"] => return self.consul("query").await,
            ["imported", number] => {
                let token = format!("{IMPORTED}{number}");
                return self.run(&["resolve", "routed"], Some(&token)).await.code().into();
            }
            ["resolve", service] => &["resolve", service],
            ["history", ..] => &["key", "history", name.trim_start_matches("history ")],
            ["keys"] => &["key", "list", "app/"],
            ["keys", "of", namespace] => &["key", "list", "--namespace", namespace],
            ["settings", "1"] => &["service", "show", "governed-1"],
            ["settings", "2"] => &["service", "show", "governed-2"],
            [kind @ ("guards" | "leases" | "quotas" | "roles" | "tokens")] => &[kind.trim_end_matches('s'), "list"],
            [namespace, "services"] => &["services", "--namespace", namespace],
            [namespace, "overrides"] => &["override", "list", "--namespace", namespace],
            [namespace, "instances", service] => &["instances", service, "--namespace", namespace],
            [namespace, "service" | "settings", service] => &["service", "show", service, "--namespace", namespace],
            _ => panic!("no request is known for {name}"),
        };
        self.output_of(command).await
    }

    async fn output_of(&self, command: &[&str]) -> Value {
        serde_json::from_str(&self.run(command, Some(ADMIN)).await.exited_with(0).stdout).unwrap()
    }

    /// The events of a service, without the gaps of the timeline.
    async fn events_of(&self, service: &str) -> Value {
        let output = self.output_of(&["events", service]).await;
        let events = output["events"].as_array().unwrap().iter();
        events.filter(|event| event["kind"] != "gap").cloned().collect()
    }

    async fn consul(&self, path: &str) -> Value {
        let api = HttpApi::at(self.consul).with("x-consul-token", ADMIN);
        api.get(&format!("/v1/{path}")).await.ok()
    }

    /// The SHA-256 of the value of a key.
    async fn hash_of(&self, key: &str) -> Value {
        let (api, file) = (
            HttpApi::at(self.client).with_token(ADMIN),
            self.files.path().join("value"),
        );
        fs::write(&file, api.get(&format!("/v1/keys/{key}?raw")).await.body).unwrap();
        let output = run_program("sha256sum", &[file.to_str().unwrap()]).await.exited_with(0);
        output.stdout.split(' ').next().into()
    }

    async fn register(&self, service: &str, token: Option<&str>) -> Finished {
        self.run(
            &["register", service, "--id=new", "--address=10.0.0.1", "--port=80"],
            token,
        )
        .await
    }

    async fn run(&self, command: &[&str], token: Option<&str>) -> Finished {
        let endpoints = format!("--endpoints={}", self.client);
        let token = token.map(|token| ("QUORATE_TOKEN", token));
        run_with([command, &["-ojson", &endpoints]].concat(), token.as_slice()).await
    }
}

async fn unpack(version: &str) -> TempDir {
    let directory = TempDir::with_prefix(format!("quorate-test-{version}-")).unwrap();
    let archive = format!("{}/releases/{version}.tar.xz", env!("CARGO_MANIFEST_DIR"));
    let arguments = ["-xJf", &archive, "-C", directory.path().to_str().unwrap()];
    run_program("tar", &arguments).await.exited_with(0);
    directory
}

fn read_json(path: &Path) -> Value {
    let bytes = fs::read(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    serde_json::from_slice(&bytes).unwrap()
}

/// The output without fields that change over time.
fn without_changing_fields(value: Value) -> Value {
    match value {
        Value::Object(mut fields) => {
            fields.retain(|name, _| !CHANGING_FIELDS.contains(&name.as_str()));
            // Members run these checks, and may have new results.
            let is_probe = |check: &Value| check.is_object() && check.get("reported").is_none();
            let is_made = |result: &Value| is_probe(&result["check"]);
            if fields.get("check").is_some_and(is_probe) {
                fields.retain(|name, _| !["health", "output"].contains(&name.as_str()));
            }
            if fields
                .get("checks")
                .and_then(Value::as_array)
                .is_some_and(|checks| checks.iter().any(is_made))
            {
                fields.retain(|name, _| !["health", "modifyRevision"].contains(&name.as_str()));
            }
            Value::Object(
                fields
                    .into_iter()
                    .map(|(name, field)| (name, without_changing_fields(field)))
                    .collect(),
            )
        }
        Value::Array(items) => Value::Array(items.into_iter().map(without_changing_fields).collect()),
        other @ (Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_)) => other,
    }
}

/// The first difference between the old and the new output. Later versions may add fields.
fn first_difference(then: &Value, now: &Value, at: &str) -> Option<String> {
    match (then, now) {
        (Value::Object(then), Value::Object(now)) => then.iter().find_map(|(name, field)| {
            let now = now.get(name).unwrap_or(&Value::Null);
            first_difference(field, now, &format!("{at}.{name}"))
        }),
        (Value::Array(then), Value::Array(now)) if then.len() == now.len() => {
            let mut pairs = then.iter().zip(now).enumerate();
            pairs.find_map(|(place, (then, now))| first_difference(then, now, &format!("{at}[{place}]")))
        }
        _ => (then != now).then(|| format!("{at}: was {then}, is {now}")),
    }
}
