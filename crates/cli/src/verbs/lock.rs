//! Lock commands.

use std::{
    process::{self, ExitCode},
    sync::Arc,
    time::Duration,
};

use quorate_client::{
    Error, Reason,
    keys::{Keys, Lock, LockOptions},
};
use quorate_model::{
    NamespaceName, Owner, PageRequest,
    keys::{KeyName, KeyPrefix, KeySelection},
};
use quorate_server::SystemClock;
use tokio::time::{Instant, sleep, timeout};

use super::Context;
use crate::{
    args::{LockArgs, LockBreakArgs, LockListArgs, LockRunArgs, LockVerb},
    failure::Failure,
    output::{self, KeyChange, KeysView, KeysWrittenView},
    supervisor::{self, ForwardedSignals},
};

/// How long the search for the lock of `consul lock` may delay the command.
const CONSUL_LOCK_TIMEOUT: Duration = Duration::from_secs(1);

/// The first and the longest pause after a limit has refused the lock. Each attempt takes three log entries.
const LIMIT_PAUSE_MIN: Duration = Duration::from_millis(250);
const LIMIT_PAUSE_MAX: Duration = Duration::from_secs(4);

pub(super) async fn run(context: &Context, args: &LockArgs) -> Result<ExitCode, Failure> {
    match &args.verb {
        LockVerb::Run(args) => return run_command(context, args).await,
        LockVerb::List(args) => list(context, args).await?,
        LockVerb::Break(args) => break_lock(context, args).await?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn run_command(context: &Context, args: &LockRunArgs) -> Result<ExitCode, Failure> {
    let mut signals = ForwardedSignals::install()?;
    // The supervisor reads the same clock.
    let client = context.builder.clone().clock(Arc::new(SystemClock)).build();
    let keys = client
        .map_err(|error| context.failure(&error))?
        .keys(context.namespace.clone());
    let lock = tokio::select! {
        lock = acquire(&keys, args) => lock.map_err(|error| context.failure(&error))?,
        signal = signals.next_fatal() => return Ok(supervisor::signal_code(signal.as_raw())),
        never = supervisor::reap_orphans() => match never {},
    };
    // The Consul API has only this namespace.
    if context.namespace == NamespaceName::default()
        && let Some(other) = find_consul_lock(&keys, &args.key).await
    {
        output::print_message(format_args!(
            "warning: the key {other:?} of `consul lock` exists, and that lock does not exclude this one: use the same \
             command on all hosts, and then delete the key"
        ));
    }
    let result = run_while_held(&lock, args, &mut signals).await;
    // Also after a loss: the lease may not have lapsed yet. A signal skips the release.
    let is_held = lock.is_held();
    tokio::select! {
        released = lock.release() => if let Err(error) = released && is_held {
            output::print_message(format_args!("cannot release the lock, which lapses after its TTL: {error}"));
        },
        _ = signals.next_fatal() => {}
    }
    result
}

/// Also waits while a quota or another limit is full: if all standbys exited, the election would stay without a leader.
async fn acquire(keys: &Keys, args: &LockRunArgs) -> Result<Lock, Error> {
    let started = Instant::now();
    let mut pause = LIMIT_PAUSE_MIN;
    let left = || args.wait().map(|wait| wait.saturating_sub(started.elapsed()));
    loop {
        match Box::pin(keys.lock(args.key.clone(), options(args).wait(left()))).await {
            Err(error) if error.reason() == Some(Reason::LimitExceeded) && left() != Some(Duration::ZERO) => {
                if pause == LIMIT_PAUSE_MIN {
                    output::print_message(format_args!("warning: cannot acquire the lock, retrying: {error}"));
                }
            }
            result => return result,
        }
        sleep(pause.min(left().unwrap_or(pause))).await;
        pause = LIMIT_PAUSE_MAX.min(pause * 2);
    }
}

/// The key of `consul lock` for this name, if it exists. It need not be held: that of a semaphore never is.
async fn find_consul_lock(keys: &Keys, name: &KeyName) -> Option<String> {
    let key = format!("{}/.lock", name.as_str().trim_matches('/'));
    let prefix: KeyPrefix = key.parse().ok()?;
    // A list omits a key that the token may not read. A refused read would be recorded in the audit at each run.
    let first = PageRequest::new(1, None);
    let listing = Box::pin(keys.list_page(&prefix, KeySelection::All, false, &first));
    let page = timeout(CONSUL_LOCK_TIMEOUT, listing).await.ok()?.ok()?.value;
    (page.entries.first()?.key.name.as_str() == key).then_some(key)
}

fn options(args: &LockRunArgs) -> LockOptions {
    let mut options = LockOptions::default().ttl(args.ttl).lock_delay(args.lock_delay);
    if let Some(value) = &args.value {
        options = options.value(value.clone());
    }
    // Lets `lease show` name the process that holds the lock.
    let system = rustix::system::uname();
    let owner = format!("{}:{}", system.nodename().to_string_lossy(), process::id());
    match owner.parse::<Owner>() {
        Ok(owner) => options.owner(owner),
        Err(_) => options,
    }
}

async fn run_while_held(lock: &Lock, args: &LockRunArgs, signals: &mut ForwardedSignals) -> Result<ExitCode, Failure> {
    let lost = |when: &str| Failure::LockLost(format!("lost the lock {:?} {when}", args.key.as_str()));
    let Some(mut deadline) = lock.valid_beyond(Duration::ZERO).await else {
        return Err(lost("before the command was started"));
    };
    let token = lock.token().to_string();
    let variables = [
        ("QUORATE_LOCK_KEY", args.key.as_str()),
        ("QUORATE_LOCK_TOKEN", token.as_str()),
    ];
    let mut tree = supervisor::start(&args.command, &variables, Some(deadline), signals)?;
    let supervisor = tree.supervisor.clone();
    let extend_until_lost = async {
        while let Some(extended) = lock.valid_beyond(deadline).await {
            if let Some(supervisor) = &supervisor {
                supervisor.send(extended);
            }
            deadline = extended;
        }
    };
    let code = tokio::select! {
        status = tree.wait(signals) => Some(supervisor::exit_code(status)),
        () = extend_until_lost => None,
    };
    // If this process was paused, the command may have exited long after the loss.
    if let Some(code) = code.filter(|_| lock.is_held()) {
        return Ok(code);
    }
    tree.end().await;
    Err(lost(
        "while the command ran: it was broken, or not renewed within its TTL",
    ))
}

async fn list(context: &Context, args: &LockListArgs) -> Result<(), Failure> {
    let keys = context.keys().consistency(args.read.consistency);
    let response = context.send(keys.list(&args.prefix, KeySelection::Held)).await?;
    context.print(&KeysView::of_locks(&response))
}

async fn break_lock(context: &Context, args: &LockBreakArgs) -> Result<(), Failure> {
    let keys = context.keys().comment(args.comment.clone());
    let transaction = keys.transaction().break_lock(args.key.clone());
    let response = context.send(keys.transact(transaction)).await?;
    context.print(&KeysWrittenView::new(&response, KeyChange::Freed))?;
    if response.value.changed == 0 {
        return Err(Failure::NotFound(format!(
            "the key {:?} is not held",
            args.key.as_str()
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Run {
        #[command(flatten)]
        args: LockRunArgs,
    }

    fn options_with(flags: &str) -> LockOptions {
        options(&Run::parse_from(format!("run job {flags} -- true").split_whitespace()).args)
    }

    #[test]
    fn lock_delay_is_two_seconds_by_default() {
        let without = options_with("--lock-delay 0");
        assert_ne!(options_with(""), without);
        assert_eq!(
            options_with(""),
            without.lock_delay(Duration::from_secs(2).try_into().unwrap())
        );
    }
}
