//! Ends the watch streams of a member that is cut off from the quorum, so that their clients try another member.

use std::{mem, sync::Arc, time::Duration};

use parking_lot::{Mutex, MutexGuard};
use quorate_consensus::runtime::sleep_to_tick;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::catch_up::STATE_AGE_MAX;
use crate::{TaskPolicy, Tasks, consensus_api::ConsensusApi, read::Reader};

const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The time until the streams end again. If all members are cut off, clients would otherwise reconnect all the time.
const REPEAT_INTERVAL: Duration = Duration::from_secs(15);

/// Has the token of the streams that were opened since the last end.
#[derive(Debug, Default)]
pub(crate) struct CutOff(Mutex<CancellationToken>);

impl CutOff {
    pub(crate) fn start(reader: Reader<impl ConsensusApi>, tasks: &Tasks) -> Arc<Self> {
        let cut_off = Arc::<Self>::default();
        let this = Arc::clone(&cut_off);
        tasks.spawn("cut-off", TaskPolicy::Essential, async move {
            // A member that has just started is not current yet.
            let mut paused_until = Some(Instant::now() + REPEAT_INTERVAL);
            loop {
                sleep_to_tick(CHECK_INTERVAL).await;
                if reader.current_view().staleness.is_some_and(|age| age <= STATE_AGE_MAX) {
                    paused_until = None;
                } else if paused_until.is_none_or(|until| until <= Instant::now()) {
                    let token = mem::take(&mut *this.lock());
                    token.cancel();
                    paused_until = Some(Instant::now() + REPEAT_INTERVAL);
                }
            }
        });
        cut_off
    }

    /// A token for one stream: polling a token takes its lock, which thousands of streams would share.
    pub(super) fn token(&self) -> CancellationToken {
        self.lock().child_token()
    }

    fn lock(&self) -> MutexGuard<'_, CancellationToken> {
        self.0.lock()
    }
}
