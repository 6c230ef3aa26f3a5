//! The routes of the API: each belongs to a method of the contract.

use http::Method;

/// A route.
#[derive(Debug, Clone, Copy)]
pub(super) struct Route {
    pub(super) verb: Verb,
    /// The path. The names in braces are fields of the request.
    pub(super) path: &'static str,
    /// The method of the contract, without `quorate.`.
    pub(super) rpc: &'static str,
    /// A field that the route sets, with its value.
    pub(super) fixed: Option<(&'static str, &'static str)>,
    /// A field that the request must have, because a missing one would widen access or destroy data.
    pub(super) required: Option<&'static str>,
    /// The field of the request with all fields that the request itself does not have.
    pub(super) nested: Option<&'static str>,
    /// Whether the parameter `raw` makes the value of a key the body.
    pub(super) may_be_raw: bool,
    pub(super) kind: Kind,
}

/// The HTTP method of a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verb {
    Get,
    Put,
    Post,
    Patch,
    Delete,
}

/// The kind of the response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// A JSON object.
    Object,
    /// Server-sent events.
    Events,
    /// A file.
    File,
}

/// The beginnings of the paths that also exist below a namespace, without `/v1`.
const IN_NAMESPACES: [&str; 6] = ["/services", "/keys", "/history", "/rollback", "/transaction", "/locks"];

const REGISTRY: [Route; 19] = [
    get("/v1/namespaces", "registry.v1.Registry/ListNamespaces"),
    get("/v1/instances", "registry.v1.Registry/FindInstances"),
    get("/v1/services", "registry.v1.Registry/ListServices"),
    get("/v1/services/{service}", "registry.v1.Registry/ListInstances"),
    get("/v1/services/{service}/instances", "registry.v1.Registry/Resolve"),
    get("/v1/services/{service}/explain", "registry.v1.Registry/ExplainResolve"),
    get("/v1/services/{service}/pick", "registry.v1.Registry/Pick").nested("among"),
    put("/v1/services/{service}/instances/{id}", "registry.v1.Registry/Register"),
    patch("/v1/services/{service}/instances/{id}", "registry.v1.Registry/Update"),
    delete(
        "/v1/services/{service}/instances/{id}",
        "registry.v1.Registry/Deregister",
    ),
    get(
        "/v1/services/{service}/instances/{id}",
        "registry.v1.Registry/GetInstance",
    ),
    availability("/v1/services/{service}/instances/{id}/drain", "draining"),
    availability("/v1/services/{service}/instances/{id}/enable", "enabled"),
    availability("/v1/services/{service}/instances/{id}/disable", "disabled"),
    put(
        "/v1/services/{service}/instances/{id}/checks/{check}",
        "registry.v1.Registry/ReportCheck",
    ),
    get(
        "/v1/services/{service}/settings",
        "cluster.v1.Operator/GetServiceSettings",
    ),
    patch(
        "/v1/services/{service}/settings",
        "cluster.v1.Operator/SetServiceSettings",
    ),
    post("/v1/batch", "registry.v1.Registry/WriteBatch"),
    get("/v1/watch", "registry.v1.Watches/Watch").kind(Kind::Events),
];

const LEASES: [Route; 7] = [
    get("/v1/leases", "registry.v1.Leases/ListLeases"),
    post("/v1/leases", "registry.v1.Leases/GrantLease"),
    post("/v1/unguarded-leases", "registry.v1.Leases/GrantUnguardedLease"),
    post("/v1/leases/renew", "registry.v1.Leases/Renew"),
    post("/v1/leases/denial", "registry.v1.Leases/ReportDenial"),
    get("/v1/leases/{leaseId}", "registry.v1.Leases/GetLease"),
    delete("/v1/leases/{leaseId}", "registry.v1.Leases/RevokeLease"),
];

const KEYS: [Route; 19] = [
    get("/v1/keys", "registry.v1.Keys/ListKeys"),
    delete("/v1/keys", "registry.v1.Keys/DeletePrefix").required("prefix"),
    get("/v1/keys/{key}", "registry.v1.Keys/GetKey").raw(),
    put("/v1/keys/{key}", "registry.v1.Keys/PutKey").raw().required("value"),
    delete("/v1/keys/{key}", "registry.v1.Keys/DeleteKey"),
    post("/v1/transaction", "registry.v1.Keys/Transact"),
    post("/v1/import/preview", "registry.v1.Keys/PreviewImport"),
    get("/v1/history/{key}", "registry.v1.Keys/ListVersions"),
    delete("/v1/history", "registry.v1.Keys/Purge"),
    post("/v1/rollback", "registry.v1.Keys/Rollback"),
    get("/v1/rollback/preview", "registry.v1.Keys/PreviewRollback"),
    get("/v1/key-store", "registry.v1.Keys/GetKeyStore"),
    patch("/v1/key-store", "registry.v1.Keys/SetKeyStoreSize"),
    get("/v1/watch/keys", "registry.v1.Keys/WatchKeys").kind(Kind::Events),
    post("/v1/strict-leases", "registry.v1.Locks/GrantStrictLease"),
    held("/v1/locks", "registry.v1.Keys/ListKeys"),
    held("/v1/locks/{key}", "registry.v1.Keys/GetKey").raw(),
    put("/v1/locks/{key}", "registry.v1.Locks/AcquireLock").raw(),
    delete("/v1/locks/{key}", "registry.v1.Locks/ReleaseLock"),
];

const OPERATOR: [Route; 8] = [
    post(
        "/v1/hosts/{address}/availability",
        "cluster.v1.Operator/SetHostAvailability",
    ),
    get(
        "/v1/services/{service}/propagation",
        "cluster.v1.Operator/AwaitPropagation",
    ),
    get("/v1/overrides", "cluster.v1.Operator/ListOverrides"),
    put("/v1/overrides", "cluster.v1.Operator/SetOverride").nested("target"),
    delete("/v1/overrides", "cluster.v1.Operator/ClearOverride").nested("target"),
    get("/v1/guards", "cluster.v1.Operator/ListGuards"),
    put("/v1/guards", "cluster.v1.Operator/RaiseGuard").nested("scope"),
    delete("/v1/guards", "cluster.v1.Operator/DropGuard").nested("scope"),
];

const GOVERNANCE: [Route; 6] = [
    get("/v1/callers", "cluster.v1.Governance/ListCallers"),
    get("/v1/services/{service}/events", "cluster.v1.Governance/ListEvents"),
    get("/v1/events", "cluster.v1.Governance/ListEvents"),
    get("/v1/services/{service}/at", "cluster.v1.Governance/ResolveAt"),
    get("/v1/services/{service}/chart", "cluster.v1.Governance/GetServiceChart"),
    get("/v1/service-metrics", "cluster.v1.Governance/ListServiceMetrics"),
];

const CLUSTER: [Route; 22] = [
    get("/v1/status", "cluster.v1.Cluster/Status"),
    get("/v1/members", "cluster.v1.Cluster/ListMembers"),
    post("/v1/members", "cluster.v1.Cluster/AddMember"),
    patch("/v1/members/{memberId}", "cluster.v1.Cluster/UpdateMember"),
    delete("/v1/members/{memberId}", "cluster.v1.Cluster/RemoveMember"),
    post("/v1/members/{memberId}/promote", "cluster.v1.Cluster/PromoteMember"),
    post("/v1/members/{memberId}/demote", "cluster.v1.Cluster/DemoteMember"),
    post("/v1/members/{memberId}/make-spare", "cluster.v1.Cluster/MakeSpare"),
    post("/v1/members/{oldId}/replace", "cluster.v1.Cluster/ReplaceMember"),
    post("/v1/transfer-leader", "cluster.v1.Cluster/TransferLeader"),
    get("/v1/self-test", "cluster.v1.Cluster/SelfTest"),
    get("/v1/upgrade", "cluster.v1.Cluster/GetUpgrade"),
    post("/v1/upgrade/finish", "cluster.v1.Cluster/FinishUpgrade"),
    get("/v1/snapshot", "cluster.v1.Cluster/SaveSnapshot").kind(Kind::File),
    post("/v1/snapshot/stored", "cluster.v1.Cluster/RecordBackup"),
    get("/v1/xds/clients", "cluster.v1.Xds/ListXdsClients"),
    get("/v1/origins", "cluster.v1.Mirrors/ListOrigins"),
    get("/v1/origins/{origin}/copies", "cluster.v1.Mirrors/ListCopies"),
    post("/v1/origins/{origin}/copies", "cluster.v1.Mirrors/WriteCopies"),
    post("/v1/origins/{origin}/renew", "cluster.v1.Mirrors/RenewCopies"),
    post("/v1/origins/{origin}/claim", "cluster.v1.Mirrors/ClaimOrigin"),
    post("/v1/origins/{origin}/await", "cluster.v1.Mirrors/AwaitCopies"),
];

const ACCESS: [Route; 18] = [
    get("/v1/access", "cluster.v1.Access/CheckAccess"),
    put("/v1/access", "cluster.v1.Access/SetEnforcement").required("enforced"),
    get("/v1/access/callers", "cluster.v1.Access/ListRefusedCallers"),
    get("/v1/roles", "cluster.v1.Access/ListRoles"),
    put("/v1/roles/{name}", "cluster.v1.Access/SetRole")
        .nested("role")
        .required("rules"),
    delete("/v1/roles/{name}", "cluster.v1.Access/DeleteRole"),
    get("/v1/tokens", "cluster.v1.Access/ListTokens"),
    post("/v1/tokens", "cluster.v1.Access/CreateToken"),
    post("/v1/tokens/import", "cluster.v1.Access/ImportToken"),
    delete("/v1/tokens/{id}", "cluster.v1.Access/RevokeToken"),
    delete("/v1/tokens/{id}/sessions", "cluster.v1.Access/EndSessions"),
    get("/v1/providers", "cluster.v1.Logins/ListProviders"),
    get("/v1/issuers", "cluster.v1.Logins/ListIssuers"),
    put("/v1/issuers/{name}", "cluster.v1.Logins/SetIssuer").nested("issuer"),
    delete("/v1/issuers/{name}", "cluster.v1.Logins/DeleteIssuer"),
    put("/v1/issuers/{name}/blocks", "cluster.v1.Logins/SetBlocked").required("blocked"),
    get("/v1/sources", "cluster.v1.Sources/ListSources"),
    put("/v1/sources", "cluster.v1.Sources/SetSource"),
];

const QUERIES: [Route; 2] = [
    get("/v1/queries", "cluster.v1.Queries/ListQueries"),
    put("/v1/queries", "cluster.v1.Queries/PutQuery"),
];

const QUOTAS: [Route; 4] = [
    get("/v1/usage", "cluster.v1.Quotas/GetUsage"),
    get("/v1/quotas", "cluster.v1.Quotas/ListQuotas"),
    put("/v1/quotas", "cluster.v1.Quotas/SetQuota"),
    delete("/v1/quotas", "cluster.v1.Quotas/ClearQuota"),
];

/// All routes.
pub(super) fn routes() -> impl Iterator<Item = Route> {
    let tables: [&[Route]; 9] = [
        &REGISTRY,
        &LEASES,
        &KEYS,
        &OPERATOR,
        &GOVERNANCE,
        &CLUSTER,
        &ACCESS,
        &QUERIES,
        &QUOTAS,
    ];
    tables.into_iter().flatten().copied()
}

const fn route(verb: Verb, path: &'static str, rpc: &'static str) -> Route {
    Route {
        verb,
        path,
        rpc,
        fixed: None,
        required: None,
        nested: None,
        may_be_raw: false,
        kind: Kind::Object,
    }
}

const fn get(path: &'static str, rpc: &'static str) -> Route {
    route(Verb::Get, path, rpc)
}

const fn put(path: &'static str, rpc: &'static str) -> Route {
    route(Verb::Put, path, rpc)
}

const fn post(path: &'static str, rpc: &'static str) -> Route {
    route(Verb::Post, path, rpc)
}

const fn patch(path: &'static str, rpc: &'static str) -> Route {
    route(Verb::Patch, path, rpc)
}

const fn delete(path: &'static str, rpc: &'static str) -> Route {
    route(Verb::Delete, path, rpc)
}

const fn availability(path: &'static str, value: &'static str) -> Route {
    Route {
        fixed: Some(("availability", value)),
        ..post(path, "registry.v1.Registry/SetAvailability")
    }
}

const fn held(path: &'static str, rpc: &'static str) -> Route {
    Route {
        fixed: Some(("held", "true")),
        ..get(path, rpc)
    }
}

// === impl Route ===

impl Route {
    const fn nested(self, field: &'static str) -> Self {
        Self {
            nested: Some(field),
            ..self
        }
    }

    const fn required(self, field: &'static str) -> Self {
        Self {
            required: Some(field),
            ..self
        }
    }

    const fn raw(self) -> Self {
        Self {
            may_be_raw: true,
            ..self
        }
    }

    /// Whether the route belongs to the service for keys or to that for locks.
    pub(super) fn is_about_keys(&self) -> bool {
        self.rpc.starts_with("registry.v1.Keys/") || self.rpc.starts_with("registry.v1.Locks/")
    }

    const fn kind(self, kind: Kind) -> Self {
        Self { kind, ..self }
    }

    /// The full name of the method of the contract.
    pub(super) fn method(&self) -> String {
        format!("quorate.{}", self.rpc)
    }

    /// The path, and the same path for any namespace if it belongs to a service or to keys.
    pub(super) fn paths(&self) -> impl Iterator<Item = String> + use<> {
        let rest = self.path.strip_prefix("/v1");
        let rest = rest.filter(|rest| IN_NAMESPACES.iter().any(|start| rest.starts_with(start)));
        let with_namespace = rest.map(|rest| format!("/v1/namespaces/{{namespace}}{rest}"));
        std::iter::once(self.path.to_owned()).chain(with_namespace)
    }
}

// === impl Verb ===

impl Verb {
    pub(super) const fn method(self) -> Method {
        match self {
            Self::Get => Method::GET,
            Self::Put => Method::PUT,
            Self::Post => Method::POST,
            Self::Patch => Method::PATCH,
            Self::Delete => Method::DELETE,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::contract;

    /// Methods without a route of their own, with the route that does the same.
    const COVERED: [(&str, &str); 1] = [("registry.v1.Leases/KeepAlive", "/v1/leases/renew")];

    #[test]
    fn every_method_of_the_public_contract_has_a_route() {
        let methods = contract::public_methods().map(|path| path.trim_start_matches("/quorate.").to_owned());
        let routed: BTreeSet<String> = routes().map(|route| route.rpc.to_owned()).collect();
        for (covered, path) in COVERED {
            assert!(!routed.contains(covered) && routes().any(|route| route.path == path));
        }
        let missing =
            methods.filter(|method| !routed.contains(method) && COVERED.iter().all(|(name, _)| name != method));
        assert_eq!(
            missing.collect::<Vec<_>>(),
            Vec::<String>::new(),
            "add a row to the table"
        );
    }

    #[test]
    fn routes_refer_to_fields_of_their_methods() {
        for route in routes().filter(|route| route.kind == Kind::Object) {
            let method = contract::method(&route.method()).expect(route.rpc);
            let request = method.input();
            let nested = route
                .nested
                .map(|name| request.get_field_by_json_name(name).expect(route.rpc).kind());
            let nested = nested.as_ref().and_then(|kind| kind.as_message());
            let parameters = route
                .path
                .split('/')
                .filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'));
            for name in parameters.chain(route.fixed.map(|(name, _)| name)) {
                let is_known =
                    |message: &prost_reflect::MessageDescriptor| message.get_field_by_json_name(name).is_some();
                assert!(
                    is_known(&request) || nested.is_some_and(is_known),
                    "{} {name}",
                    route.rpc
                );
            }
        }
    }
}
