//! The connections of a channel.

use std::{
    collections::{HashMap, HashSet},
    sync::{Arc, atomic::Ordering},
};

use http::uri::Scheme;
use parking_lot::{Mutex, MutexGuard};
use quorate_model::{Filter, MemberAddress, ResolvedInstance};

use super::connection::{ConnectOptions, PooledConnection};
use crate::{ServiceCache, connector};

/// The connections of a channel: at most one for each address of an instance.
#[derive(Debug)]
pub(super) struct ConnectionPool {
    options: Arc<ConnectOptions>,
    connections: Mutex<HashMap<MemberAddress, Arc<PooledConnection>>>,
}

/// Returns the address of the first endpoint of an instance that matches the filter.
pub(super) fn instance_address(instance: &ResolvedInstance, filter: &Filter) -> Option<MemberAddress> {
    let endpoints = instance.spec().endpoints();
    let endpoint = endpoints.iter().find(|endpoint| filter.matches_endpoint(endpoint))?;
    Some(MemberAddress::new(endpoint.address.clone(), endpoint.port))
}

/// Closes connections to addresses that no instance has any more.
pub(super) async fn prune(connections: Arc<ConnectionPool>, cache: ServiceCache, filter: Filter) {
    let mut changes = cache.changes();
    while changes.changed().await.is_ok() {
        // Afterwards, all requests that picked from an older state have their connection. Further changes trigger the
        // next iteration.
        cache.wait_for_older_picks().await;
        connections.retain(&cache, &filter);
    }
}

// === impl ConnectionPool ===

impl ConnectionPool {
    pub(super) fn new(options: ConnectOptions) -> Self {
        Self {
            options: Arc::new(options),
            connections: Mutex::default(),
        }
    }

    /// Returns the URI scheme of requests.
    pub(super) fn scheme(&self) -> Scheme {
        connector::scheme(&*self.options.connector)
    }

    /// Returns the connection to an address. The address must be from the current state or a pick in progress.
    pub(super) fn get(&self, address: MemberAddress) -> Arc<PooledConnection> {
        let mut connections = self.connections();
        let connection = connections
            .entry(address)
            .or_insert_with_key(|address| Arc::new(PooledConnection::new(address.clone(), Arc::clone(&self.options))));
        Arc::clone(connection)
    }

    /// Whether other addresses are preferred.
    pub(super) fn is_cooling_down(&self, address: &MemberAddress) -> bool {
        self.connections()
            .get(address)
            .is_some_and(|connection| connection.is_cooling_down())
    }

    /// Whether a request can be sent to this address immediately, and is likely to succeed.
    pub(super) fn is_ready(&self, address: &MemberAddress) -> bool {
        self.connections()
            .get(address)
            .is_some_and(|connection| connection.is_ready())
    }

    /// Removes connections to addresses that no instance has any more.
    fn retain(&self, cache: &ServiceCache, filter: &Filter) {
        // Locked before reading the cache, so that connections for newer instances are not removed.
        let mut connections = self.connections();
        let state = cache.instances();
        let needed = state
            .instances
            .iter()
            .filter_map(|instance| instance_address(instance, filter));
        let needed: HashSet<MemberAddress> = needed.collect();
        connections.retain(|address, _| needed.contains(address));
    }

    pub(super) fn in_flight(&self) -> Vec<(MemberAddress, usize)> {
        let connections = self.connections();
        connections
            .iter()
            .map(|(address, connection)| (address.clone(), connection.in_flight.load(Ordering::Relaxed)))
            .collect()
    }

    fn connections(&self) -> MutexGuard<'_, HashMap<MemberAddress, Arc<PooledConnection>>> {
        self.connections.lock()
    }
}
