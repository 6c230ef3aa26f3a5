//! Runs the recorder and the store of the timeline. No failure in them stops the node.

use std::{fs, io, path::Path, sync::Arc, thread, time::Duration};

use futures::{FutureExt as _, future::BoxFuture};
use quorate_consensus::Consensus;
use quorate_model::{Clock, ClusterId, LogIndex, MemberId};
use quorate_registry::{Registry, TaskPolicy, Tasks};
use quorate_timeline::{DiskFiles, Files, MemoryFiles, Recorder, Retention, Store};
use tokio::{
    runtime::{Builder, Handle},
    sync::oneshot,
};
use tokio_util::sync::DropGuard;

/// All versions ignore it among the snapshots, and set it aside with them. At the top level, it would make a directory
/// foreign once the data of its removed member is set aside.
const DIRECTORY: &str = "snapshots/timeline";

/// How long the loops may take to end. A thread that hangs on the disk is left behind.
const STOP_MAX: Duration = Duration::from_millis(500);

/// The location of the files.
pub(super) enum TimelineLocation<'a> {
    /// In this data directory.
    Directory(&'a Path),
    /// In memory, which needs no threads.
    Memory(MemoryFiles),
}

/// A running timeline. Dropping it ends its loops.
#[derive(Debug)]
pub(super) struct Timeline {
    pub(super) store: Store,
    pub(super) recorder: Recorder,
    tasks: Tasks,
    _ends_loops: DropGuard,
}

impl Timeline {
    pub(super) fn start(
        location: TimelineLocation<'_>,
        retention: Retention,
        clock: Arc<dyn Clock>,
        runtime: &Handle,
    ) -> Self {
        let may_block = matches!(location, TimelineLocation::Directory(_));
        let files: Arc<dyn Files> = match location {
            TimelineLocation::Directory(path) => Arc::new(DiskFiles::new(path.join(DIRECTORY))),
            TimelineLocation::Memory(files) => Arc::new(files),
        };
        let store = Store::new(files, retention, clock);
        let recorder = Recorder::new(store.clone());
        let tasks = Tasks::new(runtime.clone());
        for (name, work) in [
            ("timeline-record", recorder.clone().run().boxed()),
            ("timeline-write", store.clone().run_writer().boxed()),
            ("timeline-read", store.clone().run_reader().boxed()),
        ] {
            if !may_block {
                tasks.spawn(name, TaskPolicy::Expendable, work);
            } else if let Err(error) = start_thread(name, work, &tasks) {
                tracing::error!(%error, thread = name, "cannot start a thread: the timeline fails until a restart");
            }
        }
        Self {
            _ends_loops: tasks.stopping().drop_guard(),
            store,
            recorder,
            tasks,
        }
    }

    /// Names the cluster to the store as soon as it is known, and ends the replay when the member is ready.
    pub(super) fn attach(&self, consensus: &Consensus, registry: &Registry) {
        let store = self.store.clone();
        let recorder = self.recorder.clone();
        let consensus = consensus.clone();
        let mut readiness = registry.readiness();
        registry
            .tasks()
            .spawn("timeline-start", TaskPolicy::Expendable, async move {
                loop {
                    let view = consensus.view();
                    if let Some(cluster) = view.cluster() {
                        store.set_cluster(cluster.id, cluster.epoch);
                        break;
                    }
                    let next = LogIndex::new(view.applied().get() + 1);
                    if consensus.wait_applied(next).await.is_err() {
                        return;
                    }
                }
                if readiness.wait_for(|is_ready| *is_ready).await.is_ok() {
                    recorder.end_replay();
                }
            });
    }

    /// Writes the last events and ends the loops, within 2.5 s. Call it after raft has stopped.
    pub(super) async fn close(self) {
        if !self.store.flush().await {
            tracing::info!("the last events are not written: the next start takes them from the log or from peers");
        }
        if let Err(error) = self.tasks.stop(STOP_MAX).await {
            tracing::warn!(%error, "the timeline did not stop in time");
        }
    }
}

/// Runs `work` on a thread of its own, which stops with `tasks`.
fn start_thread(name: &'static str, work: BoxFuture<'static, ()>, tasks: &Tasks) -> io::Result<()> {
    let (stopping, (running, ended)) = (tasks.stopping(), oneshot::channel::<()>());
    thread::Builder::new().name(name.to_owned()).spawn(move || {
        let runtime = Builder::new_current_thread().enable_time().build();
        let runtime = runtime.expect("a runtime without I/O needs no resources of the system");
        // The task ends with the runtime.
        runtime.spawn(crate::free_memory::release_periodically());
        runtime.block_on(stopping.run_until_cancelled(work));
        drop(running);
    })?;
    tasks.spawn_finishing(name, TaskPolicy::Expendable, ended.map(|_| ()));
    Ok(())
}

/// Takes over the timeline of the removed member of this node. In `former`, it would not give way on a full disk.
pub(super) fn adopt_former(data_dir: &Path, cluster: ClusterId) {
    let prefix = format!("{cluster}-");
    for entry in fs::read_dir(data_dir.join("former")).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let member = name.to_str().and_then(|name| name.strip_prefix(&prefix));
        if member.is_some_and(|id| id.parse::<MemberId>().is_ok()) {
            // This fails if the member has files of its own. After any failure, peers supply the events.
            drop(fs::rename(entry.path().join(DIRECTORY), data_dir.join(DIRECTORY)));
        }
    }
}

/// Deletes at least `bytes` of a timeline that is not running, the oldest files first.
pub(super) fn delete_files(data_dir: &Path, bytes: u64) {
    let files = DiskFiles::new(data_dir.join(DIRECTORY));
    let mut listed = files.list().unwrap_or_default();
    let mut deleted = 0_u64;
    listed.sort_unstable();
    for (name, size) in listed {
        let is_ours = Path::new(&name).extension().is_some_and(|it| it == "timeline");
        if deleted < bytes && is_ours && files.remove(&name).is_ok() {
            deleted += size;
        }
    }
    if deleted > 0 {
        tracing::warn!(
            bytes = deleted,
            "deleted files of the timeline, because it is off or the disk is full"
        );
    }
}

#[cfg(test)]
mod tests {
    use quorate_model::{Epoch, Revision};

    use super::*;

    fn create(data_dir: &Path, name: &str) {
        fs::create_dir_all(data_dir.join(DIRECTORY)).unwrap();
        fs::write(data_dir.join(DIRECTORY).join(name), [0; 10]).unwrap();
    }

    fn names(data_dir: &Path) -> Vec<String> {
        let mut listed = DiskFiles::new(data_dir.join(DIRECTORY)).list().unwrap();
        listed.sort_unstable();
        listed.into_iter().map(|(name, _)| name).collect()
    }

    #[tokio::test]
    async fn closing_writes_the_last_revisions_for_the_next_start() {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir(directory.path().join("snapshots")).unwrap();
        let start = || {
            let (location, clock) = (
                TimelineLocation::Directory(directory.path()),
                Arc::new(crate::SystemClock),
            );
            let timeline = Timeline::start(location, Retention::default(), clock, &Handle::current());
            timeline.store.set_cluster(ClusterId::new(1), Epoch::new(1));
            timeline
        };
        let first = start();
        assert!(first.store.flush().await);
        first.store.append(Revision::ZERO, Revision::new(7), &[]);
        first.close().await;
        let second = start();
        assert!(second.store.recorded(Revision::new(7)).await);
        second.close().await;
    }

    #[test]
    fn rejoined_member_adopts_only_the_timeline_of_its_former_member() {
        let (directory, cluster) = (tempfile::tempdir().unwrap(), ClusterId::new(1));
        let (data_dir, former) = (directory.path(), directory.path().join("former"));
        fs::create_dir(data_dir.join("snapshots")).unwrap();
        create(&former.join(format!("{cluster}-2.copy")), "copy");
        create(&former.join(format!("{}-2", ClusterId::new(2))), "other");
        adopt_former(data_dir, cluster);
        assert_eq!(names(data_dir), Vec::<String>::new());
        create(&former.join(format!("{cluster}-2")), "own");
        adopt_former(data_dir, cluster);
        assert_eq!(names(data_dir), ["own"]);
    }

    #[test]
    fn deletion_takes_the_oldest_files_and_leaves_those_of_users() {
        let directory = tempfile::tempdir().unwrap();
        for name in ["3.timeline", "0.txt", "1.timeline", "2.timeline"] {
            create(directory.path(), name);
        }
        delete_files(directory.path(), 11);
        assert_eq!(names(directory.path()), ["0.txt", "3.timeline"]);
    }
}
