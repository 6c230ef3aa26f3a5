//! The names that exist at this member or at the majority. Updated only while unknown names exhaust their share.
//!
//! These names determine the share of a question. Unknown names are still forwarded as far as their share allows.

use std::{collections::HashSet, time::Duration};

use parking_lot::{Mutex, MutexGuard};
use quorate_model::{OriginName, ReadableServices, Revision, ServiceKey};
use quorate_registry::{DnsNameRange, DnsNames, ReadableCatalog, domain_name::Selection};
use tokio::{task::spawn_blocking, time::Instant};

use super::Wanted;
use crate::{
    labels::wanted_labels,
    name::Subject,
    name_list::{self, ListedName, NAMES_MAX},
    name_pattern::NamePattern,
};

/// The longest time for which a list counts as current. The state of a ready member may be as old.
const CURRENT_FOR_MAX: Duration = Duration::from_secs(5);

/// The result of a search for [`Wanted`].
#[derive(Debug)]
pub(super) enum Existing {
    Service(ServiceKey),
    /// The hash of a host or of an origin.
    Host(u32),
    /// The hash of a prepared query.
    Query(u32),
}

#[derive(Debug, Default)]
pub(super) struct ExistingNames(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    hashes: HashSet<u32>,
    /// The revision of the last list.
    revision: Option<Revision>,
    /// The services that the own state was read for.
    readable: Option<ReadableServices>,
    current_until: Option<Instant>,
    /// The next page of the lists that were too long.
    page: Option<DnsNameRange>,
    /// The beginning of the first list that was too long since the first of those pages.
    truncated_after: Option<Revision>,
}

// === impl ExistingNames ===

impl ExistingNames {
    /// Changes whenever names are added.
    pub(super) fn count(&self) -> usize {
        self.state().hashes.len()
    }

    /// None for an invented name.
    pub(super) fn find(&self, wanted: &Wanted) -> Option<Existing> {
        let state = self.state();
        match wanted {
            Wanted::Name(Subject::Service { selections, origin, .. }) => {
                selections.iter().find_map(|it| state.service(it, origin.as_ref()))
            }
            Wanted::Address(address) => state.get(ListedName::Host(&address.to_string())).map(Existing::Host),
            Wanted::Name(Subject::Node(name)) => state.get(ListedName::Host(name)).map(Existing::Host),
            Wanted::Name(Subject::Origin(origin)) => state.get(ListedName::Origin(origin.as_str())).map(Existing::Host),
            Wanted::Query(Some(selection), name) => state
                .service(selection, None)
                .or_else(|| state.query(name, ListedName::NewTemplate)),
            Wanted::Query(None, name) => state.query(name, ListedName::Template),
            Wanted::Name(_) => None,
        }
    }

    pub(super) fn pattern_of(&self, message: &[u8], datacenter: &str) -> NamePattern {
        let hashes = &self.state().hashes;
        NamePattern::of(message, datacenter, |hash| hashes.contains(&hash)).unwrap_or_default()
    }

    pub(super) fn is_current(&self) -> bool {
        self.state().current_until.is_some_and(|end| Instant::now() < end)
    }

    pub(super) fn set_current_for(&self, time: Duration) {
        self.state().current_until = Some(Instant::now() + time.min(CURRENT_FOR_MAX));
    }

    /// The revision after which the next list begins; none if the names have to be replaced.
    pub(super) fn position(&self, own: &ReadableCatalog) -> Option<Revision> {
        let state = self.state();
        let is_usable = state.readable.as_ref() == Some(own.readable()) && state.hashes.len() < 2 * NAMES_MAX;
        state
            .revision
            .filter(|revision| is_usable && *revision >= own.revision())
    }

    /// The next page of the names that lists had no room for.
    pub(super) fn next_page(&self) -> Option<DnsNameRange> {
        let mut state = self.state();
        if state.page.is_none() {
            state.page = Some(DnsNameRange {
                after: state.truncated_after.take()?,
                first_hash: Some(0),
            });
        }
        state.page
    }

    pub(super) fn add(&self, range: DnsNameRange, names: &DnsNames) {
        let (mut state, is_full) = (self.state(), names.has_more);
        state.hashes.extend(&names.hashes);
        if state.page == Some(range) {
            state.page = is_full.then(|| DnsNameRange {
                first_hash: names.hashes.last().copied(),
                ..range
            });
        } else if range.first_hash.is_none() {
            state.revision = Some(names.revision);
            state.truncated_after = state.truncated_after.or(is_full.then_some(range.after));
        }
    }

    /// Keeps only the names in the own state.
    pub(super) async fn replace(&self, own: ReadableCatalog) {
        let read = move || State {
            hashes: name_list::list(&own, Revision::new(0), NAMES_MAX)
                .hashes
                .into_iter()
                .collect(),
            revision: Some(own.revision()),
            readable: Some(own.readable().clone()),
            ..State::default()
        };
        let state = spawn_blocking(read).await.unwrap_or_default();
        *self.state() = state;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}

// === impl State ===

impl State {
    fn service(&self, selection: &Selection, origin: Option<&OriginName>) -> Option<Existing> {
        let (key, exists) = (selection.key(), |name: ListedName<'_>| {
            self.hashes.contains(&name.digest())
        });
        let mut labels = wanted_labels(selection).chain(origin.map(OriginName::as_str));
        let is_listed = exists(ListedName::Service(key.namespace.as_str(), key.service.as_str()))
            && labels.all(|label| exists(ListedName::Label(&key, label)));
        is_listed.then_some(Existing::Service(key))
    }

    fn query<'a>(&self, name: &'a str, template: fn(&'a str) -> ListedName<'a>) -> Option<Existing> {
        let by_prefix = || {
            (0..=name.len())
                .rev()
                .find_map(|len| self.get(template(name.get(..len)?)))
        };
        self.get(ListedName::Query(name))
            .or_else(by_prefix)
            .map(Existing::Query)
    }

    fn get(&self, name: ListedName<'_>) -> Option<u32> {
        self.hashes.get(&name.digest()).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_lists_are_requested_again_in_pages() {
        let range = |(after, first_hash)| DnsNameRange {
            after: Revision::new(after),
            first_hash,
        };
        let names = ExistingNames::default();
        for (received, len, next) in [
            ((1, None), 8_191, None),
            ((2, None), 8_192, Some((2, Some(0)))),
            ((2, Some(0)), 8_192, Some((2, Some(8_191)))),
            ((3, None), 8_192, Some((2, Some(8_191)))),
            ((4, None), 8_192, Some((2, Some(8_191)))),
            ((2, Some(8_191)), 1, Some((3, Some(0)))),
            ((3, Some(0)), 1, None),
        ] {
            names.add(
                range(received),
                &DnsNames {
                    hashes: (0..len).collect(),
                    has_more: len == 8_192,
                    revision: Revision::new(9),
                },
            );
            assert_eq!(names.next_page(), next.map(range), "after {received:?}");
        }
    }
}
