//! Commands for overrides and service settings.

use quorate_model::AnyOverrideTarget;

use super::{
    Context,
    change::{require_atomic_level, require_propagated},
    governance,
};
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

async fn set(context: &Context, args: &OverrideSetArgs) -> Result<(), Failure> {
    let spec = args.spec(&context.namespace)?;
    let client = context.client_with_propagation(&args.wait);
    let (wait, expires_after) = (&args.wait, args.expires_after()?);
    let response = match spec {
        AnyOverride::InstanceOrZone(spec) => {
            context
                .send_write(wait, client.set_override(spec, expires_after))
                .await?
        }
        AnyOverride::Version(spec) => {
            require_atomic_level(context).await?;
            let target = spec.target();
            governance::warn_if_absent(context, &target.service.service, Some(target.version.clone())).await;
            context
                .send_write(wait, client.set_version_override(spec, expires_after))
                .await?
        }
    };
    context.print(&OverrideSetView::from(&response))?;
    require_propagated(response.value.propagation.as_ref())
}

async fn clear(context: &Context, args: &OverrideClearArgs) -> Result<(), Failure> {
    let target = args.target(&context.namespace)?;
    let client = context.client_with_propagation(&args.wait);
    let (target, response) = match target {
        AnyOverrideTarget::InstanceOrZone(target) => (
            target.to_string(),
            context.send_write(&args.wait, client.clear_override(target)).await?,
        ),
        AnyOverrideTarget::Version(target) => {
            require_atomic_level(context).await?;
            (
                target.to_string(),
                context
                    .send_write(&args.wait, client.clear_version_override(target))
                    .await?,
            )
        }
    };
    context.print(&OverrideClearedView::from(&response))?;
    require_propagated(response.value.propagation.as_ref())?;
    if response.value.existed {
        return Ok(());
    }
    Err(Failure::NotFound(format!("override not found: {target}")))
}

async fn list(context: &Context, args: &OverrideListArgs) -> Result<(), Failure> {
    let client = context.client.with_consistency(args.read.consistency);
    let response = context.send(client.list_all_overrides(args.service.as_ref())).await?;
    context.print(&OverridesView::from(&response))
}

pub(super) async fn service(context: &Context, args: &ServiceArgs) -> Result<(), Failure> {
    match &args.verb {
        ServiceVerb::Set(args) => set_settings(context, args).await,
        ServiceVerb::Show(args) => show_settings(context, args).await,
        ServiceVerb::Metrics(args) => governance::metrics(context, args).await,
    }
}

async fn set_settings(context: &Context, args: &ServiceSetArgs) -> Result<(), Failure> {
    if args.min_available.is_some() {
        require_atomic_level(context).await?;
    }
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
