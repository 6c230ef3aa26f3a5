//! A naive model of the state machine: vectors with linear searches, and all counts computed from scratch.

mod access;
mod checks;
mod guards;
mod instances;
mod leases;
mod operator;
mod senders;
mod time;

use quorate_model::{
    ClusterId, Epoch, FeatureLevel, GuardScope, InstanceKey, InstanceParts, Leadership, Lease, MemberId, Override,
    Revision, Role, ServiceKey, ServicePattern, ServiceSettings, Token, TokenId,
};
use quorate_state::{Command, Effect, Event, Guard, ItemOutcome, LapseState, LeaseGrant, Mutation, Outcome, Rejection};

use crate::samples::LEADERSHIP;

/// The state of the model.
#[derive(Debug)]
pub(crate) struct Naive {
    /// Maximum number of retained outcomes.
    pub(crate) outcomes_max: usize,
    pub(crate) level: u8,
    /// The token that has sent the current command, from level 4 on.
    pub(crate) sender_token: Option<TokenId>,
    pub(crate) bootstrapped: Option<(ClusterId, Epoch)>,
    pub(crate) log_time_ms: u64,
    /// How far lapses are aged: until when the last aged one was recent, and its revision.
    pub(crate) aging_cursor: (u64, u64),
    pub(crate) last_member: u64,
    /// Member ids and their nonces, the oldest first.
    pub(crate) nonces: Vec<(u64, u128)>,
    pub(crate) instances: Vec<InstanceParts>,
    /// The encoded subjects of failed probes, with the revision and the token of the last renewal.
    pub(crate) failed_probes: Vec<(Vec<u8>, Revision, Option<TokenId>)>,
    /// The instances that have expired while they were not enabled, each with that revision and its token.
    pub(crate) retained_drains: Vec<(InstanceParts, (Revision, Option<TokenId>))>,
    pub(crate) leases: Vec<NaiveLease>,
    pub(crate) outcomes: Vec<NaiveOutcome>,
    /// The ids of all leases that ever existed.
    pub(crate) granted: Vec<u64>,
    pub(crate) overrides: Vec<Override>,
    pub(crate) settings: Vec<(ServiceKey, ServiceSettings)>,
    pub(crate) guards: Vec<NaiveGuard>,
    /// The members that run checks, and the revision at which they were set.
    pub(crate) probers: Option<(Revision, Vec<MemberId>)>,
    pub(crate) enforced: bool,
    /// The revision at which callers last lost permissions.
    pub(crate) narrowed_at: u64,
    pub(crate) roles: Vec<Role>,
    pub(crate) tokens: Vec<Token>,
    /// The tokens that could save snapshots when the cluster reached level 3.
    pub(crate) backup_tokens: Vec<TokenId>,
}

#[derive(Debug)]
pub(crate) struct NaiveLease {
    pub(crate) lease: Lease,
    pub(crate) window_start: u64,
    pub(crate) last_used: u64,
    /// The revision at which it was last granted, lapsed or revived.
    pub(crate) changed: u64,
    pub(crate) lapsed: Option<LapseState>,
    /// The `register` patterns of its grantor; empty if they are not recorded.
    pub(crate) patterns: Vec<ServicePattern>,
    pub(crate) is_unguarded: bool,
    /// The roles of its token at the grant.
    pub(crate) team: Vec<String>,
    pub(crate) token: Option<TokenId>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NaiveFault {
    pub(crate) at_ms: u64,
    /// Absent for a network fault, and empty for the leases without a token.
    pub(crate) team: Option<Vec<String>>,
    /// The earliest start of a network fault.
    pub(crate) from_ms: u64,
}

#[derive(Debug, Clone)]
pub(crate) struct NaiveGuard {
    /// Empty unless it is confined.
    pub(crate) faults: Vec<NaiveFault>,
    pub(crate) scope: GuardScope,
    pub(crate) state: NaiveGuardState,
    pub(crate) token: Option<TokenId>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum NaiveGuardState {
    Raised(Guard),
    Dropped { revision: u64, at_ms: u64 },
}

#[derive(Debug)]
pub(crate) struct NaiveOutcome {
    pub(crate) lease: u64,
    pub(crate) sequence: u64,
    pub(crate) part: u32,
    /// With the timestamp set to 0.
    pub(crate) mutation: Mutation,
    pub(crate) outcome: ItemOutcome,
}

/// Outcome and events of a command.
type Applied = (Outcome, Vec<Event>);

fn rejected(rejection: Rejection) -> Applied {
    (Outcome::Rejected(rejection), vec![])
}

impl Default for Naive {
    fn default() -> Self {
        Self::with_outcomes_max(usize::MAX)
    }
}

impl Naive {
    pub(crate) fn with_outcomes_max(outcomes_max: usize) -> Self {
        Self {
            outcomes_max,
            bootstrapped: None,
            level: 0,
            sender_token: None,
            log_time_ms: 0,
            aging_cursor: (0, u64::MAX),
            last_member: 0,
            nonces: vec![],
            instances: vec![],
            retained_drains: vec![],
            failed_probes: vec![],
            leases: vec![],
            outcomes: vec![],
            granted: vec![],
            overrides: vec![],
            settings: vec![],
            guards: vec![],
            probers: None,
            enforced: false,
            narrowed_at: 0,
            roles: vec![],
            tokens: vec![],
            backup_tokens: vec![],
        }
    }

    pub(crate) fn get(&self, key: &InstanceKey) -> Option<&InstanceParts> {
        self.instances.iter().find(|instance| instance.key == *key)
    }

    pub(crate) fn apply(&mut self, revision: u64, stamp_ms: u64, command: &Command) -> Applied {
        let now = Revision::new(revision);
        self.log_time_ms = self.log_time_ms.max(stamp_ms);
        self.age_lapses();
        if let Command::Bootstrap {
            cluster_id,
            epoch,
            level,
            enforces_access,
        } = command
        {
            return self.bootstrap(now, (*cluster_id, *epoch), *level, *enforces_access);
        }
        if self.bootstrapped.is_none() {
            return rejected(Rejection::NotBootstrapped);
        }
        let required = required_level(command);
        if self.level < required {
            let reason = format!("it needs feature level {required}: run `quorate upgrade finish`");
            return rejected(Rejection::Invalid { reason });
        }
        let tokens: Vec<_> = self.leases.iter().map(|it| (it.lease.id, it.token)).collect();
        let (outcome, events) = self.execute(now, command);
        for event in &events {
            let (before, after) = match event {
                Event::Put {
                    instance,
                    previous: Some(previous),
                } => (previous, Some(&**instance)),
                Event::Delete { previous } => (previous, None),
                Event::Put { .. }
                | Event::OverrideSet { .. }
                | Event::OverrideCleared { .. }
                | Event::GuardRaised { .. }
                | Event::GuardDropped { .. }
                | Event::Key(_) => continue,
            };
            let lease = tokens.iter().find(|(id, _)| before.lease() == Some(*id));
            self.follow_failed_probes(now, before, after, lease.and_then(|(_, token)| *token));
        }
        (outcome, events)
    }

    fn execute(&mut self, now: Revision, command: &Command) -> Applied {
        match command {
            Command::Bootstrap { .. }
            | Command::Atomic(_)
            | Command::WriteKeys(_)
            | Command::GrantStrictLease(..)
            | Command::Consul(_)
            | Command::WriteCopies(_)
            | Command::EndLeases(_)
            | Command::FailDeniedChecks(..)
            | Command::GrantWithSecret(..)
            | Command::SetRoleIf(..)
            | Command::RecordUse(_)
            | Command::LapseRestoredLeases { .. }
            | Command::SetQuota(..)
            | Command::SetStoreSize(_) => unreachable!("handled by `apply`, or never generated"),
            Command::AllocateMember { nonce } => self.allocate(nonce.get()),
            Command::ClaimMember { id, reserved, nonce } => self.claim(*id, reserved.get(), nonce.get()),
            Command::Mutate(mutation) => match self.mutate(now, mutation) {
                Ok((mutated, events)) => (Outcome::Mutated(mutated), self.with_dropped_guards(now, events)),
                Err(rejection) => rejected(rejection),
            },
            Command::Batch { key, items } => self.batch(now, key.as_ref(), items),
            Command::GrantLease {
                owner,
                incarnation,
                ttl,
                remove_after,
                granted_at_ms,
            } => {
                let grant = LeaseGrant {
                    owner: owner.clone(),
                    incarnation: *incarnation,
                    ttl: *ttl,
                    remove_after: *remove_after,
                    granted_at_ms: *granted_at_ms,
                };
                self.grant(now, &grant, false)
            }
            Command::GrantUnguardedLease(grant) => self.grant(now, grant, true),
            Command::RevokeLease { id } => self.revoke(now, *id),
            Command::SetOverride {
                spec,
                expires_after,
                set_at_ms,
                ..
            } => self.set_override(now, spec, *expires_after, *set_at_ms),
            Command::ClearOverride { target, .. } => self.clear_override(target),
            Command::ExpireOverrides => self.expire_overrides(),
            Command::SetServiceSettings {
                service, patch, reset, ..
            } => self.with_failover_events(|it| it.set_settings(service, patch, *reset)),
            Command::LapseLeases { by, leases } => self.lapse(now, *by, leases),
            Command::ReviveLeases { by, leases } => self.revive(now, *by, leases),
            Command::PassTime => self.pass_time(now),
            Command::RaiseGuard { scope, lasts } => self.raise_by_operator(now, scope, *lasts),
            Command::DropGuard { scope } => self.drop_by_operator(now, scope),
            Command::SetProbers { members } => self.set_probers(now, members),
            Command::ReportChecks {
                probers,
                reporter,
                items,
            } => self.report_checks(now, *probers, *reporter, items),
            Command::RaiseFeatureLevel { by, level } => self.with_failover_events(|it| it.raise_level(*by, *level)),
            Command::SetEnforcement { enforced } => self.set_enforcement(now, *enforced),
            Command::SetRole { role } => self.set_role(now, role),
            Command::DeleteRole { name } => self.delete_role(name),
            Command::CreateToken { token } => self.create_token(token),
            Command::RevokeToken { id } => self.revoke_token(now, *id),
            Command::Login(_) | Command::SetSource(..) => unreachable!("no step has them"),
        }
    }

    fn raise_level(&mut self, by: Leadership, level: FeatureLevel) -> Applied {
        let before = self.level;
        if by == LEADERSHIP {
            self.level = before.max(level.get());
        }
        if before < 3 && self.level >= 3 {
            self.record_backup_tokens();
        }
        let effect = if self.level == before {
            Effect::Unchanged
        } else {
            Effect::Changed
        };
        let level = FeatureLevel::new(self.level);
        (Outcome::FeatureLevelRaised { level, effect }, vec![])
    }

    fn bootstrap(
        &mut self,
        now: Revision,
        identity: (ClusterId, Epoch),
        level: FeatureLevel,
        enforced: bool,
    ) -> Applied {
        if self.bootstrapped.is_none() {
            self.level = level.get();
            self.set_enforcement(now, enforced && self.level >= 2);
        }
        let current = *self.bootstrapped.get_or_insert(identity);
        if current != identity {
            return rejected(Rejection::AlreadyBootstrapped { cluster_id: current.0 });
        }
        self.last_member = self.last_member.max(1);
        (Outcome::Bootstrapped, vec![])
    }

    fn allocate(&mut self, nonce: u128) -> Applied {
        let existing = self
            .nonces
            .iter()
            .find(|stored| stored.1 == nonce)
            .map(|stored| stored.0);
        let id = existing.unwrap_or_else(|| {
            self.last_member += 1;
            self.nonces.push((self.last_member, nonce));
            self.last_member
        });
        let id = MemberId::try_from(id).expect("ids start at 1");
        (Outcome::MemberAllocated(id), vec![])
    }

    fn claim(&mut self, id: MemberId, reserved: u128, nonce: u128) -> Applied {
        if !self.nonces.contains(&(id.get(), nonce)) {
            let has_id = self.nonces.iter().any(|stored| stored.1 == nonce);
            let index = self.nonces.iter().position(|stored| *stored == (id.get(), reserved));
            match index {
                Some(index) if !has_id => self.nonces[index].1 = nonce,
                _ => return rejected(Rejection::NotReserved),
            }
        }
        (Outcome::MemberAllocated(id), vec![])
    }
}

/// Instance ids with a colon need level 1, and access control level 2.
fn required_level(command: &Command) -> u8 {
    let keys: Vec<&InstanceKey> = match command {
        Command::Mutate(mutation) => vec![mutation.key()],
        Command::Batch { items, .. } => items.iter().map(|(_, mutation)| mutation.key()).collect(),
        Command::SetOverride { spec, .. } => spec.target().instance().into_iter().collect(),
        Command::ClearOverride { target, .. } => target.instance().into_iter().collect(),
        Command::ReportChecks { items, .. } => items.iter().map(|item| &item.key).collect(),
        Command::Bootstrap { .. }
        | Command::AllocateMember { .. }
        | Command::GrantLease { .. }
        | Command::RevokeLease { .. }
        | Command::ExpireOverrides
        | Command::SetServiceSettings { .. }
        | Command::ClaimMember { .. }
        | Command::LapseLeases { .. }
        | Command::ReviveLeases { .. }
        | Command::PassTime
        | Command::RaiseGuard { .. }
        | Command::DropGuard { .. }
        | Command::EndLeases(_)
        | Command::FailDeniedChecks(..)
        | Command::GrantWithSecret(..)
        | Command::RecordUse(_)
        | Command::SetRoleIf(..)
        | Command::SetProbers { .. }
        | Command::RaiseFeatureLevel { .. } => vec![],
        Command::SetEnforcement { .. }
        | Command::SetRole { .. }
        | Command::DeleteRole { .. }
        | Command::CreateToken { .. }
        | Command::RevokeToken { .. } => return 2,
        Command::SetQuota(..) => return 4,
        Command::LapseRestoredLeases { .. } | Command::Login(_) | Command::SetSource(..) => return 5,
        Command::Atomic(_)
        | Command::WriteKeys(_)
        | Command::GrantStrictLease(..)
        | Command::GrantUnguardedLease(_)
        | Command::WriteCopies(_)
        | Command::SetStoreSize(_)
        | Command::Consul(_) => {
            return 3;
        }
    };
    u8::from(keys.iter().any(|key| key.id.as_str().contains(':')))
}
