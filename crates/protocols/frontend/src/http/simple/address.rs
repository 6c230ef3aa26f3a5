//! Addresses as scripts write them.

use quorate_model::{InvalidValue, MemberUrl, UrlScheme};
use quorate_proto::{convert::InvalidField, registry::Endpoint};

/// The endpoint at `address`, which is a host with `port`, or `host:port`, or a URL.
pub(super) fn endpoint(address: &str, port: Option<&str>) -> Result<Endpoint, InvalidField> {
    let invalid = |problem: &str| InvalidField::new("address", InvalidValue::new("address", problem));
    if let Some(port) = port {
        let port = port.trim().parse();
        return Ok(Endpoint {
            address: address.trim().trim_matches(['[', ']']).to_owned(),
            port: port.map_err(|_| InvalidField::new("port", InvalidValue::new("port", "it is not a number")))?,
            protocol: String::new(),
        });
    }
    let parsed = MemberUrl::from_input_or(address, None);
    let MemberUrl { scheme, address } = parsed.map_err(|error| invalid(error.problem()))?;
    Ok(Endpoint {
        address: address.host().to_string(),
        port: address.port().get().into(),
        protocol: scheme.map_or_default(UrlScheme::as_str).to_owned(),
    })
}

/// Host and port of an endpoint.
pub(super) fn text(endpoint: &Endpoint) -> String {
    let Endpoint { address, port, .. } = endpoint;
    if address.contains(':') {
        format!("[{address}]:{port}")
    } else {
        format!("{address}:{port}")
    }
}

/// An instance id for an endpoint: brackets are not allowed there.
pub(super) fn id(endpoint: &Endpoint) -> String {
    format!("{}:{}", endpoint.address, endpoint.port)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_may_be_a_host_with_a_port_or_a_url() {
        for (address, port, expected) in [
            ("10.0.0.1", Some("8080"), "10.0.0.1:8080"),
            ("10.0.0.1:8080", None, "10.0.0.1:8080"),
            ("http://web-1.example:80/", None, "web-1.example:80"),
            ("[::1]:443", None, "[::1]:443"),
            ("[::1]", Some("443"), "[::1]:443"),
        ] {
            assert_eq!(text(&endpoint(address, port).unwrap()), expected);
        }
        assert_eq!(endpoint("https://web-1:443", None).unwrap().protocol, "https");
        for (address, port) in [("10.0.0.1", None), ("10.0.0.1", Some("x")), ("", None)] {
            assert!(endpoint(address, port).is_err(), "{address:?} {port:?}");
        }
    }
}
