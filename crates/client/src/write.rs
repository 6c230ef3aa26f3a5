//! Items of write batches, and their results.

use quorate_model::{
    Availability, CheckName, CheckOutput, DrainTime, Generation, InstanceId, InstanceKey, InstancePatch, LeaseId,
    NamespaceName, Precondition, Revision, ServiceName, Verdict,
};
use quorate_proto::{
    registry::write_batch_request::Item,
    request::{self, Conditional as _, Deregister, Register, ReportCheck, SetAvailability, Update},
};

use crate::{RegisterChange, RegisterOptions};

/// A write to one instance, as an item of a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Write {
    service: ServiceName,
    id: InstanceId,
    operation: Operation,
    condition: Option<Precondition>,
    force: bool,
}

/// The type of the write, with its parameters.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Operation {
    Register(Box<RegisterOptions>),
    Update(Option<Generation>, Box<InstancePatch>),
    Deregister(Option<Generation>),
    SetAvailability(Option<Generation>, Availability, Option<DrainTime>),
    ReportCheck(Option<Generation>, CheckName, Verdict, CheckOutput),
}

/// The result of a successful item of a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Written {
    /// The revision of the last change to the instance: that of this write, or of an earlier one if this write changed
    /// nothing. For a deregistered instance, a revision at which it was gone: a repeated request may return a later
    /// one.
    pub revision: Revision,
    /// The generation of the registration. Absent after a deregistration.
    pub generation: Option<Generation>,
    /// Whether anything changed.
    pub changed: bool,
    /// The effect of a registration. Absent for other writes.
    pub registered: Option<RegisterChange>,
}

/// The result of an item of an atomic batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct AtomicWritten {
    /// The effect on the instance.
    pub written: Written,
    /// The lease that keeps a registration. Absent without one, and for other writes.
    pub lease: Option<LeaseId>,
}

// === impl Write ===

impl Write {
    fn new(service: ServiceName, id: InstanceId, operation: Operation) -> Self {
        Self {
            service,
            id,
            operation,
            condition: None,
            force: false,
        }
    }

    /// See [`Client::register`](crate::Client::register).
    pub fn register(service: ServiceName, id: InstanceId, registration: RegisterOptions) -> Self {
        let operation = Operation::Register(Box::new(registration));
        Self::new(service, id, operation)
    }

    /// See [`Client::update`](crate::Client::update).
    pub fn update(service: ServiceName, id: InstanceId, generation: Option<Generation>, patch: InstancePatch) -> Self {
        let operation = Operation::Update(generation, Box::new(patch));
        Self::new(service, id, operation)
    }

    /// See [`Client::deregister`](crate::Client::deregister).
    pub fn deregister(service: ServiceName, id: InstanceId, generation: Option<Generation>) -> Self {
        let operation = Operation::Deregister(generation);
        Self::new(service, id, operation)
    }

    /// See [`Client::set_availability`](crate::Client::set_availability).
    pub fn set_availability(
        service: ServiceName,
        id: InstanceId,
        generation: Option<Generation>,
        availability: Availability,
    ) -> Self {
        let operation = Operation::SetAvailability(generation, availability, None);
        Self::new(service, id, operation)
    }

    /// See [`Client::drain`](crate::Client::drain).
    pub fn drain(service: ServiceName, id: InstanceId, generation: Option<Generation>, time: DrainTime) -> Self {
        let operation = Operation::SetAvailability(generation, Availability::Draining, Some(time));
        Self::new(service, id, operation)
    }

    /// See [`Client::report_check`](crate::Client::report_check).
    pub fn report_check(
        service: ServiceName,
        id: InstanceId,
        generation: Option<Generation>,
        check: CheckName,
        (verdict, output): (Verdict, CheckOutput),
    ) -> Self {
        Self::new(service, id, Operation::ReportCheck(generation, check, verdict, output))
    }

    /// Returns the write with a condition on its instance, which replaces an earlier one. Only
    /// [`Client::write_atomic`](crate::Client::write_atomic) and
    /// [`Session::write_atomic`](crate::Session::write_atomic) accept conditions.
    #[must_use]
    pub fn with_precondition(self, condition: Precondition) -> Self {
        let condition = Some(condition);
        Self { condition, ..self }
    }

    /// Requires that the instance exists and has not changed after `revision`. See
    /// [`with_precondition`](Self::with_precondition).
    #[must_use]
    pub fn if_revision(self, revision: Revision) -> Self {
        self.with_precondition(Precondition::UnchangedSince(revision))
    }

    /// Requires that the instance does not exist. See [`with_precondition`](Self::with_precondition).
    #[must_use]
    pub fn if_absent(self) -> Self {
        self.with_precondition(Precondition::Absent)
    }

    /// Lets a drain or a change of availability overrule the minimum of available instances. Has no effect on other
    /// writes.
    #[must_use]
    pub fn forced(self) -> Self {
        Self { force: true, ..self }
    }

    /// Returns the options of a registration.
    pub(crate) fn registration_mut(&mut self) -> Option<&mut RegisterOptions> {
        match &mut self.operation {
            Operation::Register(registration) => Some(registration),
            Operation::Update(..)
            | Operation::Deregister(_)
            | Operation::SetAvailability(..)
            | Operation::ReportCheck(..) => None,
        }
    }

    /// Converts the write to an item of a request in `namespace`.
    pub(crate) fn into_item(self, namespace: NamespaceName) -> Item {
        let Self {
            service,
            id,
            operation,
            condition,
            force,
        } = self;
        let key = InstanceKey { namespace, service, id };
        let write = match operation {
            Operation::Register(registration) => {
                let RegisterOptions {
                    spec,
                    takeover,
                    lifetime,
                } = *registration;
                request::Write::Register(Box::new(Register {
                    key,
                    spec,
                    takeover,
                    lifetime,
                }))
            }
            Operation::Update(generation, patch) => {
                let patch = *patch;
                request::Write::Update(Box::new(Update { key, generation, patch }))
            }
            Operation::Deregister(generation) => request::Write::Deregister(Deregister { key, generation }),
            Operation::SetAvailability(generation, availability, drain) => {
                request::Write::SetAvailability(SetAvailability {
                    key,
                    generation,
                    availability,
                    drain,
                    force,
                })
            }
            Operation::ReportCheck(generation, check, verdict, output) => request::Write::ReportCheck(ReportCheck {
                key,
                generation,
                check,
                verdict,
                output,
            }),
        };
        Item::from(write).with_condition(condition)
    }
}
