//! Requests of mirrors: they write, list and renew the copies of their origins.

use std::time::Duration;

use quorate_model::{
    ClusterAction, Consistency, CopyChange, Epoch, Instance, InstanceId, InstanceKey, MirrorPermission, NamespaceName,
    Origin, OriginName, Permission, ResolvedInstance, Revision, ServiceKey, ServiceName,
    claim::{ClaimAction, ClaimRequest, ClaimStatus},
    limits,
    traffic::Traffic,
};
use quorate_state::{Command, CopyWrite, CopyWriter, OriginCopies, Outcome, State};

use crate::{
    CallerRegistry, Error, FoundInstances, Header, WithHeader, access::Needs, deadline::Deadline, registry::Shared,
    route::Retry,
};

/// The copies of one origin in one namespace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OriginStatus {
    /// The name of the origin.
    pub name: OriginName,
    /// The namespace.
    pub namespace: NamespaceName,
    /// The number of copies.
    pub copies: usize,
    /// The number of standby copies.
    pub standby: usize,
    /// The number of suspect copies.
    pub suspect: usize,
    /// The time since the last renewal, if this member knows it.
    pub renewed_ago: Option<Duration>,
}

/// The requests about the copies of mirrors.
#[derive(Debug, Clone, Copy)]
pub struct MirrorRequests<'a> {
    pub(crate) registry: &'a CallerRegistry,
}

impl CallerRegistry {
    /// The requests about the copies of mirrors.
    pub fn mirrors(&self) -> MirrorRequests<'_> {
        MirrorRequests { registry: self }
    }
}

impl MirrorRequests<'_> {
    /// Refuses a caller that has no rule for mirrors.
    pub async fn authorize_mirror(self, time_left: Duration) -> Result<(), Error> {
        let deadline = self.registry.deadline(time_left);
        let authorized = self
            .registry
            .authorize_read(MirrorPermission::Any, Consistency::Stale, &deadline);
        authorized.await.map(drop)
    }

    /// Applies the changes in one log entry, and returns the copies that were refused. A refused removal fails the
    /// whole request: the mirror must not confirm that its copies are current while a wrong one stays.
    pub async fn write_copies(
        self,
        origin: Origin,
        namespace: NamespaceName,
        changes: Vec<CopyChange>,
        process: Option<u64>,
        time_left: Duration,
    ) -> Result<WithHeader<Vec<(CopyChange, Error)>>, Error> {
        let deadline = self.registry.deadline(time_left);
        let permission = MirrorPermission::InNamespace(origin.name.clone(), namespace.clone());
        let (view, _) = self
            .registry
            .authorize_read(permission, Consistency::Stale, &deadline)
            .await?;
        let header = self.registry.header(&view);
        drop(view);

        let mut write = self.empty_write(origin, namespace);
        if let Some(process) = process {
            write.writer = CopyWriter::Process(process);
        }
        let needs: Vec<Needs> = changes.iter().map(|change| Needs::of_copy(&write, change)).collect();
        let (verdicts, _) = self.registry.authorize_each(&needs, &deadline).await?;
        let mut refused = Vec::new();
        for (change, verdict) in changes.into_iter().zip(verdicts) {
            match verdict {
                Ok(()) => write.changes.push(change),
                Err(error) if change.spec.is_none() => return Err(error),
                Err(error) => refused.push((change, error)),
            }
        }
        if write.changes.is_empty() {
            return Ok(WithHeader { header, value: refused });
        }

        let accepted = write.changes.clone();
        let command = Command::WriteCopies(Box::new(write));
        self.registry
            .write(&command, Retry::Idempotent, &deadline, |outcome| {
                let Outcome::Batch(items) = outcome else { return None };
                let rejected = accepted.into_iter().zip(items);
                refused.extend(rejected.filter_map(|(change, item)| Some((change, item.err()?.into()))));
                Some(refused)
            })
            .await
    }

    /// Changes or renews the claim of an origin. Only a change needs a log entry, and the rule for all copies.
    pub async fn claim_origin(
        self,
        origin: OriginName,
        namespace: NamespaceName,
        request: ClaimRequest,
        time_left: Duration,
    ) -> Result<WithHeader<ClaimStatus>, Error> {
        let deadline = self.registry.deadline(time_left);
        let permission = || MirrorPermission::InNamespace(origin.clone(), namespace.clone());
        let (mut view, _) = (self
            .registry
            .authorize_read(permission(), Consistency::Linearizable, &deadline))
        .await?;
        let mut write = self.empty_write(Origin::new(origin.clone(), false), namespace.clone());
        if view.state.changes_claim(&write, &request) {
            if let Some(copies) = view.state.origin(&namespace, &origin) {
                let services = copies.services_from(ServiceName::lowest()).collect();
                self.authorize_copies(&origin, &namespace, services, &deadline).await?;
            }
            write.writer = CopyWriter::Claiming(request.clone());
            self.write_claim(write.clone(), &deadline).await?;
            (view, _) = (self
                .registry
                .authorize_read(permission(), Consistency::Linearizable, &deadline))
            .await?;
        }
        let (header, (value, lease)) = (self.registry.header(&view), view.state.claim_status(&write, &request));
        drop(view);
        if let Some(id) = lease.filter(|_| request.action != ClaimAction::Observe) {
            self.registry
                .leases()
                .renew_authorized(vec![(id, None)], &deadline)
                .await?;
        }
        Ok(WithHeader { header, value })
    }

    fn empty_write(self, origin: Origin, namespace: NamespaceName) -> CopyWrite {
        CopyWrite {
            origin,
            namespace,
            changes: Vec::new(),
            written_at_ms: self.registry.shared.clock.wall_ms(),
            writer: CopyWriter::Unnamed,
        }
    }

    async fn write_claim(self, write: CopyWrite, deadline: &Deadline) -> Result<(), Error> {
        let command = Command::WriteCopies(Box::new(write));
        let written = self.registry.write(&command, Retry::Idempotent, deadline, |outcome| {
            matches!(outcome, Outcome::Batch(_)).then_some(())
        });
        written.await.map(drop)
    }

    /// Returns a page of the copies of an origin, as they were written. Refuses a caller that may not mirror one of
    /// them, because it could not remove that copy. Also returns the number of all its copies.
    pub async fn list_copies(
        self,
        origin: &OriginName,
        namespace: &NamespaceName,
        after: Option<&InstanceKey>,
        time_left: Duration,
    ) -> Result<WithHeader<(FoundInstances, usize)>, Error> {
        let deadline = self.registry.deadline(time_left);
        let permission = MirrorPermission::InNamespace(origin.clone(), namespace.clone());
        let (view, _) = (self
            .registry
            .authorize_read(permission, Consistency::Linearizable, &deadline))
        .await?;
        let value = copies_after(&view.state, origin, namespace, after);
        let mut services: Vec<&ServiceName> = value.instances.iter().map(|copy| &copy.key().service).collect();
        services.dedup();
        self.authorize_copies(origin, namespace, services, &deadline).await?;
        let value = (value, view.state.origin(namespace, origin).map_or(0, |it| it.count));
        let header = self.registry.header(&view);
        Ok(WithHeader { header, value })
    }

    /// Renews the leases of all copies of an origin in a namespace. The caller must be allowed to mirror all of them.
    pub async fn renew_copies(
        self,
        origin: &OriginName,
        namespace: &NamespaceName,
        time_left: Duration,
    ) -> Result<Header, Error> {
        let deadline = self.registry.deadline(time_left);
        let permission = MirrorPermission::InNamespace(origin.clone(), namespace.clone());
        // A member that lags behind would omit the newest leases.
        let (view, _) = (self
            .registry
            .authorize_read(permission, Consistency::Linearizable, &deadline))
        .await?;
        let mut leases = Vec::new();
        if let Some(copies) = view.state.origin(namespace, origin) {
            let services = copies.services_from(ServiceName::lowest()).collect();
            self.authorize_copies(origin, namespace, services, &deadline).await?;
            leases.extend(copies.leases().map(|id| (id, None)));
            // A holder renews its claim first. So this is a mirror without claims, whose copies are never demoted.
            let write = self.empty_write(Origin::new(origin.clone(), false), namespace.clone());
            if view.state.has_lapsed_claim(&write) {
                self.write_claim(write, &deadline).await?;
            }
        }
        let header = self.registry.header(&view);
        drop(view);
        for chunk in leases.chunks(limits::LEASES_PER_FRAME_MAX) {
            self.registry
                .leases()
                .renew_authorized(chunk.to_vec(), &deadline)
                .await?;
        }
        Ok(header)
    }

    /// Refuses a caller that may not mirror one of these services.
    async fn authorize_copies(
        self,
        origin: &OriginName,
        namespace: &NamespaceName,
        services: Vec<&ServiceName>,
        deadline: &Deadline,
    ) -> Result<(), Error> {
        let found = services
            .into_iter()
            .map(|service| service_key(namespace, service))
            .map(|key| (key.clone(), MirrorPermission::Service(origin.clone(), key).into()))
            .collect();
        let covering = MirrorPermission::InNamespace(origin.clone(), namespace.clone());
        self.registry.authorize_found(found, covering.into(), deadline).await
    }

    /// Checks that the caller may wait for the propagation of copies, and that the cluster has reached the position of
    /// their write. Returns a header with that position.
    pub async fn find_written_copies(
        self,
        origin: OriginName,
        service: ServiceKey,
        (epoch, revision): (Epoch, Revision),
        time_left: Duration,
    ) -> Result<Header, Error> {
        let permission = MirrorPermission::Service(origin, service);
        let epoch = (epoch != Epoch::ZERO).then_some(epoch);
        let consistency = Consistency::AtLeast { epoch, revision };
        let (view, _) = (self
            .registry
            .authorize_read(permission, consistency, &self.registry.deadline(time_left)))
        .await?;
        Ok(Header {
            revision,
            ..self.registry.header(&view)
        })
    }

    /// Lists the origins that have copies. Requires the permission to read the cluster.
    pub async fn list_origins(self, time_left: Duration) -> Result<WithHeader<Vec<OriginStatus>>, Error> {
        let permission = Permission::Cluster(ClusterAction::Read);
        self.registry
            .read(permission, Consistency::Stale, time_left, |state, _| {
                self.registry.shared.origins(state)
            })
            .await
    }
}

impl Shared {
    pub(crate) fn origins(&self, state: &State) -> Vec<OriginStatus> {
        let status = |(namespace, name, copies): (&NamespaceName, &OriginName, &OriginCopies)| {
            // The oldest lease: a new lease counts as renewed when it is created.
            let renewed_ago = copies.leases().next().and_then(|id| self.lessor.renewed_ago(id));
            OriginStatus {
                name: name.clone(),
                namespace: namespace.clone(),
                copies: copies.count,
                standby: copies.standby,
                suspect: copies.suspect,
                renewed_ago,
            }
        };
        state.origins().map(status).collect()
    }
}

fn service_key(namespace: &NamespaceName, service: &ServiceName) -> ServiceKey {
    ServiceKey {
        namespace: namespace.clone(),
        service: service.clone(),
    }
}

/// A page ends with a copy: the key of another instance must not appear in its token.
fn copies_after(
    state: &State,
    origin: &OriginName,
    namespace: &NamespaceName,
    after: Option<&InstanceKey>,
) -> FoundInstances {
    let mut found = FoundInstances::default();
    let Some(copies) = state.origin(namespace, origin) else {
        return found;
    };
    // The ids of copies follow this one, because they begin with it.
    let prefix: Option<InstanceId> = format!("{origin}.").parse().ok();
    let first = after.map_or_else(ServiceName::lowest, |key| key.service.clone());
    let services = copies.services_from(first);
    for service in services.filter_map(|name| state.service(&service_key(namespace, name))) {
        let after = after.filter(|key| key.service == service.key().service);
        let instances = service.instances_after(after.map(|key| &key.id).or(prefix.as_ref()));
        let with_prefix = instances.take_while(|instance| origin.is_prefix_of(&instance.key().id));
        for copy in with_prefix.filter(|instance| instance.origin().is_some()) {
            let as_written = Instance::clone(copy).with_traffic(Traffic::default());
            found.instances.push(ResolvedInstance::without_overrides(as_written));
            if found.instances.len() == limits::PAGE_SIZE_MAX {
                found.next = Some(copy.key().clone());
                return found;
            }
        }
    }
    found
}
