//! Packs: consecutive records in one value of sled.
//!
//! For each insertion and removal, sled copies a page of its tree. So small records of one unit share a value.
//!
//! | Records | Key | Value |
//! |---|---|---|
//! | one | its index | the record |
//! | several, from feature level 3 on | the last index, and [`PACK_MARK`] | for each record, its length and the record |
//!
//! Indexes have 8 bytes and lengths 2, both big-endian. A search from an index on finds the pack that contains it first.

use std::io;

use bytes::{Buf as _, Bytes};
use quorate_model::FeatureLevel;

/// The feature level from which records are packed.
pub(super) const LEVEL: FeatureLevel = FeatureLevel::new(3);

/// Maximum length of a pack: about a dozen registrations. Whichever size its cache has, sled keeps 256 pages with up to
/// 17 values each in memory, so larger packs cost more memory than they save time.
const LEN_MAX: usize = 2 << 10;

/// The last byte of the key of a pack.
const PACK_MARK: u8 = 1;

type Record = (u64, Bytes);

/// Returns the keys and values for `records`, which are in ascending order. Without `may_pack`, each record has its own.
pub(super) fn encode(mut records: &[Record], may_pack: bool) -> Vec<(sled::IVec, sled::IVec)> {
    let mut pairs = Vec::new();
    while let Some((first, record)) = records.first() {
        let mut value = Vec::new();
        let mut count = 0;
        for (expected, (index, record)) in (*first..=u64::MAX).zip(records) {
            let fits = may_pack && *index == expected && value.len() + size_of::<u16>() + record.len() <= LEN_MAX;
            let Some(len) = u16::try_from(record.len()).ok().filter(|_| fits) else {
                break;
            };
            value.extend_from_slice(&len.to_be_bytes());
            value.extend_from_slice(record);
            count += 1;
        }
        pairs.push(if count < 2 {
            (first.to_be_bytes()[..].into(), record[..].into())
        } else {
            let last = records[count - 1].0.to_be_bytes();
            ([&last[..], &[PACK_MARK]].concat().into(), value.into())
        });
        records = &records[count.max(1)..];
    }
    pairs
}

/// Returns the records under a key, at least one.
pub(super) fn decode(key: &[u8], value: &[u8]) -> io::Result<Vec<Record>> {
    let damaged = |problem: &str| io::Error::new(io::ErrorKind::InvalidData, format!("{problem}: {key:02x?}"));
    let mut value = Bytes::copy_from_slice(value);
    let last = match key.split_first_chunk() {
        Some((index, [])) => return Ok(vec![(u64::from_be_bytes(*index), value)]),
        Some((index, [PACK_MARK])) => u64::from_be_bytes(*index),
        Some(_) | None => return Err(damaged("a key of the log is no index")),
    };
    let mut records = Vec::new();
    while !value.is_empty() {
        let len = value.try_get_u16().ok().map(usize::from);
        let len = len.filter(|len| *len <= value.len());
        records.push(value.split_to(len.ok_or_else(|| damaged("a pack of records is truncated"))?));
    }
    let before_last = (records.len() as u64).checked_sub(1);
    let first = before_last.and_then(|count| last.checked_sub(count));
    let first = first.ok_or_else(|| damaged("a pack has a wrong number of records"))?;
    Ok((first..=last).zip(records).collect())
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};
    use quorate_fuzz::Fuzz;

    use super::*;

    #[test]
    fn small_consecutive_records_share_a_value_only_if_that_is_allowed() {
        let record = |index, len| (index, Bytes::from(vec![7; len]));
        let records = [record(4, 1), record(5, 2), record(7, 1), record(8, LEN_MAX)];
        let packed = encode(&records, true);
        assert_eq!(packed[0].0, [0, 0, 0, 0, 0, 0, 0, 5, 1]);
        assert_eq!(packed[0].1, [0, 1, 7, 0, 2, 7, 7]);
        assert_eq!(packed[1..], encode(&records, false)[2..]);
        assert_eq!(encode(&records, false).len(), 4);
        let decoded = packed.iter().flat_map(|(key, value)| decode(key, value).unwrap());
        assert_eq!(decoded.collect::<Vec<_>>(), records);
    }

    #[test]
    fn decode_rejects_damaged_packs() {
        let packs = vec(vec(any::<u8>(), 0..50), 2..9).prop_map(|records| {
            let records: Vec<Record> = (0..).zip(records.into_iter().map(Bytes::from)).collect();
            let (key, value) = encode(&records, true).remove(0);
            [&key[..], &value[..]].concat()
        });
        Fuzz::new("pack::decode", packs).decodes(|bytes| {
            let parts = bytes.split_at_checked(9);
            parts.is_some_and(|(key, value)| decode(key, value).is_ok())
        });
    }
}
