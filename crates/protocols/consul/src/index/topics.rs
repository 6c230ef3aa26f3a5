//! The last change of each topic, and the blocking queries that wait for the next one.

use std::collections::{HashMap, HashSet};

use quorate_model::Revision;
use tokio::sync::watch;

/// Topics with a recorded change: enough for 100,000 services and 50,000 nodes. Names of deleted ones accumulate, so
/// beyond this number, all topics count as changed once.
const TOPICS_MAX: usize = 250_000;

/// A part of the catalog on which a response depends.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Topic {
    /// The registrations of a service, without their health. The name is in lower case.
    Service(String),
    /// The same with their health.
    Health(String),
    /// A node with its services and checks. The name is in lower case.
    Node(String),
    /// The list of nodes.
    Nodes,
    /// The registrations of all services and nodes.
    Registrations,
    /// Everything.
    All,
    /// Nothing: the response never changes.
    Constant,
    /// The same topic in reads of an origin, which show idle copies too.
    OfOrigins(Box<Self>),
}

#[derive(Debug, Default)]
pub(crate) struct Topics {
    /// Everything may have changed at this revision.
    base: Revision,
    changes: HashMap<Topic, Revision>,
    /// The topics with blocking queries, which the number of connections limits.
    awaited: HashMap<Topic, Queries>,
    /// How often a change has woken a query.
    wakeups: usize,
}

/// The blocking queries of a topic.
#[derive(Debug)]
struct Queries {
    changed_at: watch::Sender<Revision>,
    /// Whether a query has had an index that this member had not reached.
    is_ahead: bool,
}

// === impl Topic ===

impl Topic {
    pub(crate) fn service(name: &str) -> Self {
        Self::Service(name.to_ascii_lowercase())
    }

    pub(crate) fn node(name: &str) -> Self {
        Self::Node(name.to_ascii_lowercase())
    }

    pub(crate) fn health(name: &str) -> Self {
        Self::Health(name.to_ascii_lowercase())
    }

    /// The name in lower case, if the topic is one service.
    pub(crate) fn service_name(&self) -> Option<&str> {
        match self {
            Self::Service(name) | Self::Health(name) => Some(name),
            Self::OfOrigins(topic) => topic.service_name(),
            Self::Node(_) | Self::Nodes | Self::Registrations | Self::All | Self::Constant => None,
        }
    }
}

// === impl Topics ===

impl Topics {
    /// The revision of the topic's last change, or a later one.
    pub(crate) fn last_change(&self, topic: &Topic) -> Revision {
        self.changes.get(topic).copied().unwrap_or_default().max(self.base)
    }

    /// The number of blocking queries.
    pub(crate) fn waiting(&self) -> usize {
        self.awaited.values().map(|it| it.changed_at.receiver_count()).sum()
    }

    pub(crate) fn wakeups(&self) -> usize {
        self.wakeups
    }

    /// Records a change, and wakes the queries of the topic.
    pub(super) fn record(&mut self, topic: Topic, revision: Revision) {
        // A gap can raise the base beyond changes that have not been pulled yet.
        let queries = self.awaited.get(&topic).filter(|it| *it.changed_at.borrow() < revision);
        self.wakeups += queries.map_or(0, |it| it.wake(revision));
        if revision <= self.last_change(&topic) {
            return;
        }
        self.changes.insert(topic, revision);
        if self.changes.len() > TOPICS_MAX {
            self.record_all(revision);
        }
    }

    /// Records a change of all topics.
    pub(super) fn record_all(&mut self, revision: Revision) {
        self.raise_base(revision, |_, _| true);
    }

    /// Records a change of services that are not known yet. No query waits for an outdated service, so none is woken.
    pub(super) fn record_unawaited(&mut self, revision: Revision) {
        self.base = self.base.max(revision);
    }

    /// Records unknown changes of the services with the `changed` names, up to `revision`. A query that has waited for
    /// another service since before these changes still has the right response.
    pub(super) fn record_gap(&mut self, revision: Revision, changed: impl Iterator<Item = String>) {
        let awaited = self.awaited.keys().filter_map(Topic::service_name);
        let mut unchanged: HashSet<_> = awaited.map(str::to_owned).collect();
        for mut name in changed {
            if unchanged.is_empty() {
                break;
            }
            name.make_ascii_lowercase();
            unchanged.remove(&name);
        }
        self.raise_base(revision, |topic, queries| {
            queries.is_ahead || !topic.service_name().is_some_and(|name| unchanged.contains(name))
        });
    }

    fn raise_base(&mut self, revision: Revision, wakes: impl Fn(&Topic, &Queries) -> bool) {
        let changes = self.changes.drain().map(|(_, revision)| revision);
        self.base = changes.fold(self.base.max(revision), Revision::max);
        let woken = self.awaited.iter().filter(|(topic, queries)| wakes(topic, queries));
        self.wakeups += woken.map(|(_, queries)| queries.wake(self.base)).sum::<usize>();
    }

    /// Returns `None` if the topic may have changed after the revision `after` already.
    pub(super) fn subscribe(
        &mut self,
        topic: &Topic,
        after: Revision,
        is_ahead: bool,
    ) -> Option<watch::Receiver<Revision>> {
        let last = Some(self.last_change(topic)).filter(|last| *last <= after)?;
        let queries = self.awaited.entry(topic.clone()).or_insert_with(|| Queries {
            changed_at: watch::Sender::new(last),
            is_ahead,
        });
        queries.is_ahead |= is_ahead;
        Some(queries.changed_at.subscribe())
    }

    /// Frees the channel of a topic if no query waits for it.
    pub(super) fn release(&mut self, topic: &Topic) {
        if self.awaited.get(topic).is_some_and(|it| it.changed_at.is_closed()) {
            self.awaited.remove(topic);
        }
    }
}

// === impl Queries ===

impl Queries {
    /// Returns the number of queries.
    fn wake(&self, revision: Revision) -> usize {
        self.changed_at.send_replace(revision);
        self.changed_at.receiver_count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_query_of_a_topic_frees_its_channel() {
        let mut topics = Topics::default();
        let receivers = [(); 2].map(|()| topics.subscribe(&Topic::All, Revision::ZERO, false));
        for (receiver, channels) in receivers.into_iter().zip([1, 0]) {
            drop(receiver);
            topics.release(&Topic::All);
            assert_eq!(topics.awaited.len(), channels);
        }
    }

    #[test]
    fn gap_wakes_only_queries_that_can_have_missed_a_change() {
        let (mut topics, known) = (Topics::default(), Revision::new(5));
        let queries = [
            (Topic::health("Changed"), false),
            (Topic::OfOrigins(Topic::service("changed").into()), false),
            (Topic::Registrations, false),
            (Topic::health("ahead"), true),
            (Topic::health("other"), false),
        ];
        let queries = queries.map(|(topic, is_ahead)| topics.subscribe(&topic, known, is_ahead).unwrap());
        topics.record_gap(Revision::new(9), ["CHANGED".to_owned()].into_iter());
        assert_eq!(queries.each_ref().map(|it| it.borrow().get()), [9, 9, 9, 9, 0]);
        // Its client may have seen a state within the gap.
        assert!(
            topics
                .subscribe(&Topic::health("other"), Revision::new(7), false)
                .is_none()
        );
        // The state of the gap contains this change, which is pulled afterwards.
        topics.record(Topic::health("other"), Revision::new(8));
        assert_eq!(queries[4].borrow().get(), 8);
    }

    #[test]
    fn topics_beyond_the_limit_are_dropped_without_lowering_a_revision() {
        let mut topics = Topics::default();
        topics.record(Topic::Nodes, Revision::new(9));
        for number in 0..TOPICS_MAX {
            topics.record(Topic::Node(number.to_string()), Revision::new(8));
        }
        assert!(topics.changes.is_empty());
        assert_eq!(topics.last_change(&Topic::Nodes), Revision::new(9));
    }
}
