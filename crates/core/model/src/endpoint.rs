//! Endpoints: addresses, ports and protocols of instances.

use std::{fmt, num::NonZeroU16, slice, str::FromStr};

use crate::{Address, FeatureLevel, InvalidValue, ProtocolName, error::check_count, limits, names::share_optional};

/// A TCP or UDP port: 1–65535.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Port(NonZeroU16);

/// One way to reach an instance.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Endpoint {
    /// IP address or host name.
    pub address: Address,
    /// Port.
    pub port: Port,
    /// Protocol, if known.
    pub protocol: Option<ProtocolName>,
}

/// The endpoints of an instance in the order of the registration: at least one, at most [`limits::ENDPOINTS_MAX`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Endpoints(EndpointList);

/// Stores a single endpoint inline. Most instances have one, and there may be a million instances.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum EndpointList {
    One(Endpoint),
    /// At least two.
    Many(Box<[Endpoint]>),
}

// === impl Port ===

impl Port {
    /// Wraps the number.
    pub const fn new(port: NonZeroU16) -> Self {
        Self(port)
    }

    /// The number, 1–65535.
    pub const fn get(self) -> u16 {
        self.0.get()
    }

    fn out_of_range(found: impl fmt::Display) -> InvalidValue {
        InvalidValue::new("port", format!("{found} is not one of 1–65535"))
    }
}

impl TryFrom<u32> for Port {
    type Error = InvalidValue;

    fn try_from(port: u32) -> Result<Self, InvalidValue> {
        u16::try_from(port)
            .ok()
            .and_then(NonZeroU16::new)
            .map(Self)
            .ok_or_else(|| Self::out_of_range(port))
    }
}

impl TryFrom<u16> for Port {
    type Error = InvalidValue;

    fn try_from(port: u16) -> Result<Self, InvalidValue> {
        Self::try_from(u32::from(port))
    }
}

impl FromStr for Port {
    type Err = InvalidValue;

    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        let port: u32 = text.parse().map_err(|_| Self::out_of_range(format_args!("{text:?}")))?;
        Self::try_from(port)
    }
}

impl fmt::Display for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

// === impl Endpoint ===

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.address.ip() {
            Some(ip) => std::net::SocketAddr::new(ip, self.port.get()).fmt(f),
            None => write!(f, "{}:{}", self.address, self.port),
        }
    }
}

// === impl Endpoints ===

impl Endpoints {
    /// The endpoints, at least one.
    pub fn as_slice(&self) -> &[Endpoint] {
        match &self.0 {
            EndpointList::One(one) => slice::from_ref(one),
            EndpointList::Many(many) => many,
        }
    }

    /// Iterates over the endpoints in order.
    pub fn iter(&self) -> slice::Iter<'_, Endpoint> {
        self.as_slice().iter()
    }

    /// The lowest feature level at which the endpoints can be stored.
    pub fn required_level(&self) -> FeatureLevel {
        let levels = self.iter().map(|endpoint| endpoint.address.required_level());
        levels.max().unwrap_or_default()
    }

    /// Shares the memory of equal texts with `like`.
    pub(crate) fn share_texts(&mut self, like: &Self) {
        let all = match &mut self.0 {
            EndpointList::One(one) => slice::from_mut(one),
            EndpointList::Many(many) => many,
        };
        for (own, other) in all.iter_mut().zip(like) {
            own.address.share_text(&other.address);
            share_optional(own.protocol.as_mut(), other.protocol.as_ref());
        }
    }
}

impl TryFrom<Vec<Endpoint>> for Endpoints {
    type Error = InvalidValue;

    fn try_from(mut endpoints: Vec<Endpoint>) -> Result<Self, InvalidValue> {
        check_count("endpoints", endpoints.len(), limits::ENDPOINTS_MAX)?;
        let Some(last) = endpoints.pop() else {
            return Err(InvalidValue::new(
                "endpoints",
                "none given; an instance has at least one",
            ));
        };
        if endpoints.is_empty() {
            return Ok(last.into());
        }
        endpoints.push(last);
        Ok(Self(EndpointList::Many(endpoints.into())))
    }
}

impl From<Endpoint> for Endpoints {
    fn from(endpoint: Endpoint) -> Self {
        Self(EndpointList::One(endpoint))
    }
}

impl<'a> IntoIterator for &'a Endpoints {
    type Item = &'a Endpoint;
    type IntoIter = slice::Iter<'a, Endpoint>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn endpoint(address: &str, port: u32) -> Endpoint {
        Endpoint {
            address: address.parse().unwrap(),
            port: Port::try_from(port).unwrap(),
            protocol: None,
        }
    }

    #[test]
    fn ports_are_1_to_65535() {
        for port in [1_u32, 65_535] {
            assert_eq!(u32::from(Port::try_from(port).unwrap().get()), port);
        }
        for bad in [0_u32, 65_536, u32::MAX] {
            let message = Port::try_from(bad).unwrap_err().to_string();
            assert_eq!(message, format!("invalid port: {bad} is not one of 1–65535"));
        }
        for bad in ["", "0", "65536", "-1", "http", "80 "] {
            assert!(bad.parse::<Port>().is_err(), "{bad:?}");
        }
    }

    #[test]
    fn an_instance_has_1_to_16_endpoints() {
        for (count, fits) in [(0, false), (1, true), (16, true), (17, false)] {
            let endpoints = vec![endpoint("10.0.0.1", 80); count];
            assert_eq!(Endpoints::try_from(endpoints).is_ok(), fits, "{count}");
        }
    }

    #[test]
    fn ipv6_is_shown_in_brackets() {
        assert_eq!(endpoint("::1", 80).to_string(), "[::1]:80");
        assert_eq!(endpoint("a.example", 80).to_string(), "a.example:80");
    }
}
