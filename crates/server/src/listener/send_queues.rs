//! Limits the memory of the data that HTTP/2 connections have accepted, and cannot send yet.
//!
//! The gateway limits long responses, but each stream also queues a short response or a piece of a long response. A
//! client can leave all streams of many connections unread. A refusal would wait there too, so connections are closed.

use std::{
    collections::{BTreeMap, BinaryHeap, HashMap},
    mem,
    pin::Pin,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use axum::body::Body;
use hyper::{
    HeaderMap, Response,
    body::{Body as HttpBody, Buf, Bytes, Frame, SizeHint},
    header::{CACHE_CONTROL, HeaderValue},
};
use parking_lot::{Mutex, MutexGuard};
use quorate_registry::CallerKey;
use tokio::{sync::Notify, time::sleep};

/// The memory of all queues of a port. Each of 10,000 clients can have a full frame in it.
const LEN_MAX: usize = 256 << 20;

/// The memory of a stream beside its data, which counts with its first frame.
const STREAM_LEN: usize = 4 << 10;

/// The same for each later frame.
const FRAME_LEN: usize = 1 << 10;

/// The memory of a stream that ends with unsent data. If the stream has waited for the window of its connection, the
/// HTTP/2 library frees it only with the connection.
const CANCELLED_LEN: usize = 512;

/// The pause between two searches of all connections, in which closed connections free their memory.
const SEARCH_INTERVAL: Duration = Duration::from_millis(10);

/// The queues of the connections of a port.
#[derive(Debug, Default)]
pub(crate) struct SendQueues {
    len: AtomicUsize,
    full: Notify,
    next_number: AtomicU64,
    open: Mutex<BTreeMap<u64, Weak<SendQueue>>>,
}

/// The queue of a connection.
#[derive(Debug)]
pub(crate) struct SendQueue {
    all: Arc<SendQueues>,
    number: u64,
    address: CallerKey,
    len: AtomicUsize,
    evicted: Notify,
}

/// A body whose data counts towards a queue, if there is a queue.
pub(crate) struct QueuedBody {
    body: Body,
    queue: Option<Arc<SendQueue>>,
    overhead: usize,
}

/// Data that counts until the connection has sent it.
pub(crate) struct QueuedData {
    bytes: Bytes,
    queue: Option<Arc<SendQueue>>,
    len: usize,
    /// Headers need no flow-control window, and are sent without an advance of the buffer.
    needs_window: bool,
}

// === impl SendQueues ===

impl SendQueues {
    pub(crate) fn add(self: &Arc<Self>, address: CallerKey) -> Arc<SendQueue> {
        let queue = Arc::new(SendQueue {
            all: Arc::clone(self),
            number: self.next_number.fetch_add(1, Ordering::Relaxed),
            address,
            len: AtomicUsize::new(0),
            evicted: Notify::new(),
        });
        self.open().insert(queue.number, Arc::downgrade(&queue));
        queue
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.len.load(Ordering::Relaxed)
    }

    /// Evicts connections whenever the limit is exceeded. Never ends.
    pub(crate) async fn enforce_limit(&self) {
        loop {
            self.full.notified().await;
            self.evict(LEN_MAX);
            sleep(SEARCH_INTERVAL).await;
        }
    }

    /// Beyond `len_max`, evicts the longest queue of the address with the most data, until a quarter is free.
    fn evict(&self, len_max: usize) {
        let queues: Vec<_> = self.open().values().filter_map(Weak::upgrade).collect();
        let mut by_address: HashMap<CallerKey, BinaryHeap<(usize, usize)>> = HashMap::new();
        for (index, queue) in queues.iter().enumerate() {
            let len = queue.len.load(Ordering::Relaxed);
            by_address.entry(queue.address).or_default().push((len, index));
        }
        let mut by_address = Vec::from_iter(by_address);
        let sums = by_address
            .iter()
            .map(|(_, all)| all.iter().map(|(len, _)| len).sum::<usize>());
        let mut sums: BinaryHeap<(usize, usize)> = sums.zip(0..).collect();
        let mut total: usize = sums.iter().map(|(sum, _)| sum).sum();
        let Some((_, largest)) = sums.peek().filter(|_| total > len_max) else {
            return;
        };
        let caller = by_address[*largest].0;
        tracing::warn!(%caller, "too many responses wait for their clients: closing the fullest connections");
        while total > len_max / 4 * 3
            && let Some((sum, address)) = sums.pop()
            && let Some((len, index)) = by_address[address].1.pop()
        {
            self.open().remove(&queues[index].number);
            queues[index].evicted.notify_one();
            sums.push((sum - len, address));
            total -= len;
        }
    }

    fn open(&self) -> MutexGuard<'_, BTreeMap<u64, Weak<SendQueue>>> {
        self.open.lock()
    }
}

// === impl SendQueue ===

impl SendQueue {
    pub(super) fn add(&self, len: usize) {
        self.len.fetch_add(len, Ordering::Relaxed);
        if self.all.len.fetch_add(len, Ordering::Relaxed) + len > LEN_MAX {
            self.all.full.notify_one();
        }
    }

    pub(super) fn subtract(&self, len: usize) {
        self.len.fetch_sub(len, Ordering::Relaxed);
        self.all.len.fetch_sub(len, Ordering::Relaxed);
    }

    /// Waits until the connection has to be closed.
    pub(crate) async fn evicted(&self) {
        self.evicted.notified().await;
    }
}

impl Drop for SendQueue {
    fn drop(&mut self) {
        self.subtract(self.len.load(Ordering::Relaxed));
        self.all.open().remove(&self.number);
    }
}

// === impl QueuedBody ===

impl QueuedBody {
    pub(crate) fn wrap(response: Response<Body>, queue: Option<Arc<SendQueue>>) -> Response<Self> {
        let (mut parts, body) = response.into_parts();
        let mut body = Self::new(body, queue);
        if body.is_end_stream() || body.size_hint().exact() == Some(0) {
            body.count_headers(&mut parts.headers);
        }
        Response::from_parts(parts, body)
    }

    /// Counts a stream without data by one of its header values, which the connection drops when it sends them.
    fn count_headers(&mut self, headers: &mut HeaderMap) {
        if self.queue.is_none() || self.overhead != STREAM_LEN {
            return;
        }
        if headers.is_empty() {
            headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        }
        self.overhead += headers.values().map(HeaderValue::len).sum::<usize>();
        if let Some(value) = headers.values_mut().next() {
            let mut counted = self.count(Bytes::copy_from_slice(value.as_bytes()));
            counted.needs_window = false;
            let counted = Bytes::from_owner(counted);
            *value = HeaderValue::from_maybe_shared(counted).unwrap_or_else(|_| value.clone());
            // The table of the header compression would keep the value.
            value.set_sensitive(true);
        }
    }

    fn new(body: Body, queue: Option<Arc<SendQueue>>) -> Self {
        let overhead = STREAM_LEN;
        Self { body, queue, overhead }
    }

    fn count(&mut self, bytes: Bytes) -> QueuedData {
        let len = bytes.len() + mem::replace(&mut self.overhead, FRAME_LEN);
        let queue = self.queue.clone();
        if let Some(queue) = &queue {
            queue.add(len);
        }
        QueuedData {
            bytes,
            queue,
            len,
            needs_window: true,
        }
    }
}

impl HttpBody for QueuedBody {
    type Data = QueuedData;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<QueuedData>, axum::Error>>> {
        let frame = Pin::new(&mut self.body).poll_frame(context);
        frame.map_ok(|mut frame| {
            if let Some(trailers) = frame.trailers_mut() {
                self.count_headers(trailers);
            }
            frame.map_data(|bytes| self.count(bytes))
        })
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

// === impl QueuedData ===

impl Buf for QueuedData {
    fn remaining(&self) -> usize {
        self.bytes.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.bytes
    }

    fn advance(&mut self, len: usize) {
        self.bytes.advance(len);
    }
}

impl AsRef<[u8]> for QueuedData {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for QueuedData {
    fn drop(&mut self) {
        if let Some(queue) = &self.queue {
            queue.subtract(self.len);
            if self.needs_window && self.bytes.has_remaining() {
                queue.add(CANCELLED_LEN);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt as _, future};
    use hyper::{server::conn::http2::Builder, service::service_fn};
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use tokio::{
        io::{AsyncWriteExt as _, copy, duplex, sink},
        task::JoinSet,
        time::timeout,
    };

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn responses_without_data_count_until_they_are_sent() {
        let all = Arc::<SendQueues>::default();
        let queue = all.add(CallerKey::Unknown);
        let respond = service_fn(move |_| {
            future::ok::<_, axum::Error>(QueuedBody::wrap(Response::default(), Some(Arc::clone(&queue))))
        });
        let ((mut client, server), mut tasks) = (duplex(64 << 10), JoinSet::new());
        tasks.spawn(
            Builder::new(TokioExecutor::new())
                .max_concurrent_streams(None)
                .serve_connection(TokioIo::new(server), respond),
        );
        // The preface with empty settings, and `GET /` on more streams than the buffers have room for.
        client
            .write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0")
            .await
            .unwrap();
        for stream in (1_u32..).step_by(2).take(5_000) {
            let frame = [&[0, 0, 3, 1, 5], &stream.to_be_bytes()[..], &[0x82, 0x86, 0x84]].concat();
            client.write_all(&frame).await.unwrap();
        }
        sleep(Duration::from_secs(1)).await;
        assert!(all.len() > 500 * STREAM_LEN);
        let read = timeout(Duration::from_secs(1), copy(&mut client, &mut sink())).await;
        assert!(read.is_err(), "the connection stays open");
        assert_eq!(all.len(), 0);
    }

    #[test]
    fn address_with_the_most_data_loses_its_longest_queues() {
        let (all, busy, careless) = (
            Arc::<SendQueues>::default(),
            CallerKey::Administrator,
            CallerKey::Unknown,
        );
        let queues = [
            (busy, 50),
            (careless, 20),
            (careless, 30),
            (careless, 25),
            (careless, 15),
        ]
        .map(|(address, kib)| {
            let queue = all.add(address);
            let mut body = QueuedBody::new(Body::empty(), Some(Arc::clone(&queue)));
            (queue, body.count(vec![0; (kib << 10) - STREAM_LEN].into()))
        });
        let evict = |kib: usize| {
            all.evict(kib << 10);
            queues
                .each_ref()
                .map(|(queue, _)| queue.evicted().now_or_never().is_some())
        };
        assert_eq!(evict(140), [false; 5]);
        assert_eq!(evict(139), [false, false, true, true, false]);
        assert_eq!(evict(139), [false; 5], "evicted queues no longer count");
        drop(queues);
        assert_eq!((all.len(), all.open().len()), (0, 0));
    }
}
