//! Keeps a team from repeating the change of a very large node without a pause.
//!
//! Such an entry takes longer than a share, and cannot be interrupted. The timeline then needs longer than the entry did.

use std::{collections::HashMap, time::Duration};

use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep_until};

use crate::CallerKey;

/// A rest lasts this multiple of the time of its entry, in which the timeline records that entry.
const FACTOR: u32 = 3;

/// Leaves the next command enough of the default time limit, also if the leader's process was paused during the entry.
const REST_MAX: Duration = Duration::from_secs(3);

/// The end of the rest of each team. Few long entries fit into the longest rest.
#[derive(Debug, Default)]
pub(super) struct Rests(Mutex<HashMap<CallerKey, Instant>>);

impl Rests {
    pub(super) fn begin(&self, team: CallerKey, apply_time: Duration) {
        let (mut ends, now) = (self.ends(), Instant::now());
        ends.retain(|_, end| *end > now);
        ends.insert(team, now + apply_time.saturating_mul(FACTOR).min(REST_MAX));
    }

    pub(super) async fn wait(&self, team: CallerKey) {
        let end = self.ends().get(&team).copied();
        if let Some(end) = end.filter(|end| *end > Instant::now()) {
            sleep_until(end).await;
        }
    }

    fn ends(&self) -> MutexGuard<'_, HashMap<CallerKey, Instant>> {
        self.0.lock()
    }
}
