//! The domain names of services, such as `web.service.blue.tag.prod.ns.quorate`. DNS and xDS have the same ones.

use quorate_model::{Endpoint, Instance, NamespaceName, ServiceKey, ServiceName};

/// The labels that follow the values of attributes.
pub const ATTRIBUTES: [&str; 4] = ["version", "tag", "zone", "ns"];

/// Instances of a service. Names and attributes are in lower case, and match in any case.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Selection {
    /// The namespace.
    pub namespace: NamespaceName,
    /// The service.
    pub service: ServiceName,
    /// The version of the instances.
    pub version: Option<String>,
    /// Tags that they have.
    pub tags: Vec<String>,
    /// Their zone.
    pub zone: Option<String>,
    /// The protocol of their endpoints.
    pub protocol: Option<String>,
}

// === impl Selection ===

impl Selection {
    /// All instances of a service in the default namespace.
    pub fn new(service: &str) -> Option<Self> {
        Some(Self {
            namespace: NamespaceName::default(),
            service: service.parse().ok()?,
            version: None,
            tags: Vec::new(),
            zone: None,
            protocol: None,
        })
    }

    /// Parses the labels in front of the domain `quorate`. Also returns those in front of `service`: without any, the
    /// name is above all services.
    pub fn parse<'a>(labels: &'a [&'a str]) -> Option<(&'a [&'a str], Self)> {
        let at = labels.iter().rposition(|label| *label == "service")?;
        let names = &labels[..at];
        let attributes = &labels[at + 1..];
        let (service, protocol) = with_underscores(names).unwrap_or_else(|| (names.join("."), None));
        // Any valid name will do for the attributes of a name without a service.
        let mut selection = Self::new(if names.is_empty() { "service" } else { &service })?;
        selection.protocol = protocol.map(str::to_owned);
        selection.add(attributes)?;
        Some((names, selection))
    }

    /// The service.
    pub fn key(&self) -> ServiceKey {
        ServiceKey {
            namespace: self.namespace.clone(),
            service: self.service.clone(),
        }
    }

    /// Whether an instance has the version, the zone and the tags.
    pub fn matches(&self, instance: &Instance) -> bool {
        let spec = instance.spec();
        is_equal(instance.version(), self.version.as_ref())
            && is_equal(spec.locality().zone.as_ref(), self.zone.as_ref())
            && self.has_tags(|| spec.tags().iter())
    }

    /// Whether an endpoint has the protocol.
    pub fn matches_endpoint(&self, endpoint: &Endpoint) -> bool {
        is_equal(endpoint.protocol.as_ref(), self.protocol.as_ref())
    }

    /// Whether `tags` contains the selected ones.
    pub fn has_tags<'a, T: ToString + 'a, I: Iterator<Item = &'a T>>(&self, tags: impl Fn() -> I) -> bool {
        (self.tags.iter()).all(|wanted| tags().any(|tag| is_equal(Some(tag), Some(wanted))))
    }

    /// Adds attributes, each of which is a value followed by its kind. Values can contain dots.
    fn add(&mut self, labels: &[&str]) -> Option<()> {
        let mut value: Vec<&str> = Vec::new();
        for label in labels {
            if value.is_empty() || !ATTRIBUTES.contains(label) {
                value.push(label);
                continue;
            }
            let text = std::mem::take(&mut value).join(".");
            match *label {
                "version" => self.version = Some(text),
                "zone" => self.zone = Some(text),
                "ns" => self.namespace = text.parse().ok()?,
                _ => self.tags.push(text),
            }
        }
        value.is_empty().then_some(())
    }
}

/// The service and the attribute in a name such as `_web._grpc` (RFC 2782). `_tcp` and `_udp` select all instances.
pub fn with_underscores<'a>(labels: &[&'a str]) -> Option<(String, Option<&'a str>)> {
    let [first, middle @ .., last] = labels else {
        return None;
    };
    let first = first.strip_prefix('_')?;
    let last = last.strip_prefix('_')?;
    let service = [&[first], middle].concat().join(".");
    Some((service, Some(last).filter(|last| !["tcp", "udp"].contains(last))))
}

/// Whether a value is the one in a name, in any case. All values are if the name has none.
fn is_equal(value: Option<&impl ToString>, wanted: Option<&String>) -> bool {
    wanted.is_none_or(|wanted| value.is_some_and(|value| value.to_string().to_lowercase() == wanted.to_lowercase()))
}
