//! The `watch` command.

mod exec;

use std::{io, num::NonZeroU64, time::Duration};

use quorate_client::{Error, WatchEvent, Watcher};
use tokio::{task::spawn_blocking, time::timeout};

use super::Context;
use crate::{
    args::{OutputFormat, WatchArgs},
    failure::Failure,
    output::{self, Detail, View, WatchView},
    signals::Signals,
};

/// The time without updates after which a message is printed. It is longer than the client needs to switch from a
/// silent member to another one.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// Prints updates until the process receives a signal to stop, the reader closes stdout, or `--count` is reached.
pub(super) async fn run(context: &Context, args: &WatchArgs) -> Result<(), Failure> {
    let mut signals = Signals::install()?;
    let mut watcher = open(context, args)?;
    let mut printer = EventPrinter {
        context,
        progress: args.progress,
        batches_left: args.count.map(NonZeroU64::get),
    };
    let follow = async {
        match &args.exec {
            Some(command) => Box::pin(exec::run(context, &mut watcher, command, args.exec_timeout)).await,
            None => printer.run(&mut watcher).await,
        }
    };
    let end = tokio::select! {
        end = follow => end,
        () = signals.next() => Ok(()),
        () = output::stdout_closed(), if args.exec.is_none() => Ok(()),
    };
    watcher.close().await;
    end
}

fn open(context: &Context, args: &WatchArgs) -> Result<Watcher, Failure> {
    let mut client = context.builder.clone();
    if args.exec.is_some() {
        // The command configures an application, which depends on the service.
        client = client.operator(false);
    }
    let client = client.build().map_err(|error| context.failure(&error))?;
    let filter = args.filter()?;
    let mut builder = match (&args.service, &args.prefix) {
        (Some(service), _) => client.watch(service, filter),
        (None, Some(prefix)) => client.watch_prefix(prefix.clone(), filter),
        (None, None) => client.watch_namespace(filter),
    };
    if let Some(position) = args.from {
        builder = builder.from(position);
    }
    if args.loads {
        builder = builder.with_loads();
    }
    if args.exec.is_some() {
        builder = builder.acknowledge_by_hand();
    }
    Ok(builder.open())
}

/// Prints the events of a watch.
struct EventPrinter<'a> {
    context: &'a Context,
    progress: bool,
    /// The number of batches to print before the command exits; unlimited if absent.
    batches_left: Option<u64>,
}

// === impl EventPrinter ===

impl EventPrinter<'_> {
    async fn run(&mut self, watcher: &mut Watcher) -> Result<(), Failure> {
        let wait = self.context.timeout;
        let silent = |_| {
            Err(Error::Deadline {
                message: format!("no member responded with the whole state within {wait:.1?} (--timeout)"),
            })
        };
        let mut result = timeout(wait, watcher.next()).await.unwrap_or_else(silent);
        loop {
            let event = result.map_err(|error| Failure::from_request_error(&error, &self.context.endpoints))?;
            if !self.print(&event).await? {
                return Ok(());
            }
            result = next_event(watcher).await;
        }
    }

    /// Prints an event unless it is filtered out. Returns false when the command is to exit.
    async fn print(&mut self, event: &WatchEvent) -> Result<bool, Failure> {
        let is_progress = matches!(event, WatchEvent::Progress { .. });
        let Some(view) = WatchView::from_event(event).filter(|_| self.progress || !is_progress) else {
            return Ok(true);
        };
        if !print_line(self.context, &view).await? {
            return Ok(false);
        }
        if let (WatchEvent::Batch { .. }, Some(left)) = (event, &mut self.batches_left) {
            *left -= 1;
        }
        Ok(self.batches_left != Some(0))
    }
}

/// Prints an event of a watch. Returns false if the reader has closed stdout.
pub(super) async fn print_line(context: &Context, view: &impl View) -> Result<bool, Failure> {
    let mut text = match context.output {
        OutputFormat::Table => output::text(view, Detail::Brief),
        OutputFormat::Wide => output::text(view, Detail::Wide),
        OutputFormat::Json => output::json_line(view),
    };
    text.push('\n');
    // Runs on another thread, so that signals are handled while a slow reader blocks the write.
    let written = spawn_blocking(move || output::write_unless_closed(&mut io::stdout(), text.as_bytes())).await;
    written.map_err(|error| Failure::Failed(error.to_string()))?
}

/// Waits for the next event. Prints a message if none arrives for a while, and another one when updates continue.
async fn next_event(watcher: &mut Watcher) -> Result<WatchEvent, Error> {
    if let Ok(event) = timeout(SILENCE_MAX, watcher.next()).await {
        return event;
    }
    output::print_message(format_args!(
        "no updates from any member for {SILENCE_MAX:.0?}; recent changes may be missing"
    ));
    let event = watcher.next().await;
    if event.is_ok() {
        output::print_message("receiving updates again");
    }
    event
}
