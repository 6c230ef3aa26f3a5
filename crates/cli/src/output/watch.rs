//! Output of `watch`: each object has one field that is set, the others are `null`.

use quorate_client::{InstanceLoad, WatchChange, WatchEvent, WatchPosition};
use quorate_model::{Load, ResolvedInstance};
use serde::Serialize;

use super::{
    format::{count_text, milliseconds},
    guard::{GuardScopeView, GuardView},
    instance::{InstanceKeyView, InstanceView},
    view::{Detail, View},
};

/// A message of a watch.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct WatchView {
    reset: Option<ResetView>,
    batch: Option<BatchView>,
    progress: Option<ProgressView>,
    loads: Option<Vec<LoadView>>,
}

/// The input of the command of `watch --exec`.
#[derive(Debug, Serialize)]
pub(crate) struct WatchStateView {
    epoch: u64,
    revision: u64,
    instances: Vec<InstanceView>,
}

/// The complete state.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct ResetView {
    epoch: u64,
    revision: u64,
    reason: &'static str,
    instances: Vec<InstanceView>,
}

/// All changes of one revision.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct BatchView {
    epoch: u64,
    revision: u64,
    events: Vec<EventView>,
}

/// A progress marker.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct ProgressView {
    epoch: u64,
    revision: u64,
    staleness_ms: Option<u64>,
}

/// The load of an instance.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct LoadView {
    namespace: String,
    service: String,
    id: String,
    load: Option<u32>,
}

/// A change.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct EventView {
    put: Option<InstanceView>,
    deleted: Option<InstanceKeyView>,
    guard_raised: Option<GuardView>,
    guard_dropped: Option<GuardScopeView>,
}

// === impl WatchStateView ===

impl WatchStateView {
    pub(crate) fn new<'a>(position: WatchPosition, instances: impl Iterator<Item = &'a ResolvedInstance>) -> Self {
        Self {
            epoch: position.epoch.get(),
            revision: position.revision.get(),
            instances: instances.map(InstanceView::from).collect(),
        }
    }
}

// === impl WatchView ===

impl WatchView {
    /// Converts an event. Returns `None` for events that are not printed.
    pub(crate) fn from_event(event: &WatchEvent) -> Option<Self> {
        let mut view = Self::default();
        match event {
            WatchEvent::Reset {
                reason,
                epoch,
                revision,
                instances,
            } => {
                view.reset = Some(ResetView {
                    epoch: epoch.get(),
                    revision: revision.get(),
                    reason: reason.as_str(),
                    instances: instances.iter().map(InstanceView::from).collect(),
                });
            }
            WatchEvent::Batch {
                epoch,
                revision,
                changes,
            } => {
                view.batch = Some(BatchView {
                    epoch: epoch.get(),
                    revision: revision.get(),
                    events: changes.iter().map(EventView::from).collect(),
                });
            }
            WatchEvent::Progress {
                epoch,
                revision,
                staleness,
            } => {
                view.progress = Some(ProgressView {
                    epoch: epoch.get(),
                    revision: revision.get(),
                    staleness_ms: staleness.map(milliseconds),
                });
            }
            WatchEvent::Loads(loads) => view.loads = Some(loads.iter().map(LoadView::from).collect()),
            // The enum is non-exhaustive: later versions of the client may add events.
            _ => return None,
        }
        Some(view)
    }
}

impl View for WatchView {
    fn text(&self, _detail: Detail) -> String {
        let reset = self.reset.iter().flat_map(ResetView::lines);
        let batch = self.batch.iter().flat_map(BatchView::lines);
        let progress = self.progress.iter().map(ProgressView::line);
        let loads = self.loads.iter().flatten().map(LoadView::line);
        let lines = reset.chain(batch).chain(progress).chain(loads);
        lines.collect::<Vec<_>>().join("\n")
    }
}

// === impl ResetView ===

impl ResetView {
    fn lines(&self) -> Vec<String> {
        let Self {
            epoch,
            revision,
            reason,
            instances,
        } = self;
        let count = count_text(instances.len() as u64, "instance");
        let first = format!("{revision} = {count} ({reason}, epoch {epoch})");
        let rest = instances
            .iter()
            .map(|instance| format!("{revision} = {}", instance.line()));
        [first].into_iter().chain(rest).collect()
    }
}

// === impl BatchView ===

impl BatchView {
    fn lines(&self) -> Vec<String> {
        let revision = self.revision;
        self.events
            .iter()
            .map(|event| format!("{revision} {}", event.line()))
            .collect()
    }
}

// === impl ProgressView ===

impl ProgressView {
    fn line(&self) -> String {
        let revision = self.revision;
        match self.staleness_ms {
            Some(ms) => format!("{revision} . complete, at most {ms} ms stale"),
            None => format!("{revision} . complete"),
        }
    }
}

// === impl LoadView ===

impl LoadView {
    /// The line has no revision, because loads are reported with lease renewals and not with writes.
    fn line(&self) -> String {
        let Self { service, id, load, .. } = self;
        match load {
            Some(load) => format!("~ {service}/{id}: load {load}"),
            None => format!("~ {service}/{id}: load unknown"),
        }
    }
}

impl From<&InstanceLoad> for LoadView {
    fn from(reported: &InstanceLoad) -> Self {
        let InstanceLoad { key, load } = reported;
        Self {
            namespace: key.namespace.to_string(),
            service: key.service.to_string(),
            id: key.id.to_string(),
            load: load.map(Load::get),
        }
    }
}

// === impl EventView ===

impl EventView {
    fn line(&self) -> String {
        let put = self.put.as_ref().map(|instance| format!("+ {}", instance.line()));
        let deleted = self
            .deleted
            .as_ref()
            .map(|deleted| format!("- {}/{}", deleted.service, deleted.id));
        let raised = self.guard_raised.as_ref().map(|guard| format!("! {}", guard.summary()));
        let dropped = self
            .guard_dropped
            .as_ref()
            .map(|scope| format!("! guard dropped: {}", scope.text()));
        put.or(deleted).or(raised).or(dropped).unwrap_or_default()
    }
}

impl From<&WatchChange> for EventView {
    fn from(change: &WatchChange) -> Self {
        let mut view = Self::default();
        match change {
            WatchChange::Put(found) => view.put = Some(found.into()),
            WatchChange::Deleted(key) => view.deleted = Some(key.into()),
            WatchChange::GuardRaised(guard) => view.guard_raised = Some(guard.into()),
            WatchChange::GuardDropped(scope) => view.guard_dropped = Some(scope.into()),
            // The enum is non-exhaustive: later versions of the client may add changes.
            _ => {}
        }
        view
    }
}
