//! Data directories and saved snapshots of each release open completely: all responses are the same as then.
//!
//! The data of version 0.1.0 is in `tests/release-0`. `QUORATE_RELEASE_ONE_DATA` and `QUORATE_RELEASE_TWO_DATA` name
//! the directories with that of 0.2.0 and 0.3.0.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{
    env, fs,
    net::{Ipv4Addr, SocketAddr, TcpListener},
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::Command,
};

use quorate_tests::{
    Finished, MemberAddresses, Process, READY_WITHIN, ensure, eventually, run, run_program, run_with, skip,
};
use serde_json::{Map, Value};
use tempfile::TempDir;

use crate::http::client::HttpApi;

const ENGINES: [&str; 2] = ["sled", "segments"];

/// Archives of a data directory: after SIGTERM, and after `kill -9`.
const ARCHIVES: [&str; 2] = ["data-stopped.tar.gz", "data-killed.tar.gz"];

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

/// A server that runs on the data of a release.
struct Opened {
    /// The file with the data.
    source: PathBuf,
    client: SocketAddr,
    consul: SocketAddr,
    eureka: SocketAddr,
    process: Process,
    files: TempDir,
}

#[tokio::test]
async fn data_of_release_zero_opens_completely() {
    for engine in ENGINES {
        let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("release-0").join(engine);
        let files = TempDir::with_prefix("quorate-test-").unwrap();
        unpack(&data.join("answers.tar.gz"), files.path(), &[]);
        let answers = fs::read_dir(files.path()).unwrap().map(|entry| {
            let path = entry.unwrap().path();
            (
                path.file_stem().unwrap().to_str().unwrap().replace('.', " "),
                read_json(&path),
            )
        });
        let answers: Map<_, _> = answers.collect();
        assert_eq!(answers.len(), 24);
        let snapshot = files.path().join("state.snap");
        let unzipped = Command::new("gzip").arg("-dc").arg(data.join("state.snap.gz")).output();
        fs::write(&snapshot, unzipped.unwrap().stdout).unwrap();

        for source in ARCHIVES.map(|archive| data.join(archive)).into_iter().chain([snapshot]) {
            let opened = Opened::start(source, engine).await;
            opened.compare(&answers).await;
            opened.register("new", None).await.exited_with(0);
        }
    }
}

#[tokio::test]
async fn data_of_release_one_opens_completely() {
    open_all("QUORATE_RELEASE_ONE_DATA", 33, &[]).await;
}

#[tokio::test]
async fn data_of_release_two_opens_completely() {
    // The stored minimum allows one drain.
    let drains = [("drain governed-1 --id=g0", 0), ("drain governed-1 --id=g1", 7)];
    open_all("QUORATE_RELEASE_TWO_DATA", 52, &drains).await;
}

/// Opens each file in the directory that `variable` names, compares `count` responses, and checks the exit codes of
/// `commands`.
async fn open_all(variable: &str, count: usize, commands: &[(&str, i32)]) {
    let Some(data) = env::var_os(variable) else {
        return skip(&format!("{variable} does not name the data of the release"));
    };
    for engine in ENGINES {
        let data = Path::new(&data).join(engine);
        let stored = read_json(&data.join("answers.json"));
        let answers = stored["answers"].as_object().unwrap();
        assert_eq!(answers.len(), count);
        let parts = stored["tokenParts"].as_array().unwrap().iter();
        let token = parts.filter_map(Value::as_str).collect::<Vec<_>>().join("_");

        for file in ARCHIVES.into_iter().chain(["state.snap"]) {
            let opened = Opened::start(data.join(file), engine).await;
            let mut answers = answers.clone();
            // A restore ends all locks, and their leases.
            if file == "state.snap" && answers.contains_key("locks: keys") {
                answers.retain(|name, _| !name.starts_with("locks") && name != "leases");
            }
            opened.compare(&answers).await;
            // Access is still enforced, and the stored token has its role.
            opened.register("shop", Some(&token)).await.exited_with(0);
            opened.register("other", Some(&token)).await.exited_with(1);
            opened.register("shop", None).await.exited_with(1);
            for (line, code) in commands {
                let command: Vec<_> = line.split(' ').collect();
                opened.run(&command, Some(ADMIN)).await.exited_with(*code);
            }
        }
    }
}

// === impl Opened ===

impl Opened {
    /// Unpacks a data directory or restores a snapshot, and starts a server on it.
    async fn start(source: PathBuf, engine: &str) -> Self {
        let files = TempDir::with_prefix("quorate-test-").unwrap();
        let data = files.path().join("data");
        let data_dir = format!("--data-dir={}", data.display());
        // In the Consul API, the services of a member's host belong to its address, which was this one.
        let free = [(); 4].map(|()| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap());
        let [client, peer, consul, eureka] = free.map(|listener| listener.local_addr().unwrap());
        if source.ends_with("state.snap") {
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
            unpack(&source, &data, &["--strip-components=1"]);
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
            ["history", ..] => &["key", "history", name.trim_start_matches("history ")],
            ["keys"] => &["key", "list", "app/"],
            ["keys", "of", namespace] => &["key", "list", "--namespace", namespace],
            ["settings", "1"] => &["service", "show", "governed-1"],
            ["settings", "2"] => &["service", "show", "governed-2"],
            [kind @ ("guards" | "leases" | "roles" | "tokens")] => &[kind.trim_end_matches('s'), "list"],
            [namespace, "services"] => &["services", "--namespace", namespace],
            [namespace, "overrides"] => &["override", "list", "--namespace", namespace],
            [namespace, "instances", service] => &["instances", service, "--namespace", namespace],
            [namespace, "service" | "settings", service] => &["service", "show", service, "--namespace", namespace],
            _ => panic!("no request is known for {name}"),
        };
        serde_json::from_str(&self.run(command, Some(ADMIN)).await.exited_with(0).stdout).unwrap()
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

fn unpack(archive: &Path, into: &Path, options: &[&str]) {
    fs::create_dir_all(into).unwrap();
    let status = Command::new("tar")
        .arg("-xzf")
        .arg(archive)
        .arg("-C")
        .arg(into)
        .args(options)
        .status();
    assert!(status.expect("tar runs").success(), "{}", archive.display());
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
