//! Numbers of leased and lapsed instances in the scope of a guard.

use quorate_model::limits;

/// Numbers of instances in a scope that are attached to leases.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Tally {
    /// All instances with a lease.
    pub(crate) leased: usize,
    /// Instances with a lapsed lease.
    pub(crate) lapsed: usize,
    /// Instances with a recent lapse and, if a guard is raised, suspect instances.
    pub(crate) counted: usize,
    /// The counted instances with a recent lapse.
    pub(crate) recent: usize,
}

// === impl Tally ===

impl Tally {
    pub(super) fn of(counted: usize, leased: usize) -> Self {
        Self {
            leased,
            counted,
            ..Self::default()
        }
    }

    pub(super) fn without(self, part: Self) -> Self {
        Self {
            leased: self.leased.saturating_sub(part.leased),
            lapsed: self.lapsed.saturating_sub(part.lapsed),
            counted: self.counted.saturating_sub(part.counted),
            recent: self.recent.saturating_sub(part.recent),
        }
    }

    pub(super) fn add(&mut self, lapsed: bool, counted: bool, recent: bool) {
        self.leased += 1;
        self.lapsed += usize::from(lapsed);
        self.counted += usize::from(counted);
        self.recent += usize::from(recent);
    }

    pub(super) fn remove(&mut self, lapsed: bool, counted: bool, recent: bool) {
        self.leased -= 1;
        self.lapsed -= usize::from(lapsed);
        self.counted -= usize::from(counted);
        self.recent -= usize::from(recent);
    }

    /// Whether so many instances have lapsed recently that a guard has to be raised.
    pub(crate) fn exceeds_share(&self, share_percent: u8) -> bool {
        self.counted >= limits::GUARD_LAPSES_MIN && self.counted * 100 > self.leased * usize::from(share_percent)
    }

    /// Whether the recent lapses exceed the share. Older ones count as long as the guard
    /// of another team lasts, so unrelated failures would add up.
    pub(crate) fn indicates_fault(&self) -> bool {
        Self::of(self.recent, self.leased).exceeds_share(limits::GUARD_SHARE_PERCENT)
    }

    /// Whether so few instances are suspect that the guard can be dropped: none, or less than two thirds of the share
    /// that raises it.
    pub(crate) fn is_recovered(&self, share_percent: u8) -> bool {
        self.counted == 0 || self.counted * 300 < self.leased * usize::from(share_percent) * 2
    }
}

/// Numbers of instances that a default read of a service would return without guards.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct UsableInstances {
    /// Instances with a live lease or without one.
    pub(crate) live: usize,
    /// Instances that would be returned as well if they had not lapsed recently.
    pub(crate) lapsed: usize,
}

// === impl UsableInstances ===

impl UsableInstances {
    /// Whether lapses have left fewer instances than `minimum`.
    pub(crate) fn is_below_minimum(self, minimum: usize) -> bool {
        self.lapsed > 0 && self.live < minimum
    }

    /// Whether lapses have left fewer instances than `minimum`, or none of several.
    pub(crate) fn is_below_implicit_minimum(self, minimum: usize) -> bool {
        let had_several = self.live + self.lapsed >= 2;
        self.is_below_minimum(if had_several { minimum.max(1) } else { minimum })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tally(leased: usize, lapsed: usize, counted: usize) -> Tally {
        Tally {
            leased,
            lapsed,
            counted,
            recent: counted,
        }
    }

    #[test]
    fn share_is_exceeded_only_from_five_lapses_on() {
        assert!(!tally(10, 4, 4).exceeds_share(15));
        assert!(tally(10, 5, 5).exceeds_share(15));
        assert!(!tally(100, 15, 15).exceeds_share(15));
        assert!(tally(100, 16, 16).exceeds_share(15));
        assert!(
            !tally(100, 40, 15).exceeds_share(15),
            "lapses that are not recent do not count"
        );
    }

    #[test]
    fn tally_is_recovered_below_two_thirds_of_the_share() {
        assert!(!tally(100, 10, 10).is_recovered(15));
        assert!(tally(100, 9, 9).is_recovered(15));
        assert!(tally(0, 0, 0).is_recovered(15));
    }

    #[test]
    fn usable_instances_are_compared_with_the_minimum() {
        let usable = |live, lapsed| UsableInstances { live, lapsed };
        for is_below in [
            UsableInstances::is_below_minimum,
            UsableInstances::is_below_implicit_minimum,
        ] {
            assert!(!is_below(usable(0, 0), 3), "no recent lapse");
            assert!(is_below(usable(2, 3), 3));
            assert!(!is_below(usable(3, 2), 3));
            assert!(is_below(usable(1, 1), 3), "already below the minimum before the lapse");
            assert!(!is_below(usable(0, 1), 0), "a single instance may lapse");
            assert!(!is_below(usable(1, 1), 0));
        }
        assert!(!usable(0, 2).is_below_minimum(0));
        assert!(usable(0, 2).is_below_implicit_minimum(0));
    }
}
