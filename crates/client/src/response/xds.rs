//! Responses about xDS clients.

use std::time::Duration;

use quorate_model::{Revision, TokenId};
use quorate_proto::{cluster as pb, convert::InvalidField};

use super::{
    ClusterResponse, ResponsePage,
    access::{present, token_id},
    parse::parse_list,
};

/// An open xDS stream. Envoy has one, and a gRPC client one for each target.
///
/// The client chooses its texts, so they may contain control characters.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct XdsClient {
    /// `node.id` in the bootstrap file of the client.
    pub node_id: String,
    /// `node.cluster` in the same file.
    pub node_cluster: String,
    /// The name of the program, such as `envoy`.
    pub user_agent: String,
    /// The network address of the client.
    pub address: String,
    /// Whether it uses the delta variant of the protocol.
    pub delta: bool,
    /// Its token; absent if it has none of the cluster.
    pub token: Option<TokenId>,
    /// The time since the stream was opened.
    pub connected: Duration,
    /// Whether it has subscribed to the clusters of all its services.
    pub wildcard: bool,
    /// The first 50 services whose endpoints it receives, as `NAMESPACE/SERVICE` in lower case.
    pub services: Vec<String>,
    /// The number of all such services.
    pub service_count: u32,
    /// The first 50 services that it has requested and may not read.
    pub forbidden_services: Vec<String>,
    /// The number of all such services.
    pub forbidden_count: u32,
    /// It has acknowledged all changes of its endpoints up to this revision; absent until its first acknowledgement.
    pub confirmed_revision: Option<Revision>,
    /// Whether it lacks a resource because it has rejected the response.
    pub rejecting: bool,
    /// Its last rejection of a response.
    pub last_rejection: Option<XdsRejection>,
    /// The last part of its requests that is not served, such as an invalid name.
    pub problem: Option<String>,
}

/// The rejection of a response by an xDS client (NACK).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct XdsRejection {
    /// The error message of the client.
    pub message: String,
    /// The time since the rejection.
    pub age: Duration,
}

impl TryFrom<pb::ListXdsClientsResponse> for ClusterResponse<ResponsePage<Vec<XdsClient>>> {
    type Error = InvalidField;

    fn try_from(message: pb::ListXdsClientsResponse) -> Result<Self, InvalidField> {
        let items = parse_list("clients", message.clients)?;
        let next_page_token = message.next_page_token;
        Self::new(message.header, ResponsePage { items, next_page_token })
    }
}

impl TryFrom<pb::XdsClientStatus> for XdsClient {
    type Error = InvalidField;

    fn try_from(message: pb::XdsClientStatus) -> Result<Self, InvalidField> {
        Ok(Self {
            node_id: message.node_id,
            node_cluster: message.node_cluster,
            user_agent: message.user_agent,
            address: message.address,
            delta: message.delta,
            token: token_id(&message.token_id)?,
            connected: Duration::from_millis(message.connected_ms),
            wildcard: message.wildcard,
            services: message.services,
            service_count: message.service_count,
            forbidden_services: message.forbidden_services,
            forbidden_count: message.forbidden_count,
            confirmed_revision: (message.confirmed_revision > 0).then(|| Revision::new(message.confirmed_revision)),
            rejecting: message.rejecting,
            last_rejection: message.last_rejection_ms.map(|ms| XdsRejection {
                message: message.last_rejection,
                age: Duration::from_millis(ms),
            }),
            problem: present(message.problem),
        })
    }
}
