//! Tests of the error table: consistency, and conversion to and from gRPC.

use std::collections::BTreeSet;

use proptest::{prelude::*, sample::select};
use quorate_fuzz::Fuzz;
use tonic::metadata::MetadataValue;

use super::*;

#[test]
fn words_are_unique_and_match_the_variants() {
    let words: BTreeSet<_> = Reason::ALL.iter().map(|reason| reason.word()).collect();
    assert_eq!(words.len(), Reason::ALL.len());
    for reason in Reason::ALL {
        let letters = reason.word().replace('_', "").to_lowercase();
        assert_eq!(letters, format!("{reason:?}").to_lowercase());
    }
}

#[test]
fn every_reason_survives_the_conversion_to_a_status() {
    for reason in Reason::ALL.iter().copied() {
        let status = reason.status("why");
        assert_eq!(Reason::of(&status), reason);
        assert_eq!(status.code(), reason.row().code);
        assert_eq!(status.message(), "why");
        let wait = reason.row().retry_after_ms.map(|ms| Duration::from_millis(ms.into()));
        assert_eq!(retry_after(&status), wait);
    }
}

#[test]
fn long_message_is_truncated_with_an_ellipsis() {
    let status = Reason::InvalidArgument.status("ä".repeat(MESSAGE_LEN_MAX));
    assert!(status.message().len() <= MESSAGE_LEN_MAX);
    assert!(status.message().ends_with("ä…"));
}

#[test]
fn retry_delay_is_rounded_up_to_milliseconds() {
    let status = Reason::Overloaded.status_retry_after("busy", Duration::from_micros(1_001));
    assert_eq!(retry_after(&status), Some(Duration::from_millis(2)));
}

#[test]
fn reason_of_a_status_without_a_word_follows_from_its_code() {
    assert_eq!(Reason::of(&Status::out_of_range("too large")), Reason::RequestTooLarge);
    assert_eq!(
        Reason::of(&Status::unimplemented("no such method")),
        Reason::Unimplemented
    );
    for lost in [
        Status::unavailable("broken pipe"),
        Status::cancelled("Timeout expired"),
        Status::unknown("h2"),
        Status::internal("h2 protocol error"),
        Status::resource_exhausted("h2: enhance your calm"),
    ] {
        assert_eq!(Reason::of(&lost), Reason::OutcomeUnknown);
    }
}

#[test]
fn unknown_word_falls_back_to_the_code() {
    let mut status = Status::not_found("gone");
    status
        .metadata_mut()
        .insert(REASON_KEY, "PROBE_NOT_FOUND".parse().unwrap());
    assert_eq!(Reason::of(&status), Reason::NotFound);
}

#[test]
fn only_temporary_failures_may_be_retried_on_any_member() {
    for reason in Reason::ALL {
        let row = reason.row();
        let passing = matches!(row.http, 429 | 503 | 504 | 507) && *reason != Reason::OutcomeUnknown;
        assert_eq!(row.retry == Retry::AnyMember, passing, "{reason}");
        assert!(
            row.retry == Retry::AnyMember || row.retry_after_ms.is_none(),
            "{reason}"
        );
    }
}

#[test]
fn below_minimum_has_its_own_row_and_is_never_retried() {
    let status = below_minimum("why");
    assert!(is_below_minimum(&status) && !is_below_minimum(&Reason::StaleGeneration.status("why")));
    assert_eq!((Row::of(&status), status.message()), (BELOW_MINIMUM, "why"));
    assert_eq!(Reason::of(&status).retry(), Retry::Never);
}

#[test]
fn malformed_trailers_are_ignored() {
    let with = |key, bytes: &[u8]| {
        let mut metadata = MetadataMap::new();
        let value = MetadataValue::try_from(bytes).ok()?;
        metadata.insert(key, value);
        Some(Status::with_metadata(Code::Unknown, "", metadata))
    };
    let words = select(Reason::ALL).prop_map(|reason| reason.word().into());
    Fuzz::new("Reason::of", words).decodes(|bytes| {
        let status = with(REASON_KEY, bytes);
        status.is_some_and(|status| Reason::of(&status).word().as_bytes() == bytes)
    });
    let waits = any::<u64>().prop_map(|ms| ms.to_string().into_bytes());
    Fuzz::new("retry_after", waits).decodes(|bytes| {
        let status = with(RETRY_AFTER_KEY, bytes);
        status.is_some_and(|status| retry_after(&status).is_some())
    });
}
