//! Tests of the file format of the segments engine.

use std::fs;

use proptest::prelude::*;
use tempfile::TempDir;

use super::*;
use crate::engine::memory::MemoryDisk;

/// Small, so that a test fills many segments.
const SEGMENT_BYTES: usize = 1 << 20;

struct SegmentsDir {
    home: TempDir,
    level: FeatureLevel,
}

impl SegmentsDir {
    fn new() -> Self {
        let home = tempfile::tempdir().unwrap();
        fs::create_dir(home.path().join("segments")).unwrap();
        let level = FeatureLevel::ZERO;
        Self { home, level }
    }

    fn dir(&self) -> PathBuf {
        self.home.path().join("segments")
    }

    fn open(&self) -> Result<SegmentStore, String> {
        let lock = File::create(self.home.path().join("LOCK")).unwrap();
        let opened = SegmentStore::open(&self.dir(), SEGMENT_BYTES, self.level, Arc::new(lock));
        opened.map_err(|error| match error {
            EngineOpenError::Damaged(problem) => problem,
            EngineOpenError::Io(error) => panic!("{error}"),
        })
    }

    fn segments(&self) -> Vec<PathBuf> {
        let segments = segment::list(&self.dir()).unwrap();
        segments.into_iter().map(|(_, path)| path).collect()
    }
}

/// A record that fills a large part of a unit.
fn long(index: u64) -> (u64, Bytes) {
    (index, vec![1; 60_000].into())
}

fn all(store: &dyn LogStore) -> Vec<(u64, Bytes)> {
    store.read(0..u64::MAX, usize::MAX).unwrap()
}

#[test]
fn segments_without_records_are_removed_and_slots_stay() {
    let files = SegmentsDir::new();
    let store = files.open().unwrap();
    store.save(Slot::Vote, b"vote").unwrap();
    for index in 0..200 {
        store.append(&[long(index)]).unwrap();
        store.sync().unwrap();
    }
    assert!(files.segments().len() > 10);
    store.remove(0..199).unwrap();
    store.sync().unwrap();
    assert!(files.segments().len() <= 2, "{:?}", files.segments());
    drop(store);
    let store = files.open().unwrap();
    assert_eq!(all(&store), [long(199)]);
    assert_eq!(store.load(Slot::Vote).unwrap().unwrap(), "vote");
}

#[test]
fn incomplete_write_is_ignored_and_never_comes_back() {
    let files = SegmentsDir::new();
    let store = files.open().unwrap();
    store.append(&[(0, "kept".into())]).unwrap();
    store.sync().unwrap();
    let from = store.state().last().end;
    store.append(&[long(1), (2, "late".into())]).unwrap();
    drop(store);
    // The first sectors did not reach the disk, but the ones after them did.
    let segment = &files.segments()[0];
    let file = File::options().write(true).open(segment).unwrap();
    file.write_all_at(&[0; 4096], from).unwrap();
    for _ in 0..2 {
        let store = files.open().unwrap();
        assert_eq!(all(&store), [(0, Bytes::from("kept"))]);
    }
    let store = files.open().unwrap();
    // As long as the lost record: the old frame after it must not become valid again.
    store.append(&[long(1)]).unwrap();
    store.sync().unwrap();
    drop(store);
    assert_eq!(all(&files.open().unwrap()), [(0, Bytes::from("kept")), long(1)]);
}

#[test]
fn every_flipped_bit_is_detected() {
    let files = SegmentsDir::new();
    let store = files.open().unwrap();
    store.append(&[(7, "seven".into()), (8, "eight".into())]).unwrap();
    store.save(Slot::Vote, b"vote").unwrap();
    store.remove(8..9).unwrap();
    store.sync().unwrap();
    let end = usize::try_from(store.state().last().end).unwrap();
    drop(store);
    let segment = &files.segments()[0];
    let intact = fs::read(segment).unwrap();
    for bit in 0..end * 8 {
        let mut bytes = intact.clone();
        bytes[bit / 8] ^= 1 << (bit % 8);
        fs::write(segment, bytes).unwrap();
        files.open().expect_err("the flipped bit was not detected");
    }
}

#[test]
fn log_with_missing_parts_is_rejected() {
    let files = SegmentsDir::new();
    let store = files.open().unwrap();
    for index in 0..60 {
        store.append(&[long(index)]).unwrap();
        store.sync().unwrap();
    }
    drop(store);
    let segments = files.segments();
    assert!(segments.len() > 3);
    let intact = fs::read(&segments[1]).unwrap();

    fs::remove_file(&segments[1]).unwrap();
    assert_eq!(files.open().unwrap_err(), "segment 2 is missing");

    fs::write(&segments[1], &intact[..intact.len() - 1]).unwrap();
    assert_eq!(
        files.open().unwrap_err(),
        "segment 2 has 1048575 bytes instead of 1048576"
    );

    let mut emptied = intact.clone();
    emptied[500_000..].fill(0);
    fs::write(&segments[1], emptied).unwrap();
    let error = files.open().unwrap_err();
    assert!(error.starts_with("segment 2 is intact up to byte 4"), "{error}");

    fs::write(&segments[1], &intact).unwrap();
    assert_eq!(all(&files.open().unwrap()).len(), 60);
}

/// Returns a segment that ends with a synced vote, `before` bytes after the first frame.
fn segment_with_vote(encoding: Encoding, before: usize, vote: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    let begin = Frame::Begin {
        segment: 1,
        previous_end: 0,
    };
    begin.write(encoding, &mut bytes);
    let filling = vec![7; before];
    let filling = Frame::Put {
        index: 0,
        value: filling.into(),
    };
    filling.write(encoding, &mut bytes);
    let vote = Frame::Save {
        slot: Slot::Vote,
        value: vote.into(),
    };
    vote.write(encoding, &mut bytes);
    bytes
}

/// Counts the bits of the vote that, if flipped, make it look like an incomplete write.
fn flips_that_hide_the_vote(encoding: Encoding, before: usize, vote: &[u8]) -> usize {
    let mut bytes = segment_with_vote(encoding, before, vote);
    let end = bytes.len();
    let start = end - encoding.frame_len(vote.len());
    // The unused end of the segment.
    bytes.extend([0; 1024]);
    let hides = |bit: &usize| {
        bytes[bit / 8] ^= 1 << (bit % 8);
        let hidden = segment::scan(&bytes, |_, _| {}).is_ok();
        bytes[bit / 8] ^= 1 << (bit % 8);
        hidden
    };
    (start * 8..end * 8).filter(hides).count()
}

#[test]
fn flipped_bit_never_hides_a_synced_vote_in_the_marked_encoding() {
    for before in 0..512 {
        let vote = [1, 0, 0, 0, 0, 0, 0, 0];
        assert_eq!(flips_that_hide_the_vote(Encoding::Marked, before, &vote), 0, "{before}");
    }
    for before in (0..512).step_by(64) {
        let vote = [0; 1500];
        assert_eq!(flips_that_hide_the_vote(Encoding::Marked, before, &vote), 0, "{before}");
    }
    // The encoding of the first release has this fault, which is the reason for the marked encoding.
    let hidden = (0..512).map(|before| flips_that_hide_the_vote(Encoding::Plain, before, &[0; 8]));
    assert!(hidden.sum::<usize>() > 0);
}

#[test]
fn incomplete_marked_frame_is_detected_for_every_missing_sector() {
    let vote = [5; 1200];
    for before in (0..512).step_by(16) {
        let intact = segment_with_vote(Encoding::Marked, before, &vote);
        let start = intact.len() - Encoding::Marked.frame_len(vote.len());
        let first = start / 512;
        for missing in first..=(intact.len() - 1) / 512 {
            let mut bytes = intact.clone();
            let end = bytes.len();
            bytes[start.max(missing * 512)..end.min((missing + 1) * 512)].fill(0);
            bytes.extend([0; 1024]);
            let scanned = segment::scan(&bytes, |_, _| {});
            assert_eq!(
                scanned,
                Ok((start as u64, Ending::Torn)),
                "{before} bytes before the frame, missing sector {missing}"
            );
        }
    }
}

#[test]
fn frames_of_both_encodings_are_read_after_the_feature_level_was_raised() {
    for crashed in [false, true] {
        let mut files = SegmentsDir::new();
        let store = files.open().unwrap();
        store.append(&[(0, "old".into()), long(1)]).unwrap();
        store.save(Slot::Vote, b"vote").unwrap();
        store.sync().unwrap();
        files.level = FeatureLevel::NEWEST;
        // The process may end after the level in FORMAT was raised, but before the engine was updated.
        let store = if crashed {
            drop(store);
            files.open().unwrap()
        } else {
            store.raise_feature_level(files.level).unwrap();
            store
        };
        assert_eq!(
            files.segments().len(),
            2,
            "the frames of the new level did not start in a new segment"
        );
        store.append(&[(2, "new".into()), long(3)]).unwrap();
        store.sync().unwrap();
        drop(store);
        let store = files.open().unwrap();
        assert_eq!(files.segments().len(), 2);
        assert_eq!(all(&store), [(0, "old".into()), long(1), (2, "new".into()), long(3)]);
        assert_eq!(store.load(Slot::Vote).unwrap().unwrap(), "vote");
    }
}

#[test]
fn flipped_bit_in_an_old_segment_is_detected_after_the_level_was_raised() {
    let mut files = SegmentsDir::new();
    let store = files.open().unwrap();
    store.append(&[(0, vec![0; 3000].into())]).unwrap();
    store.sync().unwrap();
    let end = usize::try_from(store.state().last().end).unwrap();
    store.raise_feature_level(FeatureLevel::NEWEST).unwrap();
    files.level = FeatureLevel::NEWEST;
    drop(store);
    let segment = &files.segments()[0];
    let intact = fs::read(segment).unwrap();
    for byte in (0..end).step_by(97) {
        let mut bytes = intact.clone();
        bytes[byte] ^= 1;
        fs::write(segment, bytes).unwrap();
        files.open().expect_err("the flipped bit was not detected");
    }
}

/// An operation on an engine.
#[derive(Debug, Clone)]
enum Operation {
    Append { indexes: Range<u64>, len: usize },
    Remove(Range<u64>),
    Save(u64),
    Reopen,
    Raise,
}

fn operation() -> impl Strategy<Value = Operation> {
    let indexes = |len: u64| (0..200_u64, 0..len).prop_map(|(from, len)| from..from + len);
    prop_oneof![
        6 => (indexes(4), 0..40_000_usize).prop_map(|(indexes, len)| Operation::Append { indexes, len }),
        2 => indexes(100).prop_map(Operation::Remove),
        1 => any::<u64>().prop_map(Operation::Save),
        1 => Just(Operation::Reopen),
        1 => Just(Operation::Raise),
    ]
}

proptest! {
    #[test]
    fn segments_behave_like_the_memory_engine(operations in prop::collection::vec(operation(), 1..200)) {
        let (mut files, memory) = (SegmentsDir::new(), MemoryDisk::new().store());
        let mut store = files.open().unwrap();
        for (number, operation) in (0_u8..).zip(operations) {
            match operation {
                Operation::Append { indexes, len } => {
                    let value = Bytes::from(vec![number; len]);
                    let records: Vec<_> = indexes.map(|index| (index, value.clone())).collect();
                    store.append(&records).unwrap();
                    memory.append(&records).unwrap();
                }
                Operation::Remove(range) => {
                    store.remove(range.clone()).unwrap();
                    memory.remove(range).unwrap();
                }
                Operation::Save(vote) => {
                    store.save(Slot::Vote, &vote.to_le_bytes()).unwrap();
                    memory.save(Slot::Vote, &vote.to_le_bytes()).unwrap();
                }
                Operation::Reopen => {
                    drop(store);
                    store = files.open().unwrap();
                }
                Operation::Raise => {
                    files.level = FeatureLevel::NEWEST;
                    store.raise_feature_level(files.level).unwrap();
                }
            }
            store.sync().unwrap();
            memory.sync().unwrap();
            prop_assert_eq!(store.load(Slot::Vote).unwrap(), memory.load(Slot::Vote).unwrap());
        }
        prop_assert!(all(&store) == all(&memory));
    }
}
