//! The directory of a schedule: one file for each snapshot, named by its time.
//!
//! It can have the snapshots of several clusters. After the loss of all disks, the members may form a new, empty one, whose
//! snapshots must neither displace the others nor be restored by default.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use jiff::Timestamp;
use quorate_server::{inspect_snapshot, snapshot_cluster, verify_snapshot_checksums};

use super::target::DRAFT_PREFIX;
use crate::{
    failure::Failure,
    output::{self, count_text},
};

/// The names of the snapshots are `quorate-20261224T060000Z.snapshot`, with the time in UTC.
const NAME_PREFIX: &str = "quorate-";
const NAME_SUFFIX: &str = ".snapshot";
const TIME_FORMAT: &str = "%Y%m%dT%H%M%SZ";

/// An unfinished file that was not written for this long belongs to a command that was killed.
const ABANDONED_AFTER: Duration = Duration::from_secs(3_600);

/// The newest snapshot. Fails and lists the choices if the snapshots are of several clusters.
pub(super) fn newest(directory: &Path) -> Result<PathBuf, Failure> {
    let mut found = snapshots(directory).map_err(|error| unusable(directory, &error))?;
    let of_clusters = found
        .iter()
        .filter_map(|(_, path)| Some((snapshot_cluster(path)?, path)));
    let of_clusters: BTreeMap<_, _> = of_clusters.collect();
    if of_clusters.len() > 1 {
        for path in of_clusters.values().collect::<BTreeSet<_>>() {
            output::print_message(format_args!("{}", describe(path)));
        }
        return Err(Failure::Failed(format!(
            "{} has snapshots of {} clusters, and the newest of each is listed above: name a snapshot file",
            directory.display(),
            of_clusters.len()
        )));
    }
    match found.pop() {
        // Either that date or this clock is wrong, so any choice could restore old data.
        Some((time, path)) if time > now() => Err(Failure::Failed(format!(
            "{} is dated in the future, so the newest snapshot is unknown: name a snapshot file",
            path.display()
        ))),
        Some((_, path)) => Ok(path),
        None => Err(Failure::Failed(format!(
            "{} is a directory without a scheduled snapshot ({NAME_PREFIX}TIME{NAME_SUFFIX}): name a snapshot file",
            directory.display()
        ))),
    }
}

fn describe(path: &Path) -> String {
    match inspect_snapshot(path) {
        Ok(summary) => format!(
            "{}: {}, {}, {}",
            path.display(),
            count_text(summary.services, "service"),
            count_text(summary.instances, "instance"),
            count_text(summary.keys, "key")
        ),
        Err(error) => error.to_string(),
    }
}

/// Deletes the snapshots before the newest `keep`, apart from the newest of each cluster. Only intact files count, so
/// that a damaged one displaces no other.
pub(super) fn prune(directory: &Path, keep: usize) -> io::Result<()> {
    let found = past_snapshots(directory)?;
    if found.len() <= keep {
        return Ok(());
    }
    let mut intact = 0;
    let mut clusters = BTreeSet::new();
    for (_, path) in found.iter().rev() {
        let cluster = snapshot_cluster(path);
        if intact < keep || !clusters.contains(&cluster) {
            match verify_snapshot_checksums(path) {
                Ok(()) => {
                    intact += 1;
                    clusters.insert(cluster);
                }
                Err(error) => output::print_message(format_args!("not counted for --keep: {error}")),
            }
        } else if let Err(error) = fs::remove_file(path) {
            output::print_message(format_args!("cannot delete {}: {error}", path.display()));
        }
    }
    Ok(())
}

/// The space for further snapshots.
#[derive(Debug, Clone, Copy)]
pub(super) struct Room {
    pub(super) free_bytes: u64,
    /// The length of the newest snapshot.
    pub(super) snapshot_bytes: u64,
    pub(super) snapshots: usize,
}

pub(super) fn room(directory: &Path) -> io::Result<Room> {
    let found = past_snapshots(directory)?;
    let disk = rustix::fs::statvfs(directory)?;
    Ok(Room {
        free_bytes: disk.f_bavail.saturating_mul(disk.f_frsize),
        snapshot_bytes: found
            .last()
            .map_or(Ok(0), |(_, path)| fs::metadata(path).map(|it| it.len()))?,
        snapshots: found.len(),
    })
}

/// The scheduled snapshots in a directory with their times, oldest first. Other files are ignored.
pub(super) fn snapshots(directory: &Path) -> io::Result<Vec<(Timestamp, PathBuf)>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        found.extend(time_of(&entry.file_name().to_string_lossy()).map(|time| (time, entry.path())));
    }
    found.sort();
    Ok(found)
}

/// Omits snapshots with a future date, which would delay the schedule and displace current ones.
pub(super) fn past_snapshots(directory: &Path) -> io::Result<Vec<(Timestamp, PathBuf)>> {
    let mut found = snapshots(directory)?;
    found.retain(|(time, _)| *time <= now());
    Ok(found)
}

pub(super) fn name(time: Timestamp) -> String {
    format!("{NAME_PREFIX}{}{NAME_SUFFIX}", time.strftime(TIME_FORMAT))
}

/// The time in the name of a scheduled snapshot.
fn time_of(file_name: &str) -> Option<Timestamp> {
    let time = file_name.strip_prefix(NAME_PREFIX)?.strip_suffix(NAME_SUFFIX)?;
    let time: Timestamp = time.parse().ok()?;
    (name(time) == file_name).then_some(time)
}

/// Deletes unfinished files of commands that were killed.
pub(super) fn remove_abandoned(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let is_draft = entry.file_name().to_string_lossy().starts_with(DRAFT_PREFIX);
        if is_draft && entry.metadata()?.modified()?.elapsed().unwrap_or_default() > ABANDONED_AFTER {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

pub(super) fn unusable(directory: &Path, error: &io::Error) -> Failure {
    let advice = if error.kind() == io::ErrorKind::NotFound {
        "; create this directory first"
    } else if error.kind() == io::ErrorKind::NotADirectory {
        "; --every needs a directory for the snapshots"
    } else {
        ""
    };
    Failure::Usage(format!("cannot use {}: {error}{advice}", directory.display()))
}

pub(super) fn now() -> Timestamp {
    #[expect(
        clippy::disallowed_methods,
        reason = "the times of snapshots are those of the wall clock"
    )]
    let now = SystemTime::now();
    Timestamp::try_from(now).expect("the clock shows a time before the year 10000")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_contain_their_time_and_other_files_are_ignored() {
        let saved = "2026-12-24T06:00:07Z".parse().unwrap();
        assert_eq!(name(saved), "quorate-20261224T060007Z.snapshot");
        assert_eq!(time_of(&name(saved)), Some(saved));
        for other in [
            "quorate.snapshot",
            "quorate-2026-12-24.snapshot",
            "quorate-20261224T060007Z.snapshot.gz",
            "quorate-20261224T060007+01.snapshot",
            "quorate-20261399T000000Z.snapshot",
        ] {
            assert_eq!(time_of(other), None, "{other}");
        }
    }

    #[test]
    fn only_abandoned_drafts_are_deleted() {
        let directory = tempfile::tempdir().unwrap();
        let draft = |name: &str, age: u64| {
            let file = fs::File::create(directory.path().join(name)).unwrap();
            let modified = file.metadata().unwrap().modified().unwrap() - Duration::from_secs(age);
            file.set_modified(modified).unwrap();
        };
        draft(&format!("{DRAFT_PREFIX}old"), 4_000);
        draft(&format!("{DRAFT_PREFIX}new"), 10);
        draft("other", 4_000);
        remove_abandoned(directory.path()).unwrap();
        let mut left: Vec<_> = fs::read_dir(directory.path())
            .unwrap()
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .collect();
        left.sort();
        assert_eq!(left, [format!("{DRAFT_PREFIX}new"), "other".to_owned()]);
    }
}
