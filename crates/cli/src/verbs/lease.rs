//! Lease commands.

use quorate_model::TokenId;

use super::Context;
use crate::{
    args::{LeaseArgs, LeaseListArgs, LeaseShowArgs, LeaseVerb},
    failure::Failure,
    output::{LeaseView, LeasesView, SessionsEndedView},
};

pub(super) async fn run(context: &Context, args: &LeaseArgs) -> Result<(), Failure> {
    match &args.verb {
        LeaseVerb::List(args) => list(context, args).await,
        LeaseVerb::Show(args) => show(context, args).await,
    }
}

async fn list(context: &Context, args: &LeaseListArgs) -> Result<(), Failure> {
    let client = context.client.with_consistency(args.read.consistency);
    let response = if let Some(id) = &args.token_id {
        let id = token_id("--token-id", id)?;
        context.send(client.list_leases_of_token(id, args.lapsed)).await?
    } else {
        context.send(client.list_leases(args.lapsed)).await?
    };
    context.print(&LeasesView::from(&response))
}

async fn show(context: &Context, args: &LeaseShowArgs) -> Result<(), Failure> {
    let client = context.client.with_consistency(args.read.consistency);
    let response = context.send(client.get_lease(args.id)).await?;
    context.print(&LeaseView::from(&response))
}

pub(super) async fn end_sessions(context: &Context, id: &str, all_leases: bool) -> Result<(), Failure> {
    let id = token_id("<ID>", id)?;
    let response = context.send(context.client.end_sessions(id, all_leases)).await?;
    context.print(&SessionsEndedView::from(&response))?;
    if response.value.ended == 0 {
        crate::output::print_message(format!(
            "nothing was ended: compare {id} with the tokens in `quorate lease list`"
        ));
    }
    Ok(())
}

fn token_id(flag: &str, text: &str) -> Result<TokenId, Failure> {
    text.parse().map_err(|problem| Failure::invalid_flag(flag, &problem))
}
