//! Guards: when they are raised and dropped, and which instances they keep in default responses.

mod capacity;
mod dropping;
mod effects;
mod last_resort;
mod minimum;
mod raising;
pub(crate) mod unguarded;

use std::sync::Arc;

use quorate_model::{
    FeatureLevel, Filter, GuardCause, GuardScope, GuardShare, Instance, InstanceKey, LeaseId, Lifetime, Liveness,
    SettingsPatch,
};
use quorate_state::{Command, Event, Mutation, Outcome, RaisedGuard, Takeover};

use crate::samples::{Node, grant_with_remove_after, lapse, parts, revive, spec, web};

/// A node with instances that have one lease each, with a TTL of 10 s. Lapsed leases are retained for 30 s.
pub(super) struct Fleet {
    pub(super) node: Node,
    /// The instances, each with its lease.
    pub(super) members: Vec<(InstanceKey, u64)>,
}

impl Fleet {
    pub(super) fn new() -> Self {
        Self {
            node: Node::bootstrapped(),
            members: vec![],
        }
    }

    /// `count` instances of the service `web`, at feature level 0.
    pub(super) fn of_web(count: usize) -> Self {
        Self::at_level(0, count)
    }

    /// `count` instances of the service `web`, at this feature level.
    pub(super) fn at_level(level: u8, count: usize) -> Self {
        let mut fleet = Self {
            node: Node::at_level(FeatureLevel::new(level)),
            members: vec![],
        };
        fleet.add("default", "web", "", count);
        fleet
    }

    /// Adds `count` instances to a service. They have a zone unless `zone` is empty.
    pub(super) fn add(&mut self, namespace: &str, service: &str, zone: &str, count: usize) {
        for _ in 0..count {
            let number = self.members.len();
            let lease = self.node.state.revision().get() + 1;
            self.node.apply(&grant_with_remove_after(&format!("p{number}"), 30_000));
            let mut parts = parts(80);
            parts.locality.zone = zone.parse().ok();
            let key = InstanceKey {
                namespace: namespace.parse().expect("valid"),
                service: service.parse().expect("valid"),
                id: format!("i{number}").parse().expect("valid"),
            };
            self.node.apply(&Command::Mutate(Mutation::Register {
                key: key.clone(),
                spec: spec(parts),
                takeover: Takeover::Forbidden,
                lifetime: Lifetime::Lease(LeaseId::new(lease)),
                registered_at_ms: 0,
            }));
            assert!(self.node.state.instance(&key).is_some());
            self.members.push((key, lease));
        }
    }

    /// The leases of these instances, each with the revision of its last change.
    fn leases(&self, numbers: impl IntoIterator<Item = usize>) -> Vec<(u64, u64)> {
        let leases = numbers.into_iter().map(|number| {
            let id = self.members[number].1;
            let record = self.node.state.lease(LeaseId::new(id)).expect("it exists");
            (id, record.changed_at().get())
        });
        leases.collect()
    }

    /// Lapses the leases of these instances in one entry. Returns the raised guards.
    pub(super) fn lapse(&mut self, ms: u64, numbers: impl IntoIterator<Item = usize>) -> Vec<(GuardScope, GuardCause)> {
        let leases = self.leases(numbers);
        let (outcome, events) = self.node.apply_stamped(ms, &lapse(&leases));
        let count = u32::try_from(leases.len()).expect("few");
        assert_eq!(outcome, Outcome::LeasesLapsed { count });
        let raised = events.iter().filter_map(|event| match event {
            Event::GuardRaised { scope, guard } => Some((scope.clone(), guard.cause)),
            Event::Put { .. }
            | Event::Delete { .. }
            | Event::OverrideSet { .. }
            | Event::OverrideCleared { .. }
            | Event::GuardDropped { .. }
            | Event::Key(_) => None,
        });
        raised.collect()
    }

    /// Revives the leases of these instances in one entry. Returns the dropped guards.
    pub(super) fn revive(&mut self, numbers: impl IntoIterator<Item = usize>) -> Vec<GuardScope> {
        let leases = self.leases(numbers);
        let (outcome, events) = self.node.apply(&revive(&leases));
        let count = u32::try_from(leases.len()).expect("few");
        assert_eq!(outcome, Outcome::LeasesRevived { count });
        dropped(&events)
    }

    pub(super) fn liveness(&self, number: usize) -> Liveness {
        let instance = self.node.state.instance(&self.members[number].0).expect("it exists");
        let effective_states = self.node.state.effective_states(&instance.key().service_key());
        effective_states.effective_state(&instance).liveness
    }

    /// Number of instances of `web` in a default response.
    pub(super) fn resolvable_count(&self) -> usize {
        let effective_states = self.node.state.effective_states(&web());
        let Some(service) = self.node.state.service(&web()) else {
            return 0;
        };
        let is_returned = |instance: &&Arc<Instance>| {
            Filter::default().matches(instance, &effective_states.effective_state(instance))
        };
        service.instances().filter(is_returned).count()
    }

    pub(super) fn raised(&self) -> Vec<RaisedGuard> {
        self.node.state.raised_guards().collect()
    }

    pub(super) fn scopes(&self) -> Vec<GuardScope> {
        self.raised().into_iter().map(|raised| raised.scope).collect()
    }

    /// Performs the changes that are due at this time. Returns the dropped guards.
    pub(super) fn pass_time(&mut self, ms: u64) -> Vec<GuardScope> {
        dropped(&self.node.apply_stamped(ms, &Command::PassTime).1)
    }
}

pub(super) fn dropped(events: &[Event]) -> Vec<GuardScope> {
    let dropped = events.iter().filter_map(|event| match event {
        Event::GuardDropped { scope } => Some(scope.clone()),
        Event::Put { .. }
        | Event::Delete { .. }
        | Event::OverrideSet { .. }
        | Event::OverrideCleared { .. }
        | Event::GuardRaised { .. }
        | Event::Key(_) => None,
    });
    dropped.collect()
}

pub(super) fn share(scope: GuardScope) -> (GuardScope, GuardCause) {
    (scope, GuardCause::Share)
}

pub(super) fn service(name: &str) -> GuardScope {
    let mut service = web();
    service.service = name.parse().expect("valid");
    GuardScope::Service(service)
}

pub(super) fn share_percent(percent: u32) -> SettingsPatch {
    SettingsPatch {
        guard_share: Some(GuardShare::from_percent(percent).expect("valid")),
        ..SettingsPatch::default()
    }
}
