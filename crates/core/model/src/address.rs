//! Addresses of instances: IP addresses and host names.

use std::{
    fmt,
    net::{IpAddr, Ipv6Addr},
    str::FromStr,
};

use ecow::EcoString;

use crate::{FeatureLevel, InvalidValue, limits, names::share};

/// An IPv4 or IPv6 address, or a host name: RFC 1123 and underscores, in lower case.
///
/// [`FromStr`] also reads stored values. Use [`Address::from_input`] for text from users and clients.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Address(AddressKind);

/// The two kinds of an [`Address`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum AddressKind {
    /// An IPv4 or IPv6 address.
    Ip(IpAddr),
    /// A host name. It is valid if it comes from an [`Address`].
    Host(EcoString),
}

// === impl Address ===

impl Address {
    /// Parses text from a command line, a configuration or a request. Ignores surrounding spaces, and removes the final
    /// dot of a fully qualified name and the brackets of an IPv6 address, so that stored names have one form.
    pub fn from_input(text: &str) -> Result<Self, InvalidValue> {
        let text = text.trim();
        let in_brackets = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        if let Some(ip) = in_brackets.and_then(|inner| inner.parse::<Ipv6Addr>().ok()) {
            return Ok(IpAddr::from(ip).into());
        }
        text.strip_suffix('.').unwrap_or(text).parse()
    }

    /// Rejects an IP address that cannot be connected to: an unspecified, multicast or broadcast address.
    ///
    /// For new input only: such addresses may have been stored before this check existed.
    pub fn check_destination(&self) -> Result<(), InvalidValue> {
        let kind = match self.ip().map(|ip| ip.to_canonical()) {
            Some(ip) if ip.is_unspecified() => "stands for every address of a host",
            Some(ip) if ip.is_multicast() => "is a multicast address",
            Some(IpAddr::V4(ip)) if ip.is_broadcast() => "is the broadcast address",
            Some(_) | None => return Ok(()),
        };
        let problem = format!("{self} {kind} and cannot be connected to; give the address of one host");
        Err(InvalidValue::new("address", problem))
    }

    /// The lowest feature level at which the address can be stored: 1 for a host name with an underscore.
    pub fn required_level(&self) -> FeatureLevel {
        match &self.0 {
            AddressKind::Host(name) if name.contains('_') => FeatureLevel::new(1),
            AddressKind::Host(_) | AddressKind::Ip(_) => FeatureLevel::ZERO,
        }
    }

    /// The kind of the address.
    pub fn kind(&self) -> &AddressKind {
        &self.0
    }

    /// The IP address, unless this is a host name.
    pub fn ip(&self) -> Option<IpAddr> {
        match &self.0 {
            AddressKind::Ip(ip) => Some(*ip),
            AddressKind::Host(_) => None,
        }
    }

    /// The host name, unless this is an IP address.
    pub fn host(&self) -> Option<&str> {
        match &self.0 {
            AddressKind::Ip(_) => None,
            AddressKind::Host(name) => Some(name),
        }
    }

    /// Shares the memory of `like` if the texts are equal.
    pub(crate) fn share_text(&mut self, like: &Self) {
        if let (AddressKind::Host(own), AddressKind::Host(other)) = (&mut self.0, &like.0) {
            share(own, other);
        }
    }
}

impl From<IpAddr> for Address {
    fn from(ip: IpAddr) -> Self {
        Self(AddressKind::Ip(ip))
    }
}

impl FromStr for Address {
    type Err = InvalidValue;

    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        if let Ok(ip) = text.parse() {
            return Ok(Self(AddressKind::Ip(ip)));
        }
        check_host(text).map_err(|problem| {
            InvalidValue::new(
                "address",
                format!("{text:?} is neither an IP address nor a host name: {problem}"),
            )
        })?;
        Ok(Self(AddressKind::Host(text.to_ascii_lowercase().into())))
    }
}

impl TryFrom<&str> for Address {
    type Error = InvalidValue;

    fn try_from(text: &str) -> Result<Self, InvalidValue> {
        text.parse()
    }
}

impl TryFrom<String> for Address {
    type Error = InvalidValue;

    fn try_from(text: String) -> Result<Self, InvalidValue> {
        text.parse()
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            AddressKind::Ip(ip) => ip.fmt(f),
            AddressKind::Host(name) => f.pad(name),
        }
    }
}

impl fmt::Debug for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Address({self})")
    }
}

/// Validates a host name by RFC 1123, and accepts underscores, which container names have. Rejects a numeric last
/// label: the text is a mistyped IPv4 address.
fn check_host(text: &str) -> Result<(), &'static str> {
    if text.is_empty() {
        return Err("it is empty");
    }
    if text.len() > limits::HOST_NAME_LEN_MAX {
        return Err("a host name has at most 253 characters");
    }
    for label in text.split('.') {
        if label.is_empty() || label.len() > limits::HOST_LABEL_LEN_MAX {
            return Err("each part between dots has 1–63 characters");
        }
        if label.starts_with('-') || label.ends_with('-') {
            return Err("a part between dots neither starts nor ends with a hyphen");
        }
        if !label
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'))
        {
            return Err("allowed are A-Z a-z 0-9 - _ and dots between");
        }
    }
    let last = text.rsplit('.').next().unwrap_or(text);
    if last.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err("the last part of a host name is not a number");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn valid_addresses_and_host_names_parse() {
        let longest = [["a"; 63].concat().as_str(); 3].join(".") + "." + &"b".repeat(61);
        assert_eq!(longest.len(), 253);
        for (text, shown) in [
            ("10.0.0.1", "10.0.0.1"),
            ("::1", "::1"),
            ("2001:DB8::0:1", "2001:db8::1"),
            ("localhost", "localhost"),
            ("Web-1.Example.COM", "web-1.example.com"),
            ("3com.com", "3com.com"),
            ("shop_web_1", "shop_web_1"),
            ("_grpc._tcp.example", "_grpc._tcp.example"),
            (longest.as_str(), longest.as_str()),
        ] {
            assert_eq!(Address::try_from(text).unwrap().to_string(), shown);
        }
    }

    #[test]
    fn invalid_addresses_are_rejected() {
        let label = "a".repeat(64);
        let long = [["a"; 63].concat().as_str(); 4].join(".");
        for bad in [
            "",
            " ",
            "a b",
            "a..b",
            ".a",
            "a.",
            "-a",
            "a-",
            "a:80",
            "[::1]",
            "fe80::1%eth0",
            "ä.de",
            "256.1.1.1",
            "1.2.3",
            "10.0.0.1:80",
            "http://a",
            &label,
            &long,
        ] {
            assert!(Address::try_from(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn from_input_removes_spaces_brackets_and_the_final_dot() {
        for (text, shown) in [
            ("web.default.svc.cluster.local.", "web.default.svc.cluster.local"),
            (" 10.0.0.1 ", "10.0.0.1"),
            ("[2001:db8::1]", "2001:db8::1"),
            ("localhost", "localhost"),
        ] {
            assert_eq!(Address::from_input(text).unwrap().to_string(), shown);
        }
        for bad in ["", ".", "a..", "a b", "[::1", "[web]", "[10.0.0.1]"] {
            assert!(Address::from_input(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn check_destination_rejects_unspecified_multicast_and_broadcast_addresses() {
        for (text, part) in [
            ("0.0.0.0", "every address"),
            ("::", "every address"),
            ("::ffff:0.0.0.0", "every address"),
            ("224.0.0.1", "multicast"),
            ("ff02::1", "multicast"),
            ("255.255.255.255", "broadcast"),
        ] {
            let address: Address = text.parse().expect("stored values stay valid");
            let message = address.check_destination().unwrap_err().to_string();
            assert!(message.contains(part), "{message}");
        }
        for fine in ["127.0.0.1", "::1", "10.0.0.255", "169.254.0.1", "fe80::1", "localhost"] {
            assert_eq!(fine.parse::<Address>().unwrap().check_destination(), Ok(()));
        }
    }

    #[test]
    fn host_name_with_underscore_requires_feature_level_1() {
        for (text, level) in [("shop_web_1", 1), ("shop-web-1", 0), ("10.0.0.1", 0)] {
            assert_eq!(text.parse::<Address>().unwrap().required_level().get(), level, "{text}");
        }
    }

    proptest! {
        #[test]
        fn displayed_address_parses_to_the_same_value(text in "[a-zA-Z0-9.:_-]{1,20}") {
            if let Ok(address) = Address::try_from(text) {
                prop_assert_eq!(address.to_string().parse(), Ok(address));
            }
        }
    }
}
