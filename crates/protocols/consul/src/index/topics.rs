//! The last change of each topic, and the blocking queries that wait for the next one.

use std::collections::HashMap;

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
    awaited: HashMap<Topic, watch::Sender<Revision>>,
    /// How often a change has woken a query.
    wakeups: usize,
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
}

// === impl Topics ===

impl Topics {
    /// The revision of the topic's last change, or a later one.
    pub(crate) fn last_change(&self, topic: &Topic) -> Revision {
        self.changes.get(topic).copied().unwrap_or_default().max(self.base)
    }

    /// The number of blocking queries.
    pub(crate) fn waiting(&self) -> usize {
        self.awaited.values().map(watch::Sender::receiver_count).sum()
    }

    pub(crate) fn wakeups(&self) -> usize {
        self.wakeups
    }

    /// Records a change, and wakes the queries of the topic.
    pub(super) fn record(&mut self, topic: Topic, revision: Revision) {
        if revision <= self.last_change(&topic) {
            return;
        }
        if let Some(sender) = self.awaited.get(&topic) {
            sender.send_replace(revision);
            self.wakeups += sender.receiver_count();
        }
        self.changes.insert(topic, revision);
        if self.changes.len() > TOPICS_MAX {
            self.record_all(revision);
        }
    }

    /// Records a change of all topics.
    pub(super) fn record_all(&mut self, revision: Revision) {
        let changes = self.changes.drain().map(|(_, revision)| revision);
        self.base = changes.fold(self.base.max(revision), Revision::max);
        for sender in self.awaited.values() {
            sender.send_replace(self.base);
            self.wakeups += sender.receiver_count();
        }
    }

    pub(super) fn subscribe(&mut self, topic: &Topic) -> watch::Receiver<Revision> {
        let last = self.last_change(topic);
        self.awaited
            .entry(topic.clone())
            .or_insert_with(|| watch::Sender::new(last))
            .subscribe()
    }

    /// Frees the channel of a topic if no query waits for it.
    pub(super) fn release(&mut self, topic: &Topic) {
        if self.awaited.get(topic).is_some_and(watch::Sender::is_closed) {
            self.awaited.remove(topic);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_query_of_a_topic_frees_its_channel() {
        let mut topics = Topics::default();
        let receivers = [topics.subscribe(&Topic::All), topics.subscribe(&Topic::All)];
        for (receiver, channels) in receivers.into_iter().zip([1, 0]) {
            drop(receiver);
            topics.release(&Topic::All);
            assert_eq!(topics.awaited.len(), channels);
        }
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
