//! Requests about the sessions of a token.

use std::time::Duration;

use quorate_model::TokenId;
use quorate_state::{Command, EndLeases, Outcome};

use crate::AccessRequests;
use crate::{Error, WithHeader, route::Retry};

impl AccessRequests<'_> {
    /// Revokes a token. Returns whether it existed, and the number of its sessions of the Consul API, which remain.
    pub async fn revoke_token_and_count_sessions(
        self,
        token: TokenId,
        force: bool,
        time_left: Duration,
    ) -> Result<WithHeader<(bool, usize)>, Error> {
        let deadline = self.registry.shared.deadline(time_left / 2);
        let WithHeader { header, value: existed } = self.revoke_token(token, force, time_left).await?;
        // The token is revoked, so a count that may be outdated is better than a failure.
        let _is_current = self.registry.confirm(&deadline).await;
        let value = (
            existed,
            self.registry.shared.reader.current_view().state.session_count_of(token),
        );
        Ok(WithHeader { header, value })
    }

    /// Ends the sessions and other strict leases of a token, and with `all` also the leases of its registrations.
    /// Returns their number.
    pub async fn end_sessions(self, token: TokenId, all: bool, time_left: Duration) -> Result<WithHeader<u64>, Error> {
        let deadline = self.registry.shared.deadline(time_left);
        let mut after = None;
        let mut value = 0_u64;
        let mut started_at = None;
        loop {
            let command = Command::EndLeases(EndLeases { token, all, after });
            let step = self
                .registry
                .write(&command, Retry::NotIdempotent, &deadline, |outcome| {
                    let Outcome::LeasesEnded(ended) = outcome else {
                        return None;
                    };
                    Some(ended)
                });
            let WithHeader { header, value: ended } = match step.await {
                Ok(step) => step,
                Err(error) if value == 0 => return Err(error),
                Err(error) => {
                    let problem =
                        format!("{value} leases were ended before a step failed ({error}); repeat it for the rest");
                    return Err(Error::OutcomeUnknown { problem });
                }
            };
            value += ended.count;
            // The id of a lease is a revision. A program that still creates leases must not prolong the request.
            let start = *started_at.get_or_insert(header.revision.get());
            after = ended.next.filter(|id| id.get() < start);
            if after.is_none() {
                return Ok(WithHeader { header, value });
            }
        }
    }
}
