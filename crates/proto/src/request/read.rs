//! Requests that read the catalog.

use std::num::NonZeroUsize;

use quorate_model::{InstanceKey, InstanceSearch, InvalidValue, PageRequest, ServiceKey};

use crate::{
    convert::{
        self, InvalidField,
        field::{self, optional, optional_address, optional_to_wire, text},
    },
    registry as pb,
    request::{
        FindInstances, GetInstance, ListInstances, ListNamespaces, ListServices, Resolve, ResolvePage, write::key,
    },
};

// === impl GetInstance ===

impl TryFrom<pb::GetInstanceRequest> for GetInstance {
    type Error = InvalidField;

    fn try_from(message: pb::GetInstanceRequest) -> Result<Self, InvalidField> {
        Ok(Self {
            key: key(message.namespace, message.service, message.id)?,
            consistency: convert::consistency(message.consistency)?,
        })
    }
}

impl From<GetInstance> for pb::GetInstanceRequest {
    fn from(request: GetInstance) -> Self {
        Self {
            namespace: request.key.namespace.into(),
            service: request.key.service.into(),
            id: request.key.id.into(),
            consistency: Some(convert::consistency_to_wire(request.consistency)),
        }
    }
}

// === impl Resolve ===

impl TryFrom<pb::ResolveRequest> for Resolve {
    type Error = InvalidField;

    fn try_from(message: pb::ResolveRequest) -> Result<Self, InvalidField> {
        Ok(Self {
            service: service_key(message.namespace, message.service)?,
            consistency: convert::consistency(message.consistency)?,
            filter: convert::filter(pb::WatchFilter {
                version: message.version,
                tags: message.tags,
                selectors: message.selectors,
                zone: message.zone,
                address: message.address,
                port: message.port,
                protocol: message.protocol,
                include: message.include,
                health: message.health,
                availability: message.availability,
                origin: message.origin,
            })?,
            page: ResolvePage::new(
                page_size_from_wire(message.page_size),
                optional("page_token", message.page_token)?,
            ),
        })
    }
}

impl From<Resolve> for pb::ResolveRequest {
    fn from(request: Resolve) -> Self {
        let Resolve {
            service,
            filter,
            consistency,
            page,
        } = request;
        let filter = convert::filter_to_wire(&filter);
        let size = page.size().map_or(0, NonZeroUsize::get);
        Self {
            namespace: service.namespace.into(),
            service: service.service.into(),
            version: filter.version,
            tags: filter.tags,
            selectors: filter.selectors,
            zone: filter.zone,
            address: filter.address,
            port: filter.port,
            protocol: filter.protocol,
            include: filter.include,
            consistency: Some(convert::consistency_to_wire(consistency)),
            health: filter.health,
            availability: filter.availability,
            origin: filter.origin,
            page_size: u32::try_from(size).expect("the size is limited to the instances of a service"),
            page_token: optional_to_wire(page.after()),
        }
    }
}

// === impl ListServices ===

impl TryFrom<pb::ListServicesRequest> for ListServices {
    type Error = InvalidField;

    fn try_from(message: pb::ListServicesRequest) -> Result<Self, InvalidField> {
        Ok(Self {
            namespace: field::namespace(message.namespace)?,
            consistency: convert::consistency(message.consistency)?,
            page: page(message.page_size, message.page_token)?,
        })
    }
}

impl From<ListServices> for pb::ListServicesRequest {
    fn from(request: ListServices) -> Self {
        Self {
            namespace: request.namespace.into(),
            consistency: Some(convert::consistency_to_wire(request.consistency)),
            page_size: page_size_to_wire(&request.page),
            page_token: optional_to_wire(request.page.after.as_ref()),
        }
    }
}

// === impl ListInstances ===

impl TryFrom<pb::ListInstancesRequest> for ListInstances {
    type Error = InvalidField;

    fn try_from(message: pb::ListInstancesRequest) -> Result<Self, InvalidField> {
        Ok(Self {
            service: service_key(message.namespace, message.service)?,
            consistency: convert::consistency(message.consistency)?,
            page: page(message.page_size, message.page_token)?,
        })
    }
}

impl From<ListInstances> for pb::ListInstancesRequest {
    fn from(request: ListInstances) -> Self {
        Self {
            namespace: request.service.namespace.into(),
            service: request.service.service.into(),
            consistency: Some(convert::consistency_to_wire(request.consistency)),
            page_size: page_size_to_wire(&request.page),
            page_token: optional_to_wire(request.page.after.as_ref()),
        }
    }
}

// === impl ListNamespaces ===

impl TryFrom<pb::ListNamespacesRequest> for ListNamespaces {
    type Error = InvalidField;

    fn try_from(message: pb::ListNamespacesRequest) -> Result<Self, InvalidField> {
        Ok(Self {
            consistency: convert::consistency(message.consistency)?,
            page: page(message.page_size, message.page_token)?,
        })
    }
}

impl From<ListNamespaces> for pb::ListNamespacesRequest {
    fn from(request: ListNamespaces) -> Self {
        Self {
            consistency: Some(convert::consistency_to_wire(request.consistency)),
            page_size: page_size_to_wire(&request.page),
            page_token: optional_to_wire(request.page.after.as_ref()),
        }
    }
}

// === impl FindInstances ===

impl TryFrom<pb::FindInstancesRequest> for FindInstances {
    type Error = InvalidField;

    fn try_from(message: pb::FindInstancesRequest) -> Result<Self, InvalidField> {
        if message.all_namespaces && !message.namespace.is_empty() {
            let problem = InvalidValue::new("namespace", "leave it empty to search all namespaces");
            return Err(InvalidField::new("namespace", problem));
        }
        let mut search = InstanceSearch::default();
        search.namespace = (!message.all_namespaces).then_some(field::namespace(message.namespace)?);
        search.service = optional("service", message.service)?;
        search.address = optional_address("address", &message.address)?;
        Ok(Self {
            search,
            consistency: convert::consistency(message.consistency)?,
            page: PageRequest::new(page_size_from_wire(message.page_size), key_token(&message.page_token)?),
        })
    }
}

impl From<FindInstances> for pb::FindInstancesRequest {
    fn from(request: FindInstances) -> Self {
        Self {
            namespace: optional_to_wire(request.search.namespace.as_ref()),
            all_namespaces: request.search.namespace.is_none(),
            service: optional_to_wire(request.search.service.as_ref()),
            address: optional_to_wire(request.search.address.as_ref()),
            consistency: Some(convert::consistency_to_wire(request.consistency)),
            page_size: page_size_to_wire(&request.page),
            page_token: optional_to_wire(request.page.after.as_ref()),
        }
    }
}

/// Parses a page token of the form `namespace/service/id`.
pub(super) fn key_token(token: &str) -> Result<Option<InstanceKey>, InvalidField> {
    let mut parts = token.splitn(3, '/').map(str::to_owned);
    let mut part = || parts.next().unwrap_or_default();
    let parsed = (!token.is_empty()).then(|| key(part(), part(), part()));
    parsed.transpose().map_err(|_| {
        let problem = InvalidValue::new("page token", "use `next_page_token` of the previous page");
        InvalidField::new("page_token", problem)
    })
}

pub(super) fn service_key(namespace: String, service: String) -> Result<ServiceKey, InvalidField> {
    Ok(ServiceKey {
        namespace: field::namespace(namespace)?,
        service: text("service", service)?,
    })
}

pub(super) fn page<K>(size: u32, token: String) -> Result<PageRequest<K>, InvalidField>
where
    K: TryFrom<String, Error = InvalidValue>,
{
    Ok(PageRequest::new(
        page_size_from_wire(size),
        optional("page_token", token)?,
    ))
}

/// Converts a page size. A value that does not fit exceeds the largest page anyway.
pub(super) fn page_size_from_wire(size: u32) -> usize {
    usize::try_from(size).unwrap_or(usize::MAX)
}

pub(super) fn page_size_to_wire<K>(page: &PageRequest<K>) -> u32 {
    u32::try_from(page.size).unwrap_or(u32::MAX)
}
