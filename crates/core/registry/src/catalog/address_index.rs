//! Index of services by the addresses of their instances.
//!
//! Reverse lookups are rare, and an index that follows each change would cost memory and time on every member. So it is
//! created by the first lookup, and used for some seconds.

use std::{net::IpAddr, sync::Arc, time::Duration};

use quorate_model::{Clock, Filter, ServiceKey};
use quorate_state::State;
use tokio::{sync::Mutex, task::spawn_blocking};

use crate::catalog::selection::select_instances;

/// How long an index is used: as long as DNS clients cache a response by default.
const AGE_MAX: Duration = Duration::from_secs(5);

/// Index of services by the addresses of their instances.
#[derive(Debug, Default)]
pub(crate) struct AddressIndex(Mutex<Option<Entries>>);

/// The addresses of available instances, sorted.
#[derive(Debug, Clone)]
struct Entries {
    created: Duration,
    services: Arc<[(IpAddr, ServiceKey)]>,
}

// === impl AddressIndex ===

impl AddressIndex {
    /// The services with an available instance at `address`, by name. If there is no recent index, one is created from
    /// `state`.
    pub(crate) async fn services_at(&self, address: IpAddr, state: State, clock: &dyn Clock) -> Vec<ServiceKey> {
        let services = self.recent(state, clock).await;
        let first = services.partition_point(|(other, _)| *other < address);
        let at_address = services[first..].iter().take_while(|(other, _)| *other == address);
        at_address.map(|(_, service)| service.clone()).collect()
    }

    async fn recent(&self, state: State, clock: &dyn Clock) -> Arc<[(IpAddr, ServiceKey)]> {
        // Other lookups wait for the new index instead of creating one each.
        let mut entries = self.0.lock().await;
        if let Some(recent) = &*entries
            && clock.now().saturating_sub(recent.created) < AGE_MAX
        {
            return Arc::clone(&recent.services);
        }
        let created = clock.now();
        // A catalog with a million instances takes several 100 ms.
        let services = spawn_blocking(move || index(&state)).await.unwrap_or_default();
        *entries = Some(Entries {
            created,
            services: Arc::clone(&services),
        });
        services
    }
}

fn index(state: &State) -> Arc<[(IpAddr, ServiceKey)]> {
    let mut services: Vec<(IpAddr, ServiceKey)> = Vec::new();
    for service in state.all_services() {
        for instance in select_instances(state, service, &Filter::default()) {
            let addresses = instance.instance.spec().endpoints().iter();
            let addresses = addresses.filter_map(|endpoint| endpoint.address.ip());
            services.extend(addresses.map(|address| (address, service.key().clone())));
        }
    }
    services.sort_unstable();
    services.dedup();
    services.into()
}
