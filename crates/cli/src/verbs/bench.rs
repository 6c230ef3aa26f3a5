//! Benchmark commands.

use std::{pin::Pin, process::ExitCode};

use quorate_bench::Error;
use quorate_model::MemberAddress;
use tokio::sync::oneshot;

use super::run_on_this_thread;
use crate::{
    args::{BenchArgs, BenchVerb, BenchWatchArgs, GlobalArgs, HoldArgs, LoadArgs},
    failure::Failure,
    output::{self, FindMaxView, HoldFiguresView, LoadFiguresView, WatchFiguresView},
    signals::Signals,
};

/// Completes when the benchmark is to stop.
type StopFuture = Pin<Box<dyn Future<Output = ()>>>;

pub(super) fn run(global: GlobalArgs, args: &BenchArgs) -> Result<ExitCode, Failure> {
    match &args.verb {
        BenchVerb::Load(args) => run_on_this_thread(load(global, args))?,
        BenchVerb::Hold(args) => {
            args.check()?;
            run_on_this_thread(hold(global, args))?;
        }
        BenchVerb::Watch(args) => run_on_this_thread(watch(global, args))?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn load(global: GlobalArgs, args: &LoadArgs) -> Result<(), Failure> {
    let plan = args.plan(reachable_endpoints(&global).await?);
    let figures = stoppable(async |stop| quorate_bench::load(&plan, stop).await).await?;
    for note in &figures.notes {
        output::print_message(note);
    }
    output::print(&LoadFiguresView::from(&figures), global.output)
}

async fn hold(global: GlobalArgs, args: &HoldArgs) -> Result<(), Failure> {
    let plan = args.plan(reachable_endpoints(&global).await?);
    if args.find_max {
        let found = quorate_bench::find_max(&plan, args.most, quorate_bench::hold)
            .await
            .map_err(bench_failure)?;
        return output::print(&FindMaxView::from(&found), global.output);
    }
    let figures = quorate_bench::hold(&plan).await.map_err(bench_failure)?;
    output::print(&HoldFiguresView::from(&figures), global.output)
}

async fn watch(global: GlobalArgs, args: &BenchWatchArgs) -> Result<(), Failure> {
    let plan = args.plan(reachable_endpoints(&global).await?);
    let figures = stoppable(async |stop| quorate_bench::watch(&plan, stop).await).await?;
    for note in &figures.notes {
        output::print_message(note);
    }
    output::print(&WatchFiguresView::from(&figures), global.output)
}

/// Runs a benchmark that removes its registrations when it receives a signal to stop.
async fn stoppable<T>(run: impl AsyncFnOnce(StopFuture) -> Result<T, Error>) -> Result<T, Failure> {
    let mut signals = Signals::install()?;
    let (stop, stopped) = oneshot::channel();
    let second_signal = async {
        signals.next().await;
        output::print_message("stopping; removing the registrations of the benchmark");
        // The benchmark may have ended at the same moment.
        let _result = stop.send(());
        signals.next().await;
    };
    let until_stopped: StopFuture = Box::pin(async {
        let _result = stopped.await;
    });
    let figures = tokio::select! {
        figures = run(until_stopped) => figures,
        // A second signal skips the cleanup.
        () = second_signal => Err(Error::Stopped),
    };
    figures.map_err(bench_failure)
}

/// Returns the endpoints at which a member responds. Usually, not all default endpoints have a server.
async fn reachable_endpoints(global: &GlobalArgs) -> Result<Vec<MemberAddress>, Failure> {
    if global.connection.uses_tls(&global.urls())? {
        return Err(Failure::Usage(
            "benchmarks do not support TLS: use `quorate dev`, or members with `insecure`".to_owned(),
        ));
    }
    let mut reachable = Vec::new();
    let mut last = None;
    let builder = global.client_builder()?;
    let endpoints = global.addresses();
    for address in &endpoints {
        let client = builder.clone().endpoints([address.clone()]).discover(false).build();
        let client = client.map_err(|error| Failure::from_request_error(&error, &endpoints))?;
        match client.status().await {
            Ok(_) => reachable.push(address.clone()),
            Err(error) => {
                output::print_message(format_args!("skipping {address}: {error}"));
                last = Some(error);
            }
        }
    }
    match last {
        Some(error) if reachable.is_empty() => Err(Failure::from_request_error(&error, &endpoints)),
        Some(_) | None => Ok(reachable),
    }
}

#[expect(clippy::needless_pass_by_value, reason = "passed to map_err")]
fn bench_failure(error: Error) -> Failure {
    let message = error.to_string();
    match error {
        Error::Plan(_) | Error::Process { .. } => Failure::Usage(message),
        Error::Refused(_) | Error::Stopped => Failure::Failed(message),
        Error::Target(_) => Failure::Unavailable(message),
    }
}
