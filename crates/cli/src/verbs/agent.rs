//! The `agent` command.

use std::{
    env, io,
    os::unix::process::CommandExt as _,
    process::{self, Command, ExitCode},
    sync::Arc,
};

use quorate_agent::{Agent, AgentOptions, Directory, Host, Severity, Stop};
use quorate_model::Address;
use quorate_server::{SystemClock, TcpDial};
use rustix::process::Signal;
use serde_json::json;
use tokio::{signal::unix::SignalKind, time::sleep};

use super::Context;
use crate::{
    args::{AgentArgs, OutputFormat},
    failure::Failure,
    output,
    supervisor::{self, ForwardedSignals, ProcessTree},
};

pub(super) async fn run(context: &Context, args: &AgentArgs) -> Result<ExitCode, Failure> {
    let path = args.directory.clone();
    let namespace = context.namespace.clone();
    let directory = Directory::new(path, Host::name(), namespace, args.allow_scripts);
    if args.check {
        return validate(directory, context.output);
    }
    let mut signals = ForwardedSignals::install()?;
    if args.allow_scripts && process::id() == 1 {
        // The first process of a container inherits the children of scripts, and has to reap them.
        let mut command = Command::new(supervisor::OWN_BINARY);
        let mut tree = ProcessTree::spawn(command.arg0("quorate").args(env::args_os().skip(1)))?;
        return Ok(supervisor::exit_code(tree.wait(&mut signals).await));
    }
    let options = AgentOptions {
        directory,
        ttl: args.ttl,
    };
    // A shell starts background commands with SIGQUIT ignored, and a restart needs that signal.
    let quit = args
        .deregister_on_stop
        .then(|| crate::signals::install(SignalKind::quit()));
    let mut quit = quit.transpose()?;
    let agent = Agent::open(host(context, args.address.clone())?, options).await;
    let agent = agent.map_err(|error| {
        if error.kind() == io::ErrorKind::ResourceBusy {
            Failure::Failed(error.to_string())
        } else {
            Failure::Usage(error.to_string())
        }
    })?;
    let mut deregisters = false;
    let stop = async {
        loop {
            let signal = tokio::select! {
                signal = signals.next() => signal,
                Some(()) = async { quit.as_mut()?.recv().await } => Signal::QUIT,
            };
            // Scripts for Consul send SIGHUP after a change, which the agent notices by itself.
            if [Signal::TERM, Signal::INT, Signal::QUIT].contains(&signal) {
                deregisters = args.deregister_on_stop && signal != Signal::QUIT;
                break if deregisters { Stop::Deregister } else { Stop::Keep };
            }
        }
    };
    let stop = Box::pin(agent.run(stop)).await;
    // Also after a failure, which may concern a single instance.
    if deregisters {
        sleep(args.stop_delay.unwrap_or_default()).await;
    }
    stop.map_err(|error| Failure::Failed(error.to_string()))?;
    Ok(ExitCode::SUCCESS)
}

/// The environment of `agent` and `run`.
pub(super) fn host(context: &Context, address: Option<Address>) -> Result<Host, Failure> {
    output::queue_messages();
    Ok(Host {
        client: context.discovering_client()?,
        endpoints: context.endpoints.clone(),
        address,
        dial: Arc::new(TcpDial::default()),
        clock: Arc::new(SystemClock),
        log: super::run::log,
    })
}

fn validate(directory: Directory, format: OutputFormat) -> Result<ExitCode, Failure> {
    let validation = directory.validate();
    let validation = validation.map_err(|error| Failure::Usage(error.to_string()))?;
    validation.messages.iter().for_each(output::print_message);
    let text = match format {
        OutputFormat::Json => output::json(&json!({ "services": validation.services })) + "\n",
        OutputFormat::Table | OutputFormat::Wide => {
            validation.services.iter().flat_map(|it| [it.as_str(), "\n"]).collect()
        }
    };
    output::write(&mut io::stdout(), text.as_bytes())?;
    let has_errors = validation.messages.iter().any(|it| it.severity == Severity::Error);
    Ok(if has_errors {
        ExitCode::FAILURE
    } else {
        ExitCode::SUCCESS
    })
}
