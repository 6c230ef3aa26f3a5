//! The timeline on real members: an incident, faults of its files, followers, and upgrades.

mod files;
mod follow;
mod incident;

use std::{
    fs,
    path::{Path, PathBuf},
};

use futures::future::try_join_all;
use quorate_client::{Client, Error};
use quorate_tests::{
    Cluster, Finished, Member, SETTLED_WITHIN, ensure, eventually, id, parts, registration, run, service,
};
use serde_json::{Value, json};

/// With this configuration, the log soon cannot restore a timeline.
const SHORT_LOG: &str = "snapshot_every_entries = 100\nlog_keep_entries = 10\n";

/// Runs a command against one member. Its arguments have no spaces.
async fn run_at(member: &Member, line: &str) -> Finished {
    let line = format!("{line} --endpoints={}", member.addresses().client);
    run(line.split_whitespace()).await
}

/// The output of a command that must succeed.
async fn json_at(member: &Member, line: &str) -> Value {
    let output = run_at(member, &format!("{line} -o json")).await;
    serde_json::from_str(&output.exited_with(0).stdout).unwrap()
}

/// Registers the instance `NUMBER` of `web`, and returns the revision.
async fn register(client: &Client, number: u16) -> Result<u64, Error> {
    let registered = client
        .register(&service("web"), &id(&number.to_string()), registration(parts(80)))
        .await?;
    Ok(registered.header.revision.get())
}

/// Registers instances of `filler` until each member has a snapshot with all earlier writes. Returns their number.
async fn pass_snapshot(cluster: &Cluster, client: &Client) -> usize {
    let start = cluster.converge(SETTLED_WITHIN).await.get();
    let index = |path: &PathBuf| path.file_name()?.to_str()?.split('-').next()?.parse::<u64>().ok();
    let newest = |member: &Member| {
        files_in(&member.data().join("snapshots"), "snap")
            .iter()
            .filter_map(index)
            .max()
    };
    let (filler, mut count) = (service("filler"), 0);
    eventually(SETTLED_WITHIN, "each member has a new snapshot", async || {
        let ids: Vec<_> = (count..count + 10)
            .map(|number| id(&format!("{start}-{number}")))
            .collect();
        let writes = ids
            .iter()
            .map(|it| client.register(&filler, it, registration(parts(81))));
        count += try_join_all(writes).await.unwrap().len();
        let oldest = cluster.present().map(newest).min().flatten();
        ensure(oldest > Some(start), format!("{oldest:?} is not after {start}"))
    })
    .await;
    count
}

/// Waits until all members have the same timeline, from the first revision on and without gaps. Returns its events,
/// without the times that are by the clock of a member.
async fn complete_timeline(cluster: &Cluster, flags: &str) -> Value {
    let line = format!("events -A --expand --limit=10000 -o json {flags}");
    eventually(
        SETTLED_WITHIN,
        "all members have the same complete timeline",
        async || {
            let mut previous = Value::Null;
            for member in cluster.present() {
                let (number, output) = (member.number(), run_at(member, &line).await);
                ensure(output.code() == Some(0), format!("member {number}: {}", output.stderr))?;
                let mut page: Value = serde_json::from_str(&output.stdout).unwrap();
                let mut events = page["events"].take();
                let is_complete = page["gaps"] == json!([]) && page["dropped"] == false && page["firstRevision"] == 0;
                ensure(is_complete, format!("member {number}: {page}"))?;
                for event in events.as_array_mut().unwrap() {
                    if event["localTime"] == true {
                        event["atMs"] = Value::Null;
                    }
                }
                if !previous.is_null() && previous != events {
                    let first = list(&previous)
                        .iter()
                        .zip(list(&events))
                        .find(|(one, other)| one != other);
                    return Err(format!(
                        "member {number} has other events; the first difference: {first:?}"
                    ));
                }
                previous = events;
            }
            Ok::<Value, String>(previous)
        },
    )
    .await
}

fn files_in(directory: &Path, extension: &str) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path());
    paths
        .filter(|path| path.extension().is_some_and(|it| it == extension))
        .collect()
}

#[track_caller]
fn list(value: &Value) -> &[Value] {
    value.as_array().unwrap_or_else(|| panic!("not a list: {value}"))
}

/// The items that have this text in a field.
fn having(items: &Value, field: &str, text: &str) -> Value {
    list(items).iter().filter(|item| item[field] == text).cloned().collect()
}

/// A line for each item, with the values at these paths, such as `id author/name`. Omits empty values.
fn lines(items: &Value, paths: &str) -> Vec<String> {
    let word = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let line = |item: &Value| {
        let values = paths.split(' ').filter_map(|path| item.pointer(&format!("/{path}")));
        let words = values.filter(|value| !value.is_null()).map(word);
        words.filter(|it| !it.is_empty()).collect::<Vec<_>>().join(" ")
    };
    list(items).iter().map(line).collect()
}
