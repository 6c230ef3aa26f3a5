//! A log record: an encoded entry in an envelope, chained to the previous record.
//!
//! A record contains its index and the checksum of the previous record, and its own checksum covers both. A log is
//! complete if every record is intact, follows the previous one by index and by checksum, and the first one follows the
//! last purge: no record is missing, and none is left over from a truncated history.

use bytes::Bytes;
use quorate_model::envelope::{self, DecodeError, EncodeError, Kind};
use serde::{Deserialize, Serialize};

/// The checksum to which the first record is chained.
pub(crate) const GENESIS: u32 = 0;

const SCHEMA: u8 = 1;

/// Payload of a log record, schema 1. Frozen.
#[derive(Serialize, Deserialize)]
struct RecordV1 {
    previous: u32,
    index: u64,
    entry: Bytes,
}

/// A framed record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Record {
    framed: Bytes,
    entry_len: usize,
    previous: u32,
}

/// Error of a record that is not the one expected at an index.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// The envelope is damaged or of another kind.
    #[error(transparent)]
    Envelope(#[from] DecodeError),
    /// The record has another index.
    #[error("the record has index {0}")]
    Index(u64),
    /// The record is stored in a file of its own, which does not exist.
    #[error("its file long/{0} is missing")]
    MissingFile(String),
}

// === impl Record ===

impl Record {
    pub(crate) fn new(index: u64, previous: u32, entry: Bytes) -> Result<Self, EncodeError> {
        let entry_len = entry.len();
        let record = RecordV1 { previous, index, entry };
        let framed = envelope::seal(Kind::LogRecord, SCHEMA, &record)?;
        Ok(Self {
            framed: framed.into(),
            entry_len,
            previous,
        })
    }

    /// Checks the bytes that the engine has stored under `index`.
    pub(crate) fn check(index: u64, framed: Bytes) -> Result<Self, RecordError> {
        if let Some(name) = crate::engine::referenced_file(index, &framed) {
            return Err(RecordError::MissingFile(name));
        }
        let envelope = envelope::open(Kind::LogRecord, &framed)?;
        if envelope.schema() != SCHEMA {
            return Err(envelope.unknown_schema().into());
        }
        let record: RecordV1 = envelope.decode()?;
        if record.index != index {
            return Err(RecordError::Index(record.index));
        }
        let entry_len = record.entry.len();
        let previous = record.previous;
        Ok(Self {
            framed,
            entry_len,
            previous,
        })
    }

    /// Returns the bytes for the engine.
    pub(crate) fn framed(&self) -> &Bytes {
        &self.framed
    }

    /// Returns the encoded entry: a slice of the frame, without a copy.
    pub(crate) fn entry(&self) -> Bytes {
        self.framed.slice(self.framed.len() - self.entry_len..)
    }

    /// Returns the checksum of the previous record.
    pub(crate) fn previous(&self) -> u32 {
        self.previous
    }

    /// Returns the checksum of this record, which is that of its envelope.
    pub(crate) fn checksum(&self) -> u32 {
        let bytes = self.framed[8..12].try_into().expect("an envelope has a header");
        u32::from_le_bytes(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_on_disk_are_golden() {
        let record = Record::new(300, 0x0102_0304, Bytes::from_static(b"entry")).unwrap();
        let golden = [
            0x5E, 3, 1, 0, 14, 0, 0, 0, 0xED, 0x72, 0xD5, 0xE5, 252, 4, 3, 2, 1, 251, 44, 1, 5, b'e', b'n', b't', b'r',
            b'y',
        ];
        assert_eq!(record.framed().as_ref(), golden);
    }

    #[test]
    fn record_survives_a_round_trip() {
        let record = Record::new(7, 42, Bytes::from_static(b"seven")).unwrap();
        let checked = Record::check(7, record.framed().clone()).unwrap();
        assert_eq!(checked, record);
        assert_eq!(checked.entry(), "seven");
        assert_eq!(checked.previous(), 42);
    }

    #[test]
    fn record_with_another_index_is_rejected() {
        let record = Record::new(7, 0, Bytes::new()).unwrap();
        assert_eq!(Record::check(8, record.framed().clone()), Err(RecordError::Index(7)));
    }
}
