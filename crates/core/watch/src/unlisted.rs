//! The scopes whose changes the history lacks, each with its last such revision.
//!
//! They have a limit of their own, so that a team that keeps changing a large node displaces no changes of other teams.
//! Beyond that limit, a resumed watch of an unchanged service can be reset too, if a merged scope covers its name.

use std::{cmp::Reverse, mem};

use quorate_model::{Resync, Revision, VisibleTarget, WatchScope};

use crate::{resets::Resets, selection::start_of};

/// The most scopes: less than 1 MiB, and a few milliseconds to scan. Beyond it, prefixes replace similar names.
const SCOPES_MAX: usize = 16_384;

#[derive(Debug, Default)]
pub(crate) struct Unlisted {
    /// Sorted by their start, and unique.
    scopes: Vec<(WatchScope, Revision)>,
    /// The prefix of the namespaces that did not fit, and their last revision.
    namespaces: Option<(String, Revision)>,
    /// The last revision that lacks changes of any service.
    everywhere: Revision,
}

impl Unlisted {
    /// Records the resets of an entry. No watcher resumes from a revision before `floor`.
    pub(crate) fn add(&mut self, resets: &Resets, revision: Revision, floor: Revision) {
        self.scopes.retain(|(_, last)| *last > floor);
        self.namespaces.take_if(|(_, last)| *last <= floor);
        for resync in resets.scopes() {
            match resync {
                Resync::Scope(scope) => self.scopes.push((scope, revision)),
                Resync::All => self.everywhere = self.everywhere.max(revision),
            }
        }
        // The stable sort merges sorted runs in linear time.
        self.scopes.sort_by(|one, other| order(one).cmp(&order(other)));
        self.scopes.dedup_by(|(next, _), (scope, _)| next == scope);
        if self.scopes.len() > SCOPES_MAX {
            self.abridge();
        }
    }

    /// Whether a watcher that resumes from a revision may miss changes.
    pub(crate) fn affect(&self, watched: &VisibleTarget, from: Revision) -> bool {
        let (namespace, name) = start_of(&watched.scope);
        let starting_at = |name| {
            let first = self.scopes.partition_point(|(it, _)| start_of(it) < (namespace, name));
            self.scopes[first..].iter()
        };
        // A service and a prefix can have the same start.
        let wider = (0..=name.len()).flat_map(|len| starting_at(&name[..len]).take(2));
        let within = starting_at(name).take_while(|(it, _)| it.overlaps(&watched.scope));
        let is_watched = |scope: &WatchScope| match scope {
            WatchScope::Service(key) => watched.covers(key),
            WatchScope::Prefix(_, prefix) => {
                scope.overlaps(&watched.scope) && watched.readable.overlaps(namespace, prefix.as_str())
            }
            WatchScope::Namespace(other) => other == namespace,
        };
        let has_namespace =
            |(prefix, last): &(String, Revision)| *last > from && namespace.as_str().starts_with(prefix);
        self.everywhere > from
            || self.namespaces.as_ref().is_some_and(has_namespace)
            || (wider.chain(within)).any(|(scope, last)| *last > from && is_watched(scope))
    }

    /// Replaces the most similar names with their common prefixes, until half of the limit is free.
    fn abridge(&mut self) {
        let scopes = mem::take(&mut self.scopes);
        let mut lens: Vec<_> = scopes.windows(2).map(|it| common_len(&it[0].0, &it[1].0)).collect();
        let len_min = (*lens.select_nth_unstable(SCOPES_MAX / 2).1).max(Some(0));
        // Names without a common prefix become their namespace, but only in the namespaces that need the most room.
        let size_min = if len_min == Some(0) { crowded_size(&scopes) } else { 0 };
        let groups = by_namespace(&scopes).flat_map(|of_namespace| {
            let is_crowded = of_namespace.len() >= size_min;
            of_namespace.chunk_by(move |(one, _), (next, _)| is_crowded && common_len(one, next) >= len_min)
        });
        for group in groups {
            let [(first, _), .., (last, _)] = group else {
                self.scopes.extend_from_slice(group);
                continue;
            };
            let (namespace, name) = start_of(first);
            let scope = match name[..common_len(first, last).unwrap_or(0)].parse() {
                Ok(prefix) => WatchScope::Prefix(namespace.clone(), prefix),
                Err(_) => WatchScope::Namespace(namespace.clone()),
            };
            self.scopes
                .extend(group.iter().map(|it| it.1).max().map(|at| (scope, at)));
        }
        if self.scopes.len() > SCOPES_MAX {
            self.abridge_namespaces();
        }
    }

    /// Replaces the most similar namespaces with their common prefix, until half of the limit is free.
    fn abridge_namespaces(&mut self) {
        let count = self.scopes.len() - SCOPES_MAX / 2;
        let name = |index: usize| self.scopes[index].0.namespace().as_str();
        let lens =
            (0..=self.scopes.len() - count).map(|first| (prefix_len(name(first), name(first + count - 1)), first));
        let (len, first) = lens.max().unwrap_or_default();
        let mut prefix = name(first)[..len].to_owned();
        let mut revisions: Vec<_> = self.scopes.drain(first..first + count).map(|it| it.1).collect();
        if let Some((earlier, revision)) = self.namespaces.take() {
            prefix.truncate(prefix_len(&prefix, &earlier));
            revisions.push(revision);
        }
        self.namespaces = revisions.into_iter().max().map(|last| (prefix, last));
    }
}

fn by_namespace(scopes: &[(WatchScope, Revision)]) -> impl Iterator<Item = &[(WatchScope, Revision)]> {
    scopes.chunk_by(|(one, _), (next, _)| one.namespace() == next.namespace())
}

/// The number of scopes from which a namespace has to become one scope, so that half of the limit is free.
fn crowded_size(scopes: &[(WatchScope, Revision)]) -> usize {
    let mut sizes: Vec<_> = by_namespace(scopes).map(<[_]>::len).collect();
    sizes.sort_unstable();
    let mut remaining = scopes.len();
    let enough = sizes.into_iter().rev().find(|size| {
        remaining -= size - 1;
        remaining <= SCOPES_MAX / 2
    });
    enough.unwrap_or(0)
}

/// The newest revision of a scope comes first.
fn order((scope, revision): &(WatchScope, Revision)) -> impl Ord {
    (
        start_of(scope),
        matches!(scope, WatchScope::Service(_)),
        Reverse(*revision),
    )
}

/// The length of the common prefix of two names, if they have the same namespace.
fn common_len(one: &WatchScope, other: &WatchScope) -> Option<usize> {
    (one.namespace() == other.namespace()).then(|| prefix_len(start_of(one).1, start_of(other).1))
}

/// Names consist of ASCII characters.
fn prefix_len(one: &str, other: &str) -> usize {
    let pairs = one.bytes().zip(other.bytes());
    pairs.take_while(|(one, other)| one == other).count()
}

#[cfg(test)]
mod tests {
    use quorate_model::{Filter, ReadableServices, ServiceKey};

    use super::*;

    fn service(namespace: &str, name: &str) -> WatchScope {
        WatchScope::Service(ServiceKey {
            namespace: namespace.parse().unwrap(),
            service: name.parse().unwrap(),
        })
    }

    fn add(unlisted: &mut Unlisted, scopes: &[WatchScope], revision: u64) {
        let resets = Resets::new(scopes.iter().cloned().map(Resync::Scope).collect());
        unlisted.add(&resets, Revision::new(revision), Revision::ZERO);
        assert!(unlisted.scopes.len() <= SCOPES_MAX);
    }

    fn is_affected(unlisted: &Unlisted, scope: &WatchScope, readable: &str, from: u64) -> bool {
        let watched = VisibleTarget {
            scope: scope.clone(),
            filter: Filter::default(),
            readable: ReadableServices::matching([readable.parse().unwrap()]),
        };
        unlisted.affect(&watched, Revision::new(from))
    }

    #[test]
    fn scope_has_its_last_revision() {
        let (mut unlisted, [web, api]) = (Unlisted::default(), ["web", "api"].map(|it| service("shop", it)));
        add(&mut unlisted, &[web.clone(), api.clone()], 7);
        // A large entry loses its changes after later entries have arrived.
        add(&mut unlisted, std::slice::from_ref(&web), 5);
        add(&mut unlisted, std::slice::from_ref(&api), 9);
        add(&mut unlisted, &[WatchScope::Namespace(web.namespace().clone())], 3);
        let first_complete = |scope| (0..10).find(|from| !is_affected(&unlisted, scope, "*/*", *from));
        let others = [service("shop", "we"), service("shop", "web2"), service("lab", "web")];
        assert_eq!([&web, &api].map(first_complete), [Some(7), Some(9)]);
        assert_eq!(others.each_ref().map(first_complete), [Some(3), Some(3), Some(0)]);
    }

    #[test]
    fn prefixes_cover_their_services_and_spare_other_names() {
        let generated = (0..40_000_u32).map(|number| format!("{:08x}", number.wrapping_mul(0x9e37_79b9)));
        let scopes: Vec<_> = generated.map(|name| service("shop", &name)).collect();
        let mut unlisted = Unlisted::default();
        (1..=3).for_each(|revision| add(&mut unlisted, &scopes, revision));
        assert!(scopes.iter().all(|it| is_affected(&unlisted, it, "*/*", 2)));
        assert!(!is_affected(&unlisted, &service("shop", "billing"), "*/*", 0));
        let namespace = WatchScope::Namespace("shop".parse().unwrap());
        let readable = ["shop/bill*", "shop/b*", "shop/9e3779b9", "lab/*"];
        let affected = readable.map(|it| is_affected(&unlisted, &namespace, it, 2));
        assert_eq!(affected, [false, true, true, false]);
    }

    #[test]
    fn short_names_in_many_namespaces_spare_other_namespaces() {
        let names = (0..1_000).flat_map(|number| ('a'..='z').map(move |name| (format!("n{number}"), name.to_string())));
        let scopes: Vec<_> = names.map(|(namespace, name)| service(&namespace, &name)).collect();
        let mut unlisted = Unlisted::default();
        add(&mut unlisted, &scopes, 5);
        assert!(scopes.iter().all(|it| is_affected(&unlisted, it, "*/*", 4)));
        assert!(!is_affected(&unlisted, &service("shop", "a"), "*/*", 4));
    }

    #[test]
    fn namespace_with_few_scopes_keeps_its_names() {
        let names = (0..1_000).flat_map(|number| ('a'..='z').map(move |name| (format!("n{number}"), name.to_string())));
        let mut scopes: Vec<_> = names.map(|(namespace, name)| service(&namespace, &name)).collect();
        scopes.extend(["api", "zoo"].map(|name| service("shop", name)));
        let mut unlisted = Unlisted::default();
        add(&mut unlisted, &scopes, 5);
        let affected = ["api", "web", "zoo"].map(|name| is_affected(&unlisted, &service("shop", name), "*/*", 4));
        assert_eq!(affected, [true, false, true]);
    }

    #[test]
    fn too_many_namespaces_affect_only_the_namespaces_with_their_prefix() {
        let mut scopes: Vec<_> = (0..=SCOPES_MAX).map(|it| service(&format!("n{it}"), "web")).collect();
        scopes.extend(["lab", "shop"].map(|namespace| service(namespace, "api")));
        let mut unlisted = Unlisted::default();
        for revision in [5, 6] {
            add(&mut unlisted, &scopes, revision);
            assert!(scopes.iter().all(|it| is_affected(&unlisted, it, "*/*", revision - 1)));
            assert!(!scopes.iter().any(|it| is_affected(&unlisted, it, "*/*", revision)));
            assert!(!is_affected(&unlisted, &service("shop", "web"), "*/*", 0));
        }
    }
}
