//! The `run` command.

use std::process::ExitCode;

use quorate_agent::Wrapper;
use rustix::process::Signal;
use tokio::time::sleep;

use super::{Context, agent};
use crate::{
    args::RunArgs,
    failure::Failure,
    supervisor::{self, ForwardedSignals, ProcessTree, SupervisorChannel},
};

/// The signals before which the instance is drained. The others, such as SIGHUP, make many programs reload.
const STOP_SIGNALS: [Signal; 3] = [Signal::TERM, Signal::INT, Signal::QUIT];

/// The running command.
struct Supervised {
    tree: ProcessTree,
    channel: SupervisorChannel,
    signals: ForwardedSignals,
}

/// The end of a wait.
enum Outcome {
    Completed,
    StopSignal(Signal),
    Exited,
}

pub(super) async fn run(context: &Context, args: &RunArgs) -> Result<ExitCode, Failure> {
    let signals = ForwardedSignals::install()?;
    let options = args.options(context.namespace.clone())?;
    let mut wrapper = Wrapper::new(agent::host(context, args.address.clone())?, options);
    let (mut command, channel) = supervisor::supervised(&args.command, None)?;
    let tree = ProcessTree::spawn(&mut command)?;
    // It has a copy of the end of the supervisor, which would keep the channel open.
    drop(command);
    let mut command = Supervised { tree, channel, signals };
    if let Outcome::StopSignal(signal) = command.wait(Box::pin(wrapper.keep_registered())).await {
        let drain = async {
            if wrapper.drain(args.wait_timeout).await {
                sleep(args.stop_delay).await;
            }
        };
        let mut outcome = command.wait(Box::pin(drain)).await;
        // A second signal only ends the waiting.
        let mut next = signal;
        while !matches!(outcome, Outcome::Exited) {
            command.forward(next);
            outcome = command.wait(std::future::pending()).await;
            if let Outcome::StopSignal(signal) = outcome {
                next = signal;
            }
        }
    }
    let ((), status) = tokio::join!(wrapper.close(), command.tree.wait(&mut command.signals));
    Ok(supervisor::exit_like(status))
}

// === impl Supervised ===

impl Supervised {
    /// Runs `work` until the command exits or a signal asks it to stop. Passes other signals on.
    async fn wait(&mut self, mut work: impl Future<Output = ()> + Unpin) -> Outcome {
        loop {
            let signal = tokio::select! {
                biased;
                signal = self.signals.next() => signal,
                () = self.channel.command_exited() => return Outcome::Exited,
                _ = self.tree.child_exited() => return Outcome::Exited,
                () = &mut work => return Outcome::Completed,
            };
            if STOP_SIGNALS.contains(&signal) {
                return Outcome::StopSignal(signal);
            }
            self.forward(signal);
        }
    }

    fn forward(&self, signal: Signal) {
        if supervisor::may_be_typed(signal) {
            self.channel.send_signal(signal);
        } else {
            self.tree.signal(signal);
        }
    }
}
