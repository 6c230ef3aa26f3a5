//! The DNS queries that members forward while they are behind. The DNS messages are opaque to this crate.

use std::net::SocketAddr;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use quorate_model::{MemberId, Revision, TokenId};
use quorate_proto::peer as pb;
use quorate_state::Sender;
use tokio::sync::{mpsc, oneshot};
use tonic::{
    Request, Response, Status,
    service::{Routes, interceptor::InterceptedService},
};

use super::{channel, forward::ChannelPurpose, identity::CheckIdentity, wire::Malformed};
use crate::handle::Consensus;

/// The queries that wait for the DNS front end: those of several members at their limit.
const QUEUE_LEN: usize = 1_024;

/// A request has one name, a datacenter and a few numbers.
const REQUEST_LEN_MAX: usize = 2_048;

/// A forwarded query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DnsQuery {
    /// The DNS message.
    pub message: Bytes,
    /// Whether the client uses TCP.
    pub is_tcp: bool,
    /// The address of the client.
    pub client: SocketAddr,
    /// The caller that the forwarding member has authenticated.
    pub sender: Option<Sender>,
    /// The TTL of records at the forwarding member, in seconds.
    pub ttl: u32,
    /// The same for negative responses.
    pub negative_ttl: u32,
    /// The datacenter of the forwarding member.
    pub datacenter: String,
    /// The responses that the forwarding member has already.
    pub known_fingerprints: Vec<u64>,
    /// Whether the response may be longer than one packet.
    pub accepts_long: bool,
}

/// The response to a forwarded query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DnsResponse {
    /// The DNS message; empty if it is known or too long.
    pub message: Bytes,
    /// The message contains all changes up to this revision.
    pub revision: Revision,
    /// Equal for responses with the same answers.
    pub fingerprint: u64,
}

/// Selects the names that may be newer than a revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DnsNameRange {
    /// The revision.
    pub after: Revision,
    /// The beginning of a page in the order of the hashes; none for the first names of each team.
    pub first_hash: Option<u32>,
}

/// The names that may be newer than a revision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DnsNames {
    /// The hashes of the names.
    pub hashes: Vec<u32>,
    /// Whether there may be further names.
    pub has_more: bool,
    /// The revision of the member that has listed the names.
    pub revision: Revision,
}

/// A request of another member, with the channel for its response.
#[derive(Debug)]
pub enum DnsRequest {
    /// A forwarded query.
    Answer(DnsQuery, oneshot::Sender<DnsResponse>),
    /// Asks for the names after a revision that a caller may read.
    ListNames(DnsNameRange, Option<Sender>, oneshot::Sender<DnsNames>),
}

/// The requests of other members.
pub type DnsQueries = mpsc::Receiver<DnsRequest>;

impl Consensus {
    /// Asks `member` to answer a query. The caller limits the time.
    #[boxed]
    pub async fn forward_dns_query(&self, member: MemberId, query: DnsQuery) -> Result<DnsResponse, String> {
        let target = self.member(member).ok_or("it is no longer a member")?;
        let purpose = if query.accepts_long {
            ChannelPurpose::LongDns
        } else {
            ChannelPurpose::Dns
        };
        let connection = (self.peer_channels()).identified(member.get(), purpose, &target.info);
        let mut client = pb::dns_client::DnsClient::new(connection);
        let response = client.answer(query_to_wire(query)).await;
        let response = response.map_err(|status| channel::describe(&status))?.into_inner();
        Ok(DnsResponse {
            // A copy, so that a cached response does not keep the buffer of the connection.
            message: Bytes::copy_from_slice(&response.message),
            revision: Revision::new(response.revision),
            fingerprint: response.fingerprint,
        })
    }

    /// Asks `member` for the names after a revision. The caller limits the time.
    #[boxed]
    pub async fn list_dns_names(
        &self,
        member: MemberId,
        range: DnsNameRange,
        sender: Option<Sender>,
    ) -> Result<DnsNames, String> {
        let target = self.member(member).ok_or("it is no longer a member")?;
        let connection = (self.peer_channels()).identified(member.get(), ChannelPurpose::LongDns, &target.info);
        let request = pb::ListDnsNamesRequest {
            after_revision: range.after.get(),
            first_hash: range.first_hash,
            token_id: token_id(sender),
            is_administrator: sender == Some(Sender::Administrator),
        };
        let response = pb::dns_client::DnsClient::new(connection).list_names(request).await;
        let response = response.map_err(|status| channel::describe(&status))?.into_inner();
        Ok(DnsNames {
            hashes: response.hashes,
            has_more: response.has_more,
            revision: Revision::new(response.revision),
        })
    }
}

/// Adds the gRPC service `Dns` to the services for peers.
pub fn with_dns_service(routes: Routes, consensus: &Consensus) -> (Routes, DnsQueries) {
    let check = CheckIdentity::new(consensus.identity(), consensus.sender_addresses().clone());
    let (sender, queries) = mpsc::channel(QUEUE_LEN);
    let dns = pb::dns_server::DnsServer::new(DnsService(sender)).max_decoding_message_size(REQUEST_LEN_MAX);
    (routes.add_service(InterceptedService::new(dns, check)), queries)
}

struct DnsService(mpsc::Sender<DnsRequest>);

impl DnsService {
    async fn ask_front_end<T>(&self, request: impl FnOnce(oneshot::Sender<T>) -> DnsRequest) -> Result<T, Status> {
        let busy = || Status::unavailable("the member is busy or stopping");
        let (reply, response) = oneshot::channel();
        self.0.try_send(request(reply)).map_err(|_| busy())?;
        response.await.map_err(|_| busy())
    }
}

#[tonic::async_trait]
impl pb::dns_server::Dns for DnsService {
    async fn answer(&self, request: Request<pb::AnswerDnsRequest>) -> Result<Response<pb::AnswerDnsResponse>, Status> {
        let query = query_from_wire(request.into_inner())?;
        let response = self.ask_front_end(|reply| DnsRequest::Answer(query, reply)).await?;
        Ok(Response::new(pb::AnswerDnsResponse {
            message: response.message,
            revision: response.revision.get(),
            fingerprint: response.fingerprint,
        }))
    }

    async fn list_names(
        &self,
        request: Request<pb::ListDnsNamesRequest>,
    ) -> Result<Response<pb::ListDnsNamesResponse>, Status> {
        let request = request.into_inner();
        let sender = sender_from_wire(request.token_id, request.is_administrator)?;
        let range = DnsNameRange {
            after: Revision::new(request.after_revision),
            first_hash: request.first_hash,
        };
        let names = self
            .ask_front_end(|reply| DnsRequest::ListNames(range, sender, reply))
            .await?;
        Ok(Response::new(pb::ListDnsNamesResponse {
            hashes: names.hashes,
            has_more: names.has_more,
            revision: names.revision.get(),
        }))
    }
}

fn token_id(sender: Option<Sender>) -> Option<u64> {
    match sender? {
        Sender::Token(id) => Some(id.get()),
        Sender::Administrator => None,
    }
}

fn sender_from_wire(token_id: Option<u64>, is_administrator: bool) -> Result<Option<Sender>, Malformed> {
    let token = token_id.map(TokenId::try_from).transpose();
    let token = token.map_err(|_| Malformed::new("the id of the token is invalid"))?;
    Ok(token
        .map(Sender::Token)
        .or(is_administrator.then_some(Sender::Administrator)))
}

fn query_to_wire(query: DnsQuery) -> pb::AnswerDnsRequest {
    pb::AnswerDnsRequest {
        message: query.message,
        is_tcp: query.is_tcp,
        client: query.client.to_string(),
        token_id: token_id(query.sender),
        is_administrator: query.sender == Some(Sender::Administrator),
        ttl: query.ttl,
        negative_ttl: query.negative_ttl,
        datacenter: query.datacenter,
        known_fingerprints: query.known_fingerprints,
        accepts_long: query.accepts_long,
    }
}

fn query_from_wire(request: pb::AnswerDnsRequest) -> Result<DnsQuery, Malformed> {
    Ok(DnsQuery {
        message: request.message,
        is_tcp: request.is_tcp,
        client: (request.client.parse()).map_err(|_| Malformed::new("the address of the client is invalid"))?,
        sender: sender_from_wire(request.token_id, request.is_administrator)?,
        ttl: request.ttl,
        negative_ttl: request.negative_ttl,
        datacenter: request.datacenter,
        known_fingerprints: request.known_fingerprints,
        accepts_long: request.accepts_long,
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use prost::Message as _;
    use quorate_fuzz::Fuzz;

    use super::*;

    #[test]
    fn query_from_wire_rejects_damaged_messages() {
        let requests = any::<(Vec<u8>, bool, Option<u32>, u32, u32)>();
        let requests = requests.prop_map(|(message, flag, token_id, ttl, negative_ttl)| {
            pb::AnswerDnsRequest {
                message: message.into(),
                is_tcp: flag,
                client: "[::1]:53".to_owned(),
                token_id: token_id.map(|id| u64::from(id) + 1),
                is_administrator: flag && token_id.is_none(),
                ttl,
                negative_ttl,
                datacenter: "dc1".to_owned(),
                known_fingerprints: vec![ttl.into()],
                accepts_long: !flag,
            }
            .encode_to_vec()
        });
        let decode = |bytes: &[u8]| query_from_wire(pb::AnswerDnsRequest::decode(bytes).ok()?).ok();
        Fuzz::new("dns_query_from_wire", requests).round_trips(decode, |query| query_to_wire(query).encode_to_vec());
    }
}
