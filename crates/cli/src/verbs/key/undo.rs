//! `key rollback` and `key purge`, and the advice for writes that remove values.

use std::time::Duration;

use quorate_client::{ClusterResponse, Error, keys::Written};
use quorate_model::{
    Revision,
    keys::{KeyName, KeyRange, limits::CHANGES_MAX},
};

use super::{Context, print_written, with_options};
use crate::{
    args::{KeyRollbackArgs, PropagateArgs},
    failure::Failure,
    output::{self, KeyChange, RollbackPreviewView},
};

/// The skipped keys that a warning names: about one screen.
const NAMED_MAX: usize = 20;

/// The least time for a rollback in steps, which the usual timeout would interrupt.
const STEPS_TIMEOUT: Duration = Duration::from_secs(90);

/// Sends a deletion or a rollback, and says how to complete one that takes several steps.
pub(super) async fn send_removal(
    context: &Context,
    wait: &PropagateArgs,
    is_prefix: bool,
    write: impl Future<Output = Result<ClusterResponse<Written>, Error>>,
) -> Result<ClusterResponse<Written>, Failure> {
    context.send_write(wait, write).await.inspect_err(|failure| {
        if is_prefix && matches!(failure, Failure::OutcomeUnknown(_)) {
            output::print_message(format_args!(
                "only a part of the keys may have changed: repeat the command"
            ));
        }
    })
}

pub(super) async fn rollback(context: &Context, args: &KeyRollbackArgs) -> Result<(), Failure> {
    let mut keys = context.keys();
    let range = args.keys.written_range()?;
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
    // Afterwards, the history may no longer reach back to the revision.
    let (skipped, is_large) = if range.is_prefix() {
        check_prefix(context, &range, args.to, needs_check).await?
    } else {
        (Vec::new(), false)
    };
    if is_large {
        let builder = context.builder.clone().discover(false);
        let client = builder.deadline(context.timeout.max(STEPS_TIMEOUT)).build();
        keys = client
            .map_err(|error| context.failure(&error))?
            .keys(context.namespace.clone());
    }
    let keys = with_options(keys, &args.write).undoable(!args.permanent);
    let write = keys.rollback(range.clone(), args.to);
    let response = send_removal(context, &args.write.wait, range.is_prefix(), write).await?;
    if range.is_prefix() && response.value.skipped > 0 {
        warn_of_skipped(&skipped, response.value.skipped as usize);
    }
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

/// Refuses a prefix whose final slash seems forgotten, if that makes a difference. Returns the keys to be skipped,
/// and whether the rollback takes several steps.
async fn check_prefix(
    context: &Context,
    range: &KeyRange,
    to: Revision,
    needs_check: bool,
) -> Result<(Vec<KeyName>, bool), Failure> {
    match context.keys().preview_rollback(range.clone(), to).await {
        Ok(preview) if needs_check && preview.value.neighbours > 0 => {
            Err(Failure::Usage(format!("nothing was done: {}", ambiguity(range))))
        }
        Ok(preview) => Ok((preview.value.skipped_keys, preview.value.changed as usize > CHANGES_MAX)),
        Err(error) if needs_check => Err(context.failure(&error)),
        Err(error) => Ok((Vec::new(), matches!(error, Error::Deadline { .. }))),
    }
}

fn warn_of_skipped(names: &[KeyName], count: usize) {
    output::print_message(format_args!(
        "warning: skipped keys may differ from that revision, or be newer: they are locks, have the history depth 0, \
         or are named like forgotten keys of these kinds"
    ));
    for name in names.iter().take(NAMED_MAX) {
        output::print_message(format_args!("warning: skipped {:?}", name.as_str()));
    }
    if let unnamed @ 1.. = count.saturating_sub(names.len().min(NAMED_MAX)) {
        let advice = if names.len() > NAMED_MAX {
            "; --dry-run lists more names"
        } else {
            ", unknown by name"
        };
        let keys = if unnamed == 1 { "key" } else { "keys" };
        let other = if names.is_empty() { "" } else { "other " };
        output::print_message(format_args!("warning: skipped {unnamed} {other}{keys}{advice}"));
    }
}

fn ambiguity(range: &KeyRange) -> String {
    let folder = format!("{}/", range.as_str());
    format!(
        "the rollback would change or delete keys outside of {folder:?}: use that prefix, omit --prefix for one key, or \
         add --any-prefix"
    )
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
