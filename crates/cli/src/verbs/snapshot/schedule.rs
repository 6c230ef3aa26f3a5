//! Scheduled snapshots: a directory with one file for each, of which the newest are kept.

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use jiff::Timestamp;
use quorate_server::verify_snapshot_checksums;
use tokio::time::sleep;

use super::{
    print_saved, save_cluster,
    target::{DRAFT_PREFIX, Target},
};
use crate::{
    args::{GlobalArgs, OutputFormat},
    failure::Failure,
    output,
    signals::Signals,
    verbs::Context,
};

/// The names of the snapshots are `quorate-20261224T060000Z.snapshot`, with the time in UTC.
const NAME_PREFIX: &str = "quorate-";
const NAME_SUFFIX: &str = ".snapshot";
const TIME_FORMAT: &str = "%Y%m%dT%H%M%SZ";

/// How often the clock is read, so that the schedule is kept when the machine was suspended or its clock was set.
const CLOCK_INTERVAL: Duration = Duration::from_secs(60);

/// The delay after a failed attempt, unless the next snapshot is due earlier.
const RETRY_DELAY: Duration = Duration::from_secs(60);

/// An unfinished file that was not written for this long belongs to a command that was killed.
const ABANDONED_AFTER: Duration = Duration::from_secs(3_600);

/// When to save snapshots, and how many to keep.
#[derive(Debug, Clone, Copy)]
pub(super) struct Schedule {
    pub(super) every: Duration,
    pub(super) keep: usize,
}

/// Saves snapshots of the cluster to `directory` until the command is stopped by a signal.
///
/// After a restart, the next snapshot is due when the interval since the newest one has passed.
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
        let newest = past_snapshots(directory)
            .map_err(|error| unusable(directory, &error))?
            .pop();
        let wait = newest.map_or(Duration::ZERO, |(saved, _)| until_due(saved, now(), schedule.every));
        let attempt = async {
            if !wait.is_zero() {
                return sleep(wait.min(CLOCK_INTERVAL)).await;
            }
            let saved = save(&global, directory).await;
            clean_up(directory, schedule.keep);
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

/// The newest scheduled snapshot in `directory`.
pub(super) fn newest(directory: &Path) -> Result<PathBuf, Failure> {
    let newest = snapshots(directory).map_err(|error| unusable(directory, &error))?.pop();
    // Either that date or this clock is wrong, so any choice could restore old data.
    if let Some((_, path)) = newest.as_ref().filter(|(time, _)| *time > now()) {
        return Err(Failure::Failed(format!(
            "{} is dated in the future, so the newest snapshot is unknown: name a snapshot file",
            path.display()
        )));
    }
    newest.map(|(_, path)| path).ok_or_else(|| {
        Failure::Failed(format!(
            "{} is a directory without a scheduled snapshot ({NAME_PREFIX}TIME{NAME_SUFFIX}): name a snapshot file",
            directory.display()
        ))
    })
}

/// Saves, verifies and reports a snapshot.
async fn save(global: &GlobalArgs, directory: &Path) -> Result<(), Failure> {
    let path = directory.join(name(now()));
    let saved = save_cluster(&Context::open(global.clone())?, Target::open(&path, false)?).await?;
    if global.output == OutputFormat::Json {
        return print_saved(&path, &saved, global.output);
    }
    let content = match &saved.summary {
        Some(summary) => format!("revision {}", summary.revision),
        None => "written by a newer version, checksums verified".to_owned(),
    };
    output::print_message(format_args!("saved {}: {content}, {} bytes", path.display(), saved.len));
    Ok(())
}

/// Deletes old and abandoned files. A failure does not stop the schedule.
fn clean_up(directory: &Path, keep: usize) {
    if let Err(error) = prune(directory, keep).and_then(|()| remove_abandoned(directory)) {
        output::print_message(format_args!("cannot clean up {}: {error}", directory.display()));
    }
}

/// Deletes the snapshots before the newest `keep` intact ones, so that a damaged file never displaces an intact one.
fn prune(directory: &Path, keep: usize) -> io::Result<()> {
    let found = past_snapshots(directory)?;
    if found.len() <= keep {
        return Ok(());
    }
    let mut intact = 0;
    for (_, path) in found.iter().rev() {
        if intact < keep {
            match verify_snapshot_checksums(path) {
                Ok(()) => intact += 1,
                Err(error) => output::print_message(format_args!("not counted for --keep: {error}")),
            }
        } else if let Err(error) = fs::remove_file(path) {
            output::print_message(format_args!("cannot delete {}: {error}", path.display()));
        }
    }
    Ok(())
}

/// The time until the next snapshot.
fn until_due(newest: Timestamp, now: Timestamp, every: Duration) -> Duration {
    let age = Duration::try_from(now.duration_since(newest)).unwrap_or_default();
    every.saturating_sub(age)
}

/// The scheduled snapshots in a directory with their times, oldest first. Other files are ignored.
fn snapshots(directory: &Path) -> io::Result<Vec<(Timestamp, PathBuf)>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        found.extend(time_of(&entry.file_name().to_string_lossy()).map(|time| (time, entry.path())));
    }
    found.sort();
    Ok(found)
}

/// Omits snapshots with a future date, which would delay the schedule and displace current ones.
fn past_snapshots(directory: &Path) -> io::Result<Vec<(Timestamp, PathBuf)>> {
    let mut found = snapshots(directory)?;
    found.retain(|(time, _)| *time <= now());
    Ok(found)
}

fn name(time: Timestamp) -> String {
    format!("{NAME_PREFIX}{}{NAME_SUFFIX}", time.strftime(TIME_FORMAT))
}

/// The time in the name of a scheduled snapshot.
fn time_of(file_name: &str) -> Option<Timestamp> {
    let time = file_name.strip_prefix(NAME_PREFIX)?.strip_suffix(NAME_SUFFIX)?;
    let time: Timestamp = time.parse().ok()?;
    (name(time) == file_name).then_some(time)
}

/// Deletes unfinished files of commands that were killed.
fn remove_abandoned(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let is_draft = entry.file_name().to_string_lossy().starts_with(DRAFT_PREFIX);
        if is_draft && entry.metadata()?.modified()?.elapsed().unwrap_or_default() > ABANDONED_AFTER {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

fn unusable(directory: &Path, error: &io::Error) -> Failure {
    let advice = if error.kind() == io::ErrorKind::NotFound {
        "; create this directory first"
    } else if error.kind() == io::ErrorKind::NotADirectory {
        "; --every needs a directory for the snapshots"
    } else {
        ""
    };
    Failure::Usage(format!("cannot use {}: {error}{advice}", directory.display()))
}

fn now() -> Timestamp {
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

    fn time(text: &str) -> Timestamp {
        text.parse().unwrap()
    }

    #[test]
    fn names_contain_their_time_and_other_files_are_ignored() {
        let saved = time("2026-12-24T06:00:07Z");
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
    fn next_snapshot_is_due_after_the_interval_also_if_the_clock_was_set() {
        let (newest, every) = (time("2026-12-24T06:00:00Z"), Duration::from_secs(3_600));
        let due = |now| until_due(newest, time(now), every).as_secs();
        assert_eq!(due("2026-12-24T06:10:00Z"), 3_000);
        assert_eq!(due("2026-12-25T06:00:00Z"), 0);
        assert_eq!(due("2026-12-23T06:00:00Z"), 3_600);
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
