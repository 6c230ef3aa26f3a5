//! The log of the process. `tracing` formats the lines, and a separate thread writes them to stderr.

mod log_queue;
mod traces;

use std::{
    backtrace::{Backtrace, BacktraceStatus},
    io::{self, IsTerminal as _},
    panic,
    sync::Arc,
    thread,
};

use tracing_subscriber::{Layer as _, fmt, layer::SubscriberExt as _, util::SubscriberInitExt as _};

use crate::config::{LogFormat, Logging};
pub use log_queue::LogQueue;
pub(crate) use traces::TraceExport;

/// Starts to write the log lines and panic messages of the process to stderr, and to pass spans to `traces`. Does nothing
/// if another subscriber is installed, as in a process that runs several nodes.
pub(crate) fn start(logging: &Logging, traces: Option<&TraceExport>) -> io::Result<Arc<LogQueue>> {
    let queue = Arc::new(LogQueue::default());
    let lines = fmt::layer().with_writer(Arc::clone(&queue));
    let lines = match logging.format() {
        LogFormat::Text => lines.with_ansi(io::stderr().is_terminal()).boxed(),
        LogFormat::Json => lines.json().flatten_event(true).boxed(),
    };
    let subscriber = tracing_subscriber::registry()
        .with(lines.with_filter(logging.filter()))
        .with(traces.map(TraceExport::layer));
    if let Err(error) = subscriber.try_init() {
        tracing::debug!(%error, "another subscriber is installed");
        return Ok(queue);
    }
    Arc::clone(&queue).start()?;
    log_panics();
    Ok(queue)
}

/// Replaces the panic hook of the standard library, which writes to stderr directly and blocks while stderr is not
/// read.
fn log_panics() {
    panic::set_hook(Box::new(|panic| {
        let thread = thread::current();
        let thread = thread.name().unwrap_or("without a name");
        let message = panic.to_string().replace('\n', " ");
        let backtrace = Backtrace::capture();
        if backtrace.status() == BacktraceStatus::Captured {
            tracing::error!("thread {thread} {message}\n{backtrace}");
        } else {
            tracing::error!("thread {thread} {message}");
        }
    }));
}
