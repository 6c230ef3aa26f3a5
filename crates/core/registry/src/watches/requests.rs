//! Opens watch streams, and lists and dismisses xDS clients.

use std::{sync::Arc, time::Duration};

use async_recursion::async_recursion as boxed;
use quorate_model::{
    ClusterAction, Consistency, FeatureLevel, PageRequest, Permission, ReadableServices, ResumePoint, ServiceAction,
    keys::KeyScope,
};
use quorate_state::{Command, Outcome, RecordedUse};
use quorate_watch::{Dismissal, ProxyAccess, Rosters, lower_case};

use crate::{
    CallerRegistry, Error, Header, ProxyClient, ProxySession, ProxyStatus, Share, WithHeader,
    registry::Shared,
    route::Retry,
    watches::{KeyWatch, Parts, WatchStream, Watcher},
};

/// How long a member may take to confirm that the cluster has no keys yet.
const LEVEL_TIMEOUT: Duration = Duration::from_secs(5);

impl CallerRegistry {
    /// Opens a watch stream for a client.
    pub fn watch(&self, watcher: Watcher) -> Result<(Header, WatchStream), Error> {
        let (parts, hub) = (self.watch_parts()?, self.shared.consensus.hub());
        let session = hub.open_session(watcher);
        let session = session.ok_or_else(|| self.too_many(format!("{} watch streams", hub.status().sessions)))?;
        let header = self.header(&self.shared.reader.current_view());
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
        self.check_level(FeatureLevel::KEYS, &self.deadline(LEVEL_TIMEOUT))
            .await?;
        let watch = KeyWatch::open(parts, client, scope, from).await?;
        Ok((self.header(&self.shared.reader.current_view()), watch))
    }

    /// Opens the session of an xDS stream, with its part of the limit of watch streams.
    pub fn open_proxy(&self, client: ProxyClient) -> Result<(ProxySession, Share), Error> {
        let (share, hub) = (self.watch_parts()?.share, self.shared.consensus.hub());
        let session = ProxySession::open(hub, client, Box::new(self.clone()));
        let session = session.ok_or_else(|| self.too_many(format!("{} watch streams", hub.sessions_max())))?;
        Ok((session, share))
    }

    /// Opens a session by which barriers name an xDS client whose stream is refused. The caller limits these sessions.
    pub fn open_absent_proxy(&self, client: ProxyClient) -> ProxySession {
        ProxySession::open_absent(self.shared.consensus.hub(), client, Box::new(self.clone()))
    }

    /// Records the use of xDS before the first client gets endpoints. The other members could otherwise remove this
    /// member while it is cut off, and assume that it has no clients.
    #[boxed]
    pub async fn record_xds_use(&self, time_left: Duration) -> Result<(), Error> {
        let (state, rosters) = (self.shared.consensus.view(), Rosters::of(self.shared.consensus.hub()));
        if state.uses_xds() || state.feature_level() < FeatureLevel::TRAFFIC || rosters.uses_xds() {
            return Ok(());
        }
        let refused = |problem: String| Error::Refused { problem };
        let command = Command::RecordUse(RecordedUse::Xds)
            .encode()
            .map_err(|it| refused(it.to_string()))?;
        let deadline = self.deadline(time_left);
        let applied = self
            .shared
            .route
            .propose(command.into(), Retry::Idempotent, &deadline)
            .await?;
        if let Outcome::Rejected(rejection) = applied.outcome {
            return Err(rejection.into());
        }
        rosters.set_uses_xds();
        Ok(())
    }

    /// Lists the xDS streams of this member in the order of their opening. Also returns the number of the last one, if
    /// more follow.
    pub async fn list_proxies(
        &self,
        page: &PageRequest<u64>,
        time_left: Duration,
    ) -> Result<WithHeader<(Vec<ProxyStatus>, Option<u64>)>, Error> {
        let permission = Permission::Cluster(ClusterAction::Read);
        self.read(permission, Consistency::Stale, time_left, |_, _| {
            ProxyStatus::list(self.shared.consensus.hub(), page)
        })
        .await
    }

    /// Ends the wait of this member for missing xDS clients, and returns their number.
    #[boxed]
    pub async fn dismiss_proxies(&self, dismissal: Dismissal, time_left: Duration) -> Result<WithHeader<usize>, Error> {
        let permission = match dismissal.service.clone() {
            Some(service) => Permission::Service(ServiceAction::Operate, service),
            None => Permission::AllServices(ServiceAction::Operate),
        };
        let (deadline, consensus) = (self.deadline(time_left), &self.shared.consensus);
        // This member has to know a removal that the caller has just made.
        let (view, _) = (self.authorize_read(permission, Consistency::Linearizable, &deadline)).await?;
        // Names in xDS ignore case, so the dismissal applies to all spellings.
        if let Some(key) = &dismissal.service {
            let spellings = view.state.services_in_any_case(&key.namespace, &key.service);
            let mut spellings: Vec<_> = spellings.map(|service| service.key().clone()).collect();
            spellings.extend(spellings.is_empty().then(|| lower_case(key)));
            let found = spellings
                .into_iter()
                .map(|key| (key.clone(), Permission::Service(ServiceAction::Operate, key).into()))
                .collect();
            let covering = Permission::Namespace(ServiceAction::Operate, key.namespace.clone());
            self.authorize_found(found, covering.into(), &deadline).await?;
        }
        let target = || {
            let service = dismissal.service.as_ref().map_or("*/*".to_owned(), ToString::to_string);
            [service].into_iter().chain(dismissal.address.clone()).collect()
        };
        let now_ms = self.shared.clock.wall_ms();
        let audit = self.shared.audit.begin(&self.caller, now_ms, target, &deadline).await?;
        let members: Vec<_> = consensus.status().members.iter().map(|member| member.id).collect();
        let rosters = Rosters::of(consensus.hub());
        rosters.update(&members);
        let value = rosters.dismiss(&dismissal);
        audit.finish(&Ok(view.state.revision()));
        let header = self.header(&view);
        Ok(WithHeader { header, value })
    }

    fn watch_parts(&self) -> Result<Parts, Error> {
        let Shared {
            consensus,
            reader,
            clock,
            loads,
            watch_streams,
            ..
        } = &*self.shared;
        let share = watch_streams.acquire(self.caller_key(), 1);
        Ok(Parts {
            consensus: consensus.clone(),
            reader: reader.clone(),
            clock: Arc::clone(clock),
            loads: Arc::clone(loads),
            caller: self.clone(),
            share: share.map_err(|reached| self.too_many(reached.to_string()))?,
        })
    }

    fn too_many(&self, what: String) -> Error {
        let retry_after = self.shared.limits.overload_retry_after;
        Error::Overloaded { what, retry_after }
    }
}

impl ProxyAccess for CallerRegistry {
    fn readable(&self) -> ReadableServices {
        self.grants(&self.shared.consensus.view()).readable()
    }
}
