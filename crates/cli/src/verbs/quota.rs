//! `usage` and the quota commands.

use quorate_client::QuotaLimits;
use quorate_model::ServiceName;

use super::Context;
use crate::{
    args::{QuotaArgs, QuotaSetArgs, QuotaVerb, UsageArgs},
    failure::Failure,
    output::{self, QuotaClearedView, QuotaSetView, QuotasView, UsageReportView},
};

pub(super) async fn usage(context: &Context, args: &UsageArgs) -> Result<(), Failure> {
    let response = context
        .send(context.client.usage(args.pattern.as_ref(), args.top))
        .await?;
    context.print(&UsageReportView::from(&response))
}

pub(super) async fn run(context: &Context, args: &QuotaArgs) -> Result<(), Failure> {
    match &args.verb {
        QuotaVerb::Set(args) => set(context, args).await,
        QuotaVerb::List => context.print(&QuotasView::from(&context.send(context.client.list_quotas()).await?)),
        QuotaVerb::Clear { pattern } => {
            let response = context.send(context.client.clear_quota(pattern)).await?;
            context.print(&QuotaClearedView::from(&response))?;
            if response.value.changed {
                return Ok(());
            }
            Err(Failure::NotFound(format!("quota not found: {pattern}")))
        }
    }
}

async fn set(context: &Context, args: &QuotaSetArgs) -> Result<(), Failure> {
    let pattern = &args.pattern;
    let mut limits = QuotaLimits::default();
    limits.instances = args.instances;
    limits.keys = args.keys;
    limits.bytes = args.bytes;
    let response = context.send(context.client.set_quota(pattern, limits)).await?;
    let usage = response.value.quota.usage;
    for (resource, used, limit) in [
        ("instances", usage.instances, limits.instances),
        ("keys", usage.keys, limits.keys),
        ("bytes", usage.bytes, limits.bytes),
    ] {
        if let Some(limit) = limit.filter(|limit| used > *limit) {
            output::print_message(format_args!(
                "warning: {pattern} uses {used} {resource}, above its limit of {limit}: they stay, and growth is refused"
            ));
        }
    }
    let [_, (name, is_prefix)] = pattern.parts();
    if limits.instances.is_some() && !name.is_empty() && ServiceName::try_from(name).is_err() {
        output::print_message(format_args!(
            "warning: no service can match {pattern}, so --instances has no effect"
        ));
    }
    if !is_prefix && name.ends_with('/') {
        output::print_message(format_args!(
            "warning: {pattern} matches only one key: append * for a prefix"
        ));
    }
    context.print(&QuotaSetView::from(&response))
}
