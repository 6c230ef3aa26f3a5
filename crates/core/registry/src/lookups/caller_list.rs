//! Lists the callers of services: requests the records of all members, merges them, and names the callers.

use std::{sync::Arc, time::Duration};

use async_recursion::async_recursion as boxed;
use futures::future::{BoxFuture, join_all};
use quorate_model::{Consistency, ErasedArc, MemberId, Permission, ReadableServices, ServiceAction, WatchScope};
use quorate_peers::PeerClient;
use quorate_peers::{CallerHandler, CallerQuery, CallerRecord, CallerRecords, Observation, TokenReport};
use quorate_state::State;
use tokio::task::spawn_blocking;

use super::permits::MERGES_MAX;
use crate::LookupRequests;
use crate::{Error, Registry, WithHeader, deadline::Deadline, lookups::Page, registry::Shared};

/// How long a member may take for a page: enough for the scans of several full merges.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(3);

/// A page of the callers that the members have seen.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CallerPage {
    /// The callers.
    pub callers: Vec<ServiceCaller>,
    /// The time for which each member has complete records, ordered by id.
    pub members: Vec<(MemberId, Option<Observation>)>,
    /// The position of the next page.
    pub next: Option<u64>,
}

/// A caller with its name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceCaller {
    /// Its lookups at all members.
    pub record: CallerRecord,
    /// Its name.
    pub name: String,
    /// Where the name comes from.
    pub name_source: NameSource,
    /// Whether it looks up one service, which has no instances.
    pub is_service_missing: bool,
}

/// Where the name of a caller comes from, in the order of preference.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NameSource {
    /// The description of its token.
    Token,
    /// Its client id.
    Client,
    /// The only service at its address.
    Service,
    /// Its address.
    Address,
}

// === impl Registry ===

impl Registry {
    /// The handler for queries of other members for callers, for the peer listener.
    pub fn caller_handler(&self) -> Arc<dyn CallerHandler> {
        Arc::new(self.clone())
    }
}

impl CallerHandler for Registry {
    fn caller_records(
        &self,
        query: CallerQuery,
        operable: ReadableServices,
    ) -> BoxFuture<'static, Option<CallerRecords>> {
        Box::pin(own_records(self.shared.clone(), query, operable))
    }

    fn refresh_keys(&self, issuers: Vec<quorate_model::IssuerName>) -> BoxFuture<'static, ()> {
        Box::pin(self.shared.key_refresh.request(issuers))
    }

    fn token_report(&self) -> TokenReport {
        self.shared.token_uses.report(self.shared.has_admin_token())
    }
}

/// Scans on another thread, because queries of peers arrive on the thread of raft.
async fn own_records(
    shared: ErasedArc<Shared>,
    query: CallerQuery,
    operable: ReadableServices,
) -> Option<CallerRecords> {
    let permit = Arc::clone(&shared.caller_lists.scans).acquire_owned().await.ok()?;
    let scan = spawn_blocking(move || {
        let _permit = permit;
        shared.lookups.page(&query, &operable, &shared.consensus.view())
    });
    scan.await.ok()
}

// === impl LookupRequests ===

impl LookupRequests<'_> {
    /// Lists the callers that the members have seen. Their names and addresses require the permission to operate.
    /// A member without a response is no error: the page names that member.
    #[boxed]
    pub async fn list_callers(&self, query: CallerQuery, time_left: Duration) -> Result<WithHeader<CallerPage>, Error> {
        let service = query.service_key();
        let operate = |key| Permission::Service(ServiceAction::Operate, key);
        let permission = service.map_or(Permission::AnyService(ServiceAction::Operate), operate);
        let deadline = self.registry.deadline(time_left);
        let (view, grants) = self
            .registry
            .authorize_read(permission, Consistency::Stale, &deadline)
            .await?;
        // Half of the time remains for the members, so that an overload here does not report them as silent.
        let waiting = deadline.at_most(time_left / 2);
        let entering = self
            .registry
            .shared
            .caller_lists
            .merges
            .enter(self.registry.caller_key(), 1);
        let permit = waiting.wait_for(entering).await;
        let _permit = permit.map_err(|_| Error::Overloaded {
            what: format!("{MERGES_MAX} lists of callers"),
            retry_after: MEMBER_TIMEOUT,
        })?;

        let operable = grants.operable();
        let mut page = Page::new(query.page.size);
        let mut members = Vec::new();
        for (member, response) in self.query_members(&query, &operable, &deadline).await {
            let observation = response.map(|records| {
                page.add(records.records, records.has_more);
                records.observation
            });
            members.push((member, observation));
        }
        let mut callers = Vec::new();
        let next = page.next();
        let readable = grants.readable();
        for record in page.into_records() {
            let (name_source, name) = self.name_of(&record, &view.state, &readable).await;
            let is_missing = matches!(&record.scope, WatchScope::Service(key) if view.state.service(key).is_none());
            callers.push(ServiceCaller {
                record,
                name,
                name_source,
                is_service_missing: is_missing,
            });
        }
        let header = self.registry.header(&view);
        let value = CallerPage { callers, members, next };
        Ok(WithHeader { header, value })
    }

    /// Requests a page from all members at once, including this member.
    async fn query_members(
        self,
        query: &CallerQuery,
        operable: &ReadableServices,
        deadline: &Deadline,
    ) -> Vec<(MemberId, Option<CallerRecords>)> {
        let consensus = &self.registry.shared.consensus;
        let deadline = &deadline.at_most(MEMBER_TIMEOUT);
        let own_id = consensus.identity().member_id;
        let mut members: Vec<_> = consensus.status().members.iter().map(|member| member.id).collect();
        // A member that is joining does not know its own membership yet.
        members.push(own_id);
        members.sort_unstable();
        members.dedup();
        let responses = members.into_iter().map(|member| async move {
            let response = deadline.wait_for(async {
                if member != own_id {
                    return PeerClient::new(consensus).caller_records(member, query, operable).await;
                }
                let own = own_records(self.registry.shared.clone(), query.clone(), operable.clone());
                own.await
            });
            (member, response.await.ok().flatten())
        });
        join_all(responses).await
    }

    async fn name_of(self, record: &CallerRecord, state: &State, readable: &ReadableServices) -> (NameSource, String) {
        if !record.token.is_empty() {
            return (NameSource::Token, record.token.clone());
        }
        if !record.client.is_empty() {
            return (NameSource::Client, record.client.clone());
        }
        let Some(address) = record.address else {
            return (NameSource::Address, "unknown".to_owned());
        };
        let addresses = &self.registry.shared.addresses;
        let clock = &*self.registry.shared.clock;
        // With several services on a host, the address does not show which of them has called.
        match addresses.services_at(address, state.clone(), clock).await.as_slice() {
            [only] if readable.contains(only) && only.namespace == *record.scope.namespace() => {
                (NameSource::Service, only.service.to_string())
            }
            [only] if readable.contains(only) => (NameSource::Service, only.to_string()),
            _ => (NameSource::Address, address.to_string()),
        }
    }
}
