use std::task::{Context, Waker};

use bytes::Bytes;
use quorate_model::TokenId;
use quorate_registry::CallerKey;

use super::*;
use crate::Unread;

const LEN: usize = 512 << 10;

/// Has room for 64 messages, and for 48 of one caller.
fn responses() -> Arc<UnreadResponses> {
    Arc::new(UnreadResponses::new(64 * LEN, Arc::default()))
}

fn recipient(token: u16, port: u16) -> Recipient {
    Recipient {
        caller: CallerKey::Token(TokenId::from_random(token.into())),
        address: Some(([127, 0, 0, 1], port).into()),
    }
}

fn hold(responses: &Arc<UnreadResponses>, recipients: impl IntoIterator<Item = Recipient>) -> Vec<Unread> {
    let message = Bytes::from(vec![0; LEN]);
    let hold = |recipient| responses.hold(recipient, message.clone(), Bytes::new(), true).unwrap();
    recipients.into_iter().map(hold).collect()
}

fn evicted(messages: &[Unread]) -> usize {
    messages.iter().filter(|it| it.response.state().rest.is_none()).count()
}

fn read_piece(messages: &[Unread]) {
    for message in messages {
        assert!(message.poll_piece(&Context::from_waker(Waker::noop())).is_ready());
    }
}

/// Returns the whole seconds of the wait, or `None` if the message is refused.
async fn wait(responses: &UnreadResponses, recipient: Recipient) -> Option<u64> {
    let began = Instant::now();
    responses.wait_for_stream_memory(recipient, LEN).await.ok()?;
    Some(began.elapsed().as_secs())
}

#[tokio::test(start_paused = true)]
async fn frozen_connection_delays_another_connection_only_for_the_grace_period() {
    let responses = responses();
    let paused = hold(&responses, [recipient(1, 3)]);
    let frozen = hold(&responses, [recipient(1, 1); 47]);
    assert_eq!(wait(&responses, recipient(2, 4)).await, Some(0));
    assert_eq!(wait(&responses, recipient(1, 2)).await, Some(3));
    assert_eq!((evicted(&frozen), evicted(&paused)), (1, 0));
    drop((frozen, paused));
    assert!(lock(&responses.streams.by_connection).is_empty());
}

#[tokio::test(start_paused = true)]
async fn many_frozen_callers_delay_another_caller_only_for_the_grace_period() {
    let responses = responses();
    let frozen = hold(&responses, (1..=64).map(|number| recipient(number, number)));
    assert_eq!(wait(&responses, recipient(99, 99)).await, Some(3));
    assert_eq!(evicted(&frozen), 2);
}

#[tokio::test(start_paused = true)]
async fn caller_never_evicts_a_caller_with_fewer_unread_bytes() {
    let responses = responses();
    let _frozen = hold(&responses, [recipient(1, 1); 47]);
    let paused = hold(&responses, [recipient(2, 2); 4]);
    assert_eq!(wait(&responses, recipient(1, 1)).await, None);
    assert_eq!(wait(&responses, recipient(1, 3)).await, Some(0));
    assert_eq!(evicted(&paused), 0);
}

#[tokio::test(start_paused = true)]
async fn slow_readers_are_evicted_only_for_a_caller_with_far_fewer_unread_bytes() {
    let responses = responses();
    let [large, medium, small] = [(1, 48), (2, 12), (3, 3)]
        .map(|(token, count)| hold(&responses, (0..count).map(|port| recipient(token, 100 * token + port))));
    sleep(Duration::from_secs(60)).await;
    for messages in [&large, &medium, &small] {
        read_piece(messages);
    }
    assert_eq!(wait(&responses, recipient(1, 1)).await, None);
    assert_eq!(wait(&responses, recipient(4, 2)).await, Some(0));
    assert_eq!([evicted(&large), evicted(&medium), evicted(&small)], [1, 0, 0]);
}

#[tokio::test(start_paused = true)]
async fn oldest_messages_survive_while_all_messages_seem_stalled() {
    let responses = responses();
    let mut messages = hold(&responses, (0..48).map(|port| recipient(1, port)));
    for port in 48..200 {
        wait(&responses, recipient(1, port)).await.unwrap();
        messages.extend(hold(&responses, [recipient(1, port)]));
    }
    assert_eq!((evicted(&messages[..12]), evicted(&messages)), (0, 152));
}
