//! What a request reveals about its caller.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use http::{
    HeaderMap, HeaderName,
    header::{AUTHORIZATION, HOST},
    request::Parts,
    uri::Authority,
};
use ipnet::IpNet;
use quorate_registry::{CallerLabel, Sender};

use crate::{ClientConnection, Protocol, browser::OWN_PAGE};

/// The scheme of the `authorization` header.
const BEARER: &str = "bearer ";

/// The name of a client in the lists of callers.
const CLIENT_ID: HeaderName = HeaderName::from_static("quorate-client-id");

/// Marks the requests of operators, which are no callers of services.
const OPERATOR: HeaderName = HeaderName::from_static("quorate-operator");

const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");

/// The parts of a request that identify its caller.
#[derive(Debug, Clone, Copy)]
pub struct Credentials<'a> {
    /// The token that the client has sent. A protocol with another place for tokens replaces it.
    pub token: Option<&'a str>,
    pub(crate) connection: Option<&'a ClientConnection>,
    /// Absent for protocols other than HTTP.
    pub(crate) headers: Option<&'a HeaderMap>,
    /// The host in the request line, which HTTP/2 sends instead of a header.
    authority: Option<&'a Authority>,
    /// Whether another member has forwarded the request. That member counts the lookups.
    is_forwarded: bool,
    /// The caller that the other member has authenticated.
    pub(crate) sender: Option<&'a Sender>,
}

/// The client of a request. Behind a trusted proxy, these are the properties of its connection to the proxy.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Client<'a> {
    pub(crate) address: Option<SocketAddr>,
    /// The host and the port that it has requested.
    pub(crate) host: Option<&'a str>,
    pub(crate) is_encrypted: bool,
}

// === impl Credentials ===

impl<'a> Credentials<'a> {
    /// The credentials of an HTTP or gRPC request.
    pub fn of_request(head: &'a Parts) -> Self {
        Self {
            token: bearer(&head.headers),
            connection: head.extensions.get(),
            headers: Some(&head.headers),
            authority: head.uri.authority(),
            is_forwarded: false,
            sender: None,
        }
    }

    /// The credentials of a client that has only an address.
    pub fn of_connection(connection: &'a ClientConnection) -> Self {
        Self {
            token: None,
            connection: Some(connection),
            headers: None,
            authority: None,
            is_forwarded: false,
            sender: None,
        }
    }

    /// The credentials of a client whose request has arrived at the peer port.
    pub fn forwarded(connection: &'a ClientConnection, sender: Option<&'a Sender>) -> Self {
        Self {
            is_forwarded: true,
            sender,
            ..Self::of_connection(connection)
        }
    }

    /// How the lookups of the request are counted. An invalid client id is ignored: it is only a label.
    pub(crate) fn label(&self, protocol: Protocol) -> Option<CallerLabel> {
        let header = |name| self.headers.and_then(|headers| headers.get(name));
        (!self.is_forwarded && header(OPERATOR).is_none() && header(OWN_PAGE).is_none()).then(|| CallerLabel {
            api: protocol.name(),
            client: header(CLIENT_ID).and_then(|id| str::from_utf8(id.as_bytes()).ok()?.parse().ok()),
            has_own_token: self.token.is_some(),
        })
    }

    pub(crate) fn client(&self, trusted_proxies: &[IpNet]) -> Client<'a> {
        let host = self.headers.and_then(|headers| text(headers, &HOST));
        let mut client = Client {
            address: self.connection.and_then(ClientConnection::address),
            host: host.or_else(|| self.authority.map(Authority::as_str)),
            is_encrypted: self.connection.is_some_and(ClientConnection::is_encrypted),
        };
        let is_trusted = |address: &SocketAddr| {
            let ip = address.ip().to_canonical();
            trusted_proxies.iter().any(|network| network.contains(&ip))
        };
        let Some(headers) = self.headers.filter(|_| client.address.as_ref().is_some_and(is_trusted)) else {
            return client;
        };
        // Each proxy appends the address of its client. Those before an untrusted one may be invented.
        for address in list(headers, &FORWARDED_FOR).rev().map_while(forwarded_address) {
            // A loopback address stands for the host of the proxy, and not for that of this member.
            if !is_local(address) || client.address.is_some_and(is_local) {
                client.address = Some(address);
            }
            if !is_trusted(&address) {
                break;
            }
        }
        client.host = list(headers, &FORWARDED_HOST).next_back().or(client.host);
        if let Some(scheme) = list(headers, &FORWARDED_PROTO).next_back() {
            client.is_encrypted = scheme.eq_ignore_ascii_case("https");
        }
        client
    }
}

/// The value of a header. A value that is not text counts as present, and equals no valid one.
pub(crate) fn text<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a str> {
    headers.get(name).map(|value| value.to_str().unwrap_or("?"))
}

/// The elements of a header that is a list, from all its lines.
fn list<'a>(headers: &'a HeaderMap, name: &HeaderName) -> impl DoubleEndedIterator<Item = &'a str> + use<'a> {
    let lines = headers.get_all(name).into_iter();
    // The element of the proxy counts also if the client has put other bytes before it.
    let elements = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b','));
    elements.map(|element| str::from_utf8(element).unwrap_or("?").trim())
}

fn is_local(address: SocketAddr) -> bool {
    address.ip().to_canonical().is_loopback()
}

/// An address with or without a port. The port 0 stands for an unknown one.
fn forwarded_address(text: &str) -> Option<SocketAddr> {
    let without_port = text.trim_matches(['[', ']']).parse().map(|ip: IpAddr| (ip, 0).into());
    let address: SocketAddr = without_port.or_else(|_| text.parse()).ok()?;
    // An address in 0.0.0.0/8 counts as unspecified, because the limits use such addresses for the tasks of a member.
    let is_reserved = matches!(address.ip().to_canonical(), IpAddr::V4(ip) if ip.octets()[0] == 0);
    Some(if is_reserved {
        (Ipv6Addr::UNSPECIFIED, 0).into()
    } else {
        address
    })
}

/// The token in the headers. A malformed header counts as a malformed token, and not as none.
fn bearer(headers: &HeaderMap) -> Option<&str> {
    let value = text(headers, &AUTHORIZATION)?;
    let is_bearer = value
        .get(..BEARER.len())
        .is_some_and(|scheme| scheme.eq_ignore_ascii_case(BEARER));
    Some(if is_bearer { value[BEARER.len()..].trim() } else { "" })
}

#[cfg(test)]
mod tests {
    use http::{HeaderValue, Request};
    use proptest::prelude::*;
    use quorate_fuzz::Fuzz;

    use super::*;

    fn head(peer: &str, headers: &[(&str, &[u8])]) -> Option<Parts> {
        let connection = ClientConnection::from(peer.parse::<SocketAddr>().unwrap());
        let mut request = Request::builder().extension(connection).header(HOST, "member:7300");
        for (name, value) in headers {
            request = request.header(*name, HeaderValue::from_bytes(value).ok()?);
        }
        Some(request.body(()).unwrap().into_parts().0)
    }

    fn client(head: &Parts) -> Client<'_> {
        Credentials::of_request(head).client(&["10.0.0.0/24".parse().unwrap()])
    }

    #[test]
    fn token_is_read_from_the_authorization_header() {
        assert_eq!(bearer(&HeaderMap::new()), None);
        for (value, token) in [
            ("Bearer qrt_1", "qrt_1"),
            ("bearer qrt_1", "qrt_1"),
            ("BEARER  qrt_1 ", "qrt_1"),
            ("Basic dXNlcg==", ""),
            ("qrt_1", ""),
            ("Bearer", ""),
        ] {
            let head = head("10.0.0.1:1", &[("authorization", value.as_bytes())]).unwrap();
            assert_eq!(Credentials::of_request(&head).token, Some(token), "{value}");
        }
    }

    #[test]
    fn address_is_the_last_one_that_a_trusted_proxy_has_added() {
        for (peer, forwarded, expected) in [
            ("10.0.0.1:5", &b"192.0.2.7"[..], "192.0.2.7:0"),
            ("[::ffff:10.0.0.1]:5", b"192.0.2.7:80", "192.0.2.7:80"),
            ("10.0.0.1:5", b"192.0.2.99, 192.0.2.7, 10.0.0.2", "192.0.2.7:0"),
            ("10.0.0.1:5", b"\xff, [2001:db8::1]", "[2001:db8::1]:0"),
            ("10.0.0.1:5", b"192.0.2.99, unknown", "10.0.0.1:5"),
            ("10.0.0.1:5", b"127.0.0.1", "10.0.0.1:5"),
            ("10.0.0.1:5", b"0.0.0.1", "[::]:0"),
            ("10.0.0.1:5", b"192.0.2.99, ::ffff:0.0.1.1", "[::]:0"),
            ("10.0.1.1:5", b"192.0.2.7", "10.0.1.1:5"),
        ] {
            let head = head(peer, &[("x-forwarded-for", forwarded)]).unwrap();
            assert_eq!(client(&head).address.unwrap().to_string(), expected);
        }
    }

    #[test]
    fn forwarded_host_and_scheme_count_only_from_a_trusted_proxy() {
        let headers: [(&str, &[u8]); 2] = [
            ("x-forwarded-host", b"registry.example"),
            ("x-forwarded-proto", b"https"),
        ];
        for (peer, host, is_encrypted) in [
            ("10.0.0.1:5", "registry.example", true),
            ("10.0.1.1:5", "member:7300", false),
        ] {
            let head = head(peer, &headers).unwrap();
            let client = client(&head);
            assert_eq!((client.host, client.is_encrypted), (Some(host), is_encrypted));
        }
    }

    #[test]
    fn damaged_headers_do_not_panic() {
        let valid = "Bearer [!-~]{1,40}, 192\\.0\\.2\\.[1-9]".prop_map(String::into_bytes);
        Fuzz::new("credentials", valid).decodes(|value| {
            let head = head("10.0.0.1:5", &[("authorization", value), ("x-forwarded-for", value)]);
            head.is_some_and(|head| client(&head).address.is_some_and(|address| address.port() == 0))
        });
    }
}
