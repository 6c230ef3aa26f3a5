//! Generates records for tests: simulated clients of a real state machine, with late and lost responses.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use quorate_model::{
    ClusterId, Epoch, FeatureLevel, Generation, InstanceKey, Leadership, Lifetime, LogIndex, LogTime, NamespaceName,
    ResolvedInstance, ServiceKey,
};
use quorate_state::{
    Command, EntryPosition, Mutation, MutationOutcome, Outcome as Applied, Rejection, State, Takeover,
};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

use crate::{
    record::{
        Availability, Change, ClientRequest, Effect, Freshness, Header, Key, Outcome, PendingOperation, Read,
        ReadResult, ReadTarget, Record, Recorder, Refusal, Write, WriteContext, WriteOp, WriteResult,
    },
    workload::{
        generator::{OperationGenerator, PlannedWrite, Step},
        translate,
    },
};

/// Old states retained for stale reads.
const STATES_MAX: usize = 8;

/// Parameters of a sample.
#[derive(Debug, Clone, Copy)]
pub(super) struct SampleOptions {
    pub(super) clients: u32,
    pub(super) steps: usize,
    /// Lost responses in percent. Half of these writes never take effect.
    pub(super) lost: u32,
    /// Whether writes are sent in sessions, where some responses come from a retry.
    pub(super) sessions: bool,
}

struct Sample {
    rng: SmallRng,
    options: SampleOptions,
    recorder: Recorder,
    now_ms: Arc<AtomicU64>,
    state: State,
    /// Old states, and when each was replaced.
    old_states: VecDeque<(u64, State)>,
    clients: Vec<Client>,
}

struct Client {
    number: u32,
    plan: OperationGenerator,
    in_flight: Option<(PendingOperation, Stage)>,
}

enum Stage {
    Called(ClientRequest),
    Answered(Outcome, Option<PlannedWrite>),
}

/// Generates a valid record.
pub(super) fn sample(seed: u64, options: SampleOptions) -> Record {
    let now_ms = Arc::new(AtomicU64::new(10_000));
    let clock = Arc::clone(&now_ms);
    let mut sample = Sample {
        rng: SmallRng::seed_from_u64(seed),
        options,
        recorder: Recorder::new(Arc::new(move || Duration::from_millis(clock.load(Ordering::Relaxed)))),
        now_ms,
        state: State::new(),
        old_states: VecDeque::new(),
        clients: (0..options.clients)
            .map(|number| Client {
                number,
                plan: OperationGenerator::new(number, seed + u64::from(number)),
                in_flight: None,
            })
            .collect(),
    };
    sample.apply(&Command::Bootstrap {
        cluster_id: ClusterId::new(1),
        epoch: Epoch::new(1),
        level: FeatureLevel::NEWEST,
        enforces_access: false,
    });
    for _ in 0..options.steps {
        sample.step();
    }
    sample.finish();
    sample.recorder.record()
}

// === impl Sample ===

impl Sample {
    fn step(&mut self) {
        self.now_ms.fetch_add(self.rng.random_range(0..3), Ordering::Relaxed);
        let index = self.rng.random_range(0..self.clients.len());
        match self.clients[index].in_flight.take() {
            None => self.call(index),
            Some((pending, Stage::Called(request))) => {
                let is_lost = self.rng.random_range(0..100) < self.options.lost;
                if is_lost && self.rng.random_range(0..2) == 0 {
                    return;
                }
                let (outcome, planned) = self.respond(request);
                if !is_lost {
                    self.clients[index].in_flight = Some((pending, Stage::Answered(outcome, planned)));
                }
            }
            Some((pending, Stage::Answered(outcome, planned))) => {
                let client = &mut self.clients[index];
                match (&outcome, planned) {
                    (Outcome::Read(result), _) => client.plan.note_read(result),
                    (_, Some(planned)) => client.plan.note_write(planned, &outcome),
                    (_, None) => {}
                }
                self.recorder.end(pending, outcome);
            }
        }
    }

    fn call(&mut self, index: usize) {
        let client = &mut self.clients[index];
        let request = match client.plan.draw() {
            Step::Write(PlannedWrite { key, op }) => {
                let session = self.options.sessions.then_some(1);
                let context = WriteContext { session, batch: None };
                ClientRequest::Write(Write { key, op, context })
            }
            Step::Read(target) => {
                let freshness = client.plan.draw_freshness().unwrap_or(Freshness::Stale);
                ClientRequest::Read(Read::new(target, freshness, false))
            }
            Step::Batch(_) | Step::ReopenSession => return,
        };
        let pending = self.recorder.begin(client.number, request);
        client.in_flight = Some((pending, Stage::Called(request)));
    }

    /// Reads everything at the end.
    fn finish(&mut self) {
        let services: BTreeSet<u32> = self
            .recorder
            .record()
            .writes()
            .map(|(write, _)| write.key.service)
            .collect();
        for service in services {
            let request = ClientRequest::Read(Read::new(ReadTarget::Instances(service), Freshness::Linearizable, true));
            let pending = self.recorder.begin(u32::MAX, request);
            let (outcome, _) = self.respond(request);
            self.recorder.end(pending, outcome);
        }
    }

    fn respond(&mut self, request: ClientRequest) -> (Outcome, Option<PlannedWrite>) {
        match request {
            ClientRequest::Read(read) => (self.read(read), None),
            ClientRequest::Write(Write { key, op, .. }) => (self.write(key, op), Some(PlannedWrite { key, op })),
        }
    }

    fn apply(&mut self, command: &Command) -> Applied {
        if self.old_states.len() == STATES_MAX {
            self.old_states.pop_front();
        }
        let now = self.now_ms.load(Ordering::Relaxed);
        self.old_states.push_back((now, self.state.clone()));
        let at = EntryPosition {
            index: LogIndex::new(self.state.applied().get() + 1),
            time: LogTime::ZERO,
            leadership: Leadership::NONE,
        };
        self.state.apply(at, command).0
    }

    fn write(&mut self, key: Key, op: WriteOp) -> Outcome {
        let applied = self.apply(&Command::Mutate(mutation(key, op)));
        if let Applied::Rejected(rejection) = applied {
            return Outcome::Refused(refusal(&rejection));
        }
        let Applied::Mutated(mutated) = applied else {
            panic!("a mutation returned {applied:?}");
        };
        if self.options.sessions && self.rng.random_range(0..3) == 0 {
            // The response to a retry has the revision of a later log entry.
            self.apply(&Command::ExpireOverrides);
        }
        Outcome::Written(WriteResult {
            header: Some(header(&self.state, None)),
            revision: None,
            effect: effect(mutated),
        })
    }

    fn read(&mut self, read: Read) -> Outcome {
        let now = self.now_ms.load(Ordering::Relaxed);
        let (replaced_at, state) = if read.freshness == Freshness::Stale && !self.old_states.is_empty() {
            let index = self.rng.random_range(0..self.old_states.len());
            self.old_states[index].clone()
        } else {
            (now, self.state.clone())
        };
        let header = header(&state, Some((now - replaced_at) * 21 / 20 + 1));
        let namespace = NamespaceName::default();
        let (service, requested) = match read.target {
            ReadTarget::Instance(key) => (key.service, Some(key)),
            ReadTarget::Instances(service) | ReadTarget::Callable(service) => (service, None),
        };
        let service = state.service(&ServiceKey {
            namespace,
            service: translate::service(service),
        });
        let all = service.iter().flat_map(|service| service.instances());
        let result =
            all.map(|instance| translate::instance(&ResolvedInstance::without_overrides(Arc::clone(instance))));
        let is_callable = matches!(read.target, ReadTarget::Callable(_));
        let instances: Vec<_> = result
            .filter(|found| requested.is_none_or(|key| found.key == key))
            .filter(|found| !is_callable || found.availability == Availability::Enabled)
            .collect();
        let is_missing = requested.is_some() && instances.is_empty();
        Outcome::Read(ReadResult {
            header: (!is_missing).then_some(header),
            service_known: requested.is_none().then_some(service.is_some()),
            instances,
        })
    }
}

fn header(state: &State, staleness_ms: Option<u64>) -> Header {
    Header {
        epoch: 1,
        member: 1,
        term: 1,
        revision: state.revision().get(),
        staleness_ms,
    }
}

fn mutation(key: Key, op: WriteOp) -> Mutation {
    let generation = op.generation().map(Generation::new);
    let key = InstanceKey {
        namespace: NamespaceName::default(),
        service: translate::service(key.service),
        id: translate::id(key.id),
    };
    match op {
        WriteOp::Register {
            holder,
            value,
            takeover,
        } => Mutation::Register {
            key,
            spec: translate::spec(holder, value, value),
            takeover: if takeover {
                Takeover::Allowed
            } else {
                Takeover::Forbidden
            },
            lifetime: Lifetime::Persistent,
            registered_at_ms: 0,
        },
        WriteOp::Update { value, .. } => Mutation::Update {
            key,
            generation,
            patch: translate::patch(value),
        },
        WriteOp::Deregister { .. } => Mutation::Deregister { key, generation },
        WriteOp::SetAvailability { availability, .. } => Mutation::SetAvailability {
            key,
            availability: availability.into(),
            drain: None,
            generation,
        },
    }
}

fn effect(mutated: MutationOutcome) -> Effect {
    let is_changed = |effect| matches!(effect, quorate_state::Effect::Changed);
    match mutated {
        MutationOutcome::Transacted(_) => unreachable!("the sample has no transactions"),
        MutationOutcome::Registered { generation, change, .. } => Effect::Registered {
            generation: generation.get(),
            change: match change {
                quorate_state::RegistrationChange::Created => Change::Created,
                quorate_state::RegistrationChange::Updated => Change::Updated,
                quorate_state::RegistrationChange::Unchanged => Change::Unchanged,
                quorate_state::RegistrationChange::Restarted | quorate_state::RegistrationChange::TakenOver => {
                    Change::Replaced
                }
            },
        },
        MutationOutcome::Updated { generation, effect, .. }
        | MutationOutcome::AvailabilitySet { generation, effect, .. }
        | MutationOutcome::CheckReported { generation, effect, .. } => Effect::Changed {
            generation: generation.get(),
            changed: is_changed(effect),
        },
        MutationOutcome::Deregistered { existed } => Effect::Deregistered { existed },
    }
}

fn refusal(rejection: &Rejection) -> Refusal {
    if matches!(rejection, Rejection::AlreadyExists { .. }) {
        Refusal::AlreadyExists
    } else if matches!(rejection, Rejection::StaleGeneration { .. }) {
        Refusal::StaleGeneration
    } else {
        assert_eq!(*rejection, Rejection::NotFound);
        Refusal::NotFound
    }
}
