//! Services of Consul as copies in Quorate, and copies as services of Consul.

use std::collections::BTreeMap;

use quorate_consul_mapping::{
    attributes::{Attributes, KEY, NO_PORT, ServiceId, TaggedAddress, WEIGHT_UNIT, Weights},
    copies::ORIGIN_KEY,
    names, tags,
};
use quorate_model::{
    Address, Endpoint, Health, InstanceSpec, InvalidValue, OriginName, ServiceName, SpecParts,
    traffic::{ExactWeights, HEALTH_KEY, WEIGHTS_KEY},
};
use serde::{Deserialize, Deserializer, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::{NodeMeta, api::QUOTE_LEN_MAX};
use crate::copy::{Format, Item, Key, hash};

/// The limits of Consul for the metadata of a service. Keys have the same length as in Quorate.
pub(super) const META_PAIRS_MAX: usize = 64;
const META_VALUE_LEN_MAX: usize = 512;

/// The metadata key that repeats the status of a copy that warns, so that its hash covers the status.
const STATUS_KEY: &str = "quorate-status";

/// Replaces that key in a copy whose metadata is full.
const WARNING_TAG: &str = "quorate-status=warning";

const DEFAULT_WEIGHTS: Weights = Weights { passing: 1, warning: 1 };

/// An instance with its node and all their checks.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Entry {
    node: Node,
    pub(crate) service: Service,
    #[serde(default, deserialize_with = "or_default")]
    checks: Vec<Check>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Node {
    #[serde(rename = "ID")]
    pub(crate) id: String,
    #[serde(rename = "Node")]
    pub(crate) name: String,
    address: String,
    #[serde(deserialize_with = "or_default")]
    pub(crate) meta: BTreeMap<String, String>,
}

#[derive(Debug, Default, Hash, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Check {
    node: String,
    #[serde(rename = "CheckID")]
    pub(crate) id: String,
    pub(crate) status: String,
    #[serde(rename = "ServiceID")]
    pub(crate) service_id: String,
    /// Empty for a check of a node.
    pub(crate) service_name: String,
}

/// An instance. The fields that are serialized are those of a copy.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Service {
    #[serde(rename = "ID")]
    id: String,
    #[serde(rename = "Service")]
    pub(crate) name: String,
    /// Not empty for the proxies and gateways of Connect.
    #[serde(skip_serializing)]
    kind: String,
    #[serde(deserialize_with = "or_default")]
    tags: Vec<String>,
    #[serde(deserialize_with = "or_default")]
    meta: BTreeMap<String, String>,
    address: String,
    /// Consul accepts any number.
    port: i64,
    #[serde(deserialize_with = "if_valid")]
    tagged_addresses: BTreeMap<String, TaggedAddress>,
    #[serde(deserialize_with = "if_valid")]
    weights: Weights,
    /// The fields `Region` and `Zone`.
    #[serde(skip_serializing, deserialize_with = "if_valid")]
    locality: BTreeMap<String, String>,
    enable_tag_override: bool,
    #[serde(skip_serializing)]
    modify_index: u64,
}

/// Consul writes `null` for empty lists and maps.
pub(crate) fn or_default<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

/// Consul does not validate the numbers in these fields. An invalid one must not prevent the copies of other instances.
fn if_valid<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(deserializer: D) -> Result<T, D::Error> {
    Ok(T::deserialize(serde_json::Value::deserialize(deserializer)?).unwrap_or_default())
}

/// The name of a service in Quorate. If it is too long, a substitute under which its instances count as skipped.
pub(crate) fn service_name(name: &str) -> ServiceName {
    let parsed = names::encode(name, false).parse();
    parsed.unwrap_or_else(|_| substitute(name).parse().expect("the name is valid"))
}

/// An instance that has no key in Quorate.
pub(crate) fn skipped(name: &str, id: &str, reason: String) -> (Key, Item) {
    let id = substitute(id).parse().expect("the id is valid");
    ((service_name(name), id), Err(reason))
}

/// No encoded name begins so.
fn substitute(text: &str) -> String {
    format!("x--skipped-{:016x}", xxh3_64(text.as_bytes()))
}

/// Whether Consul accepts this pair in the metadata of a service or a node.
pub(super) fn fits_meta(key: &str, value: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    key.bytes().all(is_allowed) && !key.starts_with("consul-") && value.len() <= META_VALUE_LEN_MAX
}

/// A hash of all that affects a copy: the name, address and metadata of the node, the id and index of the instance, and
/// the states of their checks in any order.
pub(crate) fn fingerprint<'a>(
    node: (&str, &str, &BTreeMap<String, String>),
    instance: (&str, u64),
    checks: impl Iterator<Item = &'a Check>,
) -> u64 {
    let states = checks.map(|check| hash(&check.status)).fold(0, u64::wrapping_add);
    hash(&(node, instance, states))
}

// === impl Node ===

impl Node {
    pub(super) fn copied_meta(&self) -> Option<NodeMeta> {
        NodeMeta::new(self.meta.iter().map(|(key, value)| (key.as_str(), value.as_str())))
    }
}

// === impl Entry ===

impl Entry {
    pub(crate) fn fingerprint(&self) -> u64 {
        let Self { node, service, checks } = self;
        let node = (node.name.as_str(), node.address.as_str(), &node.meta);
        fingerprint(node, (service.id.as_str(), service.modify_index), checks.iter())
    }

    /// Turns a copy of this origin into an ordinary instance. That cannot loop: no mirror copies a copy out of Quorate.
    pub(crate) fn include(&mut self, origin: &OriginName) {
        let Self { node, service, .. } = self;
        if node.meta.get(ORIGIN_KEY).map(String::as_str) != Some(origin.as_str()) {
            return;
        }
        node.meta.remove(ORIGIN_KEY);
        service.meta.retain(|key, _| key != ORIGIN_KEY && key != STATUS_KEY);
        service.tags.retain(|tag| tag != WARNING_TAG);
        // The node changes with its metadata, and the id may be too long for another encoding.
        node.name = format!("quorate-{origin}");
        service.id = format!("{:016x}", xxh3_64(service.id.as_bytes()));
    }

    /// As [`copy`](Self::copy), but an instance without a copy has its key: it has not vanished.
    pub(crate) fn listed(&self, format: &Format) -> Option<(Key, Option<Item>)> {
        if let Some((key, item)) = self.copy(format) {
            return Some((key, Some(item)));
        }
        let id = ServiceId::new(&self.node.name, &self.service.id);
        let key = id.key(&self.service.name).ok()?;
        Some((format.key(&key.service, &key.id), None))
    }

    /// The copy of this instance, unless it is unavailable or not to be copied.
    pub(crate) fn copy(&self, format: &Format) -> Option<(Key, Item)> {
        let Self { node, service, checks } = self;
        let is_available = checks
            .iter()
            .all(|it| ["passing", "warning"].contains(&it.status.as_str()));
        let is_copy = service.meta.contains_key(ORIGIN_KEY) || node.meta.contains_key(ORIGIN_KEY);
        if !is_available || !service.kind.is_empty() || is_copy {
            return None;
        }
        let key = match ServiceId::new(&node.name, &service.id).key(&service.name) {
            Ok(key) => format.key(&key.service, &key.id),
            Err(problem) => {
                let id = format!("{:?} of {:?} on {:?}", service.id, service.name, node.name);
                let reason = format!("{}: {problem}", id.chars().take(QUOTE_LEN_MAX).collect::<String>());
                return Some(skipped(&service.name, &id, reason));
            }
        };
        let warns = checks.iter().any(|check| check.status == "warning");
        let health = if warns { Health::Warning } else { Health::Passing };
        let weights = Some(service.weights)
            .filter(|it| it.passing > 0)
            .unwrap_or(DEFAULT_WEIGHTS);
        let weight = ExactWeights::of_consul(weights.passing, weights.warning).at(health);
        let convert = |node_meta| {
            let spec = self.spec(weights, node_meta).map_err(|problem| problem.to_string());
            spec.and_then(|spec| format.item(&key, &spec, weight, health))
        };
        // An instance is copied even if the metadata of its node does not fit.
        let node_meta = node.copied_meta().map_or_default(|it| it.pairs);
        let item = convert(node_meta).or_else(|_| convert(BTreeMap::new()));
        Some((key, item))
    }

    /// The instance as the Consul API of Quorate stores it.
    fn spec(&self, weights: Weights, node_meta: BTreeMap<String, String>) -> Result<InstanceSpec, InvalidValue> {
        let Self { node, service, .. } = self;
        let address = Some(&service.address).filter(|it| !it.is_empty());
        let address = Address::from_input(address.unwrap_or(&node.address))?;
        address.check_destination()?;
        let port = if service.port == 0 {
            NO_PORT.into()
        } else {
            service.port
        };
        let attributes = Attributes {
            has_no_port: service.port == 0,
            tagged_addresses: service.tagged_addresses.clone(),
            enable_tag_override: service.enable_tag_override,
            weights: Some(weights).filter(|it| *it != DEFAULT_WEIGHTS),
            node_meta,
            ..Attributes::default()
        };
        let endpoint = Endpoint {
            address,
            port: port.to_string().parse()?,
            protocol: None,
        };
        let mut parts = SpecParts::new(endpoint.into());
        parts.locality.region = service.locality.get("Region").and_then(|it| it.parse().ok());
        parts.locality.zone = service.locality.get("Zone").and_then(|it| it.parse().ok());
        tags::to_spec(&parts, &service.meta, &attributes, &service.tags)
    }
}

// === impl Service ===

impl Service {
    /// A copy as Consul clients of Quorate see its instance, as far as Consul can store that.
    pub(crate) fn of_copy(origin: &OriginName, key: &Key, spec: &InstanceSpec) -> Self {
        let metadata = || {
            spec.metadata()
                .iter()
                .map(|(key, value)| (key.as_str(), value.as_str()))
        };
        let stated = |wanted: &str| metadata().find_map(|(key, value)| (key == wanted).then_some(value));
        let attributes = stated(KEY).and_then(|text| serde_json::from_str(text).ok());
        let attributes: Attributes = attributes.unwrap_or_default();
        let meta = metadata().filter(|(key, value)| fits_meta(key, value));
        let warning = stated(HEALTH_KEY).map(|_| (STATUS_KEY, "warning"));
        // The keys of the instance come first: the node also names the origin.
        let meta = meta.filter(|(key, _)| *key != STATUS_KEY);
        let meta = meta
            .chain([(ORIGIN_KEY, origin.as_str())])
            .chain(warning)
            .take(META_PAIRS_MAX);
        let meta: BTreeMap<String, String> = meta.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        let mut tags = tags::registered(spec, Some(&attributes));
        if warning.is_some() && !meta.contains_key(STATUS_KEY) {
            tags.push(WARNING_TAG.to_owned());
        }
        // The copy shares its service with instances of Consul, so its weight keeps their unit. Consul has no weight 0.
        let exact = stated(WEIGHTS_KEY).and_then(|text| text.parse::<ExactWeights>().ok());
        let exact = exact.map_or(spec.weight().get().into(), |it| it.passing);
        let passing = u16::try_from(exact.div_ceil(WEIGHT_UNIT.into()).max(1)).unwrap_or(u16::MAX);
        let own = attributes
            .weights
            .filter(|it| it.passing == passing)
            .unwrap_or(DEFAULT_WEIGHTS);
        let weights = Weights {
            passing,
            warning: warning.map_or(own.warning, |_| passing),
        };
        let endpoint = &spec.endpoints().as_slice()[0];
        Self {
            id: Self::id_of(key),
            name: names::decode(key.0.as_str()),
            kind: String::new(),
            locality: BTreeMap::new(),
            tags,
            meta,
            address: endpoint.address.to_string(),
            port: if attributes.has_no_port && endpoint.port.get() == NO_PORT || !endpoint.takes_traffic() {
                0
            } else {
                endpoint.port.get().into()
            },
            tagged_addresses: attributes.tagged_addresses,
            weights,
            enable_tag_override: attributes.enable_tag_override,
            modify_index: 0,
        }
    }

    /// The id and the status of the check of a copy. Early versions of Fabio need this prefix, which agents also use.
    pub(super) fn check_state(&self) -> (String, &str) {
        let warns = self.meta.contains_key(STATUS_KEY) || self.tags.last().is_some_and(|tag| tag == WARNING_TAG);
        let status = if warns { "warning" } else { "passing" };
        (format!("service:{}", self.id), status)
    }

    /// The check with the health of a copy.
    pub(crate) fn check(&self) -> serde_json::Value {
        let (id, status) = self.check_state();
        serde_json::json!({ "CheckID": id, "ServiceID": self.id, "Name": "Health at the origin", "Status": status })
    }

    /// The id of a copy. In Consul, it has to be unique among all services of the node, regardless of letter case.
    pub(crate) fn id_of((service, id): &Key) -> String {
        let text = format!("{service}:{id}");
        if text.bytes().any(|byte| byte.is_ascii_uppercase()) {
            return format!("{text}:{:016x}", xxh3_64(text.as_bytes()));
        }
        text
    }

    /// The key of a copy. Absent if no mirror has written this service.
    pub(crate) fn key(&self) -> Option<Key> {
        let mut parts = self.id.split(':');
        let key = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
        (Self::id_of(&key) == self.id).then_some(key)
    }

    pub(crate) fn hash(&self) -> u64 {
        xxh3_64(&serde_json::to_vec(self).expect("all maps have text keys"))
    }
}

#[cfg(test)]
mod tests {
    use quorate_model::Origin;
    use serde_json::{Value, json};

    use super::*;

    fn format() -> Format {
        Format {
            origin: Origin::new("old".parse().unwrap(), false),
            is_consul: false,
        }
    }

    fn copy(node: &str, status: &str, fields: &Value) -> Option<(Key, Item)> {
        let mut service = json!({ "ID": "web", "Service": "web", "Port": 80, "Tags": null, "Meta": null });
        service
            .as_object_mut()
            .unwrap()
            .extend(fields.as_object().unwrap().clone());
        let node = json!({ "Node": node, "Address": "10.0.0.1" });
        let entry = json!({ "Node": node, "Service": service, "Checks": [{ "Status": status }] });
        serde_json::from_value::<Entry>(entry).unwrap().copy(&format())
    }

    #[test]
    fn critical_instances_proxies_and_copies_are_not_copied() {
        assert!(copy("a", "critical", &json!({})).is_none());
        assert!(copy("a", "passing", &json!({ "Kind": "connect-proxy" })).is_none());
        assert!(copy("a", "passing", &json!({ "Meta": { "quorate-origin": "new" } })).is_none());
    }

    #[test]
    fn critical_instance_is_listed_under_the_key_of_its_copy() {
        let service = json!({ "ID": "web", "Service": "web" });
        let entry = json!({ "Node": { "Node": "a" }, "Service": service, "Checks": [{ "Status": "critical" }] });
        let listed = serde_json::from_value::<Entry>(entry).unwrap().listed(&format());
        assert_eq!(listed, Some((copy("a", "passing", &json!({})).unwrap().0, None)));
    }

    #[test]
    fn only_copies_of_the_included_origin_are_copied_again() {
        for (origin, expected) in [("new", Some(true)), ("other", None)] {
            let meta = json!({ "quorate-origin": origin });
            let service = json!({ "ID": "x".repeat(200), "Service": "web", "Address": "10.0.0.1", "Meta": meta });
            let entry = json!({ "Node": { "Node": "n", "Meta": meta }, "Service": service });
            let mut entry: Entry = serde_json::from_value(entry).unwrap();
            entry.include(&"new".parse().unwrap());
            assert_eq!(entry.copy(&format()).map(|it| it.1.is_ok()), expected, "{origin}");
        }
    }

    #[test]
    fn same_id_on_two_nodes_gives_two_copies() {
        let [a, b] = ["a", "b"].map(|node| copy(node, "passing", &json!({})).unwrap());
        assert_ne!(a.0, b.0);
        assert_eq!(a.1.unwrap().spec.endpoints().as_slice()[0].to_string(), "10.0.0.1:80");
    }

    #[test]
    fn warning_instance_gets_its_warning_weight() {
        let fields = json!({ "Weights": { "Passing": 5, "Warning": 2 } });
        let weight = |status| copy("a", status, &fields).unwrap().1.unwrap().spec.weight().get();
        assert_eq!((weight("passing"), weight("warning")), (500, 200));
    }

    #[test]
    fn invalid_instances_are_skipped() {
        for fields in [
            json!({ "Port": 70_000 }),
            json!({ "Address": "not an address" }),
            json!({ "Service": "x".repeat(200) }),
        ] {
            assert!(copy("a", "passing", &fields).unwrap().1.is_err(), "{fields}");
        }
    }

    #[test]
    fn service_survives_the_conversion_in_both_directions() {
        let fields = json!({
            "Service": "My web", "Tags": ["b", "a"], "Port": 0, "Address": "10.0.0.2",
            "Meta": { "k": "v", "not.valid": "v", "long": "x".repeat(513) },
            "Weights": { "Passing": 1000, "Warning": 3 },
        });
        let (key, item) = copy("a", "passing", &fields).unwrap();
        let service = Service::of_copy(&"new".parse().unwrap(), &key, &item.unwrap().spec);
        let written = json!(service);
        for field in ["Service", "Tags", "Port", "Address", "Weights"] {
            assert_eq!(written[field], fields[field]);
        }
        assert_eq!(written["Meta"], json!({ "k": "v", "quorate-origin": "new" }));
        let listed: Service = serde_json::from_value(written).unwrap();
        assert_eq!((listed.key(), listed.hash()), (Some(key), service.hash()));
    }

    #[test]
    fn large_service_keeps_its_tags_its_64_keys_and_its_health_and_is_not_copied_back() {
        let tags: Vec<_> = (0..120).rev().map(|number| format!("{number:090}")).collect();
        let meta: Value = (0..64)
            .map(|number| (format!("{number:0128}"), "v".repeat(512)))
            .collect();
        for status in ["passing", "warning"] {
            let (key, item) = copy("a", status, &json!({ "Tags": tags, "Meta": meta })).unwrap();
            let service = Service::of_copy(&"new".parse().unwrap(), &key, &item.unwrap().spec);
            assert_eq!(service.tags[..120], tags);
            assert_eq!(json!(service.meta), meta);
            assert_eq!(service.check()["Status"], status);
            let entry = json!({ "Node": { "Node": "n", "Meta": { "quorate-origin": "new" } }, "Service": service });
            assert!(
                serde_json::from_value::<Entry>(entry)
                    .unwrap()
                    .copy(&format())
                    .is_none()
            );
        }
    }

    #[test]
    fn ids_of_copies_differ_in_any_letter_case() {
        let id = |id: &str| Service::id_of(&("web".parse().unwrap(), id.parse().unwrap())).to_lowercase();
        assert_ne!(id("a"), id("A"));
    }
}
