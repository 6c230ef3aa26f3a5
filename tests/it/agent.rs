//! Programs that know nothing of Quorate: `run`, `agent` and `watch --exec`, with real processes.

#[cfg(feature = "long")]
mod denial;
mod directory;
#[cfg(feature = "long")]
mod exec;
#[cfg(feature = "long")]
mod host;
#[cfg(feature = "long")]
mod nginx;
#[cfg(feature = "long")]
mod pause;
#[cfg(feature = "long")]
mod revival;
mod run;

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};

use quorate_client::{Client, WatchChange, WatchEvent};
use quorate_model::{Consistency, Filter, InstanceSearch, Liveness, ResolvedInstance};
use quorate_tests::{Cluster, Process, SETTLED_WITHIN, ensure, eventually};

/// Starts `quorate` with the words of `line`, the first member as its endpoint, and further arguments.
fn start(cluster: &Cluster, name: &str, line: &str, further: &[&str]) -> Process {
    let endpoints = format!("--endpoints={}", cluster.addresses(1).client);
    let words = line.split_whitespace().chain([endpoints.as_str()]);
    Process::start(cluster.files(), name, words.chain(further.iter().copied()))
}

/// The first endpoint that a watcher gets after `action`.
async fn next_live_endpoint<T>(client: &Client, name: &str, action: impl FnOnce() -> T) -> String {
    let mut watcher = client.watch(&quorate_tests::service(name), Filter::default()).open();
    watcher.next().await.unwrap();
    let _kept = action();
    let first = async {
        loop {
            if let WatchEvent::Batch { changes, .. } = watcher.next().await.unwrap()
                && let Some(WatchChange::Put(instance)) = changes.first()
            {
                break instance.spec().endpoints().as_slice()[0].to_string();
            }
        }
    };
    tokio::time::timeout(SETTLED_WITHIN, Box::pin(first)).await.unwrap()
}

async fn instances(cluster: &Cluster) -> Result<Vec<ResolvedInstance>, String> {
    let client = cluster.client().with_consistency(Consistency::Linearizable);
    let found = client.find_instances(&InstanceSearch::default()).await;
    found.map(|found| found.value).map_err(|error| error.to_string())
}

/// All instances, each as `service health availability`.
async fn states(cluster: &Cluster) -> Result<Vec<String>, String> {
    let state = |it: &ResolvedInstance| format!("{} {} {}", it.key().service, it.health(), it.availability());
    Ok(instances(cluster).await?.iter().map(state).collect())
}

async fn wait_for_states(cluster: &Cluster, expected: &[&str]) {
    eventually(SETTLED_WITHIN, &format!("the instances are {expected:?}"), async || {
        let states = states(cluster).await?;
        ensure(states == expected, format!("{states:?}"))
    })
    .await;
}

async fn wait_for_liveness(cluster: &Cluster, expected: &[Liveness]) {
    eventually(SETTLED_WITHIN, &format!("the instances are {expected:?}"), async || {
        let found: Vec<_> = instances(cluster)
            .await?
            .iter()
            .map(ResolvedInstance::liveness)
            .collect();
        ensure(found == expected, format!("{found:?}"))
    })
    .await;
}

async fn wait_for_log(process: &Process, text: &str) {
    let what = format!("the log contains {text:?}");
    eventually(SETTLED_WITHIN * 2, &what, async || {
        ensure(process.log().contains(text), process.log())
    })
    .await;
}

/// Waits for a line of the output.
async fn line(process: &Process, index: usize) -> String {
    eventually(SETTLED_WITHIN, "the command prints a line", async || {
        let output = process.output();
        let line = output
            .split_inclusive('\n')
            .nth(index)
            .and_then(|it| it.strip_suffix('\n'));
        line.map(str::to_owned).ok_or_else(|| process.log())
    })
    .await
}

/// A zombie has an empty command line.
async fn wait_for_end(process_id: &str) {
    eventually(SETTLED_WITHIN, "the process ends", async || {
        let command = fs::read_to_string(format!("/proc/{process_id}/cmdline")).unwrap_or_default();
        ensure(command.is_empty(), command)
    })
    .await;
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
}

/// A directory that only this user can write.
fn new_directory(cluster: &Cluster, name: &str) -> PathBuf {
    let directory = cluster.files().join(name);
    fs::create_dir(&directory).unwrap();
    set_mode(cluster.files(), 0o755);
    set_mode(&directory, 0o755);
    directory
}

fn write(directory: &Path, name: &str, text: &str) {
    fs::write(directory.join(name), text).unwrap();
    set_mode(&directory.join(name), 0o644);
}
