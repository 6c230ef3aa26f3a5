//! Identifies callers for limits.

use std::{
    fmt,
    net::{IpAddr, Ipv6Addr},
};

use quorate_model::TokenId;

/// The bits of an IPv6 address that identify a network. A client can use any address of its network.
const NETWORK_BITS: u32 = 64;

/// The caller to which a request counts: its token if that is valid, or else its address. Otherwise, a client could use
/// up the share of another one by sending the id of its token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum CallerKey {
    /// A valid token of the cluster.
    Token(TokenId),
    /// The administrator token of this member.
    Administrator,
    /// An IPv4 address, or the first address of an IPv6 network.
    Address(IpAddr),
    /// The address is not known.
    Unknown,
}

// === impl CallerKey ===

impl From<IpAddr> for CallerKey {
    fn from(address: IpAddr) -> Self {
        Self::Address(match address.to_canonical() {
            IpAddr::V6(address) => {
                let network = address.to_bits() & (u128::MAX << NETWORK_BITS);
                Ipv6Addr::from_bits(network).into()
            }
            address @ IpAddr::V4(_) => address,
        })
    }
}

impl From<Option<IpAddr>> for CallerKey {
    fn from(address: Option<IpAddr>) -> Self {
        address.map_or(Self::Unknown, Self::from)
    }
}

/// For errors and logs, such as `token 0123456789ab` or `address 10.0.0.1`.
impl fmt::Display for CallerKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Token(id) => write!(f, "token {id}"),
            Self::Administrator => f.write_str("the administrator token"),
            Self::Address(IpAddr::V6(network)) => write!(f, "network {network}/{NETWORK_BITS}"),
            Self::Address(address) => write!(f, "address {address}"),
            Self::Unknown => f.write_str("an unknown address"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(address: &str) -> String {
        CallerKey::from(address.parse::<IpAddr>().unwrap()).to_string()
    }

    #[test]
    fn addresses_of_an_ipv6_network_are_one_caller() {
        assert_eq!(key("2001:db8:1:2:3:4:5:6"), "network 2001:db8:1:2::/64");
        assert_eq!(key("2001:db8:1:2::1"), "network 2001:db8:1:2::/64");
        assert_eq!(key("::ffff:10.0.0.1"), "address 10.0.0.1");
    }
}
