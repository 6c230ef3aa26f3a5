//! The registry to which a worker writes.

use std::{collections::BTreeMap, rc::Rc};

use quorate_client::{Client, Header, Reason};
use quorate_model::{CopyChange, NamespaceName, Origin, Propagate, ServiceName, limits::COPIES_PER_WRITE_MAX};
use tokio::task::yield_now;

use crate::{
    Error, Registry, Side,
    claim::Claim,
    consul::{ConsulTarget, Readers},
    copy::{Key, spec_hash},
    table::{Change, Outcome},
};

/// The wait of one barrier. A service with a frozen watcher delays the drains of others once by this time.
const BARRIER_WAIT_MS: u64 = 1_000;

/// The copies that are hashed before other work gets its turn.
const HASHES_PER_TURN: usize = 1_000;

pub(crate) enum Target {
    Quorate(Box<QuorateTarget>),
    Consul(Box<ConsulTarget>),
}

pub(crate) struct QuorateTarget {
    client: Client,
    side: Rc<Side>,
    origin: Origin,
    claim: Option<Rc<Claim>>,
}

/// The hashes of the stored copies.
#[derive(Default)]
pub(crate) struct Listing {
    pub(crate) copies: BTreeMap<Key, u64>,
    /// Absent for Consul.
    pub(crate) header: Option<Header>,
}

/// The result of a cheap request that shows whether the copies have to be listed.
pub(crate) enum Probe {
    /// The identity of a cluster, and the number of the copies. Members before 0.4.0 do not count them.
    Counted(Box<Header>, Option<usize>),
    /// No list of Consul is due.
    Unchanged,
    /// The catalog of Consul has changed, and may have been restored.
    Changed,
    /// Consul was restored, or has lost the nodes of the origin.
    Lost,
}

/// The result of a write.
#[derive(Default)]
pub(crate) struct Written {
    /// The outcomes of the first changes. After an error or an interruption, those of the others are unknown.
    pub(crate) outcomes: Vec<Outcome>,
    pub(crate) header: Option<Header>,
    pub(crate) error: Option<Error>,
}

/// A list, or a write whose puts were all refused, can have an earlier revision than the previous write.
pub(crate) fn supersedes(new: &Header, old: Option<&Header>) -> bool {
    old.is_none_or(|old| is_other_history(new, old) || new.revision >= old.revision)
}

/// Whether the cluster was restored or replaced between two responses.
pub(crate) fn is_other_history(new: &Header, old: &Header) -> bool {
    (new.cluster_id, new.epoch) != (old.cluster_id, old.epoch)
}

// === impl Target ===

impl Target {
    pub(crate) fn new(side: &Rc<Side>, namespace: &NamespaceName, origin: &Origin) -> Result<Self, Error> {
        Ok(match &side.registry {
            Registry::Quorate(client) => Self::Quorate(Box::new(QuorateTarget {
                client: client.with_namespace(namespace.clone()),
                side: Rc::clone(side),
                origin: origin.clone(),
                claim: None,
            })),
            Registry::Consul(options) => Self::Consul(Box::new(ConsulTarget::new(side, options, &origin.name)?)),
        })
    }

    /// Lets writes and renewals fail once the claim is lost.
    pub(crate) fn with_claim(mut self, claim: &Rc<Claim>) -> Self {
        match &mut self {
            Self::Quorate(target) => target.claim = Some(Rc::clone(claim)),
            Self::Consul(target) => target.claim = Some(Rc::clone(claim)),
        }
        self
    }

    /// Checks that the target accepts copies, and lists them.
    pub(crate) async fn prepare(&self) -> Result<Listing, Error> {
        match self {
            Self::Quorate(target) => target.list().await,
            Self::Consul(target) => target.prepare().await,
        }
    }

    pub(crate) async fn list(&self) -> Result<Listing, Error> {
        match self {
            Self::Quorate(target) => target.list().await,
            Self::Consul(target) => target.list().await,
        }
    }

    pub(crate) async fn probe(&self) -> Result<Probe, Error> {
        match self {
            Self::Quorate(target) => {
                let counted = target.client.count_copies(&target.origin.name).await;
                let counted = counted.map_err(|error| target.side.error(&error))?;
                Ok(Probe::Counted(Box::new(counted.header), counted.value))
            }
            Self::Consul(target) => target.probe().await,
        }
    }

    /// The mirrors that copy these copies again.
    pub(crate) async fn readers(&self) -> Result<Readers, Error> {
        match self {
            Self::Quorate(_) => Ok(Readers::default()),
            Self::Consul(target) => target.readers().await,
        }
    }

    /// Writes the changes in their order, until the first error.
    pub(crate) async fn write(&self, changes: &[Change]) -> Written {
        let mut written = Written::default();
        written.error = match self {
            Self::Quorate(target) => target.write(changes, &mut written).await.err(),
            Self::Consul(target) => target.write(changes, &mut written.outcomes).await.err(),
        };
        written
    }

    /// Ends a write to Consul early. It needs a request for each copy, and so can take minutes.
    pub(crate) fn set_interrupted(&self, is_interrupted: bool) {
        if let Self::Consul(target) = self {
            target.is_interrupted.set(is_interrupted);
        }
    }

    /// Copies in Consul have no leases.
    pub(crate) async fn renew(&self) -> Result<(), Error> {
        let claim = match self {
            Self::Quorate(target) => &target.claim,
            Self::Consul(target) => &target.claim,
        };
        if let Some(claim) = claim {
            claim.confirm().await?;
        }
        if let Self::Quorate(target) = self {
            let renewed = target.client.renew_copies(&target.origin.name).await;
            renewed.map_err(|error| target.side.error(&error))?;
        }
        Ok(())
    }

    /// Waits briefly, and returns whether all members and watchers of a service have reached a revision.
    /// With `is_optional`, a service that the token may not mirror counts as propagated.
    pub(crate) async fn has_propagated(
        &self,
        service: &ServiceName,
        written: &Header,
        is_optional: bool,
    ) -> Result<bool, Error> {
        let Self::Quorate(target) = self else { return Ok(true) };
        let wait = Propagate::from_ms(BARRIER_WAIT_MS).expect("the wait is within the limits");
        let response = target
            .client
            .await_copies(&target.origin.name, service, written, wait)
            .await;
        match response {
            Ok(response) => Ok(response.value.is_complete()),
            Err(error) if is_optional && error.reason() == Some(Reason::PermissionDenied) => Ok(true),
            Err(error) => Err(target.side.error(&error)),
        }
    }

    /// Returns the number of removed copies.
    pub(crate) async fn remove_all(&self) -> Result<usize, Error> {
        let copies = self.list().await?.copies;
        let count = copies.len();
        match self {
            Self::Quorate(target) => {
                let changes: Vec<_> = copies.into_keys().map(Change::removal).collect();
                target.write(&changes, &mut Written::default()).await?;
            }
            Self::Consul(target) => target.remove_nodes().await?,
        }
        Ok(count)
    }
}

// === impl QuorateTarget ===

impl QuorateTarget {
    async fn list(&self) -> Result<Listing, Error> {
        let response = self.client.list_copies(&self.origin.name).await;
        let response = response.map_err(|error| self.side.error(&error))?;
        let mut copies = BTreeMap::new();
        for copy in response.value {
            let key = (copy.key().service.clone(), copy.key().id.clone());
            copies.insert(key, spec_hash(copy.spec(), copy.instance.is_standby()));
            if copies.len() % HASHES_PER_TURN == 0 {
                yield_now().await;
            }
        }
        let header = Some(response.header);
        Ok(Listing { copies, header })
    }

    async fn write(&self, changes: &[Change], written: &mut Written) -> Result<(), Error> {
        for chunk in changes.chunks(COPIES_PER_WRITE_MAX) {
            // Only a write that makes progress keeps the claim.
            if let Some(claim) = self.claim.as_ref().filter(|_| written.header.is_some()) {
                claim.keep().await?;
            }
            let process = self.claim.as_deref().and_then(Claim::process);
            let request = chunk.iter().map(|change| {
                let (service, id) = change.key.clone();
                match &change.desired {
                    Some(desired) => CopyChange::put(service, id, desired.spec.clone()),
                    None => CopyChange::remove(service, id),
                }
            });
            let response = self
                .client
                .write_copies_as(process, &self.origin, request.collect())
                .await;
            let response = response.map_err(|error| self.side.error(&error))?;
            let refused = response.value.into_iter().map(|it| ((it.service, it.id), it.message));
            let mut refused: BTreeMap<Key, String> = refused.collect();
            let outcome = |change: &Change| refused.remove(&change.key).map_or(Outcome::Done, Outcome::Refused);
            written.outcomes.extend(chunk.iter().map(outcome));
            if supersedes(&response.header, written.header.as_ref()) {
                written.header = Some(response.header);
            }
        }
        Ok(())
    }
}
