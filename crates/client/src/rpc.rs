//! Calls to the cluster: selects members, retries failed attempts, and enforces deadlines.

use std::{
    any::Any,
    future::pending,
    num::NonZeroU64,
    path::PathBuf,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use async_recursion::async_recursion as boxed;
use parking_lot::{Mutex, MutexGuard};
use prost::Message;
use quorate_model::{ClusterId, MemberAddress, limits};
use quorate_net::Backoff;
use quorate_proto::convert::InvalidField;
use rand::{RngExt as _, rngs::SmallRng};
use tokio::time::Instant;
use tonic::{Request, Response, Status};

use crate::{
    ClusterResponse, Connector, Error, Header,
    credentials::Credentials,
    revision_tracker::{RevisionTracker, SeenRevision},
};

mod activity;
mod affinity;
mod election;
mod failure;
mod freshness;
mod leader_probe;
mod member_channel;
mod member_pool;
mod member_service;
mod refresh;
mod retry_state;
mod services;
mod stream;
#[cfg(test)]
mod tests;

use affinity::Affinity;
use election::Election;
use failure::Failure;
pub(crate) use failure::{error_chain, is_catalog_rejection};
use freshness::Comparisons;
use leader_probe::LeaderProbes;
use member_channel::ChannelFactory;
pub(crate) use member_channel::MemberChannel;
use member_pool::MemberPool;
pub(crate) use member_service::MemberService;
pub(crate) use retry_state::Deadline;
use retry_state::RetryState;
pub(crate) use services::{RESPONSE_LEN_MAX, keys_client, leases_client, operator_client, registry_client};
pub(crate) use stream::OpenError;

/// Delays between rounds over all members: from a few round trips to longer than an election.
pub(crate) const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));

type Parsed<T> = Result<ClusterResponse<T>, InvalidField>;
type AnyValue = Box<dyn Any + Send>;
type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Adds the message of any method to a request, sends it, and parses the response.
type AnySend<'a> =
    dyn Fn(MemberService, Request<()>) -> BoxFuture<'a, Result<Response<Parsed<AnyValue>>, Status>> + Sync + 'a;

/// The kind of a request. Decides whether it may be sent again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RequestKind {
    /// Changes nothing. May always be sent again.
    Read,
    /// A read of the replicated state that an outdated member also serves. It is then repeated on a fresher one.
    Lookup,
    /// A write that must not be executed twice. Sent again only if no earlier attempt was executed.
    Write,
    /// A write with a request key, or one that sets a fixed state. Sent again even if an earlier attempt may have been
    /// executed.
    IdempotentWrite,
}

/// The response to a call, and whether the response to an earlier attempt was lost.
#[derive(Debug)]
pub(crate) struct CallOutcome<T> {
    pub(crate) response: ClusterResponse<T>,
    /// Whether the response to an earlier attempt was lost. That attempt may still take effect, even later.
    pub(crate) earlier_response_lost: bool,
}

/// The parts of an [`RpcClient`].
pub(crate) struct RpcClientParts {
    /// The configured client addresses of members. At least one.
    pub(crate) endpoints: Vec<MemberAddress>,
    /// The credentials file with these addresses, if they are from one.
    pub(crate) endpoints_file: Option<PathBuf>,
    pub(crate) connector: Arc<dyn Connector>,
    /// The token that all requests contain.
    pub(crate) credentials: Arc<Credentials>,
    pub(crate) connect_timeout: Duration,
    pub(crate) deadline: Duration,
    /// The only accepted cluster. If absent, the first one that responds, see [`MemberPool::check_cluster`].
    pub(crate) cluster_id: Option<ClusterId>,
    /// Whether to discover further members through the cluster.
    pub(crate) discovers: bool,
    pub(crate) rng: SmallRng,
    /// Makes secrets unpredictable, which the numbers of `rng` are not.
    pub(crate) secret_key: u128,
}

/// Sends requests to members of the cluster, and retries them on other members.
#[derive(Debug)]
pub(crate) struct RpcClient {
    members: Arc<MemberPool>,
    affinity: Mutex<Affinity>,
    probes: Mutex<LeaderProbes>,
    comparisons: Mutex<Comparisons>,
    deadline: Duration,
    revisions: RevisionTracker,
    rng: Mutex<SmallRng>,
    secret_key: SecretKey,
    turn: AtomicU64,
}

/// Keeps the key out of debug output.
struct SecretKey(u128);

impl std::fmt::Debug for SecretKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SecretKey(…)")
    }
}

// === impl RequestKind ===

impl RequestKind {
    fn is_write(self) -> bool {
        match self {
            Self::Read | Self::Lookup => false,
            Self::Write | Self::IdempotentWrite => true,
        }
    }
}

// === impl RpcClient ===

impl RpcClient {
    pub(crate) fn new(parts: RpcClientParts) -> Self {
        let factory = ChannelFactory {
            connector: parts.connector,
            credentials: parts.credentials,
            connect_timeout: parts.connect_timeout,
        };
        let members = MemberPool::new(parts.endpoints, parts.cluster_id, parts.discovers, factory);
        Self {
            members: Arc::new(members.following(parts.endpoints_file)),
            affinity: Mutex::default(),
            probes: Mutex::default(),
            comparisons: Mutex::default(),
            deadline: parts.deadline,
            revisions: RevisionTracker::default(),
            rng: Mutex::new(parts.rng),
            secret_key: SecretKey(parts.secret_key),
            turn: AtomicU64::new(0),
        }
    }

    /// Returns the newest revision that any response has contained.
    pub(crate) fn revisions(&self) -> &RevisionTracker {
        &self.revisions
    }

    /// Lets further requests open new connections.
    pub(crate) fn reconnect(&self) {
        for member in self.members.by_preference(false) {
            member.disconnect();
        }
    }

    /// Returns the deadline of a request that starts now.
    pub(crate) fn deadline(&self) -> Instant {
        Instant::now() + self.deadline
    }

    /// Returns a random number.
    pub(crate) fn random(&self) -> u64 {
        self.rng().random()
    }

    /// Returns a random id that is exact in JSON, where many parsers lose precision from 2^53 on.
    pub(crate) fn random_id(&self) -> NonZeroU64 {
        const EXACT_MAX: u64 = (1 << 53) - 1;
        NonZeroU64::new(self.random() & EXACT_MAX).unwrap_or(NonZeroU64::MIN)
    }

    /// Returns the seed for a new secret.
    pub(crate) fn secret_seed(&self) -> String {
        format!("{} {}", self.secret_key.0, self.random())
    }

    /// Returns the next number of a counter, for round robin.
    pub(crate) fn next_turn(&self) -> u64 {
        self.turn.fetch_add(1, Ordering::Relaxed)
    }

    /// Returns the delay before the next round over all members.
    pub(crate) fn retry_delay(&self, backoff: &mut Backoff) -> Duration {
        backoff.next_delay_with_jitter(&mut *self.rng())
    }

    /// Sends `request` until a member executes it or the deadline passes.
    pub(crate) async fn call<Q, M, T, F, R>(
        &self,
        kind: RequestKind,
        request: Q,
        send: F,
    ) -> Result<ClusterResponse<T>, Error>
    where
        Q: Message + Clone,
        T: Send + 'static,
        ClusterResponse<T>: TryFrom<M, Error = InvalidField>,
        F: Fn(MemberService, Request<Q>) -> R + Sync,
        R: Future<Output = Result<Response<M>, Status>> + Send,
    {
        self.call_until(self.deadline(), kind, &request, &send).await
    }

    /// As [`call`](Self::call), with the given deadline.
    pub(crate) async fn call_until<Q, M, T, F, R>(
        &self,
        deadline: impl Into<Deadline>,
        kind: RequestKind,
        request: &Q,
        send: &F,
    ) -> Result<ClusterResponse<T>, Error>
    where
        Q: Message + Clone,
        T: Send + 'static,
        ClusterResponse<T>: TryFrom<M, Error = InvalidField>,
        F: Fn(MemberService, Request<Q>) -> R + Sync,
        R: Future<Output = Result<Response<M>, Status>> + Send,
    {
        let result = self.call_with_outcome(deadline, kind, request, send).await?;
        Ok(result.response)
    }

    /// As [`call_until`](Self::call_until). Also returns whether the response to an earlier attempt was lost: a write
    /// batch can succeed as a whole while its items contain failures, which prove nothing about earlier attempts.
    pub(crate) async fn call_with_outcome<Q, M, T, F, R>(
        &self,
        deadline: impl Into<Deadline>,
        kind: RequestKind,
        request: &Q,
        send: &F,
    ) -> Result<CallOutcome<T>, Error>
    where
        Q: Message + Clone,
        T: Send + 'static,
        ClusterResponse<T>: TryFrom<M, Error = InvalidField>,
        F: Fn(MemberService, Request<Q>) -> R + Sync,
        R: Future<Output = Result<Response<M>, Status>> + Send,
    {
        let len = request.encoded_len();
        check_len(len)?;
        if kind.is_write() {
            self.affinity().count_write();
        }
        let send = |channel, head: Request<()>| -> BoxFuture<'_, _> {
            let response = send(channel, head.map(|()| request.clone()));
            Box::pin(async { Ok(response.await?.map(erase::<M, T>)) })
        };
        let outcome = self.call_members(deadline.into(), kind, len, &send).await?;
        let ClusterResponse { header, value } = outcome.response;
        let value = *value.downcast().expect("`send` has returned a value of this type");
        Ok(CallOutcome {
            response: ClusterResponse { header, value },
            earlier_response_lost: outcome.earlier_response_lost,
        })
    }

    /// Sends a request to one member after the other. Not generic, so that it is compiled once and not for each method.
    #[boxed]
    async fn call_members(
        &self,
        deadline: Deadline,
        kind: RequestKind,
        len: usize,
        send: &AnySend<'_>,
    ) -> Result<CallOutcome<AnyValue>, Error> {
        let mut retry = RetryState::new(kind, deadline);
        let mut prefers_leader = self.prefers_leader(kind);
        'rounds: loop {
            let mut last = None;
            let election = self.members.election();
            let members = self.members.by_preference(prefers_leader);
            for (turn, member) in members.iter().enumerate() {
                let members_left = members.len() - turn;
                let is_sent = AtomicBool::new(false);
                let send = |channel, request| {
                    is_sent.store(true, Ordering::Relaxed);
                    send(channel, request)
                };
                let attempt = async {
                    if kind == RequestKind::Write {
                        // The size matters only while another member could take the write.
                        let len = if members_left > 1 { len } else { 0 };
                        member
                            .ensure_responsive(len, retry.shared_timeout(members_left))
                            .await?;
                    }
                    member.send(&(), &send, retry.next_attempt_timeout(members_left)).await
                };
                let abandoned = async {
                    self.leader_changed(member, election.as_deref()).await;
                    let is_sent = is_sent.load(Ordering::Relaxed);
                    if is_sent && kind == RequestKind::Write {
                        // Only this member can still report the outcome.
                        pending::<()>().await;
                    }
                    Failure::abandoned(member.address(), is_sent)
                };
                let result = tokio::select! {
                    biased;
                    result = attempt => result,
                    failure = abandoned => {
                        retry.record_failure(failure)?;
                        // The member that reported the election comes first: the leader may be unreachable.
                        prefers_leader = false;
                        continue 'rounds;
                    }
                };
                let result = match result {
                    Ok(message) => self.accept(kind, member, message)?,
                    Err(failure) => Err(failure),
                };
                match self.complete(kind, member, result, &retry, &send).await? {
                    Ok(response) => {
                        let earlier_response_lost = retry.has_lost_response();
                        return Ok(CallOutcome {
                            response,
                            earlier_response_lost,
                        });
                    }
                    Err(failure) => {
                        self.members.record_failure(member);
                        last = Some(retry.record_failure(failure)?);
                    }
                }
            }
            let last = last.expect("a client has at least one member");
            let wait = self.retry_delay(retry.backoff());
            retry.next_round(last, wait).await?;
        }
    }

    /// Records the result of an attempt. Replaces that of a lookup if the member is outdated.
    async fn complete(
        &self,
        kind: RequestKind,
        member: &Arc<MemberChannel>,
        result: Result<ClusterResponse<AnyValue>, Failure>,
        retry: &RetryState,
        send: &AnySend<'_>,
    ) -> Result<Result<ClusterResponse<AnyValue>, Failure>, Error> {
        let header = match &result {
            Ok(response) => {
                self.record_response(member, kind, &response.header);
                Some(&response.header)
            }
            Err(failure) if kind == RequestKind::Lookup && failure.is_not_found() => None,
            Err(_) => return Ok(result),
        };
        self.refresh_members_if_due(member, retry.remaining()).await;
        if kind != RequestKind::Lookup {
            return Ok(result);
        }
        let fresher = self.look_up_fresher(member, header, retry, send).await?;
        Ok(fresher.map_or(result, Ok))
    }

    /// Checks a response. An invalid response to a write is an unknown outcome: the write may have taken effect, in
    /// this cluster or another one. A read continues with the next member if this one was discovered through the
    /// cluster and now belongs to another cluster.
    fn accept(
        &self,
        kind: RequestKind,
        member: &MemberChannel,
        parsed: Parsed<AnyValue>,
    ) -> Result<Result<ClusterResponse<AnyValue>, Failure>, Error> {
        let error = match self.check(member, parsed) {
            Ok(response) => return Ok(Ok(response)),
            Err(error) => error,
        };
        let is_foreign = matches!(error, Error::WrongCluster { .. });
        let was_removed = is_foreign && self.members.remove(member);
        let message = error.to_string();
        match kind {
            RequestKind::Read | RequestKind::Lookup if was_removed => Ok(Err(Failure::Unreachable { message })),
            RequestKind::Read | RequestKind::Lookup => Err(error),
            RequestKind::Write | RequestKind::IdempotentWrite => Err(Error::OutcomeUnknown { message }),
        }
    }

    /// Checks that a response is valid, and from the expected cluster.
    fn check<T>(&self, member: &MemberChannel, parsed: Parsed<T>) -> Result<ClusterResponse<T>, Error> {
        let response = parsed.map_err(|error| Error::BadAnswer {
            endpoint: member.to_string(),
            problem: error.to_string(),
        })?;
        let found = response.header.cluster_id;
        match self.members.check_cluster(member, found) {
            Ok(()) => Ok(response),
            Err(expected) => Err(Error::WrongCluster {
                endpoint: member.to_string(),
                expected,
                found,
            }),
        }
    }

    /// Records the cluster information in the header of a response.
    fn record_response(&self, member: &MemberChannel, kind: RequestKind, header: &Header) {
        self.members.record_response(member, self.prefers_leader(kind), header);
        self.revisions.observe(SeenRevision {
            epoch: header.epoch,
            revision: header.revision,
        });
    }

    fn rng(&self) -> MutexGuard<'_, SmallRng> {
        self.rng.lock()
    }
}

/// Parses a response, and hides the type of its value.
fn erase<M, T>(message: M) -> Parsed<AnyValue>
where
    T: Send + 'static,
    ClusterResponse<T>: TryFrom<M, Error = InvalidField>,
{
    let ClusterResponse { header, value } = message.try_into()?;
    let value: AnyValue = Box::new(value);
    Ok(ClusterResponse { header, value })
}

/// Rejects a request over the size limit before it is sent: every member would reject it.
fn check_len(len: usize) -> Result<(), Error> {
    let max = limits::REQUEST_LEN_MAX;
    if len <= max {
        return Ok(());
    }
    Err(Error::invalid_argument(format!(
        "the request has {len} bytes, over the limit of {max}; make it smaller"
    )))
}
