//! The claim of one namespace at the target, which lets only one process of an origin write.

mod sessions;

use std::{
    cell::{Cell, RefCell},
    hash::{BuildHasher as _, RandomState},
    rc::Rc,
    time::Duration,
};

use quorate_client::{Client, Reason};
use quorate_model::{
    ClusterId, Consistency, NamespaceName,
    claim::{ClaimAction, ClaimRequest, ClaimRole, ClaimStatus, SourceId},
};
use serde::Deserialize;
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    Error, Options, Registry, Side,
    consul::{Api, Failure},
};

/// How long a holder writes after its last renewal began. Consul cannot reject the writes of a replaced holder, so the
/// successor waits for this time.
const TRUSTED_FOR: Duration = Duration::from_secs(2);

pub(crate) struct Claim {
    pub(crate) from: Rc<Side>,
    pub(crate) to: Rc<Side>,
    pub(crate) options: Rc<Options>,
    source: Link,
    target: Link,
    process: Cell<u64>,
    source_id: RefCell<SourceId>,
    /// The last response. Absent if the target has no claims.
    pub(crate) last: Cell<Option<ClaimStatus>>,
    renewed_at: Cell<Option<Instant>>,
    /// Whether Consul has denied a session.
    is_denied: Cell<bool>,
}

enum Link {
    Quorate(Box<Client>),
    /// With its address.
    Consul(Box<Api>, String),
}

#[derive(Deserialize)]
struct Server {
    #[serde(rename = "ID", default)]
    id: String,
}

fn draw_process() -> u64 {
    RandomState::new().hash_one(0_u8)
}

fn source_id(names: &[String]) -> SourceId {
    let hashes = names
        .iter()
        .take(SourceId::HASHES_MAX)
        .map(|name| xxh3_64(name.as_bytes()));
    SourceId::try_from(hashes.collect::<Vec<_>>()).expect("the number is within the limit")
}

// === impl Link ===

impl Link {
    fn new(side: &Rc<Side>, namespace: &NamespaceName) -> Result<Self, Error> {
        Ok(match &side.registry {
            Registry::Quorate(client) => Self::Quorate(Box::new(client.with_namespace(namespace.clone()))),
            Registry::Consul(options) => Self::Consul(Box::new(Api::new(side, options)?), options.address.to_string()),
        })
    }
}

// === impl Claim ===

impl Claim {
    pub(crate) fn new(
        from: &Rc<Side>,
        to: &Rc<Side>,
        options: &Rc<Options>,
        namespace: &NamespaceName,
    ) -> Result<Self, Error> {
        Ok(Self {
            from: Rc::clone(from),
            to: Rc::clone(to),
            options: Rc::clone(options),
            source: Link::new(from, namespace)?,
            target: Link::new(to, namespace)?,
            process: Cell::new(draw_process()),
            source_id: RefCell::default(),
            last: Cell::default(),
            renewed_at: Cell::default(),
            is_denied: Cell::default(),
        })
    }

    /// Ends a tenure. Its delayed writes stay invalid, even if this process takes the claim again.
    pub(crate) fn abandon(&self) {
        self.process.set(draw_process());
        self.renewed_at.set(None);
    }

    /// The number that writes carry, if the target has claims.
    pub(crate) fn process(&self) -> Option<u64> {
        self.last.get().map(|_| self.process.get())
    }

    /// Whether another process has the claim.
    pub(crate) fn is_lost(&self) -> bool {
        self.last
            .get()
            .is_some_and(|it| matches!(it.role, ClaimRole::Spare | ClaimRole::Refused))
    }

    /// Reads the identity of the source. That fails if the source has no quorum.
    pub(crate) async fn identify(&self) -> Result<(), Error> {
        let names = match &self.source {
            Link::Quorate(client) => {
                let listed = client.with_consistency(Consistency::Linearizable).list_services().await;
                vec![
                    listed
                        .map_err(|error| self.from.error(&error))?
                        .header
                        .cluster_id
                        .to_string(),
                ]
            }
            // Consul has no cluster id, and many datacenters have the default name.
            Link::Consul(api, address) => {
                let servers = match api.get::<Vec<Server>>("/v1/catalog/service/consul", None).await {
                    Err(Failure { error, refusal: None }) => return Err(error),
                    listed => listed.map(|(_, servers)| servers).unwrap_or_default(),
                };
                let ids: Vec<_> = servers
                    .into_iter()
                    .map(|it| it.id)
                    .filter(|id| !id.is_empty())
                    .collect();
                match api.cluster_id.get() {
                    Some(id) => vec![id.to_string()],
                    None if ids.is_empty() => vec![address.clone()],
                    None => ids,
                }
            }
        };
        self.source_id.replace(source_id(&names));
        Ok(())
    }

    /// Updates [`last`](Self::last). Returns the id of a cluster that has claims.
    pub(crate) async fn send(&self, action: ClaimAction) -> Result<Option<ClusterId>, Error> {
        let (source, started) = (self.source_id.borrow().clone(), Instant::now());
        let request = ClaimRequest::new(self.process.get(), source, self.options.keeps_suspect, action);
        let (status, cluster) = match &self.target {
            Link::Quorate(client) => match Box::pin(client.claim_origin(&self.options.origin.name, request)).await {
                Ok(response) => (Some(response.value), Some(response.header.cluster_id)),
                Err(error) if matches!(error.reason(), Some(Reason::Unimplemented | Reason::UpgradePending)) => {
                    (None, None)
                }
                Err(error) => return Err(self.to.error(&error)),
            },
            Link::Consul(api, _) => (Box::pin(self.send_to_consul(api, &request)).await?, None),
        };
        self.last.set(status);
        if action != ClaimAction::Observe {
            self.renewed_at.set(Some(started));
        }
        Ok(cluster)
    }

    /// Renews the claim, and records that the worker has caught up. Fails if the claim is lost.
    pub(crate) async fn confirm(&self) -> Result<(), Error> {
        self.send(ClaimAction::Confirm).await?;
        self.check()
    }

    /// Keeps the claim during a long write. Fails if it is lost.
    pub(crate) async fn keep(&self) -> Result<(), Error> {
        if self.renewed_at.get().is_none_or(|at| at.elapsed() >= TRUSTED_FOR) {
            self.send(ClaimAction::Keep).await?;
        }
        self.check()
    }

    fn check(&self) -> Result<(), Error> {
        if self.is_lost() {
            return Err(self.to.failed("another process has taken over the origin"));
        }
        Ok(())
    }
}
