//! Encoded records.
//!
//! The owner of each answer is a pointer to the question, and names in its data are written out. So its bytes do not
//! depend on their place in a response, and a response is a copy of some of them.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    ops::Range,
};

use hickory_proto::rr::RecordType;
use quorate_model::Address;
use rand::{Rng, seq::SliceRandom as _};

use super::{
    name::{self, Domain},
    reader::{Endpoint, used_hosts},
};

/// A pointer to the name in the question, which follows the header.
const QUESTION: [u8; 2] = [0xc0, 12];

/// The bits that mark a pointer, and the last place in a message that one can refer to.
const POINTER: u16 = 0xc000;
const POINTER_TARGET_MAX: u16 = 0x3fff;

/// The length of the type, the class, the TTL and the length of the data.
const FIELDS_LEN: usize = 10;

/// The memory of the records for a question, so that they fit into the cache: more than 40,000 SRV records. Further ones
/// are left out, at random.
const MEMORY_MAX: usize = 7 << 20;

/// `HAProxy` divides weights by this. Small weights are multiplied by it, so that it reads the registered ones.
const WEIGHT_UNIT: u64 = 256;

/// All instances have the same priority: the lower ones of a zone are for failover, which is the decision of clients.
const PRIORITY: u16 = 1;

/// How often secondary servers refresh, retry and expire their copy of the domain. There are none.
const SECONDARY_TIMES: [u32; 3] = [3_600, 600, 86_400];

/// The answers to a question, with the addresses of the names in them.
#[derive(Debug, Default)]
pub(crate) struct Records {
    ttl: u32,
    bytes: Vec<u8>,
    /// The place of each answer in `bytes`, and the index of its target.
    answers: Vec<(Range<usize>, Option<usize>)>,
    targets: Vec<Target>,
    /// The number of addresses of all targets.
    target_addresses: usize,
    /// Whether the answers are CNAME records, of which a name has only one.
    are_aliases: bool,
}

/// A name at the end of answers.
#[derive(Debug)]
struct Target {
    name_len: usize,
    addresses: Vec<IpAddr>,
}

/// The records in a response.
#[derive(Debug, Default)]
pub(crate) struct Written {
    pub(crate) answers: u16,
    pub(crate) additionals: u16,
    /// Whether some answers did not fit. Additional records are optional: clients can ask for them.
    pub(crate) lacks_answers: bool,
}

// === impl Records ===

impl Records {
    /// No records yet. Clients may cache those that are added for `ttl` seconds.
    pub(crate) fn new(ttl: u32) -> Self {
        Self { ttl, ..Self::default() }
    }

    /// Adds the addresses of endpoints that a question of this kind asks for, in random order. Returns whether they have
    /// any address, of whichever family.
    pub(crate) fn add_addresses(
        &mut self,
        kind: RecordType,
        endpoints: &[Endpoint],
        addresses_of: impl Fn(&Address) -> Vec<IpAddr>,
        random: &mut impl Rng,
    ) -> bool {
        let all: BTreeSet<IpAddr> = used_hosts(endpoints).into_iter().flat_map(addresses_of).collect();
        let mut requested: Vec<&IpAddr> = all.iter().filter(|address| asks_for(kind, **address)).collect();
        requested.shuffle(random);
        for address in requested {
            self.add_address(*address);
        }
        !all.is_empty()
    }

    pub(crate) fn add_address(&mut self, address: IpAddr) {
        self.push(None, |bytes, ttl| write_address(bytes, &QUESTION, ttl, address));
    }

    /// Adds the host names of endpoints as CNAME records. Their TTL is 0, because a cache that has one returns it for
    /// every type, instead of the SRV records (RFC 1034, 3.6.2).
    pub(crate) fn add_aliases(&mut self, endpoints: &[Endpoint]) {
        self.ttl = 0;
        self.are_aliases = true;
        let hosts = used_hosts(endpoints).into_iter().filter_map(Address::host);
        for alias in hosts.filter_map(name::encode) {
            self.add(RecordType::CNAME, &alias);
        }
    }

    /// Adds an SRV record for each host and port of endpoints, in random order.
    pub(crate) fn add_services(
        &mut self,
        domain: Domain,
        endpoints: &[Endpoint],
        addresses_of: impl Fn(&Address) -> Vec<IpAddr>,
        random: &mut impl Rng,
    ) {
        let mut weights: BTreeMap<(&Address, u16), u64> = BTreeMap::new();
        for Endpoint { host, port, weight } in endpoints {
            *weights.entry((host, *port)).or_default() += u64::from(*weight);
        }
        let weight_max = weights.values().copied().max().unwrap_or(0);
        let mut services: Vec<_> = weights.into_iter().collect();
        services.shuffle(random);
        let mut targets = BTreeMap::new();
        for ((host, port), weight) in services {
            let Some(name) = domain.name_of_host(host).filter(|_| self.memory() < MEMORY_MAX) else {
                continue;
            };
            let target = *(targets.entry(host)).or_insert_with(|| self.add_target(&name, addresses_of(host)));
            let fields = [PRIORITY, scaled(weight, weight_max), port].map(u16::to_be_bytes);
            self.push(Some(target), |bytes, ttl| {
                write_record(bytes, &QUESTION, RecordType::SRV, ttl, &[fields.as_flattened(), &name]);
            });
        }
    }

    /// Adds the NS record of a domain, whose server has these addresses.
    pub(crate) fn add_name_server(&mut self, domain: Domain, addresses: Vec<IpAddr>) {
        let name = domain.name("ns");
        let target = self.add_target(&name, addresses);
        self.push(Some(target), |bytes, ttl| {
            write_record(bytes, &QUESTION, RecordType::NS, ttl, &[&name]);
        });
    }

    /// Adds an answer with encoded data.
    pub(crate) fn add(&mut self, kind: RecordType, data: &[u8]) {
        self.push(None, |bytes, ttl| write_record(bytes, &QUESTION, kind, ttl, &[data]));
    }

    fn push(&mut self, target: Option<usize>, write: impl FnOnce(&mut Vec<u8>, u32)) {
        if self.memory() < MEMORY_MAX {
            let start = self.bytes.len();
            write(&mut self.bytes, self.ttl);
            self.answers.push((start..self.bytes.len(), target));
        }
    }

    fn add_target(&mut self, name: &[u8], addresses: Vec<IpAddr>) -> usize {
        self.target_addresses += addresses.len();
        let name_len = name.len();
        self.targets.push(Target { name_len, addresses });
        self.targets.len() - 1
    }

    pub(crate) fn are_aliases(&self) -> bool {
        self.are_aliases
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.answers.is_empty()
    }

    /// The approximate memory in bytes.
    pub(crate) fn memory(&self) -> usize {
        self.encoded_len() + size_of_val(&*self.answers) + size_of_val(&*self.targets)
    }

    /// The approximate length of all records in a response.
    pub(crate) fn encoded_len(&self) -> usize {
        self.bytes.len() + self.target_addresses * (QUESTION.len() + FIELDS_LEN + size_of::<u128>())
    }

    /// Appends records to a response, as long as it stays within `len_max` bytes. The answers begin at the place that
    /// the random number `draw` selects, and continue with the first one after the last.
    pub(crate) fn write(&self, response: &mut Vec<u8>, len_max: usize, draw: usize) -> Written {
        let (earlier, later) = self.answers.split_at(draw % self.answers.len().max(1));
        let count_max = if self.are_aliases { 1 } else { usize::MAX };
        let answers = later.iter().chain(earlier).take(count_max);
        let mut written = Written::default();
        let mut end = response.len();
        for (place, _) in answers.clone() {
            if response.len() + place.len() > len_max {
                written.lacks_answers = true;
                return written;
            }
            response.extend_from_slice(&self.bytes[place.clone()]);
            written.answers += 1;
        }
        let mut is_written = vec![false; self.targets.len()];
        for (place, target) in answers {
            end += place.len();
            let Some(index) = target.filter(|index| !std::mem::replace(&mut is_written[*index], true)) else {
                continue;
            };
            let Target { name_len, addresses } = &self.targets[index];
            let at = u16::try_from(end - name_len)
                .ok()
                .filter(|at| *at <= POINTER_TARGET_MAX);
            let pointer = at.map(|at| (POINTER | at).to_be_bytes());
            let owner = (pointer.as_ref()).map_or(&self.bytes[place.end - name_len..place.end], |pointer| pointer);
            let len = response.len();
            let count = written.additionals;
            for address in addresses {
                write_address(response, owner, self.ttl, *address);
                written.additionals += 1;
            }
            // A cache would take some addresses of a name for all of them.
            if response.len() > len_max {
                response.truncate(len);
                written.additionals = count;
                break;
            }
        }
        written
    }
}

/// The data of the SOA record of a domain.
pub(crate) fn start_of_authority(domain: Domain, revision: u64, negative_ttl: u32) -> Vec<u8> {
    // Serial numbers start again after the largest one (RFC 1982).
    let serial = u32::try_from(revision & u64::from(u32::MAX)).expect("the higher bits are cleared");
    let [refresh, retry, expire] = SECONDARY_TIMES;
    let numbers = [serial, refresh, retry, expire, negative_ttl].map(u32::to_be_bytes);
    [&domain.name("ns"), &domain.name("hostmaster"), numbers.as_flattened()].concat()
}

/// Appends a record of the class IN. Its data consist of several parts.
pub(crate) fn write_record(bytes: &mut Vec<u8>, owner: &[u8], kind: RecordType, ttl: u32, data: &[&[u8]]) {
    let len: usize = data.iter().map(|part| part.len()).sum();
    let len = u16::try_from(len).expect("the data are at most two names and some numbers");
    bytes.extend_from_slice(owner);
    bytes.extend_from_slice([kind.into(), 1].map(u16::to_be_bytes).as_flattened());
    bytes.extend_from_slice(&ttl.to_be_bytes());
    bytes.extend_from_slice(&len.to_be_bytes());
    for part in data {
        bytes.extend_from_slice(part);
    }
}

fn write_address(bytes: &mut Vec<u8>, owner: &[u8], ttl: u32, address: IpAddr) {
    let kind = address_kind(address);
    match address {
        IpAddr::V4(address) => write_record(bytes, owner, kind, ttl, &[&address.octets()]),
        IpAddr::V6(address) => write_record(bytes, owner, kind, ttl, &[&address.octets()]),
    }
}

/// Whether a question of this kind asks for `address`.
pub(crate) fn asks_for(kind: RecordType, address: IpAddr) -> bool {
    [address_kind(address), RecordType::ANY].contains(&kind)
}

fn address_kind(address: IpAddr) -> RecordType {
    match address {
        IpAddr::V4(_) => RecordType::A,
        IpAddr::V6(_) => RecordType::AAAA,
    }
}

/// A weight in an SRV record. All weights keep their proportions.
fn scaled(weight: u64, weight_max: u64) -> u16 {
    let limit = u64::from(u16::MAX);
    let scaled = match limit / weight_max.max(1) {
        0 => (weight * limit).div_ceil(weight_max),
        unit => weight * unit.min(WEIGHT_UNIT),
    };
    u16::try_from(scaled).unwrap_or(u16::MAX)
}

#[cfg(test)]
mod tests {
    use hickory_proto::{
        op::{Message, MessageType, OpCode, Query},
        rr::{Name, RData},
    };
    use rand::{SeedableRng as _, rngs::StdRng};

    use super::*;
    use crate::message::{Answer, Request, Transport};

    fn endpoint(host: &str, port: u16, weight: u32) -> Endpoint {
        let host = host.parse().unwrap();
        Endpoint { host, port, weight }
    }

    fn own_address(host: &Address) -> Vec<IpAddr> {
        host.ip().into_iter().collect()
    }

    fn response(transport: Transport, add: impl FnOnce(&mut Records, &mut StdRng)) -> Message {
        let mut query = Message::new(7, MessageType::Query, OpCode::Query);
        let name = Name::from_ascii("web.service.quorate.").unwrap();
        query.add_query(Query::query(name, RecordType::ANY));
        let mut records = Records::new(5);
        add(&mut records, &mut StdRng::seed_from_u64(1));
        let answer = Answer {
            records: Some(records.into()),
            ..Answer::default()
        };
        let query = query.to_vec().unwrap();
        Message::from_vec(&Request::parse(&query, transport).unwrap().respond(&answer, 3)).unwrap()
    }

    fn services(transport: Transport, endpoints: &[Endpoint]) -> Message {
        response(transport, |records, random| {
            records.add_services(Domain::Quorate, endpoints, own_address, random);
        })
    }

    /// The data of the answers, as text and sorted.
    fn answers(response: &Message) -> Vec<String> {
        let mut answers: Vec<String> = response.answers.iter().map(|record| record.data.to_string()).collect();
        answers.sort();
        answers
    }

    #[test]
    fn addresses_are_those_of_the_requested_kind_that_get_traffic() {
        let addresses = |kind, endpoints: &[Endpoint]| {
            answers(&response(Transport::Udp, |records, random| {
                records.add_addresses(kind, endpoints, own_address, random);
            }))
        };
        let all = [
            endpoint("10.0.0.2", 80, 0),
            endpoint("10.0.0.1", 80, 1),
            endpoint("10.0.0.1", 81, 1),
            endpoint("2001:db8::1", 80, 1),
        ];
        assert_eq!(addresses(RecordType::A, &all), ["10.0.0.1"]);
        assert_eq!(addresses(RecordType::AAAA, &all), ["2001:db8::1"]);
        assert_eq!(addresses(RecordType::ANY, &all), ["10.0.0.1", "2001:db8::1"]);
        assert_eq!(addresses(RecordType::A, &all[..1]), ["10.0.0.2"]);
    }

    #[test]
    fn name_has_one_alias_that_is_not_cached() {
        let hosts = [endpoint("a.example.com", 80, 1), endpoint("b.example.com", 80, 1)];
        let response = response(Transport::Udp, |records, _| records.add_aliases(&hosts));
        assert_eq!(answers(&response), ["b.example.com."]);
        assert_eq!((response.answers[0].ttl, response.metadata.truncation), (0, false));
    }

    #[test]
    fn weights_keep_their_proportions_and_fit() {
        for (weights, expected) in [
            ([100, 1], [25_600, 256]),
            ([65_535, 0], [65_535, 0]),
            ([6_553_500, 1], [65_535, 1]),
            ([200_000, 100_000], [65_535, 32_768]),
        ] {
            assert_eq!(weights.map(|weight| scaled(weight, weights[0])), expected);
        }
    }

    #[test]
    fn endpoints_with_the_same_host_and_port_have_one_record() {
        let endpoints = [(80, 1), (80, 2), (80, 2), (81, 1)].map(|(port, weight)| endpoint("10.0.0.1", port, weight));
        let response = services(Transport::Udp, &endpoints);
        let expected = ["1 1280 80 0a000001.addr.quorate.", "1 256 81 0a000001.addr.quorate."];
        assert_eq!(answers(&response), expected);
        assert_eq!(response.additionals.len(), 1);
    }

    #[test]
    fn additional_records_are_the_addresses_of_the_targets_as_far_as_they_fit() {
        // The later targets of the long response are beyond the reach of pointers.
        for (transport, count, expected) in [(Transport::Udp, 11, 1), (Transport::Tcp, 600, 600)] {
            let hosts = (0..count).map(|number| format!("10.0.{}.{}", number / 250, number % 250));
            let response = services(transport, &hosts.map(|host| endpoint(&host, 80, 1)).collect::<Vec<_>>());
            assert_eq!((response.answers.len(), response.additionals.len()), (count, expected));
            assert!(!response.metadata.truncation);
            for (answer, additional) in response.answers.iter().zip(&response.additionals) {
                let (RData::SRV(service), RData::A(address)) = (&answer.data, &additional.data) else {
                    panic!("{answer} with {additional}");
                };
                let name = format!("{:08x}.addr.quorate.", address.0.to_bits());
                assert_eq!([&service.target, &additional.name].map(Name::to_ascii), [&*name; 2]);
            }
        }
    }
}
