//! Commands for overrides and service settings.

use futures::future::join_all;
use quorate_client::{Client, ClusterResponse, OverrideCleared, OverrideSet};
use quorate_model::{AnyOverrideTarget, Consistency};

use super::{Context, change::require_propagated, governance};
use crate::{
    args::{
        AnyOverride, OverrideArgs, OverrideClearArgs, OverrideListArgs, OverrideSetArgs, OverrideVerb, ServiceArgs,
        ServiceSetArgs, ServiceShowArgs, ServiceVerb,
    },
    failure::Failure,
    output::{self, OverrideClearedView, OverrideSetView, OverridesView, SettingsSetView, SettingsView},
};

pub(super) async fn overrides(context: &Context, args: &OverrideArgs) -> Result<(), Failure> {
    match &args.verb {
        OverrideVerb::Set(args) => set(&context.forced(args.force), args).await,
        OverrideVerb::Clear(args) => clear(&context.forced(args.force), args).await,
        OverrideVerb::List(args) => list(context, args).await,
    }
}

/// The contexts of all namespaces, or else only this one.
async fn namespaces(context: &Context, is_all: bool) -> Result<Vec<Context>, Failure> {
    if !is_all {
        return Ok(vec![context.clone()]);
    }
    let client = context.client.with_consistency(Consistency::Linearizable);
    let listed = context.send(client.list_namespaces()).await?.value;
    let contexts = listed.into_iter().map(|namespace| Context {
        client: context.client.with_namespace(namespace.name.clone()),
        namespace: namespace.name,
        ..context.clone()
    });
    Ok(contexts.collect())
}

async fn set(context: &Context, args: &OverrideSetArgs) -> Result<(), Failure> {
    let contexts = namespaces(context, args.all_namespaces).await?;
    let mut changed = Vec::new();
    if args.all_namespaces && args.wait.propagate().is_some() {
        // A wait fails while the zone has traffic in another namespace, so all overrides are set before.
        let writes = contexts.iter().map(|it| write_override(it, args, it.client.clone()));
        let results = join_all(writes).await;
        changed.extend(results.iter().map(|it| it.as_ref().is_ok_and(|set| set.value.changed)));
    }
    let writes = contexts
        .iter()
        .map(|it| write_override(it, args, it.client_with_propagation(&args.wait)));
    let mut outcomes = Vec::new();
    for (index, (context, result)) in contexts.iter().zip(join_all(writes).await).enumerate() {
        match result {
            Ok(mut response) => {
                response.value.changed |= changed.get(index) == Some(&true);
                if args.all_namespaces {
                    output::print_message(format_args!("in the namespace {}:", context.namespace));
                }
                context.print(&OverrideSetView::from(&response))?;
                outcomes.push(require_propagated(response.value.propagation.as_ref()));
            }
            Err(Failure::NotFound(_)) if args.all_namespaces => {}
            Err(failure) => outcomes.push(Err(failure)),
        }
    }
    if outcomes.is_empty() {
        let message = "no namespace has an instance in this zone: check the spelling";
        return Err(Failure::NotFound(message.to_owned()));
    }
    outcomes.into_iter().collect()
}

async fn write_override(
    context: &Context,
    args: &OverrideSetArgs,
    client: Client,
) -> Result<ClusterResponse<OverrideSet>, Failure> {
    let client = if args.in_advance { client.in_advance() } else { client };
    let change = (args.service.as_ref(), &args.wait);
    let expires_after = args.expires_after()?;
    match args.spec(&context.namespace)? {
        AnyOverride::InstanceOrZone(spec) => {
            context
                .send_change(change, client.set_override(spec, expires_after))
                .await
        }
        AnyOverride::Version(spec) => {
            context
                .send_change(change, client.set_version_override(spec, expires_after))
                .await
        }
    }
}

async fn clear(context: &Context, args: &OverrideClearArgs) -> Result<(), Failure> {
    let contexts = namespaces(context, args.all_namespaces).await?;
    let results = join_all(contexts.iter().map(|it| clear_override(it, args))).await;
    let existed = results.iter().flatten().any(|response| response.value.existed);
    for response in results
        .iter()
        .flatten()
        .filter(|it| it.value.existed || !args.all_namespaces)
    {
        context.print(&OverrideClearedView::from(response))?;
    }
    (results.into_iter()).try_for_each(|result| require_propagated(result?.value.propagation.as_ref()))?;
    if existed {
        return Ok(());
    }
    Err(Failure::NotFound(format!(
        "override not found: {}",
        args.target(&context.namespace)?
    )))
}

async fn clear_override(
    context: &Context,
    args: &OverrideClearArgs,
) -> Result<ClusterResponse<OverrideCleared>, Failure> {
    let client = context.client_with_propagation(&args.wait);
    let change = (args.service.as_ref(), &args.wait);
    match args.target(&context.namespace)? {
        AnyOverrideTarget::InstanceOrZone(target) => context.send_change(change, client.clear_override(target)).await,
        AnyOverrideTarget::Version(target) => context.send_change(change, client.clear_version_override(target)).await,
    }
}

async fn list(context: &Context, args: &OverrideListArgs) -> Result<(), Failure> {
    let read = async |context: &Context| {
        let client = context.client.with_consistency(args.read.consistency);
        context.send(client.list_overrides(args.service.as_ref())).await
    };
    let mut response = read(context).await?;
    for other in namespaces(context, args.all_namespaces).await? {
        if other.namespace != context.namespace {
            let listed = read(&other).await?.value;
            response.value.overrides.extend(listed.overrides);
            response.value.version_overrides.extend(listed.version_overrides);
        }
    }
    context.print(&OverridesView::from(&response).with_namespaces(args.all_namespaces))
}

pub(super) async fn service(context: &Context, args: &ServiceArgs) -> Result<(), Failure> {
    match &args.verb {
        ServiceVerb::Set(args) => set_settings(context, args).await,
        ServiceVerb::Show(args) => show_settings(context, args).await,
        ServiceVerb::Metrics(args) => governance::metrics(context, args).await,
    }
}

async fn set_settings(context: &Context, args: &ServiceSetArgs) -> Result<(), Failure> {
    let setting = context
        .client
        .configure_service(&args.service, args.patch(), args.min_available, args.reset);
    let response = context.send(setting).await?;
    let available = args.min_available.map(|_| response.value.available);
    context.print(&SettingsSetView::new(&response, available))?;
    let minimum = response.value.min_available;
    if let Some(available) = available.filter(|count| minimum.is_set() && *count <= minimum.get().into()) {
        output::print_message(format_args!(
            "warning: {} has {}, and its minimum is {minimum}: every drain of an available instance is refused until \
             it has more",
            args.service,
            output::count_text(available.into(), "available instance")
        ));
    }
    Ok(())
}

async fn show_settings(context: &Context, args: &ServiceShowArgs) -> Result<(), Failure> {
    let client = context.client.with_consistency(args.read.consistency);
    let response = context.send(client.service_config(&args.service)).await?;
    context.print(&SettingsView::from(&response))
}
