//! The merged rules of one token, and their equivalent in rules that only allow.

use std::collections::BTreeMap;

use quorate_consul_mapping::names;
use quorate_model::{AnyRule, Role, keys::KeyRule};

use super::policy::{Level, NAMED, Scope, UNNAMED};

/// What a level allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Right {
    Nothing,
    Read,
    Write,
}

#[derive(Debug, Clone, Copy)]
struct Grant<'a> {
    level: Level,
    /// The name of its policy or identity.
    source: &'a str,
    /// False for the default policy.
    is_explicit: bool,
}

#[derive(Debug, Default)]
pub(super) struct Grants<'a>(BTreeMap<Scope, Grant<'a>>);

// === impl Grant ===

impl Grant<'_> {
    fn right(self) -> Right {
        match self.level {
            Level::Deny => Right::Nothing,
            Level::Read | Level::List => Right::Read,
            Level::Write => Right::Write,
        }
    }
}

// === impl Grants ===

impl<'a> Grants<'a> {
    pub(super) fn add(&mut self, scope: Scope, level: Level, source: &'a str) {
        let grant = Grant {
            level,
            source,
            is_explicit: true,
        };
        let current = self.0.entry(scope).or_insert(grant);
        // The source breaks ties, so that the order of the policies has no effect on the roles.
        if (level, source) > (current.level, current.source) {
            *current = grant;
        }
    }

    /// Applies the default policy, after all other rules. It never allows the management of ACLs.
    pub(super) fn add_default(&mut self, allows: bool) {
        for resource in NAMED.into_iter().chain(UNNAMED) {
            let level = if allows && resource != "acl" {
                Level::Write
            } else {
                Level::Deny
            };
            let source = "default_policy";
            self.0.entry(Scope::all(resource)).or_insert(Grant {
                level,
                source,
                is_explicit: false,
            });
        }
    }

    /// Whether one of these rules takes away a right of `other`, if a token has both.
    pub(super) fn restricts(&self, other: &Self) -> bool {
        let own = self
            .0
            .iter()
            .filter(|(scope, it)| it.is_explicit && ["key", "service"].contains(&scope.resource));
        own.into_iter().any(|(scope, grant)| {
            other.0.iter().any(|(wider, given)| {
                let prevails = if scope == wider {
                    grant.level == Level::Deny || !given.is_explicit
                } else {
                    wider.resource == scope.resource && !wider.is_exact && scope.name.starts_with(&wider.name)
                };
                prevails && grant.right() < given.right()
            })
        })
    }

    /// The translated rules, by their source.
    pub(super) fn rules(&self) -> Result<BTreeMap<&'a str, Vec<AnyRule>>, String> {
        let mut rules = BTreeMap::<&'a str, Vec<AnyRule>>::new();
        self.check_denials()?;
        if self.is_management() {
            rules.insert("management", Role::admin().rules().to_vec());
            return Ok(rules);
        }
        for (scope, grant) in self.widening("key")? {
            rules
                .entry(grant.source)
                .or_default()
                .push(key_rule(scope, grant.right())?);
        }
        for (scope, grant) in self.widening("service")? {
            rules
                .entry(grant.source)
                .or_default()
                .extend(service_rules(scope, grant.right())?);
        }
        for (resource, right, text) in [
            ("node", Right::Read, "read consul/nodes"),
            ("node", Right::Write, "register consul/nodes"),
            ("acl", Right::Write, "access-manage"),
        ] {
            if let Some((_, grant)) = self.of(resource).next().filter(|_| self.least(resource) == right) {
                rules
                    .entry(grant.source)
                    .or_default()
                    .push(text.parse().expect("the rule is valid"));
            }
        }
        Ok(rules)
    }

    /// Fails if the rules for keys and services would imply a right that a rule denies.
    fn check_denials(&self) -> Result<(), String> {
        let services: Vec<_> = self
            .of("service")
            .filter(|(_, it)| it.right() > Right::Nothing)
            .collect();
        let has_keys = self.most("key") > Right::Nothing;
        for (scope, grant) in self
            .0
            .iter()
            .filter(|(_, it)| it.is_explicit && it.level == Level::Deny)
        {
            let problem = match scope.resource {
                "node" if !services.is_empty() => "hides instances, and rules apply to whole services",
                "session" if has_keys => "denies sessions, which rules for keys allow",
                "query" if services.iter().any(|(service, _)| service.overlaps(scope)) => {
                    "denies queries, which rules for services with their names allow"
                }
                _ => continue,
            };
            return Err(format!("{scope} of {:?} {problem}: remove that rule", grant.source));
        }
        Ok(())
    }

    /// Whether it reads services on some nodes, but not on those of the mirror `new`.
    pub(super) fn misses_copies(&self) -> bool {
        let prefixes = self
            .of("node")
            .filter(|(scope, _)| !scope.is_exact && "quorate-new".starts_with(&scope.name));
        let is_denied = prefixes.last().is_none_or(|(_, grant)| grant.level == Level::Deny);
        is_denied && self.most("service").min(self.most("node")) > Right::Nothing
    }

    /// The rights that the translated rules have beyond these. `is_local` is whether they differ between datacenters.
    pub(super) fn implied(&self, key_list_policy: bool, is_local: bool) -> Vec<String> {
        let keys = self.most("key");
        let sessions = self.least("session");
        let reads_services = self.most("service") > Right::Nothing;
        let cannot_list = key_list_policy
            && self
                .of("key")
                .any(|(scope, it)| it.level == Level::Read && !scope.is_exact);
        applicable(&[
            (
                keys == Right::Write && sessions < keys,
                "create sessions, and end those that hold only its keys",
            ),
            (
                keys == Right::Read && sessions < keys,
                "see the sessions that hold its keys",
            ),
            (cannot_list, "list the keys that it may read"),
            (
                reads_services,
                "call its services through a member, and see the requests of their checks",
            ),
            (
                reads_services && self.least("node") == Right::Nothing,
                "see the instances of its services on all nodes",
            ),
            (
                self.most("service") == Right::Write && self.least("node") < Right::Write,
                "change the instances of its services in the catalog, without a rule for their nodes",
            ),
            (
                self.least("query") < self.most("service"),
                "read prepared queries that are named like its services, and change them if it may register these",
            ),
            (
                reads_services && is_local,
                "see the copies of its services from other datacenters",
            ),
            (
                self.most("acl") == Right::Write,
                "manage the access to all namespaces of the cluster",
            ),
        ])
    }

    /// The resources and names that cannot be read. Reading secrets needs the right to write ACLs.
    pub(super) fn denied(&self) -> Vec<(&'static str, String)> {
        let mut denied = Vec::new();
        for (scope, grant) in &self.0 {
            if grant.level == Level::Deny || scope.resource == "acl" && grant.level != Level::Write {
                let star = if scope.is_exact { "" } else { "*" };
                denied.push((scope.resource, format!("{}{star}", scope.name)));
            }
        }
        denied
    }

    /// The rights that the translated rules lack.
    pub(super) fn lost(&self) -> Vec<String> {
        let has = |resource: &'static str| self.most(resource) > Right::Nothing;
        let is_limited = !self.is_management();
        let nodes = self.most("node");
        let all_nodes = self.least("node");
        applicable(&[
            (
                nodes == Right::Write && all_nodes < nodes,
                "write single nodes, their checks and their maintenance; `register consul/nodes` allows all nodes",
            ),
            (
                has("node") && all_nodes == Right::Nothing,
                "read nodes without a service that it may read",
            ),
            (
                self.most("session") > self.least("key"),
                "use or see sessions without a rule for their keys",
            ),
            (
                self.most("query") > self.least("service"),
                "read or change prepared queries without a rule for services with their names",
            ),
            (self.most("acl") == Right::Read, "read tokens and policies"),
            (
                has("operator") && is_limited,
                "operate the servers; see `cluster-read` and `cluster-manage`",
            ),
            (
                self.most("agent") == Right::Write || has("keyring"),
                "manage agents and gossip keys",
            ),
            (has("event"), "use events"),
            (
                has("intentions") || has("mesh") || has("peering"),
                "use the service mesh and peerings",
            ),
        ])
    }

    fn is_management(&self) -> bool {
        ["acl", "key", "node", "operator", "service"]
            .into_iter()
            .all(|it| self.least(it) == Right::Write)
    }

    /// The rules that allow more than their enclosing prefix. Fails if one allows less.
    fn widening(&self, resource: &'static str) -> Result<Vec<(&Scope, Grant<'a>)>, String> {
        let mut found = Vec::new();
        let mut prefixes = Vec::<(&Scope, Grant<'a>)>::new();
        // No key or service has the empty name.
        for (scope, grant) in self
            .of(resource)
            .filter(|(scope, _)| !(scope.is_exact && scope.name.is_empty()))
        {
            while prefixes
                .last()
                .is_some_and(|(prefix, _)| !scope.name.starts_with(&prefix.name))
            {
                prefixes.pop();
            }
            if let Some((prefix, outer)) = prefixes.last().filter(|(_, outer)| outer.right() > grant.right()) {
                return Err(format!(
                    "{scope} of {:?} allows less than {prefix} of {:?}, and rules only add up: \
                     replace the wider rule with the names that the token needs",
                    grant.source, outer.source
                ));
            }
            if grant.right() > prefixes.last().map_or(Right::Nothing, |(_, outer)| outer.right()) {
                found.push((scope, grant));
            }
            if !scope.is_exact {
                prefixes.push((scope, grant));
            }
        }
        Ok(found)
    }

    fn of(&self, resource: &'static str) -> impl Iterator<Item = (&Scope, Grant<'a>)> {
        let rest = self
            .0
            .range(Scope::all(resource)..)
            .map(|(scope, grant)| (scope, *grant));
        rest.take_while(move |(scope, _)| scope.resource == resource)
    }

    /// The right that the token has for every name.
    fn least(&self, resource: &'static str) -> Right {
        self.of(resource)
            .map(|(_, grant)| grant.right())
            .min()
            .unwrap_or(Right::Nothing)
    }

    /// The highest right that it has for any name.
    fn most(&self, resource: &'static str) -> Right {
        self.of(resource)
            .map(|(_, grant)| grant.right())
            .max()
            .unwrap_or(Right::Nothing)
    }
}

fn applicable(texts: &[(bool, &str)]) -> Vec<String> {
    let texts = texts.iter().filter(|(applies, _)| *applies);
    texts.map(|(_, text)| (*text).to_owned()).collect()
}

fn key_rule(scope: &Scope, right: Right) -> Result<AnyRule, String> {
    let action = if right == Right::Write { "key-write" } else { "key-read" };
    let star = if scope.is_exact { "" } else { "*" };
    let rule = format!("{action} default/{}{star}", scope.name).parse::<KeyRule>().ok();
    // A final star or space would parse, with another meaning.
    let rule = rule.filter(|rule| rule.pattern().parts()[1] == (scope.name.as_str(), !scope.is_exact));
    rule.map(AnyRule::Keys).ok_or_else(|| {
        format!(
            "{scope} has no pattern: remove stars (no wildcards in Consul), control characters and final spaces, \
             and use at most {} bytes",
            quorate_model::keys::limits::PATTERN_LEN_MAX
        )
    })
}

/// A prefix needs a second rule for the names that the Consul API encodes because of a later character.
fn service_rules(scope: &Scope, right: Right) -> Result<Vec<AnyRule>, String> {
    let action = if right == Right::Write { "register" } else { "read" };
    let name = names::encode(&scope.name, false);
    let patterns = if scope.is_exact {
        vec![name]
    } else if name.is_empty() || name != scope.name {
        vec![format!("{name}*")]
    } else if names::encode(" ", false).starts_with(&name) {
        return Err(format!(
            "{scope} would match all names with special characters: use a longer prefix"
        ));
    } else {
        let encoded = names::encode(&format!("{name} "), false);
        vec![format!("{name}*"), encoded.replace("_20", "*")]
    };
    // Only a pattern that is longer than any name of a service fails to parse.
    let parse = |pattern: &String| format!("{action} default/{pattern}").parse::<AnyRule>().ok();
    Ok(patterns.iter().filter_map(parse).collect())
}
