//! Runs the storage test suite of openraft on all engines.

use std::thread::JoinHandle;

use openraft::{
    StorageError,
    testing::log::{StoreBuilder, Suite},
};
use quorate_storage::{Log, MemoryDisk, Storage, StorageEngine};
use tempfile::TempDir;

use crate::common::{
    open_dir_with, open_memory,
    raft::{Positions, TestLog, Types},
    spawn_writer,
};

struct OnMemory;

struct OnDirectory(StorageEngine);

/// Stops the thread of the writer, then removes the directory.
struct Running {
    log: Log,
    writer: Option<JoinHandle<()>>,
    _dir: Option<TempDir>,
}

fn run(storage: Storage, dir: Option<TempDir>) -> (Running, TestLog, Positions) {
    let Storage { log, writer, .. } = storage;
    let writer = Some(spawn_writer(writer));
    let running = Running {
        log: log.clone(),
        writer,
        _dir: dir,
    };
    (running, TestLog::new(log), Positions::default())
}

impl Drop for Running {
    fn drop(&mut self) {
        self.log.fail("the test is over");
        self.writer.take().unwrap().join().unwrap();
    }
}

impl StoreBuilder<Types, TestLog, Positions, Running> for OnMemory {
    async fn build(&self) -> Result<(Running, TestLog, Positions), StorageError<Types>> {
        Ok(run(open_memory(&MemoryDisk::new()), None))
    }
}

impl StoreBuilder<Types, TestLog, Positions, Running> for OnDirectory {
    async fn build(&self) -> Result<(Running, TestLog, Positions), StorageError<Types>> {
        let dir = tempfile::tempdir().unwrap();
        Ok(run(open_dir_with(dir.path(), self.0).unwrap(), Some(dir)))
    }
}

#[tokio::test]
async fn memory_engine_passes_the_openraft_suite() {
    Suite::test_all(OnMemory).await.unwrap();
}

#[tokio::test]
async fn sled_engine_passes_the_openraft_suite() {
    Suite::test_all(OnDirectory(StorageEngine::Sled)).await.unwrap();
}

#[tokio::test]
async fn segments_engine_passes_the_openraft_suite() {
    Suite::test_all(OnDirectory(StorageEngine::Segments)).await.unwrap();
}
