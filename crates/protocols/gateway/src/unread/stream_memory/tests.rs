//! Tests of the wait for memory, and of evictions.

use std::task::{Context, Waker};

use bytes::Bytes;
use quorate_model::TokenId;

use super::*;
use crate::{PIECE_LEN_MIN, Unread};

const LEN: usize = 512 << 10;

/// Has room for 64 messages, and for 48 of one caller. The reserve has room for 16, and for 4 of one caller.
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
async fn connection_with_the_most_unread_messages_is_evicted_after_the_reserve_is_used() {
    let responses = responses();
    let frozen = hold(&responses, [recipient(1, 1); 48]);
    assert_eq!(wait(&responses, recipient(1, 2)).await, Some(0));
    let paused = hold(&responses, (3..7).map(|port| recipient(1, port)));
    assert_eq!(wait(&responses, recipient(1, 2)).await, Some(3));
    assert_eq!((evicted(&frozen), evicted(&paused)), (1, 0));
    drop((frozen, paused));
    assert!(responses.streams.by_connection.lock().is_empty());
}

#[tokio::test(start_paused = true)]
async fn many_frozen_callers_delay_a_team_only_for_the_grace_period() {
    let reports = Arc::new(LimitReports::default());
    let responses = Arc::new(UnreadResponses::new(64 * LEN, Arc::clone(&reports)));
    let frozen = hold(&responses, (1..=80).map(|number| recipient(number, number)));
    assert_eq!(wait(&responses, recipient(99, 99)).await, Some(3));
    let mut healthy = Vec::new();
    for port in 100..108 {
        assert_eq!(wait(&responses, recipient(99, port)).await, Some(0));
        healthy.extend(hold(&responses, [recipient(99, port)]));
    }
    let reported: u64 = reports.counts().map(|(_, count)| count).sum();
    assert_eq!((evicted(&healthy), reported), (0, evicted(&frozen) as u64));
}

#[tokio::test(start_paused = true)]
async fn caller_never_evicts_a_caller_with_fewer_stalled_messages() {
    let responses = responses();
    let _frozen = hold(&responses, (0..52).map(|port| recipient(1, port)));
    let paused = hold(&responses, [recipient(2, 100); 4]);
    let mut later = Vec::new();
    for port in 200..300 {
        wait(&responses, recipient(1, port)).await.unwrap();
        later.extend(hold(&responses, [recipient(1, port)]));
    }
    assert_eq!(evicted(&paused), 0);
    assert!(evicted(&later) > 0);
}

#[tokio::test(start_paused = true)]
async fn slow_readers_are_not_evicted_and_leave_the_reserve_to_other_callers() {
    let responses = responses();
    let slow = hold(&responses, (0..180).map(|port| recipient(port / 60, port)));
    sleep(Duration::from_secs(60)).await;
    read_piece(&slow);
    assert_eq!(wait(&responses, recipient(0, 200)).await, None);
    assert_eq!(wait(&responses, recipient(9, 201)).await, Some(0));
    assert_eq!(evicted(&slow), 0);
}

/// The first 64 callers fill the main pool, and the last 16 callers fill the reserve.
async fn fill_with_slow_callers(responses: &Arc<UnreadResponses>) -> Vec<Unread> {
    let slow = hold(responses, (1..=80).map(|number| recipient(number, number)));
    sleep(Duration::from_secs(3_600)).await;
    read_piece(&slow);
    slow
}

#[tokio::test(start_paused = true)]
async fn many_slow_callers_are_preempted_only_in_the_reserve() {
    let responses = responses();
    let slow = fill_with_slow_callers(&responses).await;
    assert_eq!(wait(&responses, recipient(99, 99)).await, Some(0));
    assert_eq!((evicted(&slow[..78]), evicted(&slow)), (0, 2));
}

#[tokio::test(start_paused = true)]
async fn fastest_reader_in_the_reserve_is_not_preempted() {
    let responses = responses();
    let slow = fill_with_slow_callers(&responses).await;
    read_piece(&slow[79..]);
    wait(&responses, recipient(99, 99)).await.unwrap();
    assert_eq!((evicted(&slow[79..]), evicted(&slow)), (0, 2));
}

#[tokio::test(start_paused = true)]
async fn preempted_host_is_excluded_from_the_reserve_for_a_limited_time() {
    let responses = responses();
    let slow = fill_with_slow_callers(&responses).await;
    wait(&responses, recipient(99, 99)).await.unwrap();
    let reconnected = recipient(80, 100);
    let other_host = Recipient {
        address: Some(([127, 0, 0, 2], 100).into()),
        ..reconnected
    };
    assert_eq!(wait(&responses, other_host).await, Some(0));
    assert!(matches!(wait(&responses, reconnected).await, Some(19 | 20)));
    assert_eq!(evicted(&slow), 2);
}

#[tokio::test(start_paused = true)]
async fn exclusions_grow_until_the_host_is_forgotten() {
    let (reserve, host) = (Reserve::new(LEN, Arc::default()), recipient(1, 1));
    for (pause, expected) in [(0, 20), (0, 80), (300, 320), (0, 320), (320, 20)] {
        sleep(Duration::from_secs(pause)).await;
        reserve.forget_old_exclusions();
        // Two messages of the host are preempted together.
        reserve.exclude(host);
        reserve.exclude(host);
        let began = Instant::now();
        while !reserve.admits(host, LEN) {
            sleep(Duration::from_secs(1)).await;
        }
        assert_eq!(began.elapsed().as_secs(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn translation_that_is_longer_than_its_room_counts() {
    let responses = responses();
    let translation = Bytes::from(vec![0; 11 * LEN]);
    let recipients = (0..100).map(|number| recipient(number, number));
    let messages: Vec<_> = recipients
        .take_while(|recipient| responses.has_stream_memory(*recipient, LEN))
        .map(|recipient| {
            responses
                .hold(recipient, translation.clone(), Bytes::new(), true)
                .unwrap()
        })
        .collect();
    // Each pool has one translation beyond its limit.
    assert_eq!(messages.len(), 6 + 2);
}

#[tokio::test(start_paused = true)]
async fn message_that_cannot_use_the_reserve_preempts_nothing() {
    let responses = responses();
    let slow = fill_with_slow_callers(&responses).await;
    for (recipient, len) in [(recipient(1, 1), LEN), (recipient(99, 99), 9 * LEN)] {
        responses.wait_for_stream_memory(recipient, len).await.unwrap_err();
    }
    assert_eq!(evicted(&slow), 0);
}

#[tokio::test(start_paused = true)]
async fn oldest_messages_survive_while_all_messages_seem_stalled() {
    let responses = responses();
    let mut messages = Vec::new();
    for port in 0..200 {
        wait(&responses, recipient(1, port)).await.unwrap();
        messages.extend(hold(&responses, [recipient(1, port)]));
    }
    assert_eq!((evicted(&messages[..12]), evicted(&messages)), (0, 148));
}

#[tokio::test(start_paused = true)]
async fn pieces_stay_short_while_memory_is_short() {
    for (count, expected) in [(1, 2 * PIECE_LEN_MIN), (40, PIECE_LEN_MIN)] {
        let messages = hold(&responses(), vec![recipient(1, 1); count]);
        read_piece(&messages);
        let second = messages[0].poll_piece(&Context::from_waker(Waker::noop()));
        assert_eq!(second.map(|piece| piece.unwrap().unwrap().len()), expected.into());
    }
}

#[tokio::test(start_paused = true)]
async fn sent_message_frees_its_memory_and_is_not_evicted_before_the_next_poll() {
    let responses = responses();
    let messages = hold(&responses, [recipient(1, 1)]);
    let poll = || messages[0].poll_piece(&Context::from_waker(Waker::noop()));
    let mut left = LEN;
    while left > 0 {
        assert!(poll().map(|piece| left -= piece.unwrap().unwrap().len()).is_ready());
    }
    assert_eq!(responses.streams.shares.used_by(recipient(1, 1).caller), 0);
    messages[0].response.discard();
    assert_eq!(poll().map(|piece| piece.is_none()), true.into());
}

#[tokio::test(start_paused = true)]
async fn stream_with_many_parts_does_not_starve_a_waiting_stream() {
    let (responses, recipient) = (responses(), recipient(1, 1));
    let mut messages = hold(&responses, [recipient; 48]);
    let parts = async {
        loop {
            sleep(Duration::from_millis(600)).await;
            messages.pop();
            wait(&responses, recipient).await;
            messages.extend(hold(&responses, [recipient]));
        }
    };
    tokio::select! {
        () = parts => unreachable!(),
        waited = wait(&responses, recipient) => assert_eq!(waited, Some(0)),
    }
}
