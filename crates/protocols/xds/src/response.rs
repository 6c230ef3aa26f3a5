//! The responses of both variants of the protocol, and their versions.

use std::collections::BTreeMap;

use bytes::Bytes;
use envoy_types::pb::{
    envoy::service::discovery::v3::{DeltaDiscoveryResponse, DiscoveryResponse, Resource},
    google::protobuf::Any,
};
use quorate_model::{Epoch, Revision, SessionId};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{message, request::Variant, resources::Kind, transport};

/// The length after which a response takes no further resource, if it may be partial. gRPC clients accept 4 MiB.
const FULL_LEN: usize = 1 << 20;

/// A state of the cluster. The versions of the protocol are `EPOCH-REVISION-HASH-SESSION`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Version {
    pub(crate) epoch: Epoch,
    pub(crate) revision: Revision,
    /// Identifies the client in its next stream. The versions of 0.3.0 have no session.
    pub(crate) session: Option<SessionId>,
}

/// A response that is being built.
#[derive(Debug)]
pub(crate) struct Response {
    kind: Kind,
    /// The newest state in the resources.
    version: Version,
    /// By name, each with the hash of its content.
    resources: BTreeMap<String, (u64, Vec<u8>)>,
    pub(crate) len: usize,
    /// Whether the member has no memory or no time for a longer response.
    pub(crate) is_closed: bool,
    pub(crate) removed: Vec<String>,
    /// Follows the version in state of the world, which gRPC uses.
    pub(crate) version_suffix: String,
}

// === impl Version ===

impl Version {
    /// None for the version of another control plane.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (epoch, rest) = text.split_once('-')?;
        let (revision, rest) = rest.split_once('-')?;
        let session = rest.split(['-', ';']).nth(1);
        Some(Self {
            epoch: epoch.parse().ok()?,
            revision: revision.parse().ok()?,
            session: session.and_then(|session| session.parse().ok()),
        })
    }

    fn text(self, hash: u64) -> String {
        let session = self.session.map_or(0, SessionId::get);
        format!("{}-{}-{hash:016x}-{session}", self.epoch, self.revision)
    }
}

// === impl Response ===

impl Response {
    pub(crate) fn new(kind: Kind, version: Version) -> Self {
        Self {
            kind,
            version,
            resources: BTreeMap::new(),
            len: 0,
            is_closed: false,
            removed: Vec::new(),
            version_suffix: String::new(),
        }
    }

    /// Adds a resource of the state at `revision`.
    pub(crate) fn push(&mut self, name: &str, hash: u64, revision: Revision, resource: Vec<u8>) {
        self.version.revision = self.version.revision.max(revision);
        self.len += resource.len() + name.len() + self.kind.type_url().len();
        self.resources.insert(name.to_owned(), (hash, resource));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.resources.is_empty() && self.removed.is_empty()
    }

    pub(crate) fn is_full(&self) -> bool {
        self.len >= FULL_LEN || self.is_closed
    }

    pub(crate) fn encode(self, variant: Variant, nonce: String) -> Bytes {
        let version = self.version;
        let type_url = self.kind.type_url();
        let any = |value| {
            message!(Any {
                type_url: type_url.to_owned(),
                value,
            })
        };
        let hashes = self.resources.iter();
        let hash = hashes.fold(0, |all, (name, (hash, _))| {
            xxh3_64_with_seed(name.as_bytes(), all ^ hash)
        });
        let resources = self.resources.into_iter();
        match variant {
            Variant::StateOfTheWorld => transport::encode(&message!(DiscoveryResponse {
                version_info: version.text(hash) + &self.version_suffix,
                resources: resources.map(|(_, (_, value))| any(value)).collect(),
                type_url: type_url.to_owned(),
                nonce,
            })),
            Variant::Delta => transport::encode(&message!(DeltaDiscoveryResponse {
                system_version_info: version.text(hash),
                resources: (resources.map(|(name, (hash, value))| message!(Resource {
                    name,
                    version: version.text(hash),
                    resource: Some(any(value)),
                })))
                .collect(),
                type_url: type_url.to_owned(),
                removed_resources: self.removed,
                nonce,
            })),
        }
    }
}
