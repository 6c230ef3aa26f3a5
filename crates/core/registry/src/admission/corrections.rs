//! Corrects the estimates for callers whose commands take longer to apply than estimated.

use std::{
    collections::HashMap,
    sync::{Mutex, MutexGuard, PoisonError},
};

use crate::CallerKey;

/// The weight of a measurement in the moving average. A costly command raises the average at once, while a command that
/// the operating system has interrupted has little effect.
const WEIGHT: f64 = 1.0 / 32.0;

/// The callers with a correction. The smallest correction gives way, and finding it has to be cheaper than a write.
const CALLERS_MAX: usize = 256;

/// The moving average of the measured time divided by the estimated time, for the callers whose average is above 1.
/// Cheap commands earn no credit, which a caller could spend on a burst of costly commands.
#[derive(Debug, Default)]
pub(super) struct Corrections(Mutex<HashMap<CallerKey, f64>>);

impl Corrections {
    /// The factor for the estimates of a caller: at least 1.
    pub(super) fn factor(&self, caller: CallerKey) -> f64 {
        self.factors().get(&caller).copied().unwrap_or(1.0)
    }

    /// Adds the ratio of one command to the average of its caller.
    pub(super) fn record(&self, caller: CallerKey, ratio: f64) {
        let mut factors = self.factors();
        let before = factors.remove(&caller).unwrap_or(1.0);
        let after = before + (ratio - before) * WEIGHT;
        if after <= 1.0 {
            return;
        }
        if factors.len() >= CALLERS_MAX
            && let Some((&smallest, _)) = factors.iter().min_by(|one, other| one.1.total_cmp(other.1))
        {
            factors.remove(&smallest);
        }
        factors.insert(caller, after);
    }

    fn factors(&self) -> MutexGuard<'_, HashMap<CallerKey, f64>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use quorate_model::TokenId;

    use super::*;

    #[test]
    fn many_small_corrections_do_not_evict_a_large_correction() {
        let corrections = Corrections::default();
        corrections.record(CallerKey::Unknown, 1_000.0);
        for number in 0..1_000 {
            corrections.record(CallerKey::Token(TokenId::from_random(number)), 2.0);
        }
        assert_eq!(corrections.factors().len(), CALLERS_MAX);
        assert!(corrections.factor(CallerKey::Unknown) > 30.0);
    }
}
