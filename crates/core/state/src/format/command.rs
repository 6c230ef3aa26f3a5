//! Stored format of commands.

use quorate_model::{
    ClusterId, Epoch, FeatureLevel, GuardScope, GuardTime, Incarnation, InvalidValue, JoinNonce, Leadership, LeaseId,
    LeaseTtl, MemberId, Owner, RemoveAfter, RequestKey, Revision, Role, RuleKind, Term, keys::LockDelay,
};
use serde::{Deserialize, Serialize};

use super::{
    access::{RoleV1, RoleWithMirrorsV1, SetRoleIfV1, TokenV1, key_rules_v1},
    atomic::AtomicBatchV1,
    check::{CheckOptionsV1, CheckReportV1},
    consul::ConsulCommandV1,
    copies::CopyWriteV1,
    governance::{GovernanceCommandV1, parse_settings, settings_v1},
    guard::GuardScopeV1,
    keys::KeyWriteV1,
    logins::LoginCommandV1,
    mutation::{
        DeregisterV1, DrainV1, ForceAvailabilityV1, MutationV1, RegisterCheckedV1, RegisterV1, RegisterWithLeaseV1,
        ReportCheckV1, SetAvailabilityV1, UpdateV1,
    },
    overrides::{OverrideTargetV1, SetOverrideV1, clear_override_v1, parse_clearing, set_override_v1},
    quota::QuotaV1,
    settings::SettingsPatchV1,
    value::{ServiceKeyV1, Text, optional_text, parse_optional},
};
use crate::{CheckReport, Command, LeaseGrant, Mutation};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum CommandV1 {
    Bootstrap {
        cluster_id: u128,
        epoch: u64,
    },
    AllocateMember {
        nonce: u128,
    },
    Register(RegisterV1),
    Update(UpdateV1),
    Deregister(DeregisterV1),
    SetAvailability(SetAvailabilityV1),
    Batch {
        key: Option<RequestKeyV1>,
        items: Vec<(u32, MutationV1)>,
    },
    GrantLease(GrantV1),
    RevokeLease {
        id: u64,
    },
    SetOverride(SetOverrideV1<OverrideTargetV1>),
    ClearOverride {
        target: OverrideTargetV1,
    },
    ExpireOverrides,
    SetServiceSettings {
        service: ServiceKeyV1,
        patch: SettingsPatchV1,
        reset: bool,
    },
    ClaimMember {
        id: u64,
        reserved: u128,
        nonce: u128,
    },
    RegisterWithLease(RegisterWithLeaseV1),
    Drain(DrainV1),
    /// A grant with a `remove_after` that differs from the default of twice the TTL.
    GrantLeaseRemoveAfter {
        grant: GrantV1,
        remove_after_ms: u64,
    },
    LapseLeases {
        by: LeadershipV1,
        leases: Vec<(u64, u64)>,
    },
    ReviveLeases {
        by: LeadershipV1,
        leases: Vec<(u64, u64)>,
    },
    PassTime,
    RaiseGuard {
        scope: GuardScopeV1,
        lasts_ms: u64,
    },
    DropGuard {
        scope: GuardScopeV1,
    },
    RegisterChecked(RegisterCheckedV1),
    ReportCheck(ReportCheckV1),
    SetProbers {
        members: Vec<u64>,
    },
    ReportChecks(ReportChecksV1),
    /// Bootstrap of a cluster above feature level 0.
    BootstrapAtLevel {
        cluster_id: u128,
        epoch: u64,
        level: u8,
    },
    RaiseFeatureLevel {
        by: LeadershipV1,
        level: u8,
    },
    SetEnforcement {
        enforced: bool,
    },
    SetRole(RoleV1),
    DeleteRole(Text),
    CreateToken(TokenV1),
    RevokeToken {
        id: u64,
    },
    RegisterWithOptions(RegisterCheckedV1, Vec<CheckOptionsV1>),
    Atomic(AtomicBatchV1),
    WriteKeys(KeyWriteV1),
    /// With the lock delay in milliseconds.
    GrantStrictLease(GrantV1, u64),
    SetStoreSize(u64),
    SetRoleWithKeys(RoleV1, Vec<Text>),
    Consul(ConsulCommandV1),
    /// The cluster id, the epoch and the level of a cluster that enforces access.
    BootstrapEnforced(u128, u64, u8),
    Governance(GovernanceCommandV1),
    ForceAvailability(ForceAvailabilityV1),
    /// With the milliseconds from the lapse to the removal.
    GrantUnguardedLease(GrantV1, u64),
    WriteCopies(CopyWriteV1),
    SetRoleWithMirrors(RoleWithMirrorsV1),
    RecordXdsUse,
    EndLeases(super::lease::EndLeasesV1),
    SetRoleIf(SetRoleIfV1),
    SetQuota(QuotaV1),
    /// A lease, and the revision of its lapse.
    FailDeniedChecks(u64, Option<u64>),
    /// With whether the mirror exists.
    RecordMirrorUse(super::recorded_use::MirrorUseV1, bool),
    RecordLateCommit(u64),
    /// With the milliseconds from the lapse to the removal, and the hash.
    GrantWithSecret(GrantV1, u64, u64),
    /// In seconds.
    RecordClientBound(u32),
    LapseRestoredLeases(LeadershipV1, Vec<(u64, u64)>),
    /// Milliseconds since the Unix epoch.
    RecordBackup(u64),
    Login(Box<LoginCommandV1>),
    /// An object and its source.
    SetSource(Text, Text),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ReportChecksV1 {
    probers: u64,
    reporter: u64,
    items: Vec<CheckReportV1>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct GrantV1 {
    owner: Option<Text>,
    incarnation: u64,
    ttl_ms: u64,
    granted_at_ms: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct LeadershipV1 {
    term: u64,
    leader: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RequestKeyV1 {
    lease: u64,
    sequence: u64,
    acked_below: u64,
}

// === impl CommandV1 ===

impl From<&Command> for CommandV1 {
    fn from(command: &Command) -> Self {
        match command {
            Command::Bootstrap {
                cluster_id,
                epoch,
                level,
                enforces_access,
            } => bootstrap_v1(*cluster_id, *epoch, *level, *enforces_access),
            Command::AllocateMember { nonce } => Self::AllocateMember { nonce: nonce.get() },
            Command::Mutate(mutation) => MutationV1::from(mutation).into(),
            Command::Atomic(batch) => Self::Atomic(batch.as_ref().into()),
            Command::Batch { key, items } => batch_v1(key.as_ref(), items),
            Command::GrantLease {
                owner,
                incarnation,
                ttl,
                remove_after,
                granted_at_ms,
            } => {
                let grant = grant_v1(owner.as_ref(), *incarnation, *ttl, *granted_at_ms);
                grant.into_command(*ttl, *remove_after)
            }
            Command::EndLeases(request) => Self::EndLeases(request.into()),
            Command::RevokeLease { id } => Self::RevokeLease { id: id.get() },
            Command::SetOverride {
                spec,
                expires_after,
                set_at_ms,
                force,
            } => set_override_v1(spec, *expires_after, *set_at_ms, *force),
            Command::ClearOverride { target, force } => clear_override_v1(target, *force),
            Command::ExpireOverrides => Self::ExpireOverrides,
            Command::SetServiceSettings {
                service,
                patch,
                min_available,
                reset,
            } => settings_v1(service, patch, *min_available, *reset),
            Command::ClaimMember { id, reserved, nonce } => claim_v1(*id, *reserved, *nonce),
            Command::LapseLeases { by, leases } => lapse_leases_v1(*by, leases),
            Command::LapseRestoredLeases { by, leases } => Self::LapseRestoredLeases((*by).into(), leases_v1(leases)),
            Command::ReviveLeases { by, leases } => revive_leases_v1(*by, leases),
            Command::FailDeniedChecks(id, lapse) => Self::FailDeniedChecks(id.get(), lapse.map(Revision::get)),
            Command::RecordUse(used) => used.into(),
            Command::PassTime => Self::PassTime,
            Command::RaiseGuard { scope, lasts } => raise_guard_v1(scope, *lasts),
            Command::DropGuard { scope } => Self::DropGuard { scope: scope.into() },
            Command::SetProbers { members } => set_probers_v1(members),
            Command::ReportChecks {
                probers,
                reporter,
                items,
            } => Self::ReportChecks(ReportChecksV1::new(*probers, *reporter, items)),
            Command::RaiseFeatureLevel { by, level } => raise_v1(*by, *level),
            Command::SetEnforcement { enforced } => Self::SetEnforcement { enforced: *enforced },
            Command::SetRole { role } => set_role_v1(role),
            Command::SetRoleIf(role, expected) => Self::SetRoleIf(SetRoleIfV1::new(role, *expected)),
            Command::DeleteRole { name } => Self::DeleteRole(name.as_str().into()),
            Command::CreateToken { token } => Self::CreateToken(token.into()),
            Command::RevokeToken { id } => Self::RevokeToken { id: id.get() },
            Command::WriteKeys(write) => Self::WriteKeys(write.as_ref().into()),
            Command::GrantStrictLease(grant, lock_delay) => Self::GrantStrictLease(grant.into(), lock_delay.as_ms()),
            Command::GrantUnguardedLease(grant) => Self::GrantUnguardedLease(grant.into(), grant.remove_after.as_ms()),
            Command::GrantWithSecret(it, hash) => Self::GrantWithSecret(it.into(), it.remove_after.as_ms(), hash.get()),
            Command::SetQuota(pattern, limits) => Self::SetQuota(QuotaV1::new(pattern, *limits)),
            Command::SetStoreSize(size) => Self::SetStoreSize(size.get()),
            Command::Consul(command) => Self::Consul(command.as_ref().into()),
            Command::WriteCopies(write) => super::copies::write_v1(write),
            Command::Login(command) => Self::Login(Box::new(command.as_ref().into())),
            Command::SetSource(object, source) => Self::SetSource(object.to_string().into(), source.as_str().into()),
        }
    }
}

impl TryFrom<CommandV1> for Command {
    type Error = InvalidValue;

    fn try_from(command: CommandV1) -> Result<Self, InvalidValue> {
        let mutate = |mutation: MutationV1| mutation.try_into().map(Self::Mutate);
        Ok(match command {
            CommandV1::Bootstrap { cluster_id, epoch } => parse_bootstrap(cluster_id, epoch, 0, false),
            CommandV1::BootstrapAtLevel {
                cluster_id,
                epoch,
                level,
            } => parse_bootstrap(cluster_id, epoch, level, false),
            CommandV1::BootstrapEnforced(cluster_id, epoch, level) => parse_bootstrap(cluster_id, epoch, level, true),
            CommandV1::RaiseFeatureLevel { by, level } => parse_raise(by, level)?,
            CommandV1::AllocateMember { nonce } => parse_allocation(nonce),
            CommandV1::Register(register) => mutate(MutationV1::Register(register))?,
            CommandV1::Update(update) => mutate(MutationV1::Update(update))?,
            CommandV1::Deregister(deregister) => mutate(MutationV1::Deregister(deregister))?,
            CommandV1::SetAvailability(set) => mutate(MutationV1::SetAvailability(set))?,
            CommandV1::RegisterWithLease(register) => mutate(MutationV1::RegisterWithLease(register))?,
            CommandV1::ForceAvailability(force) => mutate(MutationV1::ForceAvailability(force))?,
            CommandV1::Drain(drain) => mutate(MutationV1::Drain(drain))?,
            CommandV1::RegisterChecked(checked) => mutate(MutationV1::RegisterChecked(checked))?,
            CommandV1::RegisterWithOptions(base, options) => mutate(MutationV1::RegisterWithOptions(base, options))?,
            CommandV1::Atomic(batch) => Self::Atomic(Box::new(batch.try_into()?)),
            CommandV1::ReportCheck(report) => mutate(MutationV1::ReportCheck(report))?,
            CommandV1::Batch { key, items } => Self::Batch {
                key: key.map(TryInto::try_into).transpose()?,
                items: parse_items(items)?,
            },
            CommandV1::GrantLease(grant) => grant.parse(None)?,
            CommandV1::GrantLeaseRemoveAfter { grant, remove_after_ms } => grant.parse(Some(remove_after_ms))?,
            CommandV1::FailDeniedChecks(id, at) => Self::FailDeniedChecks(LeaseId::new(id), at.map(Revision::new)),
            CommandV1::EndLeases(request) => Self::EndLeases(request.try_into()?),
            CommandV1::RevokeLease { id } => Self::RevokeLease { id: LeaseId::new(id) },
            CommandV1::SetOverride(set) => set.parse(false)?,
            CommandV1::ClearOverride { target } => parse_clearing(target, false)?,
            CommandV1::ExpireOverrides => Self::ExpireOverrides,
            CommandV1::SetServiceSettings { service, patch, reset } => parse_settings(service, patch, None, reset)?,
            CommandV1::ClaimMember { id, reserved, nonce } => parse_claim(id, reserved, nonce)?,
            CommandV1::LapseLeases { by, leases } => parse_lapse(by.try_into()?, leases),
            CommandV1::ReviveLeases { by, leases } => parse_revival(by.try_into()?, leases),
            CommandV1::LapseRestoredLeases(by, leases) => parse_restored_lapse(by.try_into()?, leases),
            CommandV1::RecordClientBound(seconds) => Self::RecordUse(crate::RecordedUse::ClientBound(seconds)),
            CommandV1::RecordBackup(at_ms) => Self::RecordUse(crate::RecordedUse::Backup(at_ms)),
            CommandV1::RecordXdsUse => Self::RecordUse(crate::RecordedUse::Xds),
            CommandV1::RecordMirrorUse(mirror, exists) => mirror.into_command(exists)?,
            CommandV1::RecordLateCommit(from_ms) => Self::RecordUse(crate::RecordedUse::LateCommit(from_ms)),
            CommandV1::PassTime => Self::PassTime,
            CommandV1::RaiseGuard { scope, lasts_ms } => parse_raise_guard(scope, lasts_ms)?,
            CommandV1::DropGuard { scope } => scope.try_into().map(|scope| Self::DropGuard { scope })?,
            CommandV1::SetProbers { members } => parse_each(members).map(|members| Self::SetProbers { members })?,
            CommandV1::ReportChecks(report) => report.parse()?,
            CommandV1::SetEnforcement { enforced } => Self::SetEnforcement { enforced },
            CommandV1::SetRole(role) => Self::SetRole { role: role.try_into()? },
            CommandV1::SetRoleIf(set) => set.parse()?,
            CommandV1::DeleteRole(name) => name.as_str().try_into().map(|name| Self::DeleteRole { name })?,
            CommandV1::CreateToken(token) => token.try_into().map(|token| Self::CreateToken { token })?,
            CommandV1::RevokeToken { id } => id.try_into().map(|id| Self::RevokeToken { id })?,
            CommandV1::WriteKeys(write) => Self::WriteKeys(Box::new(write.try_into()?)),
            CommandV1::GrantStrictLease(grant, lock_delay_ms) => grant.parse_strict(lock_delay_ms)?,
            CommandV1::GrantUnguardedLease(grant, ms) => Self::GrantUnguardedLease(grant.parse_terms(Some(ms))?),
            CommandV1::GrantWithSecret(grant, ms, hash) => grant.parse_with_secret(ms, hash)?,
            CommandV1::Consul(command) => Self::Consul(Box::new(command.try_into()?)),
            CommandV1::Governance(command) => command.try_into()?,
            CommandV1::WriteCopies(write) => Self::WriteCopies(Box::new(write.try_into()?)),
            CommandV1::SetRoleWithMirrors(role) => role.try_into().map(|role| Self::SetRole { role })?,
            CommandV1::Login(command) => Self::Login(Box::new((*command).try_into()?)),
            CommandV1::SetSource(object, source) => Self::SetSource(object.parse()?, source.parse()?),
            CommandV1::SetQuota(quota) => quota.parse(Self::SetQuota)?,
            CommandV1::SetStoreSize(size) => Self::SetStoreSize(size.try_into()?),
            CommandV1::SetRoleWithKeys(role, keys) => role.with_key_rules(&keys).map(|role| Self::SetRole { role })?,
        })
    }
}

/// Uses the format of the first release for feature level 0.
fn bootstrap_v1(cluster_id: ClusterId, epoch: Epoch, level: FeatureLevel, enforces_access: bool) -> CommandV1 {
    let cluster_id = cluster_id.get();
    let epoch = epoch.get();
    if enforces_access {
        return CommandV1::BootstrapEnforced(cluster_id, epoch, level.get());
    }
    if level == FeatureLevel::ZERO {
        return CommandV1::Bootstrap { cluster_id, epoch };
    }
    let level = level.get();
    CommandV1::BootstrapAtLevel {
        cluster_id,
        epoch,
        level,
    }
}

fn parse_bootstrap(cluster_id: u128, epoch: u64, level: u8, enforces_access: bool) -> Command {
    Command::Bootstrap {
        cluster_id: ClusterId::new(cluster_id),
        epoch: Epoch::new(epoch),
        level: FeatureLevel::new(level),
        enforces_access,
    }
}

fn revive_leases_v1(by: Leadership, leases: &[(LeaseId, Revision)]) -> CommandV1 {
    let by = by.into();
    let leases = leases_v1(leases);
    CommandV1::ReviveLeases { by, leases }
}

fn grant_v1(owner: Option<&Owner>, incarnation: Incarnation, ttl: LeaseTtl, granted_at_ms: u64) -> GrantV1 {
    GrantV1 {
        owner: optional_text(owner),
        incarnation: incarnation.get(),
        ttl_ms: ttl.as_ms(),
        granted_at_ms,
    }
}

fn lapse_leases_v1(by: Leadership, leases: &[(LeaseId, Revision)]) -> CommandV1 {
    CommandV1::LapseLeases {
        by: by.into(),
        leases: leases_v1(leases),
    }
}

fn set_role_v1(role: &Role) -> CommandV1 {
    match key_rules_v1(role) {
        _ if role.sets(RuleKind::Mirror) => CommandV1::SetRoleWithMirrors(role.into()),
        Some(rules) => CommandV1::SetRoleWithKeys(role.into(), rules),
        None => CommandV1::SetRole(role.into()),
    }
}

fn batch_v1(key: Option<&RequestKey>, items: &[(u32, Mutation)]) -> CommandV1 {
    CommandV1::Batch {
        key: key.map(RequestKeyV1::from),
        items: items.iter().map(|(part, item)| (*part, item.into())).collect(),
    }
}

fn claim_v1(id: MemberId, reserved: JoinNonce, nonce: JoinNonce) -> CommandV1 {
    CommandV1::ClaimMember {
        id: id.get(),
        reserved: reserved.get(),
        nonce: nonce.get(),
    }
}

fn parse_allocation(nonce: u128) -> Command {
    let nonce = JoinNonce::new(nonce);
    Command::AllocateMember { nonce }
}

fn parse_claim(id: u64, reserved: u128, nonce: u128) -> Result<Command, InvalidValue> {
    Ok(Command::ClaimMember {
        id: id.try_into()?,
        reserved: JoinNonce::new(reserved),
        nonce: JoinNonce::new(nonce),
    })
}

fn parse_raise(by: LeadershipV1, level: u8) -> Result<Command, InvalidValue> {
    Ok(Command::RaiseFeatureLevel {
        by: by.try_into()?,
        level: FeatureLevel::new(level),
    })
}

fn raise_v1(by: Leadership, level: FeatureLevel) -> CommandV1 {
    let level = level.get();
    CommandV1::RaiseFeatureLevel { by: by.into(), level }
}

fn raise_guard_v1(scope: &GuardScope, lasts: GuardTime) -> CommandV1 {
    CommandV1::RaiseGuard {
        scope: scope.into(),
        lasts_ms: lasts.as_ms(),
    }
}

fn parse_raise_guard(scope: GuardScopeV1, lasts_ms: u64) -> Result<Command, InvalidValue> {
    Ok(Command::RaiseGuard {
        scope: scope.try_into()?,
        lasts: GuardTime::from_ms(lasts_ms)?,
    })
}

fn leases_v1(leases: &[(LeaseId, Revision)]) -> Vec<(u64, u64)> {
    leases.iter().map(|(id, since)| (id.get(), since.get())).collect()
}

fn parse_lapse(by: Leadership, leases: Vec<(u64, u64)>) -> Command {
    let leases = parse_leases(leases);
    Command::LapseLeases { by, leases }
}

fn parse_revival(by: Leadership, leases: Vec<(u64, u64)>) -> Command {
    let leases = parse_leases(leases);
    Command::ReviveLeases { by, leases }
}

fn parse_restored_lapse(by: Leadership, leases: Vec<(u64, u64)>) -> Command {
    let leases = parse_leases(leases);
    Command::LapseRestoredLeases { by, leases }
}

fn parse_leases(leases: Vec<(u64, u64)>) -> Vec<(LeaseId, Revision)> {
    let leases = leases.into_iter();
    leases
        .map(|(id, since)| (LeaseId::new(id), Revision::new(since)))
        .collect()
}

// === impl GrantV1 ===

impl From<&LeaseGrant> for GrantV1 {
    fn from(grant: &LeaseGrant) -> Self {
        Self {
            owner: optional_text(grant.owner.as_ref()),
            incarnation: grant.incarnation.get(),
            ttl_ms: grant.ttl.as_ms(),
            granted_at_ms: grant.granted_at_ms,
        }
    }
}

impl GrantV1 {
    /// A strict lease is removed when it lapses, so its `remove_after` is not stored.
    fn parse_strict(self, lock_delay_ms: u64) -> Result<Command, InvalidValue> {
        let grant = self.parse_terms(None)?;
        Ok(Command::GrantStrictLease(grant, LockDelay::from_ms(lock_delay_ms)?))
    }

    fn parse_with_secret(self, remove_after_ms: u64, hash: u64) -> Result<Command, InvalidValue> {
        let grant = self.parse_terms(Some(remove_after_ms))?;
        Ok(Command::GrantWithSecret(grant, hash.try_into()?))
    }

    fn into_command(self, ttl: LeaseTtl, remove_after: RemoveAfter) -> CommandV1 {
        if remove_after == RemoveAfter::default_for(ttl) {
            return CommandV1::GrantLease(self);
        }
        CommandV1::GrantLeaseRemoveAfter {
            grant: self,
            remove_after_ms: remove_after.as_ms(),
        }
    }

    fn parse(self, remove_after_ms: Option<u64>) -> Result<Command, InvalidValue> {
        let grant = self.parse_terms(remove_after_ms)?;
        Ok(Command::GrantLease {
            owner: grant.owner,
            incarnation: grant.incarnation,
            ttl: grant.ttl,
            remove_after: grant.remove_after,
            granted_at_ms: grant.granted_at_ms,
        })
    }

    /// Converts the grant. `remove_after` is twice the TTL, if absent.
    fn parse_terms(self, remove_after_ms: Option<u64>) -> Result<LeaseGrant, InvalidValue> {
        let ttl = LeaseTtl::from_ms(self.ttl_ms)?;
        let remove_after = remove_after_ms.map(RemoveAfter::from_ms).transpose()?;
        Ok(LeaseGrant {
            owner: parse_optional(self.owner)?,
            incarnation: self.incarnation.try_into()?,
            ttl,
            remove_after: remove_after.unwrap_or_else(|| RemoveAfter::default_for(ttl)),
            granted_at_ms: self.granted_at_ms,
        })
    }
}

// === impl ReportChecksV1 ===

impl ReportChecksV1 {
    fn new(probers: Revision, reporter: MemberId, items: &[CheckReport]) -> Self {
        Self {
            probers: probers.get(),
            reporter: reporter.get(),
            items: items.iter().map(CheckReportV1::from).collect(),
        }
    }

    fn parse(self) -> Result<Command, InvalidValue> {
        Ok(Command::ReportChecks {
            probers: Revision::new(self.probers),
            reporter: self.reporter.try_into()?,
            items: parse_each(self.items)?,
        })
    }
}

// === impl LeadershipV1 ===

impl From<Leadership> for LeadershipV1 {
    fn from(leadership: Leadership) -> Self {
        Self {
            term: leadership.term.get(),
            leader: leadership.leader.get(),
        }
    }
}

impl TryFrom<LeadershipV1> for Leadership {
    type Error = InvalidValue;

    fn try_from(leadership: LeadershipV1) -> Result<Self, InvalidValue> {
        Ok(Self {
            term: Term::new(leadership.term),
            leader: leadership.leader.try_into()?,
        })
    }
}

fn set_probers_v1(members: &[MemberId]) -> CommandV1 {
    let members = members.iter().map(|member| member.get()).collect();
    CommandV1::SetProbers { members }
}

fn parse_each<N, T: TryFrom<N, Error = InvalidValue>>(values: Vec<N>) -> Result<Vec<T>, InvalidValue> {
    values.into_iter().map(T::try_from).collect()
}

fn parse_items(items: Vec<(u32, MutationV1)>) -> Result<Vec<(u32, Mutation)>, InvalidValue> {
    let items = items.into_iter().map(|(part, item)| Ok((part, item.try_into()?)));
    items.collect()
}

/// A single mutation has its own variant, as before batches existed.
impl From<MutationV1> for CommandV1 {
    fn from(mutation: MutationV1) -> Self {
        match mutation {
            MutationV1::Register(register) => Self::Register(register),
            MutationV1::Update(update) => Self::Update(update),
            MutationV1::Deregister(deregister) => Self::Deregister(deregister),
            MutationV1::SetAvailability(set) => Self::SetAvailability(set),
            MutationV1::RegisterWithLease(register) => Self::RegisterWithLease(register),
            MutationV1::Drain(drain) => Self::Drain(drain),
            MutationV1::RegisterChecked(checked) => Self::RegisterChecked(checked),
            MutationV1::RegisterWithOptions(checked, options) => Self::RegisterWithOptions(checked, options),
            MutationV1::ReportCheck(report) => Self::ReportCheck(report),
            MutationV1::ForceAvailability(force) => Self::ForceAvailability(force),
        }
    }
}

// === impl RequestKeyV1 ===

impl From<&RequestKey> for RequestKeyV1 {
    fn from(key: &RequestKey) -> Self {
        Self {
            lease: key.lease().get(),
            sequence: key.sequence().get(),
            acked_below: key.acked_below().get(),
        }
    }
}

impl TryFrom<RequestKeyV1> for RequestKey {
    type Error = InvalidValue;

    fn try_from(key: RequestKeyV1) -> Result<Self, InvalidValue> {
        Self::new(
            LeaseId::new(key.lease),
            key.sequence.try_into()?,
            key.acked_below.try_into()?,
        )
    }
}
