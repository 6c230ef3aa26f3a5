//! The permissions that commands need.

use quorate_model::{
    AnyOverrideTarget, AnyPermission, CopyChange, Incarnation, LeaseId, MirrorPermission, Owner, Permission,
    ServiceAction, ServiceKey,
    keys::{KeyAction, KeyPermission, KeyScope, Operation, TransactionParts},
};
use quorate_state::{Command, ConsulCommand, CopyWrite, LoginCommand, Mutation, Requirement, Verbs};

use super::{Refusal, aliases};

/// The bytes for the keys of a transaction in the audit. With their escapes, they could have megabytes.
const TARGET_LEN_MAX: usize = 16 << 10;

/// The bytes for each key, however many there are: 64 KB for the longest transaction.
const SHORT_NAME_LEN: usize = 64;

/// The length of `\{01234567}`, which replaces the middle of a key. No escaped key contains this escape.
const OMISSION_LEN: usize = 11;

/// The permissions that a request needs.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Needs {
    pub(crate) permissions: Vec<AnyPermission>,
    /// Whether `permissions` are needed only for leases that have or can have instances.
    pub(crate) accepts_strict_leases: bool,
    /// Leases that the request uses.
    pub(crate) leases: Vec<LeaseId>,
    /// The holder for which it requests a lease, and which may have one already.
    pub(crate) holder: Option<(Option<Owner>, Incarnation)>,
}

// === impl Needs ===

impl Needs {
    /// The needs of a caller's command. Returns none for a command that only members propose.
    pub(crate) fn of(requirement: Requirement<'_>) -> Option<Self> {
        Some(match requirement {
            Requirement::Member => return None,
            Requirement::Permission(permission) => permission.into(),
            Requirement::Grant(owner, incarnation) => Self::of_grant(owner, incarnation),
            Requirement::StrictGrant(owner, incarnation) => Self {
                holder: Some((owner.cloned(), incarnation)),
                ..KeyPermission::Any(KeyAction::Write).into()
            },
            Requirement::Keys(write) => Self {
                permissions: write.transaction.permissions().map(Into::into).collect(),
                leases: write.leases().collect(),
                ..Self::default()
            },
            Requirement::Query(write) => Self {
                permissions: write.permissions(),
                ..Self::default()
            },
            Requirement::Verbs(verbs) => Self::of_verbs(verbs),
            Requirement::Copies(write) if write.changes.is_empty() => Self {
                permissions: vec![
                    MirrorPermission::InNamespace(write.origin.name.clone(), write.namespace.clone()).into(),
                ],
                ..Self::default()
            },
            Requirement::Copies(write) => Self {
                permissions: (write
                    .changes
                    .iter()
                    .flat_map(|change| Self::of_copy(write, change).permissions))
                .collect(),
                ..Self::default()
            },
            Requirement::Lease(lease) => Self {
                accepts_strict_leases: true,
                ..Self::of_lease(lease)
            },
            Requirement::Mutation(mutation) => Self::of_mutation(mutation),
            Requirement::Atomic(batch) => Self {
                permissions: batch
                    .mutations()
                    .flat_map(aliases::permissions)
                    .map(Into::into)
                    .collect(),
                leases: batch.leases().collect(),
                ..Self::default()
            },
            Requirement::Batch(lease, items) => {
                let mutations = items.iter().map(|(_, mutation)| mutation);
                Self {
                    permissions: mutations
                        .clone()
                        .flat_map(aliases::permissions)
                        .map(Into::into)
                        .collect(),
                    leases: lease.into_iter().chain(mutations.filter_map(Mutation::lease)).collect(),
                    ..Self::default()
                }
            }
        })
    }

    /// The needs of a request for the lease of this holder.
    pub(crate) fn of_grant(owner: Option<&Owner>, incarnation: Incarnation) -> Self {
        Self {
            holder: Some((owner.cloned(), incarnation)),
            ..Permission::AnyService(ServiceAction::Register).into()
        }
    }

    /// The needs of a request that uses this lease.
    pub(crate) fn of_lease(lease: LeaseId) -> Self {
        Self {
            leases: vec![lease],
            ..Permission::AnyService(ServiceAction::Register).into()
        }
    }

    /// The needs of a read of the keys in a scope. The result for a prefix is filtered, but a caller without any rule
    /// for keys must not take it for empty.
    pub(crate) fn to_list(scope: &KeyScope) -> Self {
        if scope.range.is_prefix() {
            return KeyPermission::Any(KeyAction::Read).into();
        }
        KeyPermission::Scope(KeyAction::Read, scope.clone()).into()
    }

    /// The needs of verbs of the Consul API.
    pub(crate) fn of_verbs(verbs: &Verbs) -> Self {
        Self {
            permissions: verbs.permissions().map(Into::into).collect(),
            leases: verbs.leases().collect(),
            ..Self::default()
        }
    }

    /// The needs of one change of a write of copies. A copy receives the traffic of its aliases too.
    pub(crate) fn of_copy(write: &CopyWrite, change: &CopyChange) -> Self {
        let aliases = change.spec.iter().flat_map(|spec| aliases(spec.metadata()));
        let permissions = [change.service.clone()].into_iter().chain(aliases).map(|service| {
            let namespace = write.namespace.clone();
            MirrorPermission::Service(write.origin.name.clone(), ServiceKey { namespace, service })
        });
        Self {
            permissions: permissions.map(Into::into).collect(),
            ..Self::default()
        }
    }

    /// The needs of one mutation.
    pub(crate) fn of_mutation(mutation: &Mutation) -> Self {
        Self {
            permissions: aliases::permissions(mutation).map(Into::into).collect(),
            leases: mutation.lease().into_iter().collect(),
            ..Self::default()
        }
    }
}

impl<P: Into<AnyPermission>> From<P> for Needs {
    fn from(permission: P) -> Self {
        Self {
            permissions: vec![permission.into()],
            ..Self::default()
        }
    }
}

fn target_of_login(command: &LoginCommand) -> String {
    match command {
        LoginCommand::SetIssuer(name, _) | LoginCommand::DeleteIssuer(name) | LoginCommand::SetKeys(name, ..) => {
            format!("issuer {name}")
        }
        LoginCommand::SetBlocked(block, is_blocked) => {
            let subject = escaped(block.subject());
            format!("issuer {} subject \"{subject}\" blocked={is_blocked}", block.issuer())
        }
        LoginCommand::LogIn(..) | LoginCommand::LogOut(_) => "token of a login".to_owned(),
    }
}

/// The objects that a caller's command changes, for the audit. Values of keys are never among them.
pub(crate) fn target_of(command: &Command) -> String {
    match command {
        Command::Mutate(mutation) => target_of_mutation(mutation),
        Command::Batch { items, .. } => {
            let keys: Vec<String> = items.iter().map(|(_, mutation)| target_of_mutation(mutation)).collect();
            keys.join(",")
        }
        Command::Atomic(batch) => {
            let mut keys: Vec<String> = batch.mutations().map(target_of_mutation).collect();
            keys.dedup();
            keys.join(",")
        }
        Command::RevokeLease { id } => format!("lease {id}"),
        Command::SetOverride { spec, force: true, .. } => format!("force {}", target_of_override(spec.target())),
        Command::SetOverride { spec, .. } => target_of_override(spec.target()),
        Command::ClearOverride { target, force: true } => format!("force {}", target_of_override(target)),
        Command::ClearOverride { target, .. } => target_of_override(target),
        Command::SetServiceSettings {
            service,
            min_available: Some(minimum),
            ..
        } => format!("{service} min-available={minimum}"),
        Command::SetServiceSettings { service, .. } => service.to_string(),
        Command::RaiseGuard { scope, .. } | Command::DropGuard { scope } => scope.to_string(),
        Command::SetEnforcement { enforced } => format!("enforced={enforced}"),
        Command::SetRole { role } | Command::SetRoleIf(role, _) => format!("role {}", role.name()),
        Command::DeleteRole { name } => format!("role {name}"),
        Command::CreateToken { token } => format!("token {}", token.id),
        Command::EndLeases(request) if request.all => format!("leases of token {}", request.token),
        Command::EndLeases(request) => format!("sessions of token {}", request.token),
        Command::RevokeToken { id } => format!("token {id}"),
        Command::GrantLease { owner, .. } => owner.as_ref().map_or_default(escaped),
        Command::GrantStrictLease(grant, _)
        | Command::GrantUnguardedLease(grant)
        | Command::GrantWithSecret(grant, _) => grant.owner.as_ref().map_or_default(escaped),
        Command::WriteKeys(write) => target_of_transaction(&write.transaction),
        Command::Consul(command) => match &**command {
            ConsulCommand::Write(it) => {
                let changes = it.verbs.iter().filter_map(|verb| Some((verb.change()?, verb.scope())));
                target_of_changes("", changes)
            }
            ConsulCommand::CreateSession(grant) => format!("session on node \"{}\"", escaped(&grant.session.node)),
            ConsulCommand::WriteQuery(write) => target_of_query(write),
            ConsulCommand::ImportToken(token, _) => format!("token {}", token.id),
            ConsulCommand::DestroySession(id) => format!("session {id}"),
        },
        Command::WriteCopies(it) if it.changes.is_empty() => format!("origin {}/{}", it.namespace, it.origin.name),
        Command::WriteCopies(write) => {
            let target = |change| format!("{}/{}", write.service_of(change), change.id);
            write.changes.iter().map(target).collect::<Vec<_>>().join(",")
        }
        Command::SetQuota(pattern, limits) => format!("quota {} {limits}", escaped(pattern.to_string())),
        Command::Login(command) => target_of_login(command),
        Command::SetSource(object, source) => format!("{} source={source}", escaped(object.to_string())),
        Command::SetStoreSize(size) => format!("key store of {} bytes", size.get()),
        Command::Bootstrap { .. }
        | Command::AllocateMember { .. }
        | Command::ClaimMember { .. }
        | Command::ExpireOverrides
        | Command::LapseLeases { .. }
        | Command::LapseRestoredLeases { .. }
        | Command::ReviveLeases { .. }
        | Command::PassTime
        | Command::RecordUse(_)
        | Command::FailDeniedChecks(..)
        | Command::SetProbers { .. }
        | Command::ReportChecks { .. }
        | Command::RaiseFeatureLevel { .. } => String::new(),
    }
}

/// The instance that a mutation changes, for the audit.
pub(crate) fn target_of_mutation(mutation: &Mutation) -> String {
    let force = if mutation.is_forced() { "force " } else { "" };
    format!("{force}{}", mutation.key())
}

/// The permission that a refused request needed, for the audit.
pub(super) fn target_of_refusal(needs: &Needs, refusal: &Refusal) -> String {
    let missing = refusal.missing(needs).unwrap_or_default();
    if let Some(AnyPermission::Keys(KeyPermission::Scope(action, scope))) = missing.permissions.first() {
        return format!("{} {}", action.as_str(), target_of_keys(scope));
    }
    refusal.describe(needs)
}

/// A user's text as one word of a target: commas separate the objects of a target, and spaces their words.
fn escaped(text: impl AsRef<str>) -> String {
    let text = text.as_ref().escape_debug().to_string();
    text.replace(',', r"\u{2c}").replace(' ', r"\u{20}")
}

fn escaped_key(name: &str) -> String {
    escaped(name).replace('*', r"\u{2a}")
}

/// The most bytes that a character has in an escaped key.
fn escaped_len(character: char) -> usize {
    match character {
        ',' | ' ' | '*' => r"\u{2c}".len(),
        _ => character.escape_debug().len().max(character.len_utf8()),
    }
}

/// The bytes of the first characters whose escapes fit in `room`.
fn fitting_len(characters: impl Iterator<Item = char>, mut room: usize) -> usize {
    let lengths = characters.map_while(|character| {
        room = room.checked_sub(escaped_len(character))?;
        Some(character.len_utf8())
    });
    lengths.sum()
}

/// An escaped key. If it is too long, the beginning of its SHA-256 hash replaces its middle.
fn shortened_key(name: &str, len_max: usize) -> String {
    if fitting_len(name.chars(), len_max) == name.len() {
        return escaped_key(name);
    }
    let third = (len_max - OMISSION_LEN) / 3;
    let head = escaped_key(&name[..fitting_len(name.chars(), 2 * third)]);
    let tail = escaped_key(&name[name.len() - fitting_len(name.chars().rev(), third)..]);
    let hash = ring::digest::digest(&ring::digest::SHA256, name.as_bytes());
    let hash = u32::from_be_bytes(*hash.as_ref().first_chunk().expect("a hash has 32 bytes"));
    format!(r"{head}\{{{hash:08x}}}{tail}")
}

fn target_of_keys(scope: &KeyScope) -> String {
    shortened_target(scope, usize::MAX)
}

/// Only a prefix ends with a star.
fn shortened_target(scope: &KeyScope, len_max: usize) -> String {
    let name = shortened_key(scope.range.as_str(), len_max);
    let star = if scope.range.is_prefix() { "*" } else { "" };
    format!("{}/{name}{star}", scope.namespace)
}

fn target_of_query(write: &quorate_state::QueryWrite) -> String {
    let names: Vec<String> = write.names().map(ToString::to_string).collect();
    format!("query {} {}", write.id, names.join(" was "))
}

fn target_of_override(target: &AnyOverrideTarget) -> String {
    match target {
        AnyOverrideTarget::InstanceOrZone(target) => target.to_string(),
        AnyOverrideTarget::Version(target) => {
            format!("{} {}/{}", target.effect, target.service, escaped(&target.version))
        }
    }
}

fn target_of_transaction(transaction: &TransactionParts) -> String {
    let force = if transaction.force { "force " } else { "" };
    let operations = transaction.operations.iter().map(Operation::as_str);
    target_of_changes(force, operations.zip(transaction.written()))
}

fn target_of_changes(force: &str, changes: impl Iterator<Item = (&'static str, KeyScope)>) -> String {
    let changes: Vec<_> = changes.collect();
    let names = changes.iter().map(|(_, scope)| scope.range.as_str());
    let len: usize = names.clone().map(str::len).sum();
    let len_max = if fitting_len(names.flat_map(str::chars), TARGET_LEN_MAX) == len {
        TARGET_LEN_MAX
    } else {
        (TARGET_LEN_MAX / changes.len()).max(SHORT_NAME_LEN)
    };
    let targets = changes
        .iter()
        .map(|(operation, scope)| format!("{force}{operation} {}", shortened_target(scope, len_max)));
    targets.collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use quorate_model::{
        NamespaceName,
        keys::{KeyName, Transaction},
    };

    use super::*;

    #[test]
    fn key_is_one_word_in_the_targets_of_writes_and_refusals() {
        for (key, expected) in [
            ("shop/größe-1.json", "shop/größe-1.json"),
            ("a,delete default/b", r"a\u{2c}delete\u{20}default/b"),
            ("shop/*", r"shop/\u{2a}"),
            (r"\u{2c}", r"\\u{2c}"),
            ("\"\n\u{2028}\u{a0}", r#"\"\n\u{2028}\u{a0}"#),
        ] {
            let name: KeyName = key.parse().unwrap();
            let parts = Transaction::new(NamespaceName::default()).delete(name).into_parts();
            assert_eq!(target_of_transaction(&parts), format!("delete default/{expected}"));
            let refusal = Refusal::Permission(parts.permissions().next().unwrap().into());
            let refused = target_of_refusal(&Needs::default(), &refusal);
            assert_eq!(refused, format!("key-write default/{expected}"));
        }
    }

    #[test]
    fn long_keys_are_shortened_and_hide_no_later_operation() {
        let name: KeyName = format!("größe/{}/end", ",".repeat(1_000)).parse().unwrap();
        let all = (0..999).fold(Transaction::new(NamespaceName::default()), |all, _| {
            all.delete(name.clone())
        });
        let last: KeyName = "shop/prices".parse().unwrap();
        let target = target_of_transaction(&all.delete(last).into_parts());
        let short = r"delete default/größe/\u{2c}\u{2c}\u{2c}\u{2c}\{21b591fb}\u{2c}\u{2c}/end,";
        assert_eq!(target, short.repeat(999) + "delete default/shop/prices");
    }
}
