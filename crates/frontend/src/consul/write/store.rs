//! Changes one registration by calls of the registry.

use std::{
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
    time::Duration,
};

use quorate_model::{
    CheckOutput, Consistency, Health, Incarnation, InstanceKey, Lease, LeaseId, Permission, ResolvedInstance,
    ServiceAction, Verdict,
};
use quorate_proto::{
    convert,
    registry::{
        self as pb, Availability, DeregisterRequest, DeregisterResponse, RegisterResponse, ReportCheckRequest,
        ReportCheckResponse, SetAvailabilityRequest, SetAvailabilityResponse, UpdateRequest, UpdateResponse,
        update_request::MetadataMap,
    },
    status::Reason,
};
use tokio::{
    sync::{Mutex, MutexGuard},
    time::timeout,
};

use super::{edit::Edit, leases};
use crate::{
    consul::{
        call::Call,
        mapping::{
            attributes::{Attributes, KEY, ServiceId},
            ttl::{LeaseTimes, Timer},
            view::View,
        },
        refusal::Refusal,
    },
    grpc::status,
};

/// Registrations share this number of locks: many more than a caller usually has writes in progress.
const LOCKS: u64 = 4_096;

/// How long a request waits for its lock: the time limit of other requests.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Orders the writes to a registration on this member. Each of them reads the registration and replaces it as a whole.
#[derive(Debug)]
pub(crate) struct Locks(Vec<Mutex<()>>);

/// A registration that the client may change. A request holds one at a time, so that there is no deadlock.
pub(super) struct Locked<'a> {
    call: &'a Call,
    key: InstanceKey,
    /// Contains the writes of all earlier holders of the lock.
    pub(super) view: View,
    _guard: MutexGuard<'a, ()>,
}

// === impl Locks ===

impl Locks {
    pub(crate) fn new() -> Self {
        Self((0..LOCKS).map(|_| Mutex::new(())).collect())
    }

    fn get(&self, key: &InstanceKey) -> &Mutex<()> {
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(key);
        &self.0[usize::try_from(hash % LOCKS).expect("there are few locks")]
    }
}

/// Refuses a client that may not change the registration, before any step of its request has an effect.
pub(super) async fn authorize(call: &Call, key: &InstanceKey) -> Result<(), Refusal> {
    let permission = Permission::Service(ServiceAction::Register, key.service_key());
    let authorized = call.registry().authorize(permission, Consistency::Stale, TIMEOUT).await;
    Ok(authorized.map_err(|error| status(&error))?)
}

// === impl Locked ===

impl<'a> Locked<'a> {
    /// Locks a registration, which may not exist. The request must have begun with [`Call::view_for_write`].
    pub(super) async fn new(call: &'a Call, key: &InstanceKey) -> Result<Self, Refusal> {
        authorize(call, key).await?;
        let guard = timeout(TIMEOUT, call.shared.locks.get(key).lock()).await;
        let guard = guard.map_err(|_| Reason::Overloaded.status("too many requests change this service: try again"))?;
        Ok(Self {
            call,
            key: key.clone(),
            view: call.view()?,
            _guard: guard,
        })
    }

    pub(super) fn instance(&self) -> Option<ResolvedInstance> {
        self.view.0.instance(&self.key)
    }

    /// A copy of the registration, or a new one.
    pub(super) fn edit_or_create(&self, id: &ServiceId) -> Edit {
        let node_address = self.view.node(&id.node).address;
        match self.instance() {
            Some(instance) => Edit::of(&instance, id, &node_address),
            None => Edit::new(&self.key, id, &node_address),
        }
    }

    /// A copy of the registration, which this API must have created.
    pub(super) fn edit(&self) -> Result<Edit, Refusal> {
        let instance = self
            .instance()
            .ok_or_else(|| Refusal::not_found("The service was removed: register it again"))?;
        if Attributes::of(&instance).is_none() {
            return Err(Reason::AlreadyExists
                .status("The service was registered over another API: change it there")
                .into());
        }
        Ok(self.edit_or_create(&ServiceId::of(&instance)))
    }

    /// Replaces the registration. An invalid one changes nothing, and the same one only renews its leases.
    pub(super) async fn store(&mut self, edit: Edit) -> Result<(), Refusal> {
        if edit.is_empty_record() {
            return self.deregister().await;
        }
        let (call, before) = (self.call, self.instance());
        let mut unused = before
            .as_ref()
            .map(|before| leases::granted_for(&self.view, before))
            .unwrap_or_default();
        let times = LeaseTimes::needed_by(&edit.attributes);
        let continued = before.filter(|before| before.instance.lapse().is_none() && !edit.restarts);
        let reused = continued.as_ref().and_then(|before| self.reusable(before, times));
        let (incarnation, lease) = reused.unwrap_or_else(|| (call.new_incarnation(), None));
        let (mut request, spec) = edit.to_request(incarnation)?;
        for timer in Timer::needed_by(&self.key, &edit.attributes) {
            let id = leases::restart(call, &self.view, &timer).await?;
            unused.retain(|other| *other != id);
        }
        let lease = match (lease, times) {
            (Some(lease), _) => Some(leases::renew(call, lease).await?),
            (None, Some(times)) => Some(leases::grant(call, &request.owner, incarnation, times).await?),
            (None, None) => None,
        };
        if continued.is_none_or(|before| *before.spec() != spec || before.instance.lease() != lease) {
            request.lease_id = lease.map_or(0, LeaseId::get);
            let registered: Result<RegisterResponse, _> = call.ask("Registry/Register", &request).await;
            // After other errors, the registration may still take effect.
            if registered
                .as_ref()
                .is_err_and(|refusal| refusal.code().is_client_error())
            {
                leases::release(call, lease.into_iter().collect()).await;
            }
            self.refresh(registered?.header).await?;
        }
        for (check, (verdict, output)) in &edit.results {
            self.set_result(check, *verdict, output).await?;
        }
        leases::release(call, unused).await;
        Ok(())
    }

    /// The incarnation of an instance with its lease, if both can stay. The results of its checks then stay as well.
    fn reusable(&self, before: &ResolvedInstance, times: Option<LeaseTimes>) -> Option<(Incarnation, Option<LeaseId>)> {
        let holder = before.spec().holder();
        let incarnation = holder.incarnation?;
        let fits = |lease: &Lease| Some(LeaseTimes::of(lease)) == times && Some(lease.id) == before.instance.lease();
        // An incarnation has at most one lease, with fixed times.
        match times.and(self.view.0.lease_of_holder(holder.owner.as_ref(), incarnation)) {
            None => Some((incarnation, None)),
            Some(record) => fits(record.lease()).then_some((incarnation, Some(record.lease().id))),
        }
    }

    /// Removes the instance with its leases.
    pub(super) async fn deregister(&mut self) -> Result<(), Refusal> {
        let Some(instance) = self.instance() else {
            return Ok(());
        };
        let request = DeregisterRequest {
            namespace: self.key.namespace.to_string(),
            service: self.key.service.to_string(),
            id: self.key.id.to_string(),
            ..DeregisterRequest::default()
        };
        let removed: DeregisterResponse = self.call.ask("Registry/Deregister", &request).await?;
        self.refresh(removed.header).await?;
        leases::release(self.call, leases::granted_for(&self.view, &instance)).await;
        Ok(())
    }

    /// Stores the result of a check, unless it has this status already.
    pub(super) async fn set_result(&mut self, name: &str, verdict: Verdict, output: &str) -> Result<(), Refusal> {
        let health = Health::from(verdict);
        let is_same = self.instance().is_some_and(|instance| {
            instance
                .instance
                .checks()
                .any(|(check, state)| check.name.as_str() == name && state.health == health)
        });
        if is_same {
            return Ok(());
        }
        let request = ReportCheckRequest {
            namespace: self.key.namespace.to_string(),
            service: self.key.service.to_string(),
            id: self.key.id.to_string(),
            generation: None,
            check: name.to_owned(),
            health: convert::health_to_wire(health).into(),
            output: CheckOutput::from_lossy(output).to_string(),
        };
        let reported: ReportCheckResponse = self.call.ask("Registry/ReportCheck", &request).await?;
        self.refresh(reported.header).await
    }

    /// Replaces the attributes of an instance that has some, without an effect on its lease and its checks.
    pub(super) async fn set_attributes(&mut self, attributes: &Attributes) -> Result<(), Refusal> {
        let differs =
            |instance: &ResolvedInstance| Attributes::of(instance).is_some_and(|before| before != *attributes);
        let Some(instance) = self.instance().filter(differs) else {
            return Ok(());
        };
        let entries = instance
            .spec()
            .metadata()
            .iter()
            .map(|(key, value)| (key.to_string(), value.to_string()));
        let entries = entries.chain([(KEY.to_owned(), attributes.to_text())]).collect();
        let request = UpdateRequest {
            namespace: self.key.namespace.to_string(),
            service: self.key.service.to_string(),
            id: self.key.id.to_string(),
            metadata: Some(MetadataMap { entries }),
            ..UpdateRequest::default()
        };
        let updated: UpdateResponse = self.call.ask("Registry/Update", &request).await?;
        self.refresh(updated.header).await
    }

    pub(super) async fn set_availability(&mut self, availability: Availability) -> Result<(), Refusal> {
        let request = SetAvailabilityRequest {
            namespace: self.key.namespace.to_string(),
            service: self.key.service.to_string(),
            id: self.key.id.to_string(),
            availability: availability.into(),
            ..SetAvailabilityRequest::default()
        };
        let set: SetAvailabilityResponse = self.call.ask("Registry/SetAvailability", &request).await?;
        self.refresh(set.header).await
    }

    /// Advances the view to the write with this response header.
    async fn refresh(&mut self, header: Option<pb::ResponseHeader>) -> Result<(), Refusal> {
        self.call.wait_applied(header).await;
        self.view = self.call.view()?;
        Ok(())
    }
}
