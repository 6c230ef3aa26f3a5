//! Requests between members about the propagation of a write.

use std::{fmt, sync::Arc, time::Duration};

use async_recursion::async_recursion as boxed;
use futures::future::BoxFuture;
use quorate_consensus::peer_network::{ChannelPurpose, MESSAGE_LEN_MAX, Malformed, describe};
use quorate_model::{
    Epoch, MemberId, NamespaceName, Owner, Revision, ServiceKey, SessionId, WatchScope,
    keys::{KeyRange, KeyScope},
};
use quorate_proto::peer as pb;
use quorate_watch::{LaggingSession, WrittenScope};
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use crate::PeerClient;

/// Maximum number of sessions in a query: as many as a member has watch streams.
const QUERIED_SESSIONS_MAX: usize = 10_000;

/// Maximum number of waiting sessions in a response: those of a member with all its streams, and as many recently
/// disconnected ones. With the longest values they fit one message; a member with more reports the first ones.
const WAITING_SESSIONS_MAX: usize = 20_000;

/// Maximum length of a client address, in bytes: an IPv6 address with port and zone.
const ADDRESS_LEN_MAX: usize = 64;

/// A query whether a write has propagated at a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PropagationQuery {
    /// The epoch of the revision.
    pub epoch: Epoch,
    /// The revision that the sessions have to acknowledge.
    pub revision: Revision,
    /// The scope of the write.
    pub scope: WrittenScope,
    /// Sessions that have not acknowledged the revision at other members. They may have resumed at this one.
    pub waiting_elsewhere: Vec<SessionId>,
}

/// The propagation of a write at one member.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PropagationStatus {
    /// Whether the member has applied the write. If not, the other fields are empty.
    pub applied: bool,
    /// The sessions that have not acknowledged the revision.
    pub waiting: Vec<LaggingSession>,
    /// The number of sessions that have acknowledged it.
    pub acknowledged: usize,
    /// Sessions of the query that have resumed at this member and acknowledged the revision.
    pub resumed: Vec<SessionId>,
    /// Why clients that are not listed may still use the old state.
    pub delay: Option<String>,
    /// The time since the member restarted, and so forgot its clients. Absent in its first process.
    pub restarted_ago: Option<Duration>,
}

/// Tracks the propagation of writes at this member. Implemented by the application.
pub trait PropagationHandler: Send + Sync + 'static {
    /// Waits until a write has propagated at this member, for at most `time_left`, and returns its status.
    fn await_propagation(&self, query: PropagationQuery, time_left: Duration) -> BoxFuture<'static, PropagationStatus>;
}

// === impl PeerClient ===

impl PeerClient {
    /// Asks `member` to wait for at most `wait_time` until a write has propagated there, and returns the status. The
    /// error is the reason why the status is unknown. `time_left` limits the whole call.
    #[boxed]
    pub async fn await_propagation(
        self,
        member: MemberId,
        query: &PropagationQuery,
        wait_time: Duration,
        time_left: Duration,
    ) -> Result<PropagationStatus, String> {
        let channel = self.channel(member, ChannelPurpose::Requests)?;
        let mut client = pb::propagation_client::PropagationClient::new(channel)
            .max_decoding_message_size(MESSAGE_LEN_MAX)
            .max_encoding_message_size(MESSAGE_LEN_MAX);
        let result = timeout(time_left, client.r#await(query_to_wire(query, wait_time))).await;
        let response = result
            .map_err(|_| "no response in time".to_owned())?
            .map_err(|status| describe(&status))?;
        status_from_wire(response.into_inner()).map_err(|problem| problem.to_string())
    }
}

// === The gRPC service ===

/// The gRPC service `Propagation`.
pub(crate) struct PropagationService(pub(crate) Arc<dyn PropagationHandler>);

#[tonic::async_trait]
impl pb::propagation_server::Propagation for PropagationService {
    async fn r#await(&self, request: Request<pb::AwaitRequest>) -> Result<Response<pb::AwaitResponse>, Status> {
        let request = request.into_inner();
        let time_left = Duration::from_millis(request.timeout_ms.into());
        let status = self.0.await_propagation(query_from_wire(request)?, time_left);
        Ok(Response::new(status_to_wire(status.await)))
    }
}

// === Messages ===

fn malformed(problem: impl fmt::Display) -> Malformed {
    Malformed::new(&problem.to_string())
}

fn query_to_wire(query: &PropagationQuery, wait_time: Duration) -> pb::AwaitRequest {
    let (namespace, service, keys) = match &query.scope {
        WrittenScope::Services(WatchScope::Service(key)) | WrittenScope::Copies(key) => {
            (key.namespace.to_string(), key.service.to_string(), None)
        }
        WrittenScope::Services(scope) => (scope.namespace().to_string(), String::new(), None),
        WrittenScope::Keys(scopes) => {
            let namespace = scopes.first().map_or_default(|scope| scope.namespace.clone());
            let texts = |is_prefix| {
                let ranges = scopes.iter().filter(|scope| scope.range.is_prefix() == is_prefix);
                ranges.map(|scope| scope.range.as_str().to_owned()).collect()
            };
            let names = texts(false);
            let prefixes = texts(true);
            (
                namespace.into(),
                String::new(),
                Some(pb::await_request::Keys { names, prefixes }),
            )
        }
    };
    let elsewhere = query.waiting_elsewhere.iter().take(QUERIED_SESSIONS_MAX);
    pb::AwaitRequest {
        epoch: query.epoch.get(),
        revision: query.revision.get(),
        namespace,
        service,
        keys,
        only_copies: matches!(query.scope, WrittenScope::Copies(_)),
        timeout_ms: u32::try_from(wait_time.as_millis()).unwrap_or(u32::MAX),
        waiting_sessions: elsewhere.map(|session| session.get()).collect(),
    }
}

fn query_from_wire(message: pb::AwaitRequest) -> Result<PropagationQuery, Malformed> {
    let namespace: NamespaceName = message.namespace.try_into().map_err(malformed)?;
    let scope = if let Some(keys) = message.keys {
        if keys.names.len() + keys.prefixes.len() > WrittenScope::KEY_SCOPES_MAX {
            return Err(malformed("more keys than fit one query"));
        }
        let names = keys.names.into_iter().map(|name| name.try_into().map(KeyRange::Key));
        let prefixes = keys.prefixes.into_iter().map(|it| it.try_into().map(KeyRange::Prefix));
        let scopes = names.chain(prefixes);
        let scopes = scopes.map(|range| range.map(|range| KeyScope::new(namespace.clone(), range)));
        WrittenScope::Keys(scopes.collect::<Result<_, _>>().map_err(malformed)?)
    } else if message.service.is_empty() {
        WatchScope::Namespace(namespace).into()
    } else {
        let service = message.service.try_into().map_err(malformed)?;
        let key = ServiceKey { namespace, service };
        if message.only_copies {
            WrittenScope::Copies(key)
        } else {
            WatchScope::Service(key).into()
        }
    };
    Ok(PropagationQuery {
        epoch: Epoch::new(message.epoch),
        revision: Revision::new(message.revision),
        scope,
        waiting_elsewhere: sessions(&message.waiting_sessions)?,
    })
}

fn status_to_wire(status: PropagationStatus) -> pb::AwaitResponse {
    let waiting = status
        .waiting
        .into_iter()
        .take(WAITING_SESSIONS_MAX)
        .map(waiting_to_wire);
    pb::AwaitResponse {
        applied: status.applied,
        waiting: waiting.collect(),
        acknowledged: u32::try_from(status.acknowledged).unwrap_or(u32::MAX),
        gone_on: status
            .resumed
            .iter()
            .take(QUERIED_SESSIONS_MAX)
            .map(|session| session.get())
            .collect(),
        unsure: status.delay.is_some(),
        unsure_reason: status.delay.unwrap_or_default(),
        restarted_ms_ago: status.restarted_ago.map(to_ms),
    }
}

fn status_from_wire(message: pb::AwaitResponse) -> Result<PropagationStatus, Malformed> {
    if message.waiting.len() > WAITING_SESSIONS_MAX {
        return Err(malformed("more sessions than fit one response"));
    }
    let waiting = message.waiting.into_iter().map(waiting_from_wire);
    Ok(PropagationStatus {
        applied: message.applied,
        waiting: waiting.collect::<Result<_, _>>()?,
        acknowledged: usize::try_from(message.acknowledged).unwrap_or(usize::MAX),
        resumed: sessions(&message.gone_on)?,
        delay: message.unsure.then_some(message.unsure_reason),
        restarted_ago: message.restarted_ms_ago.map(Duration::from_millis),
    })
}

fn waiting_to_wire(waiting: LaggingSession) -> pb::await_response::Waiting {
    let mut address = waiting.address;
    while address.len() > ADDRESS_LEN_MAX {
        address.pop();
    }
    pb::await_response::Waiting {
        client_id: waiting.client.map_or_default(String::from),
        session_id: waiting.session.map_or(0, SessionId::get),
        address,
        acknowledged_revision: waiting.acknowledged.get(),
        connected: waiting.remaining.is_none(),
        remaining_ms: waiting.remaining.map_or(0, to_ms),
        rejection: waiting.rejection,
    }
}

fn waiting_from_wire(message: pb::await_response::Waiting) -> Result<LaggingSession, Malformed> {
    if message.address.len() > ADDRESS_LEN_MAX {
        return Err(malformed("the address of a client is too long"));
    }
    let client = Some(message.client_id).filter(|client| !client.is_empty());
    Ok(LaggingSession {
        client: client.map(Owner::try_from).transpose().map_err(malformed)?,
        session: SessionId::try_from(message.session_id).ok(),
        address: message.address,
        acknowledged: Revision::new(message.acknowledged_revision),
        remaining: (!message.connected).then(|| Duration::from_millis(message.remaining_ms)),
        rejection: message.rejection,
    })
}

fn to_ms(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

fn sessions(ids: &[u64]) -> Result<Vec<SessionId>, Malformed> {
    if ids.len() > QUERIED_SESSIONS_MAX {
        return Err(malformed("more sessions than fit one query"));
    }
    let sessions = ids.iter().map(|id| SessionId::try_from(*id).map_err(malformed));
    sessions.collect()
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, option, prelude::*};
    use prost::Message as _;
    use quorate_fuzz::Fuzz;

    use super::*;

    fn session() -> impl Strategy<Value = SessionId> {
        (1..=u64::MAX).prop_map(|id| id.try_into().unwrap())
    }

    fn waiting() -> impl Strategy<Value = LaggingSession> {
        let names = (option::of("[a-z0-9-]{1,64}"), option::of(session()), "[0-9a-f:.]{0,64}");
        (names, any::<(u64, bool)>()).prop_map(|((client, session, address), (acknowledged, connected))| {
            LaggingSession {
                client: client.map(|client| client.parse().unwrap()),
                session,
                address,
                acknowledged: Revision::new(acknowledged),
                remaining: (!connected).then_some(Duration::from_millis(acknowledged)),
                rejection: connected.then(|| "invalid weight".to_owned()),
            }
        })
    }

    #[test]
    fn query_from_wire_rejects_damaged_messages() {
        let names = ("[a-z]{1,9}", option::of("[a-z]{1,9}"));
        let query = (any::<(u64, u64)>(), names, vec(session(), 0..9), any::<u32>());
        let query = query.prop_map(|((epoch, revision), (namespace, service), waiting_elsewhere, ms)| {
            let namespace: NamespaceName = namespace.parse().unwrap();
            let scope = match service {
                None => WatchScope::Namespace(namespace),
                Some(service) => WatchScope::Service(ServiceKey {
                    namespace,
                    service: service.parse().unwrap(),
                }),
            };
            let query = PropagationQuery {
                epoch: Epoch::new(epoch),
                revision: Revision::new(revision),
                scope: scope.into(),
                waiting_elsewhere,
            };
            (query, Duration::from_millis(ms.into()))
        });
        let encode =
            |(query, wait_time): (PropagationQuery, Duration)| query_to_wire(&query, wait_time).encode_to_vec();
        let decode = |bytes: &[u8]| {
            let message = pb::AwaitRequest::decode(bytes).ok()?;
            let wait_time = Duration::from_millis(message.timeout_ms.into());
            Some((query_from_wire(message).ok()?, wait_time))
        };
        Fuzz::new("query_from_wire", query.prop_map(encode)).round_trips(decode, encode);
    }

    #[test]
    fn status_from_wire_rejects_damaged_messages() {
        let sessions = (vec(waiting(), 0..9), vec(session(), 0..9));
        let status = (any::<(bool, u32, bool)>(), sessions);
        let status =
            status.prop_map(
                |((applied, acknowledged, is_incomplete), (waiting, resumed))| PropagationStatus {
                    applied,
                    waiting,
                    acknowledged: acknowledged as usize,
                    resumed,
                    delay: is_incomplete.then(|| "caches".to_owned()),
                    restarted_ago: applied.then_some(Duration::from_secs(3)),
                },
            );
        let encode = |status: PropagationStatus| status_to_wire(status).encode_to_vec();
        Fuzz::new("status_from_wire", status.prop_map(encode)).round_trips(
            |bytes| status_from_wire(pb::AwaitResponse::decode(bytes).ok()?).ok(),
            encode,
        );
    }

    #[test]
    fn sender_truncates_long_lists_and_receiver_rejects_them() {
        let longest = LaggingSession {
            client: Some("c".repeat(64).parse().unwrap()),
            session: Some(u64::MAX.try_into().unwrap()),
            address: "ü".repeat(ADDRESS_LEN_MAX),
            acknowledged: Revision::new(u64::MAX),
            remaining: Some(Duration::from_secs(360)),
            rejection: None,
        };
        let status = PropagationStatus {
            applied: true,
            waiting: vec![longest; WAITING_SESSIONS_MAX + 1],
            ..PropagationStatus::default()
        };
        let mut message = status_to_wire(status);
        assert!(message.encoded_len() < MESSAGE_LEN_MAX);
        assert_eq!(
            status_from_wire(message.clone()).unwrap().waiting.len(),
            WAITING_SESSIONS_MAX
        );
        message.waiting.push(message.waiting[0].clone());
        assert!(status_from_wire(message).is_err());
        assert!(sessions(&vec![1; QUERIED_SESSIONS_MAX + 1]).is_err());
        assert!(sessions(&[0]).is_err(), "the session id 0 was accepted");
    }
}
