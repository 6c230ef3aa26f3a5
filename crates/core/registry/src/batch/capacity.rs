//! Rejects writes of a batch that would exceed a capacity limit before they take up space in the log.

use quorate_model::Consistency;
use quorate_state::{Mutation, Rejection, State};

use super::{BatchOutcomes, Entry};
use crate::{
    Error,
    consensus_api::ConsensusApi,
    deadline::Deadline,
    read::{ReadView, Reader},
};

/// Splits `mutations` into accepted and rejected ones. Uses the current view; if any mutation is rejected by it, a
/// linearizable one, because this member may lag behind. Each mutation is checked alone: whether all accepted ones fit
/// together is decided when they are applied.
pub(crate) async fn reject_without_capacity<Q: ConsensusApi>(
    mutations: Entry,
    reader: &Reader<Q>,
    deadline: &Deadline,
) -> Result<(Entry, BatchOutcomes), Error> {
    let has_capacity = |state: &State| mutations.iter().all(|(_, mutation)| check(state, mutation).is_ok());
    if has_capacity(&reader.current_view().state) {
        return Ok((mutations, BatchOutcomes::new()));
    }
    let ReadView { state, .. } = reader.read(Consistency::Linearizable, deadline).await?;
    let mut accepted = Entry::with_capacity(mutations.len());
    let mut refused = BatchOutcomes::new();
    for (position, mutation) in mutations {
        match check(&state, &mutation) {
            Ok(()) => accepted.push((position, mutation)),
            Err(rejection) => drop(refused.insert(position, Err(rejection.into()))),
        }
    }
    Ok((accepted, refused))
}

fn check(state: &State, mutation: &Mutation) -> Result<(), Rejection> {
    match mutation {
        Mutation::Register { key, .. } => state.check_capacity(key),
        Mutation::Update { .. }
        | Mutation::Deregister { .. }
        | Mutation::SetAvailability { .. }
        | Mutation::ForceAvailability { .. }
        | Mutation::ReportCheck { .. } => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::Arc, time::Duration};

    use quorate_model::{Endpoint, InstanceKey, InstanceSpec, Lifetime, SpecParts, limits::INSTANCES_PER_SERVICE_MAX};
    use quorate_state::{Command, Limit, Takeover};
    use tokio::{runtime::Handle, sync::mpsc};

    use super::*;
    use crate::{
        Limits, Tasks,
        testing::{ReadIndexRequest, ScriptedConsensus, TokioClock, deadline},
    };

    fn register(service: &str, number: usize) -> Mutation {
        let endpoint = Endpoint {
            address: "10.0.0.1".parse().unwrap(),
            port: 80_u16.try_into().unwrap(),
            protocol: None,
        };
        Mutation::Register {
            key: InstanceKey {
                namespace: "default".parse().unwrap(),
                service: service.parse().unwrap(),
                id: format!("i-{number}").parse().unwrap(),
            },
            spec: InstanceSpec::new(SpecParts::new(endpoint.into())).unwrap(),
            takeover: Takeover::Forbidden,
            lifetime: Lifetime::Persistent,
            registered_at_ms: 0,
        }
    }

    /// A member on which the service `full` has reached its limit.
    fn set_up() -> (
        ScriptedConsensus,
        mpsc::UnboundedReceiver<ReadIndexRequest>,
        Reader<ScriptedConsensus>,
    ) {
        let (script, requests) = ScriptedConsensus::new(Some(2));
        script.bootstrap(1);
        let taken = (0..INSTANCES_PER_SERVICE_MAX).map(|number| register("full", number));
        for (index, mutation) in (2..).zip(taken) {
            script.apply(index, &Command::Mutate(mutation));
        }
        script.set_applied(20_000);
        let tasks = Tasks::new(Handle::current());
        let reader = Reader::start(
            script.clone(),
            Arc::new(TokioClock::default()),
            Limits::default(),
            &tasks,
        );
        (script, requests, reader)
    }

    #[tokio::test(start_paused = true)]
    async fn batch_without_capacity_needs_one_read_index() {
        let (_script, mut requests, reader) = set_up();
        let mutations = (0..1_000).map(|number| match number {
            0 => register("other", number),
            // This instance exists already.
            1 => register("full", number),
            _ => register("full", INSTANCES_PER_SERVICE_MAX + number),
        });
        let mutations: Entry = (0..).zip(mutations).collect();
        let limit = deadline(Duration::from_secs(10));
        let leader = async {
            requests.recv().await.unwrap().respond(Ok(5));
            let again = tokio::time::timeout(Duration::from_secs(1), requests.recv()).await;
            assert!(again.is_err(), "one read index is enough for all mutations");
        };
        let (result, ()) = tokio::join!(reject_without_capacity(mutations, &reader, &limit), leader);
        let (accepted, refused) = result.unwrap();
        assert_eq!(
            accepted.iter().map(|(position, _)| *position).collect::<Vec<_>>(),
            [0, 1]
        );
        assert_eq!(refused.len(), 998);
        let limit = Limit::InstancesPerService;
        let expected = Error::from(Rejection::LimitExceeded { limit });
        assert!(refused.values().all(|outcome| outcome == &Err(expected.clone())));
    }

    #[tokio::test(start_paused = true)]
    async fn batch_with_capacity_needs_no_read_index() {
        let (_script, mut requests, reader) = set_up();
        let mutations = vec![(0, register("full", 1)), (1, register("other", 1))];
        let limit = deadline(Duration::from_secs(10));
        let result = reject_without_capacity(mutations.clone(), &reader, &limit).await;
        assert_eq!(result, Ok((mutations, BatchOutcomes::new())));
        assert!(requests.try_recv().is_err());
    }
}
