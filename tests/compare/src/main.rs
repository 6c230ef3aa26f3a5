//! `quorate-compare`: measures Quorate and other products with the same program and the same method.
//!
//! `docs/benchmarks.md` has its commands and results.

mod args;
mod compare;
mod output;
mod peer;
mod targets;

use std::process::ExitCode;

use clap::Parser as _;
use quorate_bench::{Error, adapter::hold_with, find_max};
use rustix::process::{Resource, geteuid, getrlimit, setrlimit};
use serde::Serialize;
use tokio::runtime::Builder;

use args::{EtcdArgs, EtcdVerb, Verb};
use output::ComparisonView;
use peer::Peer;
use targets::EtcdCluster;

/// The allocator of `quorate`, so that callers cost the same as those of `quorate bench`.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let verb = Verb::parse();
    let runtime = Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Error::Refused(format!("cannot start the async runtime: {error}")));
    match runtime.and_then(|runtime| runtime.block_on(run(verb))) {
        Ok(output) => {
            println!("{output}");
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("quorate-compare: {error}");
            // The exit codes of `quorate`.
            ExitCode::from(match error {
                Error::Refused(_) | Error::Stopped => 1,
                Error::Plan(_) | Error::Process { .. } => 2,
                Error::Target(_) => 4,
            })
        }
    }
}

/// Runs a command, and returns its output.
async fn run(verb: Verb) -> Result<String, Error> {
    match verb {
        Verb::Run(args) => {
            let plan = args.plan();
            if plan.stages.iter().any(|stage| stage.is_partial()) && !geteuid().is_root() {
                return Err(Error::Plan("the stages of partial failures need root".to_owned()));
            }
            if plan.loaded > 0 && plan.stages.iter().any(|stage| stage.has_clients()) {
                return Err(Error::Plan(
                    "the stages with --clients do not support --loaded".to_owned(),
                ));
            }
            if plan.stages.iter().any(|stage| stage.drops_packets()) {
                compare::enter_own_namespace()?;
            }
            allow_all_files()?;
            let comparison = compare::run(&plan, |step| eprintln!("{step}")).await?;
            let view = ComparisonView::from(&comparison);
            Ok(if args.json { json(&view) } else { view.text() })
        }
        Verb::Etcd(args) => measure_etcd(args).await,
    }
}

/// Raises the limit of open files, which the servers inherit: Consul needs a connection for each request in flight.
fn allow_all_files() -> Result<(), Error> {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    let raised = setrlimit(Resource::Nofile, limit);
    raised.map_err(|error| Error::Refused(format!("cannot raise the limit of open files: {error}")))
}

async fn measure_etcd(EtcdArgs { endpoints, verb }: EtcdArgs) -> Result<String, Error> {
    Ok(match verb {
        EtcdVerb::Load(args) => json(&targets::load(Peer::Etcd, &args.plan(endpoints)).await?),
        EtcdVerb::Watch(args) => json(&targets::watch(Peer::Etcd, &args.plan(endpoints)).await?),
        EtcdVerb::Hold(args) => {
            let plan = args.plan(endpoints);
            let hold = async |plan: &_| hold_with(plan, EtcdCluster::new).await;
            if args.find_max {
                json(&find_max(&plan, args.most, hold).await?)
            } else {
                json(&hold(&plan).await?)
            }
        }
    })
}

fn json(output: &impl Serialize) -> String {
    serde_json::to_string_pretty(output).expect("the output has text keys and plain values only")
}
