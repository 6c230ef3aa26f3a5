//! `apply` and `export`: roles, issuers, quotas and the settings of services, in files.

mod cluster;
mod definition;
mod files;
mod plan;

use std::{collections::BTreeSet, time::Duration};

use quorate_model::ObjectName;
use tokio::time::{Instant, sleep};

use super::Context;
use crate::{
    args::{ApplyArgs, ExportArgs},
    failure::Failure,
    output::{self, PlanView, count_text},
};
use cluster::Cluster;
use files::Files;
use plan::{Action, Step};

/// How long `apply` waits for the keys of a changed issuer: longer than the requests of the leader can take.
const KEYS_TIMEOUT: Duration = Duration::from_secs(10);

const KEYS_POLL_INTERVAL: Duration = Duration::from_millis(500);

pub(super) async fn apply(context: &Context, args: &ApplyArgs) -> Result<(), Failure> {
    let files = Files::read(&args.directory).map_err(Failure::Usage)?;
    let cluster = Cluster::read(context, Some(&files)).await?;
    let steps = plan::steps(&files, &cluster, args).map_err(Failure::Failed)?;
    context.print(&PlanView {
        source: files.source.to_string(),
        steps: steps.iter().map(Step::view).collect(),
    })?;
    let changes: Vec<&Step<'_>> = steps.iter().filter(|step| step.action != Action::Keep).collect();
    if args.dry_run || changes.is_empty() {
        return Ok(());
    }
    for (done, step) in changes.iter().enumerate() {
        if let Err(error) = Box::pin(cluster::execute(&context.client, step, &files.source)).await {
            let count = changes.len();
            let object = step.object;
            output::print_message(format_args!(
                "applied {done} of {count} changes, and failed at the {object}"
            ));
            return Err(context.failure(&error));
        }
    }
    output::print_message(format_args!("applied {}", count_text(changes.len() as u64, "change")));
    report_missing_keys(
        context,
        changes
            .iter()
            .filter(|it| it.after.is_some())
            .map(|it| it.object)
            .collect(),
    )
    .await
}

/// A wrong URL of an issuer only shows when the leader fetches its keys.
async fn report_missing_keys(context: &Context, changed: BTreeSet<&ObjectName>) -> Result<(), Failure> {
    let deadline = Instant::now() + KEYS_TIMEOUT;
    while changed.iter().any(|it| matches!(it, ObjectName::Issuer(_))) {
        sleep(KEYS_POLL_INTERVAL).await;
        let mut issuers = context.send(context.client.list_issuers()).await?.value;
        issuers.retain(|it| changed.contains(&ObjectName::Issuer(it.name.clone())));
        if issuers.iter().all(|it| it.key_count > 0 || !it.problem.is_empty()) || Instant::now() > deadline {
            for issuer in issuers.iter().filter(|it| !it.problem.is_empty()) {
                output::print_message(format_args!(
                    "warning: the leader cannot fetch the keys of the issuer {}, and keeps trying: {}",
                    issuer.name, issuer.problem
                ));
            }
            break;
        }
    }
    Ok(())
}

pub(super) async fn export(context: &Context, args: &ExportArgs) -> Result<(), Failure> {
    let directory = &args.directory;
    // Two directories with the same source would prune each other's objects.
    let new_name = || {
        format!("export-{}", crate::tls::now().as_millis())
            .parse()
            .expect("the name is valid")
    };
    let source = args.source.clone().unwrap_or_else(new_name);
    let cluster = Cluster::read(context, None).await?;
    files::write(directory, &source, &cluster.definitions, &cluster.sources)
        .map_err(|error| Failure::unwritable(directory, &error))?;
    let count = count_text(cluster.definitions.len() as u64, "object");
    output::print_message(format_args!("wrote {count}: all that this token may change"));
    Ok(())
}
