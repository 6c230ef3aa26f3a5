//! Tests that frames are valid messages of the contract.

use std::{sync::Arc, time::Duration};

use quorate_model::{
    Availability, Clock, Endpoint, Epoch, Generation, Instance, InstanceKey, InstanceParts, InstanceSpec, Metadata,
    ReadableServices, ResetReason, ResolvedInstance, Revision, SpecParts, SubscriptionId,
};
use quorate_proto::{
    registry::{self as pb, watch_response::Told},
    status::Reason,
};
use quorate_registry::LoadChanges;
use quorate_watch::{Hub, Limits, StateSnapshot};

use super::{
    encode,
    frame::{BATCH_FIELD, Frame, entry, entry_len, field},
    state_transfer::StateTransfer,
};

/// A clock that does not advance.
#[derive(Debug)]
struct Stopped;

impl Clock for Stopped {
    fn now(&self) -> Duration {
        Duration::ZERO
    }

    fn wall_ms(&self) -> u64 {
        0
    }
}

fn subscription(number: u64) -> SubscriptionId {
    number.try_into().unwrap()
}

fn instance(id: usize, note_len: usize) -> ResolvedInstance {
    let endpoint = Endpoint {
        address: "10.0.0.1".parse().unwrap(),
        port: "80".parse().unwrap(),
        protocol: None,
    };
    let note = ("note".parse().unwrap(), "x".repeat(note_len).parse().unwrap());
    let spec = SpecParts {
        metadata: Metadata::try_from(std::collections::BTreeMap::from([note])).unwrap(),
        ..SpecParts::new(endpoint.into())
    };
    ResolvedInstance::without_overrides(Instance::new(InstanceParts {
        key: InstanceKey {
            namespace: "shop".parse().unwrap(),
            service: "web".parse().unwrap(),
            id: format!("i{id:04}").parse().unwrap(),
        },
        spec: InstanceSpec::new(spec).unwrap(),
        availability: Availability::Enabled,
        create_revision: Revision::new(1),
        modify_revision: Revision::new(1),
        generation: Generation::new(1),
        registered_at_ms: 0,
        lease: None,
        lapse: None,
        drains_until: None,
        checks: Box::default(),
    }))
}

fn parts(snapshot: StateSnapshot) -> Vec<pb::Reset> {
    let hub = Hub::new(Limits::default(), Arc::new(Stopped));
    let delivery = hub.deliver(Arc::new(snapshot), ReadableServices::All).unwrap();
    let transfer = StateTransfer::new(subscription(300), ResetReason::Slow, delivery);
    let resets = transfer.map(|frame| {
        let message = frame.unwrap().to_message();
        assert_eq!(message.subscription_id, 300);
        let Some(Told::Reset(reset)) = message.told else {
            panic!("{message:?}");
        };
        reset
    });
    resets.collect()
}

#[test]
fn large_snapshot_is_sent_in_parts() {
    let all: Vec<ResolvedInstance> = (0..700).map(|id| instance(id, 7_000)).collect();
    let snapshot = StateSnapshot::new(Epoch::new(7), Revision::new(1 << 40), all.clone());
    let parts = parts(snapshot);
    assert!(parts.len() > 17, "{} parts of some 5 MB", parts.len());
    for (index, part) in parts.iter().enumerate() {
        assert_eq!((part.epoch, part.revision), (7, 1 << 40));
        assert_eq!(part.reason(), pb::ResetReason::Slow);
        assert_eq!(part.more, index + 1 < parts.len());
    }
    let content: Vec<pb::Instance> = parts.into_iter().flat_map(|part| part.instances).collect();
    let expected: Vec<pb::Instance> = all.iter().map(pb::Instance::from).collect();
    assert_eq!(content, expected);
}

#[test]
fn empty_snapshot_is_one_part() {
    let snapshot = StateSnapshot::new(Epoch::new(7), Revision::new(3), Vec::new());
    let parts = parts(snapshot);
    assert_eq!(parts.len(), 1);
    assert!(!parts[0].more && parts[0].instances.is_empty());
}

#[test]
fn shared_bytes_are_framed_as_one_message() {
    let event = pb::Event {
        change: Some(pb::event::Change::Put(pb::Instance::from(&instance(1, 300)))),
    };
    let mut bytes = Vec::new();
    entry(4, &event, &mut bytes);
    assert_eq!(bytes.len(), entry_len(4, &event));
    let head = pb::Batch {
        epoch: 7,
        revision: 9,
        ..pb::Batch::default()
    };
    let shared = [bytes.clone().into(), bytes.into()];
    let pieces = field(BATCH_FIELD, &prost::Message::encode_to_vec(&head), shared);
    let frame = Frame::to(subscription(1), pieces);
    let expected = pb::WatchResponse {
        subscription_id: 1,
        told: Some(Told::Batch(pb::Batch {
            events: vec![event.clone(), event],
            ..head
        })),
    };
    assert_eq!(frame.to_message(), expected);
}

#[test]
fn empty_loads_are_sent() {
    let frames: Vec<_> = encode::loads(subscription(4), &LoadChanges::default()).collect();
    let messages: Vec<_> = frames.iter().map(Frame::to_message).collect();
    let told = Some(Told::Loads(pb::Loads { loads: Vec::new() }));
    assert_eq!(
        messages,
        [pb::WatchResponse {
            subscription_id: 4,
            told
        }]
    );
}

#[test]
fn end_of_a_subscription_contains_the_reason() {
    let problem = Reason::LimitExceeded.status("there are too many");
    let message = encode::ended(Some(subscription(4)), Some(&problem)).to_message();
    let Some(Told::Ended(ended)) = message.told else {
        panic!("{message:?}");
    };
    assert_eq!(
        (ended.reason.as_str(), ended.message.as_str()),
        ("LIMIT_EXCEEDED", "there are too many")
    );
}
