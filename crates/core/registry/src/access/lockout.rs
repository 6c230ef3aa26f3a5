//! Refuses a change that leaves no way to manage access, unless it is forced.

use async_recursion::async_recursion as boxed;
use quorate_model::{ClusterAction, Permission, Role, Token};
use quorate_state::{Access, Command, ConsulCommand};

use crate::AccessRequests;
use crate::{CallerRegistry, Error, deadline::Deadline, registry::Shared};

impl Shared {
    /// Whether this member accepts an administrator token, which does not depend on the tokens of the cluster.
    pub(crate) fn has_admin_token(&self) -> bool {
        self.admin_token.borrow().is_some() || self.secret_token.borrow().is_some()
    }
}

impl CallerRegistry {
    /// The same caller, whose writes skip [`Self::check_lockout`] if `force` is set.
    pub(super) fn with_force(&self, force: bool) -> Self {
        Self {
            may_lock_out: force,
            ..self.clone()
        }
    }
}

impl AccessRequests<'_> {
    /// Follows each authorization of a command. The state machine rejects the command if another change has taken
    /// permissions away since, so two concurrent revocations cannot rely on each other's token.
    pub(crate) async fn check_lockout(self, command: &Command, deadline: &Deadline) -> Result<(), Error> {
        if self.locks_out(command) {
            self.check_other_ways(command, deadline).await?;
        }
        Ok(())
    }

    #[boxed]
    async fn check_other_ways(&self, command: &Command, deadline: &Deadline) -> Result<(), Error> {
        // This member may not know a new token yet.
        self.registry.shared.reader.barrier(deadline).await?;
        if !self.locks_out(command)
            || self
                .registry
                .shared
                .token_uses
                .copy_from_peers(deadline)
                .await
                .has_admin_token
        {
            return Ok(());
        }
        let reason = "this removes the last way to administer the cluster: no valid token would have `access-manage`, \
                      and no member reports a cluster secret or an `admin_token_file`; create another token first, or \
                      overrule this with --force (the field `force` of RevokeToken and SetRole)";
        Err(Error::AccessChangeRefused {
            reason: reason.to_owned(),
        })
    }

    fn locks_out(self, command: &Command) -> bool {
        let may_narrow = matches!(
            command,
            Command::RevokeToken { .. } | Command::SetRole { .. } | Command::SetRoleIf(..)
        );
        if self.registry.may_lock_out
            || !(may_narrow || imported(command).is_some())
            || self.registry.shared.has_admin_token()
        {
            return false;
        }
        let state = self.registry.shared.consensus.view();
        state.access().is_enforced() && !keeps_manager(state.access(), command, self.registry.shared.clock.wall_ms())
    }
}

/// Whether a valid token has `access-manage` after the command.
fn keeps_manager(access: &Access, command: &Command, now_ms: u64) -> bool {
    let permission = Permission::Cluster(ClusterAction::ManageAccess).into();
    let admin = Role::admin();
    let mut roles: Vec<&Role> = access.roles().collect();
    if let Command::SetRole { role } | Command::SetRoleIf(role, _) = command {
        roles.retain(|other| other.name() != role.name());
        roles.push(role);
    }
    roles.push(&admin);
    roles.retain(|role| role.allows(&permission));

    let added = imported(command);
    let removed = if let Command::RevokeToken { id } = command {
        Some(*id)
    } else {
        added.map(|token| token.id)
    };
    let kept = access.tokens_after(None).filter(|token| Some(token.id) != removed);
    let mut tokens = kept.map(|token| &**token).chain(added);
    tokens.any(|token| !token.has_expired(now_ms) && roles.iter().any(|role| token.roles().contains(role.name())))
}

/// The token of an import that may replace an earlier one.
fn imported(command: &Command) -> Option<&Token> {
    if let Command::Consul(command) = command
        && let ConsulCommand::ImportToken(token, true) = &**command
    {
        return Some(token);
    }
    None
}
