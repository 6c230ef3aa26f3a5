//! Deregisters services that stay critical, and expires single checks of instances with several TTL checks, for
//! registrations in the format of release 1. For all others, these are rules of the state machine.
//!
//! Every member that serves the API runs this task, because the leader may not serve it. Each write names a generation,
//! so that the same write of another member has no further effect.

use std::time::Duration;

use quorate_model::{CheckOutput, Consistency, InstanceKey, Permission, Verdict};
use quorate_registry::{Caller, CallerRegistry, Credential, Error, Registry, RequestSource};
use tokio::time::sleep;

use super::{Shared, index::Action};

/// Actions are late by this time at most.
const INTERVAL: Duration = Duration::from_millis(500);

/// Actions in one interval, so that a mass failure does not fill the log ahead of the writes of clients.
const ACTIONS_MAX: usize = 256;

/// The timeout of a read or write. The next interval retries it.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Performs the actions when they are due. Never returns.
pub(crate) async fn run(shared: &Shared, registry: &Registry) {
    let source = RequestSource {
        method: "Consul.Expire",
        ..RequestSource::default()
    };
    // The client that registered a check has requested these writes, and they affect only its instance.
    let registry = registry.on_behalf_of(Caller::new(Credential::Administrator, source));
    loop {
        sleep(INTERVAL).await;
        if !*shared.readiness.borrow() {
            // No check can recover without a quorum.
            shared.index.entries().deadlines.restart(registry.clock().now());
        } else if let Err(error) = perform_due(shared, &registry).await {
            tracing::debug!(%error, "the expiry of Consul checks is delayed");
        }
    }
}

async fn perform_due(shared: &Shared, registry: &CallerRegistry) -> Result<(), Error> {
    let catalog = registry.catalog()?;
    let now = registry.clock().now();
    let due: Vec<_> = shared
        .index
        .entries()
        .deadlines
        .due(&catalog, now)
        .take(ACTIONS_MAX)
        .cloned()
        .collect();
    for key in due {
        perform(shared, registry, key).await?;
    }
    Ok(())
}

/// Performs the action on an instance if it is still due in the newest state of the cluster.
async fn perform(shared: &Shared, registry: &CallerRegistry, key: InstanceKey) -> Result<(), Error> {
    registry
        .authorize(Permission::Token, Consistency::Linearizable, TIMEOUT)
        .await?;
    let catalog = registry.catalog()?;
    shared.index.catch_up(&catalog).await;
    let due = shared
        .index
        .entries()
        .deadlines
        .action(&key, &catalog, registry.clock().now());
    let Some(((action, generation), instance)) = due.zip(catalog.instance(&key)) else {
        return Ok(());
    };
    match action {
        Action::Deregister => {
            if registry
                .writes()
                .deregister(key.clone(), Some(generation), None, TIMEOUT)
                .await?
                .value
            {
                tracing::info!(service = %key.service, id = %key.id, "deregistered a service that stayed critical");
            }
        }
        Action::Expire(name) => {
            let found = instance
                .instance
                .checks()
                .find(|(check, _)| check.name.as_str() == name);
            if let Some((check, state)) = found {
                let result = (Verdict::Critical, CheckOutput::expired(state.output.as_str()));
                registry
                    .writes()
                    .report_check(key, Some(generation), check.name.clone(), result, TIMEOUT)
                    .await?;
            }
        }
    }
    Ok(())
}
