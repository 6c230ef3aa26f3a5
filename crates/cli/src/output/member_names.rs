//! The names of the members. Responses contain only ids, and a process talks to one cluster, so all views share them.

use std::sync::OnceLock;

use quorate_model::{MemberLabel, MemberName, MemberNames};

static NAMES: OnceLock<MemberNames> = OnceLock::new();

/// Sets the names, unless they are set already.
pub(crate) fn set_member_names(names: MemberNames) {
    NAMES.get_or_init(|| names);
}

pub(crate) fn has_member_names() -> bool {
    NAMES.get().is_some()
}

/// A member in a sentence.
pub(crate) fn member_label(id: u64) -> MemberLabel {
    MemberLabel::new(id, find(id))
}

/// The name of a member; empty if it is unknown.
pub(super) fn member_name(id: u64) -> String {
    find(id).map_or_default(ToString::to_string)
}

fn find(id: u64) -> Option<&'static MemberName> {
    NAMES.get()?.get(id.try_into().ok()?)
}
