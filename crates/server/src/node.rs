//! A node, built from injected parts.
//!
//! A node runs through these steps:
//! * It determines its identity ([`identity`], [`cluster_formation`]). Meanwhile it reports to its peers and clients that it is
//!   starting ([`startup_peer_server`], [`waiting`]).
//! * It boots ([`boot`]): it opens its disk ([`disk`]) and serves its protocols ([`protocols`], [`servers`]).
//! * It serves ([`running_node`]) until it receives a signal to stop, fails, or is removed ([`removal`]).
//! * It stops in an order that loses no acknowledged write and aborts as few requests as possible.
//!
//! # Invariants
//! * A node requests a member id only after both listeners are open: a port in use wastes no id.
//! * The data on a disk always belongs to the same identity.
//! * After a failure a node sends no more responses. The process ends, and a restart continues from the durable state.

mod boot;
mod cluster_formation;
mod default_token;
mod disk;
mod error;
mod identity;
mod open_access;
mod protocols;
mod removal;
mod replacement;
mod running_node;
mod second_cluster;
mod servers;
mod serving_status;
mod shared_listener;
mod startup_peer_server;
mod timeline;
mod waiting;
mod watchdogs;

use std::{fmt, sync::Arc};

use quorate_consensus::Connector;
use quorate_model::Clock;
use quorate_registry::{AuditLog, Dial, ProcessUsage};
use rand::Rng;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use crate::{
    Config,
    listener::{DnsSockets, Listener},
    tls::MemberTls,
};
use protocols::ClientPorts;
use removal::IdleNode;
use running_node::TaskGroups;
use shared_listener::SharedListener;
use startup_peer_server::StartupPeerServer;
use waiting::Waiting;

pub use disk::Disk;
pub use error::NodeError;

/// The dependencies of a node, besides its configuration. All I/O, time and randomness goes through them.
pub struct Parts {
    /// The location of its data, already locked.
    pub disk: Disk,
    /// The listener for other members, already open, on the raft runtime.
    pub peer_listener: Box<dyn Listener>,
    /// The sockets of the DNS server, if it is on.
    pub dns_sockets: Option<DnsSockets>,
    /// The listener for the Consul API, already open, if it is on.
    pub consul_listener: Option<Box<dyn Listener>>,
    /// The same for the Eureka API.
    pub eureka_listener: Option<Box<dyn Listener>>,
    /// Connects to other members.
    pub connector: Arc<dyn Connector>,
    /// Connects to the instances that it checks.
    pub dial: Arc<dyn Dial>,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// Generates random ids.
    pub random: Box<dyn Rng + Send>,
    /// Returns the resource usage of the process, if available.
    pub usage: fn() -> Option<ProcessUsage>,
    /// Receives the audit records, if the member has an audit file.
    pub audit: Option<AuditLog>,
    /// The runtimes for its tasks.
    pub runtimes: Runtimes,
}

/// The runtimes of a node.
#[derive(Debug, Clone)]
pub struct Runtimes {
    /// For raft and requests of other members: one thread of its own, so that client load never delays a heartbeat.
    pub raft: Handle,
    /// For everything else.
    pub main: Handle,
}

/// A node that has not started yet.
#[derive(Debug)]
pub struct Node {
    config: Config,
    client_listener: Box<dyn Listener>,
    parts: Parts,
}

// === impl Node ===

impl Node {
    /// Creates a node with an open listener for clients. It does nothing until [`Node::run_until`] is called.
    pub fn build(config: Config, client_listener: Box<dyn Listener>, parts: Parts) -> Self {
        Self {
            config,
            client_listener,
            parts,
        }
    }

    /// Runs until `stop` is cancelled, which stops the node gracefully, or until it fails.
    ///
    /// After an error the process must exit, because some tasks may still be running.
    pub async fn run_until(self, stop: CancellationToken) -> Result<(), NodeError> {
        let (tls, changes) = MemberTls::load(self.config.tls(), &self.parts.clock)?;
        tokio::select! {
            biased;
            result = self.run_with(&tls, stop) => result,
            never = changes.follow() => match never {},
        }
    }

    async fn run_with(self, tls: &MemberTls, stop: CancellationToken) -> Result<(), NodeError> {
        let Self {
            config,
            client_listener,
            mut parts,
        } = self;
        let client_listener = SharedListener::new(client_listener);
        let idle = config.rejoins().then(|| IdleNode {
            config: config.clone(),
            client_listener: client_listener.clone(),
            runtimes: parts.runtimes.clone(),
        });
        let client_ports = ClientPorts::open(
            &config,
            Box::new(client_listener),
            tls,
            TaskGroups::new(&parts.runtimes),
        );
        let closes_port = client_ports.tasks.clients.stopping().drop_guard();
        let waiting = Waiting::new(client_ports.native.clone(), Arc::clone(&parts.clock));
        parts.connector = tls.connector(parts.connector);
        let (peer_server, mut parts) = StartupPeerServer::start(&config, parts, tls);
        // Only this step is cancelled by `stop`: it may wait forever. The following steps are short, and must not be
        // interrupted.
        let determined = stop
            .run_until_cancelled(identity::determine_identity(&config, &mut parts, &peer_server, waiting))
            .await;
        let Some(identity) = determined else {
            tracing::info!("stopped during startup");
            return Ok(());
        };
        let identity = identity?;
        client_ports.native.report("the node is starting".to_owned());
        let mut node = boot::boot(config, parts, identity, (peer_server, client_ports), tls).await?;
        closes_port.disarm();
        let removed = node.removed();
        let other_cluster = node.other_cluster_found();
        let result = tokio::select! {
            biased;
            failure = node.failed() => return Err(failure),
            () = removed => return removal::stop_removed(node, idle, tls, stop).await,
            () = stop.cancelled() => Ok(()),
            error = other_cluster => Err(error),
        };
        // Closes the port at the beginning of the stop, so that clients use other members.
        drop(idle);
        node.stop().await;
        result
    }
}

impl fmt::Debug for Parts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Parts")
            .field("disk", &self.disk)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
