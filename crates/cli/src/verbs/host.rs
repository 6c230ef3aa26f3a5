//! Changes the availability of all instances of a host.

use quorate_client::Reason;
use quorate_model::{Availability, HostChange};

use super::{Context, change::require_propagated};
use crate::{
    args::PropagateArgs,
    failure::Failure,
    output::{self, HostChangedView, count_text},
};

pub(super) async fn set_availability(
    context: &Context,
    change: HostChange,
    wait: &PropagateArgs,
) -> Result<(), Failure> {
    let address = change.address.clone();
    let is_enabling = change.availability == Availability::Enabled;
    let client = context.client_with_propagation(wait);
    let response = context.send_write(wait, client.set_host_availability(change)).await?;
    let changed = &response.value;
    if changed.skipped_copies > 0 {
        let copies = count_text(changed.skipped_copies.into(), "mirrored instance");
        output::print_message(format_args!(
            "skipped {copies} at {address}: change a copy at its origin, or use `quorate override set`"
        ));
    }
    if changed.other_namespaces > 0 {
        let others = count_text(changed.other_namespaces.into(), "instance");
        output::print_message(format_args!(
            "{address} has {others} outside the namespace {}: include them with --all-namespaces",
            context.namespace
        ));
    }
    let overridden = changed.instances.iter().filter(|instance| instance.overridden).count();
    if is_enabling && overridden > 0 {
        let instances = count_text(overridden as u64, "instance");
        output::print_message(format_args!(
            "overrides keep {instances} out of traffic: see `quorate override list`"
        ));
    }
    context.print(&HostChangedView::from(&response))?;
    // An instance that was deregistered meanwhile gets no traffic either.
    let errors = changed.instances.iter().filter_map(|it| it.changed.as_ref().err());
    let errors = errors.filter(|error| error.reason() != Some(Reason::NotFound));
    // Scripts repeat the command after a refusal because of a minimum, which must not hide another error.
    if let Some(error) = errors.min_by_key(|error| error.is_below_minimum()) {
        return Err(context.failure(error));
    }
    require_propagated(changed.propagation.as_ref())
}
