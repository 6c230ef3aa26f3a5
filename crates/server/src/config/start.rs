//! How a node without data joins or creates a cluster.

use quorate_model::{InvalidValue, MemberAddress, MemberRef, limits};

use super::{
    ConfigError, DataLocation, ListenerConfigs,
    layers::Layers,
    listeners::parse_member_address,
    settings::{IdOrName, Settings},
};

/// How a node without data joins or creates a cluster. A node with data uses only the addresses, to find members whose
/// addresses have changed and to detect a second cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StartMode {
    /// Bootstrap a cluster together with other nodes, or join theirs if it exists.
    Bootstrap(Formation),
    /// Join an existing cluster.
    Join {
        /// Peer addresses of members, without the node's own. Never empty.
        members: Vec<MemberAddress>,
        /// The role that the node is to have.
        role: JoinRole,
    },
    /// Neither: the node must have data.
    ExistingData,
}

/// How nodes without data form a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Formation {
    /// The entries of `peers`, without the address that the node advertises.
    pub peers: Vec<MemberAddress>,
    /// Whether `peers` also contains that address.
    pub lists_itself: bool,
    /// The condition for a new cluster.
    pub rule: BootstrapRule,
}

/// The condition for a new cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BootstrapRule {
    /// Each entry of `peers` leads to a node of its own.
    EachPeer,
    /// `--expect`: at least this many nodes have found each other.
    Expect(usize),
    /// `--bootstrap`: like [`Self::EachPeer`], and without a condition after some seconds.
    Force,
}

/// The role of a node that joins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum JoinRole {
    /// An additional voter.
    Voter,
    /// A read replica.
    Learner,
    /// A read replica that may get the vote of a silent voter.
    Spare,
    /// The replacement of this member.
    Replacement(MemberRef),
}

// === impl StartMode ===

impl StartMode {
    /// The peer addresses of the nodes to bootstrap a cluster with.
    pub fn peers(&self) -> &[MemberAddress] {
        match self {
            Self::Bootstrap(formation) => &formation.peers,
            Self::Join { .. } | Self::ExistingData => &[],
        }
    }

    /// The peer addresses of the other nodes in the configuration.
    pub fn other_nodes(&self) -> &[MemberAddress] {
        match self {
            Self::Join { members, .. } => members,
            Self::Bootstrap(_) | Self::ExistingData => self.peers(),
        }
    }

    pub(super) fn parse(
        settings: &Settings,
        layers: &Layers,
        location: &DataLocation,
        listeners: &ListenerConfigs,
    ) -> Result<Self, ConfigError> {
        let (members, joins_itself) = other_nodes("join", &settings.join, layers, listeners)?;
        let (peers, lists_itself) = other_nodes("peers", &settings.peers, layers, listeners)?;
        let has_join = joins_itself || !members.is_empty();
        let has_peers = lists_itself || !peers.is_empty();
        let condition = bootstrap_rule(settings, layers, peers.len() + usize::from(lists_itself))?;
        let role = join_role(settings, layers)?;
        let is_forced = condition == BootstrapRule::Force;
        let conflict =
            |key: &str, problem: &str| Err(ConfigError::Conflict(format!("{} {problem}", layers.describe(key))));
        let conflict_with = |key, other, why| conflict(key, &format!("and {} conflict: {why}", layers.describe(other)));
        match role {
            _ if has_join && is_forced => conflict_with(
                "bootstrap",
                "join",
                "the first node bootstraps the cluster, the others join it",
            ),
            _ if has_join && members.is_empty() => {
                Err(layers.invalid_value("join", "it contains only this node; add members of the cluster to join"))
            }
            role if has_join => Ok(Self::Join { members, role }),
            JoinRole::Replacement(_) if is_forced || peers.is_empty() => conflict(
                "replace",
                "requires --join: the replaced member belongs to an existing cluster",
            ),
            JoinRole::Learner if is_forced => {
                conflict_with("bootstrap", "learner", "the first member of a cluster must be a voter")
            }
            JoinRole::Spare if is_forced => {
                conflict_with("bootstrap", "spare", "the first member of a cluster must be a voter")
            }
            JoinRole::Spare if has_peers && peers.is_empty() => {
                conflict("spare", "requires --join, or other nodes in --peers")
            }
            JoinRole::Replacement(_) | JoinRole::Learner | JoinRole::Spare if !peers.is_empty() => {
                Ok(Self::Join { members: peers, role })
            }
            _ if has_peers || is_forced => Ok(Self::Bootstrap(Formation {
                peers,
                lists_itself,
                rule: condition,
            })),
            _ if *location == DataLocation::Memory => conflict(
                "memory",
                "requires --peers, --bootstrap or --join: the node has no data to start from",
            ),
            JoinRole::Voter | JoinRole::Learner | JoinRole::Spare | JoinRole::Replacement(_) => Ok(Self::ExistingData),
        }
    }
}

// === impl Formation ===

impl Formation {
    /// The entry of `peers` if there is only one, and it is not the address that the node advertises.
    pub fn only_peer(&self) -> Option<&MemberAddress> {
        self.peers
            .first()
            .filter(|_| self.peers.len() == 1 && !self.lists_itself)
    }
}

/// Parses `rejoin`.
pub(super) fn parse_rejoin(settings: &Settings, layers: &Layers) -> Result<bool, ConfigError> {
    if settings.rejoin && settings.peers.is_empty() && settings.join.is_empty() {
        return Err(ConfigError::Conflict(format!(
            "{} requires --peers or --join, through which the node finds its cluster again",
            layers.describe("rejoin")
        )));
    }
    Ok(settings.rejoin)
}

fn bootstrap_rule(settings: &Settings, layers: &Layers, entries: usize) -> Result<BootstrapRule, ConfigError> {
    match usize::try_from(settings.expect).unwrap_or(usize::MAX) {
        0 if settings.bootstrap => Ok(BootstrapRule::Force),
        0 => Ok(BootstrapRule::EachPeer),
        count if count > limits::MEMBERS_MAX => {
            let problem = format!("a cluster has at most {} members", limits::MEMBERS_MAX);
            Err(layers.invalid_value("expect", problem))
        }
        count if 2 * count <= entries => {
            let problem = format!("{count} is no majority of the {entries} peers, which could create two clusters");
            Err(layers.invalid_value("expect", problem))
        }
        _ if entries == 0 => Err(ConfigError::Conflict(format!(
            "{} requires --peers, with the addresses of the nodes or a name that leads to all of them",
            layers.describe("expect")
        ))),
        count => Ok(BootstrapRule::Expect(count)),
    }
}

fn join_role(settings: &Settings, layers: &Layers) -> Result<JoinRole, ConfigError> {
    let replaced = match &settings.replace {
        IdOrName::Id(id) => id.to_string(),
        IdOrName::Name(name) => name.clone(),
    };
    if settings.learner && settings.spare {
        return Err(ConfigError::Conflict(format!(
            "{} and {} conflict: a learner never votes, and a spare may",
            layers.describe("learner"),
            layers.describe("spare"),
        )));
    }
    match (replaced.trim(), settings.learner || settings.spare) {
        ("0", false) => Ok(JoinRole::Voter),
        ("0", true) if settings.spare => Ok(JoinRole::Spare),
        ("0", true) => Ok(JoinRole::Learner),
        // Next to `peers` or `spare`, the replacement takes precedence: a node with `spare` may have become a voter.
        (_, true) if settings.learner && !settings.join.is_empty() => Err(ConfigError::Conflict(format!(
            "{} and {} conflict: a replacement has the role of the replaced member",
            layers.describe("learner"),
            layers.describe("replace"),
        ))),
        (replaced, _) => (replaced.parse().map(JoinRole::Replacement))
            .map_err(|error: InvalidValue| layers.invalid_value("replace", error.problem())),
    }
}

/// The addresses in the value of `key`, without the node's own, so that all nodes can use the same list. Also
/// returns whether the value contains the own address.
fn other_nodes(
    key: &str,
    texts: &[String],
    layers: &Layers,
    listeners: &ListenerConfigs,
) -> Result<(Vec<MemberAddress>, bool), ConfigError> {
    let mut addresses = Vec::with_capacity(texts.len());
    let mut has_own = false;
    for text in texts {
        let address = parse_member_address(key, text, layers)?;
        if address == *listeners.peer().advertise() {
            has_own = true;
        } else if !addresses.contains(&address) {
            addresses.push(address);
        }
    }
    Ok((addresses, has_own))
}
