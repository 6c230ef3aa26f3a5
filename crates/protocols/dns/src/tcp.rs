//! Answers queries over TCP.
//!
//! All connections share one task, so that they take at most one thread from the other APIs. They take turns with each
//! other and with the listener, so that a connection is read before newer connections can evict it.

mod batch;
mod connections;

use std::{future::poll_fn, io, mem, net::SocketAddr, sync::Arc, task::Poll, time::Duration};

use async_recursion::async_recursion as boxed;
use futures::{
    FutureExt as _, Stream, StreamExt as _,
    future::{AbortHandle, Abortable, join, join_all},
    poll,
    stream::FuturesUnordered,
};
use quorate_registry::{CallerKey, CallerLimit, Shares};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader},
    task::{coop::unconstrained, yield_now},
    time::{Instant, sleep, timeout, timeout_at},
};

use super::{Dns, QUERY_LEN_MAX, forwarder::WAIT_MAX, message::Transport};
use batch::{Batch, messages};
use connections::Connections;

/// The connections that are accepted in one turn: a tenth of the lowest limit.
const ACCEPT_BATCH_LEN: usize = 16;

/// The pause of the listener at the limit, for clients that reopen each closed connection at once. There is no pause
/// while connections wait: a full backlog would delay the connections of all addresses by seconds.
const EVICTION_PAUSE: Duration = Duration::from_millis(1);

/// The wait for a host name after which the later queries of a connection start their lookups. Most lookups end sooner.
const SLOW_LOOKUP_TIME: Duration = Duration::from_millis(20);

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
        reports: dns.0.gateway.new_limit(CallerLimit::Connections, open_max),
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
            let mut connection = BufReader::with_capacity(READ_BUFFER_LEN, connection);
            let mut batch: Option<Batch> = None;
            while let Ok(Some(query)) = timeout(IDLE_MAX, read_query(&mut connection)).await {
                let deadline = || Instant::now() + self.wait_max(caller);
                let mut current = Batch::advance(batch, &query, connection.buffer(), deadline);
                entry.set_busy(true);
                let Some(response) = self.respond_in(&mut current, &query, connection.buffer(), source).await else {
                    return;
                };
                entry.set_busy(false);
                batch = unconstrained(connection.fill_buf()).now_or_never().map(|_| current);
                let unread = (response.len() > SHORT_RESPONSE_LEN_MAX).then(|| self.sending.add(caller, abort.clone()));
                let sent = timeout(IDLE_MAX, send_response(&mut connection, response)).await;
                if !matches!(sent, Ok(Ok(()))) {
                    return;
                }
                drop(unread);
                end_turn().await;
            }
        };
        if Abortable::new(serving, registration).await.is_err() {
            self.reports.report(caller);
        }
    }

    /// Some connections have to stay idle, or new connections would evict the queries that wait.
    fn wait_max(&self, caller: CallerKey) -> Duration {
        if self.open.is_crowded_by(caller) {
            Duration::ZERO
        } else {
            WAIT_MAX
        }
    }

    /// While a query waits for another member or a host name, the later queries of its batch start too. Their responses
    /// are computed again in their turns, so that a connection holds only one response.
    async fn respond_in(&self, batch: &mut Batch, query: &[u8], later: &[u8], source: SocketAddr) -> Option<Vec<u8>> {
        let mut responding = self.respond(query, source, batch.deadline);
        if let Poll::Ready(response) = poll!(&mut responding) {
            return response;
        }
        let is_forwarding = self.dns.0.has_waiting_queries();
        if !is_forwarding && let Ok(response) = timeout(SLOW_LOOKUP_TIME, &mut responding).await {
            return response;
        }
        if !(is_forwarding || self.dns.0.waits_for_hosts()) || mem::replace(&mut batch.has_started_all, true) {
            return responding.await;
        }
        let starting: Vec<_> = messages(later)
            .map(|it| self.respond(it, source, batch.deadline).map(drop))
            .collect();
        // Forwarded queries have to wait for slots, while lookups continue without their queries.
        let end = if is_forwarding {
            batch.deadline
        } else {
            Instant::now() + SLOW_LOOKUP_TIME
        };
        join(responding, timeout_at(end, join_all(starting))).await.0
    }

    #[boxed]
    async fn respond(&self, query: &[u8], source: SocketAddr, deadline: Instant) -> Option<Vec<u8>> {
        self.dns.respond(query, Transport::Tcp, source, Some(deadline)).await
    }
}
