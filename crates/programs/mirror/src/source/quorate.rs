//! A namespace of Quorate as the source: a watch that is acknowledged by hand.

use std::{collections::BTreeMap, rc::Rc, time::Duration};

use futures::{
    FutureExt as _,
    future::{LocalBoxFuture, OptionFuture, join_all},
};
use quorate_client::{
    Client, Reason, ResetReason, WatchChange, WatchEvent, WatchPosition,
    follower::{Follower, Holds},
};
use quorate_consul_mapping::{
    attributes::{self, Attributes, SERVICES, ServiceId},
    copies::ORIGIN_KEY,
};
use quorate_model::{
    ClusterId, Consistency, Epoch, Filter, Include, Liveness, NamespaceName, OriginFilter, ResolvedInstance, Rule,
    ServiceName, TokenId,
};
use tokio::time::{Instant, sleep};

use super::{Checkpoint, Event};
use crate::{
    Error, ErrorKind, Side,
    consul::NodeMeta,
    copy::{Format, Item, Items, Key},
};

/// The largest staleness of a current source: longer than an election.
const STALENESS_MAX: Duration = Duration::from_secs(5);

/// The pause after a failure.
const PAUSE: Duration = Duration::from_secs(2);

/// A watch contains newly permitted services only after it was opened again, so the rules are polled. So is
/// the metadata of nodes, which rarely changes.
const RULES_INTERVAL: Duration = Duration::from_secs(5);

/// The holds of one worker, and those of all workers, which share the 1,000 subscriptions of a client.
const HOLDS_MAX: usize = 256;
const ALL_HOLDS_MAX: usize = 768;

pub(crate) struct QuorateSource {
    cluster: Cluster,
    format: Format,
    nodes: Nodes,
    /// Completes when a new watch has to be opened.
    opening: LocalBoxFuture<'static, Result<Start, Error>>,
    follower: Follower,
    gate: Gate,
    /// The state of a `Reset` with the later changes, until the source has proved to be current.
    unproved: Option<Items>,
    /// Whether that state only replaces changes that the running watch would have sent.
    is_continued: bool,
    /// Whether the watch has sent a state. It starts anew only if rules of the source were narrowed.
    has_state: bool,
    /// The rules with which the watch was opened.
    access: Option<Access>,
    /// Returns a `Reset` of the running watch, and whether the token still has those rules. The watch waits meanwhile.
    checking: Option<LocalBoxFuture<'static, (WatchEvent, bool)>>,
    /// The epoch of a watch that the next watch continues, because it is opened again with the same rules.
    reopened_in: Option<Epoch>,
    queued: Option<Event>,
    holds: Holds,
    /// The token of the stream of the watch.
    token: Option<TokenId>,
}

#[derive(Clone)]
struct Cluster {
    client: Client,
    side: Rc<Side>,
    namespace: NamespaceName,
    /// Whether the copies get the metadata of their nodes.
    copies_nodes: bool,
}

/// The nodes of the Consul API that have metadata, by name.
type Nodes = BTreeMap<String, Rc<NodeMeta>>;

/// The rules by which the token reads the namespace.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Access {
    Open,
    Rules(Vec<Rule>, Option<TokenId>),
}

/// The results of the reads that precede a watch.
struct Start {
    access: Access,
    nodes: Nodes,
    gate: Gate,
    services: Vec<ServiceName>,
}

/// Decides whether the state of a watch is current. A member without a quorum still sends its state, and markers.
#[derive(Debug, Default)]
struct Gate {
    /// The position of a linearizable read before the watch. An earlier state could roll copies back.
    required: Option<WatchPosition>,
    /// When the source was last known to be current.
    current_at: Option<Instant>,
}

// === impl Gate ===

impl Gate {
    /// Returns whether the state after this event is current.
    fn admits(&mut self, event: &WatchEvent, now: Instant) -> bool {
        let Some(position) = event.position() else { return false };
        let is_new_history = matches!(
            event,
            WatchEvent::Reset {
                reason: ResetReason::Epoch | ResetReason::Ahead,
                ..
            }
        );
        if is_new_history || self.required.is_some_and(|it| it.epoch != position.epoch) {
            *self = Self::default();
        }
        if let WatchEvent::Progress { staleness, .. } = event {
            self.current_at = staleness.and_then(|staleness| now.checked_sub(staleness));
        }
        self.current_at.is_some_and(|at| now - at <= STALENESS_MAX)
            && self.required.is_none_or(|it| position.revision >= it.revision)
    }
}

// === impl Cluster ===

impl Cluster {
    /// Fails if the token can read nothing: a watch would then show an empty catalog.
    async fn access(&self) -> Result<Access, Error> {
        let response = self.client.check_access().await;
        let status = response.map_err(|error| self.side.error(&error))?.value;
        if !status.enforced {
            return Ok(Access::Open);
        }
        let namespace = &self.namespace;
        let mut rules = status.rules;
        rules.retain(|rule| reaches(rule, namespace) || (self.copies_nodes && reaches(rule, &attributes::NODES)));
        if rules.iter().any(|rule| reaches(rule, namespace)) {
            return Ok(Access::Rules(rules, status.token));
        }
        Err(self.side.denied(match (status.token_problem, status.token) {
            (Some(problem), _) => format!("access denied: {problem}"),
            (None, None) => "access denied: the cluster requires a token".to_owned(),
            (None, Some(_)) => {
                format!("the token may read no service in {namespace}; it needs a rule such as `read {namespace}/*`")
            }
        }))
    }

    /// Also reads the metadata of the nodes, if the copies need it and the token may read it.
    async fn access_and_nodes(&self) -> Result<(Access, Nodes), Error> {
        let access = self.access().await?;
        let records = attributes::records();
        let may_read = match &access {
            Access::Open => true,
            Access::Rules(rules, _) => rules.iter().any(|rule| reaches(rule, &records.namespace)),
        };
        if !self.copies_nodes || !may_read {
            return Ok((access, Nodes::new()));
        }
        let client = self.client.with_namespace(records.namespace);
        let nodes = match client.list_instances(&records.service).await {
            Ok(listed) => listed.value.instances.iter().filter_map(node).collect(),
            Err(error) if error.reason() == Some(Reason::PermissionDenied) => Nodes::new(),
            Err(error) => return Err(self.side.error(&error)),
        };
        Ok((access, nodes))
    }

    /// Waits until the access or the nodes differ from those of the running watch, if there is one.
    async fn prepare_watch(self, known: Option<(Access, Nodes)>, pause: Duration) -> Result<Start, Error> {
        sleep(pause).await;
        let (access, nodes) = loop {
            match Box::pin(self.access_and_nodes()).await {
                Ok(found) if known.as_ref() == Some(&found) => {}
                // The running watch notices an outage by itself.
                Err(error) if known.is_some() && error.kind == ErrorKind::Unavailable => {}
                result => break result?,
            }
            sleep(RULES_INTERVAL).await;
        };
        let client = self.client.with_consistency(Consistency::Linearizable);
        let started = Instant::now();
        let listed = client.list_services().await.map_err(|it| self.side.error(&it))?;
        let epoch = listed.header.epoch;
        let revision = listed.header.revision;
        let services = listed.value.into_iter().map(|it| it.name).collect();
        let gate = Gate {
            required: Some(WatchPosition { epoch, revision }),
            current_at: Some(started),
        };
        Ok(Start {
            access,
            nodes,
            gate,
            services,
        })
    }
}

// === impl QuorateSource ===

impl QuorateSource {
    pub(super) fn new(
        client: &Client,
        side: &Rc<Side>,
        namespace: &NamespaceName,
        format: Format,
        workers: usize,
    ) -> Self {
        let cluster = Cluster {
            client: client.with_namespace(namespace.clone()),
            side: Rc::clone(side),
            namespace: namespace.clone(),
            copies_nodes: format.is_consul && *namespace == *SERVICES,
        };
        Self {
            opening: cluster.clone().prepare_watch(None, Duration::ZERO).boxed_local(),
            cluster,
            format,
            nodes: Nodes::new(),
            follower: Follower::default(),
            gate: Gate::default(),
            unproved: None,
            is_continued: false,
            has_state: false,
            access: None,
            checking: None,
            reopened_in: None,
            queued: None,
            holds: Holds::new(HOLDS_MAX.min(ALL_HOLDS_MAX / workers)),
            token: None,
        }
    }

    /// Checks the address and the token. A missing quorum is no error.
    pub(super) async fn check(&self) -> Result<ClusterId, Error> {
        let client = self.cluster.client.with_consistency(Consistency::Stale);
        let listed = client.list_services().await;
        let header = listed.map_err(|error| self.cluster.side.error(&error))?.header;
        match self.cluster.access().await {
            Err(error) if error.kind != ErrorKind::Unavailable => Err(error),
            Ok(_) | Err(_) => Ok(header.cluster_id),
        }
    }

    /// Blocks all barriers of the namespace until the first watch has a state.
    pub(crate) async fn block(&mut self) {
        let watch = self.cluster.client.watch_namespace(no_instances());
        self.follower.block(watch).await;
    }

    pub(crate) fn is_blocking(&self) -> bool {
        self.follower.is_blocking()
    }

    pub(super) async fn next(&mut self) -> Event {
        loop {
            if let Some(event) = self.queued.take() {
                return event;
            }
            let event = tokio::select! {
                start = &mut self.opening => match start {
                    Ok(start) => self.open(start),
                    Err(error) => Some(self.fail(error)),
                },
                event = self.follower.next(), if self.checking.is_none() => match event {
                    Ok(event @ WatchEvent::Reset { reason: ResetReason::Large | ResetReason::Slow, .. }) => {
                        self.check_rules(event);
                        None
                    }
                    Ok(WatchEvent::Reset { reason: ResetReason::New, epoch, .. }) if self.has_state => {
                        self.reopen(epoch);
                        None
                    }
                    Ok(event @ WatchEvent::Reset { epoch, .. }) if self.reopened_in.take() == Some(epoch) => {
                        self.check_rules(event);
                        None
                    }
                    Ok(event) => self.apply(event, false),
                    Err(error) => Some(self.fail(self.cluster.side.error(&error))),
                },
                Some((event, has_same_rules)) = OptionFuture::from(self.checking.as_mut()) => {
                    self.checking = None;
                    self.apply(event, has_same_rules)
                }
                (service, is_held) = self.holds.next() => Some(Event::Held(service, is_held)),
            };
            if let Some(event) = event {
                return event;
            }
        }
    }

    /// At a released source, a watch resumes without a reset after its token has lost rules, so its next state can lack their services.
    fn check_rules(&mut self, reset: WatchEvent) {
        let cluster = self.cluster.clone();
        let known = self.access.clone();
        let check = async move { (reset, cluster.access().await.is_ok_and(|it| Some(it) == known)) };
        self.checking = Some(check.boxed_local());
    }

    /// The watch may have resumed with fewer rules, which it would keep although the poll finds the known rules again.
    fn reopen(&mut self, epoch: Epoch) {
        self.reopened_in = Some(epoch);
        self.follower.retire();
        self.opening = self.cluster.clone().prepare_watch(None, Duration::ZERO).boxed_local();
    }

    fn fail(&mut self, error: Error) -> Event {
        self.opening = self.cluster.clone().prepare_watch(None, PAUSE).boxed_local();
        Event::Failed(error)
    }

    fn open(&mut self, start: Start) -> Option<Event> {
        // A stream keeps the token with which it was opened.
        if let Access::Rules(_, token) = &start.access
            && *token != self.token
        {
            self.token = *token;
            self.cluster.client = self.cluster.client.with_new_watch_stream();
        }
        let watch = self.cluster.client.watch_namespace(filter());
        self.follower.open(watch.for_mirror());
        self.has_state = false;
        self.reopened_in
            .take_if(|_| self.access.as_ref() != Some(&start.access));
        self.gate = start.gate;
        let is_first = self.access.replace(start.access.clone()).is_none();
        self.checking = None;
        self.nodes.clone_from(&start.nodes);
        let cluster = self.cluster.clone();
        self.opening = cluster
            .prepare_watch(Some((start.access, start.nodes)), RULES_INTERVAL)
            .boxed_local();
        is_first.then_some(Event::Listed(start.services))
    }

    /// `continues` is set for a reset of the running watch with the same rules.
    fn apply(&mut self, event: WatchEvent, continues: bool) -> Option<Event> {
        self.follower.release_replaced();
        let is_fresh = self.gate.admits(&event, Instant::now());
        match event {
            WatchEvent::Reset { instances, .. } => {
                self.has_state = true;
                self.is_continued = continues && (self.unproved.is_none() || self.is_continued);
                let items = self.unproved.insert(Items::new());
                // Each instance is freed after its conversion.
                items.extend(
                    instances
                        .into_iter()
                        .filter_map(|it| convert(&self.format, &self.nodes, &it)),
                );
            }
            WatchEvent::Batch { changes, .. } => {
                let mut gone = Vec::new();
                let mut batch = Items::new();
                let items = self.unproved.as_mut().unwrap_or(&mut batch);
                for change in &changes {
                    let (key, listed) = match change {
                        WatchChange::Put(instance) => (instance.key(), convert(&self.format, &self.nodes, instance)),
                        WatchChange::Deleted(key) => (key, None),
                        WatchChange::GuardRaised(_) | WatchChange::GuardDropped(_) | _ => continue,
                    };
                    if listed.is_none() {
                        let key = self.format.key(&key.service, &key.id);
                        items.remove(&key);
                        gone.push(key);
                    }
                    items.extend(listed);
                }
                if self.unproved.is_none() {
                    return Some(Event::Changes(gone, batch));
                }
            }
            WatchEvent::Progress { .. } => {}
            WatchEvent::Loads(_) | _ => return None,
        }
        let checkpoint = self.follower.checkpoint().map(Checkpoint::Watch);
        let marker = Event::Marker { is_fresh, checkpoint };
        if self.unproved.is_none() {
            return Some(marker);
        }
        let items = self.unproved.take_if(|_| is_fresh)?;
        self.queued = Some(marker);
        Some(if self.is_continued {
            Event::Continued(items)
        } else {
            Event::All(items)
        })
    }

    pub(crate) fn acknowledge(&mut self, checkpoint: Checkpoint) {
        if let Checkpoint::Watch(checkpoint) = checkpoint {
            self.follower.acknowledge(Some(checkpoint));
        }
    }

    /// Blocks the barriers of a service, from [`Event::Held`] on. Returns whether the hold is new.
    pub(crate) fn hold(&mut self, service: &ServiceName) -> bool {
        self.holds.add(service, self.cluster.client.watch(service, filter()))
    }

    pub(crate) fn release(&mut self, service: &ServiceName) {
        self.holds.remove(service);
    }

    /// Ends all subscriptions, so that barriers wait only for the next process. The holds end last, because the watch
    /// has acknowledged their changes.
    pub(crate) async fn close(&mut self) {
        join_all(self.follower.close()).await;
        join_all(self.holds.close()).await;
    }
}

/// The barriers of other mirrors do not wait for subscriptions with this filter. It includes unavailable instances,
/// which a comparison has to tell from vanished ones.
fn filter() -> Filter {
    let all = Filter {
        include: Include::All,
        ..Filter::default()
    };
    all.with_origin(OriginFilter::Local)
}

fn no_instances() -> Filter {
    Filter {
        address: Some("mirror.invalid".parse().expect("it is a host name")),
        ..filter()
    }
}

fn reaches(rule: &Rule, namespace: &NamespaceName) -> bool {
    matches!(rule, Rule::Service(_, pattern) if pattern.reaches(namespace))
}

/// The name and the metadata in the record of a node. Only external nodes have metadata.
fn node(record: &ResolvedInstance) -> Option<(String, Rc<NodeMeta>)> {
    if record.origin().is_some() || !Attributes::of(record)?.is_external {
        return None;
    }
    let pairs = record.spec().metadata().iter();
    let meta = NodeMeta::new(pairs.map(|(key, value)| (key.as_str(), value.as_str())))?;
    Some((ServiceId::of(record).node, Rc::new(meta)))
}

/// Absent for an instance that is itself a copy.
fn convert(format: &Format, nodes: &Nodes, instance: &ResolvedInstance) -> Option<(Key, Option<Item>)> {
    let key = format.key(&instance.key().service, &instance.key().id);
    let spec = instance.spec();
    if instance.origin().is_some() || spec.metadata().iter().any(|(key, _)| key.as_str() == ORIGIN_KEY) {
        return None;
    }
    // Otherwise, two clusters that both lose a service would fail over to each other's dead instances.
    let is_doubtful = format.origin.standby && instance.liveness() == Liveness::Suspect;
    if is_doubtful || !instance.is_available() {
        return Some((key, None));
    }
    let weight = instance.exact_weights().at(instance.health());
    let health = instance.health();
    let mut item = format.item(&key, spec, weight, health);
    if !nodes.is_empty()
        && let Some(meta) = nodes.get(&ServiceId::of(instance).node)
    {
        item = item.map(|desired| desired.on_node(meta));
    }
    Some((key, Some(item)))
}

#[cfg(test)]
mod tests {
    use quorate_model::Revision;

    use super::*;

    fn reset(reason: ResetReason, revision: u64) -> WatchEvent {
        WatchEvent::Reset {
            reason,
            epoch: Epoch::ZERO,
            revision: Revision::new(revision),
            instances: Vec::new(),
        }
    }

    fn marker(revision: u64, staleness_s: Option<u64>) -> WatchEvent {
        WatchEvent::Progress {
            epoch: Epoch::ZERO,
            revision: Revision::new(revision),
            staleness: staleness_s.map(Duration::from_secs),
        }
    }

    #[test]
    fn state_is_current_only_at_the_required_revision_with_a_recent_proof() {
        let start = Instant::now();
        let mut gate = Gate {
            required: marker(5, None).position(),
            current_at: Some(start),
        };
        for (second, event, is_current) in [
            (0, reset(ResetReason::New, 4), false),
            (0, reset(ResetReason::New, 5), true),
            (10, reset(ResetReason::Slow, 6), false),
            (11, marker(6, None), false),
            (12, marker(6, Some(6)), false),
            (13, marker(6, Some(1)), true),
            (14, reset(ResetReason::Large, 7), true),
            (14, reset(ResetReason::Ahead, 2), false),
            (15, marker(2, Some(0)), true),
        ] {
            let now = start + Duration::from_secs(second);
            assert_eq!(gate.admits(&event, now), is_current, "{event:?} after {second} s");
        }
    }
}
