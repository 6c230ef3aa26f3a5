//! The id of a mirror that acknowledges through a node in Consul, see [`ReaderNode`](crate::consul::ReaderNode).
//!
//! The mirrors of a source usually share their name, and the processes of a mirror may use different addresses. So the id
//! is derived from the target itself.
//!
//! A Consul that was cloned from another target has the same id, until its node `quorate-ORIGIN` is deregistered.

use std::rc::Rc;

use quorate_model::{NamespaceName, OriginName, SessionId};
use serde::Deserialize;
use xxhash_rust::xxh3::xxh3_64;

use crate::{Error, Registry, Side, consul::Api};

/// The ids of a mirror in one namespace.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) current: Option<SessionId>,
    /// The id before the target was restored or emptied.
    pub(crate) former: Option<SessionId>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Node {
    #[serde(rename = "ID")]
    id: String,
    #[serde(rename = "Node")]
    name: String,
    datacenter: String,
    create_index: u64,
}

/// Absent if Consul lacks the node of the mirror.
pub(crate) async fn read(
    target: &Rc<Side>,
    origin: &OriginName,
    namespace: &NamespaceName,
) -> Result<Option<SessionId>, Error> {
    let registry = match &target.registry {
        Registry::Quorate(client) => {
            let client = client.with_namespace(namespace.clone());
            let counted = Box::pin(client.count_copies(origin)).await;
            Some(
                counted
                    .map_err(|error| target.error(&error))?
                    .header
                    .cluster_id
                    .to_string(),
            )
        }
        // Consul has no cluster id, its servers change, and many datacenters have the default name.
        Registry::Consul(options) => {
            let api = Api::new(target, options)?;
            let name = format!("quorate-{origin}");
            let path = format!("/v1/catalog/nodes?filter=Node%3D%3D%22{name}%22");
            let (_, nodes) = Box::pin(api.get::<Vec<Node>>(&path, None))
                .await
                .map_err(|it| it.error)?;
            let node = nodes.into_iter().find(|node| node.name == name);
            node.map(|node| {
                // A snapshot may have the node of version 0.3.0, without an id.
                let index = if node.id.is_empty() { node.create_index } else { 0 };
                format!("{} {} {index}", node.id, node.datacenter)
            })
        }
    };
    Ok(registry.and_then(|registry| xxh3_64(format!("{origin} {registry}").as_bytes()).try_into().ok()))
}
