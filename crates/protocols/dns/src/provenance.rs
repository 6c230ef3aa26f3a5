//! The entries of the instance filter on which the records of a forwarded response depend.
//!
//! Only the voter knows the service of a new name, and the host names behind its looked-up addresses.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use quorate_model::Address;

use super::instance_filter::ServiceDigests;

/// Many host names may have the same address. Its further paths fill the encoding up to this length: about 180 paths.
const FURTHER_LEN_MAX: usize = 2_400;

/// The paths that are read: more than a service has instances. An old response omits addresses without a path.
const PATHS_MAX: usize = 16_384;

/// The approximate memory of a path.
const PATH_LEN: usize = 160;

/// The filter entries of the registered hosts that lead to an address, through names in our domains.
pub(crate) type Path = Vec<u64>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Provenance {
    service: ServiceDigests,
    /// By the [`key`] of each address that the service has through host names.
    paths: BTreeMap<[u8; 4], Vec<Path>>,
}

fn key(address: IpAddr) -> [u8; 4] {
    let [a, b, c, d, ..] = ServiceDigests(0).endpoint(&address.into(), 0)[0].to_be_bytes();
    [a, b, c, d]
}

impl Provenance {
    pub(crate) fn new(service: ServiceDigests, all: impl IntoIterator<Item = (IpAddr, Path)>) -> Self {
        let mut paths = BTreeMap::<_, Vec<Path>>::new();
        for (address, path) in all.into_iter().take(PATHS_MAX) {
            paths.entry(key(address)).or_default().push(path);
        }
        Self { service, paths }
    }

    /// Whether a record still leads to an instance. `are_live` searches the filters.
    pub(crate) fn is_live(&self, host: &Address, port: u16, are_live: impl Fn(&[u64]) -> bool) -> bool {
        let paths = host.ip().filter(|_| port == 0).and_then(|ip| self.paths.get(&key(ip)));
        are_live(&self.service.endpoint(host, port)) || paths.into_iter().flatten().any(|path| are_live(path))
    }

    pub(crate) fn memory(&self) -> usize {
        self.paths.values().map(|paths| paths.len() * PATH_LEN).sum()
    }

    /// The service, and for each path of `addresses` that fits into a record: the key, a count, and the entries.
    pub(crate) fn encode(&self, addresses: &BTreeSet<IpAddr>) -> Vec<u8> {
        let mut bytes = self.service.0.to_be_bytes().to_vec();
        let mut known: Vec<_> = addresses
            .iter()
            .filter_map(|it| self.paths.get_key_value(&key(*it)))
            .collect();
        for rank in 0..PATHS_MAX {
            let len_max = if rank == 0 { u16::MAX.into() } else { FURTHER_LEN_MAX };
            known.retain(|(_, paths)| rank < paths.len());
            if known.is_empty() {
                break;
            }
            for (key, path) in known.iter().map(|(key, paths)| (*key, &paths[rank])) {
                let len = bytes.len();
                bytes.extend(key);
                bytes.push(u8::try_from(path.len()).expect("few host names lead to each other"));
                bytes.extend(path.iter().flat_map(|entry| entry.to_be_bytes()));
                if bytes.len() > len_max {
                    bytes.truncate(len);
                    return bytes;
                }
            }
        }
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let ((service, mut rest), mut paths) = (bytes.split_first_chunk()?, BTreeMap::<_, Vec<Path>>::new());
        while !rest.is_empty() {
            let (&[key @ .., count], following) = rest.split_first_chunk::<5>()?;
            let (entries, following) = following.split_at_checked(usize::from(count) * size_of::<u64>())?;
            let path = entries.as_chunks().0.iter().copied().map(u64::from_be_bytes);
            paths.entry(key).or_default().push(path.collect());
            rest = following;
        }
        let service = ServiceDigests(u64::from_be_bytes(*service));
        Some(Self { service, paths })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_of_many_host_names_keeps_their_address() {
        let address = IpAddr::from([10, 0, 0, 1]);
        let sent = Provenance::new(ServiceDigests(9), (1..=180).map(|entry| (address, vec![entry])));
        let received = Provenance::decode(&sent.encode(&[address].into())).unwrap();
        assert!(received.is_live(&address.into(), 0, |path| path == [180]));
    }

    #[test]
    fn each_address_of_the_longest_response_keeps_a_path() {
        let addresses: BTreeSet<IpAddr> = (0..4_000_u32).map(|number| number.to_be_bytes().into()).collect();
        let paths = addresses.iter().flat_map(|address| vec![(*address, vec![1]); 4]);
        let received = Provenance::decode(&Provenance::new(ServiceDigests(9), paths).encode(&addresses)).unwrap();
        assert!(
            addresses
                .into_iter()
                .all(|it| received.is_live(&it.into(), 0, |path| path == [1]))
        );
    }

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
