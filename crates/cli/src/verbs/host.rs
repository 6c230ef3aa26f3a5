//! Changes the availability of all instances of a host.

use quorate_client::{ClusterResponse, Reason};
use quorate_model::{Address, Availability, Consistency, DrainTime, InstanceKey, InstanceSearch, ResolvedInstance};
use tokio::task::JoinSet;

use super::{
    Context,
    change::{is_disabled_by_override, require_propagated, write_availability},
    with_wait_notice,
};
use crate::{
    args::AvailabilityArgs,
    failure::Failure,
    output::{self, HostChangedView},
};

/// The writes in flight: few enough for the share of one caller, and so many that they wait for propagation together.
const WRITES_MAX: usize = 64;

/// Writes each instance separately, so that one refusal does not keep the other instances in traffic.
pub(super) async fn set_availability(
    context: &Context,
    (args, address): (&AvailabilityArgs, &Address),
    availability: Availability,
    time: Option<DrainTime>,
) -> Result<(), Failure> {
    let found = find(context, args, address).await?;
    let overridden = found
        .value
        .iter()
        .filter(|instance| is_disabled_by_override(instance))
        .count();
    if availability == Availability::Enabled && overridden > 0 {
        let instances = output::count_text(overridden as u64, "instance");
        output::print_message(format_args!(
            "overrides keep {instances} out of traffic: see `quorate override list`"
        ));
    }
    let client = context.client_with_propagation(&args.wait);
    let (mut header, mut waiting) = (found.header, found.value.into_iter());
    let (mut writes, mut results) = (JoinSet::new(), Vec::new());
    loop {
        for instance in waiting.by_ref().take(WRITES_MAX - writes.len()) {
            let key = instance.key().clone();
            let client = client.with_namespace(key.namespace.clone());
            // A drain of the host must not undo the decision to disable one of its instances.
            let stays_disabled = instance.availability() == Availability::Disabled;
            let (availability, time) = match availability {
                Availability::Draining if stays_disabled => (Availability::Disabled, None),
                Availability::Draining | Availability::Disabled | Availability::Enabled => (availability, time),
            };
            writes.spawn(async move {
                let result = write_availability(&client, &key.service, &key.id, availability, time).await;
                (key, result)
            });
        }
        let Some(written) = with_wait_notice(&args.wait, writes.join_next()).await else {
            break;
        };
        let (key, result) = written.map_err(|error| Failure::Failed(error.to_string()))?;
        if let Some(response) = result
            .as_ref()
            .ok()
            .filter(|response| response.header.revision > header.revision)
        {
            header = response.header.clone();
        }
        results.push((key, result.map(|response| response.value)));
    }
    results.sort_by(|(one, _), (other, _)| one.cmp(other));
    context.print(&HostChangedView::new(&header, &results))?;
    // An instance that was deregistered meanwhile gets no traffic either.
    let errors = results.iter().filter_map(|(_, result)| result.as_ref().err());
    let errors = errors.filter(|error| error.reason() != Some(Reason::NotFound));
    // Scripts repeat the command after a refusal because of a minimum, which must not hide another error.
    if let Some(error) = errors.min_by_key(|error| error.is_below_minimum()) {
        return Err(context.failure(error));
    }
    let mut updated = results.iter().filter_map(|(_, result)| result.as_ref().ok());
    updated.try_for_each(|updated| require_propagated(updated.propagation.as_ref()))
}

/// The instances to change. Reports those that the command leaves out: copies, and instances of other namespaces.
async fn find(
    context: &Context,
    args: &AvailabilityArgs,
    address: &Address,
) -> Result<ClusterResponse<Vec<ResolvedInstance>>, Failure> {
    let mut search = InstanceSearch::default();
    (search.service, search.address) = (args.target.service.clone(), Some(address.clone()));
    let client = context.client.with_consistency(Consistency::Linearizable);
    let mut found = context.send(client.find_instances(&search)).await?;
    let namespace = &context.namespace;
    // The record of a node gets no traffic, and enabling it would end a maintenance of the Consul API.
    let is_node = |key: &InstanceKey| (key.namespace.as_str(), key.service.as_str()) == ("consul", "nodes");
    found
        .value
        .retain(|instance| !is_node(instance.key()) || instance.key().namespace == *namespace);
    let is_selected =
        |instance: &ResolvedInstance| args.target.all_namespaces || instance.key().namespace == *namespace;
    let copies = found.value.iter().filter(|instance| instance.origin().is_some());
    let copies = copies.filter(|copy| is_selected(copy)).count();
    if copies > 0 {
        let copies = output::count_text(copies as u64, "mirrored instance");
        output::print_message(format_args!(
            "skipped {copies} at {address}: change a copy at its origin, or use `quorate override set`"
        ));
    }
    found.value.retain(|instance| instance.origin().is_none());
    let all = found.value.len();
    found.value.retain(is_selected);
    if found.value.len() < all {
        let others = output::count_text((all - found.value.len()) as u64, "instance");
        output::print_message(format_args!(
            "{address} has {others} outside the namespace {namespace}: include them with --all-namespaces"
        ));
    }
    if found.value.is_empty() {
        let kind = if copies > 0 { "local instance" } else { "instance" };
        return Err(Failure::NotFound(format!(
            "no {kind} found at {address}, among the services that you may read"
        )));
    }
    Ok(found)
}
