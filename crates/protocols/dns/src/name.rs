//! Meaning of the names in queries.
//!
//! `web.service.quorate` is the service `web`, and `web.service.blue.tag.b.zone.quorate` are its instances with this
//! tag in this zone. `_web._grpc.service.quorate` are its endpoints with this protocol (RFC 2782). Names of Consul end
//! with `.consul`, and have the tag in front of the service. `web.service.east.origin.quorate` and
//! `web.service.east.consul` are the copies from the origin `east`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use hickory_proto::rr::Name;
use quorate_consul_mapping::names;
use quorate_model::{Address, AddressKind, OriginName};
use quorate_registry::domain_name::{ATTRIBUTES, Selection, with_underscores};

/// The longest label, and the longest encoded name (RFC 1035).
const LABEL_LEN_MAX: u8 = 63;
pub(crate) const NAME_LEN_MAX: usize = 255;

/// The domains of this member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Domain {
    /// Names in the form of this project.
    Quorate,
    /// Names in the form of Consul.
    Consul,
}

/// The subject of a query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Subject {
    /// The domain itself.
    Domain,
    /// The name server of the domain.
    NameServer,
    /// A name that contains an address. SRV records refer to such names.
    Address(IpAddr),
    /// A node of the Consul API.
    Node(String),
    /// The instances of a service: the first of these that exists. `is_above` is whether other names can be below this
    /// one even if none does. With an `origin`, only its copies are meant.
    Service {
        selections: Vec<Selection>,
        is_above: bool,
        origin: Option<OriginName>,
    },
    /// The result of a prepared query. One with an `origin` is defined there, and is refused.
    Query { name: String, origin: Option<OriginName> },
    /// A name without records above the services of an origin.
    Origin(OriginName),
    /// A name without records, which exists because names below it may (RFC 8020).
    Above,
    /// No name of this form exists.
    Unknown,
}

// === impl Domain ===

impl Domain {
    /// The name of the domain.
    pub(crate) const fn label(self) -> &'static str {
        match self {
            Self::Quorate => "quorate",
            Self::Consul => "consul",
        }
    }

    /// The encoded name of a host, such as `0a000001.addr.quorate.` for 10.0.0.1.
    pub(crate) fn name_of_host(self, host: &Address) -> Option<Vec<u8>> {
        match host.kind() {
            AddressKind::Ip(IpAddr::V4(address)) => Some(self.name(&format!("{:08x}.addr", address.to_bits()))),
            AddressKind::Ip(IpAddr::V6(address)) => Some(self.name(&format!("{:032x}.addr", address.to_bits()))),
            AddressKind::Host(name) => encode(name),
        }
    }

    /// A short name below the domain, encoded.
    pub(crate) fn name(self, labels: &str) -> Vec<u8> {
        encode(&[labels, self.label()].join(".")).expect("a few short labels are a valid name")
    }
}

/// A name as messages contain it; none if it is not valid in DNS.
pub(crate) fn encode(name: &str) -> Option<Vec<u8>> {
    let mut bytes = Vec::with_capacity(name.len() + 2);
    for label in name.split('.') {
        bytes.push((u8::try_from(label.len()).ok()).filter(|len| (1..=LABEL_LEN_MAX).contains(len))?);
        bytes.extend_from_slice(label.as_bytes());
    }
    bytes.push(0);
    (bytes.len() <= NAME_LEN_MAX).then_some(bytes)
}

/// The domain and the subject of a name in lower case; none if it belongs to another domain.
pub(crate) fn parse(name: &str, datacenter: &str) -> Option<(Domain, Subject)> {
    let mut labels: Vec<&str> = name.split('.').collect();
    let last = labels.pop()?;
    let domain = [Domain::Quorate, Domain::Consul]
        .into_iter()
        .find(|domain| domain.label() == last)?;
    let has_datacenter = domain == Domain::Consul && labels.pop_if(|last| *last == datacenter).is_some();
    let subject = match (local_subject(domain, &labels), has_datacenter) {
        (Subject::Domain, true) => Subject::Above,
        // Only a name without another meaning has an origin, because the values of attributes may contain any label.
        (Subject::Unknown, false) => origin_subject(domain, &labels).unwrap_or(Subject::Unknown),
        (subject, _) => subject,
    };
    Some((domain, subject))
}

/// The same for the name in a question.
pub(crate) fn parse_labels(name: &Name, datacenter: &str) -> Option<(Domain, Subject)> {
    let labels: Vec<_> = name.iter().map(String::from_utf8_lossy).collect();
    // A dot within the last label does not begin one of our domains.
    let is_plain = labels.last().is_some_and(|last| !last.contains('.'));
    parse(&labels.join(".").to_ascii_lowercase(), datacenter).filter(|_| is_plain)
}

/// The address in a name such as `1.0.0.10.in-addr.arpa`.
pub(crate) fn reverse_address(name: &Name) -> Option<IpAddr> {
    // Checked first, because the parser allocates an error for each other name.
    name.iter()
        .next_back()
        .filter(|last| last.eq_ignore_ascii_case(b"arpa"))?;
    let network = name.parse_arpa_name().ok()?;
    (network.prefix_len() == network.max_prefix_len()).then(|| network.addr())
}

/// The subject of labels that end with an origin.
fn origin_subject(domain: Domain, labels: &[&str]) -> Option<Subject> {
    let (labels, origin) = match (domain, labels) {
        (Domain::Quorate, ["origin"]) => return Some(Subject::Above),
        (Domain::Quorate, [labels @ .., origin, "origin"]) | (Domain::Consul, [labels @ .., origin]) => {
            (labels, origin.parse().ok()?)
        }
        _ => return None,
    };
    match local_subject(domain, labels) {
        Subject::Service {
            selections, is_above, ..
        } => Some(Subject::Service {
            selections,
            is_above,
            origin: Some(origin),
        }),
        Subject::Query { name, .. } => Some(Subject::Query {
            name,
            origin: Some(origin),
        }),
        Subject::Domain | Subject::NameServer | Subject::Above => Some(Subject::Origin(origin)),
        Subject::Address(_) | Subject::Node(_) | Subject::Origin(_) | Subject::Unknown => None,
    }
}

/// The subject of the labels in front of the domain, the datacenter and the origin.
fn local_subject(domain: Domain, labels: &[&str]) -> Subject {
    let is_consul = domain == Domain::Consul;
    match *labels {
        [] => Subject::Domain,
        ["ns"] => Subject::NameServer,
        ["addr"] => Subject::Above,
        [digits, "addr"] => address(digits).map_or(Subject::Unknown, Subject::Address),
        [ref node @ .., "node"] if is_consul => match node {
            [] => Subject::Above,
            _ => Subject::Node(node.join(".")),
        },
        [ref names @ .., "service"] if is_consul => consul_service(names),
        [ref names @ .., "query"] if is_consul => consul_query(names),
        // Consul accepts `_web._tcp.consul`.
        [.., last] if is_consul && last.starts_with('_') => consul_service(labels),
        _ if is_consul => Subject::Unknown,
        [.., last] => quorate_service(labels).unwrap_or(if ATTRIBUTES.contains(&last) {
            Subject::Above
        } else {
            Subject::Unknown
        }),
    }
}

/// Whether a name is above that of a node with an IPv4 address, such as `0.1` above `10.0.0.1`.
pub(crate) fn is_end_of_address(name: &str) -> bool {
    name.split('.').count() < size_of::<Ipv4Addr>() && name.split('.').all(|label| label.parse::<u8>().is_ok())
}

/// The address with these digits.
fn address(digits: &str) -> Option<IpAddr> {
    let is_hexadecimal = digits.bytes().all(|digit| digit.is_ascii_hexdigit());
    match digits.len() {
        8 if is_hexadecimal => Some(Ipv4Addr::from_bits(u32::from_str_radix(digits, 16).ok()?).into()),
        32 if is_hexadecimal => Some(Ipv6Addr::from_bits(u128::from_str_radix(digits, 16).ok()?).into()),
        _ => None,
    }
}

/// The service in front of the last label `service`, with the attributes after it.
fn quorate_service(labels: &[&str]) -> Option<Subject> {
    let (names, selection) = Selection::parse(labels)?;
    Some(service_subject(names, vec![selection]))
}

/// The service with these labels. Both its name and the tag in front of it may contain dots: longer names come first.
fn consul_service(labels: &[&str]) -> Subject {
    let readings = match with_underscores(labels) {
        Some((service, tag)) => vec![(service, tag.map(str::to_owned))],
        None => (0..labels.len())
            .map(|at| (labels[at..].join("."), (at > 0).then(|| labels[..at].join("."))))
            .collect(),
    };
    let mut selections = Vec::new();
    for (service, tag) in readings {
        // The name in the other APIs works as well.
        for name in [names::encode(&service, false), service] {
            let tags = tag.iter().cloned().collect();
            selections.extend(Selection::new(&name).map(|selection| Selection { tags, ..selection }));
        }
    }
    selections.dedup();
    service_subject(labels, selections)
}

/// The prepared query with these labels. As in Consul, the protocol of RFC 2782 has no effect.
fn consul_query(labels: &[&str]) -> Subject {
    let name = match (with_underscores(labels), labels.last()) {
        (Some((name, _)), _) => name,
        (None, Some(last)) if !last.starts_with('_') => labels.join("."),
        (None, _) => return Subject::Above,
    };
    Subject::Query { name, origin: None }
}

fn service_subject(labels: &[&str], selections: Vec<Selection>) -> Subject {
    let Some(last) = labels.last() else {
        return Subject::Above;
    };
    let is_above = last.starts_with('_') && with_underscores(labels).is_none();
    Subject::Service {
        selections,
        is_above,
        origin: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn subject(name: &str) -> Option<Subject> {
        parse(&name.trim_end_matches('.').to_lowercase(), "dc1").map(|(_, subject)| subject)
    }

    fn service<const N: usize>(selections: [Selection; N]) -> Subject {
        Subject::Service {
            selections: selections.into(),
            is_above: false,
            origin: None,
        }
    }

    fn selection(service: &str) -> Selection {
        Selection::new(service).unwrap()
    }

    #[test]
    fn names_of_other_domains_are_not_parsed() {
        for name in [".", "com.", "quorate.com.", "service.", "1.0.0.10.in-addr.arpa."] {
            assert_eq!(subject(name), None, "{name}");
        }
    }

    #[test]
    fn names_without_services_are_parsed() {
        let v6 = "20010db8000000000000000000000001.addr.quorate.";
        for (name, expected) in [
            ("quorate.", Subject::Domain),
            ("CONSUL.", Subject::Domain),
            ("ns.quorate.", Subject::NameServer),
            ("0A000001.addr.quorate.", Subject::Address([10, 0, 0, 1].into())),
            ("0a000001.addr.dc1.consul.", Subject::Address([10, 0, 0, 1].into())),
            ("10.0.0.1.node.consul.", Subject::Node("10.0.0.1".to_owned())),
            (v6, Subject::Address("2001:db8::1".parse().unwrap())),
            ("0a0000.addr.quorate.", Subject::Unknown),
            ("0a00000g.addr.quorate.", Subject::Unknown),
            ("web.quorate.", Subject::Unknown),
            ("service.quorate.", Subject::Above),
            ("dc1.consul.", Subject::Above),
            ("query.consul.", Subject::Above),
            ("_tcp.query.dc1.consul.", Subject::Above),
            ("service.blue.tag.quorate.", Subject::Above),
            ("4.0.version.quorate.", Subject::Above),
            ("web.service.dc_2.consul.", Subject::Unknown),
            ("web.service.east.dc1.consul.", Subject::Unknown),
            ("db1.node.east.consul.", Subject::Unknown),
            ("origin.quorate.", Subject::Above),
            ("ns.east.origin.quorate.", Subject::Origin("east".parse().unwrap())),
            ("service.east.consul.", Subject::Origin("east".parse().unwrap())),
            ("web.service.blue.quorate.", Subject::Unknown),
        ] {
            assert_eq!(subject(name), Some(expected), "{name}");
        }
    }

    #[test]
    fn names_select_instances_by_their_attributes() {
        let name = "Web.V2.service.1.4.0.version.blue.tag.eu.tag.b.zone.prod.ns.quorate.";
        let expected = Selection {
            namespace: "prod".parse().unwrap(),
            version: Some("1.4.0".to_owned()),
            tags: vec!["blue".to_owned(), "eu".to_owned()],
            zone: Some("b".to_owned()),
            ..selection("web.v2")
        };
        assert_eq!(subject(name), Some(service([expected])));
        let any = service([selection("web")]);
        for name in [
            "web.service.quorate.",
            "_web._tcp.service.quorate.",
            "_web._tcp.service.dc1.consul.",
        ] {
            assert_eq!(subject(name), Some(any.clone()), "{name}");
        }
        let grpc = Selection {
            protocol: Some("grpc".to_owned()),
            ..selection("web")
        };
        assert_eq!(subject("_web._grpc.service.quorate."), Some(service([grpc])));
    }

    #[test]
    fn origin_is_the_last_part_of_a_name_without_another_meaning() {
        let in_namespace = Selection {
            namespace: "origin".parse().unwrap(),
            ..selection("web")
        };
        let tagged = Selection {
            tags: vec!["east.origin.blue".to_owned()],
            ..selection("web")
        };
        for (name, selection, origin) in [
            ("web.service.east.origin.quorate", selection("web"), Some("east")),
            ("_web._tcp.East.consul", selection("web"), Some("east")),
            (
                "web.service.origin.ns.tag.origin.quorate",
                in_namespace.clone(),
                Some("tag"),
            ),
            ("web.service.dc1.origin.quorate", selection("web"), Some("dc1")),
            ("web.service.dc1.consul", selection("web"), None),
            ("web.service.origin.ns.quorate", in_namespace, None),
            ("web.service.east.origin.blue.tag.quorate", tagged, None),
        ] {
            let expected = Subject::Service {
                selections: vec![selection],
                is_above: false,
                origin: origin.map(|origin| origin.parse().unwrap()),
            };
            assert_eq!(subject(name), Some(expected), "{name}");
        }
    }

    #[test]
    fn consul_names_have_the_tag_in_front_of_the_service() {
        let blue = Selection {
            tags: vec!["blue".to_owned()],
            ..selection("web")
        };
        let dotted = |tag: &str, service| Selection {
            tags: vec![tag.to_owned()],
            ..selection(service)
        };
        let readings = [selection("v1.2.db"), dotted("v1", "2.db"), dotted("v1.2", "db")];
        assert_eq!(subject("v1.2.db.service.consul."), Some(service(readings)));
        let expected = service([selection("blue.web"), blue.clone()]);
        assert_eq!(subject("blue.web.service.consul."), Some(expected));
        assert_eq!(subject("_web._blue.service.consul."), Some(service([blue])));
    }
}
