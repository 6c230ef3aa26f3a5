//! Boots a node after its identity is determined: opens its disk, starts raft and the registry, and serves requests.

use std::{path::Path, sync::Arc, time::Duration};

use quorate_consensus::{Addresses, Connector, Consensus, Process, RaftLog, TargetRole, peer_routes};
use quorate_files::read_text;
use quorate_model::{Clock, Epoch, Identity, MemberId, RunId};
use quorate_peers::DnsQueries;
use quorate_registry::{
    AccessPolicy, AdminToken, AuditLog, Dial, InstanceClient, LimitReports, Limits, Preparation, ProbeConfig,
    ProcessUsage, Registry, TaskPolicy, Tasks, Trust,
};
use quorate_storage::{FatalError, OnFatal};
use quorate_timeline::Store;
use quorate_watch::Hub;
use rand::{Rng, RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::sync::{mpsc, watch};

use super::{
    NodeError, Parts, Runtimes,
    disk::OpenDisk,
    identity, open_access,
    protocols::{ClientPorts, Protocols},
    running_node::{RunningNode, TaskGroups},
    second_cluster, servers,
    startup_peer_server::StartupPeerServer,
    watchdogs,
};
use crate::{Config, Listener, listener, tls::MemberTls, token_file};

/// How long the tasks may take to end if the node does not serve after all.
const STOP_MAX: Duration = Duration::from_secs(1);

/// The parts of the registry that come from the process.
struct ProcessParts {
    usage: fn() -> Option<ProcessUsage>,
    admin_token: watch::Receiver<Option<AdminToken>>,
    audit: Option<AuditLog>,
    tls: MemberTls,
    config: Config,
    limit_reports: Arc<LimitReports>,
    timeline: Option<Store>,
    preparations: mpsc::Sender<Preparation>,
}

/// Boots the node `identity`.
pub(super) async fn boot(
    config: Config,
    parts: Parts,
    identity: Identity,
    (peer_server, client_ports): (StartupPeerServer, ClientPorts),
    tls: &MemberTls,
) -> Result<RunningNode, NodeError> {
    let Parts {
        disk,
        peer_listener,
        dns_sockets,
        consul_listener,
        eureka_listener,
        connector,
        dial,
        clock,
        mut random,
        usage,
        audit,
        runtimes,
    } = parts;
    // Read first, so that an error leaves nothing to clean up.
    let probing = probe_config(&config, dial)?;
    let tasks = &client_ports.tasks;
    let admin_token = token_file::start("admin_token_file", config.access().admin_token_file(), &tasks.main)?;
    let (on_fatal, fatal) = fatal_hook();
    let reserve = config.limits().disk_reserve();
    let main = &runtimes.main;
    let opening = disk.open(identity, Arc::clone(&clock), on_fatal, &config, &tasks.writer, main);
    let disk = opening.await?;
    // Created before the registry, which could otherwise become ready before the index of the Consul API exists.
    let (preparations, consul_preparations) = mpsc::channel(1);
    let process = ProcessParts {
        usage,
        admin_token,
        audit,
        tls: tls.clone(),
        limit_reports: Arc::clone(&client_ports.limit_reports),
        timeline: disk.timeline_store(),
        config: config.clone(),
        preparations,
    };
    let had_data = disk.log.last().is_some();
    let run_id = peer_server.run_id();
    let consensus = start_raft(&config, (identity, run_id), &disk, &connector, &clock, &runtimes).await?;
    start_log_retention(consensus.clone(), &tasks.peers);
    // Before the first report to other members, which may give this one a vote.
    let space = super::disk::space::measure(&disk.handle, reserve).await;
    consensus.monitoring().report_disk(space.unwrap_or_default());
    let instances = InstanceClient::new(probing.clone(), consensus.clock());
    let registry = start_registry(&consensus, &connector, &mut *random, probing, process, tasks);
    attach_disk(&disk, &consensus, &registry);
    peer_server.stop().await;
    let dns_queries = serve_peers(peer_listener, tls, &consensus, &registry, &tasks.peers);
    enter_cluster(&config, &consensus, (&disk, had_data), &mut *random, &connector, tasks).await?;
    let protocols = Protocols::new(&config, &registry, &client_ports);
    let serving_status = protocols.serve_native(instances.clone(), &mut *random);
    protocols.serve_dns(dns_sockets, dns_queries, &mut *random)?;
    protocols.serve_consul(consul_listener, consul_preparations, instances, &mut *random)?;
    protocols.serve_eureka(eureka_listener, &mut *random)?;
    let client = config.listeners().client().listen();
    let peer = config.listeners().peer().listen();
    tracing::info!(%identity, name = %config.name(), client_address = %client, peer_address = %peer, "started");
    open_access::warn_when_ready(&config, &consensus, &registry, &tasks.main);
    watchdogs::start(&disk, &consensus, clock, reserve, &tasks.main);
    Ok(RunningNode {
        consensus,
        disk,
        had_data,
        tasks: client_ports.tasks,
        fatal,
        serving_status,
        registry,
        peers: config.start_mode().peers().to_vec(),
        connector,
    })
}

/// Connects the parts of the disk that need the running registry.
fn attach_disk(disk: &OpenDisk, consensus: &Consensus, registry: &Registry) {
    if let Some(stop) = disk.take_stop() {
        registry.note_orderly_stop(stop);
    }
    if let Some(timeline) = &disk.timeline {
        timeline.attach(consensus, registry);
    }
}

/// Bootstraps the cluster if the member has to. Fails if the member must not serve clients.
async fn enter_cluster(
    config: &Config,
    consensus: &Consensus,
    (disk, had_data): (&OpenDisk, bool),
    random: &mut (dyn Rng + Send),
    connector: &Arc<dyn Connector>,
    tasks: &TaskGroups,
) -> Result<(), NodeError> {
    tokio::select! {
        bootstrapped = bootstrap_if_first(config, consensus, disk, random) => bootstrapped?,
        problem = consensus.wait_stopped() => return Err(NodeError::RaftDied(problem)),
    }
    log_address_change(config, consensus);
    if had_data {
        stop_beside_second_cluster(config, consensus, connector, tasks).await?;
    }
    Ok(())
}

fn probe_config(config: &Config, dial: Arc<dyn Dial>) -> Result<ProbeConfig, NodeError> {
    Ok(ProbeConfig {
        dial,
        policy: config.probes().policy().clone(),
        trust: trusted_authorities(config.probes().ca_file())?,
    })
}

/// Each applied entry wakes this task, so it belongs on the thread of raft.
fn start_log_retention(consensus: Consensus, tasks: &Tasks) {
    let retention = async move { consensus.compaction().enforce_log_retention().await };
    tasks.spawn("log-keeper", TaskPolicy::Essential, retention);
}

fn start_registry(
    consensus: &Consensus,
    connector: &Arc<dyn Connector>,
    random: &mut (dyn Rng + Send),
    probing: ProbeConfig,
    process: ProcessParts,
    tasks: &TaskGroups,
) -> Registry {
    Registry::start(quorate_registry::Parts {
        consensus: consensus.clone(),
        connector: Arc::clone(connector),
        limits: Limits::default(),
        seed: random.next_u64(),
        secrets: StdRng::from_rng(random),
        admin_token: process.admin_token,
        secret_token: process.tls.secret_token(),
        access_policy: process.config.access().policy(),
        audit: process.audit,
        fetch_keys: |issuer| Box::pin(quorate_oidc::fetch_keys(issuer)),
        usage: process.usage,
        limit_reports: process.limit_reports,
        timeline: process.timeline,
        replace_after: process.config.replace_after(),
        preparations: process.preparations,
        security: Arc::new(process.tls),
        tasks: tasks.main.clone(),
        probing,
        urgent_tasks: tasks.peers.clone(),
    })
}

/// Fails if a restarted member has to stop because of another cluster, see [`second_cluster`]. Runs before the member
/// serves clients.
async fn stop_beside_second_cluster(
    config: &Config,
    consensus: &Consensus,
    connector: &Arc<dyn Connector>,
    tasks: &TaskGroups,
) -> Result<(), NodeError> {
    let checked = second_cluster::check(consensus, config.start_mode().peers(), connector).await;
    if checked.is_err() {
        // A graceful stop: nothing else has failed.
        let _still_running = tasks.main.stop(STOP_MAX).await;
    }
    checked
}

fn serve_peers(
    listener: Box<dyn Listener>,
    tls: &MemberTls,
    consensus: &Consensus,
    registry: &Registry,
    tasks: &Tasks,
) -> DnsQueries {
    let routes = peer_routes(
        consensus.clone(),
        registry.join_handler(),
        registry.membership_handler(),
    );
    let handlers = quorate_peers::Handlers {
        renewals: registry.renewal_handler(),
        propagation: registry.propagation_handler(),
        callers: registry.caller_handler(),
        probes: registry.probe_handler(),
        timeline: registry.timeline_handler(),
    };
    let (routes, dns_queries) = quorate_peers::add_services(routes, consensus, handlers);
    let incoming = listener::peer_connections(listener, tls.peer(), servers::PEER_CONNECTIONS_MAX, tasks.stopping());
    servers::serve_peers(routes, incoming, tasks);
    dns_queries
}

/// A callback for fatal storage errors, and the channel on which the node receives them.
fn fatal_hook() -> (OnFatal, watch::Receiver<Option<FatalError>>) {
    let (sender, receiver) = watch::channel(None);
    let hook: OnFatal = Arc::new(move |error: &FatalError| {
        sender.send_replace(Some(error.clone()));
    });
    (hook, receiver)
}

async fn start_raft(
    config: &Config,
    (identity, run_id): (Identity, RunId),
    disk: &OpenDisk,
    connector: &Arc<dyn Connector>,
    clock: &Arc<dyn Clock>,
    runtimes: &Runtimes,
) -> Result<Consensus, NodeError> {
    let connector = Arc::clone(connector);
    let clock = Arc::clone(clock);
    let hub = Hub::new(config.limits().watches(), Arc::clone(&clock));
    if disk.log.last().is_some() {
        hub.note_restart();
    }
    let parts = quorate_consensus::ConsensusParts {
        identity,
        process: Process {
            run_id,
            name: config.name().clone(),
            zone: config.zone().cloned(),
            addresses: identity::addresses(config),
            is_peer_port_secure: identity::is_peer_port_secure(config),
            refuses_open_access: config.access().policy() != AccessPolicy::Open,
            configured_peers: config.start_mode().other_nodes().to_vec(),
        },
        timing: config.timing(),
        retention: config.retention(),
        log: RaftLog::new(disk.log.clone()),
        snapshots: disk.snapshots.clone(),
        observer: disk.timeline.as_ref().map(|it| Arc::new(it.recorder.clone()) as _),
        connector,
        hub,
        clock,
    };
    // Raft spawns its tasks on the current runtime.
    let starting = runtimes.raft.spawn(Consensus::start(parts));
    let started = starting.await.map_err(|error| NodeError::RaftDied(error.to_string()))?;
    Ok(started?)
}

/// The certificate authorities for checks that specify none.
fn trusted_authorities(ca_file: Option<&Path>) -> Result<Trust, NodeError> {
    let Some(path) = ca_file else {
        return Ok(Trust::none());
    };
    let read = read_text(path).map_err(|error| error.to_string());
    let trust = read.and_then(|pem| Trust::from_pem(&pem).map_err(|error| error.to_string()));
    trust.map_err(|problem| NodeError::ProbeCaFile {
        path: path.to_path_buf(),
        problem,
    })
}

/// Bootstraps the cluster if this is its first member and no other member has joined. Repeated after a restart, in case
/// the process ended during the bootstrap.
async fn bootstrap_if_first(
    config: &Config,
    consensus: &Consensus,
    disk: &OpenDisk,
    random: &mut (dyn Rng + Send),
) -> Result<(), NodeError> {
    if consensus.identity().member_id != MemberId::FIRST {
        return Ok(());
    }
    // Raft reports the members some time after its start, if it has any.
    if disk.log.last().is_some() {
        consensus.wait_members().await;
    }
    if consensus.status().members.len() <= 1 {
        // Limited to the integers that a JSON number represents exactly.
        let epoch = Epoch::new(random.random_range(1..1 << 53));
        consensus
            .bootstrap(
                identity::member_info(config, TargetRole::Voter),
                epoch,
                config.access().policy() == AccessPolicy::Enforce,
            )
            .await?;
    }
    Ok(())
}

/// Logs that this member uses other addresses than the recorded ones. The leader then records the new ones.
fn log_address_change(config: &Config, consensus: &Consensus) {
    let Some(member) = consensus.member(consensus.identity().member_id) else {
        return;
    };
    let recorded = Addresses::from(&member.info);
    let now = identity::addresses(config);
    if recorded != now {
        tracing::info!(
            recorded_peer = %recorded.peer,
            recorded_client = %recorded.client,
            now_peer = %now.peer,
            now_client = %now.client,
            "the addresses of this member have changed: the leader records the new ones once it can connect to them"
        );
    }
}
