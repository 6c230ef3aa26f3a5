//! Commands that report on services: their callers, events and metrics.

use quorate_client::Observation;

use super::{Context, all_members::member_list};
use crate::{
    args::{CallersArgs, EventsArgs, OutputFormat, ServiceMetricsArgs},
    failure::Failure,
    output::{CallersView, GraphView, MetricsView, TimelineView},
};

pub(super) async fn callers(context: &Context, args: &CallersArgs) -> Result<(), Failure> {
    if args.dot && context.output == OutputFormat::Json {
        return Err(Failure::Usage("--dot and --output json exclude each other".to_owned()));
    }
    let request = context.client.callers(args.service.as_ref(), args.version.as_ref());
    let mut response = context.send(request).await?;
    for name in &args.ignore {
        response.value.ignore(name);
    }
    if args.dot {
        context.print(&GraphView::from(&response.value))?;
    } else {
        context.print(&CallersView::new(&response, args))?;
    }
    let members = response.value.members.iter();
    let silent = members.filter(|member| member.observation == Observation::Silent);
    let silent: Vec<_> = silent.map(|member| member.id).collect();
    if silent.is_empty() {
        return Ok(());
    }
    Err(Failure::Unavailable(format!(
        "the callers of {} are missing: no response",
        member_list(&silent)
    )))
}

pub(super) async fn events(context: &Context, args: &EventsArgs) -> Result<(), Failure> {
    let response = context.send(context.client.events(&args.service)).await?;
    context.print(&TimelineView::from(&response))
}

pub(super) async fn metrics(context: &Context, args: &ServiceMetricsArgs) -> Result<(), Failure> {
    let client = &context.client;
    let response = if args.all_namespaces {
        context.send(client.all_service_metrics()).await?
    } else {
        context.send(client.service_metrics(args.service.as_ref())).await?
    };
    context.print(&MetricsView::new(&response, args.all_namespaces))?;
    match &args.service {
        Some(service) => context.require_service(service, !response.value.is_empty()),
        None => Ok(()),
    }
}
