//! The selectors that filters may use: objects with the default value in each field. The key of maps is empty.

use std::{collections::BTreeMap, sync::LazyLock};

use serde_json::{Value as Json, json};

use super::entities::{Check, Node, Service};

pub(crate) static NODE: LazyLock<Json> = LazyLock::new(|| service().node.to_json());
pub(crate) static CHECK: LazyLock<Json> = LazyLock::new(|| Check::default().to_json("", Some(&service())));
pub(crate) static AGENT_SERVICE: LazyLock<Json> = LazyLock::new(|| with_omitted(service().agent_json(), ""));
pub(crate) static NODE_SERVICE: LazyLock<Json> = LazyLock::new(|| with_omitted(service().node_json(), ""));
pub(crate) static CATALOG_SERVICE: LazyLock<Json> = LazyLock::new(|| with_omitted(service().catalog_json(), "Service"));
pub(crate) static HEALTH_SERVICE: LazyLock<Json> =
    LazyLock::new(|| json!({ "Node": *NODE, "Service": *NODE_SERVICE, "Checks": [*CHECK] }));

fn service() -> Service {
    let node = Node {
        tagged_addresses: Some(any_key()),
        meta: Some(any_key()),
        ..Node::default()
    };
    Service {
        node: node.into(),
        tags: vec![String::new()],
        meta: any_key(),
        tagged_addresses: any_key(),
        ..Service::default()
    }
}

fn any_key<V: Default>() -> BTreeMap<String, V> {
    BTreeMap::from([(String::new(), V::default())])
}

/// Adds the fields that responses omit, such as those by which clients exclude proxies.
fn with_omitted(mut service: Json, prefix: &str) -> Json {
    service[format!("{prefix}Locality")] = json!({ "Region": "", "Zone": "" });
    service[format!("{prefix}Ports")] = json!([{ "Name": "", "Port": 0, "Default": false }]);
    service[format!("{prefix}Kind")] = "".into();
    service[format!("{prefix}Connect")] = json!({ "Native": false });
    service[format!("{prefix}Proxy")] = json!({ "DestinationServiceName": "", "DestinationServiceID": "" });
    service
}
