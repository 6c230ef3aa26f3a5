//! Answers queries over TCP.
//!
//! All connections share one task, so that they take at most one thread from the other APIs. They take turns with each
//! other and with the listener, so that a connection is read before newer connections can evict it.

mod connections;
mod pipeline;

use std::{future::poll_fn, io, mem, net::SocketAddr, pin::pin, sync::Arc, task::Poll, time::Duration};

use futures::{
    FutureExt as _, Stream, StreamExt as _,
    future::{AbortHandle, Abortable},
    stream::{FuturesUnordered, unfold},
};
use quorate_registry::{CallerLimit, Shares};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader, split},
    task::yield_now,
    time::{sleep, timeout},
};

use super::{Dns, QUERY_LEN_MAX};
use connections::Connections;
use pipeline::Pipeline;

/// The connections that are accepted in one turn: a tenth of the lowest limit.
const ACCEPT_BATCH_LEN: usize = 16;

/// The pause of the listener at the limit, for clients that reopen each closed connection at once. There is no pause
/// while connections wait: a full backlog would delay the connections of all addresses by seconds.
const EVICTION_PAUSE: Duration = Duration::from_millis(1);

/// The time without a query after which a connection is closed, and the time for sending a response.
const IDLE_MAX: Duration = Duration::from_secs(10);

/// A response above this length is long. The short responses of 4,096 connections take 32 MiB.
const SHORT_RESPONSE_LEN_MAX: usize = 8 << 10;

/// The connections whose clients have not yet read a long response: 32 MiB.
const LONG_RESPONSES_MAX: usize = 512;

/// The buffer of a connection: enough for about 40 pipelined queries.
const READ_BUFFER_LEN: usize = 2_048;

struct TcpServer {
    dns: Dns,
    open: Connections,
    /// The connections with an unread long response.
    sending: Connections,
    /// Only reports evictions.
    reports: Arc<Shares>,
}

/// Answers queries over TCP. `connections` contains open connections with the addresses of the clients. Above
/// `open_max`, each new connection closes an older connection.
pub async fn serve_tcp<C>(dns: Dns, connections: impl Stream<Item = (C, SocketAddr)>, open_max: usize)
where
    C: AsyncRead + AsyncWrite + Unpin,
{
    let server = TcpServer {
        open: Connections::new(open_max),
        sending: Connections::new(LONG_RESPONSES_MAX),
        reports: dns.gateway.new_limit(CallerLimit::Connections, open_max),
        dns,
    };
    let mut running = FuturesUnordered::new();
    let listener = Box::pin(connections.ready_chunks(ACCEPT_BATCH_LEN));
    running.push(server.accept(listener, false).left_future());
    while let Some(ended) = running.next().await {
        let Some((batch, listener)) = ended else { continue };
        let has_backlog = batch.len() == ACCEPT_BATCH_LEN;
        for (connection, source) in batch {
            running.push(server.serve(connection, source).map(|()| None).right_future());
        }
        running.push(server.accept(listener, has_backlog).left_future());
    }
}

/// Moves a future to the end of the queue of its `FuturesUnordered`. Unlike `yield_now`, this also ends the poll of
/// the task, so that its cooperative budget lasts and the order stays.
async fn end_turn() {
    let mut has_ended = false;
    poll_fn(|context| {
        if mem::replace(&mut has_ended, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Reads a query; none if the client has closed the connection, or sends something else.
async fn read_query(connection: &mut (impl AsyncRead + Unpin)) -> Option<Vec<u8>> {
    let len = connection.read_u16().await.ok()?;
    if len > QUERY_LEN_MAX {
        return None;
    }
    let mut query = vec![0; len.into()];
    connection.read_exact(&mut query).await.ok()?;
    Some(query)
}

async fn send_response(connection: &mut (impl AsyncWrite + Unpin), response: Vec<u8>) -> io::Result<()> {
    let len = u16::try_from(response.len()).expect("the length of responses is limited");
    let message = [len.to_be_bytes().into(), response].concat();
    connection.write_all(&message).await?;
    connection.flush().await
}

impl TcpServer {
    async fn accept<S: Stream + Unpin>(&self, mut listener: S, has_backlog: bool) -> Option<(S::Item, S)> {
        // Either way, the runtime can notice the queries of the previous batch.
        if has_backlog || self.open.free() > ACCEPT_BATCH_LEN {
            yield_now().await;
        } else {
            sleep(EVICTION_PAUSE).await;
        }
        Some((listener.next().await?, listener))
    }

    async fn serve(&self, connection: impl AsyncRead + AsyncWrite + Unpin, source: SocketAddr) {
        let ((abort, registration), caller) = (AbortHandle::new_pair(), source.ip().into());
        let mut entry = self.open.add(caller, abort.clone());
        let serving = async {
            let (reader, mut writer) = split(connection);
            let reader = BufReader::with_capacity(READ_BUFFER_LEN, reader);
            let queries = unfold(reader, |mut reader| async {
                Some((read_query(&mut reader).await?, reader))
            });
            let mut queries = pin!(queries.fuse());
            let mut pipeline = Pipeline::new(&self.dns, source);
            loop {
                let begin = || entry.set_busy(true);
                let Some(response) = pipeline.next_response(&mut queries, begin).await else {
                    return;
                };
                entry.set_busy(false);
                let unread = (response.len() > SHORT_RESPONSE_LEN_MAX).then(|| self.sending.add(caller, abort.clone()));
                let sent = pipeline
                    .run_during(timeout(IDLE_MAX, send_response(&mut writer, response)))
                    .await;
                if !matches!(sent, Ok(Ok(()))) {
                    return;
                }
                drop(unread);
                if pipeline.is_busy() {
                    entry.set_busy(true);
                }
                end_turn().await;
            }
        };
        if Abortable::new(serving, registration).await.is_err() {
            self.reports.report(caller);
        }
    }
}
