//! One round of requests to the nodes behind `peers`, and the decision that follows from their reports.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures::future::join_all;
use quorate_consensus::{BootstrapProgress, CallingMember, Connector, NodeReport, identify_all};
use quorate_model::{Identity, MemberAddress, RunId};

use crate::{BootstrapRule, Formation, connector::is_own_address};

/// The timeout of a request to a peer.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

const EXPECT_ADVICE: &str = "list each node in `peers`, or set --expect to the number of nodes on all of them";

const NAME_ADVICE: &str = "a name in `peers` must resolve to the address of each node, not to a load balancer";

/// The results of one round.
#[derive(Debug)]
pub(super) struct PeerRound {
    own: RunId,
    /// Each entry of `peers` that has led to nodes without data, with these nodes.
    entries: Vec<(MemberAddress, BTreeSet<RunId>)>,
    /// The other nodes without data that are to bootstrap a cluster as well. Nodes that only join are missing.
    candidates: BTreeMap<RunId, BootstrapProgress>,
    /// Members of existing clusters.
    pub(super) members: Vec<(MemberAddress, Identity)>,
    /// The addresses of all nodes without data.
    without_data: Vec<MemberAddress>,
    /// The errors of the entries that have led to no node.
    silent: Vec<String>,
}

/// The response at each address behind an entry of `peers`.
type Responses = Vec<(MemberAddress, Result<NodeReport, String>)>;

// === impl PeerRound ===

impl PeerRound {
    /// Queries the nodes behind `peers`, and the member that has called this node.
    pub(super) async fn query(
        peers: &[MemberAddress],
        caller: Option<&MemberAddress>,
        own: RunId,
        connector: &Arc<dyn Connector>,
    ) -> Self {
        let entries = peers.iter().chain(caller).cloned().map(|entry| {
            let connector = Arc::clone(connector);
            async move {
                let addresses = connector.resolve(entry.clone()).await;
                let responses = identify_all(&connector, &addresses, RESPONSE_TIMEOUT).await.into_iter();
                let responses = responses.map(|(address, response)| (address, response.map_err(|e| e.to_string())));
                (entry, responses.collect())
            }
        });
        Self::new(own, join_all(entries).await)
    }

    fn new(own: RunId, entries: Vec<(MemberAddress, Responses)>) -> Self {
        let mut round = Self {
            own,
            entries: Vec::new(),
            candidates: BTreeMap::new(),
            members: Vec::new(),
            without_data: Vec::new(),
            silent: Vec::new(),
        };
        for (entry, responses) in entries {
            round.add(entry, responses);
        }
        round
    }

    /// Silent addresses next to one that responds do not count: a host may have addresses on which no node listens.
    fn add(&mut self, entry: MemberAddress, responses: Responses) {
        let mut nodes = BTreeSet::new();
        let mut errors = Vec::new();
        for (address, response) in responses {
            match response.map(|report| (report.identity, report.run_id, report.bootstrap_progress)) {
                Err(error) => errors.push(error),
                Ok((Some(identity), _, _)) => self.members.push((address, identity)),
                Ok((None, None, _)) => errors.push(format!("{address} does not report its identity")),
                Ok((None, Some(run_id), progress)) => {
                    nodes.insert(run_id);
                    self.without_data.push(address);
                    let progress = progress.filter(|_| run_id != self.own);
                    self.candidates.extend(progress.map(|progress| (run_id, progress)));
                }
            }
        }
        if nodes.is_empty() {
            self.silent.extend(errors);
        } else {
            self.entries.push((entry, nodes));
        }
    }

    /// Whether a node without data responds at the address of `member` now.
    pub(super) fn has_lost_data(&self, member: &CallingMember) -> bool {
        let address = member.address.as_ref();
        address.is_some_and(|address| self.without_data.contains(address))
    }

    /// Whether another node precedes this one. Nodes with `--bootstrap` come first.
    pub(super) fn has_preferred(&self, is_forced: bool) -> bool {
        let mut candidates = self.candidates.iter();
        candidates.any(|(run_id, progress)| (!progress.bootstrap, *run_id) < (!is_forced, self.own))
    }

    /// The nodes with which this node agrees to form a cluster, including itself; none if there is an obstacle.
    pub(super) fn agreed(&self, formation: &Formation) -> BTreeSet<RunId> {
        if self.obstacle(formation).is_some() {
            return BTreeSet::new();
        }
        let reached = self.entries.iter().flat_map(|(_, nodes)| nodes).copied();
        reached.chain([self.own]).collect()
    }

    /// Why this node does not bootstrap the cluster now; `None` if it does.
    pub(super) fn reason_to_wait(&self, formation: &Formation, has_timed_out: bool) -> Option<String> {
        let is_forced = formation.rule == BootstrapRule::Force;
        let has_preferred = self.has_preferred(is_forced);
        if is_forced && has_timed_out && !has_preferred {
            return None;
        }
        let agreed = self.agreed(formation);
        self.obstacle(formation).or_else(|| {
            let reason = if self.candidates.values().any(|progress| progress.run_ids != agreed) {
                "not all nodes agree to a new cluster: see their logs, and configure the same `peers` on all of them"
            } else if has_preferred {
                "another node is to bootstrap the cluster"
            } else {
                return None;
            };
            Some(reason.to_owned())
        })
    }

    /// Why the nodes that have responded may be only a part of the cluster, so that the others could form a second one.
    pub(super) fn obstacle(&self, formation: &Formation) -> Option<String> {
        let silent =
            (!self.silent.is_empty()).then(|| format!("some peers do not respond: {}", self.silent.join("; ")));
        let BootstrapRule::Expect(expected) = formation.rule else {
            return self.shared_entry(formation).or(silent);
        };
        let found = self.candidates.len() + 1;
        let silent = silent.map_or_default(|silent| format!("; {silent}"));
        (found < expected).then(|| format!("found {found} of the {expected} nodes of --expect{silent}; {NAME_ADVICE}"))
    }

    /// Describes an entry of `peers` that does not lead to a node of its own.
    fn shared_entry(&self, formation: &Formation) -> Option<String> {
        let mut listed: BTreeSet<RunId> = formation.lists_itself.then_some(self.own).into_iter().collect();
        let only_peer = formation.only_peer();
        self.entries.iter().find_map(|(entry, nodes)| {
            let node = *nodes.first()?;
            let is_shared = |progress: &BootstrapProgress| progress.only_peer.as_ref() == Some(entry);
            let problem = if nodes.len() > 1 {
                format!("leads to {} nodes", nodes.len())
            } else if !listed.insert(node) {
                "leads to the same node as another entry".to_owned()
            } else if only_peer.is_some() && node == self.own && !names_this_host(entry) {
                "leads to this node, and may lead to other nodes later".to_owned()
            } else if only_peer.is_some() && self.candidates.get(&node).is_some_and(is_shared) {
                "is the only entry of several nodes".to_owned()
            } else {
                return None;
            };
            Some(format!("{entry} in `peers` {problem}: {EXPECT_ADVICE}"))
        })
    }
}

/// Whether an address can lead to no other host, unlike a name or the address of a load balancer.
fn names_this_host(address: &MemberAddress) -> bool {
    let host = address.host();
    host.ip().is_some_and(is_own_address) || host.host().is_some_and(|name| name.eq_ignore_ascii_case("localhost"))
}

#[cfg(test)]
mod tests;
