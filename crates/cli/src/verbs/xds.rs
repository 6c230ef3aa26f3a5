//! Commands for xDS clients: their bootstrap files, and their streams.

mod bootstrap;
mod envoy;
mod grpc;

use std::process::ExitCode;

use super::{
    Context,
    all_members::{member_list, request_all},
    run_on_this_thread,
};
use crate::{
    args::{BootstrapVerb, GlobalArgs, XdsArgs, XdsVerb},
    failure::Failure,
    output::XdsClientsView,
};

pub(super) fn run(global: GlobalArgs, args: &XdsArgs) -> Result<ExitCode, Failure> {
    match &args.verb {
        XdsVerb::Bootstrap(verb) => match &**verb {
            BootstrapVerb::Envoy(args) => envoy::run(&global, args)?,
            BootstrapVerb::Grpc(args) => grpc::run(&global, args)?,
        },
        XdsVerb::Clients => run_on_this_thread(clients(&Context::open(global)?))?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn clients(context: &Context) -> Result<(), Failure> {
    let responses = request_all(context, |client| async move { Ok(client.xds_clients().await?.value) }).await?;
    let view = XdsClientsView::new(&responses.header, &responses.values, &responses.missing);
    context.print(&view)?;
    if responses.missing.is_empty() {
        return Ok(());
    }
    Err(Failure::Unavailable(format!(
        "the xDS clients of {} are not listed: no response",
        member_list(&responses.missing)
    )))
}
