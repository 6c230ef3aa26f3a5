//! The names that exist at this member or at the majority. Updated only while unknown names exhaust their share.
//!
//! Only the share of a question depends on these names, and never the answer. So they may be outdated or incomplete.

use std::{
    collections::HashSet,
    sync::{Mutex, MutexGuard, PoisonError},
};

use quorate_model::{OriginName, ReadableServices, Revision, ServiceKey};
use quorate_registry::{DnsNames, ReadableCatalog, domain_name::Selection};
use tokio::task::spawn_blocking;

use super::Wanted;
use crate::{
    labels::wanted_labels,
    name::Subject,
    name_list::{self, ListedName},
};

/// The names from the own state, and the names that are added before the own state is read again: 5 MiB in all.
const NAMES_MAX: usize = 400_000;

/// The result of a search for [`Wanted`].
#[derive(Debug)]
pub(super) enum Existing {
    Service(ServiceKey),
    /// The hash of a host, an origin, or a prepared query.
    Other(u32),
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
            Wanted::Address(address) => state.other(ListedName::Host(&address.to_string())),
            Wanted::Name(Subject::Node(name)) => state.other(ListedName::Host(name)),
            Wanted::Name(Subject::Origin(origin)) => state.other(ListedName::Origin(origin.as_str())),
            Wanted::Query(Some(selection), name) => state
                .service(selection, None)
                .or_else(|| state.other(ListedName::Query(name))),
            Wanted::Query(None, name) => {
                let template = |len| state.other(ListedName::Template(name.get(..len)?));
                state
                    .other(ListedName::Query(name))
                    .or_else(|| (0..=name.len()).rev().find_map(template))
            }
            Wanted::Name(_) => None,
        }
    }

    /// The revision after which the next list begins; none if the names have to be replaced.
    pub(super) fn position(&self, own: &ReadableCatalog) -> Option<Revision> {
        let state = self.state();
        let is_usable = state.readable.as_ref() == Some(own.readable()) && state.hashes.len() < 2 * NAMES_MAX;
        state
            .revision
            .filter(|revision| is_usable && *revision >= own.revision())
    }

    pub(super) fn add(&self, newer: &DnsNames) {
        let mut state = self.state();
        state.hashes.extend(&newer.hashes);
        state.revision = Some(newer.revision);
    }

    /// Keeps only the names in the own state, and the newer names.
    pub(super) async fn replace(&self, own: ReadableCatalog, newer: DnsNames) {
        // Reading a large catalog takes a while.
        self.add(&newer);
        let read = move || State {
            hashes: name_list::list(&own, Revision::new(0), NAMES_MAX)
                .into_iter()
                .chain(newer.hashes)
                .collect(),
            revision: Some(newer.revision),
            readable: Some(own.readable().clone()),
        };
        let state = spawn_blocking(read).await.unwrap_or_default();
        *self.state() = state;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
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

    fn other(&self, name: ListedName<'_>) -> Option<Existing> {
        self.hashes.get(&name.digest()).copied().map(Existing::Other)
    }
}
