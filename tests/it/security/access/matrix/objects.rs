//! The objects of the cluster that the requests refer to.

use quorate_proto::{cluster as cl, registry as reg};

use super::{
    super::setup::{self, create_token, set_role},
    SERVICE, keys,
};
use crate::grpc_api::wire::Api;

/// Ids of objects that the cluster has assigned.
pub(super) struct Objects {
    pub(super) lease: u64,
    pub(super) doomed_lease: u64,
    pub(super) strict_lease: u64,
    pub(super) doomed_token: String,
    /// The id that the next member gets.
    pub(super) next_member: u64,
}

/// Creates the objects that the requests refer to, while access is open.
pub(super) async fn prepare(api: &Api) -> Objects {
    let grant = async |owner: &str| {
        let request = reg::GrantLeaseRequest {
            owner: owner.to_owned(),
            incarnation: 1,
            ttl_ms: 86_400_000,
            remove_after_ms: 0,
            secret_hash: 0,
        };
        let granted: reg::GrantLeaseResponse = api.ask("registry.v1.Leases/GrantLease", &request).await.unwrap();
        granted.lease_id
    };
    let (lease, doomed_lease) = (grant("owner-of-payments").await, grant("doomed").await);
    // Without a token, so that its grantor is not recorded.
    grant("anyone").await;
    for (id, lease_id) in [("one", 0), ("two", 0), ("leased", lease), ("doomed", doomed_lease)] {
        let request = registration(id, lease_id);
        let _: reg::RegisterResponse = api.ask("registry.v1.Registry/Register", &request).await.unwrap();
    }
    for id in ["one", "two"] {
        let _: cl::SetOverrideResponse = api
            .ask("cluster.v1.Operator/SetOverride", &override_weight(id, 7))
            .await
            .unwrap();
    }
    let guard = cl::RaiseGuardRequest {
        scope: Some(guard_scope(SERVICE)),
        lasts_ms: 0,
    };
    let _: cl::RaiseGuardResponse = api.ask("cluster.v1.Operator/RaiseGuard", &guard).await.unwrap();
    set_role(api, "unused", &["read default/*"]).await;
    let doomed_token = create_token(api, &["unused"], 0).await.token.unwrap().id;
    set_role(api, "doomed", &["read default/*"]).await;
    let status: cl::StatusResponse = api
        .ask("cluster.v1.Cluster/Status", &cl::StatusRequest {})
        .await
        .unwrap();
    let last_member = status.members.iter().map(|member| member.id).max().unwrap();
    Objects {
        lease,
        doomed_lease,
        strict_lease: keys::prepare(api).await,
        doomed_token,
        next_member: last_member + 1,
    }
}

pub(super) fn override_target(id: &str) -> cl::OverrideTarget {
    cl::OverrideTarget {
        namespace: String::new(),
        service: SERVICE.to_owned(),
        target: Some(cl::override_target::Target::Weight(cl::override_target::Weight {
            id: id.to_owned(),
        })),
    }
}

pub(super) fn override_weight(id: &str, weight: u32) -> cl::SetOverrideRequest {
    cl::SetOverrideRequest {
        target: Some(override_target(id)),
        weight: Some(weight),
        reason: "too slow".to_owned(),
        ..cl::SetOverrideRequest::default()
    }
}

pub(super) fn guard_scope(service: &str) -> reg::GuardScope {
    reg::GuardScope {
        scope: Some(reg::guard_scope::Scope::Service(reg::guard_scope::Service {
            namespace: "default".to_owned(),
            service: service.to_owned(),
        })),
    }
}

pub(super) fn registration(id: &str, lease_id: u64) -> reg::RegisterRequest {
    let check = reg::Check {
        name: "works".to_owned(),
        probe: Some(reg::check::Probe::Reported(reg::check::ReportedCheck {})),
        ..reg::Check::default()
    };
    reg::RegisterRequest {
        checks: vec![check],
        ..setup::registration(SERVICE, id, lease_id)
    }
}
