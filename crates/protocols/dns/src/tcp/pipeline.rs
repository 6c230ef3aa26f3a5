//! The queries of one connection. They are answered one after the other, but later queries overtake a query that waits
//! for another member or for a host name (RFC 7766, 6.2.1.1).

use std::{collections::VecDeque, future::pending, net::SocketAddr, pin::pin, time::Duration};

use futures::{
    FutureExt as _, StreamExt as _,
    future::BoxFuture,
    stream::{FusedStream, FuturesUnordered},
};
use tokio::time::{Instant, sleep, timeout};

use super::{IDLE_MAX, end_turn};
use crate::{Dns, message::Transport};

/// The wait for a host name after which a query is overtaken. Most lookups end sooner.
const SLOW_LOOKUP_TIME: Duration = Duration::from_millis(20);

/// The bytes of unanswered queries. Above half of this, about 300 queries, further queries wait for no other member.
const HELD_LEN_MAX: usize = 24 << 10;

struct Query {
    message: Vec<u8>,
    /// The end of its wait for another member.
    deadline: Instant,
}

pub(super) struct Pipeline<'a> {
    dns: &'a Dns,
    source: SocketAddr,
    running: FuturesUnordered<BoxFuture<'a, (Query, Option<Vec<u8>>)>>,
    /// The queries that have ended while the client did not read. They run again, so that no responses pile up.
    postponed: VecDeque<Query>,
    held_len: usize,
    is_overtaking: bool,
}

/// Returns once the running query may be waiting for something outside of this member.
async fn wait_until_slow(dns: &Dns) {
    while !dns.0.has_waiting_queries() {
        sleep(SLOW_LOOKUP_TIME).await;
        if dns.0.waits_for_hosts() {
            return;
        }
    }
}

impl<'a> Pipeline<'a> {
    pub(super) fn new(dns: &'a Dns, source: SocketAddr) -> Self {
        Self {
            dns,
            source,
            running: FuturesUnordered::new(),
            postponed: VecDeque::new(),
            held_len: 0,
            is_overtaking: false,
        }
    }

    pub(super) fn is_busy(&self) -> bool {
        self.held_len > 0
    }

    /// None if the connection has to be closed. `begin` returns how long a new query may wait for another member.
    pub(super) async fn next_response(
        &mut self,
        messages: &mut (impl FusedStream<Item = Vec<u8>> + Unpin),
        mut begin: impl FnMut() -> Duration,
    ) -> Option<Vec<u8>> {
        if let Some(query) = self.postponed.pop_front() {
            self.start(query);
        } else if self.running.is_empty() {
            self.is_overtaking = false;
            let message = timeout(IDLE_MAX, messages.next()).await.ok()??;
            self.add(message, begin());
        }
        loop {
            let reading = async {
                if self.held_len >= HELD_LEN_MAX {
                    pending::<()>().await;
                }
                if !self.is_overtaking {
                    wait_until_slow(self.dns).await;
                    self.is_overtaking = true;
                }
                end_turn().await;
                messages.next().await
            };
            tokio::select! {
                biased;
                ended = self.running.next() => {
                    let (query, response) = ended?;
                    self.held_len -= query.message.len();
                    return response;
                }
                Some(message) = reading => self.add(message, begin()),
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

    fn add(&mut self, message: Vec<u8>, wait_max: Duration) {
        self.held_len += message.len();
        let may_wait = self.held_len <= HELD_LEN_MAX / 2;
        let deadline = Instant::now() + if may_wait { wait_max } else { Duration::ZERO };
        self.start(Query { message, deadline });
    }

    fn start(&mut self, query: Query) {
        let (dns, source) = (self.dns, self.source);
        let responding = async move {
            let response = dns
                .respond(&query.message, Transport::Tcp, source, Some(query.deadline))
                .await;
            (query, response)
        };
        self.running.push(responding.boxed());
    }
}
