//! Usage and quotas.

use quorate_proto::{cluster as pb, convert::InvalidField};

use super::ClusterResponse;

/// The stored instances and keys of some names.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Usage {
    /// The number of instances, including lapsed ones and copies.
    pub instances: u64,
    /// The number of keys, including those of locks.
    pub keys: u64,
    /// The bytes of both. Earlier versions of keys do not count.
    pub bytes: u64,
}

/// The limits of a quota. Start with the default, which has none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct QuotaLimits {
    /// The maximum number of instances.
    pub instances: Option<u64>,
    /// The maximum number of keys.
    pub keys: Option<u64>,
    /// The maximum bytes of both.
    pub bytes: Option<u64>,
}

/// Limits for all services and keys that match a pattern, together.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Quota {
    /// The pattern, such as `team-a/*`.
    pub pattern: String,
    /// The limits.
    pub limits: QuotaLimits,
    /// The usage, which may be above the limits.
    pub usage: Usage,
    /// The quota counts keys that the client may not read. The usage and the limits of keys and bytes are unknown.
    pub keys_hidden: bool,
}

/// The result of setting a quota.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct QuotaSet {
    /// False if the quota had these limits already.
    pub changed: bool,
    /// The quota.
    pub quota: Quota,
}

/// The result of clearing a quota.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct QuotaCleared {
    /// False if the pattern had no quota.
    pub changed: bool,
}

/// The usage of a namespace, a service or a prefix of keys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct NamedUsage {
    /// The name as a pattern, such as `default/shop/*`.
    pub name: String,
    /// Its usage.
    pub usage: Usage,
}

/// The usage of a limit of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LimitUsage {
    /// The counted objects, such as `instances` or `key_bytes`.
    pub name: String,
    /// The usage of all callers.
    pub used: u64,
    /// The limit. If it is counted by token, several tokens have a reserve above it.
    pub limit: u64,
}

/// The part of a limit that one token uses.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TokenUsage {
    /// The id of the token; empty for the objects that count towards no token.
    pub token_id: String,
    /// The counted objects, such as `leases`.
    pub name: String,
    /// The objects of this token.
    pub used: u64,
    /// The number that the token can reach beside the objects of all other tokens.
    pub limit: u64,
}

/// The usage of the cluster, as far as the caller may read it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct UsageReport {
    /// The limits of the cluster. Empty without `cluster-read`.
    pub limits: Vec<LimitUsage>,
    /// The sum of all readable services and keys that match the pattern.
    pub total: Usage,
    /// The largest namespaces first.
    pub namespaces: Vec<NamedUsage>,
    /// The largest services first.
    pub services: Vec<NamedUsage>,
    /// The largest prefixes of keys first.
    pub prefixes: Vec<NamedUsage>,
    /// The fullest quotas first.
    pub quotas: Vec<Quota>,
    /// The highest counts of tokens. Without `cluster-read`, only those of the caller.
    pub tokens: Vec<TokenUsage>,
    /// Whether a list is incomplete.
    pub truncated: bool,
}

impl TryFrom<pb::GetUsageResponse> for ClusterResponse<UsageReport> {
    type Error = InvalidField;

    fn try_from(message: pb::GetUsageResponse) -> Result<Self, InvalidField> {
        let limits = message.limits.into_iter().map(|it| LimitUsage {
            name: it.name,
            used: it.used,
            limit: it.limit,
        });
        let tokens = message.tokens.into_iter().map(|it| TokenUsage {
            token_id: it.token_id,
            name: it.name,
            used: it.used,
            limit: it.limit,
        });
        let report = UsageReport {
            limits: limits.collect(),
            total: usage(message.total),
            namespaces: message.namespaces.into_iter().map(named).collect(),
            services: message.services.into_iter().map(named).collect(),
            prefixes: message.prefixes.into_iter().map(named).collect(),
            quotas: message.quotas.into_iter().map(quota).collect(),
            tokens: tokens.collect(),
            truncated: message.truncated,
        };
        Self::new(message.header, report)
    }
}

impl TryFrom<pb::ListQuotasResponse> for ClusterResponse<Vec<Quota>> {
    type Error = InvalidField;

    fn try_from(message: pb::ListQuotasResponse) -> Result<Self, InvalidField> {
        Self::new(message.header, message.quotas.into_iter().map(quota).collect())
    }
}

impl TryFrom<pb::SetQuotaResponse> for ClusterResponse<QuotaSet> {
    type Error = InvalidField;

    fn try_from(message: pb::SetQuotaResponse) -> Result<Self, InvalidField> {
        let set = message
            .quota
            .ok_or_else(|| InvalidField::missing("quota", "the quota"))?;
        let changed = message.changed;
        let quota = quota(set);
        Self::new(message.header, QuotaSet { changed, quota })
    }
}

impl TryFrom<pb::ClearQuotaResponse> for ClusterResponse<QuotaCleared> {
    type Error = InvalidField;

    fn try_from(message: pb::ClearQuotaResponse) -> Result<Self, InvalidField> {
        let changed = message.changed;
        Self::new(message.header, QuotaCleared { changed })
    }
}

fn quota(message: pb::Quota) -> Quota {
    Quota {
        pattern: message.pattern,
        limits: QuotaLimits {
            instances: message.max_instances,
            keys: message.max_keys,
            bytes: message.max_bytes,
        },
        usage: usage(message.usage),
        keys_hidden: message.keys_hidden,
    }
}

fn named(message: pb::NamedUsage) -> NamedUsage {
    NamedUsage {
        name: message.name,
        usage: usage(message.usage),
    }
}

fn usage(message: Option<pb::Usage>) -> Usage {
    let pb::Usage { instances, keys, bytes } = message.unwrap_or_default();
    Usage { instances, keys, bytes }
}
