//! The table of the properties of commands: who may send each one, whether it grows the state, and its feature level.

use quorate_model::{
    AnyOverrideTarget, ClusterAction, FeatureLevel, Incarnation, LeaseId, Owner, Permission, RequestKey, Role,
    RuleKind, ServiceAction, old_rules,
};

use crate::{
    AtomicBatch, Command, ConsulCommand, CopyWrite, KeyWrite, LeaseGrant, LoginCommand, Mutation, Verbs,
    consul::SESSION_OWNER,
};

/// The properties of a command, which members need before they apply it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommandProperties<'a> {
    /// Who may send it.
    pub requirement: Requirement<'a>,
    /// Whether it can make the state grow. Such commands are rejected while disks are short of space.
    ///
    /// Commands that remove something are always accepted, and so is the bootstrap, without which nothing works. Member
    /// ids are accepted because their nonces are few, and because a new node may have to replace the one that is short
    /// of space.
    pub grows: bool,
    /// The lowest feature level that accepts it.
    pub level: FeatureLevel,
    /// Whether it may set or clear overrides or guards, which affect instances that have no event.
    pub(crate) affects_other_instances: bool,
}

/// What the sender of a command has to be, or to have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Requirement<'a> {
    /// No caller may send it. Members propose it themselves, or for an operation that they checked as a whole, such as
    /// an upgrade.
    Member,
    /// This permission.
    Permission(Permission),
    /// The permission to register any service, and the use of the lease that this holder may have already.
    Grant(Option<&'a Owner>, Incarnation),
    /// The use of this lease. Unless it is strict, also the permission to register any service.
    Lease(LeaseId),
    /// The permission and the lease of this mutation.
    Mutation(&'a Mutation),
    /// The use of the lease of the request key, and the permissions and leases of all items.
    Batch(Option<LeaseId>, &'a [(u32, Mutation)]),
    /// The permissions of all mutations, and the use of all leases.
    Atomic(&'a AtomicBatch),
    /// The permissions for all keys of a transaction, and the use of its leases.
    Keys(&'a KeyWrite),
    /// The permission to write any key, and the use of the lease that this holder may have already.
    StrictGrant(Option<&'a Owner>, Incarnation),
    /// The permissions for the keys of these verbs, and the use of their sessions.
    Verbs(&'a Verbs),
    /// The permissions for the names and the service of a prepared query.
    Query(&'a crate::QueryWrite),
    /// The permission to mirror the services of this write.
    Copies(&'a CopyWrite),
}

// === impl Command ===

impl Command {
    /// See [`CommandProperties`]. Does not visit the items of a batch, because no mutation has this property.
    pub(crate) fn affects_other_instances(&self) -> bool {
        !matches!(self, Self::Batch { .. }) && self.properties().affects_other_instances
    }

    /// The properties of the command. Each command has one row here.
    pub fn properties(&self) -> CommandProperties<'_> {
        let member = || CommandProperties::new(Requirement::Member);
        let caller = |permission| CommandProperties::new(Requirement::Permission(permission));
        let access = || caller(Permission::Cluster(ClusterAction::ManageAccess)).at(old_rules::ACCESS);
        match self {
            Self::Mutate(mutation) => CommandProperties::new(Requirement::Mutation(mutation)).with(mutation),
            Self::Batch { key, items } => {
                let batch = CommandProperties::new(Requirement::Batch(key.as_ref().map(RequestKey::lease), items));
                items.iter().fold(batch, |batch, (_, mutation)| batch.with(mutation))
            }
            Self::Atomic(batch) => {
                let properties = CommandProperties::new(Requirement::Atomic(batch)).at(old_rules::ATOMIC);
                batch.mutations().fold(properties, CommandProperties::with)
            }
            Self::GrantLease { owner, incarnation, .. } => {
                CommandProperties::new(Requirement::Grant(owner.as_ref(), *incarnation)).growing()
            }
            Self::GrantUnguardedLease(grant) => CommandProperties::of_grant(grant).at(old_rules::UNGUARDED_LEASES),
            Self::GrantWithSecret(grant, _) => CommandProperties::of_grant(grant).at(old_rules::TOKEN_SHARES),
            Self::RevokeLease { id } => CommandProperties::new(Requirement::Lease(*id)),
            Self::SetOverride { spec, force, .. } => {
                CommandProperties::of_override(spec.target(), force.then_some(old_rules::GOVERNANCE)).growing()
            }
            Self::ClearOverride { target, force } => {
                CommandProperties::of_override(target, force.then_some(old_rules::TRAFFIC))
            }
            Self::SetServiceSettings {
                service, min_available, ..
            } => {
                let level = min_available.map_or(FeatureLevel::ZERO, |_| old_rules::GOVERNANCE);
                caller(Permission::Service(ServiceAction::Operate, service.clone()))
                    .growing()
                    .at(level)
            }
            Self::RaiseGuard { scope, .. } => caller(Permission::to_guard(scope)).growing().affecting_others(),
            Self::DropGuard { scope } => caller(Permission::to_guard(scope)).affecting_others(),
            Self::WriteKeys(write) => CommandProperties::of_keys(write).at(old_rules::KEYS),
            // Programs have to elect their leaders while a disk is full, too.
            Self::GrantStrictLease(grant, _) => {
                let requirement = Requirement::StrictGrant(grant.owner.as_ref(), grant.incarnation);
                CommandProperties::new(requirement).at(old_rules::KEYS)
            }
            Self::Consul(command) => CommandProperties::of_consul(command).at(old_rules::KEYS),
            Self::WriteCopies(write) => CommandProperties::of_copies(write).at(old_rules::MIRRORS),
            Self::SetQuota(..) => caller(Permission::Cluster(ClusterAction::Manage)).at(old_rules::QUOTAS),
            Self::SetStoreSize(_) => caller(Permission::Cluster(ClusterAction::Manage)).at(old_rules::KEYS),
            Self::SetRoleIf(..) => access().growing().at(old_rules::ROLE_CONDITIONS),
            Self::SetRole { role } => access().growing().at(level_of_role(role)),
            Self::CreateToken { .. } => access().growing(),
            Self::SetEnforcement { .. } | Self::DeleteRole { .. } | Self::RevokeToken { .. } => access(),
            Self::Login(command) => CommandProperties::of_login(command).at(FeatureLevel::LOGINS),
            Self::SetSource(object, _) => caller(object.permission()).growing().at(FeatureLevel::LOGINS),
            Self::EndLeases(_) => access().at(old_rules::TOKEN_SHARES),
            Self::LapseRestoredLeases { .. } => member().affecting_others().at(FeatureLevel::LAST_RESORT),
            Self::RecordUse(crate::RecordedUse::ClientBound(_)) => member().at(FeatureLevel::CLIENT_BOUND),
            Self::RecordUse(crate::RecordedUse::Backup(_)) => member().at(FeatureLevel::BACKUP_TIME),
            Self::RecordUse(_) => member().at(old_rules::TRAFFIC),
            Self::FailDeniedChecks(..) => member().affecting_others().at(old_rules::TOKEN_SHARES),
            Self::ExpireOverrides | Self::LapseLeases { .. } | Self::PassTime => member().affecting_others(),
            Self::ReportChecks { items, .. } => {
                let levels = items.iter().map(|report| report.key.id.required_level());
                levels.fold(member(), CommandProperties::at)
            }
            Self::Bootstrap { .. }
            | Self::AllocateMember { .. }
            | Self::ClaimMember { .. }
            | Self::ReviveLeases { .. }
            | Self::SetProbers { .. }
            | Self::RaiseFeatureLevel { .. } => member(),
        }
    }
}

fn level_of_role(role: &Role) -> FeatureLevel {
    if role.sets(RuleKind::Mirror) {
        old_rules::MIRRORS
    } else if role.sets(RuleKind::Keys) {
        old_rules::KEYS
    } else {
        old_rules::ACCESS
    }
}

// === impl CommandProperties ===

impl<'a> CommandProperties<'a> {
    fn new(requirement: Requirement<'a>) -> Self {
        Self {
            requirement,
            grows: false,
            level: FeatureLevel::ZERO,
            affects_other_instances: false,
        }
    }

    fn of_grant(grant: &'a LeaseGrant) -> Self {
        Self::new(Requirement::Grant(grant.owner.as_ref(), grant.incarnation)).growing()
    }

    fn of_keys(write: &'a KeyWrite) -> Self {
        Self {
            grows: write.transaction.grows(),
            ..Self::new(Requirement::Keys(write))
        }
    }

    fn of_consul(command: &'a ConsulCommand) -> Self {
        match command {
            ConsulCommand::Write(verbs) => Self {
                grows: verbs.grows(),
                ..Self::new(Requirement::Verbs(verbs))
            },
            ConsulCommand::CreateSession(grant) => {
                Self::new(Requirement::StrictGrant(Some(&SESSION_OWNER), grant.nonce))
            }
            ConsulCommand::WriteQuery(write) => Self {
                grows: write.definition.is_some(),
                ..Self::new(Requirement::Query(write)).at(old_rules::QUERIES)
            },
            ConsulCommand::ImportToken(..) => {
                let requirement = Requirement::Permission(Permission::Cluster(ClusterAction::ManageAccess));
                Self::new(requirement).growing().at(old_rules::IMPORTED_TOKENS)
            }
            ConsulCommand::DestroySession(id) => Self::new(Requirement::Lease(id.lease())),
        }
    }

    fn of_login(command: &LoginCommand) -> Self {
        let caller = |permission| Self::new(Requirement::Permission(permission));
        let access = || caller(Permission::Cluster(ClusterAction::ManageAccess));
        match command {
            LoginCommand::SetIssuer(..) => access().growing(),
            // An operator has to be able to block a subject while a disk is full, too.
            LoginCommand::DeleteIssuer(_) | LoginCommand::SetBlocked(..) => access(),
            LoginCommand::SetKeys(..) => Self::new(Requirement::Member),
            LoginCommand::LogIn(..) => caller(Permission::Token).growing(),
            LoginCommand::LogOut(_) => caller(Permission::Token),
        }
    }

    fn of_override(target: &AnyOverrideTarget, level_of_force: Option<FeatureLevel>) -> Self {
        let level = level_of_force
            .or(target.is_version().then_some(old_rules::GOVERNANCE))
            .or(target.instance().map(|key| key.id.required_level()));
        let properties = Self::new(Requirement::Permission(Permission::to_operate(target)));
        properties.affecting_others().at(level.unwrap_or_default())
    }

    fn of_copies(write: &'a CopyWrite) -> Self {
        let levels = (write.changes.iter()).filter_map(|change| Some(change.spec.as_ref()?.required_level()));
        let properties = Self {
            grows: write.changes.iter().any(|change| change.spec.is_some()),
            // The first standby copies of a service can replace the instances that a guard keeps.
            affects_other_instances: write.origin.standby,
            level: match write.writer {
                crate::CopyWriter::Unnamed => old_rules::MIRRORS,
                crate::CopyWriter::Process(_) | crate::CopyWriter::Claiming(_) => old_rules::CLAIMS,
            },
            ..Self::new(Requirement::Copies(write))
        };
        levels.fold(properties, Self::at)
    }

    fn growing(mut self) -> Self {
        self.grows = true;
        self
    }

    fn affecting_others(mut self) -> Self {
        self.affects_other_instances = true;
        self
    }

    fn at(mut self, level: FeatureLevel) -> Self {
        self.level = self.level.max(level);
        self
    }

    fn with(mut self, mutation: &Mutation) -> Self {
        self.grows |= mutation.grows();
        self.at(mutation.required_level())
    }
}
