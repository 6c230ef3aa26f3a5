//! Takes short request frames out of an HTTP/2 connection while their handlers do not read them.
//!
//! The HTTP/2 library closes a connection on which about 2,000 short frames wait. A handler stops reading while its
//! responses are unread, so one client of a proxy could end the streams of all its other clients.

use std::{
    collections::VecDeque,
    mem,
    pin::Pin,
    sync::{Arc, Weak},
    task::{Context, Poll, Waker},
};

use axum::{Error, body::Body};
use hyper::body::{Body as HttpBody, Bytes, Frame, Incoming, SizeHint};
use parking_lot::Mutex;

use super::send_queues::SendQueue;

/// The library limits the number of frames below this length.
const SHORT_LEN: usize = 256;

/// A stream with more waiting short frames fails. That is several times the subscriptions of a watch.
const SHORT_FRAMES_MAX: usize = 4_096;

/// Beyond this length, data waits in the connection, so that flow control slows its sender. All short frames fit.
const LEN_MAX: usize = SHORT_FRAMES_MAX * SHORT_LEN;

/// A handler gets buffered data in pieces of the longest frame. Its decoder never shrinks its own buffer.
const PIECE_LEN_MAX: usize = 16 << 10;

type Polled = Option<Result<Frame<Bytes>, Error>>;

/// The request bodies of a connection that consist of short frames.
pub(crate) struct ReadAhead {
    queue: Arc<SendQueue>,
    bodies: Mutex<Vec<Weak<Mutex<Buffered>>>>,
}

/// A body that its handler reads directly until its second short frame, so that unary calls take no lock.
enum RequestBody {
    Direct {
        body: Incoming,
        connection: Arc<ReadAhead>,
        has_short_frame: bool,
    },
    Shared(Arc<Mutex<Buffered>>),
    Moving,
}

struct Buffered {
    source: Source,
    data: VecDeque<u8>,
    short_frames: usize,
    /// The handler, which the connection wakes for the next frame.
    waker: Waker,
    queue: Arc<SendQueue>,
}

/// What follows the buffered data.
enum Source {
    Open(Incoming),
    /// The trailers or the error, if there are any.
    Ended(Polled),
}

// === impl ReadAhead ===

impl ReadAhead {
    pub(crate) fn new(queue: Arc<SendQueue>) -> Arc<Self> {
        let bodies = Mutex::default();
        Arc::new(Self { queue, bodies })
    }

    pub(crate) fn body(self: &Arc<Self>, body: Incoming) -> Body {
        Body::new(RequestBody::Direct {
            body,
            connection: Arc::clone(self),
            has_short_frame: false,
        })
    }

    /// Buffers the frames that wait in the connection.
    pub(crate) fn fill_buffers(&self) {
        for body in self.bodies.lock().iter().filter_map(Weak::upgrade) {
            body.lock().fill();
        }
    }

    fn share(&self, body: Incoming, waker: &Waker) -> Arc<Mutex<Buffered>> {
        let shared = Arc::new(Mutex::new(Buffered {
            source: Source::Open(body),
            data: VecDeque::new(),
            short_frames: 0,
            waker: waker.clone(),
            queue: Arc::clone(&self.queue),
        }));
        let mut bodies = self.bodies.lock();
        bodies.retain(|body| body.strong_count() > 0);
        bodies.push(Arc::downgrade(&shared));
        shared
    }
}

// === impl RequestBody ===

impl HttpBody for RequestBody {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Polled> {
        let (body, has_short_frame) = match &mut *self {
            Self::Direct {
                body, has_short_frame, ..
            } => (body, has_short_frame),
            Self::Shared(shared) => return shared.lock().poll_frame(cx),
            Self::Moving => return Poll::Ready(None),
        };
        let polled = Pin::new(body).poll_frame(cx).map_err(Error::new);
        if matches!(&polled, Poll::Ready(Some(Ok(frame))) if frame.data_ref().is_some_and(|data| is_short(data)))
            && mem::replace(has_short_frame, true)
            && let Self::Direct { body, connection, .. } = mem::replace(&mut *self, Self::Moving)
        {
            *self = Self::Shared(connection.share(body, cx.waker()));
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Self::Direct { body, .. } if body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Direct { body, .. } => body.size_hint(),
            Self::Shared(_) | Self::Moving => SizeHint::default(),
        }
    }
}

// === impl Buffered ===

impl Buffered {
    fn fill(&mut self) {
        while self.data.len() < LEN_MAX
            && let Source::Open(body) = &mut self.source
            && let Poll::Ready(polled) = Pin::new(body).poll_frame(&mut Context::from_waker(&self.waker))
        {
            match polled.map(|frame| frame.map(Frame::into_data)) {
                Some(Ok(Ok(data))) => self.append(&data),
                Some(Ok(Err(trailers))) => self.source = Source::Ended(Some(Ok(trailers))),
                Some(Err(error)) => self.source = Source::Ended(Some(Err(Error::new(error)))),
                None => self.source = Source::Ended(None),
            }
        }
    }

    /// A failed stream discards its frames here, because the library would still count them without a reader.
    fn append(&mut self, data: &[u8]) {
        self.short_frames += usize::from(is_short(data));
        if self.has_failed() {
            self.queue.subtract(mem::take(&mut self.data).len());
        } else {
            self.data.extend(data);
            self.queue.add(data.len());
        }
    }

    fn has_failed(&self) -> bool {
        self.short_frames > SHORT_FRAMES_MAX
    }

    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Polled> {
        self.waker.clone_from(cx.waker());
        if self.has_failed() {
            let advice = "too many messages of this stream wait: read its responses, or send fewer messages";
            return Poll::Ready(Some(Err(Error::new(advice))));
        }
        if !self.data.is_empty() {
            let piece: Bytes = self.data.drain(..self.data.len().min(PIECE_LEN_MAX)).collect();
            self.queue.subtract(piece.len());
            self.short_frames = 0;
            if self.data.capacity() > 2 * self.data.len() {
                self.data.shrink_to_fit();
            }
            return Poll::Ready(Some(Ok(Frame::data(piece))));
        }
        match &mut self.source {
            Source::Open(body) => Pin::new(body).poll_frame(cx).map_err(Error::new),
            Source::Ended(last) => Poll::Ready(last.take()),
        }
    }
}

impl Drop for Buffered {
    fn drop(&mut self) {
        self.queue.subtract(self.data.len());
    }
}

fn is_short(data: &[u8]) -> bool {
    (1..SHORT_LEN).contains(&data.len())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::future;
    use hyper::{Request, Response, server::conn::http2::Builder, service::service_fn};
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use quorate_registry::CallerKey;
    use tokio::{
        io::{AsyncWriteExt as _, duplex},
        sync::mpsc,
        task::JoinSet,
        time::sleep,
    };

    use super::*;
    use crate::listener::{Backlog, SendQueues, connection::PREFACE};

    fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
        let len = u8::try_from(payload.len()).unwrap();
        [&[0, 0, len, kind, flags, 0, 0, 0, stream], payload].concat()
    }

    #[tokio::test(start_paused = true)]
    async fn unread_short_frames_stay_in_order_and_fail_only_their_own_stream() {
        let ((mut client, io), queues) = (duplex(1 << 20), Arc::<SendQueues>::default());
        let queue = queues.add(CallerKey::Unknown);
        let ((backlog, io), read_ahead) = (Backlog::observe(io, Arc::clone(&queue)), ReadAhead::new(queue));
        let ((opened, mut bodies), mut tasks) = (mpsc::channel(2), JoinSet::new());
        let connection = Arc::clone(&read_ahead);
        let respond = service_fn(move |request: Request<Incoming>| {
            opened.try_send(connection.body(request.into_body())).unwrap();
            future::pending::<Result<Response<Body>, Error>>()
        });
        let serving = Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(io), respond);
        tasks.spawn(async move { backlog.serve(serving, &read_ahead).await });
        client
            .write_all(&[PREFACE, &frame(4, 0, 0, &[])].concat())
            .await
            .unwrap();

        let message = |number: u32| number.to_be_bytes().repeat(4);
        let mut stalled = Vec::new();
        for (stream, count) in [(1, 10_000), (3, 4_000)] {
            let start = [
                frame(1, 4, stream, &[0x83, 0x86, 0x84]),
                frame(0, 0, stream, b"1").repeat(2),
            ];
            client.write_all(&start.concat()).await.unwrap();
            let mut body = bodies.recv().await.unwrap();
            for _ in 0..2 {
                future::poll_fn(|cx| Pin::new(&mut body).poll_frame(cx))
                    .await
                    .unwrap()
                    .unwrap();
            }
            let frames = (0..count).flat_map(|number| frame(0, 0, stream, &message(number)));
            client.write_all(&frames.collect::<Vec<_>>()).await.unwrap();
            client.write_all(&frame(0, 1, stream, &[])).await.unwrap();
            sleep(Duration::from_secs(1)).await;
            stalled.push(body);
        }
        assert!((3_000 * 16..=4_000 * 16).contains(&queues.len()), "one buffer counts");
        let whole = axum::body::to_bytes(stalled.remove(1), usize::MAX).await.unwrap();
        assert!(whole.into_iter().eq((0..4_000).flat_map(message)));
        let error = axum::body::to_bytes(stalled.remove(0), usize::MAX).await.unwrap_err();
        assert!(error.to_string().contains("read its responses"), "{error}");
        assert!(tasks.try_join_next().is_none(), "the connection stays open");
        assert_eq!(queues.len(), 0);
    }
}
