//! Selects the instances for a request or a watch, with their effective states.

use std::sync::Arc;

use quorate_model::{Filter, Instance, InstanceId, ResolvedInstance, VisibleTarget, WatchScope};
use quorate_state::{EffectiveStates, Service, State};

/// The instances that a watch covers.
pub(crate) fn watched_instances(state: &State, watched: &VisibleTarget) -> Vec<ResolvedInstance> {
    let filter = &watched.filter;
    match &watched.scope {
        WatchScope::Service(key) => {
            let service = state.service(key);
            service
                .iter()
                .flat_map(|service| select_instances(state, service, filter))
                .collect()
        }
        WatchScope::Prefix(namespace, _) | WatchScope::Namespace(namespace) => state
            .services(namespace)
            .filter(|service| watched.covers(service.key()))
            .flat_map(|service| select_instances(state, service, filter))
            .collect(),
    }
}

/// The instances of a service that match `filter`.
pub(crate) fn select_instances(
    state: &State,
    service: &Service,
    filter: &Filter,
) -> impl Iterator<Item = ResolvedInstance> {
    select_after(None, state, service, filter)
}

/// The same for the instances with an id after `id`.
pub(crate) fn select_after(
    id: Option<&InstanceId>,
    state: &State,
    service: &Service,
    filter: &Filter,
) -> impl Iterator<Item = ResolvedInstance> {
    select_with(
        state.effective_states(service.key()),
        service.instances_after(id),
        filter,
    )
}

/// Those of `instances` that match `filter`, with the given effective states.
pub(crate) fn select_with<'a>(
    effective_states: EffectiveStates,
    instances: impl Iterator<Item = &'a Arc<Instance>>,
    filter: &Filter,
) -> impl Iterator<Item = ResolvedInstance> {
    instances.filter_map(move |instance| {
        let standing = effective_states.effective_state(instance);
        filter.matches(instance, &standing).then(|| ResolvedInstance {
            instance: Arc::clone(instance),
            standing,
        })
    })
}
