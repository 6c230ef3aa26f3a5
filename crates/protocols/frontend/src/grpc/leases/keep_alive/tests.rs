//! Tests of idle, unread and numerous streams.

use std::future::ready;

use parking_lot::Mutex;
use tokio::{
    sync::mpsc,
    task::unconstrained,
    time::{Instant, advance},
};
use tokio_stream::wrappers::UnboundedReceiverStream;

use super::*;

/// The time of the runtime, which advances automatically.
#[derive(Debug)]
struct PausedClock(Instant);

impl Clock for PausedClock {
    fn now(&self) -> Duration {
        self.0.elapsed()
    }

    fn wall_ms(&self) -> u64 {
        0
    }
}

fn streams(limits: Limits) -> KeepAliveStreams {
    KeepAliveStreams::new(
        limits,
        Arc::new(PausedClock(Instant::now())),
        CancellationToken::new(),
        Arc::default(),
    )
}

/// Opens a stream. Each frame gets a response with its number.
fn open(
    streams: &KeepAliveStreams,
    connection: Option<&ClientConnection>,
) -> Result<(mpsc::UnboundedSender<Frame>, Responses), Status> {
    let (frames, sent) = mpsc::unbounded_channel();
    let response = |frame: pb::KeepAliveRequest| pb::KeepAliveResponse {
        frame: frame.frame,
        ..pb::KeepAliveResponse::default()
    };
    let respond = move |frames: Frames| ready(frames.into_iter().map(|frame| frame.map(response)).collect());
    let responses = streams.open(
        CallerKey::Unknown,
        connection,
        UnboundedReceiverStream::new(sent),
        respond,
    )?;
    Ok((frames, responses))
}

fn frame(number: u64) -> pb::KeepAliveRequest {
    pb::KeepAliveRequest {
        frame: number,
        lease_ids: vec![1],
        loads: Vec::new(),
    }
}

fn reason(ended: Option<KeepAliveResult>) -> Reason {
    Reason::of(&ended.expect("the stream ends with an error").unwrap_err())
}

fn refused(opened: Result<(mpsc::UnboundedSender<Frame>, Responses), Status>) -> Reason {
    Reason::of(&opened.err().expect("the stream must be rejected"))
}

#[tokio::test(start_paused = true)]
async fn idle_stream_ends_with_its_reason() {
    let streams = streams(Limits::default());
    let idle_max = Limits::default().keep_alive_idle_max;
    let (frames, mut responses) = open(&streams, None).unwrap();
    for number in 1..=3 {
        advance(idle_max.saturating_sub(Duration::from_millis(1))).await;
        frames.send(Ok(frame(number))).unwrap();
        assert_eq!(responses.next().await.unwrap().unwrap().frame, number);
    }
    let last_frame = Instant::now();
    assert_eq!(reason(responses.next().await), Reason::Idle);
    assert!(last_frame.elapsed() >= idle_max && last_frame.elapsed() < idle_max + Duration::from_secs(1));
    assert!(responses.next().await.is_none());
}

#[tokio::test(start_paused = true)]
async fn idle_unread_stream_loses_its_slot_to_a_new_one() {
    let limits = Limits {
        keep_alive_streams_max: 2,
        ..Limits::default()
    };
    let streams = streams(limits);
    let (idle, mut unread) = open(&streams, None).unwrap();
    let (frames, mut used) = open(&streams, None).unwrap();
    advance(limits.keep_alive_idle_max / 2).await;
    frames.send(Ok(frame(1))).unwrap();
    used.next().await.unwrap().unwrap();
    assert_eq!(refused(open(&streams, None)), Reason::Overloaded);

    advance(limits.keep_alive_idle_max / 2).await;
    let (_frames, _responses) = open(&streams, None).unwrap();
    assert_eq!(
        refused(open(&streams, None)),
        Reason::Overloaded,
        "the other stream is in use"
    );
    idle.send(Ok(frame(1))).unwrap();
    assert_eq!(reason(unread.next().await), Reason::Idle);
    frames.send(Ok(frame(2))).unwrap();
    assert_eq!(used.next().await.unwrap().unwrap().frame, 2);
}

#[tokio::test(start_paused = true)]
async fn streams_per_connection_are_limited() {
    let limits = Limits {
        keep_alive_streams_per_connection_max: 2,
        ..Limits::default()
    };
    let (streams, one, other) = (
        streams(limits),
        ClientConnection::default(),
        ClientConnection::default(),
    );
    let first = open(&streams, Some(&one)).unwrap();
    let _second = open(&streams, Some(&one)).unwrap();
    assert_eq!(refused(open(&streams, Some(&one.clone()))), Reason::Overloaded);
    let _other = open(&streams, Some(&other)).unwrap();
    drop(first);
    let _third = open(&streams, Some(&one)).unwrap();
}

#[tokio::test(start_paused = true)]
async fn stream_releases_its_slot_at_its_end() {
    let limits = Limits {
        keep_alive_streams_max: 1,
        ..Limits::default()
    };
    let streams = streams(limits);
    let (frames, mut responses) = open(&streams, None).unwrap();
    assert!(responses.next().now_or_never().is_none());
    drop(frames);
    assert!(responses.next().await.is_none());
    drop(responses);
    let _again = open(&streams, None).unwrap();
}

#[tokio::test]
async fn frames_that_arrive_together_are_processed_together_up_to_the_limits() {
    let streams = streams(Limits::default());
    let (frames, sent) = mpsc::unbounded_channel();
    let batches = Arc::new(Mutex::new(Vec::new()));
    let recorded = Arc::clone(&batches);
    let respond = move |frames: Frames| {
        recorded.lock().push(frames.len());
        ready(
            frames
                .into_iter()
                .map(|_| Ok(pb::KeepAliveResponse::default()))
                .collect(),
        )
    };
    let responses = streams.open(CallerKey::Unknown, None, UnboundedReceiverStream::new(sent), respond);
    for number in 0..FRAMES_PER_BATCH_MAX as u64 + 2 {
        frames.send(Ok(frame(number))).unwrap();
    }
    let large = pb::KeepAliveRequest {
        lease_ids: vec![1; LEASES_PER_BATCH_MAX],
        ..frame(0)
    };
    frames.send(Ok(large.clone())).unwrap();
    frames.send(Ok(large)).unwrap();
    drop(frames);
    let responses = responses.unwrap_or_else(|status| panic!("{status}"));
    // Otherwise, tokio could interrupt the task within a batch.
    let answered = unconstrained(responses.count()).await;
    assert_eq!(answered, FRAMES_PER_BATCH_MAX + 4);
    assert_eq!(*batches.lock(), [FRAMES_PER_BATCH_MAX, 3, 1]);
}

#[tokio::test(start_paused = true)]
async fn first_and_consecutive_frames_are_not_routine() {
    let mut arrivals = Arrivals::default();
    for (gap_ms, is_routine) in [(5_000, false), (5_000, true), (210, false), (3, false), (2_000, true)] {
        advance(Duration::from_millis(gap_ms)).await;
        assert_eq!(arrivals.note_batch(), is_routine, "after {gap_ms} ms");
    }
}
