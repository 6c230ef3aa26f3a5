//! Writes as messages, and their effects.

use quorate_model::{MetadataKey, ResolvedInstance};
use quorate_proto::{
    registry::{
        self as pb,
        write_batch_request::{Item, item},
        write_batch_response::{ItemOutcome, item_outcome},
    },
    status::{Reason, Retry},
};

use super::SERVICE;

/// The metadata key with the written value.
const VALUE: &str = "value";

/// A write request.
#[derive(Debug, Clone)]
pub(super) enum Write {
    Register(pb::RegisterRequest),
    Update(pb::UpdateRequest),
    Deregister(pb::DeregisterRequest),
    SetAvailability(pb::SetAvailabilityRequest),
    Batch(pb::WriteBatchRequest),
}

// === impl Write ===

impl Write {
    pub(super) fn register(key: Option<pb::RequestKey>, id: &str, value: u64) -> Self {
        let endpoint = pb::Endpoint {
            address: "10.0.0.1".to_owned(),
            port: 80,
            protocol: String::new(),
        };
        Self::Register(pb::RegisterRequest {
            service: SERVICE.to_owned(),
            id: id.to_owned(),
            endpoints: vec![endpoint],
            metadata: [(VALUE.to_owned(), value.to_string())].into(),
            key,
            ..pb::RegisterRequest::default()
        })
    }

    pub(super) fn update(key: Option<pb::RequestKey>, id: &str, value: u64) -> Self {
        let entries = [(VALUE.to_owned(), value.to_string())].into();
        Self::Update(pb::UpdateRequest {
            service: SERVICE.to_owned(),
            id: id.to_owned(),
            metadata: Some(pb::update_request::MetadataMap { entries }),
            key,
            ..pb::UpdateRequest::default()
        })
    }

    pub(super) fn deregister(key: Option<pb::RequestKey>, id: &str) -> Self {
        Self::Deregister(pb::DeregisterRequest {
            service: SERVICE.to_owned(),
            id: id.to_owned(),
            key,
            ..pb::DeregisterRequest::default()
        })
    }

    pub(super) fn set_availability(key: Option<pb::RequestKey>, id: &str, availability: pb::Availability) -> Self {
        Self::SetAvailability(pb::SetAvailabilityRequest {
            service: SERVICE.to_owned(),
            id: id.to_owned(),
            availability: availability.into(),
            key,
            ..pb::SetAvailabilityRequest::default()
        })
    }

    /// Adds `len` bytes of metadata to a registration.
    pub(super) fn padded(mut self, len: usize) -> Self {
        if let Self::Register(message) = &mut self {
            message.metadata.insert("padding".to_owned(), "x".repeat(len));
        }
        self
    }

    /// Converts a write to an item of a batch.
    pub(super) fn into_item(self) -> Item {
        let write = match self {
            Self::Register(message) => item::Write::Register(message),
            Self::Update(message) => item::Write::Update(message),
            Self::Deregister(message) => item::Write::Deregister(message),
            Self::SetAvailability(message) => item::Write::SetAvailability(message),
            Self::Batch(_) => panic!("a batch cannot be an item"),
        };
        Item { write: Some(write) }
    }
}

/// Whether a request that failed for this reason would be rejected again.
pub(super) fn is_refusal(reason: &str) -> bool {
    Reason::from_word(reason).is_some_and(|reason| reason.retry() == Retry::Never)
}

/// The reason of the first item of a batch that may have another outcome when the batch is retried.
pub(super) fn retryable_reason(response: &pb::WriteBatchResponse) -> Option<&str> {
    response.outcomes.iter().find_map(|outcome| match &outcome.outcome {
        Some(item_outcome::Outcome::Failed(failed)) if !is_refusal(&failed.reason) => Some(&*failed.reason),
        Some(item_outcome::Outcome::Failed(_) | item_outcome::Outcome::Done(_)) | None => None,
    })
}

/// Clears the revision of a removed instance, which has none of its own.
pub(super) fn clear_revision_if_deleted(outcome: &mut ItemOutcome) {
    if let Some(item_outcome::Outcome::Done(done)) = &mut outcome.outcome
        && done.generation == 0
    {
        done.revision = 0;
    }
}

/// The last value written to an instance.
pub(super) fn written_value(found: &ResolvedInstance) -> u64 {
    let key = MetadataKey::try_from(VALUE).expect("a valid key");
    let value = found.spec().metadata().get(&key).expect("the instance has a value");
    value.as_str().parse().expect("the value is a number")
}
