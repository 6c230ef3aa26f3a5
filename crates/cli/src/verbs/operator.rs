//! Commands for overrides and service settings.

use super::{Context, change::require_propagated};
use crate::{
    args::{
        OverrideArgs, OverrideClearArgs, OverrideListArgs, OverrideSetArgs, OverrideVerb, ServiceArgs, ServiceSetArgs,
        ServiceShowArgs, ServiceVerb,
    },
    failure::Failure,
    output::{OverrideClearedView, OverrideSetView, OverridesView, SettingsSetView, SettingsView},
};

pub(super) async fn overrides(context: &Context, args: &OverrideArgs) -> Result<(), Failure> {
    match &args.verb {
        OverrideVerb::Set(args) => set(context, args).await,
        OverrideVerb::Clear(args) => clear(context, args).await,
        OverrideVerb::List(args) => list(context, args).await,
    }
}

async fn set(context: &Context, args: &OverrideSetArgs) -> Result<(), Failure> {
    let spec = args.spec(&context.namespace)?;
    let client = context.client_with_propagation(&args.wait);
    let setting = client.set_override(spec, args.expires_after()?);
    let response = context.send_write(&args.wait, setting).await?;
    context.print(&OverrideSetView::from(&response))?;
    require_propagated(response.value.propagation.as_ref())
}

async fn clear(context: &Context, args: &OverrideClearArgs) -> Result<(), Failure> {
    let target = args.target(&context.namespace)?;
    let client = context.client_with_propagation(&args.wait);
    let response = context
        .send_write(&args.wait, client.clear_override(target.clone()))
        .await?;
    context.print(&OverrideClearedView::from(&response))?;
    require_propagated(response.value.propagation.as_ref())?;
    if response.value.existed {
        return Ok(());
    }
    Err(Failure::NotFound(format!("override not found: {target}")))
}

async fn list(context: &Context, args: &OverrideListArgs) -> Result<(), Failure> {
    let client = context.client.with_consistency(args.read.consistency);
    let response = context.send(client.list_overrides(args.service.as_ref())).await?;
    context.print(&OverridesView::from(&response))
}

pub(super) async fn service(context: &Context, args: &ServiceArgs) -> Result<(), Failure> {
    match &args.verb {
        ServiceVerb::Set(args) => set_settings(context, args).await,
        ServiceVerb::Show(args) => show_settings(context, args).await,
    }
}

async fn set_settings(context: &Context, args: &ServiceSetArgs) -> Result<(), Failure> {
    let setting = context
        .client
        .set_service_settings(&args.service, args.patch(), args.reset);
    let response = context.send(setting).await?;
    context.print(&SettingsSetView::from(&response))
}

async fn show_settings(context: &Context, args: &ServiceShowArgs) -> Result<(), Failure> {
    let client = context.client.with_consistency(args.read.consistency);
    let response = context.send(client.get_service_settings(&args.service)).await?;
    context.print(&SettingsView::from(&response))
}
