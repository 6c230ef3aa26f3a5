//! Derives the target list of this member from the state.

use std::{sync::Arc, time::Duration};

use quorate_model::{LogIndex, MemberId, ServiceKey};
use quorate_prober::{CheckTarget, TargetList};
use quorate_state::{Probers, Service, State};
use tokio::{sync::watch, time::sleep};

use crate::consensus_api::ConsensusApi;

/// How long changes are collected before the list is updated: probes need not start any sooner.
const BATCH_DELAY: Duration = Duration::from_millis(50);

/// Services that are processed before the task yields.
const SERVICES_PER_CHUNK: usize = 64;

/// Publishes a new list whenever the state requires one. Never returns.
pub(super) async fn run<Q: ConsensusApi>(own: MemberId, consensus: Q, lists: watch::Sender<Arc<TargetList>>) {
    let mut before = Arc::new(State::new());
    loop {
        let view = consensus.view();
        let last = Arc::clone(&lists.borrow());
        if let Some(next) = next_list(own, &before, &view, &last).await {
            lists.send_replace(Arc::new(next));
        }
        before = view;
        if consensus
            .wait_applied(LogIndex::new(before.applied().get() + 1))
            .await
            .is_err()
        {
            // The node is shutting down and cancels this task.
            return std::future::pending().await;
        }
        sleep(BATCH_DELAY).await;
    }
}

/// Returns the list for `view` if it differs from `last`, the list for `before`.
async fn next_list(own: MemberId, before: &State, view: &State, last: &TargetList) -> Option<TargetList> {
    let probers = view.probers()?;
    let is_same_assignment = before.probers() == Some(probers) && before.cluster() == view.cluster();
    if !is_same_assignment || before.access().roles().ne(view.access().roles()) {
        return Some(build_list(own, probers, view).await);
    }
    let mut next: Option<TargetList> = None;
    for (count, (key, service)) in view.service_changes(before).enumerate() {
        let targets = service.map_or_else(Vec::new, |service| targets(own, probers, view, service));
        let newest = next.as_ref().unwrap_or(last);
        let is_same = newest.services.get(key).map_or(&[][..], |targets| targets) == targets;
        if !is_same {
            set_targets(next.get_or_insert_with(|| last.clone()), key, targets);
        }
        yield_between_chunks(count).await;
    }
    next
}

async fn build_list(own: MemberId, probers: &Probers, view: &State) -> TargetList {
    let mut list = TargetList {
        assignment: probers.revision(),
        ..TargetList::default()
    };
    for (count, service) in view.all_services().enumerate() {
        set_targets(&mut list, service.key(), targets(own, probers, view, service));
        yield_between_chunks(count).await;
    }
    list
}

async fn yield_between_chunks(count: usize) {
    if count % SERVICES_PER_CHUNK == SERVICES_PER_CHUNK - 1 {
        tokio::task::yield_now().await;
    }
}

fn set_targets(list: &mut TargetList, key: &ServiceKey, targets: Vec<CheckTarget>) {
    if targets.is_empty() {
        list.services.remove(key);
    } else {
        list.services.insert(key.clone(), targets.into());
    }
}

/// Returns the checks of a service that this member runs.
fn targets(own: MemberId, probers: &Probers, view: &State, service: &Service) -> Vec<CheckTarget> {
    let mut targets = Vec::new();
    let mut team = None;
    for instance in service.instances() {
        for (index, (check, state)) in instance.checks().enumerate() {
            let is_own = || probers.of(instance.key(), &check.name, check.vantage).contains(&own);
            if check.probe.is_active() && is_own() {
                targets.push(CheckTarget {
                    instance: Arc::clone(instance),
                    check_index: index,
                    vote: state.vote_of(own),
                    team: *team.get_or_insert_with(|| view.access().team_of(service.key())),
                });
            }
        }
    }
    targets
}

#[cfg(test)]
mod tests;
