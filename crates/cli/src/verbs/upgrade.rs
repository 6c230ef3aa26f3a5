//! Upgrade commands.

use quorate_client::{ClusterResponse, Error, Reason};

use super::Context;
use crate::{
    args::{UpgradeArgs, UpgradeVerb},
    failure::Failure,
    output::{UpgradeFinishedView, UpgradeStatusView},
};

pub(super) async fn run(context: &Context, args: &UpgradeArgs) -> Result<(), Failure> {
    match args.verb {
        UpgradeVerb::Status => {
            let response = explain_unimplemented(context, context.client.upgrade_status().await)?;
            context.load_names().await;
            context.print(&UpgradeStatusView::from(&response))
        }
        UpgradeVerb::Finish => {
            let response = explain_unimplemented(context, context.client.finish_upgrade_report().await)?;
            context.print(&UpgradeFinishedView::from(&response))
        }
    }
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
