//! Confirmations tell each member how fresh it is, without a message of their own.
//!
//! Each round of heartbeats confirms a read index, which the next round passes on. The clocks of members cannot be
//! compared, so its time is relative to the response to the previous heartbeat. That response has arrived at the leader
//! after the heartbeat has arrived at the member, which therefore never takes a confirmation for newer than it is.

use std::{sync::Arc, time::Duration};

use quorate_model::{Clock, LogIndex};
use tokio::sync::watch;

/// A read index that a quorum has confirmed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Confirmation {
    /// All writes that were acknowledged before `as_of` are in the log up to this index.
    pub index: LogIndex,
    /// A time on the clock of this member.
    pub as_of: Duration,
}

#[derive(Debug)]
pub(crate) struct Confirmations {
    /// Unlike that of tokio, this clock advances while the machine is suspended.
    pub(crate) clock: Arc<dyn Clock>,
    /// It stays true when the leader changes.
    pub(crate) last: watch::Sender<Option<Confirmation>>,
}
