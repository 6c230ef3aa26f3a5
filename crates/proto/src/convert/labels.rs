//! Members of 0.4.0 send a part of the metadata and the tags of a large instance in `more_labels`.

use crate::registry as pb;

/// The metadata key and the tag with which they mark an incomplete field.
const MARKER: &str = "quorate.truncated";

/// Moves `more_labels` into the metadata and the tags, which are then whole.
pub(super) fn merge_labels(message: &mut pb::Instance) {
    let Some(more) = message.more_labels.take() else {
        return;
    };
    message.metadata.remove(MARKER);
    message.metadata.extend(more.metadata);
    message.tags.retain(|tag| tag != MARKER);
    message.tags.extend(more.tags);
    message.tags.sort_unstable();
}
