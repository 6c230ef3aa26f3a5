//! Output of commands: JSON for programs, tables for people, and messages on stderr.

use std::{
    io::{self, IsTerminal as _, Write},
    os::fd::AsFd as _,
};

use serde::Serialize;
use tokio::{io::Interest, net::unix::pipe::Sender};

use crate::{args::OutputFormat, failure::Failure};

mod access;
mod batch;
mod callers;
mod catalog;
mod checks;
mod cluster;
mod contexts;
mod escape;
mod explain;
mod format;
mod guard;
mod header;
mod hold_figures;
mod instance;
mod json_id;
mod key;
mod lease;
mod load_figures;
mod logins;
mod member_names;
mod members;
mod messages;
mod metrics;
mod migrate;
mod mirror;
mod operator;
mod progress;
mod propagation;
mod quota;
mod search;
mod security;
mod snapshot;
mod status;
mod table;
mod timeline;
mod tls;
mod upgrade;
mod verdict;
mod view;
mod watch;
mod watch_figures;
mod xds;

pub(crate) use access::{
    AccessView, EnforcementView, RoleDeletedView, RoleSetView, RolesView, TokenCreatedView, TokenRevokedView,
    TokenStoredView, TokensView,
};
pub(crate) use batch::BatchView;
pub(crate) use callers::{CallersView, GraphView};
pub(crate) use catalog::{
    AvailabilityView, DeregisteredView, InstancesView, PickView, RegisteredView, ReportedView, ServicesView,
};
pub(crate) use cluster::{MemberStatuses, NoStatus};
pub(crate) use contexts::ContextsView;
use escape::{escape_bytes, escape_invisible, escape_invisible_json};
pub(crate) use explain::ExplainedView;
pub(crate) use format::{count_text, shell_word};
pub(crate) use guard::{GuardDroppedView, GuardRaisedView, GuardsView};
pub(crate) use hold_figures::{FindMaxView, HoldFiguresView};
pub(crate) use key::{
    DiffView, KeyChange, KeyStoreView, KeyView, KeyWatchView, KeysView, KeysWrittenView, RollbackPreviewView,
    VersionsView,
};
pub(crate) use lease::{KeepAliveView, LeaseView, LeasesView, SessionsEndedView};
pub(crate) use load_figures::LoadFiguresView;
pub(crate) use logins::{CallerView, ChangedView, IssuersView, PlanView, StepView};
pub(crate) use member_names::{has_member_names, member_label, set_member_names};
pub(crate) use members::{
    CanStopView, CatchUpView, LeaderTransferredView, MemberAddedView, MemberChangedView, MemberRemovedView,
    MembersKeptView, MembersView,
};
pub(crate) use messages::{flush_messages, print_message, queue_messages};
pub(crate) use metrics::MetricsView;
pub(crate) use migrate::MigrationView;
pub(crate) use mirror::OriginsView;
pub(crate) use operator::{OverrideClearedView, OverrideSetView, OverridesView, SettingsSetView, SettingsView};
pub(crate) use progress::ProgressLine;
pub(crate) use propagation::laggard_line;
pub(crate) use quota::{QuotaClearedView, QuotaSetView, QuotasView, UsageReportView, prefix_table};
pub(crate) use search::{FoundView, HostChangedView, NamespacesView};
pub(crate) use snapshot::{NewerSnapshotView, SnapshotView};
pub(crate) use status::StatusView;
pub(crate) use timeline::{PastInstancesView, TimelineView};
pub(crate) use tls::{CertificatesView, NewCertificateView};
pub(crate) use upgrade::{UpgradeFinishedView, UpgradeStatusView};
pub(crate) use view::{Detail, View};
pub(crate) use watch::{WatchStateView, WatchView};
pub(crate) use watch_figures::WatchFiguresView;
pub(crate) use xds::XdsClientsView;

/// Prints a result on stdout.
pub(crate) fn print(view: &impl View, format: OutputFormat) -> Result<(), Failure> {
    let mut text = match format {
        OutputFormat::Table => text(view, Detail::Brief),
        OutputFormat::Wide => text(view, Detail::Wide),
        OutputFormat::Json => json(view),
    };
    text.push('\n');
    write(&mut io::stdout(), text.as_bytes())
}

/// The text of a result, with invisible characters escaped.
pub(crate) fn text(view: &impl View, detail: Detail) -> String {
    escape_invisible(&view.text(detail)).into_owned()
}

/// The JSON of a result, indented.
pub(crate) fn json(view: &impl Serialize) -> String {
    let json = serde_json::to_string_pretty(view).expect("a view has text keys and plain values only");
    escape_invisible_json(&json).into_owned()
}

/// The JSON of a result as one line.
pub(crate) fn json_line(view: &impl Serialize) -> String {
    let json = serde_json::to_string(view).expect("a view has text keys and plain values only");
    escape_invisible_json(&json).into_owned()
}

/// Prints bytes of clients on stdout: unchanged, or on a terminal as escaped and complete lines.
pub(crate) fn print_bytes(bytes: &[u8]) -> Result<(), Failure> {
    let mut stdout = io::stdout();
    if !stdout.is_terminal() {
        return write(&mut stdout, bytes);
    }
    let mut text = escape_bytes(bytes);
    if !text.is_empty() && !text.ends_with('\n') {
        text.push('\n');
    }
    write(&mut stdout, text.as_bytes())
}

/// Writes all bytes.
pub(crate) fn write(out: &mut impl Write, bytes: &[u8]) -> Result<(), Failure> {
    ignore_closed_pipe(out.write_all(bytes).and_then(|()| out.flush()))
}

/// Converts the result of writing. A closed pipe is not an error: the reader has stopped early.
pub(crate) fn ignore_closed_pipe(result: io::Result<()>) -> Result<(), Failure> {
    match result {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            Err(Failure::Failed(format!("cannot write the output: {error}")))
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Writes all bytes. Returns false if the reader has closed the pipe, which is not an error.
pub(crate) fn write_unless_closed(out: &mut impl Write, bytes: &[u8]) -> Result<bool, Failure> {
    let result = out.write_all(bytes).and_then(|()| out.flush());
    let is_read = !matches!(&result, Err(error) if error.kind() == io::ErrorKind::BrokenPipe);
    ignore_closed_pipe(result).map(|()| is_read)
}

/// Completes when the reader of stdout has closed the pipe. Never completes if stdout is a file or cannot be monitored.
pub(crate) async fn stdout_closed() {
    let stdout = io::stdout().as_fd().try_clone_to_owned();
    // Nothing is written through this handle, so non-blocking mode does not matter.
    if let Ok(pipe) = stdout.and_then(Sender::from_owned_fd_unchecked)
        && pipe.ready(Interest::ERROR).await.is_ok()
    {
        return;
    }
    std::future::pending::<()>().await;
}

#[cfg(test)]
mod tests;
