//! Dispatch of requests to instances.

use std::time::Duration;

use http::{Request, Response, Uri, header, uri};
use quorate_model::{MemberAddress, Policy};
use quorate_proto::grpc_timeout;
use tokio::time::{Instant, timeout_at};
use tonic::{Status, body::Body};

use super::{
    Shared,
    body::{RequestBody, SharedPick, response_interrupted},
    connection::FAST_CONNECT_TIMEOUT,
    connection_pool,
};
use crate::{rpc::RETRY_BACKOFF, service_cache::TrackedPick};

/// The longest wait. Prevents overflows of the clock.
const WAIT_MAX: Duration = Duration::from_hours(24);

/// Addresses that were tried without sending the request.
#[derive(Debug, Default)]
struct TriedAddresses {
    /// No connection was established in time. It may exist by now.
    unconnected: Vec<MemberAddress>,
    /// The connection was closed.
    closed: Vec<MemberAddress>,
}

/// A request that was not sent, with the reason.
struct UnsentRequest {
    request: Request<Body>,
    problem: String,
    was_connected: bool,
}

/// Sends a request to an instance, and returns the response once its headers have been received.
pub(super) async fn send(shared: &Shared, request: Request<Body>) -> Result<Response<Body>, Status> {
    let Some(limit) = grpc_timeout::from_headers(request.headers()) else {
        return find_and_send(shared, request).await;
    };
    let deadline = Instant::now() + limit.min(WAIT_MAX);
    let timed_out = |_| {
        Err(Status::deadline_exceeded(
            "no response before the deadline of the request",
        ))
    };
    timeout_at(deadline, find_and_send(shared, request))
        .await
        .unwrap_or_else(timed_out)
}

async fn find_and_send(shared: &Shared, mut request: Request<Body>) -> Result<Response<Body>, Status> {
    let deadline = Instant::now() + shared.instance_wait.min(WAIT_MAX);
    let mut status = shared.cache.status();
    let mut backoff = RETRY_BACKOFF;
    let mut tried = TriedAddresses::default();
    let mut problem = None;
    loop {
        // Only later updates end the wait below.
        status.mark_unchanged();
        let Some((picked, address)) = choose(shared, request.extensions().get(), &tried) else {
            let delay = if tried.is_empty() {
                WAIT_MAX
            } else {
                shared.client.rpc.retry_delay(&mut backoff)
            };
            if Instant::now() >= deadline || shared.cache.failure().is_some() {
                return Err(unavailable(shared, problem));
            }
            tried = TriedAddresses::default();
            // A timeout and an update have the same effect: another round.
            let _updated = timeout_at(deadline.min(Instant::now() + delay), status.changed()).await;
            continue;
        };
        // The first attempt has no limit. After the wait for an instance is over, only open connections are tried.
        let max_wait = if tried.is_empty() {
            WAIT_MAX
        } else {
            deadline.saturating_duration_since(Instant::now())
        };
        match try_instance(shared, picked, &address, max_wait, request).await {
            Ok(response) => return response,
            Err(unsent) => {
                tried.note(address, unsent.was_connected);
                request = unsent.request;
                problem = Some(unsent.problem);
            }
        }
    }
}

/// Picks an instance. Usually the first pick works, and the other instances need not be checked.
fn choose(shared: &Shared, policy: Option<&Policy>, tried: &TriedAddresses) -> Option<(TrackedPick, MemberAddress)> {
    let policy = policy.unwrap_or(&shared.policy);
    let turn = shared.cache.next_turn();
    if tried.is_empty() {
        let picked = shared.cache.pick_tracked(policy, turn, |_| true)?;
        let address = connection_pool::instance_address(&picked.instance, &shared.filter);
        if let Some(address) = address.filter(|address| !shared.connections.is_cooling_down(address)) {
            return Some((picked, address));
        }
    }
    choose_another(shared, policy, turn, tried)
}

/// Picks an instance that was not tried yet. Prefers addresses that are not cooling down. A request that has already
/// waited for a connection prefers an open one, so that it does not wait for each instance in turn.
fn choose_another(
    shared: &Shared,
    policy: &Policy,
    turn: u64,
    tried: &TriedAddresses,
) -> Option<(TrackedPick, MemberAddress)> {
    let is_ready = |address: &MemberAddress| !tried.closed.contains(address) && shared.connections.is_ready(address);
    let is_untried = |address: &MemberAddress| !tried.contains(address);
    let is_preferred = |address: &MemberAddress| is_untried(address) && !shared.connections.is_cooling_down(address);
    let choose = |admits: &dyn Fn(&MemberAddress) -> bool| {
        let admitted = |instance: &_| {
            connection_pool::instance_address(instance, &shared.filter).is_some_and(|address| admits(&address))
        };
        let picked = shared.cache.pick_tracked(policy, turn, admitted)?;
        let address = connection_pool::instance_address(&picked.instance, &shared.filter)?;
        Some((picked, address))
    };
    let connected = if tried.is_empty() { None } else { choose(&is_ready) };
    connected
        .or_else(|| choose(&is_preferred))
        .or_else(|| choose(&is_untried))
}

/// Whether there is an instance with another address.
fn has_others(shared: &Shared, address: &MemberAddress) -> bool {
    let state = shared.cache.instances();
    let mut addresses = state
        .instances
        .iter()
        .filter_map(|instance| connection_pool::instance_address(instance, &shared.filter));
    addresses.any(|other| other != *address)
}

/// Sends the request to one instance. Returns it if nothing of it was sent. Waits at most `max_wait` for a connection.
#[expect(clippy::result_large_err, reason = "the response is as large")]
async fn try_instance(
    shared: &Shared,
    picked: TrackedPick,
    address: &MemberAddress,
    max_wait: Duration,
    request: Request<Body>,
) -> Result<Result<Response<Body>, Status>, UnsentRequest> {
    let pooled = shared.connections.get(address.clone());
    let max_wait = if has_others(shared, address) {
        max_wait.min(FAST_CONNECT_TIMEOUT)
    } else {
        max_wait
    };
    let connection = match pooled.connection(max_wait).await {
        Ok(connection) => connection,
        Err(problem) => {
            return Err(UnsentRequest {
                request,
                problem,
                was_connected: false,
            });
        }
    };
    // A propagation barrier waits for this request until it is sent or dropped.
    let pick = SharedPick::new(picked);
    let request =
        with_address(request, address, shared.connections.scheme()).map(|body| RequestBody::new(body, pick.clone()));
    let mut error = match pooled.send(connection, request).await {
        Ok(response) => return Ok(Ok(response)),
        Err(error) => error,
    };
    match error.take_message() {
        Some(unsent) => Err(UnsentRequest {
            request: unsent.map(RequestBody::into_inner),
            problem: format!("the connection to {address} is closed"),
            was_connected: true,
        }),
        None => Ok(Err(response_interrupted(address, error.error()))),
    }
}

/// Sets the authority and scheme for this address.
fn with_address(mut request: Request<Body>, address: &MemberAddress, scheme: uri::Scheme) -> Request<Body> {
    let mut parts = uri::Parts::default();
    parts.scheme = Some(scheme);
    parts.authority = address.to_string().parse().ok();
    parts.path_and_query = request.uri().path_and_query().cloned();
    if let Ok(uri) = Uri::from_parts(parts) {
        *request.uri_mut() = uri;
    }
    request.headers_mut().remove(header::HOST);
    request
}

fn unavailable(shared: &Shared, problem: Option<String>) -> Status {
    let failure = shared.cache.failure().map(|error| error.to_string());
    let problem = failure.or(problem);
    Status::unavailable(problem.unwrap_or_else(|| "no instance is available".to_owned()))
}

// === impl TriedAddresses ===

impl TriedAddresses {
    fn note(&mut self, address: MemberAddress, was_connected: bool) {
        let addresses = if was_connected {
            &mut self.closed
        } else {
            &mut self.unconnected
        };
        addresses.push(address);
    }

    fn contains(&self, address: &MemberAddress) -> bool {
        self.unconnected.contains(address) || self.closed.contains(address)
    }

    fn is_empty(&self) -> bool {
        self.unconnected.is_empty() && self.closed.is_empty()
    }
}
