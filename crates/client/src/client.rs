//! The client, with one method for each request of the API.

use std::{sync::Arc, time::Duration};

use prost::Message;
use quorate_model::{
    Clock, Consistency, InstanceId, InstanceKey, NamespaceName, Precondition, Propagate, ServiceKey, ServiceName,
};
use quorate_proto::convert::InvalidField;
use tonic::{Request, Response, Status};

use crate::{
    Builder, ClusterResponse, Error, Reason,
    keys::RequestLeases,
    lease_keeper::LeaseKeeper,
    rpc::{Deadline, MemberService, RequestKind, RpcClient},
    watch_multiplexer::{self, WatchMultiplexer},
};

mod access;
mod batch;
mod governance;
mod leases;
mod logins;
mod members;
mod mirrors;
mod operator;
mod pick;
mod queries;
mod quotas;
mod reads;
mod snapshot;
#[cfg(test)]
mod tests;
mod timeline;
mod writes;
mod xds;

pub(crate) use batch::{check_outcome_count, not_sent};
pub use leases::LeaseOptions;
pub(crate) use reads::Paged;
pub use snapshot::SnapshotStream;
pub use timeline::{EventQuery, PointInTime, TimelineFollower};

/// A client for one cluster and one namespace. Cheap to clone; clones share their connections.
///
/// Programs create one with [`Client::builder`], and use it for all reads, writes and watches. It owns the connections to
/// the members and the token, and chooses a member for each request. If a member fails, it retries at another one until
/// the timeout, as far as that cannot apply a write twice. Otherwise the error reports that the outcome is unknown.
#[derive(Debug, Clone)]
pub struct Client {
    pub(crate) rpc: Arc<RpcClient>,
    /// Renews leases until the last clone is dropped.
    pub(crate) lease_keeper: Arc<LeaseKeeper>,
    /// Watches services until the last clone and the last watcher are dropped.
    pub(crate) watches: Arc<WatchMultiplexer>,
    /// The lease for the request keys of writes of keys.
    pub(crate) request_leases: Arc<RequestLeases>,
    /// Measures the validity of locks.
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) namespace: NamespaceName,
    /// The consistency of reads. If absent, reads return at least the newest revision that the client has seen.
    consistency: Option<Consistency>,
    /// How long some writes wait for their propagation, see [`with_propagation`](Self::with_propagation). If absent,
    /// they do not wait.
    pub(crate) propagate: Option<Propagate>,
    /// The condition of single writes, see [`with_precondition`](Self::with_precondition).
    condition: Option<Precondition>,
    /// Whether single writes overrule the minimum of available instances, see [`forced`](Self::forced).
    force: bool,
    /// Whether overrides may match no instance, see [`in_advance`](Self::in_advance).
    in_advance: bool,
}

// === impl Client ===

impl Client {
    /// Returns a builder with the default settings.
    pub fn builder() -> Builder {
        Builder::new()
    }

    pub(crate) fn new(
        rpc: RpcClient,
        namespace: NamespaceName,
        consistency: Option<Consistency>,
        watches: watch_multiplexer::WatchOptions,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self {
            rpc: Arc::new(rpc),
            lease_keeper: Arc::default(),
            watches: Arc::new(WatchMultiplexer::new(watches)),
            request_leases: Arc::default(),
            clock,
            namespace,
            consistency,
            propagate: None,
            condition: None,
            force: false,
            in_advance: false,
        }
    }

    /// Returns a client that reads with this consistency. It shares everything else with the original.
    ///
    /// ```no_run
    /// # use quorate_client::{Client, Error, model::{Consistency, Filter, ServiceName}};
    /// # async fn example(client: Client, service: ServiceName) -> Result<(), Error> {
    /// // For a read that has to include every acknowledged write.
    /// let confirmed = client.with_consistency(Consistency::Linearizable);
    /// let response = confirmed.resolve(&service, Filter::default()).await?;
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn with_consistency(&self, consistency: Consistency) -> Self {
        Self {
            consistency: Some(consistency),
            ..self.clone()
        }
    }

    /// For mirrors. Returns a client whose watches use another stream than those of the original.
    #[doc(hidden)]
    #[must_use]
    pub fn with_new_watch_stream(&self) -> Self {
        Self {
            watches: Arc::new(WatchMultiplexer::new(self.watches.options.clone())),
            ..self.clone()
        }
    }

    /// Returns a client for another namespace. It shares everything else with the original.
    #[must_use]
    pub fn with_namespace(&self, namespace: NamespaceName) -> Self {
        Self {
            namespace,
            ..self.clone()
        }
    }

    /// Returns a client with a propagation barrier: [`deregister`](Self::deregister),
    /// [`set_availability`](Self::set_availability), [`drain`](Self::drain) and the methods that set or clear overrides
    /// return when every member has applied the write, and every affected watcher has acknowledged it.
    ///
    /// The wait is added to the deadline of the request. If it times out, the response lists the members and watchers
    /// that may still use the previous state. No other one does.
    ///
    /// ```no_run
    /// # use quorate_client::{Client, Error, model::{InstanceId, Propagate, ServiceName}};
    /// # async fn example(client: Client, service: ServiceName, id: InstanceId) -> Result<(), Error> {
    /// let waiting = client.with_propagation(Propagate::default());
    /// let response = waiting.deregister(&service, &id, None).await?;
    /// for laggard in response.value.propagation.iter().flat_map(|propagation| &propagation.laggards) {
    ///     println!("may still call it: {laggard:?}");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn with_propagation(&self, propagate: Propagate) -> Self {
        Self {
            propagate: Some(propagate),
            ..self.clone()
        }
    }

    /// Returns a client whose [`register`](Self::register), [`update`](Self::update), [`deregister`](Self::deregister),
    /// [`set_availability`](Self::set_availability), [`drain`](Self::drain) and [`report_check`](Self::report_check)
    /// fail with `STALE_GENERATION` unless the condition holds for their instance. It does not apply to batches,
    /// sessions and registrations: see [`Write::with_precondition`](crate::Write::with_precondition).
    #[must_use]
    pub fn with_precondition(&self, condition: Precondition) -> Self {
        Self {
            condition: Some(condition),
            ..self.clone()
        }
    }

    /// Returns a client whose [`drain`](Self::drain), [`set_availability`](Self::set_availability),
    /// [`set_override`](Self::set_override) and [`set_version_override`](Self::set_version_override) never fail with
    /// [`Error::BelowMinimum`]. Nor do the single writes of its sessions. The audit file marks such writes. For items
    /// of batches, see [`Write::forced`](crate::Write::forced).
    ///
    /// Its changes of roles and tokens may remove the last way to administer the cluster.
    #[must_use]
    pub fn forced(&self) -> Self {
        Self {
            force: true,
            ..self.clone()
        }
    }

    /// Returns a client whose overrides may name an id, a version or a zone that no instance has yet.
    #[must_use]
    pub fn in_advance(&self) -> Self {
        Self {
            in_advance: true,
            ..self.clone()
        }
    }

    /// Lets further requests of all clones open new connections. After the host has lost its address, this saves the
    /// seconds in which each old connection times out. Running requests and streams keep their connections.
    pub fn reconnect(&self) {
        self.rpc.reconnect();
    }

    /// For the agent, which has no stream. Keeps the requests of all clones on one connection to a random member.
    #[doc(hidden)]
    pub async fn balance_without_end(self) {
        Box::pin(self.rpc.balance_without_end()).await;
    }

    /// Returns a client without a propagation barrier, a condition and force.
    pub(crate) fn without_write_options(&self) -> Self {
        Self {
            propagate: None,
            condition: None,
            force: false,
            in_advance: false,
            ..self.clone()
        }
    }

    /// Returns the deadline of a write that starts now, including the wait for its propagation.
    pub(crate) fn propagation_deadline(&self) -> Deadline {
        let wait = self.propagate.map_or(Duration::ZERO, Propagate::as_duration);
        Deadline::with_wait(self.rpc.deadline(), wait)
    }

    /// Returns the consistency of the next read: the configured one, or else at least the newest revision seen.
    pub(crate) fn consistency(&self) -> Consistency {
        self.consistency.unwrap_or_else(|| match self.rpc.revisions().newest() {
            Some(seen) => Consistency::AtLeast {
                epoch: Some(seen.epoch),
                revision: seen.revision,
            },
            None => Consistency::Stale,
        })
    }

    /// Reads with the consistency of this client. If the catalog was restored from a snapshot, revisions seen before
    /// are void: the read is repeated without them.
    pub(crate) async fn read<Q, M, T, F, R>(
        &self,
        request: impl Fn(Consistency) -> Q,
        send: F,
    ) -> Result<ClusterResponse<T>, Error>
    where
        Q: Message + Clone,
        T: Send + 'static,
        ClusterResponse<T>: TryFrom<M, Error = InvalidField>,
        F: Fn(MemberService, Request<Q>) -> R + Sync,
        R: Future<Output = Result<Response<M>, Status>> + Send,
    {
        let deadline = self.rpc.deadline();
        let consistency = self.consistency();
        let kind = if consistency == Consistency::Linearizable {
            RequestKind::Read
        } else {
            RequestKind::Lookup
        };
        let first = request(consistency);
        let response = self.rpc.call_until(deadline, kind, &first, &send).await;
        let is_restored = matches!(&response, Err(error) if error.reason() == Some(Reason::EpochMismatch));
        match consistency {
            Consistency::AtLeast { epoch: Some(epoch), .. } if is_restored && self.consistency.is_none() => {
                self.rpc.revisions().forget(epoch);
                let second = request(self.consistency());
                self.rpc.call_until(deadline, kind, &second, &send).await
            }
            Consistency::AtLeast { .. }
            | Consistency::Stale
            | Consistency::Bounded { .. }
            | Consistency::Linearizable => response,
        }
    }

    fn key(&self, service: &ServiceName, id: &InstanceId) -> InstanceKey {
        InstanceKey {
            namespace: self.namespace.clone(),
            service: service.clone(),
            id: id.clone(),
        }
    }

    pub(crate) fn service_key(&self, service: &ServiceName) -> ServiceKey {
        ServiceKey {
            namespace: self.namespace.clone(),
            service: service.clone(),
        }
    }
}
