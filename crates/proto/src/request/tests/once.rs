//! Tests of request keys and batches.

use proptest::{collection::vec, option};
use quorate_model::{Precondition, Propagate, RequestKey, Revision, Sequence, limits};

use super::*;

pub(super) fn request_key() -> impl Strategy<Value = RequestKey> {
    let lease = (1..=u64::MAX).prop_map(LeaseId::new);
    (lease, 1..=u64::MAX, 1..=u64::MAX).prop_map(|(lease, one, other)| {
        let sequence = |number: u64| Sequence::try_from(number).unwrap();
        RequestKey::new(lease, sequence(one.max(other)), sequence(one.min(other))).unwrap()
    })
}

pub(super) fn write() -> impl Strategy<Value = Write> {
    prop_oneof![
        register_request().prop_map(|request| Write::Register(Box::new(request))),
        (strategies::key(), strategies::generation(), strategies::patch())
            .prop_map(|(key, generation, patch)| Write::Update(Box::new(Update { key, generation, patch }))),
        (strategies::key(), strategies::generation())
            .prop_map(|(key, generation)| Write::Deregister(Deregister { key, generation })),
        (strategies::key(), strategies::generation(), availability_and_drain()).prop_map(
            |(key, generation, (availability, drain))| {
                Write::SetAvailability(SetAvailability {
                    key,
                    generation,
                    availability,
                    drain,
                    force: drain.is_some(),
                })
            }
        ),
        report_check().prop_map(Write::ReportCheck),
    ]
}

pub(super) fn propagate() -> impl Strategy<Value = Option<Propagate>> {
    option::of((1..=limits::PROPAGATE_MS_MAX).prop_map(|ms| Propagate::from_ms(ms).unwrap()))
}

fn precondition() -> impl Strategy<Value = Precondition> {
    let unchanged = (1..=u64::MAX).prop_map(|revision| Precondition::UnchangedSince(Revision::new(revision)));
    prop_oneof![Just(Precondition::Absent), Just(Precondition::Exists), unchanged]
}

proptest! {
    #[test]
    fn atomic_batches_survive_the_conversion(
        items in vec((write(), option::of(precondition())), 1..8),
        key in option::of(request_key()),
    ) {
        let request = AtomicWrites { items, key };
        prop_assert_eq!(round_trip::<_, pb::WriteBatchRequest>(request.clone()), request);
    }

    #[test]
    fn writes_with_keys_survive_the_conversion(
        write in write(),
        key in option::of(request_key()),
        propagate in propagate(),
    ) {
        match write {
            Write::Register(write) => {
                let request = Keyed { write: *write, key };
                prop_assert_eq!(round_trip::<_, pb::RegisterRequest>(request.clone()), request);
            }
            Write::Update(write) => {
                let request = Keyed { write: *write, key };
                prop_assert_eq!(round_trip::<_, pb::UpdateRequest>(request.clone()), request);
            }
            Write::Deregister(write) => {
                let request = Keyed { write: WithPropagation { write, propagate }, key };
                prop_assert_eq!(round_trip::<_, pb::DeregisterRequest>(request.clone()), request);
            }
            Write::SetAvailability(write) => {
                let request = Keyed { write: WithPropagation { write, propagate }, key };
                prop_assert_eq!(round_trip::<_, pb::SetAvailabilityRequest>(request.clone()), request);
            }
            Write::ReportCheck(request) => {
                prop_assert_eq!(round_trip::<_, pb::ReportCheckRequest>(request.clone()), request);
            }
        }
    }

    #[test]
    fn batches_survive_the_conversion(items in vec(write(), 1..8), key in option::of(request_key())) {
        let request = WriteBatch { items, key };
        let received = WriteBatch::try_from(pb::WriteBatchRequest::from(request.clone())).unwrap();
        prop_assert_eq!(received.key, request.key);
        let items: Vec<Write> = received.items.into_iter().map(Result::unwrap).collect();
        prop_assert_eq!(items, request.items);
    }
}

#[test]
fn errors_name_the_invalid_field_of_a_key() {
    let key = |lease_id, sequence, acked_below| pb::RequestKey {
        lease_id,
        sequence,
        acked_below,
    };
    for (key, field) in [
        (key(0, 1, 1), "key.lease_id"),
        (key(7, 0, 0), "key.sequence"),
        (key(7, 3, 4), "key.acked_below"),
    ] {
        let message = pb::RegisterRequest {
            key: Some(key),
            ..registration()
        };
        assert_eq!(Keyed::<Register>::try_from(message).unwrap_err().field(), field);
    }
}

#[test]
fn missing_acknowledgement_of_a_key_has_a_default() {
    let key = pb::RequestKey {
        lease_id: 7,
        sequence: 1,
        acked_below: 0,
    };
    let message = pb::RegisterRequest {
        key: Some(key),
        ..registration()
    };
    let key = Keyed::<Register>::try_from(message).unwrap().key.unwrap();
    assert_eq!(key.acked_below(), Sequence::FIRST);
}

#[test]
fn batch_contains_1_to_1000_items() {
    let batch = |count| pb::WriteBatchRequest {
        items: vec![pb::write_batch_request::Item::default(); count],
        key: None,
        atomic: false,
    };
    for (count, fits) in [
        (0, false),
        (1, true),
        (BATCH_ITEMS_MAX, true),
        (BATCH_ITEMS_MAX + 1, false),
    ] {
        assert_eq!(WriteBatch::try_from(batch(count)).is_ok(), fits, "{count}");
    }
}

#[test]
fn invalid_item_does_not_affect_the_others() {
    use pb::write_batch_request::{Item, item};
    let item = |message| Item {
        write: Some(item::Write::Register(message)),
    };
    let keyed = pb::RegisterRequest {
        key: Some(pb::RequestKey::default()),
        ..registration()
    };
    let without_id = pb::RegisterRequest {
        id: String::new(),
        ..registration()
    };
    let items = vec![item(registration()), item(without_id), item(keyed), Item::default()];
    let batch = WriteBatch::try_from(pb::WriteBatchRequest {
        items,
        key: None,
        atomic: false,
    })
    .unwrap();
    let fields: Vec<_> = batch
        .items
        .iter()
        .map(|item| item.as_ref().err().map(InvalidField::field))
        .collect();
    assert_eq!(fields, [None, Some("id"), Some("key"), Some("write")]);
}

#[test]
fn propagation_timeout_defaults_to_80_seconds_and_is_limited_to_ten_minutes() {
    let parsed = |timeout_ms| {
        let message = pb::DeregisterRequest {
            service: "payments".into(),
            id: "a".into(),
            propagate: Some(pb::Propagate { timeout_ms }),
            ..pb::DeregisterRequest::default()
        };
        WithPropagation::<Deregister>::try_from(message).map(|parsed| parsed.propagate.unwrap().as_ms())
    };
    assert_eq!(parsed(0), Ok(80_000));
    assert_eq!(parsed(600_000), Ok(600_000));
    assert_eq!(parsed(600_001).unwrap_err().field(), "propagate.timeout_ms");
}

#[test]
fn item_of_a_batch_cannot_wait_for_propagation() {
    use pb::write_batch_request::{Item, item};
    let propagate = Some(pb::Propagate { timeout_ms: 1 });
    let (service, id) = ("payments".to_owned(), "a".to_owned());
    let deregister = pb::DeregisterRequest {
        service: service.clone(),
        id: id.clone(),
        propagate,
        ..pb::DeregisterRequest::default()
    };
    let drain = pb::SetAvailabilityRequest {
        service,
        id,
        availability: pb::Availability::Draining.into(),
        propagate,
        ..pb::SetAvailabilityRequest::default()
    };
    for write in [item::Write::Deregister(deregister), item::Write::SetAvailability(drain)] {
        let error = Write::try_from(Item { write: Some(write) }).unwrap_err();
        assert_eq!(error.field(), "propagate");
        assert!(error.to_string().contains("send the write separately"), "{error}");
    }
}
