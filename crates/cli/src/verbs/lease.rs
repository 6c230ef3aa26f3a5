//! Lease commands.

use super::Context;
use crate::{
    args::{LeaseArgs, LeaseListArgs, LeaseShowArgs, LeaseVerb},
    failure::Failure,
    output::{LeaseView, LeasesView},
};

pub(super) async fn run(context: &Context, args: &LeaseArgs) -> Result<(), Failure> {
    match &args.verb {
        LeaseVerb::List(args) => list(context, args).await,
        LeaseVerb::Show(args) => show(context, args).await,
    }
}

async fn list(context: &Context, args: &LeaseListArgs) -> Result<(), Failure> {
    let client = context.client.with_consistency(args.read.consistency);
    let response = context.send(client.list_lease_reports(args.lapsed)).await?;
    context.print(&LeasesView::from(&response))
}

async fn show(context: &Context, args: &LeaseShowArgs) -> Result<(), Failure> {
    let client = context.client.with_consistency(args.read.consistency);
    let response = context.send(client.lease_report(args.id)).await?;
    context.print(&LeaseView::from(&response))
}
