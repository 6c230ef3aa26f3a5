//! Case-insensitive search in sorted names.
//!
//! The matches are not next to each other in a sorted map. But the possible spellings of a name are sorted, too, so that a
//! search can jump from one to the next one that an entry could have.

use std::iter;

/// The entries with this name in any ASCII case, in the order of the map. `first_from` returns the first entry of the map
/// with at least the given name, and the name of that entry.
pub fn matching<'a, T>(
    name: &'a str,
    first_from: impl Fn(&str) -> Option<(&'a str, T)> + 'a,
) -> impl Iterator<Item = T> + 'a
where
    T: 'a,
{
    let mut next = spelling_from(name.as_bytes(), b"");
    iter::from_fn(move || {
        loop {
            let (found, entry) = first_from(&next.take()?)?;
            // No name contains the lowest character, so that this is the next text after the found one.
            next = spelling_from(name.as_bytes(), &[found.as_bytes(), b"\0"].concat());
            if found.eq_ignore_ascii_case(name) {
                return Some(entry);
            }
        }
    })
}

/// The first spelling of `name` in sort order that is at least `bound`.
fn spelling_from(name: &[u8], bound: &[u8]) -> Option<String> {
    let mut spelling = name.to_ascii_uppercase();
    let is_shared = |(own, limit): &(&u8, &u8)| own.eq_ignore_ascii_case(limit);
    let shared = name.iter().zip(bound).take_while(is_shared).count();
    spelling[..shared].copy_from_slice(&bound[..shared]);
    if shared < bound.len() {
        // The first characters cannot all be those of the bound: one of them, or the next one, has to be higher.
        let raised = |at: usize| {
            let mut cases = [name[at].to_ascii_uppercase(), name[at].to_ascii_lowercase()].into_iter();
            Some((at, cases.find(|case| *case > bound[at])?))
        };
        let (at, higher) = (0..name.len().min(shared + 1)).rev().find_map(raised)?;
        spelling[at] = higher;
        spelling[at + 1..].make_ascii_uppercase();
    }
    Some(String::from_utf8(spelling).expect("the case of ASCII letters does not affect other characters"))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    fn find(names: &BTreeSet<String>, name: &str) -> Vec<String> {
        let first_from = |from: &str| {
            let found = names.range(from.to_owned()..).next()?;
            Some((found.as_str(), found.clone()))
        };
        matching(name, first_from).collect()
    }

    #[test]
    fn names_are_found_in_any_case() {
        let names = ["WEB-1", "Web-1", "web", "web-1", "web-10", "weba"]
            .map(str::to_owned)
            .into();
        assert_eq!(find(&names, "wEb-1"), ["WEB-1", "Web-1", "web-1"]);
        assert_eq!(find(&names, "WEB"), ["web"]);
        assert!(find(&names, "we").is_empty() && find(&names, "").is_empty());
    }

    proptest! {
        #[test]
        fn search_finds_what_a_scan_finds(
            names in proptest::collection::btree_set("[aAbB_.é]{0,4}", 0..40),
            name in "[aAbB_.é]{0,4}",
        ) {
            let expected: Vec<_> = names.iter().filter(|other| other.eq_ignore_ascii_case(&name)).cloned().collect();
            prop_assert_eq!(find(&names, &name), expected);
        }
    }
}
