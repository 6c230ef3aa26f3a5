//! Addresses of members.

use std::{fmt, net::SocketAddr, num::NonZeroU16, str::FromStr};

use serde::{Deserialize, Serialize};

use crate::{Address, InvalidValue, Port};

/// The address of a member's peer or client listener: `host:port`, or `[address]:port` for IPv6.
///
/// [`FromStr`] also reads stored values. Use [`MemberAddress::from_input`] for text from users and clients.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct MemberAddress {
    host: Address,
    port: Port,
}

/// The entries of a list of addresses as users write it: separated by commas or white space, also after the last entry.
pub fn split_list(text: &str) -> impl Iterator<Item = &str> {
    let entries = text.split(|c: char| c == ',' || c.is_whitespace());
    entries.filter(|entry| !entry.is_empty())
}

// === impl MemberAddress ===

impl MemberAddress {
    /// The default port for clients.
    pub const CLIENT_PORT: Port = Port::new(NonZeroU16::new(7300).expect("it is not 0"));

    /// The default port for other members.
    pub const PEER_PORT: Port = Port::new(NonZeroU16::new(7400).expect("it is not 0"));

    /// The address with this host and port.
    pub fn new(host: Address, port: Port) -> Self {
        Self { host, port }
    }

    /// Parses text from a command line, a configuration or a request. Also accepts surrounding spaces, the prefix
    /// `http://`, a final slash, and the final dot of a fully qualified name.
    pub fn from_input(text: &str) -> Result<Self, InvalidValue> {
        Self::from_input_or(text, None)
    }

    /// Like [`MemberAddress::from_input`], with [`MemberAddress::CLIENT_PORT`] if the text has no port.
    pub fn client_from_input(text: &str) -> Result<Self, InvalidValue> {
        Self::from_input_or(text, Some(Self::CLIENT_PORT))
    }

    /// Like [`MemberAddress::from_input`], with [`MemberAddress::PEER_PORT`] if the text has no port.
    pub fn peer_from_input(text: &str) -> Result<Self, InvalidValue> {
        Self::from_input_or(text, Some(Self::PEER_PORT))
    }

    /// Like [`MemberAddress::from_input`]. With a `default_port`, the text needs no port.
    pub fn from_input_or(text: &str, default_port: Option<Port>) -> Result<Self, InvalidValue> {
        let text = text.trim();
        let bare = match text.split_once("://") {
            None => text,
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("http") => rest,
            Some((scheme, _)) => {
                let problem = format!("{text:?} begins with {scheme}://; write host:port or http://host:port");
                return Err(InvalidValue::new("address of a member", problem));
            }
        };
        let bare = bare.strip_suffix('/').unwrap_or(bare);
        // An IPv6 address needs brackets also without a port, because its last group could be meant as the port.
        let Some(port) = default_port.filter(|_| !bare.contains(':') || bare.ends_with(']')) else {
            return Self::parse(bare, Address::from_input);
        };
        let host = Address::from_input(bare).map_err(|error| {
            let problem = format!("{bare:?} is not a host or host:port: {}", error.problem());
            InvalidValue::new("address of a member", problem)
        })?;
        Ok(Self::new(host, port))
    }

    fn parse(text: &str, host_from: fn(&str) -> Result<Address, InvalidValue>) -> Result<Self, InvalidValue> {
        let invalid = |problem: &str| InvalidValue::new("address of a member", format!("{text:?} {problem}"));
        let (host, port) = text
            .rsplit_once(':')
            .ok_or_else(|| invalid("has no port; write it as host:port"))?;
        let host = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
            Some(inner) => inner,
            None if host.contains(':') => return Err(invalid("is not host:port; put an IPv6 address in brackets")),
            None => host,
        };
        let with_reason = |error: InvalidValue| invalid(&format!("is not host:port: {}", error.problem()));
        Ok(Self::new(
            host_from(host).map_err(with_reason)?,
            port.parse().map_err(with_reason)?,
        ))
    }

    /// IP address or host name of the member.
    pub fn host(&self) -> &Address {
        &self.host
    }

    /// Port of the listener.
    pub fn port(&self) -> Port {
        self.port
    }
}

impl TryFrom<SocketAddr> for MemberAddress {
    type Error = InvalidValue;

    fn try_from(address: SocketAddr) -> Result<Self, InvalidValue> {
        Ok(Self::new(address.ip().into(), address.port().try_into()?))
    }
}

impl FromStr for MemberAddress {
    type Err = InvalidValue;

    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        Self::parse(text, str::parse)
    }
}

impl TryFrom<String> for MemberAddress {
    type Error = InvalidValue;

    fn try_from(text: String) -> Result<Self, InvalidValue> {
        text.parse()
    }
}

impl From<MemberAddress> for String {
    fn from(address: MemberAddress) -> Self {
        address.to_string()
    }
}

impl fmt::Display for MemberAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.ip() {
            Some(ip) => SocketAddr::new(ip, self.port.get()).fmt(f),
            None => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn displayed_address_parses_to_the_same_text() {
        for text in ["127.0.0.1:7300", "[::1]:7400", "node-1.example.com:1"] {
            assert_eq!(text.parse::<MemberAddress>().unwrap().to_string(), text);
        }
    }

    #[test]
    fn from_input_accepts_urls_spaces_and_a_final_dot() {
        for (text, shown) in [
            ("http://127.0.0.1:7300", "127.0.0.1:7300"),
            ("HTTP://[::1]:7300/", "[::1]:7300"),
            ("node-1:7300/", "node-1:7300"),
            (" node-1:7400\n", "node-1:7400"),
            (
                "web.default.svc.cluster.local.:7400",
                "web.default.svc.cluster.local:7400",
            ),
            ("shop_web_1:7400", "shop_web_1:7400"),
        ] {
            assert_eq!(MemberAddress::from_input(text).unwrap().to_string(), shown);
        }
    }

    #[test]
    fn from_input_rejects_other_schemes_and_paths() {
        for (text, reason) in [
            ("https://node-1:7300", "write host:port or http://host:port"),
            ("http://node-1:7300/v1", "1–65535"),
            ("http://node-1", "has no port"),
        ] {
            let message = MemberAddress::from_input(text).unwrap_err().to_string();
            assert!(message.contains(reason), "{message}");
        }
    }

    #[test]
    fn stored_addresses_have_one_form() {
        for text in ["http://node-1:7300", "node-1:7300/", " node-1:7300", "node-1.:7300"] {
            assert!(text.parse::<MemberAddress>().is_err(), "{text:?}");
        }
    }

    #[test]
    fn invalid_addresses_are_rejected_with_the_reason() {
        for (text, reason) in [
            ("127.0.0.1", "has no port"),
            ("::1:7300", "brackets"),
            ("host:0", "1–65535"),
            ("host:65536", "1–65535"),
            (":7300", "it is empty"),
            ("", "has no port"),
        ] {
            let message = text.parse::<MemberAddress>().unwrap_err().to_string();
            assert!(message.contains(reason), "{message}");
        }
    }

    #[test]
    fn missing_port_is_the_default_of_the_listener() {
        for (text, shown) in [
            (" node-1. ", "node-1:7400"),
            ("http://10.0.0.1/", "10.0.0.1:7400"),
            ("[::1]", "[::1]:7400"),
            ("node-1:1", "node-1:1"),
        ] {
            assert_eq!(MemberAddress::peer_from_input(text).unwrap().to_string(), shown);
        }
        assert_eq!(MemberAddress::client_from_input("a").unwrap().to_string(), "a:7300");
        for text in ["", "7400", "node-1:", "::1", "fd00::1:7400", "node-1/v1", "[node-1]"] {
            assert!(MemberAddress::peer_from_input(text).is_err(), "{text:?}");
        }
    }

    #[test]
    fn lists_may_have_spaces_and_a_trailing_comma() {
        assert_eq!(split_list(" a, b:1 c,\n").collect::<Vec<_>>(), ["a", "b:1", "c"]);
    }
}
