//! The services that an index has to compare with the state, and the requests that wait for them.
//!
//! One small entry of a team can change 10,000 instances of a service, or all services of a node. So a request waits only
//! for the services that it needs, and the requests decide the order of the comparisons.

use std::{collections::BTreeMap, ops::Bound};

use quorate_model::{ReadableServices, ServiceKey};
use quorate_state::in_any_case;
use tokio::sync::oneshot;

use crate::ReadableCatalog;

/// The services on which a request depends.
#[derive(Debug, Clone)]
pub struct NeededServices {
    /// Selects the services.
    pub among: ReadableServices,
    /// Narrows the selection to these services, with their names in any letter case.
    pub named: Option<Vec<ServiceKey>>,
}

/// The outdated services, each with a value `S`, and a fair queue of requests, each of which receives an `R` in the end.
#[derive(Debug)]
pub struct OutdatedServices<S, R> {
    services: BTreeMap<ServiceKey, S>,
    /// By the value of `compared` at which the next service of a request would be finished if all requests advanced at
    /// the same rate, and then by arrival. The gateway limits the number of requests.
    requests: BTreeMap<(u64, u64), (Progress, oneshot::Sender<R>)>,
    /// The instances of all services that were compared for requests.
    compared: u64,
    last_number: u64,
    /// Without requests, the comparisons continue here, so that services that keep changing starve no later service.
    unrequested: Bound<ServiceKey>,
}

/// The next action of an index.
#[derive(Debug)]
pub enum Turn<S, R> {
    /// Compare this service before the next turn.
    Compare(ServiceKey, S),
    /// The services of this request have been compared since its arrival.
    Respond(oneshot::Sender<R>),
}

/// The services that a request has not passed yet. It passes each service once, so further changes cannot starve it.
#[derive(Debug)]
enum Progress {
    From(Bound<ServiceKey>, ReadableServices),
    Keys(Vec<ServiceKey>),
}

// === impl NeededServices ===

impl NeededServices {
    /// All of these services.
    pub const fn all_of(among: ReadableServices) -> Self {
        Self { among, named: None }
    }
}

// === impl OutdatedServices ===

impl<S, R> Default for OutdatedServices<S, R> {
    fn default() -> Self {
        Self {
            services: BTreeMap::new(),
            requests: BTreeMap::new(),
            compared: 0,
            last_number: 0,
            unrequested: Bound::Unbounded,
        }
    }
}

impl<S, R> OutdatedServices<S, R> {
    /// Whether all services are current.
    pub fn is_empty(&self) -> bool {
        self.services.is_empty()
    }

    /// Whether there is no further turn.
    pub fn is_idle(&self) -> bool {
        self.services.is_empty() && self.requests.is_empty()
    }

    /// Adds services. Calls `repeat` for those that were outdated before.
    pub fn add(&mut self, keys: impl IntoIterator<Item = ServiceKey>, new: impl Fn() -> S, repeat: impl Fn(&mut S)) {
        if self.services.is_empty() {
            // Several times faster for sorted keys.
            self.services = keys.into_iter().map(|key| (key, new())).collect();
            return;
        }
        for key in keys {
            self.services.entry(key).and_modify(&repeat).or_insert_with(&new);
        }
    }

    /// The outdated services.
    pub fn keys(&self) -> impl Iterator<Item = &ServiceKey> {
        self.services.keys()
    }

    /// The value of a service, if the service is outdated.
    pub fn get_mut(&mut self, key: &ServiceKey) -> Option<&mut S> {
        self.services.get_mut(key)
    }

    /// Queues a request, or returns its sender if it needs no outdated service.
    pub fn wait(
        &mut self,
        needed: NeededServices,
        sender: oneshot::Sender<R>,
        state: &ReadableCatalog,
    ) -> Option<oneshot::Sender<R>> {
        let mut progress = match needed.named {
            None => Progress::From(Bound::Unbounded, needed.among),
            Some(named) => {
                let spellings = named.iter().flat_map(|key| self.spellings(key));
                Progress::Keys(spellings.filter(|key| needed.among.contains(key)).cloned().collect())
            }
        };
        if progress.peek(&self.services).is_none() {
            return Some(sender);
        }
        self.enqueue(progress, sender, state);
        None
    }

    /// Takes the next action. Requests for small services overtake requests for large services.
    pub fn next_turn(&mut self, state: &ReadableCatalog) -> Option<Turn<S, R>> {
        while let Some((_, (mut progress, sender))) = self.requests.pop_first() {
            if sender.is_closed() {
                continue;
            }
            let Some(key) = progress.peek(&self.services) else {
                return Some(Turn::Respond(sender));
            };
            let service = self.services.remove(&key)?;
            self.compared += cost(state, &key);
            progress.pass(&key);
            self.enqueue(progress, sender, state);
            return Some(Turn::Compare(key, service));
        }
        let mut rest = self.services.range((self.unrequested.as_ref(), Bound::Unbounded));
        let key = rest.next().or_else(|| self.services.first_key_value())?.0.clone();
        self.unrequested = Bound::Excluded(key.clone());
        self.services.remove(&key).map(|service| Turn::Compare(key, service))
    }

    fn enqueue(&mut self, mut progress: Progress, sender: oneshot::Sender<R>, state: &ReadableCatalog) {
        let sharing = self.requests.len() as u64 + 1;
        let due = (progress.peek(&self.services)).map_or(0, |key| self.compared + cost(state, &key) * sharing);
        self.last_number += 1;
        self.requests.insert((due, self.last_number), (progress, sender));
    }

    fn spellings<'a>(&'a self, key: &'a ServiceKey) -> impl Iterator<Item = &'a ServiceKey> {
        in_any_case(key.service.as_str(), move |from| {
            let (namespace, service) = (key.namespace.clone(), from.parse().ok()?);
            let (found, _) = self.services.range(ServiceKey { namespace, service }..).next()?;
            (found.namespace == key.namespace).then_some((found.service.as_str(), found))
        })
    }
}

fn cost(state: &ReadableCatalog, key: &ServiceKey) -> u64 {
    state.state.service(key).map_or(1, |it| it.instances().len() as u64)
}

// === impl Progress ===

impl Progress {
    /// The next outdated service. The cost does not depend on the services of other callers.
    fn peek<S>(&mut self, outdated: &BTreeMap<ServiceKey, S>) -> Option<ServiceKey> {
        match self {
            Self::From(from, among) => {
                let next = |bound| {
                    let bound = if bound == Bound::Unbounded { from.clone() } else { bound };
                    Some(outdated.range((bound, Bound::Unbounded)).next()?.0.clone())
                };
                among.select(next).next()
            }
            Self::Keys(keys) => {
                while keys.pop_if(|key| !outdated.contains_key(key)).is_some() {}
                keys.last().cloned()
            }
        }
    }

    /// Continues after the result of `peek`.
    fn pass(&mut self, key: &ServiceKey) {
        match self {
            Self::From(from, _) => *from = Bound::Excluded(key.clone()),
            Self::Keys(keys) => drop(keys.pop()),
        }
    }
}

#[cfg(test)]
mod tests;
