//! Opens watch streams, and lists xDS clients.

use std::{sync::Arc, time::Duration};

use async_recursion::async_recursion as boxed;
use quorate_model::{
    ClusterAction, Consistency, PageRequest, Permission, ReadableServices, ResumePoint, keys::KeyScope,
};
use quorate_watch::ProxyAccess;
use tokio_util::sync::CancellationToken;

use crate::{
    CallerRegistry, Error, Header, ProxyClient, ProxySession, ProxyStatus, Share, WithHeader,
    registry::Shared,
    watches::{KeyWatch, Parts, WatchStream, Watcher},
};

/// The requests that open and list streams of changes.
#[derive(Debug, Clone, Copy)]
pub struct WatchRequests<'a> {
    pub(crate) registry: &'a CallerRegistry,
}

impl CallerRegistry {
    /// The requests that open and list streams of changes.
    pub fn watches(&self) -> WatchRequests<'_> {
        WatchRequests { registry: self }
    }
}

impl WatchRequests<'_> {
    /// Opens a watch stream for a client.
    pub fn watch(self, watcher: Watcher) -> Result<(Header, WatchStream), Error> {
        let parts = self.watch_parts()?;
        let hub = self.registry.shared.consensus.hub();
        let session = hub.open_session(watcher);
        let session = session.ok_or_else(|| self.too_many(format!("{} watch streams", hub.status().sessions)))?;
        let header = self.registry.header(&self.registry.shared.reader.current_view());
        Ok((header, WatchStream::new(session, parts)))
    }

    /// Opens a watch of the keys in a scope that the caller may read. `client` has the interval of progress markers.
    #[boxed]
    pub async fn watch_keys(
        &self,
        client: (Watcher, Duration),
        scope: KeyScope,
        from: Option<ResumePoint>,
    ) -> Result<(Header, KeyWatch), Error> {
        let parts = self.watch_parts()?;
        let watch = KeyWatch::open(parts, client, scope, from).await?;
        Ok((self.registry.header(&self.registry.shared.reader.current_view()), watch))
    }

    /// A token that ends a watch stream when this member is cut off from the quorum.
    pub fn cut_off(self) -> CancellationToken {
        self.registry.shared.cut_off.token()
    }

    /// Opens the session of an xDS stream, with its part of the limit of watch streams. `bound` is that of its client.
    pub fn open_proxy(self, client: ProxyClient, bound: Duration) -> Result<(ProxySession, Share), Error> {
        let share = self.watch_parts()?.share;
        let hub = self.registry.shared.consensus.hub();
        let session = ProxySession::open(hub, client, Box::new(self.registry.clone()));
        let session = session.ok_or_else(|| self.too_many(format!("{} watch streams", hub.sessions_max())))?;
        self.registry.shared.propagation.local().client_bound().add_xds(bound);
        Ok((session, share))
    }

    /// Lists the xDS streams of this member in the order of their opening. Also returns the number of the last one, if
    /// more follow.
    pub async fn list_proxies(
        self,
        page: &PageRequest<u64>,
        time_left: Duration,
    ) -> Result<WithHeader<(Vec<ProxyStatus>, Option<u64>)>, Error> {
        let permission = Permission::Cluster(ClusterAction::Read);
        self.registry
            .read(permission, Consistency::Stale, time_left, |_, _| {
                ProxyStatus::list(self.registry.shared.consensus.hub(), page)
            })
            .await
    }

    fn watch_parts(self) -> Result<Parts, Error> {
        let Shared {
            consensus,
            reader,
            clock,
            loads,
            watch_streams,
            ..
        } = &*self.registry.shared;
        let share = watch_streams.acquire(self.registry.caller_key(), 1);
        Ok(Parts {
            consensus: consensus.clone(),
            reader: reader.clone(),
            clock: Arc::clone(clock),
            loads: Arc::clone(loads),
            caller: self.registry.clone(),
            share: share.map_err(|reached| self.too_many(reached.to_string()))?,
        })
    }

    fn too_many(self, what: String) -> Error {
        let retry_after = self.registry.shared.limits.overload_retry_after;
        Error::Overloaded { what, retry_after }
    }
}

impl ProxyAccess for CallerRegistry {
    fn readable(&self) -> ReadableServices {
        self.grants(&self.shared.consensus.view()).readable()
    }
}
