//! Divides a limit among teams, and then among the names of their services.
//!
//! Without roles of its own, a team still has a prefix of names, under which it can invent any number of services. So names
//! share a limit equally at each character in which they differ. A team or a prefix that needs less than its share leaves
//! the rest to the other teams or prefixes.

use std::cmp::Reverse;

/// Names share a smaller part of the limit by service, because further division would lose most of that part to rounding.
const PARTS_MAX: usize = 256;

/// A quarter of the limit is divided regardless of teams, because a neighbour can have a role for each of its services.
const BY_NAME_DIVISOR: usize = 4;

/// Something that a service retains.
#[derive(Debug, Clone, Copy)]
pub(super) struct Use<'a, T> {
    pub(super) team: Option<u64>,
    pub(super) name: &'a str,
    pub(super) len: usize,
    pub(super) value: T,
}

/// The values to drop when `limit` is exceeded, sorted. Lower values are older. An eighth of the limit becomes free, so
/// that this is rare.
pub(super) fn displaced<T: Copy + Ord>(mut uses: Vec<Use<'_, T>>, limit: usize) -> Vec<T> {
    let retained = limit - limit / 8;
    uses.sort_unstable_by_key(|it| (it.name, Reverse(it.value)));
    let mut rest = divide(vec![(&uses, retained / BY_NAME_DIVISOR)], limit);
    let left = retained - (len_of(&uses) - len_of(&rest));
    rest.sort_unstable_by_key(|it| (it.team, it.name, Reverse(it.value)));
    let teams = rest.chunk_by(|one, other| one.team == other.team);
    let share_of_team = equal_share(teams.clone().map(len_of).collect(), left);
    let displaced = divide(teams.map(|team| (team, share_of_team)).collect(), limit);
    let mut values: Vec<_> = displaced.into_iter().map(|it| it.value).collect();
    values.sort_unstable();
    values
}

/// Divides the share of each sorted group among its names, and returns the uses that do not fit.
fn divide<'a, T: Copy + Ord>(mut undivided: Vec<(&[Use<'a, T>], usize)>, limit: usize) -> Vec<Use<'a, T>> {
    let mut displaced = Vec::new();
    while let Some((uses, share)) = undivided.pop() {
        let Some((first, last)) = uses.first().zip(uses.last()).filter(|_| len_of(uses) > share) else {
            continue;
        };
        let pairs = first.name.bytes().zip(last.name.bytes());
        let common_len = pairs.take_while(|(one, other)| one == other).count();
        let next_byte = |it: &Use<'_, T>| it.name.as_bytes().get(common_len).copied();
        let branches: Vec<_> = uses.chunk_by(|one, other| next_byte(one) == next_byte(other)).collect();
        let share_of_branch = equal_share(branches.iter().map(|it| len_of(it)).collect(), share);
        let (modest, excessive): (Vec<_>, Vec<_>) = branches.into_iter().partition(|it| len_of(it) <= share_of_branch);
        if first.name == last.name || share_of_branch < limit / PARTS_MAX {
            let rest = share - modest.into_iter().map(len_of).sum::<usize>();
            displaced.extend(beyond_share(&excessive, rest));
        } else {
            undivided.extend(excessive.into_iter().map(|branch| (branch, share_of_branch)));
        }
    }
    displaced
}

/// The uses that do not fit if the services take turns, each with its newest value first.
fn beyond_share<'a, T: Copy + Ord>(branches: &[&[Use<'a, T>]], share: usize) -> Vec<Use<'a, T>> {
    let services = branches
        .iter()
        .flat_map(|it| it.chunk_by(|one, other| one.name == other.name));
    let mut turns: Vec<_> = services.flat_map(|uses| uses.iter().enumerate()).collect();
    turns.sort_unstable_by_key(|(turn, it)| (*turn, Reverse(it.value)));
    let mut len = 0;
    let beyond = turns.into_iter().skip_while(|(_, it)| {
        len += it.len;
        len <= share
    });
    beyond.map(|(_, it)| *it).collect()
}

fn len_of<T>(uses: &[Use<'_, T>]) -> usize {
    uses.iter().map(|it| it.len).sum()
}

/// The highest share with which all `needs` together stay within `limit`.
fn equal_share(mut needs: Vec<usize>, mut limit: usize) -> usize {
    needs.sort_unstable();
    for (sharing, need) in (1..=needs.len()).rev().zip(needs) {
        if need > limit / sharing {
            return limit / sharing;
        }
        limit -= need;
    }
    usize::MAX
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    fn displaced_of(names: &[String], limit: usize) -> Vec<usize> {
        let uses = names.iter().enumerate().map(|(value, name)| Use {
            team: None,
            name,
            len: 1,
            value,
        });
        displaced(uses.collect(), limit)
    }

    #[test]
    fn team_keeps_its_share_between_teams_with_many_services() {
        let mut names = vec!["team-b".to_owned(); 200];
        names.extend((0..2_000).flat_map(|number| [format!("team-a{number}"), format!("team-c{number}")]));
        let displaced = displaced_of(&names, 1_024);
        assert!(displaced.iter().all(|number| names[*number] != "team-b"));
        assert!((700..=896).contains(&(names.len() - displaced.len())));
    }

    #[test]
    fn quiet_services_keep_their_values_between_generated_names() {
        let mut names: Vec<_> = ["billing", "cart", "db", "feed"]
            .repeat(4)
            .into_iter()
            .map(str::to_owned)
            .collect();
        let generated = (0..2_000_u32).map(|number| format!("{:08x}", number.wrapping_mul(0x9e37_79b9)));
        names.extend(generated.cycle().take(20_000));
        assert!(displaced_of(&names, 16_384)[0] >= 16);
    }

    #[test]
    fn team_with_a_role_keeps_its_values_between_generated_names() {
        let generated = (0..18_000_u32).map(|number| (None, format!("{:08x}", number.wrapping_mul(0x9e37_79b9))));
        let names: Vec<_> = vec![(Some(1), "billing".to_owned()); 5_000]
            .into_iter()
            .chain(generated)
            .collect();
        let uses = names.iter().enumerate().map(|(value, (team, name))| Use {
            team: *team,
            name,
            len: 1,
            value,
        });
        let displaced = displaced(uses.collect(), 16_384);
        assert!(displaced[0] >= 5_000 && names.len() - displaced.len() <= 16_384);
    }

    #[test]
    fn prefix_keeps_its_values_beside_a_role_for_each_service() {
        let flood = (1..=300).map(|team| (team, format!("a-{team}"))).cycle().take(18_000);
        let names: Vec<_> = vec![(0, "billing".to_owned()); 1_000]
            .into_iter()
            .chain(flood)
            .collect();
        let uses = names.iter().enumerate().map(|(value, (team, name))| Use {
            team: Some(*team),
            name,
            len: 1,
            value,
        });
        assert!(displaced(uses.collect(), 16_384)[0] >= 1_000);
    }

    #[test]
    fn service_loses_its_oldest_values() {
        assert_eq!(displaced_of(&vec!["a".to_owned(); 10], 8), [0, 1, 2]);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn rest_is_within_the_limit(names in vec("[a-c]{1,6}", 0..2_000), limit in 0..1_500_usize) {
            let rest = names.len() - displaced_of(&names, limit).len();
            prop_assert!(rest <= limit);
            prop_assert!(rest == names.len() || names.len() > limit - limit / 8);
        }
    }
}
