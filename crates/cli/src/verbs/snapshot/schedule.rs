//! Saves snapshots on a schedule.

use std::{path::Path, time::Duration};

use jiff::Timestamp;
use quorate_model::ClusterId;
use quorate_server::snapshot_cluster;
use tokio::time::sleep;

use super::{
    directory::{Room, name, now, past_snapshots, prune, remove_abandoned, room, snapshots, unusable},
    print_saved, save_cluster,
    target::Target,
};
use crate::{
    args::{GlobalArgs, OutputFormat},
    failure::Failure,
    output::{self, count_text},
    signals::Signals,
    verbs::Context,
};

/// How often the clock is read, so that the schedule is kept when the machine was suspended or its clock was set.
const CLOCK_INTERVAL: Duration = Duration::from_secs(60);

/// The delay after a failed attempt, unless the next snapshot is due earlier.
const RETRY_DELAY: Duration = Duration::from_secs(60);

/// The space of a member can grow by so many snapshots: for its next one, and for the log between two.
const MEMBER_GROWTH: u64 = 5;

/// When to save snapshots, and how many to keep.
#[derive(Debug, Clone, Copy)]
pub(super) struct Schedule {
    pub(super) every: Duration,
    pub(super) keep: usize,
    /// The bytes that stay free for a member, whose data is on the same disk.
    pub(super) reserve: u64,
}

impl Schedule {
    /// The number of snapshots to keep after the next one; none if even that would take the reserve of the member.
    fn keep_in(self, room: Room) -> Option<usize> {
        if self.reserve == 0 {
            return Some(self.keep);
        }
        let spare = room
            .free_bytes
            .checked_sub(self.reserve.saturating_add(room.snapshot_bytes))?;
        let may_grow = spare >= MEMBER_GROWTH * room.snapshot_bytes;
        Some(if may_grow {
            self.keep
        } else {
            self.keep.min(room.snapshots)
        })
    }
}

/// Saves snapshots of the cluster to `directory` until the command is stopped by a signal.
///
/// The next snapshot is due when the interval since the newest one of the same cluster has passed.
pub(super) async fn run(global: GlobalArgs, directory: &Path, schedule: Schedule) -> Result<(), Failure> {
    let mut signals = Signals::install()?;
    remove_abandoned(directory).map_err(|error| unusable(directory, &error))?;
    // Reports unusable options now, and not when the next snapshot is due.
    Context::open(global.clone())?;
    // An earlier schedule may have filled the disk.
    clean_up(directory, schedule.keep);
    for (time, path) in snapshots(directory).map_err(|error| unusable(directory, &error))? {
        // The image has no other way to list them.
        let note = if time > now() {
            ", which is ignored until its date: check the clock"
        } else {
            ""
        };
        output::print_message(format_args!("found {}{note}", path.display()));
    }
    loop {
        let found = past_snapshots(directory).map_err(|error| unusable(directory, &error))?;
        let attempt = async {
            let cluster = cluster_id(&global).await;
            let is_foreign = |path| {
                cluster
                    .zip(snapshot_cluster(path))
                    .is_some_and(|(own, other)| own != other)
            };
            let newest = found.iter().rfind(|(_, path)| !is_foreign(path));
            let wait = newest.map_or(Duration::ZERO, |(saved, _)| until_due(*saved, now(), schedule.every));
            if !wait.is_zero() {
                return sleep(wait.min(CLOCK_INTERVAL)).await;
            }
            let saved = save(&global, directory, schedule).await;
            clean_up(directory, *saved.as_ref().unwrap_or(&schedule.keep));
            // Every failure is retried: a token or a CA file can be missing while an operator replaces the file.
            if let Err(failure) = saved {
                let delay = RETRY_DELAY.min(schedule.every);
                output::print_message(format_args!("no snapshot was saved, retrying in {delay:?}: {failure}"));
                sleep(delay).await;
            }
        };
        tokio::select! {
            biased;
            () = signals.next() => return Ok(()),
            () = attempt => {}
        }
    }
}

/// The id of the cluster, if a member responds.
async fn cluster_id(global: &GlobalArgs) -> Option<ClusterId> {
    let context = Context::open(global.clone()).ok()?;
    Some(context.client.status().await.ok()?.header.cluster_id)
}

/// Saves, verifies and reports a snapshot. Returns the number of snapshots to keep.
async fn save(global: &GlobalArgs, directory: &Path, schedule: Schedule) -> Result<usize, Failure> {
    let room = room(directory).map_err(|error| unusable(directory, &error))?;
    let Some(keep) = schedule.keep_in(room) else {
        let mib = schedule.reserve >> 20;
        return Err(Failure::Failed(format!(
            "it would leave less than {mib} MiB free for the member"
        )));
    };
    if keep < schedule.keep {
        output::print_message(format_args!(
            "warning: the disk has room for only {} beside the member",
            count_text(keep as u64, "snapshot")
        ));
    }
    let path = directory.join(name(now()));
    let saved = save_cluster(&Context::open(global.clone())?, Target::open(&path, false)?).await?;
    if global.output == OutputFormat::Json {
        return print_saved(&path, &saved, global.output).map(|()| keep);
    }
    let content = match &saved.summary {
        Some(summary) => format!("revision {}", summary.revision),
        None => "written by a newer version, checksums verified".to_owned(),
    };
    output::print_message(format_args!("saved {}: {content}, {} bytes", path.display(), saved.len));
    Ok(keep)
}

/// Deletes old and abandoned files. A failure does not stop the schedule.
fn clean_up(directory: &Path, keep: usize) {
    if let Err(error) = prune(directory, keep).and_then(|()| remove_abandoned(directory)) {
        output::print_message(format_args!("cannot clean up {}: {error}", directory.display()));
    }
}

/// The time until the next snapshot.
fn until_due(newest: Timestamp, now: Timestamp, every: Duration) -> Duration {
    let age = Duration::try_from(now.duration_since(newest)).unwrap_or_default();
    every.saturating_sub(age)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn time(text: &str) -> Timestamp {
        text.parse().unwrap()
    }

    #[test]
    fn snapshots_stop_growing_in_number_before_they_take_the_space_of_the_member() {
        let schedule = Schedule {
            every: Duration::ZERO,
            keep: 28,
            reserve: 1_000,
        };
        let keep = |free_bytes| {
            schedule.keep_in(Room {
                free_bytes,
                snapshot_bytes: 100,
                snapshots: 7,
            })
        };
        assert_eq!(
            [1_600, 1_599, 1_100, 1_099].map(keep),
            [Some(28), Some(7), Some(7), None]
        );
    }

    #[test]
    fn next_snapshot_is_due_after_the_interval_also_if_the_clock_was_set() {
        let (newest, every) = (time("2026-12-24T06:00:00Z"), Duration::from_secs(3_600));
        let due = |now| until_due(newest, time(now), every).as_secs();
        assert_eq!(due("2026-12-24T06:10:00Z"), 3_000);
        assert_eq!(due("2026-12-25T06:00:00Z"), 0);
        assert_eq!(due("2026-12-23T06:00:00Z"), 3_600);
    }
}
