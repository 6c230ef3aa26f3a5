//! The members of the cluster, as the servers of Consul.
//!
//! A follower shows all members as alive: only the leader contacts them.
//! Changes of members wake no blocking query.

use std::{collections::BTreeMap, sync::Arc};

use quorate_consul_mapping::attributes::Weights;
use quorate_registry::{CallerRegistry, MemberRole};
use serde_json::{Value as Json, json};

use super::{
    entities::{Indexes, Service, Status},
    view::{View, node_id},
};

/// The version of Consul whose API this is. Clients compare it.
pub(crate) const VERSION: &str = "1.8.7";

/// The service of the members.
pub(crate) const SERVICE: &str = quorate_consul_mapping::discovery::MEMBERS_SERVICE;

/// The states of members: alive and failed.
const ALIVE: u8 = 1;
const FAILED: u8 = 4;

/// A member.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
pub(crate) struct Member {
    pub(crate) id: u64,
    /// The host at which clients reach it.
    pub(crate) host: String,
    /// The address for other members.
    pub(crate) peer_address: String,
    pub(crate) peer_port: u16,
    pub(crate) is_leader: bool,
    pub(crate) is_voter: bool,
    /// Whether it serves the request.
    pub(crate) is_local: bool,
    is_alive: bool,
}

/// All members, by their ids.
pub(crate) fn members(registry: &CallerRegistry) -> Vec<Member> {
    let status = registry.status();
    let leader = status.header.leader.map(|leader| leader.id);
    let silent = status.value.silent_members;
    let members = status.value.members.into_iter().map(|member| Member {
        id: member.id.get(),
        host: member.info.client_address.host().to_string(),
        peer_address: member.info.peer_address.to_string(),
        peer_port: member.info.peer_address.port().get(),
        is_leader: leader == Some(member.id),
        is_voter: member.role == MemberRole::Voter,
        is_local: member.id == status.header.member_id,
        is_alive: !silent.iter().any(|silent| silent.label.id() == member.id.get()),
    });
    let mut members: Vec<Member> = members.collect();
    members.sort_by_key(|member| member.id);
    members
}

/// The peer address of the leader; empty if there is none.
pub(crate) fn leader_address(members: &[Member]) -> &str {
    members
        .iter()
        .find(|member| member.is_leader)
        .map_or("", |member| &member.peer_address)
}

/// The members as registrations of a service.
pub(crate) fn services(members: &[Member], view: &View) -> Vec<Service> {
    let mut hosts = Vec::new();
    let services = members.iter().map(|member| {
        // Ids are unique on a node, which may have several members.
        let is_first = !hosts.contains(&&member.host);
        hosts.push(&member.host);
        let mut node = view.node(&member.host);
        if !member.is_alive {
            node.checks.iter_mut().for_each(|check| check.status = Status::Critical);
        }
        Service {
            node: Arc::new(node),
            id: if is_first {
                SERVICE.to_owned()
            } else {
                format!("{SERVICE}-{}", member.id)
            },
            name: SERVICE.to_owned(),
            meta: BTreeMap::from([("version".to_owned(), VERSION.to_owned())]),
            port: member.peer_port,
            weights: Weights { passing: 1, warning: 1 },
            indexes: Indexes { create: 1, modify: 1 },
            ..Service::default()
        }
    });
    services.collect()
}

// === impl Member ===

impl Member {
    pub(crate) fn to_json(&self, datacenter: &str) -> Json {
        json!({
            "Name": self.host,
            "Addr": self.host,
            "Port": self.peer_port,
            "Tags": {
                "acls": "0",
                "build": format!("{VERSION}:"),
                "dc": datacenter,
                "id": node_id(&self.host),
                "port": self.peer_port.to_string(),
                "raft_vsn": "3",
                "role": "consul",
                "segment": "",
                "vsn": "2",
                "vsn_max": "3",
                "vsn_min": "2",
            },
            "Status": if self.is_alive { ALIVE } else { FAILED },
            "ProtocolMin": 1,
            "ProtocolMax": 5,
            "ProtocolCur": 2,
            "DelegateMin": 2,
            "DelegateMax": 5,
            "DelegateCur": 4,
        })
    }

    /// The member in the configuration of raft.
    pub(crate) fn raft_json(&self) -> Json {
        json!({
            "ID": format!("00000000-0000-0000-0000-{:012x}", self.id),
            "Node": self.host,
            "Address": self.peer_address,
            "Leader": self.is_leader,
            "ProtocolVersion": "3",
            "Voter": self.is_voter,
        })
    }
}
