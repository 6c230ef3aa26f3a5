//! The plan of a request: its changes, with the conditions under which they are right.

use quorate_consul_mapping::attributes::{Attributes, KEY, SERVICES};
use quorate_gateway::{Error, Failure as _, Reason};
use quorate_model::{
    InstanceKey, InstancePatch, InstanceSpec, LeaseId, Metadata, Precondition, Renewal, ResolvedInstance,
};
use quorate_state::{AtomicBatch, Condition, InstanceSet, Mutation, Operation};
use tokio::time::{Instant, sleep};

use crate::{call::Call, mapping::view::View, refusal::Refusal};

/// The length of a plan with the spec of its last instance. The rest of a log entry is for the names, leases and
/// check results of that instance.
const LEN_MAX: usize = 56 << 10;

/// A plan with more operations takes no further instance.
const OPERATIONS_MAX: usize = 512;

/// The log entries of a request: enough for a node with 10,000 services of the usual size.
const ENTRIES_MAX: usize = 512;

/// The length of a condition or of an operation on a lease, apart from the names in it.
const PART_LEN: usize = 16;

/// The changes of one attempt of a request.
pub(super) struct Plan<'a> {
    pub(super) call: &'a Call,
    pub(super) view: View,
    batch: AtomicBatch,
    /// Leases whose TTL starts again. That needs no log entry.
    renewals: Vec<LeaseId>,
    len: usize,
    /// Whether changes were left out, for which the request needs another entry.
    is_partial: bool,
    /// Whether an earlier entry of the request has taken effect.
    pub(super) is_continued: bool,
}

/// Repeats a request until its plan has taken effect.
pub(super) async fn execute<'a, F>(call: &'a Call, plan: impl Fn(Plan<'a>) -> F) -> Result<(), Refusal>
where
    F: Future<Output = Result<Plan<'a>, Refusal>>,
{
    call.check_scope()?;
    // Each step restarts the deadline of the call, so the attempts have their own.
    let mut until = Instant::now() + call.admitted.next_step();
    let mut entries = 0;
    while entries < ENTRIES_MAX {
        let started = Instant::now();
        let attempt = async { plan(Plan::begin(call, entries > 0).await?).await?.commit().await };
        match attempt.await {
            Ok(true) => return Ok(()),
            Ok(false) => (entries, until) = (entries + 1, Instant::now() + call.admitted.next_step()),
            Err(refusal) if refusal.reason() == Reason::StaleGeneration => {
                // Requests that conflict would do so again if they continued together.
                let pause = started.elapsed().mul_f64(2.0 * call.random_fraction());
                if Instant::now() + pause >= until {
                    let text = "too many requests change this service: try again";
                    return Err(Error::new(Reason::Overloaded, text).into());
                }
                sleep(pause).await;
            }
            Err(refusal) => return Err(refusal),
        }
    }
    Err(Error::new(
        Reason::Overloaded,
        "the request has changed a part of the services: repeat it",
    )
    .into())
}

impl<'a> Plan<'a> {
    /// Reads a state with the earlier writes through all members.
    async fn begin(call: &'a Call, is_continued: bool) -> Result<Self, Refusal> {
        Ok(Self::new(call, call.view_for_write().await?, is_continued))
    }

    pub(super) fn new(call: &'a Call, view: View, is_continued: bool) -> Self {
        Self {
            view,
            call,
            batch: AtomicBatch::default(),
            renewals: Vec::new(),
            len: 0,
            is_partial: false,
            is_continued,
        }
    }

    /// Reads an instance, and requires that it stays as it is.
    pub(super) fn read(&mut self, key: &InstanceKey) -> Option<ResolvedInstance> {
        let instance = self.view.0.referenced_instance(key);
        let unchanged = |instance: &ResolvedInstance| Precondition::UnchangedSince(instance.modify_revision());
        self.require(key, instance.as_ref().map_or(Precondition::Absent, unchanged));
        instance
    }

    pub(super) fn require(&mut self, key: &InstanceKey, required: Precondition) {
        let condition = Condition::Instance(key.clone(), required);
        if !self.batch.conditions.contains(&condition) {
            self.len += PART_LEN + key.to_string().len();
            self.batch.conditions.push(condition);
        }
    }

    /// Requires that no service joins a set. `define` narrows the set of all services.
    pub(super) fn require_none_added(&mut self, define: impl FnOnce(&mut InstanceSet)) {
        let mut set = InstanceSet {
            namespace: SERVICES.clone(),
            ..InstanceSet::default()
        };
        define(&mut set);
        self.batch
            .conditions
            .push(Condition::NoneAdded(set, self.view.0.revision()));
    }

    /// Whether the changes of another instance fit. If not, they and all later ones are left to the next entry.
    pub(super) fn has_room(&mut self, needs_grant: bool) -> bool {
        let operations = &self.batch.operations;
        let has_grant = || {
            operations
                .iter()
                .any(|operation| matches!(operation, Operation::Grant(_)))
        };
        self.is_partial |= self.len > LEN_MAX || operations.len() > OPERATIONS_MAX || (needs_grant && has_grant());
        !self.is_partial
    }

    /// The same for changes that write `spec`. The first instance always fits.
    pub(super) fn has_room_for(&mut self, spec: &InstanceSpec) -> bool {
        self.is_partial |= self.len + spec.encoded_len() > LEN_MAX && self.batch.mutations().next().is_some();
        self.has_room(false)
    }

    pub(super) fn add(&mut self, operation: Operation) {
        self.len += match &operation {
            Operation::Mutate(mutation) => mutation.encoded_len(),
            Operation::Grant(_) | Operation::Revive(_) | Operation::Release(_) => PART_LEN,
        };
        self.batch.operations.push(operation);
    }

    pub(super) fn mutate(&mut self, mutation: Mutation) {
        self.add(Operation::Mutate(mutation));
    }

    pub(super) fn renew(&mut self, lease: LeaseId) {
        self.renewals.push(lease);
    }

    /// Replaces the attributes of an instance that has some, without an effect on its lease and its checks.
    pub(super) fn set_attributes(
        &mut self,
        instance: &ResolvedInstance,
        attributes: &Attributes,
    ) -> Result<(), Refusal> {
        if Attributes::of(instance).is_none_or(|before| before == *attributes) {
            return Ok(());
        }
        let entries = instance.spec().metadata().iter().filter(|(key, _)| key.as_str() != KEY);
        let entries = entries.map(|(key, value)| (key.to_string(), value.to_string()));
        let patch = InstancePatch {
            metadata: Some(Metadata::parse(
                entries.chain([(KEY.to_owned(), attributes.to_text())]),
            )?),
            ..InstancePatch::default()
        };
        self.read(instance.key());
        self.mutate(Mutation::Update {
            key: instance.key().clone(),
            generation: None,
            patch,
        });
        Ok(())
    }

    /// Renews the leases of a plan without changes, and returns whether it was such a plan. Its view may be outdated.
    pub(super) async fn commit_renewals(self) -> Result<bool, Refusal> {
        let only_renews = self.batch.mutations().next().is_none();
        if only_renews {
            self.commit().await?;
        }
        Ok(only_renews)
    }

    /// Writes the changes, if there are any, and renews the leases. Returns whether the request is complete.
    async fn commit(self) -> Result<bool, Refusal> {
        let Self {
            call,
            batch,
            renewals,
            is_partial,
            view,
            ..
        } = self;
        drop(view);
        let has_mutations = batch.mutations().next().is_some();
        if has_mutations {
            let written = call
                .registry()
                .writes()
                .write_atomic(batch, call.admitted.next_step())
                .await?;
            call.admitted.wait_applied(written.header.revision).await;
        }
        if renewals.is_empty() {
            return Ok(!is_partial);
        }
        let leases = renewals.into_iter().map(|lease| (lease, None)).collect();
        let renewed = call
            .registry()
            .leases()
            .renew_leases(leases, call.admitted.next_step())
            .await?;
        // Without a batch, only the renewals show that the registration is still the one that was read.
        if !has_mutations && renewed.value.iter().any(|renewed| renewed.renewal == Renewal::Unknown) {
            return Err(Refusal::outdated());
        }
        Ok(!is_partial)
    }
}
