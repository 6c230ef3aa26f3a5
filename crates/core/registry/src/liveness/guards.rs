//! Guard requests: list, raise and drop.

use std::time::Duration;

use quorate_model::{Consistency, GuardScope, GuardTime, Permission, ReadableServices};
use quorate_state::{Command, Effect, Outcome, State};

use crate::OperatorRequests;
use crate::{Error, GuardList, WithHeader, route::Retry};

impl OperatorRequests<'_> {
    /// Lists the raised guards, without those that apply to no service that the caller may read.
    pub async fn list_guards(
        self,
        consistency: Consistency,
        time_left: Duration,
    ) -> Result<WithHeader<GuardList>, Error> {
        let consensus = &self.registry.shared.consensus;
        self.registry
            .read(Permission::Token, consistency, time_left, |state, grants| {
                let readable = grants.readable_for_guards();
                GuardList {
                    guards: grants.visible_guards(state.visible_guards(&readable)),
                    // The last entry may be old, and the leader knows the current log time.
                    now: consensus.log_time().max(state.log_time()),
                }
            })
            .await
    }

    /// The number of guards that `OperatorRequests::list_guards` returns for a state.
    pub(crate) fn visible_guard_count(self, state: &State) -> usize {
        let all = state.raised_guard_count();
        if all == 0 {
            return 0;
        }
        let readable = self.registry.grants(state).readable_for_guards();
        if readable == ReadableServices::All {
            return all;
        }
        let mut counts = self.registry.shared.guard_counts.lock();
        counts.count(state, &readable)
    }

    /// Raises a guard manually. Returns whether anything changed.
    pub async fn raise_guard(
        self,
        scope: GuardScope,
        lasts: GuardTime,
        time_left: Duration,
    ) -> Result<WithHeader<Effect>, Error> {
        let command = Command::RaiseGuard { scope, lasts };
        let deadline = self.registry.shared.deadline(time_left);
        self.registry
            .write(&command, Retry::Idempotent, &deadline, |outcome| {
                let Outcome::GuardRaised { effect } = outcome else {
                    return None;
                };
                Some(effect)
            })
            .await
    }

    /// Drops a guard. Returns whether it was raised.
    pub async fn drop_guard(self, scope: GuardScope, time_left: Duration) -> Result<WithHeader<bool>, Error> {
        let command = Command::DropGuard { scope };
        let deadline = self.registry.shared.deadline(time_left);
        self.registry
            .write(&command, Retry::NotIdempotent, &deadline, |outcome| {
                let Outcome::GuardDropped { existed } = outcome else {
                    return None;
                };
                Some(existed)
            })
            .await
    }
}
