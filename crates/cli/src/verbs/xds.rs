//! Commands for xDS clients: their bootstrap files, and their streams.

mod bootstrap;
mod envoy;
mod grpc;

use std::process::ExitCode;

use quorate_client::{ClusterResponse, Error, Reason};

use super::{
    Context,
    all_members::{member_list, request_all},
    run_on_this_thread,
};
use crate::{
    args::{BootstrapVerb, DismissArgs, GlobalArgs, XdsArgs, XdsVerb},
    failure::Failure,
    output::{self, XdsClientsView, XdsDismissedView},
};

pub(super) fn run(global: GlobalArgs, args: &XdsArgs) -> Result<ExitCode, Failure> {
    match &args.verb {
        XdsVerb::Bootstrap(verb) => match &**verb {
            BootstrapVerb::Envoy(args) => envoy::run(&global, args)?,
            BootstrapVerb::Grpc(args) => grpc::run(&global, args)?,
        },
        XdsVerb::Clients => run_on_this_thread(clients(&Context::open(global)?))?,
        XdsVerb::Dismiss(args) => run_on_this_thread(dismiss(&Context::open(global)?, args))?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn clients(context: &Context) -> Result<(), Failure> {
    let responses = request_all(
        context,
        |client| async move { if_supported(client.xds_clients().await) },
    )
    .await?;
    let view = XdsClientsView::new(&responses.header, &responses.values, &responses.missing);
    context.print(&view)?;
    let older = responses.values.iter().filter(|(_, clients)| clients.is_none());
    let older: Vec<_> = older.map(|(member, _)| *member).collect();
    if !older.is_empty() {
        let members = member_list(&older);
        output::print_message(format_args!("the release of {members} is too old to serve xDS"));
    }
    if responses.missing.is_empty() {
        return Ok(());
    }
    Err(Failure::Unavailable(format!(
        "the xDS clients of {} are not listed: no response",
        member_list(&responses.missing)
    )))
}

async fn dismiss(context: &Context, args: &DismissArgs) -> Result<(), Failure> {
    let responses = request_all(context, |client| {
        let (service, address) = (args.service.clone(), args.address.clone());
        async move { if_supported(client.dismiss_xds_clients(service.as_ref(), address.as_deref()).await) }
    })
    .await?;
    // Each member has copies of the clients of all members.
    let dismissed = responses.values.into_values().flatten().max().unwrap_or(0);
    context.print(&XdsDismissedView { dismissed })?;
    if dismissed == 0 {
        output::print_message("members need up to 40 s to notice a silent client: see `quorate xds clients`");
    }
    if responses.missing.is_empty() {
        return Ok(());
    }
    Err(Failure::Unavailable(format!(
        "no response from {}, which may still name the clients: repeat the command later",
        member_list(&responses.missing)
    )))
}

/// The response of a member; absent if its release lacks the method, as during an upgrade.
fn if_supported<T>(result: Result<ClusterResponse<T>, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(error) if error.reason() == Some(Reason::Unimplemented) => Ok(None),
        result => result.map(|response| Some(response.value)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_method_is_not_an_error() {
        let refused = |reason| {
            let message = String::new();
            if_supported::<()>(Err(Error::Refused { reason, message }))
        };
        assert_eq!(refused(Reason::Unimplemented), Ok(None));
        assert!(refused(Reason::InvalidArgument).is_err());
    }
}
