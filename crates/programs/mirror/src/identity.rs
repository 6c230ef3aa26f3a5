//! The id under which a source waits for the copies of a mirror, even while no process runs.
//!
//! The mirrors of a source usually share their name, and the processes of a mirror may use different addresses. So the id
//! is derived from the target itself.

use std::{rc::Rc, time::Duration};

use quorate_model::{NamespaceName, OriginName, SessionId};
use serde::Deserialize;
use tokio::time::{sleep, timeout};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    Error, Registry, Side,
    consul::{Api, ReaderNode},
    source::no_instances,
};

/// How long a withdrawal waits for the source, which may be lost for good.
const CONTACT_TIME: Duration = Duration::from_secs(5);

/// How long a withdrawal stays subscribed. Members read the rosters of each other once a second.
const SPREAD_TIME: Duration = Duration::from_secs(3);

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
            let (api, name) = (Api::new(target, options)?, format!("quorate-{origin}"));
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

/// Tells the source that the copies with this id are gone. Returns false if it was not reached.
pub(crate) async fn withdraw(source: Option<&Rc<Side>>, namespace: &NamespaceName, id: Option<SessionId>) -> bool {
    let Some(source) = source else { return false };
    let client = match &source.registry {
        Registry::Quorate(client) if id.is_some() => client.with_namespace(namespace.clone()),
        Registry::Quorate(_) => return false,
        Registry::Consul(_) => {
            let Ok(node) = ReaderNode::new(source, namespace, &Rc::default()) else {
                return false;
            };
            let Some((node, id)) = node.zip(id) else { return true };
            return node.remove(id).await.is_ok();
        }
    };
    let mut watcher = client.watch_namespace(no_instances()).for_mirror(None, id).open();
    if !matches!(timeout(CONTACT_TIME, watcher.next()).await, Ok(Ok(_))) {
        return false;
    }
    let has_spread = tokio::select! {
        () = async { while watcher.next().await.is_ok() {} } => false,
        () = sleep(SPREAD_TIME) => true,
    };
    watcher.close().await;
    has_spread
}
