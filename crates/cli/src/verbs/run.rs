//! The `run` command.

use std::process::ExitCode;

use quorate_agent::Wrapper;
use rustix::process::Signal;
use tokio::time::timeout;

use super::{Context, agent};
use crate::{
    args::RunArgs,
    failure::Failure,
    output,
    supervisor::{self, ForwardedSignals, ProcessTree},
};

/// The running command.
struct Supervised {
    tree: ProcessTree,
    signals: ForwardedSignals,
}

/// The end of a wait.
enum Outcome {
    Completed,
    StopSignal(Signal),
    Exited,
}

pub(super) async fn run(context: &Context, args: &RunArgs) -> Result<ExitCode, Failure> {
    let mut signals = ForwardedSignals::install()?;
    let options = args.options(context.namespace.clone())?;
    let mut wrapper = Wrapper::new(agent::host(context, args.address.clone())?, options);
    let tree = supervisor::start(&args.command, &[], None, &mut signals)?;
    let mut command = Supervised { tree, signals };
    if let Outcome::StopSignal(signal) = command.wait(Box::pin(wrapper.keep_registered())).await {
        let mut is_drained = false;
        let drain = async {
            is_drained = wrapper.drain(args.wait_timeout).await;
            if is_drained {
                _ = timeout(args.stop_delay, Box::pin(wrapper.keep_drained(true))).await;
            }
        };
        let mut outcome = command.wait(Box::pin(drain)).await;
        // A second signal only ends the waiting.
        let mut next = signal;
        while !matches!(outcome, Outcome::Exited) {
            command.tree.forward(next);
            outcome = command.wait(Box::pin(wrapper.keep_drained(is_drained))).await;
            if let Outcome::StopSignal(signal) = outcome {
                next = signal;
            }
        }
    }
    let ((), status) = tokio::join!(wrapper.close(), command.tree.wait(&mut command.signals));
    Ok(supervisor::exit_like(status))
}

/// Prints a message of `run` or `agent`.
pub(super) fn log(text: &str) {
    output::print_message(text);
}

// === impl Supervised ===

impl Supervised {
    /// Runs `work` until the command exits or a signal asks it to stop. Passes other signals on.
    async fn wait(&mut self, mut work: impl Future<Output = ()> + Unpin) -> Outcome {
        loop {
            let signal = tokio::select! {
                biased;
                signal = self.signals.next() => signal,
                () = self.tree.command_exited() => return Outcome::Exited,
                () = &mut work => return Outcome::Completed,
            };
            if self.signals.is_stop(signal) {
                return Outcome::StopSignal(signal);
            }
            self.tree.forward(signal);
        }
    }
}
