//! Commands that read.

pub(super) mod member_statuses;

use quorate_client::{ClusterResponse, Instances, Picked};
use quorate_model::{InstanceSearch, OriginFilter, RegionName, ResolvedInstance, ServiceName};

use super::{Context, timeline};
use crate::{
    args::{InstancesArgs, PickArgs, ReadArgs, ResolveArgs, ServicesArgs, StatusArgs},
    failure::Failure,
    output::{
        ExplainedView, FoundView, InstancesView, NamespacesView, PickView, ServicesView, StatusView, member_label,
    },
};

pub(super) async fn resolve(context: &Context, args: &ResolveArgs) -> Result<(), Failure> {
    if let Some(at) = args.point_in_time() {
        return Box::pin(timeline::resolve_at(context, &args.service, at)).await;
    }
    let client = context.client.with_consistency(args.read.consistency);
    if args.explain {
        let response = context.send(client.explain(&args.service, args.filter()?)).await?;
        context.print(&ExplainedView::from(&response))?;
        return context.require_service(&args.service, response.value.service_known);
    }
    let mut response = context.send(client.resolve(&args.service, args.filter()?)).await?;
    retain_region(&mut response.value.instances, args.region.as_ref());
    print_instances(context, &args.service, &response)
}

pub(super) async fn pick(context: &Context, args: &PickArgs) -> Result<(), Failure> {
    let client = context.client.with_consistency(args.read.consistency);
    let request = client.pick(&args.service, args.filter()?, args.policy()?);
    let response = context.send(request).await?;
    context.print(&PickView::from(&response))?;
    match response.value {
        Picked { instance: Some(_), .. } => Ok(()),
        Picked {
            service_known: false, ..
        } => Err(context.no_service(&args.service)),
        Picked {
            service_known: true, ..
        } => Err(Failure::NotFound(format!(
            "no instance of service {} can be selected: none matches and has a weight above 0 and a port",
            args.service
        ))),
    }
}

pub(super) async fn instances(context: &Context, args: &InstancesArgs) -> Result<(), Failure> {
    let client = context.client.with_consistency(args.read.consistency);
    if let Some(service) = args.service.as_ref().filter(|_| !args.all_namespaces) {
        let mut response = context.send(client.list_instances(service)).await?;
        let instances = &mut response.value.instances;
        retain_region(instances, args.region.as_ref());
        retain_origin(instances, args.origin.as_ref());
        if let Some(address) = &args.address {
            instances.retain(|instance| instance.spec().endpoints().iter().any(|at| at.address == *address));
        }
        return print_instances(context, service, &response);
    }
    let mut search = InstanceSearch::default();
    search.namespace = (!args.all_namespaces).then(|| context.namespace.clone());
    search.service = args.service.clone();
    search.address = args.address.clone();
    let mut response = context.send(client.find_instances(&search)).await?;
    retain_region(&mut response.value, args.region.as_ref());
    retain_origin(&mut response.value, args.origin.as_ref());
    context.print(&FoundView::from(&response))
}

fn retain_region(instances: &mut Vec<ResolvedInstance>, region: Option<&RegionName>) {
    instances.retain(|instance| region.is_none() || instance.spec().locality().region.as_ref() == region);
}

fn retain_origin(instances: &mut Vec<ResolvedInstance>, origin: Option<&OriginFilter>) {
    instances.retain(|instance| origin.is_none_or(|origin| origin.matches(instance.origin())));
}

pub(super) async fn namespaces(context: &Context, args: ReadArgs) -> Result<(), Failure> {
    let client = context.client.with_consistency(args.consistency);
    context.print(&NamespacesView::from(&context.send(client.list_namespaces()).await?))
}

pub(super) async fn services(context: &Context, args: &ServicesArgs) -> Result<(), Failure> {
    let client = context.client.with_consistency(args.read.consistency);
    if !args.all_namespaces {
        return context.print(&ServicesView::from(&context.send(client.list_services()).await?));
    }
    let namespaces = context.send(client.list_namespaces()).await?;
    let mut view = ServicesView::of_all_namespaces(&namespaces.header);
    for namespace in namespaces.value {
        let client = client.with_namespace(namespace.name.clone());
        view.append(&namespace.name, &context.send(client.list_services()).await?);
    }
    context.print(&view)
}

pub(super) async fn status(context: &Context, args: &StatusArgs) -> Result<(), Failure> {
    let (response, members) = member_statuses::all_statuses(context).await?;
    let id = member_label(response.header.member_id.get());
    let view = StatusView::new(&response, response.value.has_details, &members);
    context.print(&view.with_backup_age(response.value.backup_age))?;
    if response.value.ready || !args.ready {
        return Ok(());
    }
    Err(Failure::Unavailable(format!(
        "member {id} is not ready: it has not caught up with a leader that a quorum confirms"
    )))
}

/// Prints the response even if the service does not exist, so that programs always get a JSON object.
fn print_instances(
    context: &Context,
    service: &ServiceName,
    response: &ClusterResponse<Instances>,
) -> Result<(), Failure> {
    context.print(&InstancesView::from(response))?;
    context.require_service(service, response.value.service_known)
}
