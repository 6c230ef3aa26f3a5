//! Lists the instances of many services in one response.

use prost::Message as _;
use quorate_gateway::Worker;
use quorate_proto::{
    registry::{Instance, ListServicesRequest, ListServicesResponse, ResolveRequest, ResolveResponse},
    status::Reason,
};
use serde::Serialize;
use tokio::task::yield_now;
use tonic::Status;

use super::rpc::Rpc;

/// Instances in one read, so that each takes some milliseconds at most.
const PAGE_SIZE: u32 = 1_000;

/// The length of all instances of a query: that of about 100,000 typical ones.
const INSTANCES_LEN_MAX: usize = 16 << 20;

/// A JSON list with an element for each instance. It is built page by page, and other requests run in between.
pub(super) struct InstanceList<'a> {
    rpc: &'a Rpc,
    /// The elements, without brackets.
    elements: Vec<u8>,
    /// Limits the number of lists in memory.
    _worker: Worker,
}

/// Waits until this member has the consistency of `query`, and removes that requirement: later states of the member
/// are no older. So the list never waits for a quorum with a worker.
pub(super) async fn wait_for_consistency(rpc: &Rpc, query: &mut ResolveRequest) -> Result<(), Status> {
    if query.consistency.is_none() {
        return Ok(());
    }
    if query.service.is_empty() {
        let request = ListServicesRequest {
            page_size: 1,
            ..services_request(query)
        };
        let _: ListServicesResponse = rpc.ask("Registry/ListServices", &request).await?;
    } else {
        let request = ResolveRequest {
            page_size: 1,
            ..query.clone()
        };
        let _: ResolveResponse = rpc.ask("Registry/Resolve", &request).await?;
    }
    query.consistency = None;
    Ok(())
}

// === impl InstanceList ===

impl<'a> InstanceList<'a> {
    pub(super) async fn new(rpc: &'a Rpc) -> Result<Self, Status> {
        Ok(Self {
            rpc,
            elements: Vec::new(),
            _worker: rpc.call.worker().await?,
        })
    }

    /// Adds the elements for the instances that match `query`, by service and id. Without a service, these are the
    /// instances of all services of its namespace.
    pub(super) async fn add<T: Serialize>(
        &mut self,
        mut query: ResolveRequest,
        mut element: impl FnMut(&Instance) -> Option<T>,
    ) -> Result<(), Status> {
        // Smaller pages would give the same list, and occupy the worker for longer.
        query.page_size = PAGE_SIZE;
        let mut len = 0;
        for service in self.services(&query).await? {
            let mut query = ResolveRequest {
                service,
                ..query.clone()
            };
            loop {
                let page: ResolveResponse = match self.rpc.ask("Registry/Resolve", &query).await {
                    Err(status) if Reason::of(&status) == Reason::RequestTooLarge => return Err(too_long()),
                    page => page?,
                };
                len += page.instances.iter().map(Instance::encoded_len).sum::<usize>();
                if len > INSTANCES_LEN_MAX {
                    return Err(too_long());
                }
                for element in page.instances.iter().filter_map(&mut element) {
                    self.elements.extend((!self.elements.is_empty()).then_some(b','));
                    serde_json::to_writer(&mut self.elements, &element).expect("texts have a JSON form");
                }
                query.page_token = page.next_page_token;
                yield_now().await;
                if query.page_token.is_empty() {
                    break;
                }
            }
        }
        Ok(())
    }

    /// The JSON of the list between two texts.
    pub(super) fn finish(self, before: &str, after: &str) -> Vec<u8> {
        [before.as_bytes(), b"[", &self.elements, b"]", after.as_bytes()].concat()
    }

    async fn services(&self, query: &ResolveRequest) -> Result<Vec<String>, Status> {
        if !query.service.is_empty() {
            return Ok(vec![query.service.clone()]);
        }
        let namespace = Some(query.namespace.as_str()).filter(|name| !name.is_empty());
        if let Ok(namespace) = namespace.map(str::parse).transpose() {
            self.rpc
                .call
                .registry()
                .lookups()
                .count_reader(&namespace.unwrap_or_default());
        }
        let mut names = Vec::new();
        let mut request = services_request(query);
        loop {
            let page: ListServicesResponse = self.rpc.ask("Registry/ListServices", &request).await?;
            names.extend(page.services.into_iter().map(|service| service.name));
            if page.next_page_token.is_empty() {
                return Ok(names);
            }
            request.page_token = page.next_page_token;
            yield_now().await;
        }
    }
}

fn services_request(query: &ResolveRequest) -> ListServicesRequest {
    ListServicesRequest {
        namespace: query.namespace.clone(),
        consistency: query.consistency,
        ..ListServicesRequest::default()
    }
}

fn too_long() -> Status {
    Reason::RequestTooLarge.status(format!(
        "the instances take more than {INSTANCES_LEN_MAX} bytes: request fewer at a time, for example one service"
    ))
}
