//! The networks that a member refuses to probe.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    sync::LazyLock,
};

use ipnet::IpNet;
use quorate_model::InvalidValue;

/// The networks whose addresses lead to a different host on each machine. They are refused by default.
const LOCAL: &[&str] = &[
    // "This" network and the unspecified address, which is this machine on many systems.
    "0.0.0.0/8",
    "::/128",
    // Loopback: services that listen there trust every local process, and instances rarely run beside a member.
    "127.0.0.0/8",
    "::1/128",
    // Link-local: includes the addresses at which clouds serve the credentials of a machine.
    "169.254.0.0/16",
    "fe80::/10",
];

static LOCAL_NETWORKS: LazyLock<Vec<IpNet>> = LazyLock::new(|| {
    LOCAL
        .iter()
        .map(|text| parse_network(text).expect("the network is valid"))
        .collect()
});

/// The other networks that are refused by default.
const REFUSED_BY_DEFAULT: &[&str] = &[
    // Further metadata addresses: Azure, Alibaba, Oracle, AWS and Google.
    "168.63.129.16/32",
    "100.100.100.200/32",
    "192.0.0.192/32",
    "fd00:ec2::254/128",
    "fd20:ce::254/128",
    // Multicast and broadcast: one probe would cause many responses.
    "224.0.0.0/4",
    "ff00::/8",
    "255.255.255.255/32",
];

/// The maximum number of refused networks, and that of allowed ones. Each probe is compared with all of them, and a
/// longer list is probably a mistake.
const NETWORKS_MAX: usize = 256;

/// Decides which addresses may be probed: all except those in refused networks, unless an allowed network contains
/// them.
///
/// An IPv6 address that leads to an IPv4 address counts as both: neither may be refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProbePolicy {
    refused: Box<[IpNet]>,
    allowed: Box<[IpNet]>,
    /// Refused even if an allowed network contains them.
    local: &'static [IpNet],
}

/// Parses networks in CIDR notation, such as `10.0.0.0/8`. Host bits may be set.
pub fn parse_networks(texts: &[String]) -> Result<Vec<IpNet>, InvalidValue> {
    texts.iter().map(|text| parse_network(text)).collect()
}

/// Parses the two parts with the standard library: the parser of `ipnet` accepts fewer spellings of the prefix length,
/// and its errors do not contain the reason.
fn parse_network(text: &str) -> Result<IpNet, InvalidValue> {
    let invalid = |problem: &str| InvalidValue::new("network", format!("{text:?} {problem}"));
    let (address, prefix_len) = text
        .split_once('/')
        .ok_or_else(|| invalid("is not an address, a slash and a prefix length"))?;
    let address: IpAddr = address
        .parse()
        .map_err(|_| invalid("does not begin with an IP address"))?;
    let network = prefix_len.parse().ok().and_then(|len| IpNet::new(address, len).ok());
    network.ok_or_else(|| invalid("does not end with a prefix length that is valid for the address"))
}

// === impl ProbePolicy ===

impl ProbePolicy {
    /// Refuses the addresses in these networks.
    pub fn new(refused: Vec<IpNet>) -> Result<Self, InvalidValue> {
        Ok(Self {
            refused: checked_count("refused networks", refused)?,
            allowed: Box::default(),
            local: &[],
        })
    }

    /// Allows the addresses in these networks although they are in refused ones.
    pub fn allow(self, allowed: Vec<IpNet>) -> Result<Self, InvalidValue> {
        let allowed = checked_count("allowed networks", allowed)?;
        Ok(Self { allowed, ..self })
    }

    /// The same policy without the addresses that lead to a different host on each member.
    pub(crate) fn without_local_networks(&self) -> Self {
        Self {
            local: &LOCAL_NETWORKS,
            ..self.clone()
        }
    }

    /// The refused networks.
    pub fn refused_networks(&self) -> impl Iterator<Item = &IpNet> {
        self.refused.iter()
    }

    /// Returns the refused network that contains `ip`, if the address must not be probed.
    pub fn refused_by(&self, ip: IpAddr) -> Option<IpNet> {
        let inner = match ip {
            IpAddr::V4(_) => Vec::new(),
            IpAddr::V6(ip) => embedded_ipv4(ip),
        };
        let mut forms = std::iter::once(ip).chain(inner.into_iter().map(IpAddr::V4));
        forms.find_map(|ip| self.refused_form_by(ip))
    }

    /// Whether `ip` may get any request if it is an address of this host. Loopback addresses lead to the same host, so
    /// a policy that permits them permits this too.
    pub(crate) fn opens_own_address(&self, ip: IpAddr) -> bool {
        let is_listed = self.allowed.iter().any(|network| network.contains(&ip.to_canonical()));
        is_listed || self.refused_by(Ipv4Addr::LOCALHOST.into()).is_none()
    }

    fn refused_form_by(&self, ip: IpAddr) -> Option<IpNet> {
        let contains_ip = |network: &&IpNet| network.contains(&ip);
        if let Some(local) = self.local.iter().find(contains_ip) {
            return Some(*local);
        }
        let refusing = self.refused.iter().find(contains_ip)?;
        self.allowed.iter().find(contains_ip).is_none().then_some(*refusing)
    }
}

impl Default for ProbePolicy {
    fn default() -> Self {
        let refused = LOCAL
            .iter()
            .chain(REFUSED_BY_DEFAULT)
            .map(|network| parse_network(network));
        let refused: Result<Vec<IpNet>, InvalidValue> = refused.collect();
        Self::new(refused.expect("the default networks are valid")).expect("the default list is short")
    }
}

fn checked_count(what: &'static str, networks: Vec<IpNet>) -> Result<Box<[IpNet]>, InvalidValue> {
    if networks.len() > NETWORKS_MAX {
        let problem = format!("{} are over the limit of {NETWORKS_MAX}", networks.len());
        return Err(InvalidValue::new(what, problem));
    }
    Ok(networks.into())
}

/// The IPv4 addresses that an IPv6 address may lead to: mapped, compatible, translated (SIIT, NAT64) or tunnelled
/// (6to4, Teredo, ISATAP).
fn embedded_ipv4(ip: Ipv6Addr) -> Vec<Ipv4Addr> {
    let two = |high: u16, low: u16| Ipv4Addr::from_bits(u32::from(high) << 16 | u32::from(low));
    match ip.segments() {
        // The unspecified and the loopback address look like compatible ones, but lead to no IPv4 address.
        [0, 0, 0, 0, 0, 0, 0, 0 | 1] => Vec::new(),
        [0, 0, 0, 0, 0, 0xffff | 0, high, low]
        | [0, 0, 0, 0, 0xffff, 0, high, low]
        | [0x64, 0xff9b, 0, 0, 0, 0, high, low]
        | [0x2002, high, low, ..] => vec![two(high, low)],
        [0x64, 0xff9b, 1, ..] => local_nat64(ip),
        // The server, and the client with its bits inverted.
        [0x2001, 0, server_high, server_low, _, _, high, low] => vec![two(server_high, server_low), two(!high, !low)],
        // The ISATAP marker. The two bits before it only say whether the IPv4 address is unique, and do not matter.
        [.., marker, 0x5efe, high, low] if marker & !0x0300 == 0 => vec![two(high, low)],
        _ => Vec::new(),
    }
}

/// The IPv4 addresses that an address in the network of local translators (RFC 8215) may lead to.
///
/// Only those translators know the length of their prefix, and with it the position of the IPv4 address. So every
/// position counts: after 48, 56, 64 and 96 bits, without the ninth byte, which is never part of the address (RFC
/// 6052). A position without an address begins with 0.
fn local_nat64(ip: Ipv6Addr) -> Vec<Ipv4Addr> {
    let bytes = ip.octets();
    let positions = [[6, 7, 9, 10], [7, 9, 10, 11], [9, 10, 11, 12], [12, 13, 14, 15]];
    let addresses = positions.map(|position| Ipv4Addr::from(position.map(|at| bytes[at])));
    addresses.into_iter().filter(|ip| ip.octets()[0] != 0).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn network(text: &str) -> IpNet {
        parse_network(text).unwrap()
    }

    fn refused(ip: &str) -> bool {
        ProbePolicy::default().refused_by(ip.parse().unwrap()).is_some()
    }

    #[test]
    fn default_policy_refuses_local_metadata_and_multicast_addresses() {
        for ip in [
            "169.254.169.254",
            "169.254.0.0",
            "0.0.0.0",
            "0.1.2.3",
            "224.0.0.1",
            "239.255.255.255",
            "255.255.255.255",
            "::",
            "fe80::1",
            "febf::1",
            "ff02::1",
            "127.0.0.1",
            "127.255.255.254",
            "::1",
            "168.63.129.16",
            "100.100.100.200",
            "192.0.0.192",
            "fd00:ec2::254",
            "fd20:ce::254",
        ] {
            assert!(refused(ip), "{ip}");
        }
        for ip in [
            "10.0.0.1",
            "128.0.0.1",
            "168.63.129.17",
            "100.100.100.201",
            "192.0.0.193",
            "169.253.0.1",
            "8.8.8.8",
            "2001:db8::1",
            "fd00::1",
        ] {
            assert!(!refused(ip), "{ip}");
        }
    }

    #[test]
    fn ipv6_forms_of_a_refused_ipv4_address_are_refused() {
        for ip in [
            "::ffff:169.254.169.254",
            "::169.254.169.254",
            "64:ff9b::169.254.169.254",
            "::ffff:127.0.0.1",
            // SIIT.
            "::ffff:0:169.254.169.254",
            // Local NAT64, with the address after 96, 64, 56 and 48 bits.
            "64:ff9b:1::169.254.169.254",
            "64:ff9b:1:2:3:4:169.254.169.254",
            "64:ff9b:1:2:a9:fea9:fe00:0",
            "64:ff9b:1:2a9:fe:a9fe::",
            "64:ff9b:1:a9fe:a9:fe00::",
            // 6to4.
            "2002:a9fe:a9fe::1",
            // Teredo: the server, and the client with its bits inverted.
            "2001:0:a9fe:a9fe::f5ff:fffe",
            "2001:0:a00:1::5601:5601",
            // ISATAP, with a private and with a unique IPv4 address.
            "2001:db8::5efe:169.254.169.254",
            "2001:db8::200:5efe:169.254.169.254",
        ] {
            assert!(refused(ip), "{ip}");
        }
        for ip in [
            "::ffff:10.0.0.1",
            "::ffff:0:10.0.0.1",
            "64:ff9b:1::10.0.0.1",
            "64:ff9b:1:2:a:0:100:0",
            "64:ff9b:1:a00:0:100::",
            "2002:a00:1::1",
            "2001:0:a00:1::f5ff:fffe",
            "2001:db8::5efe:10.0.0.1",
            // Addresses that only resemble these forms.
            "2001:1::5601:5601",
            "2001:db8::5eff:a9fe:a9fe",
            "2001:db8:0:0:400:5efe:a9fe:a9fe",
        ] {
            assert!(!refused(ip), "{ip}");
        }
    }

    #[test]
    fn ipv6_loopback_is_not_read_as_an_embedded_ipv4_address() {
        // Read as an embedded address it would be 0.0.0.1.
        let policy = ProbePolicy::new(vec![network("0.0.0.0/8")]).unwrap();
        assert_eq!(policy.refused_by("::1".parse().unwrap()), None);
    }

    #[test]
    fn allowed_networks_take_precedence_over_refused_ones() {
        let networks = |texts: &[&str]| texts.iter().map(|text| network(text)).collect::<Vec<_>>();
        let policy = |allowed: &[&str]| ProbePolicy::default().allow(networks(allowed)).unwrap();
        let refused = |allowed: &[&str], ip: &str| policy(allowed).refused_by(ip.parse().unwrap()).is_some();
        let loopback = ["127.0.0.0/8", "::1/128"];
        for ip in ["127.0.0.1", "::1", "::ffff:127.0.0.1"] {
            assert!(!refused(&loopback, ip) && refused(&["127.8.0.0/16"], ip), "{ip}");
        }
        assert!(refused(&loopback, "169.254.169.254"));
        // Allowing an IPv6 address does not allow the IPv4 address that it leads to.
        assert!(refused(&["::/0"], "::ffff:169.254.169.254") && !refused(&["::/0"], "fe80::1"));
    }

    #[test]
    fn network_contains_the_addresses_with_its_prefix() {
        let contains = |text: &str, ip: &str| network(text).contains(&ip.parse::<IpAddr>().unwrap());
        assert!(contains("10.0.0.0/8", "10.255.0.1") && !contains("10.0.0.0/8", "11.0.0.0"));
        assert!(contains("10.1.2.3/32", "10.1.2.3") && !contains("10.1.2.3/32", "10.1.2.2"));
        assert!(contains("10.1.2.3/8", "10.9.9.9") && !contains("10.1.2.3/8", "11.1.2.3"));
        assert!(contains("0.0.0.0/0", "1.2.3.4") && !contains("0.0.0.0/0", "::1"));
        assert!(contains("::/0", "ff::") && !contains("::/0", "1.2.3.4"));
        assert!(contains("fc00::/7", "fdff::1") && !contains("fc00::/7", "fe00::"));
    }

    #[test]
    fn network_is_displayed_as_it_was_configured() {
        for text in ["10.0.0.0/8", "10.1.2.3/8", "::1/128", "0.0.0.0/0"] {
            assert_eq!(network(text).to_string(), text);
        }
    }

    #[test]
    fn prefix_length_may_have_a_sign_or_leading_zeros() {
        for text in ["10.0.0.0/+8", "10.0.0.0/08", "10.0.0.0/0008"] {
            assert_eq!(network(text), network("10.0.0.0/8"), "{text:?}");
        }
        assert_eq!(network("FD00:0:0::/0008"), network("fd00::/8"));
    }

    #[test]
    fn invalid_networks_are_rejected_with_the_reason() {
        let no_prefix = "is not an address, a slash and a prefix length";
        let bad_address = "does not begin with an IP address";
        let bad_prefix = "does not end with a prefix length that is valid for the address";
        for (text, reason) in [
            ("", no_prefix),
            ("10.0.0.0", no_prefix),
            ("localhost", no_prefix),
            ("/8", bad_address),
            ("a/8", bad_address),
            ("10.0.0/8", bad_address),
            ("010.0.0.0/8", bad_address),
            (" 10.0.0.0/8", bad_address),
            ("[::1]/128", bad_address),
            ("fe80::1%1/64", bad_address),
            ("10.0.0.0/", bad_prefix),
            ("10.0.0.0/-1", bad_prefix),
            ("10.0.0.0/33", bad_prefix),
            ("10.0.0.0/8 ", bad_prefix),
            ("10.0.0.0/8/8", bad_prefix),
            ("10.0.0.0/255.0.0.0", bad_prefix),
            ("10.0.0.0/264", bad_prefix),
            ("::/129", bad_prefix),
        ] {
            let error = parse_networks(&["::/0".to_owned(), text.to_owned()]).unwrap_err();
            assert_eq!(error.to_string(), format!("invalid network: {text:?} {reason}"));
        }
    }

    #[test]
    fn policy_limits_the_number_of_networks() {
        let network = network("10.0.0.0/8");
        assert!(ProbePolicy::new(vec![network; 256]).is_ok());
        assert!(ProbePolicy::new(vec![network; 257]).is_err());
        assert!(ProbePolicy::default().allow(vec![network; 256]).is_ok());
        assert!(ProbePolicy::default().allow(vec![network; 257]).is_err());
    }
}
