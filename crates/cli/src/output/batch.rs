//! The result of an atomic batch.

use quorate_client::{AtomicWritten, ClusterResponse, RegisterChange};
use quorate_model::{Generation, LeaseId};
use serde::Serialize;

use super::{
    format::count_text,
    header::HeaderView,
    view::{Detail, View},
};

/// The output of `batch`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct BatchView {
    header: HeaderView,
    outcomes: Vec<OutcomeView>,
    atomic: bool,
}

/// The outcome of a write.
#[derive(Debug, Serialize)]
struct OutcomeView {
    done: DoneView,
}

/// The effect of a write.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct DoneView {
    revision: u64,
    generation: u64,
    changed: bool,
    register_change: Option<&'static str>,
    lease_id: u64,
}

impl View for BatchView {
    fn text(&self, _detail: Detail) -> String {
        let numbered = (1_usize..).zip(&self.outcomes);
        let lines = numbered.map(|(number, outcome)| format!("{number}: {}", outcome.done.text()));
        let count = count_text(self.outcomes.len() as u64, "write");
        let summary = format!("\n{count}; {}", self.header.line());
        lines.chain([summary]).collect::<Vec<_>>().join("\n")
    }
}

impl From<&ClusterResponse<Vec<AtomicWritten>>> for BatchView {
    fn from(response: &ClusterResponse<Vec<AtomicWritten>>) -> Self {
        let view = |item: &AtomicWritten| OutcomeView {
            done: DoneView {
                revision: item.written.revision.get(),
                generation: item.written.generation.map_or(0, Generation::get),
                changed: item.written.changed,
                register_change: item.written.registered.map(RegisterChange::as_str),
                lease_id: item.lease.map_or(0, LeaseId::get),
            },
        };
        Self {
            header: (&response.header).into(),
            outcomes: response.value.iter().map(view).collect(),
            atomic: true,
        }
    }
}

// === impl DoneView ===

impl DoneView {
    fn text(&self) -> String {
        let change = if self.changed { "changed" } else { "unchanged" };
        let change = self.register_change.unwrap_or(change).to_owned();
        let numbers = [("generation", self.generation), ("lease", self.lease_id)];
        let numbers = numbers.into_iter().filter(|(_, number)| *number != 0);
        numbers.fold(change, |text, (name, number)| format!("{text}, {name} {number}"))
    }
}
