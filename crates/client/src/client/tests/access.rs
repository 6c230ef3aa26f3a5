//! Tokens in requests, refused requests, and requests about access control.

use quorate_model::{Filter, TokenText};
use tokio::time::timeout;

use super::*;
use crate::{
    SessionOptions,
    testing::{TOKENS, until},
};

const SOON: Duration = Duration::from_secs(20);

fn client_with_token(address: quorate_model::MemberAddress) -> Client {
    let builder = Client::builder().endpoints([address]).discover(false);
    builder.token("s3cret".repeat(10)).build().unwrap()
}

#[tokio::test]
async fn every_request_and_stream_contains_the_token() {
    let mut members = MockMembers::default();
    let (address, member) = members.start(&[]);
    let client = client_with_token(address);
    client.status().await.unwrap();
    client.save_snapshot().await.unwrap_err();
    let _session = client.open_session(SessionOptions::default()).await.unwrap();
    until(&member.renewals.streams, |streams| *streams == 1).await;
    let _watcher = client.watch(&"payments".parse().unwrap(), Filter::default()).open();
    member.watches.wait_for_messages(1, 2).await;
    let tokens = member.tokens.lock();
    let expected = format!("Bearer {}", "s3cret".repeat(10));
    assert!(tokens.len() >= 5, "{tokens:?}");
    assert!(
        tokens.iter().all(|token| token.as_ref() == Some(&expected)),
        "{tokens:?}"
    );
    assert!(!format!("{client:?}").contains("s3cret"));
}

#[tokio::test]
async fn denied_request_is_not_repeated() {
    let mut members = MockMembers::default();
    for reason in [Reason::Unauthenticated, Reason::PermissionDenied] {
        let (client, member) = start(&mut members, &[Behavior::Refuse(reason)], 3, 9);
        let error = client.list_services().await.unwrap_err();
        assert!(
            matches!(error, Error::AccessDenied { reason: found, .. } if found == reason),
            "{error}"
        );
        assert_eq!(member.request_count(), 1);
    }
}

#[tokio::test]
async fn denied_watch_ends_with_the_reason() {
    let mut members = MockMembers::default();
    let (client, member) = start(&mut members, &[], 3, 9);
    *member.watches.refuses.lock() = Some(Reason::Unauthenticated);
    let mut watcher = client.watch(&"payments".parse().unwrap(), Filter::default()).open();
    let error = timeout(SOON, watcher.next()).await.unwrap().unwrap_err();
    assert!(matches!(error, Error::AccessDenied { .. }), "{error}");
}

#[tokio::test]
async fn access_requests_return_all_pages_and_the_text_of_a_new_token() {
    let mut members = MockMembers::default();
    let (client, member) = start(&mut members, &[], 3, 9);
    let access = client.check_access().await.unwrap().value;
    assert_eq!(access.token.unwrap().to_string(), TOKENS[0]);
    assert_eq!(access.rules, ["read default/*".parse().unwrap()]);

    let tokens = client.list_tokens().await.unwrap().value;
    let ids: Vec<String> = tokens.iter().map(|token| token.id.to_string()).collect();
    assert_eq!(ids, TOKENS);

    let roles = || ["reader".parse().unwrap()];
    let lifetime = Some(Duration::from_micros(1));
    let created = client
        .create_token(roles(), "".parse().unwrap(), lifetime)
        .await
        .unwrap();
    let text: TokenText = created.value.text;
    assert_eq!(text.id().to_string(), TOKENS[0]);
    assert_eq!(*member.changes.borrow(), ["create token 1"]);
    let without_roles = client.create_token([], "".parse().unwrap(), None).await.unwrap_err();
    assert!(
        matches!(without_roles, Error::InvalidArgument { .. }),
        "{without_roles}"
    );
}
