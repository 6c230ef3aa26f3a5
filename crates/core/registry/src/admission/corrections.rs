//! Corrects the estimates for callers whose commands take longer to apply than estimated.

use std::{collections::HashMap, time::Duration};

use parking_lot::{Mutex, MutexGuard};

use crate::CallerKey;

/// The measurements in the moving average. A costly command raises the average at once, while a command that the
/// operating system has interrupted raises it only for a short time.
const AVERAGED: u32 = 32;

/// The callers with a correction. The smallest correction gives way, and finding it has to be cheaper than a write.
const CALLERS_MAX: usize = 256;

/// The moving average of the time by which the commands of a caller exceed their estimates. It is never negative: cheap
/// commands earn no credit, which a caller could spend on a burst of costly commands.
#[derive(Debug, Default)]
pub(super) struct Corrections(Mutex<HashMap<CallerKey, Duration>>);

impl Corrections {
    /// The time to add to each estimate of a caller.
    pub(super) fn of(&self, caller: CallerKey) -> Duration {
        self.averages().get(&caller).copied().unwrap_or_default()
    }

    /// Adds one command to the average of its caller.
    pub(super) fn record(&self, caller: CallerKey, estimated: Duration, measured: Duration) {
        let mut averages = self.averages();
        let before = averages.remove(&caller).unwrap_or_default();
        let after = (before * (AVERAGED - 1) + measured).saturating_sub(estimated) / AVERAGED;
        if after.is_zero() {
            return;
        }
        if averages.len() >= CALLERS_MAX
            && let Some((&smallest, _)) = averages.iter().min_by_key(|(_, average)| **average)
        {
            averages.remove(&smallest);
        }
        averages.insert(caller, after);
    }

    fn averages(&self) -> MutexGuard<'_, HashMap<CallerKey, Duration>> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use quorate_model::TokenId;

    use super::*;

    #[test]
    fn many_small_corrections_do_not_evict_a_large_correction() {
        let (corrections, ms) = (Corrections::default(), Duration::from_millis);
        corrections.record(CallerKey::Unknown, ms(1), ms(33));
        for number in 0..1_000 {
            corrections.record(CallerKey::Token(TokenId::from_random(number)), ms(1), ms(2));
        }
        assert_eq!(corrections.averages().len(), CALLERS_MAX);
        assert_eq!(corrections.of(CallerKey::Unknown), ms(1));
    }
}
