//! Conversion of results to gRPC messages.

use std::time::Duration;

use quorate_model::{ExplainedInstance, InstanceId, ResolvedInstance};
use quorate_proto::{convert, registry as pb, status::Reason};
use quorate_registry::{GuardList, Header, Leader};
use quorate_state::{Effect, RaisedGuard, RegistrationChange};
use tonic::Status;

/// Bytes of a message that are reserved for all fields but the instances: the header, a page token, a flag.
pub(super) const HEADROOM_LEN: usize = 2 << 10;

pub(super) fn header(header: Header) -> pb::ResponseHeader {
    let Header {
        cluster_id,
        epoch,
        member_id,
        term,
        revision,
        leader,
        staleness,
        guards_raised,
        members_index,
    } = header;
    let (leader_id, leader_address) = match leader {
        Some(Leader { id, client_address }) => (id.get(), client_address.to_string()),
        None => (0, String::new()),
    };
    pb::ResponseHeader {
        cluster_id: cluster_id.to_string(),
        epoch: epoch.get(),
        member_id: member_id.get(),
        term: term.get(),
        revision: revision.get(),
        leader_id,
        leader_address,
        // The staleness is rounded up to whole milliseconds already.
        staleness_ms: staleness.map(ms),
        guards_raised: count(guards_raised),
        members_index: members_index.get(),
    }
}

/// The duration in whole milliseconds.
pub(super) fn ms(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

pub(super) fn guards(list: &GuardList) -> Vec<pb::Guard> {
    let guard = |raised: &RaisedGuard| pb::Guard {
        scope: Some(convert::guard_scope_to_wire(&raised.scope)),
        revision: raised.guard.revision.get(),
        cause: convert::guard_cause_to_wire(raised.guard.cause).into(),
        suspect: count(raised.suspect),
        leased: count(raised.leased),
        remaining_ms: raised.guard.drops_at.ms_since(list.now),
    };
    list.guards.iter().map(guard).collect()
}

pub(super) const fn change(change: RegistrationChange) -> pb::RegisterChange {
    match change {
        RegistrationChange::Created => pb::RegisterChange::Created,
        RegistrationChange::Updated => pb::RegisterChange::Updated,
        RegistrationChange::Unchanged => pb::RegisterChange::Unchanged,
        RegistrationChange::Restarted | RegistrationChange::TakenOver => pb::RegisterChange::Replaced,
    }
}

pub(super) const fn changed(effect: Effect) -> bool {
    match effect {
        Effect::Changed => true,
        Effect::Unchanged => false,
    }
}

/// Converts a count to the type in the contract.
pub(super) fn count(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

/// As many of `instances` as fit in a message of `len_max` bytes, but at least one. Also returns the id of the last
/// one, if more follow.
pub(super) fn page(instances: &[ResolvedInstance], len_max: usize) -> (Vec<pb::Instance>, Option<InstanceId>) {
    page_showing(instances, len_max, false)
}

/// The same, with the secrets of checks if `shows_secrets` is set.
pub(super) fn page_showing(
    instances: &[ResolvedInstance],
    len_max: usize,
    shows_secrets: bool,
) -> (Vec<pb::Instance>, Option<InstanceId>) {
    let page = entries_within(instances, len_max, |it| convert::instance_to_wire(it, shows_secrets));
    let last = last_of_part(instances, page.len());
    (page, last.map(|last| last.key().id.clone()))
}

/// The same for explained instances.
pub(super) fn explained_page(
    instances: &[ExplainedInstance],
    len_max: usize,
) -> (Vec<pb::ExplainedInstance>, Option<InstanceId>) {
    let page = entries_within(instances, len_max, pb::ExplainedInstance::from);
    let last = last_of_part(instances, page.len());
    (page, last.map(|last| last.instance.key().id.clone()))
}

/// The last of the first `len` entries, if there are more.
fn last_of_part<T>(entries: &[T], len: usize) -> Option<&T> {
    entries[..len].last().filter(|_| len < entries.len())
}

/// The messages of as many entries as fit in a response of `len_max` bytes, but at least one.
fn entries_within<'a, T, M: prost::Message>(entries: &'a [T], len_max: usize, to_wire: impl Fn(&'a T) -> M) -> Vec<M> {
    let mut remaining_len = len_max.saturating_sub(HEADROOM_LEN);
    let mut messages = Vec::with_capacity(entries.len());
    for entry in entries {
        let message = to_wire(entry);
        let len = len_in_list(&message);
        if len > remaining_len && !messages.is_empty() {
            break;
        }
        remaining_len = remaining_len.saturating_sub(len);
        messages.push(message);
    }
    messages
}

/// All of `instances`. Fails if they do not fit in a message of `len_max` bytes.
pub(super) fn all_instances(instances: &[ResolvedInstance], len_max: usize) -> Result<Vec<pb::Instance>, Status> {
    match page(instances, len_max) {
        (all, None) if all.len() == instances.len() => Ok(all),
        _ => {
            let message = format!(
                "the response would take more than {len_max} bytes: request pages with page_size, or narrow the query"
            );
            Err(Reason::RequestTooLarge.status(message))
        }
    }
}

/// The length of an entry of a repeated field: a tag of one byte, the length prefix, and the message.
fn len_in_list(message: &impl prost::Message) -> usize {
    let len = message.encoded_len();
    1 + prost::length_delimiter_len(len) + len
}

#[cfg(test)]
mod tests;
