//! The operations that a victim process reported before it was killed, and the check that its data survived.

use std::{collections::BTreeMap, path::Path};

use bytes::Bytes;

use crate::common::{block_on, open_dir, read_all};

/// The expected content of the log, according to the reports of the victim.
#[derive(Debug, Clone, Default)]
pub(crate) struct History {
    /// Era of each acknowledged entry, by index, without truncated ones.
    acked: Vec<u64>,
    /// Acknowledged entries by index that are being truncated: the truncation may not be durable yet.
    truncating: BTreeMap<u64, u64>,
    era: u64,
    /// Unacknowledged entries are at least of this era: older ones were truncated durably.
    era_min: u64,
    /// Entries up to this index may be purged.
    purging: Option<u64>,
    voted: u64,
    voting: u64,
    /// Index of the newest finished snapshot.
    snapshotted: u64,
    acks: u64,
    /// An incomplete last line of the output.
    partial: String,
}

/// Returns the content of an entry: its index and era, padded to `len` bytes.
pub(crate) fn text(index: u64, era: u64, len: usize) -> Bytes {
    let mut text = format!("{index} {era} ");
    let first = usize::try_from((index + text.len() as u64) % 26).unwrap();
    let padding = len.saturating_sub(text.len());
    text.push_str(&"abcdefghijklmnopqrstuvwxyz".repeat(padding / 26 + 2)[first..first + padding]);
    text.into()
}

// === impl History ===

impl History {
    /// Adds output of the victim, which may end within a line.
    pub(crate) fn print(&mut self, bytes: &[u8]) {
        self.partial.push_str(&String::from_utf8_lossy(bytes));
        while let Some(end) = self.partial.find('\n') {
            let line: String = self.partial.drain(..=end).collect();
            // libtest prints to the same output, and not always complete lines.
            if let Some((_, report)) = line.trim_end().split_once('@') {
                self.record(report);
            }
        }
    }

    /// Drops an incomplete line after the victim was killed.
    pub(crate) fn drop_partial_line(&mut self) {
        self.partial.clear();
    }

    pub(crate) fn acks(&self) -> u64 {
        self.acks
    }

    fn record(&mut self, report: &str) {
        let (verb, number) = report.split_once(' ').unwrap();
        let number: u64 = number.parse().unwrap();
        match verb {
            "era" => self.era = number,
            "ack" => {
                self.acks += 1;
                let len = usize::try_from(number + 1).unwrap();
                // The acknowledgements of one run are in order. After a kill, the next run may continue after entries
                // that were acknowledged without a report.
                self.acked.resize(len.max(self.acked.len()), self.era);
            }
            "truncating" => {
                let cut = self.acked.split_off(usize::try_from(number).unwrap());
                self.truncating = (number..).zip(cut).collect();
            }
            "truncated" => {
                self.truncating.clear();
                (self.era, self.era_min) = (number, number);
            }
            "purging" => self.purging = self.purging.max(Some(number)),
            "snapshotted" => self.snapshotted = self.snapshotted.max(number),
            "voting" => self.voting = number,
            "voted" => self.voted = number,
            other => panic!("unknown report of the victim: {other:?}"),
        }
    }

    /// Opens the data directory, and compares it with the history. The error describes a difference.
    pub(crate) fn check(&mut self, dir: &Path) -> Result<(), String> {
        let storage = open_dir(dir).map_err(|error| format!("the directory does not open: {error}"))?;
        let range = storage.log.range();
        let first_allowed = self.purging.map_or(0, |purging| purging + 1);
        if range.start > first_allowed {
            return Err(format!(
                "the log begins at {}, but was purged up to {first_allowed} only",
                range.start
            ));
        }
        if range.end < self.acked.len() as u64 {
            return Err(format!(
                "the log ends at {}, but was acknowledged up to {}",
                range.end,
                self.acked.len()
            ));
        }
        let entries = read_all(&storage.log);
        if entries.len() as u64 != range.end - range.start {
            return Err(format!("{} entries in {range:?}", entries.len()));
        }
        let mut eras = Vec::new();
        for (index, entry) in range.clone().zip(&entries) {
            eras.push(self.check_entry(index, entry)?);
        }
        let vote = storage
            .log
            .vote()
            .map_or(0, |vote| String::from_utf8_lossy(&vote).parse().unwrap());
        if vote != self.voted && vote != self.voting {
            return Err(format!("vote {vote}, reported {} and {}", self.voted, self.voting));
        }
        let snapshot = block_on(storage.snapshots.latest()).map_err(|error| error.to_string())?;
        let snapshot = snapshot.map_or(0, |snapshot| snapshot.name().index);
        if snapshot < self.snapshotted {
            return Err(format!(
                "newest snapshot is {snapshot}, but {} was finished",
                self.snapshotted
            ));
        }
        // The current content is durable: the next victim continues from it.
        self.truncating.clear();
        self.acked.resize(usize::try_from(range.end).unwrap(), 0);
        for (index, era) in range.zip(eras) {
            self.acked[usize::try_from(index).unwrap()] = era;
        }
        (self.voted, self.voting) = (vote, vote);
        Ok(())
    }

    /// Returns the era of the entry, or the problem with it.
    fn check_entry(&self, index: u64, entry: &[u8]) -> Result<u64, String> {
        let report = String::from_utf8_lossy(entry);
        let mut parts = report.split(' ');
        let mut number = || parts.next().and_then(|part| part.parse::<u64>().ok());
        let (Some(at), Some(era)) = (number(), number()) else {
            return Err(format!("entry {index} was not written by the victim"));
        };
        if at != index || entry != text(index, era, entry.len()) {
            return Err(format!("entry {index} has unexpected content"));
        }
        match self.acked.get(usize::try_from(index).unwrap()) {
            Some(acked) if *acked != era => Err(format!("entry {index} is of era {era}, but {acked} was acknowledged")),
            None if era < self.era_min && self.truncating.get(&index) != Some(&era) => {
                Err(format!("entry {index} of era {era} came back after its truncation"))
            }
            Some(_) | None => Ok(era),
        }
    }
}
