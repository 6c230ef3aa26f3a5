//! The test suite for all engines.

use std::{
    fs::{self, File},
    sync::Arc,
};

use proptest::{collection::vec, prelude::*};
use tempfile::TempDir;

use super::{
    memory::MemoryDisk,
    segments::SegmentStore,
    sled::{SEGMENT_BYTES, SledStore},
    *,
};

/// A disk that keeps the data of an engine between two opens.
trait Disk {
    fn open(&self) -> Box<dyn LogStore>;
}

impl Disk for MemoryDisk {
    fn open(&self) -> Box<dyn LogStore> {
        Box::new(self.store())
    }
}

/// A directory with the log of one engine.
struct Directory {
    dir: TempDir,
    engine: StorageEngine,
    level: FeatureLevel,
}

impl Directory {
    fn new(engine: StorageEngine, level: FeatureLevel) -> Self {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("log")).unwrap();
        Self { dir, engine, level }
    }
}

impl Disk for Directory {
    fn open(&self) -> Box<dyn LogStore> {
        let lock = Arc::new(File::create(self.dir.path().join("LOCK")).unwrap());
        let dir = self.dir.path().join("log");
        match self.engine {
            StorageEngine::Sled => Box::new(SledStore::open(&dir, SEGMENT_BYTES, self.level, lock).unwrap()),
            StorageEngine::Segments => Box::new(SegmentStore::open(&dir, SEGMENT_BYTES, self.level, lock).unwrap()),
        }
    }
}

/// Runs each check on a new disk.
fn conform<D: Disk>(new_disk: impl Fn() -> D) {
    let checks: [fn(&dyn Disk); 7] = [
        records_are_read_in_order,
        reads_are_limited_and_return_at_least_one_record,
        slots_return_the_last_saved_value,
        remove_deletes_only_its_range,
        synced_data_survives_a_reopen,
        operations_of_a_unit_are_limited,
        bytes_of_a_unit_are_limited,
    ];
    for check in checks {
        check(&new_disk());
    }
}

#[test]
fn memory_engine_conforms() {
    conform(MemoryDisk::new);
}

#[test]
fn sled_engine_conforms() {
    conform(|| Directory::new(StorageEngine::Sled, FeatureLevel::ZERO));
    conform(|| Directory::new(StorageEngine::Sled, FeatureLevel::NEWEST));
}

proptest! {
    /// Each step appends some records of one length, and removes a range. The level is raised in between.
    #[test]
    fn sled_behaves_like_the_memory_engine(
        steps in vec((0..40_u64, 0..1_200_usize, 0..400_u64, 0..30_u64), 1..20),
        raised_at in 0..10_usize,
    ) {
        let disk = Directory::new(StorageEngine::Sled, FeatureLevel::ZERO);
        let engines = [disk.open(), Disk::open(&MemoryDisk::new())];
        let mut next = 0;
        for (number, (count, len, from, removed)) in steps.into_iter().enumerate() {
            let record = |index: u64| (index, Bytes::from(index.to_string().repeat(len / 3)));
            let appended: Vec<_> = (next..next + count).map(record).collect();
            next += count;
            let from = from % (next + 1);
            let [sled, memory] = engines.each_ref().map(|engine| {
                if number == raised_at {
                    engine.raise_feature_level(FeatureLevel::NEWEST).unwrap();
                }
                engine.append(&appended).unwrap();
                let before = engine.read(from..from + removed, 3_000).unwrap();
                engine.remove(from..from + removed).unwrap();
                engine.sync().unwrap();
                (before, engine.read(0..u64::MAX, usize::MAX).unwrap())
            });
            prop_assert!(sled == memory, "step {number}");
        }
    }
}

#[test]
fn segments_engine_conforms() {
    conform(|| Directory::new(StorageEngine::Segments, FeatureLevel::ZERO));
    conform(|| Directory::new(StorageEngine::Segments, FeatureLevel::NEWEST));
}

fn record(index: u64) -> (u64, Bytes) {
    (index, Bytes::from(format!("value {index}")))
}

fn records(range: Range<u64>) -> Vec<(u64, Bytes)> {
    range.map(record).collect()
}

fn records_are_read_in_order(disk: &dyn Disk) {
    let engine = disk.open();
    engine.append(&records(250..260)).unwrap();
    engine.append(&records(260..261)).unwrap();
    assert_eq!(engine.read(0..u64::MAX, usize::MAX).unwrap(), records(250..261));
    assert_eq!(engine.read(255..258, usize::MAX).unwrap(), records(255..258));
    assert_eq!(engine.read(261..300, usize::MAX).unwrap(), []);
    assert_eq!(engine.read(258..258, usize::MAX).unwrap(), []);
}

fn reads_are_limited_and_return_at_least_one_record(disk: &dyn Disk) {
    let engine = disk.open();
    engine.append(&records(0..10)).unwrap();
    let len = record(0).1.len();
    assert_eq!(engine.read(0..10, 0).unwrap(), records(0..1));
    assert_eq!(engine.read(2..10, 3 * len).unwrap(), records(2..5));
    assert_eq!(engine.read(2..10, 4 * len - 1).unwrap(), records(2..5));
}

fn slots_return_the_last_saved_value(disk: &dyn Disk) {
    let engine = disk.open();
    assert_eq!(engine.load(Slot::Vote).unwrap(), None);
    for slot in [Slot::Format, Slot::Vote, Slot::Committed, Slot::Purged] {
        engine.save(slot, b"first").unwrap();
        engine.save(slot, format!("{slot:?}").as_bytes()).unwrap();
    }
    for slot in [Slot::Format, Slot::Vote, Slot::Committed, Slot::Purged] {
        assert_eq!(engine.load(slot).unwrap().unwrap(), format!("{slot:?}"));
    }
}

fn remove_deletes_only_its_range(disk: &dyn Disk) {
    let engine = disk.open();
    engine.append(&records(0..20)).unwrap();
    engine.remove(5..8).unwrap();
    engine.remove(18..30).unwrap();
    let left = [records(0..5), records(8..18)].concat();
    assert_eq!(engine.read(0..u64::MAX, usize::MAX).unwrap(), left);
}

fn synced_data_survives_a_reopen(disk: &dyn Disk) {
    let engine = disk.open();
    engine.append(&records(0..100)).unwrap();
    engine.save(Slot::Vote, b"vote").unwrap();
    engine.remove(90..100).unwrap();
    engine.sync().unwrap();
    drop(engine);
    let engine = disk.open();
    assert_eq!(engine.read(0..u64::MAX, usize::MAX).unwrap(), records(0..90));
    assert_eq!(engine.load(Slot::Vote).unwrap().unwrap(), "vote");
}

fn operations_of_a_unit_are_limited(disk: &dyn Disk) {
    let engine = disk.open();
    let most = UNIT_OPERATIONS_MAX as u64;
    engine.append(&records(0..most - 1)).unwrap();
    engine.save(Slot::Vote, b"vote").unwrap();
    for refused in [
        engine.append(&records(most..most + 1)),
        engine.remove(0..1),
        engine.save(Slot::Vote, b""),
    ] {
        assert_eq!(refused.unwrap_err().kind(), io::ErrorKind::InvalidInput);
    }
    engine.sync().unwrap();
    assert_eq!(engine.read(0..u64::MAX, usize::MAX).unwrap(), records(0..most - 1));
    engine.remove(0..most).unwrap();
    engine.sync().unwrap();
    assert!(engine.remove(0..most + 1).is_err());
}

fn bytes_of_a_unit_are_limited(disk: &dyn Disk) {
    let engine = disk.open();
    let longest = Bytes::from(vec![1; VALUE_LEN_MAX]);
    let longer = Bytes::from(vec![1; VALUE_LEN_MAX + 1]);
    let is_in_memory = !engine.read_blocks();
    assert!(is_in_memory || engine.append(&[(0, longest.clone()), (1, longer)]).is_err());
    assert_eq!(
        engine.read(0..u64::MAX, usize::MAX).unwrap(),
        [],
        "a rejected call has written records"
    );
    for index in 0..7 {
        engine.append(&[(index, longest.clone())]).unwrap();
    }
    let left = UNIT_BYTES_MAX - 7 * (VALUE_LEN_MAX + 8);
    assert!(engine.append(&[(7, Bytes::from(vec![1; left - 7]))]).is_err());
    engine.append(&[(7, Bytes::from(vec![1; left - 8]))]).unwrap();
    engine.sync().unwrap();
    engine.append(&[(8, longest)]).unwrap();
}
