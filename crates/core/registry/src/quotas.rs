//! Requests about quotas, and the usage of the cluster as a caller may read it.

mod ranking;

use std::{cmp::Reverse, collections::BTreeMap, iter, time::Duration};

use quorate_model::{
    ClusterAction, Consistency, Permission, Role, ServiceAction, TokenId,
    keys::{
        KeyAction, KeyPattern,
        limits::{HISTORY_LEN_MAX, KEYS_MAX},
    },
    limits::INSTANCES_PER_CLUSTER_MAX,
};
use quorate_state::{
    Command, Counted, NamedUsage, Outcome, PatternIndex, QUOTAS_MAX, Quota, QuotaLimits, QuotaOutcome, State, Usage,
    part_matches,
};

use crate::{CallerRegistry, Error, WithHeader, access::Grants, route::Retry};
use ranking::{Ranking, highest_fraction};

/// A view with the permissions of a caller.
#[derive(Debug)]
pub struct ReadableUsage {
    state: Box<State>,
    services: PatternIndex,
    keys: PatternIndex,
    token: Option<TokenId>,
    reads_cluster: bool,
    manages_cluster: bool,
}

/// The usage of the readable names that match a pattern. All lists begin with the largest entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UsageReport {
    /// The name, usage and value of each limit of the cluster.
    pub limits: Vec<(&'static str, u64, u64)>,
    /// The sum of all services and keys.
    pub total: Usage,
    /// The largest namespaces.
    pub namespaces: Vec<(String, Usage)>,
    /// The largest services.
    pub services: Vec<(String, Usage)>,
    /// The largest prefixes of keys.
    pub prefixes: Vec<(String, Usage)>,
    /// The fullest quotas.
    pub quotas: Vec<ReadableQuota>,
    /// The highest counts of each kind.
    pub tokens: Vec<TokenCount>,
    /// Whether a list is incomplete.
    pub is_truncated: bool,
}

/// A quota, as far as a caller may read it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadableQuota {
    /// The names that it counts.
    pub pattern: KeyPattern,
    /// Its limits and usage.
    pub quota: Quota,
    /// It counts keys beyond the rules of the caller, so `quota` has only the instances and their limit.
    pub keys_hidden: bool,
}

/// The part of a limit that one token uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TokenCount {
    /// The kind of the objects.
    pub counted: Counted,
    /// The token; absent for the objects without one.
    pub token: Option<TokenId>,
    /// The number of its objects.
    pub used: u64,
    /// The number that it can reach beside the objects of all other tokens.
    pub limit: u64,
}

// === impl QuotaRequests ===

/// The requests about quotas and usage.
#[derive(Debug, Clone, Copy)]
pub struct QuotaRequests<'a> {
    pub(crate) registry: &'a CallerRegistry,
}

impl CallerRegistry {
    /// The requests about quotas and usage.
    pub fn quotas(&self) -> QuotaRequests<'_> {
        QuotaRequests { registry: self }
    }
}

impl QuotaRequests<'_> {
    /// Replaces the quota of a pattern. Without limits, removes it.
    pub async fn set_quota(
        self,
        pattern: KeyPattern,
        limits: QuotaLimits,
        time_left: Duration,
    ) -> Result<WithHeader<QuotaOutcome>, Error> {
        let command = Command::SetQuota(pattern, limits);
        let deadline = self.registry.shared.deadline(time_left);
        let expected = |outcome: Outcome| {
            let Outcome::QuotaSet(outcome) = outcome else {
                return None;
            };
            Some(outcome)
        };
        self.registry
            .write(&command, Retry::NotIdempotent, &deadline, expected)
            .await
    }

    /// Returns a view from which the usage can be computed on another thread.
    pub async fn usage(
        self,
        consistency: Consistency,
        time_left: Duration,
    ) -> Result<WithHeader<ReadableUsage>, Error> {
        let query = |state: &State, grants: &Grants| ReadableUsage::new(state, grants, self.registry.caller.token_id());
        self.registry
            .read(Permission::Token, consistency, time_left, query)
            .await
    }
}

// === impl ReadableUsage ===

impl ReadableUsage {
    fn new(state: &State, grants: &Grants, token: Option<TokenId>) -> Self {
        let admin = [Role::admin()];
        let roles = match grants {
            Grants::Everything => admin.as_slice(),
            Grants::Roles(roles) => roles.as_slice(),
        };
        let services = roles.iter().flat_map(|role| role.service_patterns(ServiceAction::Read));
        let keys = roles.iter().flat_map(|role| role.key_patterns(KeyAction::Read));
        Self {
            state: Box::new(state.clone()),
            // Each pattern of services is also a valid pattern of keys.
            services: services
                .filter_map(|it| it.to_string().parse::<KeyPattern>().ok())
                .collect(),
            keys: keys.cloned().collect(),
            token,
            reads_cluster: grants.allows(&Permission::Cluster(ClusterAction::Read).into()),
            manages_cluster: grants.allows(&Permission::Cluster(ClusterAction::Manage).into()),
        }
    }

    /// The quotas that the caller may see, in the order of their patterns.
    pub fn quotas(&self) -> impl Iterator<Item = ReadableQuota> {
        self.state.all_quotas().filter_map(|(pattern, quota)| {
            let keys_hidden = !self.shows(pattern, quota);
            let mut shown = *quota;
            if keys_hidden {
                shown.limits.keys = None;
                shown.limits.bytes = None;
                shown.usage.keys = 0;
                shown.usage.bytes = 0;
            }
            let is_listed = !keys_hidden || (!shown.limits.is_empty() && self.applies(pattern, quota));
            is_listed.then(|| ReadableQuota {
                pattern: pattern.clone(),
                quota: shown,
                keys_hidden,
            })
        })
    }

    /// The quotas that are not shown in full, without their patterns, for a caller with `cluster-read`.
    pub fn hidden_quotas(&self) -> impl Iterator<Item = Quota> {
        let all = self.state.all_quotas();
        let hidden = all.filter(|(pattern, quota)| self.reads_cluster && !self.shows(pattern, quota));
        hidden.map(|(_, quota)| *quota)
    }

    /// The counts of all tokens, or without `cluster-read` those of the caller. Ordered by kind, the highest first.
    pub fn tokens(&self) -> Vec<TokenCount> {
        let totals = self.counted_totals();
        let is_visible = |token: Option<TokenId>| self.reads_cluster || (token.is_some() && token == self.token);
        let counts = self.state.token_usage().filter(|it| is_visible(it.token)).map(|it| {
            let others = totals.get(&it.counted).map_or(0, |total| total - it.count);
            TokenCount {
                counted: it.counted,
                token: it.token,
                used: it.count as u64,
                // The reserve rule, solved for the count of the token.
                limit: it.counted.limit().saturating_sub(others / 2).max(it.counted.floor()) as u64,
            }
        });
        let mut counts: Vec<TokenCount> = counts.collect();
        counts.sort_by_key(|count| (count.counted, Reverse(count.used)));
        counts
    }

    /// Reports the `top` largest entries of each list. Visits each matching service and key twice, so it belongs on a
    /// worker thread.
    pub fn report(&self, pattern: &KeyPattern, top: usize) -> UsageReport {
        let total: Usage = self.rows(pattern).map(|(_, _, usage)| usage).sum();
        let [mut namespaces, mut services, mut prefixes] = [(); 3].map(|()| Ranking::new(total, top));
        let [_, (selected, is_prefix)] = pattern.parts();
        let start = selected.len();
        let wildcard = if is_prefix { "*" } else { "" };
        for (namespace, name, usage) in self.rows(pattern) {
            namespaces.add((namespace, selected, wildcard), usage);
            if usage.keys == 0 {
                services.add((namespace, name, ""), usage);
            } else if let Some(slash) = name[start..].find('/') {
                prefixes.add((namespace, &name[..=start + slash], "*"), usage);
            } else {
                prefixes.add((namespace, name, ""), usage);
            }
        }
        let lists = [namespaces, services, prefixes].map(Ranking::finish);
        let mut quotas: Vec<_> = self.quotas().filter(|it| overlap(&it.pattern, pattern)).collect();
        quotas.sort_by_cached_key(|it| Reverse(highest_fraction(it.quota.usage, it.quota.limits.each())));
        let counts = self.tokens();
        let kinds = counts.chunk_by(|one, other| one.counted == other.counted);
        let tokens: Vec<TokenCount> = kinds.flat_map(|kind| kind.iter().take(top)).copied().collect();
        let is_truncated = lists.iter().any(|list| list.1) || quotas.len() > top || tokens.len() < counts.len();
        let [namespaces, services, prefixes] = lists.map(|(rows, _)| rows);
        UsageReport {
            limits: self.limits(),
            total,
            namespaces,
            services,
            prefixes,
            quotas: quotas.into_iter().take(top).collect(),
            tokens,
            is_truncated,
        }
    }

    /// The readable services and keys that match a pattern, in the order of their namespaces.
    fn rows<'a>(&'a self, pattern: &'a KeyPattern) -> impl Iterator<Item = NamedUsage<'a>> {
        let mut services = readable(&self.services, self.state.service_usage(pattern)).peekable();
        let mut keys = readable(&self.keys, self.state.key_usage(pattern)).peekable();
        iter::from_fn(move || {
            let next_key = keys.peek().copied();
            let service = services.next_if(|service| next_key.is_none_or(|key| service.0 <= key.0));
            service.or_else(|| keys.next())
        })
    }

    fn limits(&self) -> Vec<(&'static str, u64, u64)> {
        if !self.reads_cluster {
            return Vec::new();
        }
        let store = self.state.keys().counts();
        let stored = [
            (
                "instances",
                self.state.instance_count() as u64,
                INSTANCES_PER_CLUSTER_MAX as u64,
            ),
            ("keys", store.keys as u64, KEYS_MAX as u64),
            ("key_bytes", store.bytes, store.bytes_max),
            ("history_bytes", store.history_bytes, HISTORY_LEN_MAX),
            ("quotas", self.state.all_quotas().count() as u64, QUOTAS_MAX as u64),
        ];
        let counted = self.counted_totals().into_iter();
        let counted = counted.map(|(kind, total)| (kind.name(), total as u64, kind.limit() as u64));
        stored.into_iter().chain(counted).collect()
    }

    fn counted_totals(&self) -> BTreeMap<Counted, usize> {
        let mut totals: BTreeMap<Counted, usize> = BTreeMap::new();
        for usage in self.state.token_usage() {
            *totals.entry(usage.counted).or_default() += usage.count;
        }
        totals
    }

    /// Whether the caller may see all of a quota. `cluster-read` shows the names of namespaces, but not of keys.
    fn shows(&self, pattern: &KeyPattern, quota: &Quota) -> bool {
        let [_, (name, _)] = pattern.parts();
        self.manages_cluster
            || (self.reads_cluster && name.is_empty())
            || self.keys.patterns().iter().any(|rule| covers(rule, pattern))
            || (quota.usage.keys == 0 && self.applies(pattern, quota))
    }

    /// Whether a quota concerns the caller. A pattern without instances may name keys, so that a wider rule for services
    /// does not suffice.
    fn applies(&self, pattern: &KeyPattern, quota: &Quota) -> bool {
        let is_known =
            |rule: &KeyPattern| quota.usage.instances > 0 || part_matches(pattern.parts()[1], rule.parts()[1].0);
        self.keys.patterns().iter().any(|rule| overlap(rule, pattern))
            || (self.services.patterns().iter()).any(|rule| overlap(rule, pattern) && is_known(rule))
    }
}

/// Whether a rule matches all names that a pattern matches.
fn covers(rule: &KeyPattern, pattern: &KeyPattern) -> bool {
    let mut parts = rule.parts().into_iter().zip(pattern.parts());
    parts.all(|(wide, narrow)| part_matches(wide, narrow.0) && (wide.1 || !narrow.1))
}

fn readable<'a>(
    rules: &'a PatternIndex,
    rows: impl Iterator<Item = NamedUsage<'a>>,
) -> impl Iterator<Item = NamedUsage<'a>> {
    rows.filter(move |row| rules.matching(row.0, row.1).next().is_some())
}

/// Whether a name can match both patterns.
fn overlap(one: &KeyPattern, other: &KeyPattern) -> bool {
    let mut parts = one.parts().into_iter().zip(other.parts());
    parts.all(|(a, b)| part_matches(a, b.0) || part_matches(b, a.0))
}
