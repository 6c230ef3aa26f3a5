//! Changes the answers of a response that another member has encoded.
//!
//! Relies on the form of [`super::records::Records`]: only the owners of additional records point into the answers.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    str,
};

use hickory_proto::rr::RecordType;

use super::records::{FIELDS_LEN, POINTER, POINTER_TARGET_MAX};

/// The place of the number of answers in the header.
const ANSWER_COUNT_AT: usize = 6;
const ADDITIONAL_COUNT_AT: usize = 10;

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

/// Keeps the answers whose address and port `is_live` accepts; the port of an address record is 0. If an answer is
/// removed, so are the additional addresses, for which clients can ask. None if the response is malformed.
pub(crate) fn retain_answers(response: &[u8], start: usize, is_live: impl Fn(IpAddr, u16) -> bool) -> Option<Vec<u8>> {
    let (mut kept, mut at, mut count) = (response.get(..start)?.to_vec(), start, 0_u16);
    for _ in 0..read_u16(response, ANSWER_COUNT_AT)? {
        let record = &response[at..record_end(response, at)?];
        at += record.len();
        if endpoint(record).is_none_or(|(address, port)| is_live(address, port)) {
            kept.extend(record);
            count += 1;
        }
    }
    if kept.len() == at {
        return Some(response.to_vec());
    }
    // Only the OPT record, which is the last record, has the root as its owner.
    while response.get(at).is_some_and(|len| *len != 0) {
        at = record_end(response, at)?;
    }
    kept.extend(&response[at..]);
    for (place, count) in [
        (ANSWER_COUNT_AT, count),
        (ADDITIONAL_COUNT_AT, u16::from(at < response.len())),
    ] {
        kept[place..place + 2].copy_from_slice(&count.to_be_bytes());
    }
    Some(kept)
}

/// The address and the port in an answer, whose owner is a pointer to the question.
fn endpoint(record: &[u8]) -> Option<(IpAddr, u16)> {
    let (kind, data) = (RecordType::from(read_u16(record, 2)?), record.get(2 + FIELDS_LEN..)?);
    let label = |len: usize| str::from_utf8(data.get(7..7 + len)?).ok();
    Some(match (kind, data.get(6)) {
        (RecordType::A, _) => ((*data.first_chunk::<4>()?).into(), 0),
        (RecordType::AAAA, _) => ((*data.first_chunk::<16>()?).into(), 0),
        (RecordType::SRV, Some(8)) => (
            Ipv4Addr::from(u32::from_str_radix(label(8)?, 16).ok()?).into(),
            read_u16(data, 4)?,
        ),
        (RecordType::SRV, Some(32)) => (
            Ipv6Addr::from(u128::from_str_radix(label(32)?, 16).ok()?).into(),
            read_u16(data, 4)?,
        ),
        _ => return None,
    })
}

fn record_end(bytes: &[u8], mut at: usize) -> Option<usize> {
    let fields = loop {
        match *bytes.get(at)? {
            0 => break at + 1,
            _ if read_u16(bytes, at)? >= POINTER => break at + 2,
            len => at += 1 + usize::from(len),
        }
    };
    let data = fields + FIELDS_LEN;
    Some(data + usize::from(read_u16(bytes, data - 2)?)).filter(|end| *end <= bytes.len())
}

fn read_u16(bytes: &[u8], at: usize) -> Option<u16> {
    Some(u16::from_be_bytes(*bytes.get(at..)?.first_chunk()?))
}
