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
    args::{BootstrapVerb, GlobalArgs, XdsArgs, XdsVerb},
    failure::Failure,
    output::{self, XdsClientsView},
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
