//! Tests that each error has the correct reason. The compiler ensures that each has one.

use std::time::Duration;

use quorate_model::{ClusterId, Generation, Sequence};
use quorate_proto::status::{self as table, Retry};
use quorate_registry::Error;
use quorate_state::Limit;

use super::*;

fn status(error: &Error) -> Status {
    super::Error::from(error).into()
}

fn problem() -> String {
    "a problem".to_owned()
}

fn rejections() -> Vec<(Rejection, Reason)> {
    let limit = Limit::InstancesPerCluster;
    let (current, cluster_id) = (Generation::new(7), ClusterId::new(1));
    let window_start = Sequence::FIRST;
    vec![
        (Rejection::Invalid { reason: problem() }, Reason::InvalidArgument),
        (Rejection::AlreadyExists { owner: None }, Reason::AlreadyExists),
        (Rejection::StaleGeneration { current }, Reason::StaleGeneration),
        (Rejection::NotFound, Reason::NotFound),
        (Rejection::CheckNotFound, Reason::NotFound),
        (Rejection::LimitExceeded { limit }, Reason::LimitExceeded),
        (Rejection::NotBootstrapped, Reason::NotReady),
        (Rejection::AlreadyBootstrapped { cluster_id }, Reason::Internal),
        (Rejection::LeaseNotFound, Reason::LeaseNotFound),
        (Rejection::SequenceTooOld { window_start }, Reason::SequenceTooOld),
        (Rejection::KeyReused, Reason::KeyReused),
        (Rejection::NotReserved, Reason::Internal),
    ]
}

fn errors() -> Vec<(Error, Reason)> {
    let overloaded = Error::Overloaded {
        what: problem(),
        retry_after: Duration::from_millis(70),
    };
    let mut errors = vec![
        (
            Error::TooLarge {
                len: 1 << 20,
                max: 1 << 16,
            },
            Reason::RequestTooLarge,
        ),
        (overloaded, Reason::Overloaded),
        (Error::ReadOnly { reason: problem() }, Reason::ReadOnly),
        (Error::NoLeader, Reason::NoLeader),
        (Error::MembersSilent { silence: problem() }, Reason::NoLeader),
        (Error::NoQuorum { problem: problem() }, Reason::NoQuorum),
        (Error::DeadlineExceeded, Reason::DeadlineExceeded),
        (Error::Stopping { problem: problem() }, Reason::Stopping),
        (Error::OutcomeUnknown { problem: problem() }, Reason::OutcomeUnknown),
        (
            Error::SubscriptionInUse {
                id: 1.try_into().unwrap(),
            },
            Reason::InvalidArgument,
        ),
        (Error::TooManySubscriptions { max: 1 }, Reason::LimitExceeded),
        (Error::Internal { problem: problem() }, Reason::Internal),
    ];
    errors.extend(
        rejections()
            .into_iter()
            .map(|(rejection, reason)| (rejection.into(), reason)),
    );
    errors
}

#[test]
fn each_error_has_its_reason_code_and_message() {
    for (error, expected) in errors() {
        let status = status(&error);
        assert_eq!(Reason::of(&status), expected, "{error:?}");
        assert_eq!(status.code(), expected.row().code, "{error:?}");
        assert_eq!(status.message(), error.to_string());
    }
}

#[test]
fn only_an_unknown_outcome_requires_a_request_key_for_retries() {
    for (error, reason) in errors() {
        let unknown = matches!(error, Error::OutcomeUnknown { .. });
        assert_eq!(reason.retry() == Retry::SameKeyOnly, unknown, "{error:?}");
    }
}

#[test]
fn overload_error_contains_the_retry_delay() {
    let retry_after = Duration::from_millis(70);
    let error = Error::Overloaded {
        what: problem(),
        retry_after,
    };
    assert_eq!(table::retry_after(&status(&error)), Some(retry_after));
}
