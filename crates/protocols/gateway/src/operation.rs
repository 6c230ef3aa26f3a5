//! The properties of routes that the gateway needs.

use quorate_model::{ClusterAction, Permission, ServiceAction, keys::KeyAction};

/// What the gateway knows about a route before it reads a request.
///
/// Each protocol has a table with an operation for each of its routes. The operation decides which limits apply, which
/// callers are refused at once, and under which name the request appears in metrics, traces and the audit. It contains
/// no text of the client, and its fields have no defaults: no route is exempt from a limit by omission.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Operation {
    /// The protocol of the route.
    pub protocol: Protocol,
    /// The name in metrics, traces and the audit, such as `Registry.Resolve`.
    pub name: &'static str,
    /// The limits that apply.
    pub class: Class,
    /// What every caller needs, whichever objects the request names.
    pub requirement: Requirement,
    /// Whether pages of other sites may cause the request.
    pub effect: Effect,
    /// Whether it is served on connections above the limit. Operators need it most while the member is full.
    pub is_for_operators: bool,
}

/// The protocol of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Protocol {
    /// The Consul API.
    Consul,
    /// DNS.
    Dns,
    /// The Eureka API.
    Eureka,
    /// The gRPC API.
    Grpc,
    /// The HTTP API.
    Http,
    /// xDS, for Envoy and gRPC.
    Xds,
}

/// The limits that apply to a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Class {
    /// One request with one response. It waits for memory and for the turn of its caller.
    Unary,
    /// Opens a stream. It counts as a request until the response begins. After that, the limit of its kind applies.
    Stream,
    /// Renews leases. It never waits for other requests: leases would lapse, and their holders would cause more work.
    Renewal,
    /// Reports on the member itself. It is served under any load: a monitoring system would otherwise consider the
    /// member dead just when it is busy.
    Exempt,
}

/// The least that a caller needs for an operation while access is enforced. The registry checks the rest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Requirement {
    /// Nothing.
    Nothing,
    /// A valid token.
    Token,
    /// A rule that allows this action on some service.
    Service(ServiceAction),
    /// A rule that allows this action on the cluster.
    Cluster(ClusterAction),
    /// A rule that allows this action on some key.
    Keys(KeyAction),
    /// A rule for mirrors.
    Mirror,
}

/// Whether a request has an effect beside its response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// It only reads.
    Reads,
    /// It changes something, or calls an instance.
    Changes,
}

// === impl Operation ===

impl Operation {
    /// The permission without which a caller has no use for a long request, unless the operation is about keys or copies.
    pub(crate) fn permission_for_long_body(self) -> Permission {
        match self.requirement {
            Requirement::Service(action) => Permission::AnyService(action),
            Requirement::Cluster(action) => Permission::Cluster(action),
            // Every token may renew leases.
            Requirement::Token if self.class == Class::Renewal => Permission::Token,
            // Only conditions on services make the other requests long.
            Requirement::Nothing | Requirement::Token | Requirement::Keys(_) | Requirement::Mirror => {
                Permission::AnyService(ServiceAction::Read)
            }
        }
    }
}

// === impl Protocol ===

impl Protocol {
    /// The label in metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Consul => "consul",
            Self::Dns => "dns",
            Self::Eureka => "eureka",
            Self::Grpc => "grpc",
            Self::Http => "http",
            Self::Xds => "xds",
        }
    }
}

// === impl Class ===

impl Class {
    /// Whether the request must not wait for other requests of its caller.
    pub(crate) const fn is_urgent(self) -> bool {
        matches!(self, Self::Renewal | Self::Exempt)
    }
}

// === impl Requirement ===

impl Requirement {
    /// The permission that meets it; none if callers need no token.
    pub(crate) const fn permission(self) -> Option<Permission> {
        match self {
            Self::Nothing => None,
            Self::Token | Self::Keys(_) | Self::Mirror => Some(Permission::Token),
            Self::Service(action) => Some(Permission::AnyService(action)),
            Self::Cluster(action) => Some(Permission::Cluster(action)),
        }
    }
}
