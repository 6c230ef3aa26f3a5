//! The permissions of a watcher, which may change while its stream is open.

use std::time::Duration;

use quorate_model::{
    Consistency, Permission, ReadableServices, Revision, ServiceAction, VisibleTarget, WatchScope, WatchTarget,
};
use quorate_state::Rejection;

use crate::{CallerRegistry, Error};

/// How long the authorization of a subscription may take, if this member has to catch up for it.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);

/// The permissions of a watcher.
#[derive(Debug)]
pub(super) struct WatchAccess {
    caller: CallerRegistry,
    /// The revision of the access rules by which the subscriptions were judged.
    judged_by: Option<Revision>,
    /// The wall-clock time at which the token expires.
    expires_at_ms: Option<u64>,
}

// === impl WatchAccess ===

impl WatchAccess {
    pub(super) fn new(caller: CallerRegistry) -> Self {
        let mut access = Self {
            caller,
            judged_by: None,
            expires_at_ms: None,
        };
        access.follow();
        access
    }

    pub(super) fn caller(&self) -> &CallerRegistry {
        &self.caller
    }

    /// Authorizes a subscription, and returns the services that the watcher may read.
    pub(super) async fn authorize(&mut self, scope: &WatchScope) -> Result<ReadableServices, Error> {
        let permission = permission(scope);
        let deadline = self.caller.deadline(TIMEOUT);
        let (_, grants) = self
            .caller
            .authorize_read(permission, Consistency::Stale, &deadline)
            .await?;
        self.read_expiry();
        Ok(grants.readable())
    }

    /// Follows an authorization, during which this member may have learned of the token without a change of the rules.
    pub(super) fn read_expiry(&mut self) {
        self.expires_at_ms = self.expires_at_ms.or_else(|| self.caller.token_expiry_ms());
    }

    /// Whether the watcher may have lost permissions since the last call of [`WatchAccess::follow`].
    pub(super) fn may_have_narrowed(&self) -> bool {
        let has_expired = || self.expires_at_ms.is_some_and(|at| at <= self.caller.clock().wall_ms());
        self.caller.access_rules() != self.judged_by || has_expired() || self.caller.has_lost_token()
    }

    /// See [`CallerRegistry::admin_token_revoked`].
    pub(super) async fn admin_token_revoked(&self) -> Error {
        self.caller.admin_token_revoked().await
    }

    /// Returns an error if the watcher needs a token, and has no valid one.
    pub(super) fn check_token(&self) -> Result<(), Error> {
        self.caller.check_still_allowed(Permission::Token)
    }

    /// Follows the current access rules. The subscriptions have to be checked by them.
    pub(super) fn follow(&mut self) {
        self.judged_by = self.caller.access_rules();
        self.expires_at_ms = self.caller.token_expiry_ms();
    }

    /// Returns an error if the watcher may no longer receive the changes of a subscription, or others than before.
    pub(super) fn check(&self, watched: &VisibleTarget) -> Result<(), Error> {
        let grants = self.caller.judge_current(permission(&watched.scope))?;
        let target = WatchTarget {
            scope: watched.scope.clone(),
            filter: watched.filter.clone(),
        };
        if VisibleTarget::new(target, &grants.readable()) == *watched {
            return Ok(());
        }
        // The client subscribes again, and receives the services that it may still read.
        Err(Rejection::AccessNarrowed.into())
    }
}

fn permission(scope: &WatchScope) -> Permission {
    match scope {
        WatchScope::Service(key) => Permission::Service(ServiceAction::Read, key.clone()),
        WatchScope::Prefix(..) | WatchScope::Namespace(_) => Permission::Token,
    }
}
