//! The extension of the history, which lets a rollback in steps be completed.
//!
//! Each step adds the values that it replaces to the history. At the usual limits, they would displace the versions that
//! the next steps need.

use quorate_model::{
    LogTime,
    keys::limits::{DELETIONS_MAX, HISTORY_LEN_MAX},
};

use super::{KeyObject, KeyStore};

/// How long an extension outlasts a step: enough for an operator to repeat a rollback that was interrupted.
const DURATION_MS: u64 = 3_600_000;

/// What other writers can add to the history after a step, before it drops a version.
const MARGIN_LEN: u64 = HISTORY_LEN_MAX / 2;

/// The limit of remembered deletions during an extension. A rollback examines, and so deletes, at most 200,000 keys.
const EXTENDED_DELETIONS_MAX: usize = 3 * DELETIONS_MAX;

/// A higher limit for the history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Extension {
    pub(crate) len_max: u64,
    pub(crate) until: LogTime,
}

impl KeyStore {
    /// The current limits: for the bytes of the history, and for the remembered deletions.
    pub(super) fn history_limits(&self) -> (u64, usize) {
        match self.extension {
            Some(extension) => (extension.len_max, EXTENDED_DELETIONS_MAX),
            None => (HISTORY_LEN_MAX, DELETIONS_MAX),
        }
    }

    pub(crate) fn exceeds_history_limits(&self) -> bool {
        let (len_max, deletions_max) = self.history_limits();
        self.history_len > len_max || self.deletions.len() > deletions_max
    }

    /// Raises the limits above the current history.
    pub(crate) fn extend_history(&mut self, now: LogTime) {
        self.set_extension(Some(Extension {
            len_max: HISTORY_LEN_MAX.max(self.history_len + MARGIN_LEN),
            until: now.plus_ms(DURATION_MS),
        }));
    }

    pub(crate) fn set_extension(&mut self, extension: Option<Extension>) {
        if let Some(old) = std::mem::replace(&mut self.extension, extension) {
            self.subtract(KeyObject::Extension(old));
        }
        if let Some(new) = extension {
            self.add(KeyObject::Extension(new));
        }
    }
}
