//! The claim of one namespace at the target, which lets only one process of an origin write.

mod recognition;
mod sessions;

use std::{
    cell::{Cell, RefCell},
    hash::{BuildHasher as _, RandomState},
    rc::Rc,
    time::Duration,
};

use quorate_client::Client;
use quorate_model::{
    ClusterId, Consistency, NamespaceName,
    claim::{ClaimAction, ClaimRequest, ClaimRole, ClaimStatus, SourceId},
};
use serde::Deserialize;
use tokio::{
    sync::Mutex,
    time::{Instant, sleep},
};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    Error, Options, Registry, Side,
    consul::{Api, Failure, KnownReaders},
};

/// How long a holder writes after its last renewal began. Consul cannot reject the writes of a replaced holder, so the
/// successor waits for this time.
const TRUSTED_FOR: Duration = Duration::from_secs(2);

/// The times within which the claim of a killed process ends, with a margin.
const LAPSE_TIME: Duration = Duration::from_secs(8);
const CONSUL_LAPSE_TIME: Duration = Duration::from_secs(22);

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
    /// The index at which Consul created the last session of this process.
    session_index: Cell<u64>,
    admission: Cell<Admission>,
    /// Whether this process has seen another source serve the origin.
    has_seen_rival: Cell<bool>,
    /// The readers of the origin in Consul. They outlast a tenure, which a restore can end.
    pub(crate) readers: Mutex<KnownReaders>,
}

/// Whether the source of this process is that of the origin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Admission {
    Unknown,
    /// It was, or may replace it. A refusal is then temporary, because a restored source has a new identity.
    Admitted,
    /// Another source serves the origin. The process only observes the claim until it has compared the copies.
    Barred,
    /// The same, because a comparison at this time has shown that the copies have another source.
    Stopped(Instant),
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

// === impl Admission ===

impl Admission {
    fn after(self, action: ClaimAction, status: ClaimStatus) -> Self {
        // Without a live holder, a process with any source is a spare.
        if status.role == ClaimRole::Holder || status.role == ClaimRole::Spare && status.is_served {
            Self::Admitted
        } else if self == Self::Unknown
            && status.role == ClaimRole::Refused
            && status.is_served
            && action != ClaimAction::Observe
        {
            Self::Barred
        } else {
            self
        }
    }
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
            session_index: Cell::default(),
            has_seen_rival: Cell::default(),
            readers: Mutex::default(),
            admission: Cell::new(if options.allows_removal {
                Admission::Admitted
            } else {
                Admission::Unknown
            }),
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
                    listed => listed.map_or_default(|(_, servers)| servers),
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
        let is_barred = || matches!(self.admission.get(), Admission::Barred | Admission::Stopped(_));
        let action = if is_barred() { ClaimAction::Observe } else { action };
        if self.is_redundant(action) {
            return Ok(None);
        }
        let started = Instant::now();
        let (status, cluster) = self.exchange(action).await?;
        self.admission.update(|it| it.after(action, status.unwrap_or_default()));
        let refused = ClaimStatus::new(ClaimRole::Refused, false, false);
        self.last.set(if is_barred() { Some(refused) } else { status });
        if action != ClaimAction::Observe {
            self.renewed_at.set(Some(started));
        }
        Ok(cluster)
    }

    /// Whether the action only repeats a recent renewal, which costs two requests in Consul.
    fn is_redundant(&self, action: ClaimAction) -> bool {
        matches!(self.target, Link::Consul(..))
            && matches!(action, ClaimAction::Keep | ClaimAction::Confirm)
            && self.last.get().is_some_and(|it| it.role == ClaimRole::Holder)
            && self.renewed_at.get().is_some_and(|at| at.elapsed() < TRUSTED_FOR)
    }

    async fn exchange(&self, action: ClaimAction) -> Result<(Option<ClaimStatus>, Option<ClusterId>), Error> {
        let source = self.source_id.borrow().clone();
        let request = ClaimRequest::new(self.process.get(), source, self.options.keeps_suspect, action);
        Ok(match &self.target {
            Link::Quorate(client) => {
                let response = Box::pin(client.claim_origin(&self.options.origin.name, request)).await;
                let response = response.map_err(|error| self.to.error(&error))?;
                (Some(response.value), Some(response.header.cluster_id))
            }
            Link::Consul(api, _) => (Box::pin(self.send_to_consul(api, &request)).await?, None),
        })
    }

    /// Fails if a process keeps renewing the claim.
    pub(crate) async fn await_end(&self, namespace: &NamespaceName) -> Result<(), Error> {
        let limit = match self.target {
            Link::Quorate(_) => LAPSE_TIME,
            Link::Consul(..) => CONSUL_LAPSE_TIME,
        };
        let name = &self.options.origin.name;
        let started = Instant::now();
        while started.elapsed() < limit {
            self.send(ClaimAction::Observe).await?;
            if self.last.get().is_none_or(|it| !it.is_served) {
                return Ok(());
            }
            sleep(Duration::from_millis(500)).await;
        }
        Err(self.to.failed(format!(
            "a running mirror renews the copies of {name} in {namespace}, so nothing was removed; stop it first"
        )))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn holder_renews_its_session_in_consul_only_when_the_last_renewal_has_aged() {
        let (side, namespace) = (Rc::new(Side::for_tests().0), "default".parse().unwrap());
        let options = Rc::new(Options {
            origin: quorate_model::Origin::new("east".parse().unwrap(), false),
            namespaces: Vec::new(),
            allows_removal: false,
            keeps_suspect: false,
            log: |_| {},
            print: |_| {},
        });
        let claim = Claim::new(&side, &side, &options, &namespace).unwrap();
        claim.last.set(Some(ClaimStatus::new(ClaimRole::Holder, true, false)));
        claim.renewed_at.set(Some(Instant::now()));
        assert!(claim.is_redundant(ClaimAction::Confirm) && !claim.is_redundant(ClaimAction::Release));
        sleep(TRUSTED_FOR).await;
        assert!(!claim.is_redundant(ClaimAction::Keep));
    }

    #[test]
    fn refusal_lasts_until_the_own_source_serves_the_origin() {
        let mut admission = Admission::Unknown;
        for (action, role, is_served, expected) in [
            (ClaimAction::Observe, ClaimRole::Refused, true, Admission::Unknown),
            (ClaimAction::Take, ClaimRole::Refused, false, Admission::Unknown),
            (ClaimAction::Take, ClaimRole::Refused, true, Admission::Barred),
            (ClaimAction::Observe, ClaimRole::Spare, false, Admission::Barred),
            (ClaimAction::Observe, ClaimRole::Vacant, false, Admission::Barred),
            (ClaimAction::Observe, ClaimRole::Spare, true, Admission::Admitted),
            (ClaimAction::Wait, ClaimRole::Refused, true, Admission::Admitted),
        ] {
            admission = admission.after(action, ClaimStatus::new(role, is_served, false));
            assert_eq!(admission, expected, "after {action:?} with {role:?}");
        }
    }
}
