//! In-memory engine with simulated power losses, for tests and the deterministic simulation.
//!
//! A [`MemoryDisk`] represents the disk of one node and outlives the node: clone the handle, crash the node, and open
//! the disk again. Writes are visible at once and durable after a sync; [`MemoryDisk::power_loss`] drops those that are
//! not durable.

use std::{collections::BTreeMap, io, ops::Range, sync::Arc, time::Duration};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use quorate_model::{FeatureLevel, Identity, JoinNonce};

use super::{LogStore, Slot, UnitMeter, VALUE_LEN_MAX, take_bytes, take_range};
use crate::{data_dir::format::Format, format_slot::FormatSlot, position::LogPosition, watermark::WatermarkSlot};

/// The disk of one node, in memory: log, watermark and snapshots.
#[derive(Debug, Clone, Default)]
pub struct MemoryDisk(Arc<Mutex<Disk>>);

/// The log engine of a [`MemoryDisk`], for one run of a node: it fails after a power loss.
#[derive(Debug)]
pub struct MemoryStore {
    disk: MemoryDisk,
    power_losses: u64,
}

/// The watermark of a [`MemoryDisk`], for one run of a node.
#[derive(Debug)]
pub struct MemoryWatermark {
    disk: MemoryDisk,
    power_losses: u64,
}

/// The format of a [`MemoryDisk`], for one run of a node.
#[derive(Debug)]
pub struct MemoryFormat {
    disk: MemoryDisk,
    power_losses: u64,
}

#[derive(Debug, Default)]
struct Disk {
    durable: Image,
    visible: Image,
    /// Writes since the last sync, in order.
    pending: Vec<Write>,
    unit: UnitMeter,
    power_losses: u64,
    /// Number of syncs that still succeed, and the error after that.
    failure: Option<(u64, io::ErrorKind)>,
    /// An injected failure that a certain write triggers.
    fail_point: Option<(FailPoint, u64, io::ErrorKind)>,
    /// Simulated duration of a sync.
    sync_time: Duration,
    /// Simulated free space in bytes.
    free_bytes: Option<u64>,
    join_nonce: Option<JoinNonce>,
    /// FORMAT, once the feature level was raised.
    format: Option<Bytes>,
    watermark: Option<Bytes>,
    snapshots: BTreeMap<String, Bytes>,
}

#[derive(Debug, Clone, Default)]
struct Image {
    records: BTreeMap<u64, Bytes>,
    slots: BTreeMap<Slot, Bytes>,
}

/// A kind of write that can trigger an injected failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum FailPoint {
    /// Storing a record.
    Put,
    /// Removing records.
    Remove,
    /// Saving a slot.
    Save(Slot),
}

#[derive(Debug, Clone)]
enum Write {
    Put(u64, Bytes),
    Remove(Range<u64>),
    Save(Slot, Bytes),
}

// === impl MemoryDisk ===

impl MemoryDisk {
    /// Creates an empty disk.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the log engine of this disk. A node uses one at a time.
    pub fn store(&self) -> MemoryStore {
        let power_losses = self.lock().power_losses;
        MemoryStore {
            disk: self.clone(),
            power_losses,
        }
    }

    /// Returns the watermark of this disk. A node uses one at a time.
    pub fn watermark(&self) -> MemoryWatermark {
        let power_losses = self.lock().power_losses;
        MemoryWatermark {
            disk: self.clone(),
            power_losses,
        }
    }

    /// Returns the format slot of this disk. A node uses one at a time.
    pub fn format_slot(&self) -> MemoryFormat {
        let power_losses = self.lock().power_losses;
        MemoryFormat {
            disk: self.clone(),
            power_losses,
        }
    }

    /// Returns the feature level of the stored data.
    pub fn feature_level(&self) -> FeatureLevel {
        let format = self.lock().format.clone();
        let format = format.and_then(|bytes| Format::parse(&bytes).ok());
        format.map_or(FeatureLevel::ZERO, |format| format.feature_level)
    }

    /// Returns the owner of the stored data, if there is any.
    pub fn identity(&self) -> Option<Identity> {
        let format = self.durable_slot(Slot::Format)?;
        Format::parse(&format).ok().map(|format| format.identity)
    }

    /// Returns the join nonce of the node: `drawn`, unless one is stored already.
    pub fn join_nonce(&self, drawn: JoinNonce) -> JoinNonce {
        *self.lock().join_nonce.get_or_insert(drawn)
    }

    /// Returns the simulated free space, if it was set.
    pub fn free_bytes(&self) -> Option<u64> {
        self.lock().free_bytes
    }

    /// Sets the free space in bytes. Writing a longer snapshot fails; writes to the log are not limited.
    pub fn set_free_bytes(&self, bytes: u64) {
        self.lock().free_bytes = Some(bytes);
    }

    /// Sets the simulated duration of each sync of the log.
    pub fn set_sync_time(&self, time: Duration) {
        self.lock().sync_time = time;
    }

    /// Simulates a power loss: unsynced writes are lost, and all engines that were opened before fail from now on.
    pub fn power_loss(&self) {
        self.power_loss_keeping(0);
    }

    /// Simulates a power loss after the first `writes` unsynced writes had reached the disk.
    pub fn power_loss_keeping(&self, writes: usize) {
        let mut disk = self.lock();
        let survivors: Vec<_> = disk.pending.drain(..).take(writes).collect();
        for write in &survivors {
            disk.durable.apply(write);
        }
        disk.visible = disk.durable.clone();
        disk.unit.reset();
        disk.power_losses += 1;
    }

    /// Returns a new disk with the durable data of this one: an older state that a faulty disk might return to.
    #[must_use]
    pub fn copy(&self) -> Self {
        let disk = self.lock();
        Self(Arc::new(Mutex::new(Disk {
            durable: disk.durable.clone(),
            visible: disk.durable.clone(),
            format: disk.format.clone(),
            watermark: disk.watermark.clone(),
            snapshots: disk.snapshots.clone(),
            join_nonce: disk.join_nonce,
            ..Disk::default()
        })))
    }

    /// Number of writes that a power loss would drop now.
    pub fn unsynced_writes(&self) -> usize {
        self.lock().pending.len()
    }

    /// Lets `syncs` more syncs (of the log, the format or the watermark) succeed, and every later one fail with `kind`.
    pub fn fail_syncs_after(&self, syncs: u64, kind: io::ErrorKind) {
        self.lock().failure = Some((syncs, kind));
    }

    /// Makes syncs fail with `kind` after the next write of the kind `point` and `syncs` further successful syncs. With
    /// 0, the sync of that write fails.
    pub fn fail_sync_after(&self, point: FailPoint, syncs: u64, kind: io::ErrorKind) {
        self.lock().fail_point = Some((point, syncs, kind));
    }

    /// Removes injected failures, as freeing space on a full disk would.
    pub fn heal(&self) {
        let mut disk = self.lock();
        (disk.failure, disk.fail_point) = (None, None);
    }

    /// Changes a stored record durably, without the engine. For damage tests: `None` removes the record.
    pub fn damage_record(&self, index: u64, value: Option<&Bytes>) {
        self.damage(&match value {
            Some(value) => Write::Put(index, value.clone()),
            None => Write::Remove(index..index + 1),
        });
    }

    /// Changes a slot durably, without the engine. For damage tests.
    pub fn damage_slot(&self, slot: Slot, value: &Bytes) {
        self.damage(&Write::Save(slot, value.clone()));
    }

    fn damage(&self, write: &Write) {
        let mut disk = self.lock();
        disk.durable.apply(write);
        disk.visible.apply(write);
    }

    /// Returns the durable records, in order.
    pub fn durable_records(&self) -> Vec<(u64, Bytes)> {
        let disk = self.lock();
        disk.durable
            .records
            .iter()
            .map(|(index, value)| (*index, value.clone()))
            .collect()
    }

    /// Returns the first and the last index of the durable log. For a log that was purged completely, the last index is
    /// the last purged one. `None` if there never were records.
    pub fn durable_indexes(&self) -> Option<(u64, u64)> {
        let disk = self.lock();
        let records = &disk.durable.records;
        let purged = disk.durable.purged();
        let first = records.keys().next().copied().or(purged.map(|purged| purged + 1))?;
        let last = records.keys().next_back().copied().max(purged)?;
        Some((first, last))
    }

    /// Describes a gap between the purged part of the durable log and its first record, if there is one: such a log
    /// would not open after a power loss.
    pub fn durable_gap(&self) -> Option<String> {
        let disk = self.lock();
        let first = *disk.durable.records.keys().next()?;
        let purged = disk.durable.purged();
        let expected = purged.map_or(0, |purged| purged + 1);
        (first > expected).then(|| format!("the log begins at {first}, but was purged up to {purged:?} only"))
    }

    /// Whether the current value of a slot is durable.
    pub fn is_durable(&self, slot: Slot) -> bool {
        let disk = self.lock();
        disk.durable.slots.get(&slot) == disk.visible.slots.get(&slot)
    }

    /// Whether a failure is injected.
    pub fn is_failing(&self) -> bool {
        let disk = self.lock();
        disk.failure.is_some() || disk.fail_point.is_some()
    }

    /// Returns the durable value of a slot.
    pub fn durable_slot(&self, slot: Slot) -> Option<Bytes> {
        self.lock().durable.slots.get(&slot).cloned()
    }

    pub(crate) fn with_snapshots<T>(&self, use_snapshots: impl FnOnce(&mut BTreeMap<String, Bytes>) -> T) -> T {
        use_snapshots(&mut self.lock().snapshots)
    }

    fn lock(&self) -> MutexGuard<'_, Disk> {
        self.0.lock()
    }

    /// Returns the disk, unless there was a power loss since the caller opened it.
    fn powered(&self, power_losses: u64) -> io::Result<MutexGuard<'_, Disk>> {
        let disk = self.lock();
        if disk.power_losses == power_losses {
            return Ok(disk);
        }
        Err(io::Error::new(io::ErrorKind::BrokenPipe, "the disk had a power loss"))
    }
}

// === impl Disk ===

impl Disk {
    fn write(&mut self, write: Write) {
        if let Some((point, syncs, kind)) = self.fail_point
            && point.is_at(&write)
        {
            (self.failure, self.fail_point) = (Some((syncs, kind)), None);
        }
        self.visible.apply(&write);
        self.pending.push(write);
    }

    fn sync(&mut self) -> io::Result<()> {
        self.spend_sync()?;
        for write in std::mem::take(&mut self.pending) {
            self.durable.apply(&write);
        }
        self.unit.reset();
        Ok(())
    }

    fn spend_sync(&mut self) -> io::Result<()> {
        match &mut self.failure {
            None => Ok(()),
            Some((0, kind)) => Err(io::Error::new(*kind, "injected failure")),
            Some((left, _)) => {
                *left -= 1;
                Ok(())
            }
        }
    }
}

// === impl FailPoint ===

impl FailPoint {
    fn is_at(self, write: &Write) -> bool {
        match (self, write) {
            (Self::Put, Write::Put(..)) | (Self::Remove, Write::Remove(_)) => true,
            (Self::Save(slot), Write::Save(saved, _)) => slot == *saved,
            (Self::Put | Self::Remove | Self::Save(_), _) => false,
        }
    }
}

// === impl Image ===

impl Image {
    /// Returns the last purged index.
    fn purged(&self) -> Option<u64> {
        let position = LogPosition::open(self.slots.get(&Slot::Purged)?).ok()?;
        Some(position.index)
    }

    fn apply(&mut self, write: &Write) {
        match write {
            Write::Put(index, value) => drop(self.records.insert(*index, value.clone())),
            Write::Remove(range) => take_range(&mut self.records, range).for_each(drop),
            Write::Save(slot, value) => drop(self.slots.insert(*slot, value.clone())),
        }
    }
}

// === impl MemoryStore ===

impl MemoryStore {
    fn disk(&self) -> io::Result<MutexGuard<'_, Disk>> {
        self.disk.powered(self.power_losses)
    }
}

impl LogStore for MemoryStore {
    fn load(&self, slot: Slot) -> io::Result<Option<Bytes>> {
        Ok(self.disk()?.visible.slots.get(&slot).cloned())
    }

    fn read(&self, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<(u64, Bytes)>> {
        if range.is_empty() {
            return Ok(Vec::new());
        }
        let disk = self.disk()?;
        let records = disk.visible.records.range(range);
        take_bytes(records.map(|(index, value)| Ok((*index, value.clone()))), bytes_max)
    }

    fn append(&self, records: &[(u64, Bytes)]) -> io::Result<()> {
        let mut disk = self.disk()?;
        // On a real disk, a long record has a file of its own.
        let stored_len = |value: &Bytes| value.len().min(VALUE_LEN_MAX);
        disk.unit.count(records.iter().map(|(_, value)| stored_len(value)))?;
        for (index, value) in records {
            disk.write(Write::Put(*index, value.clone()));
        }
        Ok(())
    }

    fn remove(&self, range: Range<u64>) -> io::Result<()> {
        let mut disk = self.disk()?;
        disk.unit.count_removals(&range)?;
        disk.write(Write::Remove(range));
        Ok(())
    }

    fn save(&self, slot: Slot, value: &[u8]) -> io::Result<()> {
        let mut disk = self.disk()?;
        disk.unit.count(std::iter::once(value.len()))?;
        disk.write(Write::Save(slot, Bytes::copy_from_slice(value)));
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        self.disk()?.sync()
    }

    fn read_blocks(&self) -> bool {
        false
    }

    fn sync_time(&self) -> Duration {
        self.disk.lock().sync_time
    }
}

// === impl MemoryFormat ===

impl FormatSlot for MemoryFormat {
    fn store(&mut self, format: &[u8]) -> io::Result<()> {
        let mut disk = self.disk.powered(self.power_losses)?;
        disk.spend_sync()?;
        disk.format = Some(Bytes::copy_from_slice(format));
        Ok(())
    }
}

// === impl MemoryWatermark ===

impl WatermarkSlot for MemoryWatermark {
    fn load(&mut self) -> io::Result<Option<Bytes>> {
        Ok(self.disk.powered(self.power_losses)?.watermark.clone())
    }

    fn store(&mut self, bytes: &[u8]) -> io::Result<()> {
        let mut disk = self.disk.powered(self.power_losses)?;
        disk.spend_sync()?;
        disk.watermark = Some(Bytes::copy_from_slice(bytes));
        Ok(())
    }
}
