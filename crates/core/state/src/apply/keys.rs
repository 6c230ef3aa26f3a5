//! `WriteKeys` and `Consul`: apply transactions on keys.

mod import;
mod locks;
mod operations;
mod plan;
mod sessions;
mod verbs;

use quorate_model::keys::{Author, Comment, Stamp, StoreSize};

use super::Applied;
use crate::{
    ConsulCommand, Event, ItemOutcome, KeyWrite, MutationOutcome, Outcome, Rejection, Sender, State,
    TransactionOutcome,
    format::transaction_digest,
    leases::{OutcomeKey, RetainedOutcome},
};

pub(super) use locks::grant;
pub(crate) use locks::{LeaseEnd, end_lease};
pub(crate) use sessions::end_failed_sessions;

/// With a request key, looks the outcome up before any validation: the state has changed since the first attempt.
pub(super) fn apply(state: &mut State, write: &KeyWrite, sender: Option<&Sender>) -> Applied {
    write.transaction.check_counts()?;
    let mut events = Vec::new();
    let Some(key) = &write.key else {
        return Ok((execute(state, write, sender, &mut events).into(), events));
    };
    state.leases().check_request_key(key)?;
    state.move_window(key.lease(), key.window_start());
    let digest = transaction_digest(write);
    let outcome_key = OutcomeKey::new(key, write.step.unwrap_or(0));
    if let Some(retained) = state.leases().outcome(&outcome_key) {
        let outcome = (retained.digest == digest).then(|| retained.outcome.clone());
        return Ok((outcome.ok_or(Rejection::KeyReused)?.into(), events));
    }
    // A transaction is not applied if its outcome cannot be retained: a retry would apply it again.
    state.ensure_outcome_capacity(key.lease())?;
    let outcome = execute(state, write, sender, &mut events);
    let retained = RetainedOutcome {
        digest,
        outcome: outcome.clone(),
    };
    state.retain_outcome(outcome_key, retained);
    state.record_lease_use(key.lease());
    Ok((outcome.into(), events))
}

pub(super) fn apply_consul(state: &mut State, command: &ConsulCommand, sender: Option<&Sender>) -> Applied {
    let write = match command {
        ConsulCommand::Write(write) => write,
        ConsulCommand::CreateSession(grant) => return sessions::create(state, grant, sender),
        ConsulCommand::WriteQuery(write) => return state.write_query(write),
        ConsulCommand::ImportToken(token, replaces) => return super::create_token::import(state, token, *replaces),
        ConsulCommand::DestroySession(id) => return Ok(sessions::destroy(state, *id)),
    };
    let stamp = stamp(state, write.written_at_ms, sender, Comment::default());
    locks::remove_past_delays(state);
    let (outcome, plan) = verbs::plan(state, write, stamp)?;
    let mut events = Vec::new();
    if let Some(plan) = plan {
        plan.commit(state, &mut events);
    }
    Ok((Outcome::Verbs(outcome), events))
}

/// `SetStoreSize`. A store that is above the new limit keeps its keys.
pub(super) fn set_store_size(state: &mut State, size: StoreSize) -> (Outcome, Vec<Event>) {
    let outcome = TransactionOutcome {
        changed: state.keys_mut().set_size_max(size).into(),
        ..TransactionOutcome::default()
    };
    (Outcome::Mutated(MutationOutcome::Transacted(outcome)), Vec::new())
}

fn execute(state: &mut State, write: &KeyWrite, sender: Option<&Sender>, events: &mut Vec<Event>) -> ItemOutcome {
    let stamp = stamp(state, write.written_at_ms, sender, write.transaction.comment.clone());
    locks::remove_past_delays(state);
    let plan = operations::plan(state, write, stamp)?;
    plan.check_ended_leases(state, sender)?;
    Ok(MutationOutcome::Transacted(plan.commit(state, events)))
}

fn stamp(state: &State, written_at_ms: u64, sender: Option<&Sender>, comment: Comment) -> Stamp {
    let author = sender.map(|sender| sender.token().map_or(Author::Administrator, Author::Token));
    Stamp::new(state.revision(), Some(written_at_ms), author, comment)
}
