//! Encodes updates. Bytes that many streams share are encoded once.

use std::{mem, sync::Arc};

use bytes::Bytes;
use prost::Message as _;
use quorate_model::{GuardChange, InstanceKey, Load, ResetReason, ResolvedInstance, SubscriptionId};
use quorate_proto::{
    convert,
    registry::{
        self as pb, event,
        watch_response::{self, Told},
    },
    status::Reason,
};
use quorate_registry::{Header, LoadChange, LoadChanges};
use quorate_watch::{Batch, Format, Item, MessageChunks, SnapshotPart, StateSnapshot, WatchSession};
use tonic::Status;

use super::frame::{BATCH_FIELD, Frame, LOADS_FIELD, RESET_FIELD, entry, entry_len, field};
use crate::grpc::response;

/// The approximate length of one message: far below 4 MiB, the default limit of gRPC clients. Longer updates are sent
/// in parts.
const PART_LEN_MAX: usize = 256 << 10;

/// Loads in one message: with the longest names, they take less than half of the clients' limit.
const LOADS_MAX: usize = 4_096;

/// The field numbers of `Reset.instances` and `Batch.events`.
const INSTANCES_FIELD: u32 = 5;
const EVENTS_FIELD: u32 = 4;

/// The header of the stream.
pub(super) fn opened(header: Header) -> Frame {
    let header = Some(response::header(header));
    Frame::of(&message(None, Told::Opened(watch_response::Opened { header })))
}

/// A progress marker.
pub(super) fn progress(id: SubscriptionId, progress: pb::Progress) -> Frame {
    Frame::of(&message(Some(id), Told::Progress(progress)))
}

/// The loads of instances, in one or more messages. An empty message means that no load is known.
pub(super) fn loads(id: SubscriptionId, changes: &LoadChanges) -> impl Iterator<Item = Frame> {
    let parts = changes.parts(|changes| match changes {
        [] => vec![load_part(&[])],
        changes => changes.chunks(LOADS_MAX).map(load_part).collect(),
    });
    parts
        .iter()
        .map(move |part| Frame::to(id, field(LOADS_FIELD, &[], [part.clone()])))
}

fn load_part(changes: &[LoadChange]) -> Bytes {
    let load = |(key, load): &LoadChange| pb::loads::Load {
        namespace: key.namespace.to_string(),
        service: key.service.to_string(),
        id: key.id.to_string(),
        load: load.map(Load::get),
    };
    let loads = changes.iter().map(load).collect();
    pb::Loads { loads }.encode_to_vec().into()
}

/// The end of a subscription: at the request of the client, or because of `problem`.
pub(super) fn ended(id: Option<SubscriptionId>, problem: Option<&Status>) -> Frame {
    let (reason, text) = problem.map_or((String::new(), String::new()), |status| {
        let reason = Reason::of(status);
        (reason.word().to_owned(), status.message().to_owned())
    });
    let ended = watch_response::Ended { reason, message: text };
    Frame::of(&message(id, Told::Ended(ended)))
}

fn message(id: Option<SubscriptionId>, told: Told) -> pb::WatchResponse {
    pb::WatchResponse {
        subscription_id: id.map_or(0, SubscriptionId::get),
        told: Some(told),
    }
}

/// All changes of a revision, in one or more messages.
pub(super) fn batch(session: &WatchSession, id: SubscriptionId, batch: &Batch) -> impl Iterator<Item = Frame> {
    let parts = batch.messages(Format::Grpc, |batch| batch_parts(session, batch));
    parts.iter().map(move |part| Frame::to(id, Arc::clone(part)))
}

/// The parts of a batch that all subscriptions share.
fn batch_parts(session: &WatchSession, batch: &Batch) -> Vec<MessageChunks> {
    let mut parts: Vec<Vec<Bytes>> = Vec::new();
    let mut part = Vec::new();
    let mut len = 0;
    for item in &batch.items {
        let bytes = session.encoded(item, Format::Grpc, event_entry).clone();
        if len + bytes.len() > PART_LEN_MAX && !part.is_empty() {
            parts.push(mem::take(&mut part));
            len = 0;
        }
        len += bytes.len();
        part.push(bytes);
    }
    parts.push(part);
    let last = parts.len() - 1;
    let message = |(index, shared): (usize, Vec<Bytes>)| {
        let head = pb::Batch {
            epoch: batch.epoch.get(),
            revision: batch.revision.get(),
            more: index < last,
            events: Vec::new(),
        };
        field(BATCH_FIELD, &head.encode_to_vec(), shared)
    };
    parts.into_iter().enumerate().map(message).collect()
}

/// A part of a state snapshot; `more` if others follow.
pub(super) fn reset(
    id: SubscriptionId,
    reason: ResetReason,
    snapshot: &StateSnapshot,
    part: Bytes,
    more: bool,
) -> Frame {
    let head = pb::Reset {
        epoch: snapshot.epoch.get(),
        revision: snapshot.revision.get(),
        reason: reset_reason(reason).into(),
        more,
        instances: Vec::new(),
    };
    Frame::to(id, field(RESET_FIELD, &head.encode_to_vec(), [part]))
}

/// Encodes as many of the first instances as fit in one message, but at least one if there are any.
pub(super) fn encode_state_part(instances: &[ResolvedInstance]) -> SnapshotPart {
    let mut bytes = Vec::new();
    let mut count = 0;
    for instance in instances {
        let instance = pb::Instance::from(instance);
        let len = entry_len(INSTANCES_FIELD, &instance);
        if bytes.len() + len > PART_LEN_MAX && count > 0 {
            break;
        }
        entry(INSTANCES_FIELD, &instance, &mut bytes);
        count += 1;
    }
    let bytes = bytes.into();
    SnapshotPart {
        bytes,
        instances: count,
    }
}

/// Encodes a change as an entry of its batch.
fn event_entry(item: &Item) -> Bytes {
    let change = item
        .put()
        .map(|instance| event::Change::Put(pb::Instance::from(instance)))
        .or_else(|| item.deleted().map(deleted))
        .or_else(|| item.guard().map(guard));
    let mut bytes = Vec::new();
    entry(EVENTS_FIELD, &pb::Event { change }, &mut bytes);
    bytes.into()
}

fn deleted(key: &InstanceKey) -> event::Change {
    event::Change::Deleted(event::Deleted {
        namespace: key.namespace.to_string(),
        service: key.service.to_string(),
        id: key.id.to_string(),
    })
}

fn guard(change: &GuardChange) -> event::Change {
    let scope = convert::guard_scope_to_wire(&change.scope);
    match &change.raised {
        None => event::Change::GuardDropped(scope),
        Some(notice) => event::Change::GuardRaised(pb::Guard {
            scope: Some(scope),
            revision: notice.revision.get(),
            cause: convert::guard_cause_to_wire(notice.cause).into(),
            suspect: response::count(notice.suspect),
            leased: response::count(notice.leased),
            remaining_ms: notice.remaining_ms,
        }),
    }
}

pub(in crate::grpc) const fn reset_reason(reason: ResetReason) -> pb::ResetReason {
    match reason {
        ResetReason::New => pb::ResetReason::New,
        ResetReason::Compacted => pb::ResetReason::Compacted,
        ResetReason::Epoch => pb::ResetReason::Epoch,
        ResetReason::Ahead => pb::ResetReason::Ahead,
        ResetReason::Slow => pb::ResetReason::Slow,
        ResetReason::Installed => pb::ResetReason::Installed,
        ResetReason::Large => pb::ResetReason::Large,
    }
}
