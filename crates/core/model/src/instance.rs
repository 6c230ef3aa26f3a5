//! A registered instance.

use crate::{
    Availability, Check, CheckState, Generation, Health, InstanceKey, InstanceSpec, Lapse, LeaseId, Liveness, LogTime,
    Origin, Revision,
    names::share,
    traffic::{Impairment, Traffic},
    worst_of,
};

/// The fields of an [`Instance`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct InstanceParts {
    /// Namespace, service and id.
    pub key: InstanceKey,
    /// The properties that the client registered.
    pub spec: InstanceSpec,
    /// The requested availability.
    pub availability: Availability,
    /// The revision since which an instance with this id has existed without interruption.
    pub create_revision: Revision,
    /// The revision of its last change.
    pub modify_revision: Revision,
    /// The current generation.
    pub generation: Generation,
    /// Wall-clock milliseconds since the Unix epoch at which this generation began; for display only.
    pub registered_at_ms: u64,
    /// The lease that it is attached to. `None` for a persistent instance.
    pub lease: Option<LeaseId>,
    /// The lapse of that lease, if it has lapsed.
    pub lapse: Option<Lapse>,
    /// When it becomes disabled, if it drains with a time limit.
    pub drains_until: Option<LogTime>,
    /// The states of its checks, in the same order. Missing ones are unknown.
    pub checks: Box<[CheckState]>,
}

/// A registered instance: the properties that the client registered, and those that the cluster maintains.
///
/// An instance is one running copy of a service, and the unit that clients register, resolve and watch. The state machine
/// creates it, and replaces it as a whole on each change, so that readers and watchers can share it. It contains no
/// effect of overrides or guards: [`ResolvedInstance`](crate::ResolvedInstance) adds those for a response.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Instance {
    key: InstanceKey,
    spec: InstanceSpec,
    availability: Availability,
    create_revision: Revision,
    modify_revision: Revision,
    generation: Generation,
    registered_at_ms: u64,
    lease: Option<LeaseId>,
    /// Absent if all of its fields have their default values.
    rare: Option<Box<RareParts>>,
}

/// Fields that few instances have. Stored separately, because there may be a million instances.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
struct RareParts {
    lapse: Option<Lapse>,
    drains_until: Option<LogTime>,
    checks: Box<[CheckState]>,
    traffic: Option<Box<Traffic>>,
}

// === impl Instance ===

impl Instance {
    /// Creates it from its fields.
    pub fn new(mut parts: InstanceParts) -> Self {
        let count = parts.spec.checks().len();
        if parts.checks.len() != count {
            let mut states = parts.checks.into_vec();
            states.resize_with(count, CheckState::unknown);
            parts.checks = states.into();
        }
        let rare = RareParts {
            lapse: parts.lapse,
            drains_until: parts.drains_until,
            checks: parts.checks,
            traffic: None,
        };
        Self {
            key: parts.key,
            spec: parts.spec,
            availability: parts.availability,
            create_revision: parts.create_revision,
            modify_revision: parts.modify_revision,
            generation: parts.generation,
            registered_at_ms: parts.registered_at_ms,
            lease: parts.lease,
            rare: (rare != RareParts::default()).then(|| Box::new(rare)),
        }
    }

    /// The fields.
    #[must_use]
    pub fn into_parts(self) -> InstanceParts {
        let RareParts {
            lapse,
            drains_until,
            checks,
            ..
        } = self.rare.map_or_default(|rare| *rare);
        InstanceParts {
            key: self.key,
            spec: self.spec,
            availability: self.availability,
            create_revision: self.create_revision,
            modify_revision: self.modify_revision,
            generation: self.generation,
            registered_at_ms: self.registered_at_ms,
            lease: self.lease,
            lapse,
            drains_until,
            checks,
        }
    }

    /// Shares the memory of equal parts with `like`, an instance of the same service. Such instances are similar, so
    /// that this saves much of the memory of a large catalog. The value does not change.
    #[must_use]
    pub fn sharing_with(mut self, like: &Self) -> Self {
        share(&mut self.key.namespace, &like.key.namespace);
        share(&mut self.key.service, &like.key.service);
        self.spec.share_with(&like.spec);
        self
    }

    /// Sets the origin.
    #[must_use]
    pub fn with_origin(mut self, origin: Option<Origin>) -> Self {
        self.spec = self.spec.with_origin(origin);
        self
    }

    /// Sets the properties that the state machine derives. [`Instance::into_parts`] drops them.
    #[doc(hidden)]
    #[must_use]
    pub fn with_traffic(mut self, traffic: Traffic) -> Self {
        if traffic != *self.traffic() {
            self.rare.get_or_insert_default().traffic = (traffic != *Traffic::PLAIN).then(|| Box::new(traffic));
            self.rare.take_if(|rare| **rare == RareParts::default());
        }
        self
    }

    /// The properties that the state machine has derived.
    #[doc(hidden)]
    pub fn traffic(&self) -> &Traffic {
        self.rare
            .as_ref()
            .and_then(|rare| rare.traffic.as_deref())
            .unwrap_or(Traffic::PLAIN)
    }

    /// The origin, if the instance is a copy.
    pub fn origin(&self) -> Option<&Origin> {
        self.spec.origin()
    }

    /// Whether the instance is a standby copy.
    pub fn is_standby(&self) -> bool {
        self.origin().is_some_and(|origin| origin.standby)
    }

    /// Namespace, service and id.
    pub fn key(&self) -> &InstanceKey {
        &self.key
    }

    /// The properties that the client registered.
    pub fn spec(&self) -> &InstanceSpec {
        &self.spec
    }

    /// The requested availability.
    pub fn availability(&self) -> Availability {
        self.availability
    }

    /// The revision since which an instance with this id has existed without interruption.
    pub fn create_revision(&self) -> Revision {
        self.create_revision
    }

    /// The revision of its last change.
    pub fn modify_revision(&self) -> Revision {
        self.modify_revision
    }

    /// The current generation.
    pub fn generation(&self) -> Generation {
        self.generation
    }

    /// Wall-clock milliseconds since the Unix epoch at which this generation began; for display only.
    pub fn registered_at_ms(&self) -> u64 {
        self.registered_at_ms
    }

    /// The lease that it is attached to. `None` for a persistent instance.
    pub fn lease(&self) -> Option<LeaseId> {
        self.lease
    }

    /// The lapse of that lease, if it has lapsed.
    pub fn lapse(&self) -> Option<&Lapse> {
        self.rare.as_ref()?.lapse.as_ref()
    }

    /// When it becomes disabled, if it drains with a time limit.
    pub fn drains_until(&self) -> Option<LogTime> {
        self.rare.as_ref()?.drains_until
    }

    /// The liveness by its lease, without guards. A copy whose lease has lapsed is suspect: a partition must not remove it.
    pub fn liveness(&self) -> Liveness {
        match (self.lease, self.lapse()) {
            (None, _) => Liveness::Persistent,
            (Some(_), None) => Liveness::Live,
            (Some(_), Some(_)) if self.origin().is_some() => Liveness::Suspect,
            (Some(_), Some(_)) => Liveness::Lapsed,
        }
    }

    /// Its checks with their states.
    pub fn checks(&self) -> impl ExactSizeIterator<Item = (&Check, &CheckState)> {
        self.spec.checks().iter().zip(self.check_states())
    }

    /// The states of its checks, in the same order.
    pub fn check_states(&self) -> &[CheckState] {
        self.rare.as_ref().map_or(&[], |rare| &rare.checks)
    }

    /// The health of its worst check, including the checks of its node. Passing, if there are no checks.
    pub fn health(&self) -> Health {
        let impaired = self.traffic().impairment.map(Impairment::health);
        worst_of(self.check_states().iter().map(|state| state.health).chain(impaired))
    }
}

#[cfg(test)]
mod tests {
    use std::ptr;

    use super::*;
    use crate::{Endpoint, Endpoints, Generation, Metadata, SpecParts, Tags};

    fn instance(id: &str, version: &str, metadata: [(&str, &str); 2]) -> Instance {
        let endpoint = Endpoint {
            address: "web.example".parse().unwrap(),
            port: "80".parse().unwrap(),
            protocol: Some("grpc".parse().unwrap()),
        };
        let spec = InstanceSpec::new(SpecParts {
            version: Some(version.parse().unwrap()),
            metadata: Metadata::parse(metadata).unwrap(),
            tags: Tags::parse(["t"]).unwrap(),
            ..SpecParts::new(Endpoints::from(endpoint))
        });
        Instance::new(InstanceParts {
            key: InstanceKey {
                namespace: "default".parse().unwrap(),
                service: "web".parse().unwrap(),
                id: id.parse().unwrap(),
            },
            spec: spec.unwrap(),
            availability: Availability::Enabled,
            create_revision: Revision::new(1),
            modify_revision: Revision::new(1),
            generation: Generation::new(1),
            registered_at_ms: 0,
            lease: None,
            lapse: None,
            drains_until: None,
            checks: Box::default(),
        })
    }

    #[test]
    fn sharing_deduplicates_texts_without_changing_the_value() {
        let like = instance(
            "a",
            "1",
            [
                ("environment-name", "production-europe"),
                ("responsible-team", "team-of-the-shop"),
            ],
        );
        let alone = instance(
            "b",
            "2",
            [
                ("environment-name", "production-europe"),
                ("responsible-team", "team-of-the-till"),
            ],
        );
        let shared = alone.clone().sharing_with(&like);
        assert_eq!(shared, alone);

        // Short texts are stored inline and not shared.
        let same = |one: &str, other: &str| ptr::eq(one.as_ptr(), other.as_ptr());
        let entries: Vec<_> = shared.spec().metadata().iter().zip(like.spec().metadata()).collect();
        let (env, team) = (entries[0], entries[1]);
        assert!(same(env.0.0.as_str(), env.1.0.as_str()) && same(env.0.1.as_str(), env.1.1.as_str()));
        assert!(same(team.0.0.as_str(), team.1.0.as_str()) && !same(team.0.1.as_str(), team.1.1.as_str()));
    }
}
