//! The identity of a node: from its data, or from bootstrapping or joining a cluster.

use std::{sync::Arc, time::Duration};

use quorate_consensus::{
    Addresses, Applicant, Connector, MemberInfo, PeerRequestError, TargetRole, identify_all, request_join, resolve_all,
};
use quorate_model::{FeatureLevel, Identity, MemberAddress, MemberName, MemberRef, limits};
use quorate_tls::TlsMode;
use tokio::time::sleep;

use super::{
    NodeError, Parts, cluster_formation, replacement::Replacement, startup_peer_server::StartupPeerServer,
    waiting::Waiting,
};
use crate::{BootstrapRule, Config, Formation, JoinRole, StartMode};

/// The timeout of a join request. It may include an election.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);

/// The interval between two rounds of join requests.
const JOIN_RETRY: Duration = Duration::from_millis(500);

/// The timeout of a request for the names of the members.
const NAMES_TIMEOUT: Duration = Duration::from_secs(2);

/// Advice for a node whose cluster may have no member with data left.
pub(super) const LOSS_ADVICE: &str = "if the cluster has lost its data, see docs/operate/backups.md#restore";

/// Returns the identity of the node. If it has to join a cluster, waits until a member accepts it.
pub(super) async fn determine_identity(
    config: &Config,
    parts: &mut Parts,
    peer_server: &StartupPeerServer,
    mut waiting: Waiting,
) -> Result<Identity, NodeError> {
    let start = config.start_mode();
    if let Some(identity) = parts.disk.identity() {
        log_ignored_flag(start, identity);
        return Ok(identity);
    }
    let identity = match start {
        // The cluster that removed the member exists, even if none of its members responds now.
        StartMode::Bootstrap(Formation { peers, .. }) if parts.disk.has_former_data() => {
            if peers.is_empty() {
                return Err(NodeError::NoClusterToRejoin);
            }
            join(config, peers, &JoinRole::Voter, parts, &mut waiting).await?
        }
        StartMode::Bootstrap(formation) => {
            cluster_formation::bootstrap_or_join(config, formation, parts, peer_server, &mut waiting).await?
        }
        StartMode::Join { members, role } => join(config, members, role, parts, &mut waiting).await?,
        StartMode::ExistingData => return Err(NodeError::NoIdentity),
    };
    peer_server.report_identity(identity);
    Ok(identity)
}

/// No member has admitted this node yet.
pub(super) struct Postponed {
    pub(super) problems: String,
    /// Whether the member that this node is to replace is running.
    is_running: bool,
}

/// The join request of this node.
pub(super) fn applicant(config: &Config, target_role: TargetRole, parts: &mut Parts) -> Result<Applicant, NodeError> {
    Ok(Applicant {
        nonce: parts.disk.join_nonce(&mut *parts.random)?,
        info: member_info(config, target_role),
        quota: limits::FORWARD_QUOTA,
        supported_level: FeatureLevel::NEWEST,
        rejoins: config.rejoins(),
    })
}

async fn join(
    config: &Config,
    members: &[MemberAddress],
    role: &JoinRole,
    parts: &mut Parts,
    waiting: &mut Waiting,
) -> Result<Identity, NodeError> {
    let mut replacement = match role {
        JoinRole::Replacement(member) => Some(Replacement::begin(member, &parts.disk)?),
        JoinRole::Voter | JoinRole::Learner | JoinRole::Spare => None,
    };
    tracing::info!(members = members.len(), "requesting to join the cluster");
    loop {
        let addresses = resolve_all(&parts.connector, members).await;
        let target_role = match role {
            JoinRole::Voter => Ok(TargetRole::Voter),
            JoinRole::Learner => Ok(TargetRole::Learner),
            JoinRole::Spare => Ok(TargetRole::Spare),
            JoinRole::Replacement(MemberRef::Id(id)) => Ok(TargetRole::Successor(*id)),
            JoinRole::Replacement(MemberRef::Name(name)) => successor_of(name, &addresses, &parts.connector).await?,
        };
        let joined = match target_role {
            Ok(role) => request_to_join(&addresses, &applicant(config, role, parts)?, &parts.connector).await?,
            Err(problems) => Err(Postponed {
                problems,
                is_running: false,
            }),
        };
        let Postponed { problems, is_running } = match &joined {
            Ok(identity) => return Ok(*identity),
            Err(postponed) => postponed,
        };
        if let Some(replacement) = &mut replacement
            && replacement.record_round(*is_running, parts.clock.now())
        {
            if let Some(error) = replacement.give_up(problems, &parts.disk) {
                return Err(error);
            }
            replacement.stay_idle(problems, waiting).await;
        }
        waiting.report(&format!(
            "no member in --join or --peers has accepted the node yet: {problems}; {LOSS_ADVICE}"
        ));
        sleep(JOIN_RETRY).await;
    }
}

/// The role that replaces the member `name`, according to the member at `addresses` that has applied most. The inner
/// error is temporary.
async fn successor_of(
    name: &MemberName,
    addresses: &[MemberAddress],
    connector: &Arc<dyn Connector>,
) -> Result<Result<TargetRole, String>, NodeError> {
    let mut reports = Vec::new();
    let mut problems = Vec::new();
    for (address, response) in identify_all(connector, addresses, NAMES_TIMEOUT).await {
        match response {
            // A node that is starting has applied nothing.
            Ok(report) if report.applied.get() == 0 => {
                problems.push(format!("{address} is starting"));
            }
            Ok(report) => reports.push(report),
            Err(error) => problems.push(error.to_string()),
        }
    }
    let Some(newest) = reports.iter().max_by_key(|report| report.applied) else {
        return Ok(Err(problems.join("; ")));
    };
    let id = newest.member_names.find(name).map_err(NodeError::UnknownReplaced)?;
    Ok(Ok(TargetRole::Successor(id)))
}

/// Sends a join request to each of `members`. If all attempts fail for temporary reasons, the inner error contains
/// these reasons.
pub(super) async fn request_to_join(
    members: &[MemberAddress],
    applicant: &Applicant,
    connector: &Arc<dyn Connector>,
) -> Result<Result<Identity, Postponed>, NodeError> {
    let mut problems = Vec::new();
    let mut is_running = false;
    for address in members {
        match request_join(connector, address, applicant, JOIN_TIMEOUT).await {
            Ok(identity) => {
                tracing::info!(%identity, by = %address, "joined the cluster");
                return Ok(Ok(identity));
            }
            Err(refused @ PeerRequestError::Refused { .. }) => {
                return Err(NodeError::NotAdmitted(refused));
            }
            Err(error @ (PeerRequestError::Unreachable { .. } | PeerRequestError::Postponed { .. })) => {
                is_running |= matches!(error, PeerRequestError::Postponed { is_running: true, .. });
                problems.push(error.to_string());
            }
        }
    }
    let problems = problems.join("; ");
    Ok(Err(Postponed { problems, is_running }))
}

/// The addresses that the node advertises.
pub(super) fn addresses(config: &Config) -> Addresses {
    Addresses {
        peer: config.listeners().peer().advertise().clone(),
        client: config.listeners().client().advertise().clone(),
    }
}

/// Whether only nodes with a valid certificate can use the peer port.
pub(super) fn is_peer_port_secure(config: &Config) -> bool {
    config.tls().peer().mode() == TlsMode::Required
}

/// The description of this node for other members.
pub(super) fn member_info(config: &Config, target_role: TargetRole) -> MemberInfo {
    let Addresses { peer, client } = addresses(config);
    MemberInfo {
        name: Some(config.name().clone()),
        zone: config.zone().cloned(),
        peer_address: peer,
        client_address: client,
        target_role,
    }
}

fn log_ignored_flag(start: &StartMode, identity: Identity) {
    let flag = match start {
        StartMode::Bootstrap(formation) if formation.rule == BootstrapRule::Force => "--bootstrap",
        StartMode::Join {
            role: JoinRole::Spare, ..
        } => "--spare",
        StartMode::Join { .. } => "--join",
        StartMode::Bootstrap(_) | StartMode::ExistingData => return,
    };
    tracing::info!(%identity, "{flag} is ignored: the node already has data");
}
