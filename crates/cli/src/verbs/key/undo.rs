//! `key rollback` and `key purge`.

use quorate_client::{ClusterResponse, Reason, keys::Written};
use quorate_model::{Revision, keys::KeyRange};

use super::{Context, print_written, writer};
use crate::{
    args::KeyRollbackArgs,
    failure::Failure,
    output::{self, KeyChange, RollbackPreviewView},
};

pub(super) async fn rollback(context: &Context, args: &KeyRollbackArgs) -> Result<(), Failure> {
    let (keys, range) = (writer(context, &args.write), args.keys.written_range()?);
    let needs_check = range.is_prefix() && !range.as_str().ends_with('/') && !args.any_prefix;
    if args.dry_run {
        let response = context.send(keys.preview_rollback(range.clone(), args.to)).await?;
        if response.value.matched == 0 && response.value.skipped == 0 {
            warn_of_no_match(context, &range);
        }
        if needs_check && response.value.neighbours > 0 {
            output::print_message(format_args!("warning: {}", ambiguity(&range)));
        }
        return context.print(&RollbackPreviewView::from(&response));
    }
    if needs_check {
        check_neighbours(context, &range, args.to).await?;
    }
    let response = context
        .send_write(&args.write.wait, keys.rollback(range.clone(), args.to))
        .await?;
    if needs_check && response.value.changed > 0 && response.value.deleted.is_none() {
        output::print_message(format_args!(
            "warning: any newer key that begins with {:?} was deleted; the cluster counts such keys from feature level 4 on",
            range.as_str()
        ));
    }
    warn_if_unknown(context, &range, &response).await;
    print_written(context, &response, KeyChange::RolledBack)
}

pub(super) async fn purge(context: &Context, range: KeyRange) -> Result<(), Failure> {
    let response = context.send(context.keys().purge(range.clone())).await?;
    warn_if_unknown(context, &range, &response).await;
    print_written(context, &response, KeyChange::Purged)
}

/// Refuses a prefix whose final slash seems forgotten, if that makes a difference.
async fn check_neighbours(context: &Context, range: &KeyRange, to: Revision) -> Result<(), Failure> {
    match context.keys().preview_rollback(range.clone(), to).await {
        Ok(preview) if preview.value.neighbours > 0 => {
            Err(Failure::Usage(format!("nothing was done: {}", ambiguity(range))))
        }
        Err(error) if error.reason() != Some(Reason::Unimplemented) => Err(context.failure(&error)),
        Ok(_) | Err(_) => Ok(()),
    }
}

fn ambiguity(range: &KeyRange) -> String {
    let folder = format!("{}/", range.as_str());
    format!("the rollback would change or delete keys outside of {folder:?}: use that prefix, or add --any-prefix")
}

/// The write has succeeded, so a failure of this lookup is ignored.
async fn warn_if_unknown(context: &Context, range: &KeyRange, response: &ClusterResponse<Written>) {
    if response.value.changed > 0 || response.value.skipped > 0 {
        return;
    }
    let keys = context.keys();
    let preview = keys.preview_rollback(range.clone(), response.header.revision).await;
    if preview.is_ok_and(|preview| preview.value.matched == 0) {
        warn_of_no_match(context, range);
    }
}

fn warn_of_no_match(context: &Context, range: &KeyRange) {
    let relation = if range.is_prefix() { "begins with" } else { "is named" };
    output::print_message(format_args!(
        "warning: no key in namespace {} or in its history {relation} {:?}: check the spelling",
        context.namespace,
        range.as_str()
    ));
}
