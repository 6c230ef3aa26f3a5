//! The methods of the client listener, each with its properties for the gateway.

use quorate_gateway::{
    Class,
    Effect::{Changes, Reads},
    Operation, Protocol, Requirement,
};
use quorate_model::{ClusterAction, ServiceAction, keys::KeyAction};

/// A method.
#[derive(Debug, Clone, Copy)]
pub struct Method {
    /// Its path, such as `/quorate.registry.v1.Registry/Resolve`.
    pub path: &'static str,
    /// Its properties for the gateway.
    pub operation: Operation,
    /// Whether it responds with a stream.
    pub(super) is_stream: bool,
}

const NOTHING: Requirement = Requirement::Nothing;
const TOKEN: Requirement = Requirement::Token;
const READ: Requirement = Requirement::Service(ServiceAction::Read);
const REGISTER: Requirement = Requirement::Service(ServiceAction::Register);
const REGISTER_OR_OPERATE: Requirement = Requirement::Service(ServiceAction::SetAvailability);
const OPERATE: Requirement = Requirement::Service(ServiceAction::Operate);
const KEY_READ: Requirement = Requirement::Keys(KeyAction::Read);
const KEY_WRITE: Requirement = Requirement::Keys(KeyAction::Write);
const MIRROR: Requirement = Requirement::Mirror;
const CLUSTER_READ: Requirement = Requirement::Cluster(ClusterAction::Read);
const CLUSTER_MANAGE: Requirement = Requirement::Cluster(ClusterAction::Manage);
const ACCESS_MANAGE: Requirement = Requirement::Cluster(ClusterAction::ManageAccess);

/// The methods of a package: service and name, `one` response or a `stream`, class, requirement and effect.
macro_rules! methods {
    ($package:literal, for_operators: $is_for_operators:literal;
     $($service:ident.$name:ident $responses:ident $class:ident $requirement:ident $effect:ident;)*) => {
        &[$(Method {
            path: concat!("/", $package, ".", stringify!($service), "/", stringify!($name)),
            operation: Operation {
                protocol: Protocol::Grpc,
                name: concat!(stringify!($service), ".", stringify!($name)),
                class: Class::$class,
                requirement: $requirement,
                effect: $effect,
                is_for_operators: $is_for_operators,
            },
            is_stream: methods!($responses),
        },)*]
    };
    (one) => { false };
    (stream) => { true };
}

const REGISTRY: &[Method] = methods! {
    "quorate.registry.v1", for_operators: false;
    Registry.Resolve         one    Unary   READ                Reads;
    Registry.Register        one    Unary   REGISTER            Changes;
    Registry.Update          one    Unary   REGISTER            Changes;
    Registry.Deregister      one    Unary   REGISTER            Changes;
    Registry.SetAvailability one    Unary   REGISTER_OR_OPERATE Changes;
    Registry.ReportCheck     one    Unary   REGISTER            Changes;
    Registry.WriteBatch      one    Unary   REGISTER_OR_OPERATE Changes;
    Registry.GetInstance     one    Unary   READ                Reads;
    Registry.ExplainResolve  one    Unary   READ                Reads;
    Registry.Pick            one    Unary   READ                Reads;
    Registry.ListServices    one    Unary   TOKEN               Reads;
    Registry.ListInstances   one    Unary   READ                Reads;
    Registry.ListNamespaces  one    Unary   TOKEN               Reads;
    Registry.FindInstances   one    Unary   TOKEN               Reads;
    Leases.Renew             one    Renewal TOKEN               Changes;
    Leases.KeepAlive         stream Renewal TOKEN               Changes;
    Leases.GrantLease        one    Unary   REGISTER            Changes;
    Leases.GrantUnguardedLease one  Unary   REGISTER            Changes;
    Leases.RevokeLease       one    Unary   REGISTER            Changes;
    Leases.ReportDenial      one    Unary   NOTHING             Changes;
    Leases.GetLease          one    Unary   TOKEN               Reads;
    Leases.ListLeases        one    Unary   CLUSTER_READ        Reads;
    Watches.Watch            stream Stream  TOKEN               Reads;
};

const KEYS: &[Method] = methods! {
    "quorate.registry.v1", for_operators: false;
    Keys.GetKey            one    Unary  KEY_READ       Reads;
    Keys.PutKey            one    Unary  KEY_WRITE      Changes;
    Keys.Transact          one    Unary  KEY_WRITE      Changes;
    Keys.ListKeys          one    Unary  KEY_READ       Reads;
    Keys.DeleteKey         one    Unary  KEY_WRITE      Changes;
    Keys.DeletePrefix      one    Unary  KEY_WRITE      Changes;
    Keys.ListVersions      one    Unary  KEY_READ       Reads;
    Keys.Rollback          one    Unary  KEY_WRITE      Changes;
    Keys.PreviewRollback   one    Unary  KEY_READ       Reads;
    Keys.PreviewImport     one    Unary  KEY_WRITE      Reads;
    Keys.Purge             one    Unary  KEY_WRITE      Changes;
    Keys.GetKeyStore       one    Unary  KEY_READ       Reads;
    Keys.SetKeyStoreSize   one    Unary  CLUSTER_MANAGE Changes;
    Keys.WatchKeys         stream Stream KEY_READ       Reads;
    Locks.GrantStrictLease one    Unary  KEY_WRITE      Changes;
    Locks.AcquireLock      one    Unary  KEY_WRITE      Changes;
    Locks.ReleaseLock      one    Unary  KEY_WRITE      Changes;
};

const CLUSTER: &[Method] = methods! {
    "quorate.cluster.v1", for_operators: true;
    Cluster.Status              one    Unary  NOTHING        Reads;
    Cluster.ListMembers         one    Unary  NOTHING        Reads;
    Cluster.AddMember           one    Unary  CLUSTER_MANAGE Changes;
    Cluster.UpdateMember        one    Unary  CLUSTER_MANAGE Changes;
    Cluster.RemoveMember        one    Unary  CLUSTER_MANAGE Changes;
    Cluster.PromoteMember       one    Unary  CLUSTER_MANAGE Changes;
    Cluster.DemoteMember        one    Unary  CLUSTER_MANAGE Changes;
    Cluster.MakeSpare           one    Unary  CLUSTER_MANAGE Changes;
    Cluster.ReplaceMember       one    Unary  CLUSTER_MANAGE Changes;
    Cluster.TransferLeader      one    Unary  CLUSTER_MANAGE Changes;
    Cluster.SelfTest            one    Unary  CLUSTER_READ   Reads;
    Cluster.GetUpgrade          one    Unary  CLUSTER_READ   Reads;
    Cluster.FinishUpgrade       one    Unary  CLUSTER_MANAGE Changes;
    Cluster.SaveSnapshot        stream Stream CLUSTER_READ   Reads;
    Cluster.RecordBackup        one    Unary  CLUSTER_READ   Changes;
    Operator.ListOverrides      one    Unary  TOKEN          Reads;
    Operator.SetOverride        one    Unary  OPERATE        Changes;
    Operator.ClearOverride      one    Unary  OPERATE        Changes;
    Operator.SetHostAvailability one   Unary  REGISTER_OR_OPERATE Changes;
    Operator.AwaitPropagation   one    Unary  OPERATE        Reads;
    Operator.GetServiceSettings one    Unary  READ           Reads;
    Operator.SetServiceSettings one    Unary  OPERATE        Changes;
    Operator.ListGuards         one    Unary  TOKEN          Reads;
    Operator.RaiseGuard         one    Unary  OPERATE        Changes;
    Operator.DropGuard          one    Unary  OPERATE        Changes;
    Access.CheckAccess          one    Unary  NOTHING        Reads;
    Access.ListRefusedCallers   one    Unary  ACCESS_MANAGE  Reads;
    Access.SetEnforcement       one    Unary  ACCESS_MANAGE  Changes;
    Access.ListRoles            one    Unary  ACCESS_MANAGE  Reads;
    Access.SetRole              one    Unary  ACCESS_MANAGE  Changes;
    Access.DeleteRole           one    Unary  ACCESS_MANAGE  Changes;
    Access.ListTokens           one    Unary  ACCESS_MANAGE  Reads;
    Access.CreateToken          one    Unary  ACCESS_MANAGE  Changes;
    Access.ImportToken          one    Unary  ACCESS_MANAGE  Changes;
    Access.EndSessions          one    Unary  ACCESS_MANAGE  Changes;
    Access.RevokeToken          one    Unary  ACCESS_MANAGE  Changes;
    Logins.ListProviders        one    Unary  NOTHING        Reads;
    Logins.ListIssuers          one    Unary  ACCESS_MANAGE  Reads;
    Logins.SetIssuer            one    Unary  ACCESS_MANAGE  Changes;
    Logins.DeleteIssuer         one    Unary  ACCESS_MANAGE  Changes;
    Logins.SetBlocked           one    Unary  ACCESS_MANAGE  Changes;
    Sources.ListSources         one    Unary  TOKEN          Reads;
    Sources.SetSource           one    Unary  TOKEN          Changes;
    Xds.ListXdsClients          one    Unary  CLUSTER_READ   Reads;
    Queries.ListQueries         one    Unary  TOKEN          Reads;
    Queries.PutQuery            one    Unary  REGISTER_OR_OPERATE Changes;
    Quotas.GetUsage             one    Unary  TOKEN          Reads;
    Quotas.ListQuotas           one    Unary  TOKEN          Reads;
    Quotas.SetQuota             one    Unary  CLUSTER_MANAGE Changes;
    Quotas.ClearQuota           one    Unary  CLUSTER_MANAGE Changes;
};

const GOVERNANCE: &[Method] = methods! {
    "quorate.cluster.v1", for_operators: true;
    Governance.ListCallers        one Unary OPERATE Reads;
    Governance.ListEvents         one Unary TOKEN   Reads;
    Governance.ResolveAt          one Unary READ    Reads;
    Governance.GetServiceChart    one Unary READ    Reads;
    Governance.ListServiceMetrics one Unary TOKEN   Reads;
};

const MIRRORS: &[Method] = methods! {
    "quorate.cluster.v1", for_operators: false;
    Mirrors.WriteCopies one Unary MIRROR       Changes;
    Mirrors.ListCopies  one Unary MIRROR       Reads;
    Mirrors.RenewCopies one Unary MIRROR       Changes;
    Mirrors.ClaimOrigin one Unary MIRROR       Changes;
    Mirrors.AwaitCopies one Unary MIRROR       Reads;
    Mirrors.ListOrigins one Unary CLUSTER_READ Reads;
};

const HEALTH: &[Method] = methods! {
    "grpc.health.v1", for_operators: true;
    Health.Check one    Exempt NOTHING Reads;
    Health.Watch stream Exempt NOTHING Reads;
};

const REFLECTION: &[Method] = methods! {
    "grpc.reflection.v1", for_operators: true;
    ServerReflection.ServerReflectionInfo stream Exempt NOTHING Reads;
};

const OLD_REFLECTION: &[Method] = methods! {
    "grpc.reflection.v1alpha", for_operators: true;
    ServerReflection.ServerReflectionInfo stream Exempt NOTHING Reads;
};

/// Stands for all methods that do not exist.
pub(super) const UNKNOWN: Operation = Operation {
    protocol: Protocol::Grpc,
    name: "other",
    class: Class::Unary,
    requirement: NOTHING,
    effect: Reads,
    is_for_operators: true,
};

// === impl Method ===

impl Method {
    /// The places among the blocking requests for a stream without a limit of its own. Reflection buffers several
    /// descriptions of some 100 KiB each.
    pub(super) fn stream_places(&self) -> usize {
        if self.path.starts_with("/grpc.reflection.") {
            250
        } else {
            1
        }
    }
}

/// All methods, the most frequent ones first.
pub fn methods() -> impl Iterator<Item = &'static Method> {
    [
        REGISTRY,
        KEYS,
        CLUSTER,
        GOVERNANCE,
        MIRRORS,
        HEALTH,
        REFLECTION,
        OLD_REFLECTION,
    ]
    .into_iter()
    .flatten()
}

/// The method with this path.
pub(crate) fn method(path: &str) -> Option<&'static Method> {
    methods().find(|method| method.path == path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::contract;

    #[test]
    fn table_has_the_methods_of_the_contract() {
        let own = REGISTRY
            .iter()
            .chain(KEYS)
            .chain(CLUSTER)
            .chain(GOVERNANCE)
            .chain(MIRRORS);
        assert_eq!(own.count(), contract::public_methods().count());
        for path in contract::public_methods() {
            let described = contract::method(&path[1..]).unwrap();
            let row = method(&path).unwrap_or_else(|| panic!("add a row for {path}"));
            assert_eq!(row.is_stream, described.is_server_streaming(), "{path}");
        }
    }
}
