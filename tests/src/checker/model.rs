//! Model of a single instance, which defines the valid histories.
//!
//! Revisions that are not known exactly are ranges. Each response narrows them.

use super::revision_range::RevisionRange;
use crate::record::{Availability, Change, Content, Effect, Holder, Instance, Refusal, WriteOp, WriteResult};

/// State of an instance between two operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct ModelState {
    /// Revision of the last change.
    last_change: RevisionRange,
    registration: Option<Registration>,
}

/// A registered instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Registration {
    holder: Holder,
    content: Content,
    availability: Availability,
    /// Another owner has taken the id over, which enables the instance from feature level 5 on. Records have no level.
    may_be_enabled: bool,
    created: RevisionRange,
    generation: RevisionRange,
}

/// An operation on an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ModelEvent {
    /// A write with this result.
    Written(WriteOp, WriteResult),
    /// A write that was rejected for this reason.
    Refused(WriteOp, Refusal),
    /// A write that may have taken effect.
    MaybeWritten(WriteOp),
    /// A read with this result.
    Read(Observation),
}

/// What a read has returned for an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Observation {
    /// The instance.
    Present(Instance),
    /// The instance does not exist.
    Absent,
    /// The instance does not exist, or is not enabled.
    AbsentOrUnavailable,
}

// === impl ModelState ===

impl Default for ModelState {
    fn default() -> Self {
        Self {
            last_change: RevisionRange::ZERO,
            registration: None,
        }
    }
}

impl ModelState {
    /// Returns the state after an event at one of these revisions; none if the event is not possible. An event that may
    /// have taken effect does so here.
    pub(super) fn after(&self, event: &ModelEvent, revisions: RevisionRange) -> Option<Self> {
        let Some(uncertain) = self.registration.filter(|it| it.may_be_enabled) else {
            return self.after_certain(event, revisions);
        };
        let [kept, enabled] = [uncertain.availability, Availability::Enabled].map(|availability| {
            let registration = Some(Registration {
                availability,
                may_be_enabled: false,
                ..uncertain
            });
            Self { registration, ..*self }.after_certain(event, revisions)
        });
        let mut after = kept.or(enabled)?;
        if let (Some(registration), Some(other)) = (&mut after.registration, enabled.and_then(|it| it.registration)) {
            registration.may_be_enabled |= registration.availability != other.availability;
        }
        Some(after)
    }

    fn after_certain(&self, event: &ModelEvent, revisions: RevisionRange) -> Option<Self> {
        match event {
            ModelEvent::Written(op, result) => self.written(*op, *result, revisions),
            ModelEvent::Refused(op, refusal) => self.rejected(*op, *refusal, revisions),
            ModelEvent::MaybeWritten(op) => self.apply_if_effective(*op, revisions),
            ModelEvent::Read(observation) => self.read(observation, revisions),
        }
    }

    /// Narrows the revision of the last change to at most `until`.
    fn unchanged(self, until: u64) -> Option<Self> {
        let last_change = self.last_change.at_most(until)?;
        Some(Self { last_change, ..self })
    }

    fn read(self, observation: &Observation, revisions: RevisionRange) -> Option<Self> {
        let state = self.unchanged(revisions.max)?;
        match (observation, state.registration) {
            (Observation::Absent | Observation::AbsentOrUnavailable, None) => Some(state),
            (Observation::AbsentOrUnavailable, Some(registration)) => {
                (registration.availability != Availability::Enabled).then_some(state)
            }
            (Observation::Present(found), Some(registration)) => {
                let is_equal = registration.holder == found.holder
                    && Some(registration.content) == found.content
                    && registration.availability == found.availability;
                let registration = Registration {
                    created: registration.created.exactly(found.create_revision)?,
                    generation: registration.generation.exactly(found.generation)?,
                    ..registration
                };
                let last_change = state.last_change.exactly(found.modify_revision)?;
                let registration = Some(registration);
                is_equal.then_some(Self {
                    last_change,
                    registration,
                })
            }
            (Observation::Absent, Some(_)) | (Observation::Present(_), None) => None,
        }
    }

    fn written(self, op: WriteOp, result: WriteResult, revisions: RevisionRange) -> Option<Self> {
        match (op, result.effect) {
            (
                WriteOp::Register {
                    holder,
                    value,
                    takeover,
                },
                Effect::Registered { generation, change },
            ) => {
                let arguments = RegisterArguments {
                    holder,
                    value,
                    takeover,
                };
                self.registered(arguments, generation, change, result.revision, revisions)
            }
            (WriteOp::Update { .. } | WriteOp::SetAvailability { .. }, Effect::Changed { generation, changed }) => {
                let after = self.changed(op, revisions)?;
                let is_fenced = op.generation().is_none_or(|expected| expected == generation);
                let differs = after.registration != self.registration;
                (is_fenced && differs == changed)
                    .then_some(after)?
                    .narrow(generation, result.revision)
            }
            (WriteOp::Deregister { generation }, Effect::Deregistered { existed: true }) => {
                self.deregister(generation, revisions)
            }
            (WriteOp::Deregister { .. }, Effect::Deregistered { existed: false }) => {
                self.registration.is_none().then_some(self)?.unchanged(revisions.max)
            }
            (
                WriteOp::Register { .. }
                | WriteOp::Update { .. }
                | WriteOp::SetAvailability { .. }
                | WriteOp::Deregister { .. },
                Effect::Registered { .. } | Effect::Changed { .. } | Effect::Deregistered { .. },
            ) => None,
        }
    }

    fn registered(
        self,
        arguments: RegisterArguments,
        generation: u64,
        change: Change,
        revision: Option<u64>,
        revisions: RevisionRange,
    ) -> Option<Self> {
        let revisions = match change {
            // The generation is the revision of the registration that began it.
            Change::Created | Change::Replaced => revisions.exactly(generation)?,
            Change::Updated | Change::Unchanged => revisions,
        };
        let (expected, after) = self.register(arguments, revisions)?;
        (expected == change).then_some(after)?.narrow(generation, revision)
    }

    /// Applies a registration.
    fn register(self, arguments: RegisterArguments, revisions: RevisionRange) -> Option<(Change, Self)> {
        let content = Content {
            base: arguments.value,
            value: arguments.value,
        };
        let now = revisions.after(self.last_change)?;
        let Some(registration) = self.registration else {
            let registration = Some(Registration {
                holder: arguments.holder,
                content,
                availability: Availability::Enabled,
                may_be_enabled: false,
                created: now,
                generation: now,
            });
            return Some((
                Change::Created,
                Self {
                    last_change: now,
                    registration,
                },
            ));
        };
        let is_foreign = registration.holder.owner != arguments.holder.owner;
        if is_foreign && !arguments.takeover {
            return None;
        }
        if registration.holder == arguments.holder && registration.content == content {
            return Some((Change::Unchanged, self.unchanged(revisions.max)?));
        }
        let (change, generation) = if registration.holder == arguments.holder {
            (Change::Updated, registration.generation)
        } else {
            (Change::Replaced, now)
        };
        let registration = Some(Registration {
            holder: arguments.holder,
            content,
            generation,
            may_be_enabled: is_foreign && registration.availability != Availability::Enabled,
            ..registration
        });
        Some((
            change,
            Self {
                last_change: now,
                registration,
            },
        ))
    }

    /// Applies an update or a change of availability, with any effect.
    fn changed(self, op: WriteOp, revisions: RevisionRange) -> Option<Self> {
        let mut registration = self.registration?;
        if let Some(expected) = op.generation() {
            registration.generation = registration.generation.exactly(expected)?;
        }
        match op {
            WriteOp::Update { value, .. } => registration.content.value = value,
            WriteOp::SetAvailability { availability, .. } => registration.availability = availability,
            WriteOp::Register { .. } | WriteOp::Deregister { .. } => {}
        }
        let fenced = self.registration.map(|before| Registration {
            generation: registration.generation,
            ..before
        });
        if fenced == Some(registration) {
            let unchanged = self.unchanged(revisions.max)?;
            return Some(Self {
                registration: self.registration,
                ..unchanged
            });
        }
        let last_change = revisions.after(self.last_change)?;
        let registration = Some(registration);
        Some(Self {
            last_change,
            registration,
        })
    }

    fn deregister(self, generation: Option<u64>, revisions: RevisionRange) -> Option<Self> {
        let registration = self.registration?;
        if let Some(expected) = generation {
            registration.generation.exactly(expected)?;
        }
        let last_change = revisions.after(self.last_change)?;
        Some(Self {
            last_change,
            registration: None,
        })
    }

    /// Narrows the state by the generation and the revision in a response.
    fn narrow(self, generation: u64, revision: Option<u64>) -> Option<Self> {
        let mut registration = self.registration?;
        registration.generation = registration.generation.exactly(generation)?;
        let last_change = match revision {
            Some(revision) => self.last_change.exactly(revision)?,
            None => self.last_change,
        };
        let registration = Some(registration);
        Some(Self {
            last_change,
            registration,
        })
    }

    fn rejected(self, op: WriteOp, refusal: Refusal, revisions: RevisionRange) -> Option<Self> {
        let is_valid = match (op, refusal, self.registration) {
            (WriteOp::Register { holder, takeover, .. }, Refusal::AlreadyExists, Some(registration)) => {
                registration.holder.owner != holder.owner && !takeover
            }
            (
                WriteOp::Update { .. } | WriteOp::SetAvailability { .. } | WriteOp::Deregister { .. },
                Refusal::StaleGeneration,
                Some(registration),
            ) => op
                .generation()
                .is_some_and(|expected| !registration.generation.is_exactly(expected)),
            (WriteOp::Update { .. } | WriteOp::SetAvailability { .. }, Refusal::NotFound, None) => true,
            (
                WriteOp::Register { .. }
                | WriteOp::Update { .. }
                | WriteOp::SetAvailability { .. }
                | WriteOp::Deregister { .. },
                _,
                _,
            ) => false,
        };
        is_valid.then_some(self)?.unchanged(revisions.max)
    }

    /// Applies a write that has an effect.
    fn apply_if_effective(self, op: WriteOp, revisions: RevisionRange) -> Option<Self> {
        let after = match op {
            WriteOp::Register {
                holder,
                value,
                takeover,
            } => {
                let arguments = RegisterArguments {
                    holder,
                    value,
                    takeover,
                };
                self.register(arguments, revisions)?.1
            }
            WriteOp::Update { .. } | WriteOp::SetAvailability { .. } => self.changed(op, revisions)?,
            WriteOp::Deregister { generation } => self.deregister(generation, revisions)?,
        };
        (after.registration != self.registration).then_some(after)
    }
}

/// Arguments of a registration.
#[derive(Debug, Clone, Copy)]
struct RegisterArguments {
    holder: Holder,
    value: u64,
    takeover: bool,
}
