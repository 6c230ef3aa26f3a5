//! The server for peers until raft runs: it reports the identity and state of the node, and notes calls of members.
//!
//! Nodes without data use it to find each other. A process that starts from a copy of another member's data uses it to
//! detect that the other member is starting as well.

use std::{collections::BTreeSet, time::Duration};

use quorate_consensus::{BootstrapProgress, CallingMember, NodeReport, starting_routes};
use quorate_model::{Identity, RunId};
use quorate_registry::Tasks;
use rand::RngExt as _;
use tokio::sync::watch;

use super::{Parts, servers, shared_listener::SharedListener};
use crate::{BootstrapRule, Config, StartMode, listener, tls::MemberTls};

/// How long closing the connections may take.
const STOP_MAX: Duration = Duration::from_secs(1);

/// Serves peers until raft runs.
pub(super) struct StartupPeerServer {
    report: watch::Sender<NodeReport>,
    caller: watch::Sender<Option<CallingMember>>,
    tasks: Tasks,
}

// === impl StartupPeerServer ===

impl StartupPeerServer {
    /// Starts the server on the peer listener of `parts`, which the server of raft uses afterwards. A node that is to
    /// bootstrap a cluster reports this from its first response on.
    pub(super) fn start(config: &Config, parts: Parts, tls: &MemberTls) -> (Self, Parts) {
        let mut parts = parts;
        let listener = SharedListener::new(parts.peer_listener);
        parts.peer_listener = Box::new(listener.clone());
        let run_id = RunId::try_from(parts.random.random_range(1..=u64::MAX)).expect("the range begins with 1");
        let identity = parts.disk.identity();
        let progress = match config.start_mode() {
            // The node of a removed member knows that a cluster exists, and never agrees to a new one.
            _ if identity.is_none() && parts.disk.has_former_data() => Some(BootstrapProgress {
                bootstrap: false,
                only_peer: None,
                run_ids: BTreeSet::new(),
            }),
            StartMode::Bootstrap(formation) if identity.is_none() => Some(BootstrapProgress {
                bootstrap: formation.rule == BootstrapRule::Force,
                only_peer: formation.only_peer().cloned(),
                run_ids: BTreeSet::new(),
            }),
            StartMode::Bootstrap(_) | StartMode::Join { .. } | StartMode::ExistingData => None,
        };
        let (report, reported) = watch::channel(NodeReport {
            identity,
            bootstrap_progress: progress,
            name: Some(config.name().clone()),
            zone: config.zone().cloned(),
            addresses: Some(super::identity::addresses(config)),
            is_peer_port_secure: super::identity::is_peer_port_secure(config),
            ..NodeReport::without_data(run_id)
        });
        let tasks = Tasks::new(parts.runtimes.raft.clone());
        let connections = listener::peer_connections(
            Box::new(listener),
            tls.peer(),
            servers::PEER_CONNECTIONS_MAX,
            tasks.stopping(),
        );
        let caller = watch::Sender::new(None);
        servers::serve_peers(starting_routes(reported, caller.clone()), connections, &tasks);
        (Self { report, caller, tasks }, parts)
    }

    /// The random id of this process.
    pub(super) fn run_id(&self) -> RunId {
        self.report.borrow().run_id.expect("it is set at the start")
    }

    /// A member of an existing cluster that has called this node.
    pub(super) fn caller(&self) -> Option<CallingMember> {
        self.caller.borrow().clone()
    }

    /// Forgets the member that has called this node, if `is_gone` holds for it.
    pub(super) fn forget_caller_if(&self, is_gone: impl FnOnce(&mut CallingMember) -> bool) {
        self.caller.send_modify(|caller| drop(caller.take_if(is_gone)));
    }

    /// Reports to other nodes without data with which nodes this one agrees to form a cluster.
    pub(super) fn report_reached(&self, run_ids: BTreeSet<RunId>) {
        self.report.send_modify(|report| {
            if let Some(progress) = &mut report.bootstrap_progress {
                progress.run_ids = run_ids;
            }
        });
    }

    /// Reports that the node has become a member. Afterwards it takes no part in bootstrapping another cluster.
    pub(super) fn report_identity(&self, identity: Identity) {
        self.report.send_modify(|report| {
            report.identity = Some(identity);
            report.bootstrap_progress = None;
        });
    }

    /// Stops the server and closes all connections. Peers reconnect to the next server.
    pub(super) async fn stop(self) {
        if let Err(error) = self.tasks.stop(STOP_MAX).await {
            tracing::warn!(%error, "the startup peer server did not stop in time");
        }
    }
}
