//! The names of resources: those of DNS, or only that of a service in the default namespace. A port is ignored.

use quorate_model::{NamespaceName, ServiceKey};
use quorate_registry::{ReadableCatalog, domain_name::Selection, lower_case};

/// The longest name: the longest namespace and service with their labels, and a port.
pub(crate) const NAME_LEN_MAX: usize = 320;

const DOMAIN: &str = ".quorate";

/// The name of a listener, a cluster or its endpoints. Names of the same service are adjacent in the order.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Name {
    /// In lower case. None if the name cannot be that of a service.
    pub(crate) service: Option<ServiceKey>,
    pub(crate) text: Box<str>,
}

impl Name {
    /// None if no resource can have the name.
    pub(crate) fn parse(bytes: &[u8]) -> Option<Self> {
        let is_valid = (1..=NAME_LEN_MAX).contains(&bytes.len()) && bytes.iter().all(u8::is_ascii_graphic);
        let text = str::from_utf8(bytes).ok().filter(|_| is_valid)?;
        Some(Self {
            service: selection(text).map(|selection| selection.key()),
            text: text.into(),
        })
    }

    /// The shortest name of a service; none if it has none, such as in the namespace `service`.
    pub(crate) fn of_service(key: &ServiceKey) -> Option<Self> {
        let ServiceKey { namespace, service } = key;
        let short = (*namespace == NamespaceName::default()).then(|| service.to_string());
        let long = format!("{service}.service.{namespace}.ns{DOMAIN}");
        let mut names = short
            .into_iter()
            .chain([long])
            .filter_map(|text| Self::parse(text.as_bytes()));
        names.find(|name| name.service == Some(lower_case(key)))
    }

    /// The first name of a service in the order. It is not valid itself.
    pub(crate) fn first_of(service: &ServiceKey) -> Self {
        Self {
            service: Some(service.clone()),
            text: "".into(),
        }
    }

    /// The instances that the name stands for, if their service exists and is readable. Of services that differ only in
    /// case, that with the spelling in the name is meant, or else the first.
    pub(crate) fn resolve(&self, catalog: &ReadableCatalog) -> Option<(ServiceKey, Selection)> {
        let selection = selection(&self.text)?;
        let keys = catalog.services_in_any_case(&selection.namespace, &selection.service);
        let key = keys.min_by_key(|key| self.misspellings(key));
        Some((key?.clone(), selection))
    }

    /// Orders the services that this name matches in any case: the smallest value is the closest spelling.
    fn misspellings(&self, ServiceKey { namespace, service }: &ServiceKey) -> [bool; 3] {
        let text = &*self.text;
        let service = service.as_str();
        let has_service = text.starts_with(service) || text.strip_prefix('_').is_some_and(|it| it.starts_with(service));
        let attributes = text.get(service.len()..).unwrap_or_default();
        let has_namespace = attributes.contains(&format!(".{namespace}.ns."));
        [!has_namespace, *namespace != NamespaceName::default(), !has_service]
    }
}

fn selection(text: &str) -> Option<Selection> {
    let text = text.to_ascii_lowercase();
    let with_port = text.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok());
    let host = with_port.map_or(text.as_str(), |(host, _)| host);
    let Some(labels) = host.strip_suffix('.').unwrap_or(host).strip_suffix(DOMAIN) else {
        return Selection::new(host);
    };
    let labels: Vec<&str> = labels.split('.').collect();
    Selection::parse(&labels).and_then(|(names, selection)| (!names.is_empty()).then_some(selection))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(namespace: &str, service: &str) -> ServiceKey {
        ServiceKey {
            namespace: namespace.parse().unwrap(),
            service: service.parse().unwrap(),
        }
    }

    #[test]
    fn names_of_dns_and_short_ones_have_a_service() {
        let cases = [
            ("web", Some(key("default", "web"))),
            ("Web:8080", Some(key("default", "web"))),
            ("my.web", Some(key("default", "my.web"))),
            ("web.service.prod.ns.quorate.:80", Some(key("prod", "web"))),
            ("_web._grpc.service.quorate", Some(key("default", "web"))),
            ("service.quorate", None),
            ("web.quorate", None),
            ("prod/web", None),
            ("[::1]:80", None),
        ];
        for (text, service) in cases {
            assert_eq!(Name::parse(text.as_bytes()).unwrap().service, service, "{text}");
        }
        for invalid in [&b""[..], b"a b", b"\xff", &[b'a'; NAME_LEN_MAX + 1]] {
            assert_eq!(Name::parse(invalid), None);
        }
    }

    #[test]
    fn name_selects_its_own_spelling_of_namespace_and_service() {
        for namespaces in [["Web", "web"], ["Default", "default"]] {
            let keys = namespaces.map(|namespace| ["Web", "web"].map(|service| key(namespace, service)));
            for own in keys.as_flattened() {
                let name = Name::of_service(own).unwrap();
                let closest = keys.as_flattened().iter().min_by_key(|key| name.misspellings(key));
                assert_eq!(closest, Some(own), "{}", name.text);
            }
        }
    }

    #[test]
    fn name_of_a_service_leads_back_to_it() {
        let text = |namespace, service| Name::of_service(&key(namespace, service)).map(|name| name.text);
        assert_eq!(text("default", "Web").as_deref(), Some("Web"));
        assert_eq!(text("prod", "web").as_deref(), Some("web.service.prod.ns.quorate"));
        assert_eq!(
            text("default", "a.quorate").as_deref(),
            Some("a.quorate.service.default.ns.quorate")
        );
        assert_eq!(text("prod", "_web._grpc"), None);
        let (namespace, service) = ("n".repeat(64), "s".repeat(128));
        assert!(Name::of_service(&key(&namespace, &service)).is_some());
    }
}
