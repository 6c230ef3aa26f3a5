//! The storage of a node and the writer of its log.

pub(crate) mod space;

use std::{sync::Arc, thread, time::Duration};

use futures::future::OptionFuture;
use quorate_model::{Clock, Identity, JoinNonce};
use quorate_registry::{OrderlyStop, TaskPolicy, Tasks};
use quorate_storage::{DataDir, DataDirError, Log, MemoryDisk, OnFatal, SnapshotStore, Storage, WRITER_THREAD, Writer};
use quorate_timeline::{MemoryFiles, Store};
use rand::{Rng, RngExt as _};
use tokio::{join, runtime::Handle, task::spawn_blocking, time::timeout};

use super::{
    NodeError,
    timeline::{self, Timeline, TimelineLocation},
};
use crate::{Config, DataLocation, free_memory};

/// How long the last writes may take.
const CLOSE_MAX: Duration = Duration::from_secs(3);

/// The locked data location of a node. No other process can use it.
#[derive(Debug)]
pub enum Disk {
    /// A directory.
    Directory(DataDir),
    /// Memory, for the data of raft and for the timeline. Both are lost at exit.
    Memory(MemoryDisk, MemoryFiles),
}

/// The data location of a running node.
#[derive(Debug, Clone)]
pub(super) enum DiskHandle {
    /// In a directory.
    Directory(Arc<DataDir>),
    /// In memory.
    Memory(MemoryDisk),
}

/// An open disk with a running writer.
#[derive(Debug)]
pub(super) struct OpenDisk {
    pub(super) log: Log,
    pub(super) snapshots: SnapshotStore,
    pub(super) handle: DiskHandle,
    /// Absent if it is off.
    pub(super) timeline: Option<Timeline>,
    /// The thread of the writer, unless it runs as a task.
    writer: Option<thread::JoinHandle<()>>,
}

// === impl Disk ===

impl Disk {
    /// Locks `location`.
    pub fn lock(location: &DataLocation) -> Result<Self, DataDirError> {
        match location {
            DataLocation::Directory { path, engine } => {
                let directory = DataDir::lock(path)?.with_engine(*engine);
                Ok(Self::Directory(directory))
            }
            DataLocation::Memory => Ok(Self::Memory(MemoryDisk::new(), MemoryFiles::default())),
        }
    }

    /// The identity that the data belongs to, if there is any.
    pub(crate) fn identity(&self) -> Option<Identity> {
        match self {
            Self::Directory(directory) => directory.identity(),
            Self::Memory(disk, _) => disk.identity(),
        }
    }

    /// Whether the data of a removed member was set aside here.
    pub(super) fn has_former_data(&self) -> bool {
        matches!(self, Self::Directory(directory) if directory.has_former_data())
    }

    /// The nonce of the join request. It stays the same until the node has joined, also after a crash.
    pub(super) fn join_nonce(&self, random: &mut (dyn Rng + Send)) -> Result<JoinNonce, DataDirError> {
        let new_nonce = JoinNonce::new(random.random());
        match self {
            Self::Directory(directory) => match directory.join_nonce()? {
                Some(nonce) => Ok(nonce),
                None => directory.save_join_nonce(new_nonce).map(|()| new_nonce),
            },
            Self::Memory(disk, _) => Ok(disk.join_nonce(new_nonce)),
        }
    }

    /// Opens the log and the snapshots of `identity`, and starts the writer: on its own thread, or as one of `tasks` if
    /// it never blocks on a disk. Also starts the timeline, whose tasks use `runtime`.
    pub(super) async fn open(
        self,
        identity: Identity,
        clock: Arc<dyn Clock>,
        on_fatal: OnFatal,
        config: &Config,
        tasks: &Tasks,
        runtime: &Handle,
    ) -> Result<OpenDisk, NodeError> {
        let reserve = config.limits().disk_reserve();
        let retention = config.timeline();
        let start_timeline = |location: TimelineLocation<'_>| {
            retention.map(|retention| Timeline::start(location, retention, Arc::clone(&clock), runtime))
        };
        match self {
            Self::Directory(mut directory) => {
                let clock = Arc::clone(&clock);
                let opening = spawn_blocking(move || {
                    space::free_space_if_full(&directory, reserve);
                    let storage = directory.open(identity, &clock, &on_fatal)?;
                    timeline::adopt_former(directory.path(), identity.cluster_id);
                    if retention.is_none() {
                        timeline::delete_files(directory.path(), u64::MAX);
                    }
                    Ok::<_, DataDirError>((storage, directory))
                });
                let opened = opening.await.expect("opening catches panics, and is not aborted");
                let (Storage { log, writer, snapshots }, directory) = opened?;
                let writer = Some(start_thread(writer).map_err(NodeError::Thread)?);
                Ok(OpenDisk {
                    log,
                    snapshots,
                    timeline: start_timeline(TimelineLocation::Directory(directory.path())),
                    handle: DiskHandle::Directory(Arc::new(directory)),
                    writer,
                })
            }
            Self::Memory(disk, files) => {
                let Storage { log, writer, snapshots } = disk.open(identity, &clock, &on_fatal)?;
                tasks.spawn_finishing(WRITER_THREAD, TaskPolicy::Expendable, writer.run_in_task());
                Ok(OpenDisk {
                    log,
                    snapshots,
                    timeline: start_timeline(TimelineLocation::Memory(files)),
                    handle: DiskHandle::Memory(disk),
                    writer: None,
                })
            }
        }
    }
}

// === impl OpenDisk ===

impl OpenDisk {
    pub(super) fn timeline_store(&self) -> Option<Store> {
        self.timeline.as_ref().map(|timeline| timeline.store.clone())
    }

    /// How the last process has stopped, if it did so in order.
    pub(super) fn take_stop(&self) -> Option<OrderlyStop> {
        let DiskHandle::Directory(directory) = &self.handle else {
            return None;
        };
        let (at_wall_ms, bound) = serde_json::from_slice(&directory.take_stop()?).ok()?;
        Some(OrderlyStop { at_wall_ms, bound })
    }

    pub(super) fn save_stop(&self, stop: &OrderlyStop) {
        if let DiskHandle::Directory(directory) = &self.handle
            && let Ok(record) = serde_json::to_vec(&(stop.at_wall_ms, stop.bound))
            && let Err(error) = directory.save_stop(&record)
        {
            tracing::warn!(%error, "the next start will wait for clients as after a crash");
        }
    }

    /// Makes all entries durable, and stops the writer and the timeline.
    pub(super) async fn close(self) {
        let Self {
            log, writer, timeline, ..
        } = self;
        let closing = async {
            log.close().await.map_err(|error| error.to_string())?;
            match writer {
                Some(thread) => match spawn_blocking(|| thread.join()).await {
                    Ok(Ok(())) => Ok(()),
                    Ok(Err(_)) | Err(_) => Err("the writer panicked".to_owned()),
                },
                None => Ok(()),
            }
        };
        let timeline = OptionFuture::from(timeline.map(Timeline::close));
        let (closed, _) = join!(timeout(CLOSE_MAX, closing), timeline);
        match closed {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::error!(%error, "cannot close the log: it will be verified at the next start"),
            Err(_) => tracing::error!("the log did not close in time: it will be verified at the next start"),
        }
    }
}

fn start_thread(writer: Writer) -> std::io::Result<thread::JoinHandle<()>> {
    thread::Builder::new()
        .name(WRITER_THREAD.to_owned())
        .spawn(move || writer.run_with_idle_hook(free_memory::CHECK_INTERVAL, free_memory::release_if_requested))
}

#[cfg(test)]
mod tests {
    use quorate_storage::StorageEngine;
    use rand::{SeedableRng as _, rngs::StdRng};

    use super::*;

    #[test]
    fn join_nonce_survives_restarts() {
        let location = tempfile::tempdir().unwrap();
        let location = DataLocation::Directory {
            path: location.path().join("data"),
            engine: StorageEngine::default(),
        };
        let nonce = |seed| {
            Disk::lock(&location)
                .unwrap()
                .join_nonce(&mut StdRng::seed_from_u64(seed))
                .unwrap()
        };
        assert_eq!(nonce(1), nonce(2));
    }
}
