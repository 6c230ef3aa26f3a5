//! The entries of the instance filter on which the records of a forwarded response depend.
//!
//! Only the voter knows the service of a new name, and the host names behind its looked-up addresses.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv6Addr},
};

use quorate_model::Address;

use super::instance_filter::ServiceDigests;

/// Many host names may have the same address, which is omitted when this many of them are gone.
const PATHS_PER_ADDRESS_MAX: usize = 4;

/// The paths of an answer: those of the addresses in the longest response, in less than 1 MiB.
const PATHS_MAX: usize = 4_096;

/// The approximate memory of a path.
const PATH_LEN: usize = 200;

/// The filter entries of the registered hosts that lead to an address, through names in our domains.
pub(crate) type Path = Vec<u64>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Provenance {
    service: ServiceDigests,
    /// The addresses that the service has through host names.
    paths: BTreeMap<IpAddr, Vec<Path>>,
}

impl Provenance {
    pub(crate) fn new(service: ServiceDigests, all: impl IntoIterator<Item = (IpAddr, Path)>) -> Self {
        let (mut paths, mut count) = (BTreeMap::<IpAddr, Vec<Path>>::new(), 0);
        for (address, path) in all {
            let known = paths.entry(address.to_canonical()).or_default();
            if known.len() < PATHS_PER_ADDRESS_MAX {
                known.push(path);
                count += 1;
            }
            if count == PATHS_MAX {
                break;
            }
        }
        Self { service, paths }
    }

    /// Whether a record still leads to an instance. `are_live` searches the filters.
    pub(crate) fn is_live(&self, host: &Address, port: u16, are_live: impl Fn(&[u64]) -> bool) -> bool {
        let paths = host
            .ip()
            .filter(|_| port == 0)
            .and_then(|ip| self.paths.get(&ip.to_canonical()));
        are_live(&self.service.endpoint(host, port)) || paths.into_iter().flatten().any(|path| are_live(path))
    }

    pub(crate) fn memory(&self) -> usize {
        self.paths.values().map(|paths| paths.len() * PATH_LEN).sum()
    }

    /// The service, and for each path of `addresses` that fits into a record: the address, a count, and the entries.
    pub(crate) fn encode(&self, addresses: &BTreeSet<IpAddr>) -> Vec<u8> {
        let mut bytes = self.service.0.to_be_bytes().to_vec();
        for address in addresses {
            for path in self.paths.get(&address.to_canonical()).into_iter().flatten() {
                let len = bytes.len();
                bytes.extend(match address {
                    IpAddr::V4(ip) => ip.to_ipv6_mapped().octets(),
                    IpAddr::V6(ip) => ip.octets(),
                });
                bytes.push(u8::try_from(path.len()).expect("few host names lead to each other"));
                bytes.extend(path.iter().flat_map(|entry| entry.to_be_bytes()));
                if bytes.len() > u16::MAX.into() {
                    bytes.truncate(len);
                }
            }
        }
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let ((service, mut rest), mut paths) = (bytes.split_first_chunk()?, Vec::new());
        while !rest.is_empty() {
            let (&[address @ .., count], following) = rest.split_first_chunk::<17>()?;
            let (entries, following) = following.split_at_checked(usize::from(count) * size_of::<u64>())?;
            let path = entries.as_chunks().0.iter().copied().map(u64::from_be_bytes);
            paths.push((Ipv6Addr::from(address).into(), path.collect()));
            rest = following;
        }
        Some(Self::new(ServiceDigests(u64::from_be_bytes(*service)), paths))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_is_live_while_all_entries_of_one_path_are_live() {
        let address = IpAddr::from([10, 0, 0, 1]);
        let sent = Provenance::new(ServiceDigests(9), [(address, vec![1, 2]), (address, vec![3])]);
        let bytes = sent.encode(&[address].into());
        assert_eq!(Provenance::decode(&bytes[..bytes.len() - 1]), None);
        let received = Provenance::decode(&bytes).unwrap();
        for (live, expected) in [(&[1, 2][..], true), (&[3], true), (&[1], false), (&[2], false)] {
            let are_live = |path: &[u64]| path.iter().all(|entry| live.contains(entry));
            assert_eq!(received.is_live(&address.into(), 0, are_live), expected, "{live:?}");
        }
    }
}
