//! `quorate-kubernetes` registers pods as instances of Quorate, and publishes services of Quorate in Kubernetes.
//!
//! Each namespace has a [`worker`] for each direction, [`import`] and [`export`]. A direction keeps copies of both
//! sides: a [`cache`] of Kubernetes objects and a [`feed`] of instances. When a service changes on either side, pure
//! functions plan the writes for this service, and a job sends them. All of this runs on one thread.

mod api;
mod args;
mod cache;
mod chart;
mod export;
mod feed;
mod identity;
mod import;
mod listener;
mod objects;
mod problem;
mod queue;
mod report;
mod supervisor;
#[cfg(test)]
mod testing;
mod worker;

use std::{env, io, process::ExitCode, time::Duration};

use clap::Parser as _;
use tokio::{
    runtime::Handle,
    signal::unix::{SignalKind, signal},
    time::{Instant, sleep},
};
use tracing::Level;
use tracing_subscriber::{filter::Targets, layer::SubscriberExt as _, util::SubscriberInitExt as _};

use crate::{
    args::{Args, LogFormat},
    chart::{Exit, Job},
};

/// How long the connections may take to close at the exit.
const CLOSE_TIME: Duration = Duration::from_secs(1);

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let first = env::args_os().nth(1).unwrap_or_default();
    let result = if Job::has_step(&first.to_string_lossy()) {
        start_log(Level::INFO, LogFormat::Text);
        Box::pin(Job::parse().run()).await
    } else {
        let args = Args::parse();
        start_log(args.log_level, args.log_format);
        run_until_signal(&args).await.map_err(Exit::Failed)
    };
    let code = match result {
        Ok(()) => 0,
        Err(Exit::Failed(message)) => {
            tracing::error!("{message}");
            1
        }
        Err(Exit::Refused(message)) => {
            tracing::error!("{message}");
            2
        }
    };
    wait_for_closed_connections().await;
    // Dropping the runtime would wait for name lookups and credential plugins that hang.
    std::process::exit(code)
}

/// Stops at any point: the next start plans from the state of both sides.
async fn run_until_signal(args: &Args) -> Result<(), String> {
    let listen = |kind| signal(kind).map_err(|error| format!("cannot handle signals: {error}"));
    let mut terminate = listen(SignalKind::terminate())?;
    let mut interrupt = listen(SignalKind::interrupt())?;
    tokio::select! {
        result = Box::pin(supervisor::run(args)) => return result,
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    if args.is_single_pass() {
        return Err("interrupted before the end; run the command again".to_owned());
    }
    tracing::info!("stopped; imports stay until their leases lapse, and exports stay");
    Ok(())
}

/// Lets the tasks of the dropped clients close their watches. Otherwise `drain --wait` would wait for this process.
async fn wait_for_closed_connections() {
    let deadline = Instant::now() + CLOSE_TIME;
    while Handle::current().metrics().num_alive_tasks() > 0 && Instant::now() < deadline {
        sleep(Duration::from_millis(10)).await;
    }
}

/// Omits the events of libraries, which would repeat a reported problem at each retry.
fn start_log(level: Level, format: LogFormat) {
    let filter = Targets::new().with_target(env!("CARGO_CRATE_NAME"), level);
    let registry = tracing_subscriber::registry().with(filter);
    let layer = tracing_subscriber::fmt::layer()
        .with_writer(io::stderr)
        .with_target(false);
    match format {
        LogFormat::Text => registry.with(layer).init(),
        LogFormat::Json => registry.with(layer.json().flatten_event(true)).init(),
    }
}

#[cfg(test)]
mod tests {
    fn section<'a>(manifest: &'a str, name: &str) -> Vec<&'a str> {
        let lines = manifest.lines().skip_while(|line| *line != name);
        lines.take_while(|line| !line.is_empty()).collect()
    }

    #[test]
    fn version_and_lints_are_those_of_the_main_workspace() {
        let (own, main) = (include_str!("../Cargo.toml"), include_str!("../../../Cargo.toml"));
        for name in [
            "[workspace.package]",
            "[workspace.lints.rust]",
            "[workspace.lints.clippy]",
        ] {
            assert!(section(own, name).len() > 1, "{name}");
            assert_eq!(section(own, name), section(main, name));
        }
    }
}
