//! Tests of the snapshot store, on disk and in memory.

use std::{
    fs::{self, File},
    path::Path,
};

use bytes::Bytes;
use quorate_storage::{
    CHUNK_LEN_MAX, DataDirError, MemoryDisk, SNAPSHOTS_KEPT, SnapshotError, SnapshotFile, SnapshotName, SnapshotStore,
};
use rustix::{
    fs::{IFlags, ioctl_setflags},
    io::Errno,
};

use crate::common::{open_dir, skip};

fn name(index: u64) -> SnapshotName {
    SnapshotName { index, term: 3 }
}

fn chunks(index: u64) -> Vec<Bytes> {
    (0..5)
        .map(|chunk| Bytes::from(format!("chunk {chunk} of {index}")))
        .collect()
}

async fn write(store: &SnapshotStore, index: u64) -> SnapshotFile {
    let mut writer = store.create(name(index)).await.unwrap();
    for chunk in chunks(index) {
        writer.write_chunk(chunk).await.unwrap();
    }
    writer.finish().await.unwrap()
}

async fn read(store: &SnapshotStore, name: SnapshotName) -> Result<Vec<Bytes>, SnapshotError> {
    let mut reader = store.open(name).await?;
    let mut chunks = Vec::new();
    while let Some(chunk) = reader.next_chunk().await? {
        chunks.push(chunk);
    }
    Ok(chunks)
}

/// The checks for both kinds of disk.
async fn conform(store: SnapshotStore) {
    assert_eq!(store.latest().await.unwrap(), None);
    let file = write(&store, 10).await;
    assert_eq!((file.name(), file.chunks()), (name(10), 5));
    assert_eq!(store.latest().await.unwrap(), Some(file));
    assert_eq!(read(&store, name(10)).await.unwrap(), chunks(10));

    let unfinished = store.create(name(20)).await.unwrap();
    assert_eq!(store.latest().await.unwrap().unwrap().name(), name(10), "unfinished");
    drop(unfinished);
    assert_eq!(store.latest().await.unwrap().unwrap().name(), name(10), "dropped");

    for index in [100, 9] {
        write(&store, index).await;
    }
    assert_eq!(
        store.latest().await.unwrap().unwrap().name(),
        name(100),
        "the newest snapshot is not the one with the highest index"
    );
    assert_eq!(SNAPSHOTS_KEPT, 2);
    assert!(
        read(&store, name(9)).await.is_err(),
        "an older snapshot was not removed"
    );
    assert_eq!(read(&store, name(10)).await.unwrap(), chunks(10));

    // Two concurrent attempts at the same snapshot do not interfere.
    let mut first = store.create(name(150)).await.unwrap();
    first.write_chunk(chunks(150).remove(0)).await.unwrap();
    write(&store, 150).await;
    drop(first);
    assert_eq!(read(&store, name(150)).await.unwrap(), chunks(150));

    let mut writer = store.create(name(200)).await.unwrap();
    writer.write_chunk(Bytes::from(vec![5; CHUNK_LEN_MAX])).await.unwrap();
    let longer = Bytes::from(vec![5; CHUNK_LEN_MAX + 1]);
    assert!(matches!(
        writer.write_chunk(longer).await,
        Err(SnapshotError::ChunkTooLong { .. })
    ));
    writer.finish().await.unwrap();
    assert_eq!(read(&store, name(200)).await.unwrap(), [vec![5; CHUNK_LEN_MAX]]);
}

#[tokio::test]
async fn memory_disk_stores_snapshots() {
    conform(SnapshotStore::memory(&MemoryDisk::new())).await;
}

#[tokio::test]
async fn directory_stores_snapshots() {
    let dir = tempfile::tempdir().unwrap();
    conform(SnapshotStore::directory(&dir.path().join("snapshots")).unwrap()).await;
    let left = fs::read_dir(dir.path().join("snapshots")).unwrap().count();
    assert_eq!(left, SNAPSHOTS_KEPT, "unfinished files are left");
}

fn path_of(dir: &Path, index: u64) -> std::path::PathBuf {
    dir.join(format!("{index:020}-3.snap"))
}

#[tokio::test]
async fn damaged_snapshot_is_detected_and_the_previous_one_returned() {
    let dir = tempfile::tempdir().unwrap();
    let store = SnapshotStore::directory(dir.path()).unwrap();
    write(&store, 10).await;
    write(&store, 20).await;
    let path = path_of(dir.path(), 20);
    let intact = fs::read(&path).unwrap();
    for at in 0..intact.len() {
        let mut flipped = intact.clone();
        flipped[at] ^= 4;
        for damaged in [flipped.as_slice(), &intact[..at]] {
            fs::write(&path, damaged).unwrap();
            assert_eq!(
                store.latest().await.unwrap().unwrap().name(),
                name(10),
                "the previous snapshot was not returned after flipping byte {at}"
            );
            let error = read(&store, name(20)).await.unwrap_err();
            assert!(matches!(error, SnapshotError::Damaged { .. }), "byte {at}: {error}");
        }
    }
    fs::write(&path, [intact.as_slice(), b"x"].concat()).unwrap();
    assert!(
        read(&store, name(20)).await.is_err(),
        "the bytes after the end were not detected"
    );
    fs::write(path_of(dir.path(), 10), "damage").unwrap();
    assert_eq!(store.latest().await.unwrap(), None, "a damaged snapshot was returned");
}

#[tokio::test]
async fn swapped_chunks_are_detected() {
    let dir = tempfile::tempdir().unwrap();
    let store = SnapshotStore::directory(dir.path()).unwrap();
    write(&store, 10).await;
    let path = path_of(dir.path(), 10);
    let mut bytes = fs::read(&path).unwrap();
    let frame = 8 + chunks(10)[0].len();
    let (header, rest) = bytes.split_at_mut(28);
    let (first, second) = rest.split_at_mut(frame);
    first.swap_with_slice(&mut second[..frame]);
    assert_eq!(&header[..6], b"QRSNAP");
    fs::write(&path, bytes).unwrap();
    assert!(matches!(
        read(&store, name(10)).await,
        Err(SnapshotError::Damaged { .. })
    ));
}

#[tokio::test]
async fn renamed_snapshot_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let store = SnapshotStore::directory(dir.path()).unwrap();
    write(&store, 10).await;
    fs::rename(path_of(dir.path(), 10), path_of(dir.path(), 11)).unwrap();
    assert_eq!(store.latest().await.unwrap(), None);
}

fn damage(path: &Path) {
    let mut bytes = fs::read(path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(path, bytes).unwrap();
}

/// Returns the indexes of the stored snapshots, in order.
fn stored_indexes(dir: &Path) -> Vec<u64> {
    let mut stored_indexes: Vec<_> = fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .map(|name| name.split_once('-').unwrap().0.parse().unwrap())
        .collect();
    stored_indexes.sort_unstable();
    stored_indexes
}

#[tokio::test]
async fn damaged_snapshot_never_replaces_an_intact_one() {
    let dir = tempfile::tempdir().unwrap();
    for reopened in [false, true] {
        let mut store = SnapshotStore::directory(dir.path()).unwrap();
        write(&store, 10).await;
        write(&store, 20).await;
        damage(&path_of(dir.path(), 20));
        if reopened {
            store = SnapshotStore::directory(dir.path()).unwrap();
            assert_eq!(store.latest().await.unwrap().unwrap().name(), name(10));
        }
        write(&store, 30).await;
        assert_eq!(stored_indexes(dir.path()), [10, 30]);
        assert_eq!(store.before(name(30)).await.unwrap(), Some(name(10)));
        write(&store, 40).await;
        assert_eq!(stored_indexes(dir.path()), [30, 40]);
        fs::remove_file(path_of(dir.path(), 30)).unwrap();
        fs::remove_file(path_of(dir.path(), 40)).unwrap();
    }
}

/// Makes a directory immutable, also for root, until it is dropped.
struct Immutable(File);

impl Immutable {
    fn make(dir: &Path) -> Result<Self, Errno> {
        let dir = File::open(dir).unwrap();
        ioctl_setflags(&dir, IFlags::IMMUTABLE)?;
        Ok(Self(dir))
    }
}

impl Drop for Immutable {
    fn drop(&mut self) {
        ioctl_setflags(&self.0, IFlags::empty()).unwrap();
    }
}

fn open_fails_for_the_snapshots(dir: &Path) -> String {
    let snapshots = dir.join("snapshots");
    let error = open_dir(dir).unwrap_err();
    assert!(
        matches!(&error, DataDirError::Unwritable { path, .. } if *path == snapshots),
        "{error:?}"
    );
    let message = error.to_string();
    assert!(message.contains(snapshots.to_str().unwrap()), "{message}");
    message
}

#[test]
fn file_instead_of_the_snapshot_directory_is_rejected_at_start() {
    let dir = tempfile::tempdir().unwrap();
    drop(open_dir(dir.path()).unwrap());
    fs::remove_dir(dir.path().join("snapshots")).unwrap();
    fs::write(dir.path().join("snapshots"), "").unwrap();
    let message = open_fails_for_the_snapshots(dir.path());
    assert!(message.contains("not a directory"), "{message}");
}

#[test]
fn unwritable_snapshot_directory_is_rejected_at_start() {
    let dir = tempfile::tempdir().unwrap();
    drop(open_dir(dir.path()).unwrap());
    let immutable = match Immutable::make(&dir.path().join("snapshots")) {
        Ok(immutable) => immutable,
        Err(error) => return skip(&format!("cannot make a directory immutable: {error}")),
    };
    open_fails_for_the_snapshots(dir.path());
    drop(immutable);
    open_dir(dir.path()).unwrap();
}
