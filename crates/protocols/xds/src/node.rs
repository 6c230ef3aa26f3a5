//! The node in the first request: the identity of a client, and its settings.

use bytes::Bytes;
use envoy_types::pb::{
    envoy::config::core::v3::Locality as WireLocality,
    google::protobuf::{Struct, Value, value::Kind},
};
use prost::Message;
use quorate_gateway::{Call, Error, Reason};
use quorate_model::{InvalidValue, Locality, Owner, ReadableServices, ServicePattern, SessionId};
use quorate_registry::{CallerKey, ProxyClient};

use crate::{
    localities::{Layout, Program},
    request::{Variant, malformed, short_text},
};

/// The key in `node.metadata` with the token of a client that cannot send the header `authorization`.
pub const TOKEN_KEY: &str = "quorate.token";

/// The key with a list of patterns such as `default/pay*`: the services that a wildcard stands for.
pub const SERVICES_KEY: &str = "quorate.services";

/// The key that is `true` if the client prefers the zone and the region in `node.locality`.
pub const PREFER_ZONE_KEY: &str = "quorate.prefer_zone";

/// The bytes of the metadata, which take some thirty times as much memory while they are decoded.
const METADATA_LEN_MAX: usize = 32 << 10;

/// The patterns of a wildcard, as many as the rules of a role. Each new service is compared with them.
const PATTERNS_MAX: usize = quorate_model::limits::RULES_PER_ROLE_MAX;

/// A client. It does not implement `Debug`, because of its token.
pub(crate) struct Node {
    id: String,
    cluster: String,
    user_agent: String,
    pub(crate) token: Option<String>,
    /// Whether that token is the one in use.
    pub(crate) uses_token: bool,
    pub(crate) wildcard: ReadableServices,
    pub(crate) layout: Layout,
}

#[derive(Message)]
struct WireNode {
    #[prost(bytes = "bytes", tag = "1")]
    id: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    cluster: Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    metadata: Bytes,
    #[prost(message, optional, tag = "4")]
    locality: Option<WireLocality>,
    #[prost(bytes = "bytes", tag = "6")]
    user_agent_name: Bytes,
}

impl Node {
    pub(crate) fn decode(message: Bytes) -> Result<Self, Error> {
        let message = WireNode::decode(message).map_err(|error| malformed(&error))?;
        if message.metadata.len() > METADATA_LEN_MAX {
            let message = format!("node.metadata is longer than {METADATA_LEN_MAX} bytes: remove entries");
            return Err(Error::new(Reason::RequestTooLarge, message));
        }
        let mut node = Self {
            id: short_text(&message.id),
            cluster: short_text(&message.cluster),
            user_agent: short_text(&message.user_agent_name),
            token: None,
            uses_token: false,
            wildcard: ReadableServices::All,
            layout: Layout {
                program: Program::of_user_agent(&message.user_agent_name),
                preferred: None,
            },
        };
        let metadata = Struct::decode(message.metadata).map_err(|error| malformed(&error))?;
        for (key, value) in metadata
            .fields
            .into_iter()
            .filter(|(key, _)| key.starts_with("quorate."))
        {
            node.set(&key, value, message.locality.as_ref()).map_err(|problem| {
                let key = short_text(key.as_bytes());
                Error::new(
                    Reason::InvalidArgument,
                    format!("{key} in node.metadata is invalid: {problem}"),
                )
            })?;
        }
        Ok(node)
    }

    fn set(&mut self, key: &str, value: Value, locality: Option<&WireLocality>) -> Result<(), String> {
        match (key, value.kind) {
            (TOKEN_KEY, Some(Kind::StringValue(token))) => self.token = Some(token.trim().to_owned()),
            (SERVICES_KEY, Some(Kind::ListValue(list))) if list.values.len() <= PATTERNS_MAX => {
                let patterns: Result<Vec<_>, _> = list.values.into_iter().map(pattern).collect();
                self.wildcard = ReadableServices::matching(patterns?);
            }
            (PREFER_ZONE_KEY, Some(Kind::BoolValue(prefers))) => {
                self.layout.preferred = prefers.then(|| preferred(locality)).transpose()?;
            }
            _ => {
                return Err(format!(
                    "there are {TOKEN_KEY} (a text), {SERVICES_KEY} (a list of at most {PATTERNS_MAX} patterns) and \
                     {PREFER_ZONE_KEY} (true or false)"
                ));
            }
        }
        Ok(())
    }

    pub(crate) fn is_go(&self) -> bool {
        self.user_agent.starts_with("gRPC Go")
    }

    /// The cluster of the node, or else its id: as much as fits.
    pub(crate) fn client_id(&self) -> Option<Owner> {
        let name = if self.cluster.is_empty() {
            &self.id
        } else {
            &self.cluster
        };
        (0..=name.len()).rev().find_map(|len| name.get(..len)?.parse().ok())
    }

    /// The client as operators and barriers see it.
    pub(crate) fn client(&self, call: &Call, variant: Variant, session: Option<SessionId>) -> ProxyClient {
        ProxyClient {
            session,
            node_id: self.id.clone(),
            node_cluster: self.cluster.clone(),
            user_agent: self.user_agent.clone(),
            address: call.address().map_or_default(|address| address.to_string()),
            token: if let CallerKey::Token(id) = call.caller() {
                Some(id)
            } else {
                None
            },
            is_delta: variant == Variant::Delta,
            wildcard: self.wildcard.clone(),
        }
    }
}

fn pattern(value: Value) -> Result<ServicePattern, String> {
    let Some(Kind::StringValue(text)) = value.kind else {
        return Err("each pattern is a text such as \"default/pay*\"".to_owned());
    };
    text.parse().map_err(|error| problem(&error))
}

fn preferred(locality: Option<&WireLocality>) -> Result<Locality, String> {
    let locality = locality.filter(|locality| !locality.zone.is_empty() || !locality.region.is_empty());
    let WireLocality { region, zone, .. } = locality.ok_or("set the zone or the region in node.locality")?;
    Ok(Locality {
        region: ((!region.is_empty()).then(|| region.parse()).transpose()).map_err(|error| problem(&error))?,
        zone: ((!zone.is_empty()).then(|| zone.parse()).transpose()).map_err(|error| problem(&error))?,
    })
}

/// The error is sent in a header, and may quote a long value.
fn problem(error: &InvalidValue) -> String {
    short_text(error.to_string().as_bytes())
}
