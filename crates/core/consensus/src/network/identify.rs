//! `Joining.Identify`: reports the identity, the versions and the bootstrap progress of a node, with or without data.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use async_recursion::async_recursion as boxed;
use futures::future::join_all;
use quorate_model::{
    ClusterId, FeatureLevel, Identity, InvalidValue, LogIndex, MemberAddress, MemberId, MemberName, MemberNames, RunId,
    ZoneName,
};
use quorate_proto::peer as pb;

use super::{
    Connector, PeerRequestError, forward,
    wire::{self, Malformed},
};
use crate::type_config::MemberInfo;

/// The response of a node to `Joining.Identify`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeReport {
    /// The identity of the member; `None` while the node has no data.
    pub identity: Option<Identity>,
    /// The run id of its process; the first release does not report it.
    pub run_id: Option<RunId>,
    /// The highest feature level that it supports.
    pub supported_level: FeatureLevel,
    /// The feature level that it has applied.
    pub level: FeatureLevel,
    /// The version of its software; the first release does not report it.
    pub version: Option<String>,
    /// The last log index that it has applied.
    pub applied: LogIndex,
    /// Whether it is the only member of a cluster that it bootstrapped.
    pub is_alone: bool,
    /// Present while it searches for other nodes to bootstrap a cluster with.
    pub bootstrap_progress: Option<BootstrapProgress>,
    /// The addresses that it advertises; the first release does not report them.
    pub addresses: Option<Addresses>,
    /// Whether its peer port accepts only members with a valid certificate.
    pub is_peer_port_secure: bool,
    /// Whether it serves clients only while access is enforced.
    pub refuses_open_access: bool,
    /// The name in its configuration; versions before 0.3.0 do not report it.
    pub name: Option<MemberName>,
    /// The zone in its configuration.
    pub zone: Option<ZoneName>,
    /// The recorded names of the members, without those of replacements that have not taken over yet.
    pub member_names: MemberNames,
}

/// The addresses of a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Addresses {
    /// The address for other members.
    pub peer: MemberAddress,
    /// The address for clients.
    pub client: MemberAddress,
}

/// The progress of a node without data towards bootstrapping a cluster with other nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BootstrapProgress {
    /// Whether it bootstraps a cluster even if some of the other nodes do not respond.
    pub bootstrap: bool,
    /// Run ids of the processes that it has reached, including its own. Empty until it agrees to a new cluster.
    pub run_ids: BTreeSet<RunId>,
    /// The entry of its `peers`, if there is only one.
    pub only_peer: Option<MemberAddress>,
}

/// Requests the report of the node at `address`.
#[boxed]
pub async fn identify(
    connector: &Arc<dyn Connector>,
    address: &MemberAddress,
    time_left: Duration,
) -> Result<NodeReport, PeerRequestError> {
    send_identify(connector, address, time_left, pb::IdentifyRequest::default()).await
}

/// Sends `request` on a new connection.
pub(super) async fn send_identify(
    connector: &Arc<dyn Connector>,
    address: &MemberAddress,
    time_left: Duration,
    request: pb::IdentifyRequest,
) -> Result<NodeReport, PeerRequestError> {
    let mut client = forward::joining_client(connector, address);
    let response = forward::send_request(address, time_left, client.identify(request)).await?;
    report_from_wire(response).map_err(|error| PeerRequestError::Unreachable {
        address: address.clone(),
        problem: error.to_string(),
    })
}

/// Requests the reports of the nodes at `addresses` concurrently, and returns them in the order of the addresses.
pub async fn identify_all(
    connector: &Arc<dyn Connector>,
    addresses: &[MemberAddress],
    time_left: Duration,
) -> Vec<(MemberAddress, Result<NodeReport, PeerRequestError>)> {
    let requests = addresses.iter().cloned().map(|address| {
        let connector = Arc::clone(connector);
        async move {
            let report = identify(&connector, &address, time_left).await;
            (address, report)
        }
    });
    join_all(requests).await
}

/// Replaces each host name that has several IP addresses by these, so that one name can stand for several nodes.
pub async fn resolve_all(connector: &Arc<dyn Connector>, addresses: &[MemberAddress]) -> Vec<MemberAddress> {
    let lookups = addresses.iter().map(|address| connector.resolve(address.clone()));
    let mut resolved = Vec::new();
    for address in join_all(lookups).await.into_iter().flatten() {
        if !resolved.contains(&address) {
            resolved.push(address);
        }
    }
    resolved
}

// === impl NodeReport ===

impl NodeReport {
    /// The report of the process `run_id` while it has no data.
    pub fn without_data(run_id: RunId) -> Self {
        Self {
            identity: None,
            run_id: Some(run_id),
            supported_level: FeatureLevel::NEWEST,
            level: FeatureLevel::ZERO,
            version: Some(env!("CARGO_PKG_VERSION").to_owned()),
            applied: LogIndex::ZERO,
            is_alone: false,
            bootstrap_progress: None,
            addresses: None,
            is_peer_port_secure: false,
            refuses_open_access: false,
            name: None,
            zone: None,
            member_names: MemberNames::default(),
        }
    }

    /// What to do if an older version runs this member below the level that this version serves. A member of this
    /// version could become its leader, and would end its service.
    pub(crate) fn outdated_cluster(&self) -> Option<String> {
        let has_applied = self.applied > LogIndex::ZERO;
        let is_below =
            self.supported_level < FeatureLevel::SERVED || (has_applied && self.level < FeatureLevel::SERVED);
        (is_below && self.supported_level < FeatureLevel::NEWEST).then(|| {
            format!(
                "it runs an older version, and the cluster is below feature level {}: run `quorate upgrade finish` with \
                 version 0.4.0 on all members first, or stop all members and start all with this version",
                FeatureLevel::SERVED
            )
        })
    }
}

// === impl Addresses ===

impl From<&MemberInfo> for Addresses {
    fn from(info: &MemberInfo) -> Self {
        Self {
            peer: info.peer_address.clone(),
            client: info.client_address.clone(),
        }
    }
}

pub(super) fn report_to_wire(report: &NodeReport) -> pb::IdentifyResponse {
    let identity = report.identity;
    let address =
        |of: fn(&Addresses) -> &MemberAddress| report.addresses.as_ref().map(|addresses| of(addresses).to_string());
    pb::IdentifyResponse {
        cluster_id: identity.map_or_else(String::new, |identity| identity.cluster_id.to_string()),
        member_id: identity.map_or(0, |identity| identity.member_id.get()),
        supported_feature_level: report.supported_level.get().into(),
        feature_level: report.level.get().into(),
        version: report.version.clone().unwrap_or_default(),
        run_id: report.run_id.map_or(0, RunId::get),
        applied_index: report.applied.get(),
        alone: report.is_alone,
        founding: report
            .bootstrap_progress
            .as_ref()
            .map(|progress| pb::identify_response::Founding {
                bootstrap: progress.bootstrap,
                run_ids: progress.run_ids.iter().map(|run_id| run_id.get()).collect(),
                only_peer: progress.only_peer.as_ref().map_or_default(ToString::to_string),
            }),
        peer_address: address(|addresses| &addresses.peer).unwrap_or_default(),
        client_address: address(|addresses| &addresses.client).unwrap_or_default(),
        peer_port_secure: report.is_peer_port_secure,
        refuses_open_access: report.refuses_open_access,
        name: wire::name_to_wire(report.name.as_ref()),
        zone: wire::name_to_wire(report.zone.as_ref()),
        member_names: (report.member_names.iter())
            .map(|(id, name)| pb::identify_response::Named {
                member_id: id.get(),
                name: name.to_string(),
            })
            .collect(),
    }
}

fn report_from_wire(response: pb::IdentifyResponse) -> Result<NodeReport, Malformed> {
    let identity = if response.cluster_id.is_empty() {
        None
    } else {
        Some(identity_from_wire(&response.cluster_id, response.member_id)?)
    };
    // A number above the range of feature levels is above all supported levels, which is all that matters.
    let level = |level: u32| FeatureLevel::new(u8::try_from(level).unwrap_or(u8::MAX));
    let bootstrap_progress = response.founding.map(|progress| BootstrapProgress {
        bootstrap: progress.bootstrap,
        only_peer: progress.only_peer.parse().ok(),
        run_ids: progress
            .run_ids
            .into_iter()
            .filter_map(|id| id.try_into().ok())
            .collect(),
    });
    let peer = response.peer_address.parse().ok();
    let addresses = peer.zip(response.client_address.parse().ok());
    Ok(NodeReport {
        identity,
        run_id: response.run_id.try_into().ok(),
        supported_level: level(response.supported_feature_level),
        level: level(response.feature_level),
        version: (!response.version.is_empty()).then_some(response.version),
        applied: LogIndex::new(response.applied_index),
        is_alone: response.alone,
        bootstrap_progress,
        addresses: addresses.map(|(peer, client)| Addresses { peer, client }),
        is_peer_port_secure: response.peer_port_secure,
        refuses_open_access: response.refuses_open_access,
        name: wire::name_from_wire(&response.name)?,
        zone: wire::name_from_wire(&response.zone)?,
        member_names: (response.member_names.iter())
            .filter_map(|named| Some((named.member_id.try_into().ok()?, named.name.parse().ok()?)))
            .collect(),
    })
}

/// Parses the identity of a member.
pub(super) fn identity_from_wire(cluster_id: &str, member_id: u64) -> Result<Identity, Malformed> {
    let cluster_id: ClusterId = cluster_id
        .parse()
        .map_err(|error: InvalidValue| Malformed::new(&error.to_string()))?;
    let member_id: MemberId = member_id
        .try_into()
        .map_err(|error: InvalidValue| Malformed::new(&error.to_string()))?;
    Ok(Identity { cluster_id, member_id })
}

#[cfg(test)]
mod tests {
    use proptest::{collection, option, prelude::*};
    use prost::Message as _;
    use quorate_fuzz::Fuzz;

    use super::*;

    fn reports() -> impl Strategy<Value = NodeReport> {
        let identity = (any::<u128>(), 1..=u64::MAX).prop_map(|(cluster, member)| Identity {
            cluster_id: ClusterId::new(cluster),
            member_id: member.try_into().unwrap(),
        });
        let run_id = || (1..=u64::MAX).prop_map(|id| RunId::try_from(id).unwrap());
        let bootstrap_progress =
            (any::<bool>(), collection::btree_set(run_id(), 0..5)).prop_map(|(bootstrap, run_ids)| BootstrapProgress {
                bootstrap,
                run_ids,
                only_peer: bootstrap.then(|| "db:1".parse().unwrap()),
            });
        let levels = (any::<u8>(), any::<u8>(), any::<u64>());
        let addresses = (1..=u16::MAX, 1..=u16::MAX).prop_map(|(peer, client)| Addresses {
            peer: format!("10.0.0.1:{peer}").parse().unwrap(),
            client: format!("db.example:{client}").parse().unwrap(),
        });
        let versions = (option::of("[0-9.]{1,9}"), any::<(bool, bool)>(), option::of(addresses));
        let parts = (
            option::of(identity),
            option::of(run_id()),
            levels,
            versions,
            option::of(bootstrap_progress),
        );
        parts.prop_map(
            |(identity, run_id, levels, (version, (is_alone, is_peer_port_secure), addresses), bootstrap_progress)| {
                NodeReport {
                    identity,
                    run_id,
                    supported_level: FeatureLevel::new(levels.0),
                    level: FeatureLevel::new(levels.1),
                    version,
                    applied: LogIndex::new(levels.2),
                    is_alone,
                    bootstrap_progress,
                    addresses,
                    is_peer_port_secure,
                    refuses_open_access: !is_alone,
                    name: is_alone.then(|| "db".parse().unwrap()),
                    zone: is_peer_port_secure.then(|| "a".parse().unwrap()),
                    member_names: identity
                        .map(|own| (own.member_id, "db".parse().unwrap()))
                        .into_iter()
                        .collect(),
                }
            },
        )
    }

    #[test]
    fn report_from_wire_rejects_damaged_messages() {
        let encode = |report: NodeReport| report_to_wire(&report).encode_to_vec();
        Fuzz::new("report_from_wire", reports().prop_map(encode)).round_trips(
            |bytes| report_from_wire(pb::IdentifyResponse::decode(bytes).ok()?).ok(),
            encode,
        );
    }

    #[test]
    fn report_of_the_first_release_is_at_level_0() {
        let response = pb::IdentifyResponse {
            cluster_id: ClusterId::new(7).to_string(),
            member_id: 2,
            ..pb::IdentifyResponse::default()
        };
        let report = report_from_wire(response).unwrap();
        assert_eq!((report.supported_level, report.run_id), (FeatureLevel::ZERO, None));
    }
}
