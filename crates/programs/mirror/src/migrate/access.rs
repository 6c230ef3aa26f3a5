//! Translates the tokens of Consul into roles that allow the same keys and services. It does no I/O.
//!
//! The rules of Consul can deny, while ours only add up. So the policies and identities of a token are merged first,
//! and a rule that allows less than its enclosing prefix skips the token. The name of a role contains the hash of its
//! rules, so that a repeated copy never widens a role that another token has.

mod entities;
mod grants;
mod logins;
mod policy;
mod templates;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use quorate_client::model::Role;
use quorate_model::{
    AnyRule, RuleKind, TokenDescription, TokenSecret,
    limits::{ROLES_PER_TOKEN_MAX, RULES_PER_ROLE_MAX},
};
use xxhash_rust::xxh3::xxh3_64;

use self::{entities::Links, grants::Grants, policy::Rules};
pub(crate) use self::{
    entities::{AclPolicy, AclRole, AclToken},
    logins::{Login, Names},
};

/// The part of a role's name that remains for the name of its policy.
const LABEL_LEN_MAX: usize = 40;

/// The length in bytes of the description of a token.
const DESCRIPTION_LEN_MAX: usize = 256;

/// The configuration of Consul that affects its decisions.
#[derive(Debug, Clone)]
pub(crate) struct Settings {
    pub(crate) datacenter: String,
    pub(crate) default_allows: bool,
    /// Whether recursive reads need the level `list`.
    pub(crate) key_list_policy: bool,
}

/// The policies and roles of Consul, by id.
#[derive(Debug)]
pub(crate) struct Translator {
    settings: Settings,
    policies: BTreeMap<String, Policy>,
    roles: BTreeMap<String, Links>,
}

#[derive(Debug)]
struct Policy {
    name: String,
    datacenters: Vec<String>,
    rules: Result<Rules, String>,
}

/// The translated rules of a token.
#[derive(Debug)]
pub(crate) struct Permissions {
    /// The name of a role contains the hash of its rules.
    pub(crate) roles: Vec<Role>,
    /// Rights that the token does not have in Consul.
    pub(crate) implied: Vec<String>,
    /// Rights that it has only in Consul.
    pub(crate) lost: Vec<String>,
}

/// A token to import, with its [`Permissions`].
#[derive(Debug)]
pub(crate) struct Translation {
    /// Absent for the anonymous token.
    pub(crate) secret: Option<TokenSecret>,
    pub(crate) description: TokenDescription,
    pub(crate) expires_at_ms: Option<u64>,
    pub(crate) roles: Vec<Role>,
    pub(crate) implied: Vec<String>,
    pub(crate) lost: Vec<String>,
}

/// The policies and identities of a token that have been merged so far.
#[derive(Default)]
struct Merged<'a> {
    grants: Grants<'a>,
    has_links: bool,
    /// Whether one of them is limited to datacenters.
    is_local: bool,
    /// The names of those that apply only in other datacenters.
    elsewhere: BTreeSet<&'a str>,
}

// === impl Translator ===

impl Translator {
    pub(crate) fn new(settings: Settings, policies: &[AclPolicy], roles: &[AclRole]) -> Self {
        let parse = |source: &AclPolicy| {
            let text = source
                .rules
                .as_deref()
                .ok_or_else(|| "its rules could not be read".to_owned());
            let parsed = Policy {
                name: source.name.clone(),
                datacenters: source.datacenters.clone().unwrap_or_default(),
                rules: text.and_then(|text| policy::parse(text, false)),
            };
            (source.id.clone(), parsed)
        };
        Self {
            settings,
            policies: policies.iter().map(parse).collect(),
            roles: roles.iter().map(|role| (role.id.clone(), role.links.clone())).collect(),
        }
    }

    /// The error is the reason to skip the token. It never contains the secret.
    pub(crate) fn translate(&self, token: &AclToken) -> Result<Translation, String> {
        let Permissions { roles, implied, lost } = self.permissions(token)?;
        let secret = match token.secret.as_str() {
            _ if token.is_anonymous() => None,
            "" | "<hidden>" => return Err("Consul hides its secret: use a token with acl = \"write\"".to_owned()),
            text => Some(text.parse::<TokenSecret>().map_err(|error| error.to_string())?),
        };
        let expiry = token
            .expiration_time
            .as_deref()
            .map(str::parse::<jiff::Timestamp>)
            .transpose();
        let expiry = expiry.map_err(|error| format!("its expiry is invalid: {error}"))?;
        Ok(Translation {
            secret,
            description: description(token)?,
            // Go's zero time, in the year 1, stands for no expiry.
            expires_at_ms: expiry.and_then(|time| u64::try_from(time.as_millisecond()).ok()),
            roles,
            implied,
            lost,
        })
    }

    /// Translates only the rules, which needs no secret.
    pub(crate) fn permissions(&self, token: &AclToken) -> Result<Permissions, String> {
        if [&token.namespace, &token.partition]
            .iter()
            .any(|it| !matches!(it.as_str(), "" | "default"))
        {
            return Err("it belongs to a namespace or a partition: create a new token instead".to_owned());
        }
        let merged = self.merged(token)?;
        let grants = merged.grants;
        let elsewhere = merged.elsewhere.iter();
        let mut lost = grants.lost();
        lost.extend(elsewhere.map(|name| format!("the rules of {name:?} for other datacenters")));
        Ok(Permissions {
            roles: pack(grants.rules()?)?,
            implied: grants.implied(self.settings.key_list_policy, token.local || merged.is_local),
            lost,
        })
    }

    /// The resources and names that Consul hides from a token.
    pub(crate) fn denied(&self, token: &AclToken) -> Result<Vec<(&'static str, String)>, String> {
        Ok(self.merged(token)?.grants.denied())
    }

    /// Whether a token finds instances in Consul, but not the copies that a mirror writes there.
    pub(crate) fn misses_copies(&self, token: &AclToken) -> bool {
        self.merged(token).is_ok_and(|it| it.grants.misses_copies())
    }

    fn merged<'a>(&'a self, token: &'a AclToken) -> Result<Merged<'a>, String> {
        let mut merged = Merged::default();
        self.merge(&token.links, &mut merged)?;
        for link in token.roles.iter().flatten() {
            merged.has_links = true;
            self.merge(
                self.roles.get(&link.id).ok_or_else(|| unread("role", &link.id))?,
                &mut merged,
            )?;
        }
        let grants = &mut merged.grants;
        if !merged.has_links {
            let legacy = policy::parse(&token.legacy_rules, true).map_err(|problem| format!("its rules: {problem}"))?;
            for (scope, level) in legacy {
                grants.add(scope, level, "legacy");
            }
        }
        grants.add_default(self.settings.default_allows);
        Ok(merged)
    }

    fn merge<'a>(&'a self, links: &'a Links, merged: &mut Merged<'a>) -> Result<(), String> {
        let here = &self.settings.datacenter;
        for link in links.policies.iter().flatten() {
            let Policy {
                name,
                datacenters,
                rules,
            } = self.policies.get(&link.id).ok_or_else(|| unread("policy", &link.id))?;
            if merged.admit(name, datacenters, here) {
                for (scope, level) in rules
                    .as_ref()
                    .map_err(|problem| format!("policy {name:?}: {problem}"))?
                {
                    merged.grants.add(scope.clone(), *level, name);
                }
            }
        }
        for template in templates::of(links) {
            let template = template?;
            if merged.admit(template.source, template.datacenters, here) {
                for (scope, level) in template.rules {
                    merged.grants.add(scope, level, template.source);
                }
            }
        }
        Ok(())
    }
}

// === impl Merged ===

impl<'a> Merged<'a> {
    /// Records a policy or an identity, and returns whether it applies in the datacenter `here`.
    fn admit(&mut self, name: &'a str, datacenters: &[String], here: &str) -> bool {
        self.has_links = true;
        self.is_local |= !datacenters.is_empty();
        let applies = datacenters.is_empty() || datacenters.iter().any(|it| it == here);
        if !applies {
            self.elsewhere.insert(name);
        }
        applies
    }
}

fn unread(kind: &str, id: &str) -> String {
    format!("its {kind} {id:?} could not be read: repeat the command")
}

fn description(token: &AclToken) -> Result<TokenDescription, String> {
    let mut text = format!("Consul {} {}", token.accessor_id, token.note()).replace(char::is_control, " ");
    while text.len() > DESCRIPTION_LEN_MAX {
        text.pop();
    }
    text.trim_end()
        .parse::<TokenDescription>()
        .map_err(|error| error.to_string())
}

/// Gives each source its own roles, or merges them if a token cannot have that many.
fn pack(by_source: BTreeMap<&str, Vec<AnyRule>>) -> Result<Vec<Role>, String> {
    let mut packed: Vec<Role> = by_source
        .iter()
        .flat_map(|(source, rules)| split(source, rules))
        .collect();
    if packed.is_empty() {
        packed.push(named_role("empty", Vec::new()));
    } else if packed.len() > ROLES_PER_TOKEN_MAX {
        packed = split("merged", &by_source.into_values().flatten().collect::<Vec<_>>());
    }
    if packed.len() > ROLES_PER_TOKEN_MAX {
        return Err(format!(
            "it needs {} roles of {RULES_PER_ROLE_MAX} rules, and a token has at most {ROLES_PER_TOKEN_MAX}: \
             replace names with prefixes",
            packed.len()
        ));
    }
    Ok(packed)
}

/// The fewest roles with these rules. The limit applies to each kind of rules.
fn split(source: &str, rules: &[AnyRule]) -> Vec<Role> {
    let mut parts = BTreeMap::<usize, Vec<AnyRule>>::new();
    for kind in RuleKind::ALL {
        for (index, rule) in kind.select(rules).enumerate() {
            parts.entry(index / RULES_PER_ROLE_MAX).or_default().push(rule.clone());
        }
    }
    parts.into_values().map(|part| named_role(source, part)).collect()
}

fn named_role(source: &str, rules: Vec<AnyRule>) -> Role {
    let texts: Vec<String> = rules.iter().map(ToString::to_string).collect();
    // Each of thousands of nodes may have a policy of its own that results in only these rules.
    let only_discovers = |text: &String| ["read default/*", "read consul/nodes"].contains(&text.as_str());
    let is_shared = !texts.is_empty() && texts.iter().all(only_discovers);
    let source = if is_shared { "discovery" } else { source };
    let allowed = source
        .chars()
        .filter(|it| it.is_ascii_alphanumeric() || matches!(it, '-' | '_'));
    let label: String = allowed.take(LABEL_LEN_MAX).collect();
    let name = format!("consul-{label}-{:016x}", xxh3_64(texts.join("\n").as_bytes()));
    let created = name.parse().and_then(|name| quorate_model::Role::new(name, rules));
    created.expect("the name and the rules are within their limits").into()
}
