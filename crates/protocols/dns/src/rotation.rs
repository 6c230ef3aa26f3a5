//! Changes the first answer of an encoded response, so that the clients of a forwarded response spread their calls.

use super::records::{FIELDS_LEN, POINTER, POINTER_TARGET_MAX};

/// The place of the number of answers in the header.
const ANSWER_COUNT_AT: usize = 6;

/// Begins the answers, which start at `start`, with the record that `draw` selects. None if the response is malformed.
///
/// Relies on the form of [`super::records::Records`]: only the owners of additional records point into the answers.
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
