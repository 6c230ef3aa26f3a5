//! Creates a log, or opens an existing one: reads and checks every record once.

use std::sync::Arc;

use bytes::Bytes;
use quorate_model::envelope::DecodeError;

use super::{
    LogParts,
    queue::Queue,
    sizes::SizeIndex,
    state::{Phase, Progress, Shared, State},
    tail::Tail,
};
use crate::{
    data_dir::format::Format,
    engine::{LogStore, Slot},
    error::{Damage, LogOpenError},
    position::{LogPosition, open_vote},
    record::{GENESIS, Record},
    watermark::LogEnd,
    writer::{Writer, WriterParts},
};

/// Bytes of records that are read at a time.
const SCAN_BYTES: usize = 4 << 20;

/// Result of the scan of a log.
#[derive(Debug)]
struct ScannedLog {
    first: u64,
    end: LogEnd,
    sizes: SizeIndex,
}

pub(super) fn create(mut parts: LogParts) -> Result<(Arc<Shared>, Writer), LogOpenError> {
    let end = LogEnd {
        next: 0,
        checksum: GENESIS,
    };
    parts.watermark.store(&end.seal())?;
    parts.engine.save(Slot::Format, &parts.format.seal())?;
    parts.engine.sync()?;
    let scan = ScannedLog {
        first: 0,
        end,
        sizes: SizeIndex::default(),
    };
    Ok(build(parts, scan, Slots::default(), end, 0))
}

pub(super) fn open(mut parts: LogParts) -> Result<(Arc<Shared>, Writer), LogOpenError> {
    // Only FORMAT contains the feature level, so that raising it replaces a single file.
    let format = parts.engine.load(Slot::Format)?;
    let format = format.and_then(|bytes| Format::parse(&bytes).ok());
    if format.map(|format| format.identity) != Some(parts.format.identity) {
        return Err(Damage::Identity.into());
    }
    let slots = Slots::load(parts.engine.as_ref())?;
    let stored_watermark = parts.watermark.load()?;
    let watermark = load_watermark(stored_watermark.as_deref())?;
    let (scan, has_watermark) = scan(parts.engine.as_ref(), slots.purged.as_ref(), watermark)?;
    if !has_watermark {
        return Err(Damage::DurableEntriesLost {
            watermark: watermark.next.saturating_sub(1),
        }
        .into());
    }
    let first_stored = match &slots.purged {
        // The writer removes the leftovers of an interrupted purge.
        Some(position) => first_leftover(parts.engine.as_ref(), position)?,
        None => scan.first,
    };
    Ok(build(parts, scan, slots, watermark, first_stored))
}

/// The stored slots of raft.
#[derive(Debug, Default)]
struct Slots {
    vote: Option<Bytes>,
    committed: Option<LogPosition>,
    purged: Option<LogPosition>,
}

// === impl Slots ===

impl Slots {
    fn load(engine: &dyn LogStore) -> Result<Self, LogOpenError> {
        Ok(Self {
            vote: load_slot(engine, Slot::Vote, "vote", open_vote)?,
            committed: load_slot(engine, Slot::Committed, "committed position", LogPosition::open)?,
            purged: load_slot(engine, Slot::Purged, "purged position", LogPosition::open)?,
        })
    }
}

fn load_slot<T>(
    engine: &dyn LogStore,
    slot: Slot,
    name: &'static str,
    open: impl FnOnce(&[u8]) -> Result<T, DecodeError>,
) -> Result<Option<T>, LogOpenError> {
    let Some(bytes) = engine.load(slot)? else {
        return Ok(None);
    };
    let value = open(&bytes).map_err(|error| Damage::Slot {
        slot: name,
        problem: error.to_string(),
    })?;
    Ok(Some(value))
}

fn load_watermark(bytes: Option<&[u8]>) -> Result<LogEnd, Damage> {
    let bytes = bytes.ok_or_else(|| Damage::Watermark("the file is missing".to_owned()))?;
    LogEnd::open(bytes).map_err(|error| Damage::Watermark(error.to_string()))
}

fn first_leftover(engine: &dyn LogStore, purged: &LogPosition) -> Result<u64, LogOpenError> {
    let leftover = engine.read(0..purged.index + 1, 1)?;
    Ok(leftover.first().map_or(purged.index + 1, |(index, _)| *index))
}

/// Reads and checks the whole log. Also returns whether it still contains the position of the watermark.
fn scan(
    engine: &dyn LogStore,
    purged: Option<&LogPosition>,
    watermark: LogEnd,
) -> Result<(ScannedLog, bool), LogOpenError> {
    let mut end = LogEnd {
        next: purged.map_or(0, |position| position.index + 1),
        checksum: purged.map_or(GENESIS, |position| position.checksum),
    };
    // At or before the purged position there is no record to compare with.
    let mut has_watermark = watermark.next <= end.next;
    let mut first = purged.map(|position| position.index + 1);
    let mut sizes = SizeIndex::default();
    loop {
        let records = engine.read(end.next..u64::MAX, SCAN_BYTES)?;
        if records.is_empty() {
            return Ok((
                ScannedLog {
                    first: first.unwrap_or(0),
                    end,
                    sizes,
                },
                has_watermark,
            ));
        }
        for (index, framed) in records {
            if index != end.next && first.is_some() {
                return Err(Damage::Gap {
                    expected: end.next,
                    found: index,
                }
                .into());
            }
            // A log that was never purged may start at any index. Its first record must be chained to the initial
            // checksum.
            first.get_or_insert(index);
            sizes.push(index, framed.len());
            let record = Record::check(index, framed).map_err(|error| Damage::Record { index, error })?;
            if record.previous() != end.checksum {
                return Err(Damage::Chain { index }.into());
            }
            end = LogEnd {
                next: index + 1,
                checksum: record.checksum(),
            };
            has_watermark |= end == watermark;
        }
    }
}

fn build(
    parts: LogParts,
    scan: ScannedLog,
    slots: Slots,
    watermark: LogEnd,
    first_stored: u64,
) -> (Arc<Shared>, Writer) {
    let LogEnd { next, checksum } = scan.end;
    let leftover = first_stored
        ..slots
            .purged
            .as_ref()
            .map_or(first_stored, |position| position.index + 1);
    let state = State {
        purged: slots.purged,
        first: scan.first,
        next,
        checksum,
        tail: Tail::starting_at(next),
        sizes: scan.sizes,
        generation: 0,
        vote: slots.vote,
        committed: slots.committed,
        committed_dirty: false,
        feature_level: parts.format.feature_level,
        queue: Queue::default(),
        durable_next: next,
        truncations_queued: 0,
        phase: Phase::Open,
        progress: Progress::default(),
    };
    let shared = Arc::new(Shared::new(parts.engine, parts.on_fatal, state));
    let writer = Writer::new(WriterParts {
        shared: Arc::clone(&shared),
        format: parts.format,
        format_slot: parts.format_slot,
        watermark_slot: parts.watermark,
        clock: parts.clock,
        durable: scan.end,
        watermark,
        leftover,
    });
    (shared, writer)
}
