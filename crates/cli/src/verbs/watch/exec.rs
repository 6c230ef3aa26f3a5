//! `watch --exec`: runs a command with the watched instances on its input.

use std::{collections::BTreeMap, ffi::OsStr, future::pending, process::Stdio, time::Duration};

use quorate_agent::ProcessGroup;
use quorate_client::{Error, WatchChange, WatchEvent, Watcher};
use quorate_model::{InstanceKey, ResolvedInstance};
use tokio::{
    io::AsyncWriteExt as _,
    process::Command,
    time::{Instant, sleep, timeout},
};

use super::{Context, next_event};
use crate::{
    failure::Failure,
    output::{self, WatchStateView},
};

/// The time until a failed command is repeated. It doubles up to the maximum.
const RETRY_DELAY_MIN: Duration = Duration::from_secs(1);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(16);

/// The longest time for which queued events are collected, so that constant changes do not prevent a run.
const COLLECT_TIME_MAX: Duration = Duration::from_millis(200);

/// The watched instances.
#[derive(Default)]
struct State {
    /// Absent before the first event.
    instances: Option<BTreeMap<InstanceKey, ResolvedInstance>>,
    /// Whether they have changed since the last successful run.
    has_changed: bool,
}

/// Returns only if the cluster rejects the watch. No event is taken during a run, so that an acknowledgement covers
/// exactly the input of that run.
pub(super) async fn run(
    context: &Context,
    watcher: &mut Watcher,
    command: &OsStr,
    time_max: Duration,
) -> Result<(), Failure> {
    let mut state = State::default();
    let mut delay = RETRY_DELAY_MIN;
    let failure = |error: Error| context.failure(&error);
    loop {
        if !state.has_changed {
            watcher.acknowledge();
            state.apply(next_event(watcher).await.map_err(failure)?);
        }
        let started = Instant::now();
        while started.elapsed() < COLLECT_TIME_MAX
            && let Ok(event) = timeout(Duration::ZERO, watcher.next()).await
        {
            state.apply(event.map_err(failure)?);
        }
        let (Some(instances), Some(position), true) = (&state.instances, watcher.position(), state.has_changed) else {
            continue;
        };
        let input = output::json_line(&WatchStateView::new(position, instances.values())) + "\n";
        match execute(command, input, time_max).await {
            Ok(()) => (state.has_changed, delay) = (false, RETRY_DELAY_MIN),
            Err(problem) => {
                output::print_message(format_args!("the command {problem}; repeating it in {delay:?}"));
                sleep(delay).await;
                delay = RETRY_DELAY_MAX.min(delay * 2);
            }
        }
    }
}

async fn execute(script: &OsStr, input: String, time_max: Duration) -> Result<(), String> {
    let mut command = Command::new("/bin/sh");
    let group = ProcessGroup::spawn(command.arg("-c").arg(script).stdin(Stdio::piped()));
    let mut group = group.map_err(|error| format!("cannot be started: {error}"))?;
    let stdin = group.take_stdin();
    let write = async {
        if let Some(mut stdin) = stdin {
            let _is_unread = stdin.write_all(input.as_bytes()).await;
        }
        pending().await
    };
    let exit = tokio::select! {
        exit = timeout(time_max, group.wait()) => exit,
        never = write => never,
    };
    let status = exit.map_err(|_| format!("was killed after {time_max:?} (--exec-timeout)"))?;
    // The command may have started a server.
    group.release();
    match status {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("has failed with {status}")),
        Err(error) => Err(format!("cannot be waited for: {error}")),
    }
}

// === impl State ===

impl State {
    fn apply(&mut self, event: WatchEvent) {
        if let WatchEvent::Reset { instances, .. } = event {
            let instances = Some(instances.into_iter().map(|it| (it.key().clone(), it)).collect());
            self.has_changed |= self.instances != instances;
            self.instances = instances;
        } else if let (WatchEvent::Batch { changes, .. }, Some(instances)) = (event, &mut self.instances) {
            for change in changes {
                if let WatchChange::Put(instance) = change {
                    instances.insert(instance.key().clone(), instance);
                    self.has_changed = true;
                } else if let WatchChange::Deleted(key) = change {
                    self.has_changed |= instances.remove(&key).is_some();
                }
            }
        }
    }
}
