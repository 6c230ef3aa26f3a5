//! Commands that report on services: their callers and metrics.

use quorate_client::Observation;
use quorate_model::{Filter, Include, ServiceName, Version};

use super::{Context, all_members::member_list};
use crate::{
    args::{CallersArgs, OutputFormat, ServiceMetricsArgs},
    failure::Failure,
    output::{self, CallersView, GraphView, MetricsView},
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
    if let Some(service) = &args.service {
        warn_if_absent(context, service, args.version.clone()).await;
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

/// Warns about a service or a version without instances. That is allowed, but the name may be mistyped.
pub(super) async fn warn_if_absent(context: &Context, service: &ServiceName, version: Option<Version>) {
    let of_version = version.as_ref().map_or_default(|it| format!(" of version {it}"));
    let filter = Filter {
        version: version.map(Into::into),
        include: Include::All,
        ..Filter::default()
    };
    let found = context.send(context.client.resolve(service, filter)).await;
    if found.is_ok_and(|found| found.value.instances.is_empty()) {
        output::print_message(format_args!(
            "warning: {service} has no instance{of_version} in namespace {}: check the spelling",
            context.namespace
        ));
    }
}
