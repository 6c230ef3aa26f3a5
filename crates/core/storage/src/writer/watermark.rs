//! Schedules the writes of the watermark, and keeps it from getting ahead of the log.

use std::{fmt, io, sync::Arc, time::Duration};

use crate::{
    Clock,
    watermark::{INTERVAL, LogEnd, WatermarkSlot},
};

/// A write of the watermark takes one or two syncs, during which entries wait. A slow disk gets the time of this many
/// syncs between two writes.
const SYNCS_PER_INTERVAL: u32 = 10;

pub(super) struct Watermark {
    slot: Box<dyn WatermarkSlot>,
    clock: Arc<dyn Clock>,
    /// The stored value.
    written: LogEnd,
    written_at: Duration,
    interval: Duration,
}

// === impl Watermark ===

impl Watermark {
    pub(super) fn new(slot: Box<dyn WatermarkSlot>, clock: Arc<dyn Clock>, written: LogEnd) -> Self {
        let written_at = clock.now();
        Self {
            slot,
            clock,
            written,
            written_at,
            interval: INTERVAL,
        }
    }

    /// Adapts the interval to the duration of the last sync.
    pub(super) fn note_sync(&mut self, time: Duration) {
        self.interval = INTERVAL.max(time.saturating_mul(SYNCS_PER_INTERVAL));
    }

    /// Time until the next write: of the watermark, or of `more` data that is written along with it. `None` if there is
    /// nothing to write.
    pub(super) fn due_in(&self, durable: LogEnd, more: bool) -> Option<Duration> {
        if durable == self.written && !more {
            return None;
        }
        let passed = self.clock.now().saturating_sub(self.written_at);
        Some(self.interval.saturating_sub(passed))
    }

    pub(super) fn write_if_due(&mut self, durable: LogEnd) -> io::Result<()> {
        match self.due_in(durable, false) {
            Some(Duration::ZERO) => self.write(durable),
            Some(_) | None => Ok(()),
        }
    }

    /// Writes `durable`, the durable end of the log.
    pub(super) fn write(&mut self, durable: LogEnd) -> io::Result<()> {
        if durable != self.written {
            self.slot.store(&durable.seal())?;
            self.written = durable;
        }
        self.written_at = self.clock.now();
        Ok(())
    }

    /// Lowers the watermark to `end` before the log is truncated there.
    pub(super) fn lower(&mut self, end: LogEnd) -> io::Result<()> {
        if self.written.next > end.next {
            return self.write(end);
        }
        Ok(())
    }
}

impl fmt::Debug for Watermark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watermark")
            .field("written", &self.written)
            .finish_non_exhaustive()
    }
}
