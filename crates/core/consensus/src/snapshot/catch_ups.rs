//! The members that catch up from a snapshot. Without the entries after that snapshot, they would need the next one.

use std::{collections::BTreeMap, ops::Range};

use parking_lot::Mutex;

/// The last index in the snapshot of each such member.
#[derive(Debug, Default)]
pub(crate) struct CatchUps(Mutex<BTreeMap<u64, u64>>);

impl CatchUps {
    /// Records an attempt to send a snapshot. Attempts for a dead member use the newest snapshot, and so keep no entries.
    pub(crate) fn begin(&self, member: u64, snapshot: u64) {
        (self.0.lock()).insert(member, snapshot);
    }

    /// The first of the `optional` entries that a member needs, or else their end. Forgets the members that have caught
    /// up, that need older entries, or that are not in `matched`, which has the last index of each follower.
    pub(crate) fn first_needed(&self, optional: Range<u64>, matched: &BTreeMap<u64, u64>) -> u64 {
        let mut first = optional.end;
        (self.0.lock()).retain(|member, snapshot| {
            let Some(&matched) = matched.get(member) else {
                return false;
            };
            let needed = matched.max(*snapshot) + 1;
            let has_caught_up = matched >= *snapshot && needed >= optional.end;
            if has_caught_up || needed < optional.start {
                return false;
            }
            first = first.min(needed);
            true
        });
        first
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_stay_until_the_member_has_caught_up() {
        let catch_ups = CatchUps::default();
        catch_ups.begin(2, 100);
        for (matched, end, first) in [
            (0, 90, 90),
            (0, 190, 101),
            (250, 290, 251),
            (400, 390, 390),
            (400, 490, 490),
        ] {
            assert_eq!(catch_ups.first_needed(0..end, &[(2, matched)].into()), first);
        }
    }

    #[test]
    fn member_that_is_removed_or_too_far_behind_keeps_no_entries() {
        let catch_ups = CatchUps::default();
        catch_ups.begin(2, 100);
        catch_ups.begin(3, 200);
        assert_eq!(catch_ups.first_needed(102..300, &[(2, 0)].into()), 300);
        assert!(catch_ups.0.lock().is_empty());
    }
}
