//! `key diff`: reads keys at two revisions.

use std::sync::Arc;

use quorate_client::{ClusterResponse, Error, Reason, keys::Keys};
use quorate_model::{
    PageRequest, Revision,
    keys::{KeyEntry, KeyName, KeyPrefix, KeyRange, KeySelection},
};

use super::Context;
use crate::{
    args::{KeyDiffArgs, OutputFormat},
    failure::Failure,
    output::{self, DiffView},
};

pub(super) async fn run(context: &Context, args: &KeyDiffArgs) -> Result<(), Failure> {
    let keys = context.keys().consistency(args.read.consistency);
    let range = args.keys.range();
    let failure = |error| context.failure(&error);
    let (from, to) = match (args.from, &range) {
        (Some(from), _) => (from, args.to),
        (None, KeyRange::Key(key)) => {
            let changed = last_change(context, &keys, key, args.to).await?;
            (Revision::new(changed.get().saturating_sub(1)), Some(changed))
        }
        (None, KeyRange::Prefix(_)) => {
            let advice = "--prefix also needs --from: `quorate key history` prints the revisions of a key";
            return Err(Failure::Usage(advice.to_owned()));
        }
    };
    let old = entries(&keys, &range, Some(from)).await.map_err(failure)?;
    let new = entries(&keys, &range, to).await.map_err(failure)?;
    let view = DiffView::new(&old.value, &new);
    if context.output == OutputFormat::Json {
        return context.print(&view);
    }
    output::print_bytes(view.patch().as_bytes())
}

/// The revision of the last change of a key, up to `until` if that is given.
async fn last_change(
    context: &Context,
    keys: &Keys,
    key: &KeyName,
    until: Option<Revision>,
) -> Result<Revision, Failure> {
    let versions = keys.versions(key).await.map_err(|error| context.failure(&error))?;
    let mut revisions = versions.value.iter().map(|version| version.stamp().revision);
    let found = revisions.find(|revision| until.is_none_or(|until| *revision <= until));
    found.ok_or_else(|| Failure::NotFound(format!("the history of {:?} has no version that old", key.as_str())))
}

/// The keys of a range at a revision, by default the current one.
async fn entries(
    keys: &Keys,
    range: &KeyRange,
    revision: Option<Revision>,
) -> Result<ClusterResponse<Vec<Arc<KeyEntry>>>, Error> {
    let selection = revision.map_or(KeySelection::All, KeySelection::At);
    let (header, entry) = match (range, revision) {
        (KeyRange::Prefix(prefix), _) => return keys.list(prefix, selection).await,
        (KeyRange::Key(key), None) => keys.get(key).await.map(|found| (found.header, found.value))?,
        (KeyRange::Key(key), Some(revision)) => match keys.get_at(key, revision).await {
            Ok(found) => (found.header, Some(found.value)),
            Err(error) if error.reason() == Some(Reason::NotFound) => {
                // The key did not exist, or its version is gone. A list fails only in the second case.
                let prefix = KeyPrefix::try_from(key.as_str()).map_err(|_| error)?;
                let page = PageRequest::new(1, None);
                (keys.list_page(&prefix, selection, false, &page).await?.header, None)
            }
            Err(error) => return Err(error),
        },
    };
    let value = entry.into_iter().collect();
    Ok(ClusterResponse { header, value })
}
