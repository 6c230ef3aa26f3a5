//! Tests of snapshot files outside of a data directory, and of drafts of data directories.

use std::{fs, path::Path};

use bytes::Bytes;
use quorate_storage::{
    DataDirDraft, DataDirError, SavedSnapshot, SavedSnapshotError, SnapshotFramer, SnapshotName, StorageEngine,
};

use crate::common::{RunningClock, drive, identity, ignore_fatal, open_dir};

const NAME: SnapshotName = SnapshotName { index: 7, term: 3 };

fn chunks() -> Vec<Bytes> {
    vec![Bytes::from_static(b"first"), Bytes::from(vec![9; 5000])]
}

/// Returns a snapshot file with these chunks.
fn framed() -> Vec<u8> {
    let (mut framer, begin) = SnapshotFramer::begin(NAME);
    let mut file = begin.to_vec();
    for chunk in chunks() {
        file.extend(framer.before_chunk(&chunk));
        file.extend(&chunk);
    }
    file.extend(framer.end());
    file
}

fn read(path: &Path) -> Result<Vec<Bytes>, SavedSnapshotError> {
    let mut file = SavedSnapshot::open(path)?;
    assert_eq!(file.name(), NAME);
    let mut chunks = Vec::new();
    while let Some(chunk) = file.next_chunk()? {
        chunks.push(chunk);
    }
    Ok(chunks)
}

#[tokio::test]
async fn framer_and_store_write_the_same_file() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open_dir(dir.path()).unwrap();
    let mut writer = storage.snapshots.create(NAME).await.unwrap();
    for chunk in chunks() {
        writer.write_chunk(chunk).await.unwrap();
    }
    writer.finish().await.unwrap();
    let stored = dir.path().join("snapshots/00000000000000000007-3.snap");
    assert_eq!(fs::read(&stored).unwrap(), framed());
    assert_eq!(read(&stored).unwrap(), chunks());
}

#[test]
fn damaged_newer_and_foreign_files_are_rejected_with_matching_errors() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("file");
    let intact = framed();
    let outcome = |bytes: &[u8]| {
        fs::write(&path, bytes).unwrap();
        read(&path)
    };
    assert_eq!(outcome(&intact).unwrap(), chunks());
    for len in 0..intact.len() {
        let error = outcome(&intact[..len]).unwrap_err();
        let has_magic = len >= 6;
        match error {
            SavedSnapshotError::Foreign { .. } => assert!(!has_magic, "{len}"),
            SavedSnapshotError::Damaged { .. } => assert!(has_magic, "{len}"),
            SavedSnapshotError::Io { .. } | SavedSnapshotError::Version { .. } | SavedSnapshotError::Newer { .. } => {
                panic!("{len}: {error}")
            }
        }
    }
    let mut longer = intact.clone();
    longer.push(0);
    assert!(matches!(outcome(&longer), Err(SavedSnapshotError::Damaged { .. })));
    for at in 0..intact.len() {
        let mut flipped = intact.clone();
        flipped[at] ^= 0x10;
        assert!(outcome(&flipped).is_err(), "flipped byte {at} was not detected");
    }
    let mut newer = intact[..24].to_vec();
    newer[6] = 9;
    newer.extend(crc32fast::hash(&newer).to_le_bytes());
    let error = outcome(&newer).unwrap_err();
    assert!(matches!(error, SavedSnapshotError::Version { found: 9, .. }), "{error}");
    let error = SavedSnapshot::open(&dir.path().join("nowhere")).unwrap_err();
    assert!(matches!(error, SavedSnapshotError::Io { .. }), "{error}");
}

/// Creates a directory at `target` through a draft.
fn make(target: &Path) -> Result<(), DataDirError> {
    let mut draft = DataDirDraft::begin(target, StorageEngine::default())?;
    let clock: std::sync::Arc<dyn quorate_storage::Clock> = std::sync::Arc::new(RunningClock::start());
    let mut storage = draft.create(identity(), &clock, &ignore_fatal())?;
    drive(&mut storage.writer, storage.log.close()).unwrap();
    drop(storage);
    assert!(!target.join("FORMAT").exists(), "the draft was published too early");
    draft.publish()
}

#[test]
fn draft_is_published_to_a_free_path() {
    let dir = tempfile::tempdir().unwrap();
    let (new, empty) = (dir.path().join("a/new"), dir.path().join("empty"));
    fs::create_dir(&empty).unwrap();
    for target in [&new, &empty] {
        make(target).unwrap();
        assert!(!target.with_extension("restoring").exists());
        drop(open_dir(target).unwrap());
    }
}

#[test]
fn draft_never_replaces_existing_files() {
    let dir = tempfile::tempdir().unwrap();
    let target = dir.path().join("data");
    make(&target).unwrap();
    let format = fs::read(target.join("FORMAT")).unwrap();
    assert!(matches!(make(&target), Err(DataDirError::Occupied { .. })));
    assert_eq!(fs::read(target.join("FORMAT")).unwrap(), format);
    let file = dir.path().join("file");
    fs::write(&file, "text").unwrap();
    assert!(matches!(make(&file), Err(DataDirError::Occupied { .. })));
    assert!(matches!(make(Path::new("/")), Err(DataDirError::Occupied { .. })));
}

#[test]
fn dropped_draft_is_removed_and_a_leftover_one_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let target = dir.path().join("data");
    let draft_path = dir.path().join("data.restoring");
    let draft = DataDirDraft::begin(&target, StorageEngine::default()).unwrap();
    assert!(draft_path.exists());
    drop(draft);
    assert!(!draft_path.exists() && !target.exists());

    std::mem::forget(DataDirDraft::begin(&target, StorageEngine::default()).unwrap());
    let error = make(&target).unwrap_err();
    assert!(error.to_string().contains("data.restoring"), "{error}");
}
