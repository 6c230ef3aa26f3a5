//! Results of a comparison.

use std::collections::BTreeMap;

use super::{Stage, Unit, Window};
use crate::Peer;

/// Results of a comparison.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Comparison {
    /// One row for each stage and product, in the order of measurement.
    pub(crate) rows: Vec<Row>,
    /// Command that started a server, by product.
    pub(crate) commands: BTreeMap<String, String>,
}

/// Result of one product in one stage: medians of its windows.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Row {
    /// The measurement.
    pub(crate) stage: Stage,
    /// The product.
    pub(crate) peer: Peer,
    /// Version of the product.
    pub(crate) version: String,
    /// Number of windows.
    pub(crate) runs: usize,
    /// The result, in the unit of the stage.
    pub(crate) value: f64,
    /// Result of Quorate in the same stage, divided by this one.
    pub(crate) ratio: Option<f64>,
    /// The lowest and the highest ratio of two windows of the same round.
    pub(crate) ratio_range: Option<[f64; 2]>,
    /// Median latency of the calls, in milliseconds.
    pub(crate) p50_ms: Option<f64>,
    /// 99th percentile of the latency.
    pub(crate) p99_ms: Option<f64>,
    /// Processor time of the servers for 1,000 items, in seconds.
    pub(crate) cpu_seconds_per_1000: Option<f64>,
    /// Further figures of the stage, by name.
    pub(crate) details: BTreeMap<String, f64>,
    /// The windows, in the order of their rounds.
    pub(crate) windows: Vec<Window>,
}

// === impl Row ===

impl Row {
    /// Unit of the value.
    pub(crate) fn unit(&self) -> Unit {
        self.stage.unit()
    }
}
