//! The journal of a run: a file with one line of JSON for each measured window.

use std::{
    collections::BTreeMap,
    fs::{self, File, OpenOptions},
    io::Write as _,
    path::Path,
    time::Duration,
};

use quorate_bench::Error;
use serde::{Deserialize, Serialize};

use super::{ComparePlan, Stage, cluster::Cluster};
use crate::Peer;

/// Name of the file in the directory of the run.
const NAME: &str = "windows.jsonl";

/// One measured window and its parameters.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Window {
    pub(super) stage: String,
    pub(super) peer: String,
    /// Version of the product.
    pub(super) version: String,
    /// Command that started the first server.
    pub(super) command: String,
    /// Number of the window within its stage and product, from 0.
    pub(super) run: u32,
    /// Servers in the cluster.
    #[serde(default = "three")]
    pub(super) members: u16,
    /// Preloaded idle instances.
    pub(super) loaded: u64,
    /// Clients, if the stage has them.
    clients: Option<u32>,
    pub(super) value: f64,
    pub(super) p50_ms: Option<f64>,
    pub(super) p99_ms: Option<f64>,
    pub(super) cpu_seconds_per_1000: Option<f64>,
    #[serde(default)]
    pub(super) details: BTreeMap<String, f64>,
}

/// Result of one window.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct WindowResult {
    /// In the unit of the stage.
    pub(super) value: f64,
    pub(super) p50_ms: Option<f64>,
    pub(super) p99_ms: Option<f64>,
    /// Processor time of the servers for 1,000 items, in seconds.
    pub(super) cpu_seconds_per_1000: Option<f64>,
    /// Further figures of the stage, by name.
    pub(super) details: BTreeMap<String, f64>,
}

/// The open journal.
pub(super) struct Journal {
    file: File,
    windows: Vec<Window>,
}

// === impl WindowResult ===

impl WindowResult {
    /// The result of a stage without calls.
    pub(super) fn only(value: f64) -> Self {
        Self {
            value,
            p50_ms: None,
            p99_ms: None,
            cpu_seconds_per_1000: None,
            details: BTreeMap::new(),
        }
    }
}

impl From<Duration> for WindowResult {
    fn from(time: Duration) -> Self {
        Self::only(time.as_secs_f64() * 1_000.0)
    }
}

// === impl Window ===

impl Window {
    pub(super) fn new(plan: &ComparePlan, stage: Stage, cluster: &Cluster, run: u32, measured: WindowResult) -> Self {
        let WindowResult {
            value,
            p50_ms,
            p99_ms,
            cpu_seconds_per_1000,
            details,
        } = measured;
        Self {
            stage: stage.name().to_owned(),
            peer: cluster.peer().name().to_owned(),
            version: cluster.version().to_owned(),
            command: cluster.command().to_owned(),
            run,
            members: cluster.members(),
            loaded: cluster.preloaded(),
            clients: stage.has_clients().then_some(plan.clients),
            value,
            p50_ms,
            p99_ms,
            cpu_seconds_per_1000,
            details,
        }
    }
}

/// Drops an incomplete last line, which an interrupted run leaves behind.
fn complete_lines(text: &str) -> &str {
    text.rfind('\n').map_or("", |end| &text[..=end])
}

fn parse(lines: &str) -> serde_json::Result<Vec<Window>> {
    lines.lines().map(serde_json::from_str).collect()
}

// === impl Journal ===

impl Journal {
    /// Opens the journal of a run, or creates it. A window of which only a part was written is measured again.
    pub(super) fn open(plan: &ComparePlan) -> Result<Self, Error> {
        let path = plan.directory.join(NAME);
        let refused = |error: std::io::Error| unusable(&path, &error.to_string());
        fs::create_dir_all(&plan.directory).map_err(refused)?;
        // Clusters remove their directories when they are started again. Never remove anything else.
        let is_empty = fs::read_dir(&plan.directory).map_err(refused)?.next().is_none();
        if !is_empty && !path.exists() {
            return Err(unusable(&path, "it does not exist, and the directory is not empty"));
        }
        let text = match fs::read_to_string(&path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
            text => text.map_err(refused)?,
        };
        let complete = complete_lines(&text);
        let windows =
            parse(complete).map_err(|error| unusable(&path, &format!("it is not a valid journal: {error}")))?;
        let is_other = |window: &&Window| (window.members, window.loaded) != (plan.members, plan.loaded);
        if let Some(Window { members, loaded, .. }) = windows.iter().find(is_other) {
            return Err(unusable(
                &path,
                &format!("its results are for {members} members and {loaded} instances"),
            ));
        }
        let mut sizes = windows.iter().filter_map(|window| window.clients);
        if let Some(clients) = sizes.find(|clients| *clients != plan.clients) {
            return Err(unusable(&path, &format!("its results are for {clients} clients")));
        }
        let file = OpenOptions::new()
            .create(true)
            .append(true)
            .open(&path)
            .map_err(refused)?;
        file.set_len(complete.len() as u64).map_err(refused)?;
        Ok(Self { file, windows })
    }

    pub(super) fn windows(&self) -> &[Window] {
        &self.windows
    }

    fn has(&self, stage: Stage, peer: Peer, run: u32) -> bool {
        let matches = |window: &Window| window.stage == stage.name() && window.peer == peer.name() && window.run == run;
        self.windows.iter().any(matches)
    }

    /// The number and the product of each window that a stage lacks. The products alternate, so that a slow moment of
    /// the machine does not affect only one of them.
    pub(super) fn missing(&self, plan: &ComparePlan, stage: Stage) -> Vec<(u32, Peer)> {
        let windows = (0..plan.repeats).flat_map(|run| plan.peers.iter().map(move |peer| (run, *peer)));
        let is_missing = |&(run, peer): &(u32, Peer)| stage.is_for(peer) && !self.has(stage, peer, run);
        windows.filter(is_missing).collect()
    }

    pub(super) fn add(&mut self, window: Window) -> Result<(), Error> {
        let line = serde_json::to_string(&window).expect("keys are strings");
        let written = writeln!(self.file, "{line}");
        written.map_err(|error| Error::Target(format!("{NAME} cannot be written: {error}")))?;
        self.windows.push(window);
        Ok(())
    }
}

/// Members of the clusters in journals that were written before the field existed.
fn three() -> u16 {
    3
}

fn unusable(path: &Path, problem: &str) -> Error {
    Error::Plan(format!(
        "{} cannot be continued: {problem}; use another --data-dir",
        path.display()
    ))
}
