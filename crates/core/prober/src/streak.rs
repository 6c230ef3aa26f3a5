//! Counts equal probe results in a row.

use quorate_model::{Pace, Verdict};

/// The latest probe results of a target: how many in a row were equal.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Streak {
    verdict: Option<Verdict>,
    /// Saturates, which is enough: no threshold is higher than a `u8`.
    results: u8,
}

// === impl Streak ===

impl Streak {
    /// Adds a result, and returns it if the number of equal results in a row has reached the threshold of `pace`. A
    /// warning counts as a success.
    pub fn add(&mut self, verdict: Verdict, pace: Pace) -> Option<Verdict> {
        let has_failed = verdict == Verdict::Critical;
        let threshold = if has_failed { pace.fall() } else { pace.rise() };
        if self
            .verdict
            .is_some_and(|last| (last == Verdict::Critical) == has_failed)
        {
            self.results = self.results.saturating_add(1);
        } else {
            *self = Self {
                verdict: Some(verdict),
                results: 1,
            };
        }
        (self.results >= threshold).then_some(verdict)
    }

    /// Whether the failures in a row have reached the threshold of `pace`.
    pub(crate) fn has_failed(self, pace: Pace) -> bool {
        self.verdict == Some(Verdict::Critical) && self.results >= pace.fall()
    }

    pub(crate) fn ends_with_success(self) -> bool {
        self.verdict.is_some_and(|last| last != Verdict::Critical)
    }

    /// Discards the results so far.
    pub(crate) fn reset(&mut self) {
        *self = Self::default();
    }
}

#[cfg(test)]
mod tests {
    use quorate_model::PaceParts;

    use super::*;

    fn verdicts(rise: u32, fall: u32, results: &str) -> String {
        let pace = Pace::new(PaceParts {
            rise,
            fall,
            ..PaceParts::default()
        })
        .unwrap();
        let mut streak = Streak::default();
        let verdict = |result| match streak.add(
            if result == '+' {
                Verdict::Passing
            } else {
                Verdict::Critical
            },
            pace,
        ) {
            Some(Verdict::Passing) => 'P',
            Some(Verdict::Critical) => 'C',
            Some(Verdict::Warning) | None => '.',
        };
        results.chars().map(verdict).collect()
    }

    #[test]
    fn verdict_follows_from_enough_equal_results_in_a_row() {
        assert_eq!(verdicts(2, 3, "++---+++"), ".P..C.PP");
        assert_eq!(verdicts(1, 1, "+-+"), "PCP");
        assert_eq!(verdicts(2, 3, "--+--+--+"), ".........");
        assert_eq!(
            verdicts(10, 10, &"-".repeat(300)),
            format!(".........{}", "C".repeat(291))
        );
    }

    #[test]
    fn reset_discards_earlier_results() {
        let mut streak = Streak::default();
        streak.add(Verdict::Critical, Pace::default());
        streak.reset();
        assert_eq!(streak, Streak::default());
    }
}
