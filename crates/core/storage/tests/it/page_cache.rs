//! Recovery reads from the disk: after a failed sync, the page cache contains data that the disk does not have.

use std::{
    fs::{self, File},
    path::Path,
};

use bytes::Bytes;
use quorate_storage::{SnapshotName, Storage, StorageEngine};
use rustix::fs::{Advice, fadvise};

use crate::common::{ENGINES, block_on, drive, open_dir, open_dir_with, skip};

/// Returns the bytes that this thread has read from a disk, without reads from the page cache.
fn bytes_read() -> u64 {
    let counters = fs::read_to_string("/proc/thread-self/io").unwrap_or_default();
    let counted = counters.lines().find_map(|line| line.strip_prefix("read_bytes: "));
    counted.map_or(0, |bytes| bytes.parse().unwrap())
}

/// Returns the bytes that this thread reads from a disk during `work`.
fn read_by_this_thread(work: impl FnOnce()) -> u64 {
    let before = bytes_read();
    work();
    bytes_read() - before
}

/// Whether the file system of `dir` reads dropped pages from a disk and counts these reads.
fn counts_reads(dir: &Path) -> bool {
    let path = dir.join("probe");
    fs::write(&path, vec![1; 1 << 20]).unwrap();
    let file = File::open(&path).unwrap();
    file.sync_all().unwrap();
    fadvise(&file, 0, None, Advice::DontNeed).unwrap();
    let read = read_by_this_thread(|| drop(fs::read(&path).unwrap()));
    fs::remove_file(path).unwrap();
    read >= 1 << 20
}

/// Creates a directory with a log and a snapshot of more than a mebibyte each.
fn filled_dir(dir: &Path, engine: StorageEngine) {
    let Storage {
        log,
        mut writer,
        snapshots,
    } = open_dir_with(dir, engine).unwrap();
    let entries = vec![Bytes::from(vec![7; 60_000]); 20];
    drive(&mut writer, async {
        log.append(0, entries, Box::new(|_| ())).await.unwrap();
        log.flush().await.unwrap();
        log.purge(0, Bytes::new()).await.unwrap();
        log.close().await.unwrap();
    });
    block_on(async {
        let mut snapshot = snapshots.create(SnapshotName { index: 1, term: 1 }).await.unwrap();
        for _ in 0..20 {
            snapshot.write_chunk(Bytes::from(vec![7; 60_000])).await.unwrap();
        }
        snapshot.finish().await.unwrap();
    });
}

#[test]
fn recovery_reads_log_and_snapshots_from_the_disk() {
    let home = tempfile::tempdir().unwrap();
    if !counts_reads(home.path()) {
        return skip("reads from the temporary directory are not counted");
    }
    for engine in ENGINES {
        let dir = home.path().join(engine.name());
        filled_dir(&dir, engine);
        let read = read_by_this_thread(|| drop(open_dir(&dir).unwrap()));
        println!("{engine}: {read} bytes were read from the disk");
        assert!(read > 2 << 20, "{engine}: only {read} bytes were read from the disk");
    }
}
