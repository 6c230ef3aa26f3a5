//! Divides a limit among the names of services.
//!
//! A team has a prefix of names, under which it can invent any number of services. So names share a limit equally at each
//! character in which they differ, and a prefix that needs less than its share leaves the rest to the other prefixes.

/// Names share a smaller part of the limit without further division, which would lose most of that part to rounding.
const PARTS_MAX: usize = 256;

/// Something that a service retains.
#[derive(Debug)]
pub(super) struct Use<'a, T> {
    pub(super) name: &'a str,
    pub(super) len: usize,
    pub(super) value: T,
}

/// The names with a common prefix, which use more than their share.
#[derive(Debug)]
pub(super) struct Excess<'a, T> {
    pub(super) prefix: &'a str,
    pub(super) uses: &'a [Use<'a, T>],
    share: usize,
}

/// The groups that have to shrink when `limit` is exceeded. Their shares leave an eighth free, so that this is rare.
/// `uses` are sorted by name.
pub(super) fn excesses<'a, T>(uses: &'a [Use<'a, T>], limit: usize) -> Vec<Excess<'a, T>> {
    let len_of = |uses: &[Use<'_, T>]| -> usize { uses.iter().map(|it| it.len).sum() };
    let (mut undivided, mut excesses) = (vec![(uses, limit - limit / 8)], Vec::new());
    while let Some((uses, share)) = undivided.pop() {
        let Some((first, last)) = uses.first().zip(uses.last()).filter(|_| len_of(uses) > share) else {
            continue;
        };
        let pairs = first.name.bytes().zip(last.name.bytes());
        // Names are ASCII.
        let prefix = &first.name[..pairs.take_while(|(one, other)| one == other).count()];
        let next_byte = |it: &Use<'_, T>| it.name.as_bytes().get(prefix.len()).copied();
        let branches: Vec<_> = uses.chunk_by(|one, other| next_byte(one) == next_byte(other)).collect();
        let share_of_branch = equal_share(branches.iter().map(|it| len_of(it)).collect(), share);
        if branches.len() == 1 || share_of_branch < limit / PARTS_MAX {
            excesses.push(Excess { prefix, uses, share });
        } else {
            undivided.extend(branches.into_iter().map(|branch| (branch, share_of_branch)));
        }
    }
    excesses
}

/// The oldest values of the groups that exceed their shares. Lower values are older.
pub(super) fn displaced<T: Copy + Ord>(mut uses: Vec<Use<'_, T>>, limit: usize) -> Vec<T> {
    uses.sort_by_key(|it| it.name);
    let mut displaced = Vec::new();
    for Excess { uses, share, .. } in excesses(&uses, limit) {
        let mut group: Vec<_> = uses.iter().map(|it| (it.value, it.len)).collect();
        group.sort_unstable();
        let mut len = 0;
        for (value, own_len) in group.into_iter().rev() {
            len += own_len;
            displaced.extend((len > share).then_some(value));
        }
    }
    displaced.sort_unstable();
    displaced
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
        let uses = names
            .iter()
            .enumerate()
            .map(|(value, name)| Use { name, len: 1, value });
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
