//! Upgrade commands.

use quorate_client::{ClusterResponse, Error, Reason};
use quorate_model::{FeatureLevel, Filter, Include};

use super::Context;
use crate::{
    args::{UpgradeArgs, UpgradeVerb},
    failure::Failure,
    output::{self, UpgradeFinishedView, UpgradeStatusView},
};

/// The nodes that a warning names, so that it fits on a few lines.
const NAMED_NODES_MAX: usize = 10;

pub(super) async fn run(context: &Context, args: &UpgradeArgs) -> Result<(), Failure> {
    match args.verb {
        UpgradeVerb::Status => {
            let response = explain_unimplemented(context, context.client.upgrade_status().await)?;
            context.load_names().await;
            context.print(&UpgradeStatusView::from(&response))?;
            if response.value.level < FeatureLevel::TRAFFIC && response.value.target >= FeatureLevel::TRAFFIC {
                warn_of_failing_nodes(context).await;
            }
            Ok(())
        }
        UpgradeVerb::Finish => {
            let response = explain_unimplemented(context, context.client.finish_upgrade_report().await)?;
            context.print(&UpgradeFinishedView::from(&response))
        }
    }
}

/// Names the nodes whose instances the next feature level takes out. The caller may lack the permission to read them.
async fn warn_of_failing_nodes(context: &Context) -> Option<()> {
    let client = context.client.with_namespace("consul".parse().ok()?);
    let records = client
        .resolve(
            &"nodes".parse().ok()?,
            Filter {
                include: Include::All,
                ..Filter::default()
            },
        )
        .await
        .ok()?
        .value
        .instances;
    let failing: Vec<_> = records.iter().filter(|record| !record.is_available()).collect();
    let named: Vec<_> = failing
        .iter()
        .take(NAMED_NODES_MAX)
        .map(|record| record.key().id.as_str())
        .collect();
    (!named.is_empty()).then(|| {
        output::print_message(format_args!(
            "nodes of the Consul API are not healthy ({} in all): {}. After `upgrade finish`, the instances on a failing \
             node leave all APIs: see `quorate resolve nodes -n consul --explain`",
            failing.len(),
            named.join(", ")
        ));
    })
}

/// Converts errors. A member of the first release does not support these requests, so the error says what to do.
fn explain_unimplemented<T>(
    context: &Context,
    result: Result<ClusterResponse<T>, Error>,
) -> Result<ClusterResponse<T>, Failure> {
    result.map_err(|error| match error.reason() {
        Some(Reason::Unimplemented) => Failure::Failed(
            "the member that responded runs the first release, which has no feature levels: select an upgraded \
             member with --endpoints"
                .to_owned(),
        ),
        _ => Failure::from_request_error(&error, &context.endpoints),
    })
}
