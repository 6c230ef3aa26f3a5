//! The DNS queries that members forward while they are behind. The DNS messages are opaque to this crate.

use std::net::SocketAddr;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use quorate_consensus::peer_network::{ChannelPurpose, Malformed, describe};
use quorate_model::{MemberId, TokenId};
use quorate_proto::peer as pb;
use quorate_state::Sender;
use tokio::sync::{mpsc, oneshot};
use tonic::{Request, Response, Status};

use crate::PeerClient;

/// The queries that wait for the DNS front end: those of several members at their limit.
const QUEUE_LEN: usize = 1_024;

/// A request has a query of at most 4 KiB, a datacenter and a few numbers.
pub(crate) const REQUEST_LEN_MAX: usize = 8 << 10;

/// Clients determine the number of queries.
const CONNECTION: ChannelPurpose = ChannelPurpose::Service("dns");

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
}

/// The queries of other members, each with the channel for its response.
pub type DnsQueries = mpsc::Receiver<(DnsQuery, oneshot::Sender<Vec<u8>>)>;

impl PeerClient {
    /// Asks `member` to answer a query. The caller limits the time.
    #[boxed]
    pub async fn forward_dns_query(self, member: MemberId, query: DnsQuery) -> Result<Vec<u8>, String> {
        let mut client = pb::dns_client::DnsClient::new(self.channel(member, CONNECTION)?);
        let response = client.forward(query_to_wire(query)).await;
        let response = response.map_err(|status| describe(&status))?;
        Ok(response.into_inner().message.into())
    }
}

pub(crate) struct DnsService(mpsc::Sender<(DnsQuery, oneshot::Sender<Vec<u8>>)>);

impl DnsService {
    pub(crate) fn new() -> (Self, DnsQueries) {
        let (sender, queries) = mpsc::channel(QUEUE_LEN);
        (Self(sender), queries)
    }
}

#[tonic::async_trait]
impl pb::dns_server::Dns for DnsService {
    async fn forward(
        &self,
        request: Request<pb::ForwardDnsRequest>,
    ) -> Result<Response<pb::ForwardDnsResponse>, Status> {
        let query = query_from_wire(request.into_inner())?;
        let unable = || Status::unavailable("the member is behind, busy or stopping");
        let (reply, response) = oneshot::channel();
        self.0.try_send((query, reply)).map_err(|_| unable())?;
        let message = response.await.map_err(|_| unable())?.into();
        Ok(Response::new(pb::ForwardDnsResponse { message }))
    }
}

fn query_to_wire(query: DnsQuery) -> pb::ForwardDnsRequest {
    let token_id = match query.sender {
        Some(Sender::Token(id)) => Some(id.get()),
        Some(Sender::Administrator | Sender::Jwt(_)) | None => None,
    };
    pb::ForwardDnsRequest {
        message: query.message,
        is_tcp: query.is_tcp,
        client: query.client.to_string(),
        token_id,
        is_administrator: query.sender == Some(Sender::Administrator),
        ttl: query.ttl,
        negative_ttl: query.negative_ttl,
        datacenter: query.datacenter,
    }
}

fn query_from_wire(request: pb::ForwardDnsRequest) -> Result<DnsQuery, Malformed> {
    let client = request.client.parse();
    let token = request.token_id.map(TokenId::try_from).transpose();
    let token = token.map_err(|_| Malformed::new("the id of the token is invalid"))?;
    let administrator = request.is_administrator.then_some(Sender::Administrator);
    Ok(DnsQuery {
        message: request.message,
        is_tcp: request.is_tcp,
        client: client.map_err(|_| Malformed::new("the address of the client is invalid"))?,
        sender: token.map(Sender::Token).or(administrator),
        ttl: request.ttl,
        negative_ttl: request.negative_ttl,
        datacenter: request.datacenter,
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
            pb::ForwardDnsRequest {
                message: message.into(),
                is_tcp: flag,
                client: "[::1]:53".to_owned(),
                token_id: token_id.map(|id| u64::from(id) + 1),
                is_administrator: flag && token_id.is_none(),
                ttl,
                negative_ttl,
                datacenter: "dc1".to_owned(),
            }
            .encode_to_vec()
        });
        let decode = |bytes: &[u8]| query_from_wire(pb::ForwardDnsRequest::decode(bytes).ok()?).ok();
        Fuzz::new("dns_query_from_wire", requests).round_trips(decode, |query| query_to_wire(query).encode_to_vec());
    }
}
