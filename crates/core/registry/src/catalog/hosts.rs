//! Changes the availability of a host, and finds the traffic that a host or a zone keeps in other namespaces.

use std::time::Duration;

use quorate_model::{
    AnyOverrideTarget, Availability, Consistency, HostChange, Instance, InstanceKey, OverrideKind, OverrideTarget,
    Permission, ResolvedInstance, limits::BATCH_ITEMS_MAX,
};
use quorate_state::{Exemption, Mutation, State};

use super::search::select;
use crate::OperatorRequests;
use crate::{Done, Error, Laggard, WithHeader};

/// The result of the change of a host.
#[derive(Debug, Default)]
pub struct HostChanged {
    /// The selected instances, in order.
    pub instances: Vec<InstanceChanged>,
    /// The copies at the address.
    pub skipped_copies: usize,
    /// The instances at the address in other namespaces.
    pub other_namespaces: usize,
    /// Keeps a barrier incomplete, if the whole host was to lose its traffic and some of those have traffic.
    pub laggard: Option<Laggard>,
}

/// The write of one instance of a host.
#[derive(Debug)]
pub struct InstanceChanged {
    /// The instance.
    pub key: InstanceKey,
    /// Whether an override disables it.
    pub is_overridden: bool,
    /// The outcome.
    pub outcome: Result<Done, Error>,
}

impl OperatorRequests<'_> {
    /// Writes each instance of a host that the caller may read. A refusal does not affect the other instances.
    pub async fn set_host_availability(
        self,
        change: &HostChange,
        time_left: Duration,
    ) -> Result<WithHeader<HostChanged>, Error> {
        let deadline = self.registry.shared.deadline(time_left);
        let (view, grants) = (self
            .registry
            .authorize_read(Permission::Token, Consistency::Linearizable, &deadline))
        .await?;
        let found = select(&view.state, &grants.readable(), |it| is_on_host(it, change)).await;
        let mut header = self.registry.header(&view);
        drop(view);
        let is_selected = |it: &ResolvedInstance| change.all_namespaces || it.key().namespace == change.namespace;
        let (selected, mut others): (Vec<_>, Vec<_>) = found.into_iter().partition(is_selected);
        let (copies, selected): (Vec<_>, Vec<_>) = selected.into_iter().partition(|it| it.origin().is_some());
        others.retain(|instance| instance.origin().is_none());
        if selected.is_empty() {
            return Err(no_instance_at(change, others.len(), copies.len()));
        }
        let takes_out = change.service.is_none() && change.availability != Availability::Enabled;
        let mut value = HostChanged {
            instances: Vec::new(),
            skipped_copies: copies.len(),
            other_namespaces: others.len(),
            laggard: self.remaining_traffic("the host", &others).filter(|_| takes_out),
        };
        for chunk in selected.chunks(BATCH_ITEMS_MAX) {
            let mutations = (0..).zip(chunk.iter().map(|instance| mutation(instance, change)));
            let written = self
                .registry
                .writes()
                .write_batch(mutations.collect(), None, deadline.left()?)
                .await?;
            header = written.header;
            let outcomes = chunk.iter().zip(written.value.into_values());
            value.instances.extend(outcomes.map(|(instance, outcome)| {
                InstanceChanged {
                    key: instance.key().clone(),
                    is_overridden: [OverrideKind::Disable, OverrideKind::ZoneOut]
                        .into_iter()
                        .any(|kind| instance.overrides().contains(kind)),
                    outcome,
                }
            }));
        }
        Ok(WithHeader { header, value })
    }

    /// Keeps a barrier incomplete, if an override takes a whole zone out that has traffic in other namespaces.
    pub async fn laggard_of_zone(self, target: &AnyOverrideTarget) -> Option<Laggard> {
        let AnyOverrideTarget::InstanceOrZone(OverrideTarget::ZoneOut {
            namespace,
            service: None,
            zone,
        }) = target
        else {
            return None;
        };
        let is_outside = |it: &Instance| {
            it.spec().locality().zone.as_ref() == Some(zone)
                && it.key().namespace != *namespace
                && !State::is_node_record(it.key())
        };
        let state = self.registry.shared.consensus.view();
        let others = select(&state, &self.registry.grants(&state).readable(), is_outside).await;
        self.remaining_traffic("the zone", &others)
    }

    fn remaining_traffic(self, place: &str, others: &[ResolvedInstance]) -> Option<Laggard> {
        let first = others.iter().find(|instance| instance.gets_traffic())?.key();
        Some(Laggard {
            member: self.registry.shared.consensus.identity().member_id,
            session: None,
            problem: format!(
                "{place} still gets traffic in other namespaces, such as for {first}: include them, as `--all-namespaces` does"
            ),
        })
    }
}

fn is_on_host(instance: &Instance, change: &HostChange) -> bool {
    let key = instance.key();
    instance.spec().endpoints().iter().any(|endpoint| endpoint.address == change.address)
        && change.service.as_ref().is_none_or(|name| key.service == *name)
        // The record of a node gets no traffic, and enabling it would end a maintenance of the Consul API.
        && (!State::is_node_record(key) || key.namespace == change.namespace)
}

fn mutation(instance: &ResolvedInstance, change: &HostChange) -> Mutation {
    let key = instance.key().clone();
    // A drain of the host must not undo the decision to disable one of its instances.
    let (availability, drain) = match (change.availability, instance.instance.availability()) {
        (Availability::Draining, Availability::Disabled) => (Availability::Disabled, None),
        _ => (change.availability, change.drain),
    };
    if change.force {
        let exemption = Exemption::Force;
        return Mutation::ForceAvailability {
            key,
            availability,
            drain,
            exemption,
        };
    }
    Mutation::SetAvailability {
        key,
        availability,
        drain,
        generation: None,
    }
}

fn no_instance_at(change: &HostChange, others: usize, copies: usize) -> Error {
    let advice = match (others, copies) {
        (0, 0) => "among the services that you may read",
        (0, _) => "apart from copies: change those at their origin, or with an override",
        _ => "in this namespace: include all namespaces",
    };
    let problem = format!("no instance found at {}, {advice}", change.address);
    Error::NoMatch { problem }
}
