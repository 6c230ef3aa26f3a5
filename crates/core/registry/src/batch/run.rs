//! Proposes the log entries of a batch.

use bytes::Bytes;
use futures::future::join_all;
use quorate_consensus::Applied;
use quorate_model::{RequestKey, Revision};
use quorate_state::{Authorization, Command, ItemOutcome, Outcome, Rejection};

use super::{BatchOutcomes, Done, Entry, PackedBatch};
use crate::{
    CallerKey, Error,
    admission::{Cost, Gate},
    consensus_api::ConsensusApi,
    deadline::Deadline,
    route::{Retry, Route},
};

/// The progress of a batch.
#[derive(Debug, Default)]
pub(crate) struct BatchRun {
    /// The outcomes of all items that were proposed, rejected or skipped.
    pub(crate) outcomes: BatchOutcomes,
    /// The highest revision of an applied entry.
    pub(crate) revision: Option<Revision>,
}

/// The outcome of an entry if a caller has lost permissions since it was authorized.
const ACCESS_NARROWED: Outcome = Outcome::Rejected(Rejection::AccessNarrowed);

/// Authorizes the items of a batch.
pub(crate) trait AuthorizeItems: Sync {
    /// Separates the items that the caller may write. `is_repeated` if permissions have changed since the first call.
    fn authorize(&self, items: Entry, is_repeated: bool)
    -> impl Future<Output = Result<AuthorizedItems, Error>> + Send;
}

/// The items that a caller may write.
#[derive(Debug, Default)]
pub(crate) struct AuthorizedItems {
    pub(crate) accepted: Entry,
    pub(crate) refused: BatchOutcomes,
    pub(crate) access: Authorization,
}

/// The dependencies of a batch that is being executed.
pub(crate) struct BatchContext<'a, Q, A> {
    pub(crate) route: &'a Route<Q>,
    pub(crate) gate: &'a Gate,
    /// Provides the view for the cost of each entry.
    pub(crate) consensus: &'a Q,
    pub(crate) caller: CallerKey,
    pub(crate) authorizer: &'a A,
    pub(crate) request_key: Option<RequestKey>,
    pub(crate) deadline: &'a Deadline,
}

/// The result of one log entry.
struct EntryResult {
    /// The positions of the items in the entry.
    positions: Vec<u32>,
    applied: Result<Applied, Error>,
    /// The items that were refused because permissions have changed.
    refused: BatchOutcomes,
}

// === impl BatchRun ===

impl BatchRun {
    /// A batch of which some items were rejected before.
    pub(crate) fn new(refused: BatchOutcomes) -> Self {
        Self {
            outcomes: refused,
            revision: None,
        }
    }

    /// Proposes the entries wave by wave. If an entry of a wave fails, later waves are skipped.
    pub(crate) async fn execute<Q: ConsensusApi, A: AuthorizeItems>(
        mut self,
        packed: PackedBatch,
        access: Authorization,
        context: &BatchContext<'_, Q, A>,
    ) -> Self {
        let PackedBatch { waves, too_large } = packed;
        let max = context.gate.command_len_max();
        let too_large = too_large
            .into_iter()
            .map(|(position, len)| (position, Err(Error::TooLarge { len, max })));
        self.outcomes.extend(too_large);
        let is_only_entry = waves.iter().flatten().count() == 1;
        let mut blocked_by = None;
        for wave in waves {
            if let Some(error) = &blocked_by {
                let skipped = wave.into_iter().flatten();
                self.outcomes
                    .extend(skipped.map(|(position, _)| (position, Err(skipped_after(error)))));
                continue;
            }
            let proposed = wave
                .into_iter()
                .map(|entry| context.propose(entry, access.clone(), is_only_entry));
            blocked_by = self.record_wave(join_all(proposed).await);
        }
        self
    }

    /// Records the outcomes of a wave. Returns the error of an entry that failed.
    fn record_wave(&mut self, results: Vec<EntryResult>) -> Option<Error> {
        let mut blocked_by = None;
        for result in results {
            let EntryResult {
                positions,
                applied,
                refused,
            } = result;
            self.outcomes.extend(refused);
            match applied.and_then(|applied| item_outcomes(applied, positions.len())) {
                Ok((at, items)) => {
                    self.revision = self.revision.max(Some(at));
                    let done = |item: ItemOutcome| Ok(Done::new(item?, at));
                    self.outcomes
                        .extend(positions.into_iter().zip(items.into_iter().map(done)));
                }
                Err(error) => {
                    let failed = positions.into_iter().map(|position| (position, Err(error.clone())));
                    self.outcomes.extend(failed);
                    blocked_by = Some(error);
                }
            }
        }
        blocked_by
    }
}

// === impl BatchContext ===

impl<Q: ConsensusApi, A: AuthorizeItems> BatchContext<'_, Q, A> {
    /// Proposes an entry with its authorization. If that is outdated, authorizes its items again.
    async fn propose(&self, mut items: Entry, mut access: Authorization, is_only_entry: bool) -> EntryResult {
        let mut refused = BatchOutcomes::new();
        loop {
            let positions: Vec<_> = items.iter().map(|(position, _)| *position).collect();
            // Only the bytes stay during the wait, so that the next request reuses the memory of the items.
            let command = self.encode(items, access.clone());
            let mut applied = match command.clone() {
                Ok((bytes, cost)) => self.propose_command(bytes, cost, is_only_entry).await,
                Err(error) => Err(error),
            };
            if matches!(&applied, Ok(applied) if applied.outcome == ACCESS_NARROWED)
                && let Ok(Ok(Command::Batch { items: again, .. })) = command.map(|(bytes, _)| Command::decode(&bytes))
            {
                match self.authorizer.authorize(again, true).await {
                    Ok(authorized) => {
                        items = authorized.accepted;
                        access = authorized.access;
                        refused.extend(authorized.refused);
                        continue;
                    }
                    Err(error) => applied = Err(error),
                }
            }
            return EntryResult {
                positions,
                applied,
                refused,
            };
        }
    }

    fn encode(&self, items: Entry, access: Authorization) -> Result<(Bytes, Cost), Error> {
        let key = self.request_key;
        let command = Command::Batch { key, items };
        self.gate.prepare(self.caller, &command, access, &self.consensus.view())
    }

    async fn propose_command(&self, command: Bytes, cost: Cost, is_only_entry: bool) -> Result<Applied, Error> {
        let _admission = if is_only_entry {
            self.gate.admit(cost, self.deadline).await?
        } else {
            self.gate.reserve(cost, self.deadline).await?
        };
        let retry = self.request_key.map_or(Retry::NotIdempotent, |_| Retry::Idempotent);
        self.route
            .propose_with_cost(command, cost.writes, retry, self.deadline)
            .await
    }
}

/// The error of an item that was skipped because an earlier entry failed with `before`.
fn skipped_after(before: &Error) -> Error {
    if matches!(before, Error::OutcomeUnknown { .. }) {
        // The earlier entry may still be applied, and this item must not be applied before it.
        return Error::DeadlineExceeded;
    }
    before.clone()
}

/// The outcomes of the items of an applied entry, and its revision.
fn item_outcomes(applied: Applied, count: usize) -> Result<(Revision, Vec<ItemOutcome>), Error> {
    let Applied { revision, outcome, .. } = applied;
    if let Outcome::Rejected(rejection) = outcome {
        return Err(rejection.into());
    }
    if let Outcome::Batch(items) = outcome
        && items.len() == count
    {
        return Ok((revision, items));
    }
    Err(Error::outcome_mismatch())
}
