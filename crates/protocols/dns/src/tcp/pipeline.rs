//! The queries of one connection. They are answered one after the other, but later queries overtake a query that waits
//! for another member or for a host name (RFC 7766, 6.2.1.1).

use std::{collections::VecDeque, future::poll_fn, net::SocketAddr, pin::pin, task::Poll, time::Duration};

use futures::{
    FutureExt as _, StreamExt as _,
    future::{BoxFuture, Either},
    stream::{FusedStream, FuturesUnordered},
};
use tokio::time::{sleep, timeout};

use super::{IDLE_MAX, end_turn};
use crate::{Dns, message::Transport, remote_waits::RemoteWaits};

/// The wait after which a query is overtaken. Most lookups of host names end sooner, and keep the order.
const OVERTAKEN_AFTER: Duration = Duration::from_millis(20);

/// The bytes of unanswered queries: about 600 queries.
const HELD_LEN_MAX: usize = 24 << 10;

type Query = Vec<u8>;

pub(super) struct Pipeline<'a> {
    dns: &'a Dns,
    source: SocketAddr,
    running: FuturesUnordered<BoxFuture<'a, (Query, Option<Vec<u8>>)>>,
    /// The queries that have ended while the client did not read. They run again, so that no responses pile up.
    postponed: VecDeque<Query>,
    held_len: usize,
    waits: RemoteWaits,
    is_overtaking: bool,
    /// After a message that gets no response, only the earlier queries are answered.
    is_closing: bool,
}

impl<'a> Pipeline<'a> {
    pub(super) fn new(dns: &'a Dns, source: SocketAddr) -> Self {
        Self {
            dns,
            source,
            running: FuturesUnordered::new(),
            postponed: VecDeque::new(),
            held_len: 0,
            waits: RemoteWaits::default(),
            is_overtaking: false,
            is_closing: false,
        }
    }

    pub(super) fn is_busy(&self) -> bool {
        self.held_len > 0
    }

    /// None if the connection has to be closed. `begin` is called for each new query.
    pub(super) async fn next_response(
        &mut self,
        messages: &mut (impl FusedStream<Item = Vec<u8>> + Unpin),
        mut begin: impl FnMut(),
    ) -> Option<Vec<u8>> {
        loop {
            if self.running.is_empty() {
                self.is_overtaking = false;
                if let Some(query) = self.postponed.pop_front() {
                    self.start(query);
                } else if !self.is_closing {
                    let message = timeout(IDLE_MAX, messages.next()).await.ok()??;
                    begin();
                    self.add(message);
                }
            }
            let count = self.running.len();
            let reading = async {
                // Needs no waker: the waits change only when the other branch polls the queries.
                poll_fn(|_| {
                    if self.waits.count() >= count {
                        Poll::Ready(())
                    } else {
                        Poll::Pending
                    }
                })
                .await;
                if !self.is_overtaking {
                    sleep(OVERTAKEN_AFTER).await;
                    self.is_overtaking = true;
                }
                end_turn().await;
                match self.postponed.pop_front() {
                    Some(query) => Some(Either::Left(query)),
                    None if self.is_closing || self.held_len >= HELD_LEN_MAX => None,
                    None => messages.next().await.map(Either::Right),
                }
            };
            tokio::select! {
                biased;
                ended = self.running.next() => {
                    let (query, response) = ended?;
                    self.held_len -= query.len();
                    if response.is_some() {
                        return response;
                    }
                    self.is_closing = true;
                }
                Some(next) = reading => match next {
                    Either::Left(postponed) => self.start(postponed),
                    Either::Right(message) => {
                        begin();
                        self.add(message);
                    }
                }
            }
        }
    }

    /// Lets the queries run while a response is sent: they may hold locks for which other clients wait.
    pub(super) async fn run_during<T>(&mut self, sending: impl Future<Output = T>) -> T {
        let mut sending = pin!(sending);
        loop {
            tokio::select! {
                biased;
                sent = &mut sending => return sent,
                Some((query, _response)) = self.running.next() => self.postponed.push_back(query),
            }
        }
    }

    fn add(&mut self, query: Query) {
        self.held_len += query.len();
        self.start(query);
    }

    fn start(&mut self, query: Query) {
        let dns = self.dns;
        let source = self.source;
        let responding = async move {
            let response = dns.respond(&query, source, Transport::Tcp).await;
            (query, response)
        };
        self.running.push(self.waits.observe(responding).boxed());
    }
}
