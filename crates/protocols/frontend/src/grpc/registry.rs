//! The registry service.

mod atomic;
mod batch;
mod resolve;

use std::{num::NonZeroUsize, time::Duration};

use quorate_model::{InstanceKey, LeaseId, PageRequest, WatchScope};
use quorate_proto::{
    convert::instance_to_wire,
    registry::{self as pb, registry_server},
    request::{
        AtomicWrites, Conditional as _, Deregister, FindInstances, GetInstance, Keyed, ListInstances, ListNamespaces,
        ListServices, Pick, Register, ReportCheck, Resolve, SetAvailability, Update, WithPropagation, Write,
        WriteBatch,
    },
};
use quorate_registry::{CallerRegistry, Header, InstancePage, ServiceSummary, Updated, WithHeader};
use tonic::{Request, Response, Status};

use super::{
    Limits,
    admission::{self, accept, accept_call},
    error::status,
    propagation::PropagationWait,
    response,
};
use batch::ParsedItems;

pub(super) use resolve::ResolveService;

/// Implements the registry service. `Resolve` is served by [`ResolveService`], which caches responses.
#[derive(Debug, Clone)]
pub(super) struct RegistryService {
    limits: Limits,
}

// === impl RegistryService ===

impl RegistryService {
    pub(super) fn new(limits: Limits) -> Self {
        Self { limits }
    }

    /// Reads the requested page of instances.
    async fn resolve_page(
        &self,
        registry: &CallerRegistry,
        request: Resolve,
        len_max: usize,
        time_left: Duration,
    ) -> Result<pb::ResolveResponse, Status> {
        let Resolve {
            service,
            filter,
            consistency,
            page: requested_page,
        } = request;
        let page = PageRequest {
            size: requested_page.size().map_or(usize::MAX, NonZeroUsize::get),
            after: requested_page.after().cloned(),
        };
        let call = registry
            .reads()
            .resolve(&service, &filter, &page, consistency, time_left);
        let WithHeader { header, value } = call.await.map_err(status)?;
        self.page(header, value, requested_page.size(), len_max)
    }

    /// The response with a page of `size` instances, or with all of them if `size` is absent.
    ///
    /// All instances may take more than `len_max` bytes, the limit of the client. Its gRPC library would drop such a
    /// response, so it gets a first page within the limit.
    fn page(
        &self,
        header: Header,
        page: InstancePage,
        size: Option<NonZeroUsize>,
        len_max: usize,
    ) -> Result<pb::ResolveResponse, Status> {
        let InstancePage {
            service_known,
            instances,
            next,
            guards,
        } = page;
        let page_len_max = match size {
            Some(_) => Some(self.limits.page_len_max.min(len_max)),
            None => Some(len_max).filter(|len_max| *len_max < self.limits.resolve_len_max),
        };
        let (instances, next) = match page_len_max {
            Some(page_len_max) => {
                let (instances, last_id) = response::page(&instances, page_len_max);
                (instances, last_id.or(next))
            }
            None => (response::all_instances(&instances, self.limits.resolve_len_max)?, next),
        };
        Ok(pb::ResolveResponse {
            header: Some(response::header(header)),
            service_known,
            instances,
            next_page_token: next.map_or_default(String::from),
            guards: response::guards(&guards),
        })
    }
}

#[tonic::async_trait]
impl registry_server::Registry for RegistryService {
    async fn register(&self, request: Request<pb::RegisterRequest>) -> Result<Response<pb::RegisterResponse>, Status> {
        let (registry, mut message, time_left) = accept(request);
        let condition = message.take_condition()?;
        let Keyed {
            write,
            key: request_key,
        } = message.try_into()?;
        if let Some(condition) = condition {
            let write = (Write::Register(Box::new(write)), condition);
            let (header, done) = atomic::write_if(&registry, write, request_key, time_left).await?;
            return Ok(Response::new(pb::RegisterResponse {
                header: Some(response::header(header)),
                generation: done.generation,
                change: done.register_change,
                lease_id: done.lease_id,
            }));
        }
        let Register {
            key,
            spec,
            takeover,
            lifetime,
        } = write;
        let call = registry
            .writes()
            .register(key, spec, takeover, lifetime, request_key, time_left);
        let result = call.await.map_err(status)?;
        Ok(Response::new(pb::RegisterResponse {
            header: Some(response::header(result.header)),
            generation: result.value.generation.get(),
            change: response::change(result.value.change).into(),
            lease_id: result.value.lease.map_or(0, LeaseId::get),
        }))
    }

    async fn update(&self, request: Request<pb::UpdateRequest>) -> Result<Response<pb::UpdateResponse>, Status> {
        let (registry, mut message, time_left) = accept(request);
        let condition = message.take_condition()?;
        let Keyed {
            write,
            key: request_key,
        } = message.try_into()?;
        if let Some(condition) = condition {
            let write = (Write::Update(Box::new(write)), condition);
            let (header, done) = atomic::write_if(&registry, write, request_key, time_left).await?;
            return Ok(Response::new(pb::UpdateResponse {
                header: Some(response::header(header)),
                generation: done.generation,
                changed: done.changed,
            }));
        }
        let Update { key, generation, patch } = write;
        let call = registry.writes().update(key, generation, patch, request_key, time_left);
        let result = call.await.map_err(status)?;
        let Updated { generation, effect } = result.value;
        Ok(Response::new(pb::UpdateResponse {
            header: Some(response::header(result.header)),
            generation: generation.get(),
            changed: response::changed(effect),
        }))
    }

    async fn deregister(
        &self,
        request: Request<pb::DeregisterRequest>,
    ) -> Result<Response<pb::DeregisterResponse>, Status> {
        let (admitted, mut message) = accept_call(request);
        let condition = message.take_condition()?;
        let registry = admitted.registry();
        let time_left = admitted.time_left();
        let Keyed {
            write,
            key: request_key,
        } = message.try_into()?;
        let WithPropagation::<Deregister> { write, propagate } = write;
        let wait = PropagationWait::new(&admitted, propagate);
        let scope = scope(&write.key);
        let (header, existed) = if let Some(condition) = condition {
            let write = (Write::Deregister(write), condition);
            let (header, done) = atomic::write_if(registry, write, request_key, time_left).await?;
            (header, done.changed)
        } else {
            let call = registry
                .writes()
                .deregister(write.key, write.generation, request_key, time_left);
            let result = call.await.map_err(status)?;
            (result.header, result.value)
        };
        let propagation = wait.finish(scope, &header).await;
        Ok(Response::new(pb::DeregisterResponse {
            header: Some(response::header(header)),
            existed,
            propagation,
        }))
    }

    async fn set_availability(
        &self,
        request: Request<pb::SetAvailabilityRequest>,
    ) -> Result<Response<pb::SetAvailabilityResponse>, Status> {
        let (admitted, mut message) = accept_call(request);
        let condition = message.take_condition()?;
        let registry = admitted.registry();
        let time_left = admitted.time_left();
        let Keyed {
            write,
            key: request_key,
        } = message.try_into()?;
        let WithPropagation::<SetAvailability> { write, propagate } = write;
        let wait = PropagationWait::new(&admitted, propagate);
        let scope = scope(&write.key);
        let (header, generation, changed) = if let Some(condition) = condition {
            let write = (Write::SetAvailability(write), condition);
            let (header, done) = atomic::write_if(registry, write, request_key, time_left).await?;
            (header, done.generation, done.changed)
        } else {
            let call = registry
                .writes()
                .set_availability(batch::availability_mutation(write), request_key, time_left);
            let result = call.await.map_err(status)?;
            let Updated { generation, effect } = result.value;
            (result.header, generation.get(), response::changed(effect))
        };
        let propagation = wait.finish(scope, &header).await;
        Ok(Response::new(pb::SetAvailabilityResponse {
            header: Some(response::header(header)),
            generation,
            changed,
            propagation,
        }))
    }

    async fn report_check(
        &self,
        request: Request<pb::ReportCheckRequest>,
    ) -> Result<Response<pb::ReportCheckResponse>, Status> {
        let (registry, mut message, time_left) = accept(request);
        if let Some(condition) = message.take_condition()? {
            let write = (Write::ReportCheck(message.try_into()?), condition);
            let (header, done) = atomic::write_if(&registry, write, None, time_left).await?;
            return Ok(Response::new(pb::ReportCheckResponse {
                header: Some(response::header(header)),
                changed: done.changed,
            }));
        }
        let ReportCheck {
            key,
            generation,
            check,
            verdict,
            output,
        } = message.try_into()?;
        let check_result = (verdict, output);
        let call = registry
            .writes()
            .report_check(key, generation, check, check_result, time_left);
        let result = call.await.map_err(status)?;
        Ok(Response::new(pb::ReportCheckResponse {
            header: Some(response::header(result.header)),
            changed: response::changed(result.value.effect),
        }))
    }

    async fn write_batch(
        &self,
        request: Request<pb::WriteBatchRequest>,
    ) -> Result<Response<pb::WriteBatchResponse>, Status> {
        let (registry, message, time_left) = accept(request);
        if message.atomic {
            let writes = AtomicWrites::try_from(message)?;
            return atomic::write_batch(&registry, writes, time_left)
                .await
                .map(Response::new);
        }
        let WriteBatch {
            items,
            key: request_key,
        } = WriteBatch::try_from(message)?;
        let ParsedItems { mutations, refused } = ParsedItems::new(items, registry.clock().wall_ms());
        let writes = registry.writes();
        let call = writes.write_batch(mutations, request_key, time_left);
        let result = call.await.map_err(status)?;
        Ok(Response::new(pb::WriteBatchResponse {
            header: Some(response::header(result.header)),
            outcomes: batch::outcomes(refused, result.value),
            atomic: false,
        }))
    }

    async fn get_instance(
        &self,
        request: Request<pb::GetInstanceRequest>,
    ) -> Result<Response<pb::GetInstanceResponse>, Status> {
        let (registry, message, time_left) = accept(request);
        let GetInstance { key, consistency } = message.try_into()?;
        let call = registry.reads().get_instance(&key, consistency, time_left);
        let result = call.await.map_err(status)?;
        let (instance, shows_secrets) = result.value;
        Ok(Response::new(pb::GetInstanceResponse {
            header: Some(response::header(result.header)),
            instance: Some(instance_to_wire(&instance, shows_secrets)),
        }))
    }

    async fn resolve(&self, request: Request<pb::ResolveRequest>) -> Result<Response<pb::ResolveResponse>, Status> {
        let len_max = admission::len_max(request.metadata().as_ref());
        let (registry, message, time_left) = accept(request);
        let resolving = self.resolve_page(&registry, message.try_into()?, len_max, time_left);
        resolving.await.map(Response::new)
    }

    async fn explain_resolve(
        &self,
        request: Request<pb::ResolveRequest>,
    ) -> Result<Response<pb::ExplainResolveResponse>, Status> {
        let (registry, message, time_left) = accept(request);
        let Resolve {
            service,
            filter,
            consistency,
            page,
        } = message.try_into()?;
        let page = PageRequest::new(page.size().map_or(0, NonZeroUsize::get), page.after().cloned());
        let call = registry
            .reads()
            .explain(&service, &filter, &page, consistency, time_left);
        let result = call.await.map_err(status)?;
        let (instances, last_id) = response::explained_page(&result.value.instances, self.limits.page_len_max);
        let next = last_id.or(result.value.next);
        Ok(Response::new(pb::ExplainResolveResponse {
            header: Some(response::header(result.header)),
            service_known: result.value.service_known,
            instances,
            next_page_token: next.map_or_default(String::from),
        }))
    }

    async fn pick(&self, request: Request<pb::PickRequest>) -> Result<Response<pb::PickResponse>, Status> {
        let (registry, message, time_left) = accept(request);
        let Pick {
            service,
            filter,
            consistency,
            policy,
        } = message.try_into()?;
        let call = registry
            .reads()
            .pick(&service, &filter, &policy, consistency, time_left);
        let result = call.await.map_err(status)?;
        Ok(Response::new(pb::PickResponse {
            header: Some(response::header(result.header)),
            service_known: result.value.service_known,
            instance: result.value.instance.as_ref().map(pb::Instance::from),
        }))
    }

    async fn list_services(
        &self,
        request: Request<pb::ListServicesRequest>,
    ) -> Result<Response<pb::ListServicesResponse>, Status> {
        let (registry, message, time_left) = accept(request);
        let ListServices {
            namespace,
            consistency,
            page,
        } = message.try_into()?;
        let call = registry
            .reads()
            .list_services(&namespace, &page, consistency, time_left);
        let result = call.await.map_err(status)?;
        Ok(Response::new(pb::ListServicesResponse {
            header: Some(response::header(result.header)),
            services: result.value.services.into_iter().map(summary).collect(),
            next_page_token: result.value.next.map_or_default(String::from),
        }))
    }

    async fn list_instances(
        &self,
        request: Request<pb::ListInstancesRequest>,
    ) -> Result<Response<pb::ListInstancesResponse>, Status> {
        let (registry, message, time_left) = accept(request);
        let ListInstances {
            service,
            consistency,
            page,
        } = message.try_into()?;
        let call = registry.reads().list_instances(&service, &page, consistency, time_left);
        let result = call.await.map_err(status)?;
        let (page, shows_secrets) = result.value;
        let (instances, last_id) = response::page_showing(&page.instances, self.limits.page_len_max, shows_secrets);
        let next = last_id.or(page.next);
        Ok(Response::new(pb::ListInstancesResponse {
            header: Some(response::header(result.header)),
            service_known: page.service_known,
            instances,
            next_page_token: next.map_or_default(String::from),
        }))
    }

    async fn list_namespaces(
        &self,
        request: Request<pb::ListNamespacesRequest>,
    ) -> Result<Response<pb::ListNamespacesResponse>, Status> {
        let (registry, message, time_left) = accept(request);
        let ListNamespaces { consistency, page } = message.try_into()?;
        let call = registry.reads().list_namespaces(&page, consistency, time_left);
        let WithHeader { header, value } = call.await.map_err(status)?;
        let namespaces = value.namespaces.into_iter().map(|(name, counts)| pb::NamespaceSummary {
            name: name.into(),
            services: response::count(counts.services),
            instances: response::count(counts.instances),
        });
        Ok(Response::new(pb::ListNamespacesResponse {
            header: Some(response::header(header)),
            namespaces: namespaces.collect(),
            next_page_token: value.next.map_or_default(String::from),
        }))
    }

    async fn find_instances(
        &self,
        request: Request<pb::FindInstancesRequest>,
    ) -> Result<Response<pb::FindInstancesResponse>, Status> {
        let (registry, message, time_left) = accept(request);
        let FindInstances {
            search,
            consistency,
            page,
        } = message.try_into()?;
        let call = registry.reads().find_instances(&search, &page, consistency, time_left);
        let WithHeader { header, value } = call.await.map_err(status)?;
        let (instances, cut) = response::page(&value.instances, self.limits.page_len_max);
        let last = cut.and(value.instances[..instances.len()].last());
        let next = last.map(|last| last.key().clone()).or(value.next);
        Ok(Response::new(pb::FindInstancesResponse {
            header: Some(response::header(header)),
            instances,
            next_page_token: next.map_or_default(|key| key.to_string()),
        }))
    }
}

/// The scope of a write that changes this instance.
fn scope(key: &InstanceKey) -> WatchScope {
    WatchScope::Service(key.service_key())
}

fn summary(service: ServiceSummary) -> pb::ServiceSummary {
    pb::ServiceSummary {
        name: service.name.into(),
        instances: response::count(service.instances),
        available: response::count(service.available),
        min_available: service.min_available.get().into(),
    }
}
