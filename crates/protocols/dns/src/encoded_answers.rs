//! Changes the answers of a response that another member has encoded.
//!
//! Relies on the form of [`super::records::Records`]: only the owners of additional records point into the answers.

use std::{collections::HashMap, net::IpAddr, str};

use hickory_proto::rr::RecordType;
use quorate_model::Address;

use super::{
    name,
    records::{FIELDS_LEN, POINTER, POINTER_TARGET_MAX, write_record},
};

/// The first type for private use (RFC 6895). Clients never get a record of this type.
const PROVENANCE: RecordType = RecordType::Unknown(65_280);

/// The place of the number of answers in the header.
const ANSWER_COUNT_AT: usize = 6;
const ADDITIONAL_COUNT_AT: usize = 10;

/// The place of the name in an SRV answer: after the owner, the fields, the priority, the weight and the port.
const TARGET_AT: usize = 2 + FIELDS_LEN + 6;

/// Begins the answers, which start at `start`, with the record that `draw` selects. None if the response is malformed.
/// So the clients of one response spread their calls.
pub(crate) fn rotate_answers(response: &mut [u8], start: usize, draw: usize) -> Option<()> {
    let (mut ends, mut at) = (Vec::new(), start);
    for _ in 0..read_u16(response, ANSWER_COUNT_AT)? {
        at = record_end(response, at)?;
        // No name may move beyond the reach of pointers.
        ends.extend((at <= POINTER_TARGET_MAX.into()).then_some(at));
    }
    let Some(&end) = ends.last() else { return Some(()) };
    let shift = end - ends[draw % ends.len()];
    response[start..end].rotate_right(shift);
    while at < response.len() {
        let target = read_u16(response, at)?.checked_sub(POINTER).map(usize::from);
        if let Some(target) = target.filter(|target| (start..end).contains(target)) {
            let moved = u16::try_from(start + (target - start + shift) % (end - start)).ok()?;
            response[at..at + 2].copy_from_slice(&(POINTER | moved).to_be_bytes());
        }
        at = record_end(response, at)?;
    }
    Some(())
}

/// Keeps the records whose host and port `is_live` accepts; the port of an address record is 0. None if the response
/// is malformed.
pub(crate) fn retain_answers(
    response: &[u8],
    start: usize,
    mut is_live: impl FnMut(&Address, u16) -> bool,
) -> Option<Vec<u8>> {
    let (mut kept, mut at) = (response.get(..start)?.to_vec(), start);
    // The old and the new places of the names in SRV records.
    let mut moved = HashMap::new();
    for count_at in [ANSWER_COUNT_AT, ADDITIONAL_COUNT_AT] {
        let mut count = 0_u16;
        for _ in 0..read_u16(response, count_at)? {
            let (place, record) = (at, &response[at..record_end(response, at)?]);
            at += record.len();
            let owner = read_u16(record, 0)?.checked_sub(POINTER).map(usize::from);
            let new_owner = owner
                .filter(|owner| *owner >= start)
                .map(|owner| (owner, moved.get(&owner).copied()));
            let new_place = u16::try_from(kept.len()).ok()?;
            // Written out for each of its addresses, a name could make the response too long.
            let lacks_owner = matches!(new_owner, Some((_, None))) && new_place > POINTER_TARGET_MAX;
            if endpoint(record).is_some_and(|(host, port)| !is_live(&host, port)) || lacks_owner {
                continue;
            }
            count += 1;
            moved.insert(place + TARGET_AT, u16::try_from(kept.len() + TARGET_AT).ok()?);
            match new_owner {
                None => kept.extend(&record[..2]),
                Some((_, Some(new))) => kept.extend((POINTER | new).to_be_bytes()),
                // The removed answer with this name has left room for it.
                Some((owner, None)) => {
                    kept.extend(response.get(owner..name_end(response, owner)?)?);
                    moved.insert(owner, new_place);
                }
            }
            kept.extend(&record[2..]);
        }
        kept[count_at..count_at + 2].copy_from_slice(&count.to_be_bytes());
    }
    Some(kept)
}

/// Appends the last additional record of a response for another member.
pub(crate) fn append_provenance(response: &mut Vec<u8>, data: &[u8]) {
    let count = read_u16(response, ADDITIONAL_COUNT_AT).expect("a response has a header") + 1;
    response[ADDITIONAL_COUNT_AT..][..2].copy_from_slice(&count.to_be_bytes());
    write_record(response, &[0], PROVENANCE, 0, &[data]);
}

/// Removes that record, and returns its data, which are empty without the record. None if the response is malformed.
pub(crate) fn take_provenance(response: &mut Vec<u8>, mut at: usize) -> Option<Vec<u8>> {
    while at < response.len() {
        let (fields, end) = (name_end(response, at)?, record_end(response, at)?);
        if read_u16(response, fields)? == u16::from(PROVENANCE) {
            let count = read_u16(response, ADDITIONAL_COUNT_AT)?.checked_sub(1)?;
            response[ADDITIONAL_COUNT_AT..][..2].copy_from_slice(&count.to_be_bytes());
            return Some(response.drain(at..end).skip(fields + FIELDS_LEN - at).collect());
        }
        at = end;
    }
    Some(Vec::new())
}

/// The host and the port in a record.
#[expect(clippy::wildcard_enum_match_arm, reason = "services have no other records")]
fn endpoint(record: &[u8]) -> Option<(Address, u16)> {
    let fields = name_end(record, 0)?;
    let data = record.get(fields + FIELDS_LEN..)?;
    Some(match RecordType::from(read_u16(record, fields)?) {
        RecordType::A => (IpAddr::from(*data.first_chunk::<4>()?).into(), 0),
        RecordType::AAAA => (IpAddr::from(*data.first_chunk::<16>()?).into(), 0),
        RecordType::CNAME => (host(data)?, 0),
        RecordType::SRV => (host(data.get(6..)?)?, read_u16(data, 4)?),
        _ => return None,
    })
}

/// The host with this encoded name.
fn host(mut encoded: &[u8]) -> Option<Address> {
    let mut labels = Vec::new();
    while let len @ 1.. = *encoded.first()? {
        let (label, rest) = encoded[1..].split_at_checked(len.into())?;
        labels.push(str::from_utf8(label).ok()?);
        encoded = rest;
    }
    let text = labels.join(".");
    name::address_in(&text).map(Address::from).or_else(|| text.parse().ok())
}

fn name_end(bytes: &[u8], mut at: usize) -> Option<usize> {
    loop {
        match *bytes.get(at)? {
            0 => return Some(at + 1),
            _ if read_u16(bytes, at)? >= POINTER => return Some(at + 2),
            len => at += 1 + usize::from(len),
        }
    }
}

fn record_end(bytes: &[u8], at: usize) -> Option<usize> {
    let data = name_end(bytes, at)? + FIELDS_LEN;
    Some(data + usize::from(read_u16(bytes, data - 2)?)).filter(|end| *end <= bytes.len())
}

fn read_u16(bytes: &[u8], at: usize) -> Option<u16> {
    Some(u16::from_be_bytes(*bytes.get(at..)?.first_chunk()?))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use hickory_proto::{
        op::{Edns, Message, MessageType, OpCode, Query},
        rr::{Name, RData},
    };
    use rand::{SeedableRng as _, rngs::SmallRng};

    use super::*;
    use crate::{
        message::{Answer, Request, Transport},
        name::Domain,
        reader::Endpoint,
        records::Records,
    };

    #[test]
    fn remaining_answers_keep_their_additional_addresses() {
        let hosts = ["10.0.0.1", "10.0.0.2", "fd00::3"].map(|it| it.parse::<IpAddr>().unwrap());
        let endpoints = hosts.map(|host| [80, 81].map(|port| Endpoint::new(&host.into(), port, 1)));
        let (mut records, mut random) = (Records::new(5), SmallRng::seed_from_u64(1));
        records.add_services(
            Domain::Quorate,
            endpoints.as_flattened(),
            |host| host.ip().into_iter().collect(),
            &mut random,
        );
        let answer = Answer {
            records: Some(records.into()),
            ..Answer::default()
        };
        let mut query = Message::new(7, MessageType::Query, OpCode::Query);
        query.add_query(Query::query(
            Name::from_ascii("web.service.quorate.").unwrap(),
            RecordType::SRV,
        ));
        query.set_edns(Edns::new());
        let query = query.to_vec().unwrap();
        let request = Request::parse(&query, Transport::Tcp).unwrap();
        for draw in 0..6 {
            let kept = request.retain_answers(&request.respond(&answer, draw), |host, port| {
                host.ip() != Some(hosts[0]) && port != 80
            });
            let kept = Message::from_vec(&kept.unwrap()).unwrap();
            let targets = kept.answers.iter().map(|record| {
                let RData::SRV(data) = &record.data else {
                    panic!("{record}")
                };
                assert_eq!(data.port, 81);
                &data.target
            });
            let owners: BTreeSet<_> = kept.additionals.iter().map(|record| &record.name).collect();
            assert_eq!(owners, targets.collect());
            assert_eq!((kept.answers.len(), owners.len(), kept.edns.is_some()), (2, 2, true));
        }
    }
}
