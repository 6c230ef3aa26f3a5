//! Requests for the callers and the metrics of services.

use quorate_model::{InvalidValue, NamespaceName, PageRequest, ServiceKey, ServiceName, Version, WatchScope};

use crate::{
    cluster as pb,
    convert::{
        InvalidField,
        field::{self, optional},
    },
    request::read::service_key,
};

/// See `Governance.ListCallers`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListCallers {
    /// The namespace.
    pub namespace: NamespaceName,
    /// The service, and the version on which its callers depend; all services if absent.
    pub service: Option<(ServiceName, Option<Version>)>,
    /// The requested page.
    pub page: PageRequest<u64>,
}

/// See `Governance.ListServiceMetrics`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListServiceMetrics {
    /// A service or a namespace; all services if absent.
    pub scope: Option<WatchScope>,
    /// The requested page.
    pub page: PageRequest<ServiceKey>,
}

impl TryFrom<pb::ListCallersRequest> for ListCallers {
    type Error = InvalidField;

    fn try_from(message: pb::ListCallersRequest) -> Result<Self, InvalidField> {
        let service = optional("service", message.service)?;
        let version = optional("version", message.version)?;
        if service.is_none() && version.is_some() {
            return Err(InvalidField::missing("service", "the service that has the version"));
        }
        Ok(Self {
            namespace: field::namespace(message.namespace)?,
            service: service.map(|service| (service, version)),
            page: page(message.page_size, &message.page_token, |token| token.parse().ok())?,
        })
    }
}

impl TryFrom<pb::ListServiceMetricsRequest> for ListServiceMetrics {
    type Error = InvalidField;

    fn try_from(message: pb::ListServiceMetricsRequest) -> Result<Self, InvalidField> {
        let scope = if message.service.is_empty() {
            optional("namespace", message.namespace)?.map(WatchScope::Namespace)
        } else {
            Some(WatchScope::Service(service_key(message.namespace, message.service)?))
        };
        let page = page(message.page_size, &message.page_token, |token| {
            let (namespace, service) = token.split_once('/')?;
            service_key(namespace.to_owned(), service.to_owned()).ok()
        })?;
        Ok(Self { scope, page })
    }
}

fn page<K>(size: u32, token: &str, parse: impl FnOnce(&str) -> Option<K>) -> Result<PageRequest<K>, InvalidField> {
    let invalid = || {
        let problem = InvalidValue::new("page token", "use that of the previous page");
        InvalidField::new("page_token", problem)
    };
    let after = (!token.is_empty())
        .then(|| parse(token).ok_or_else(invalid))
        .transpose()?;
    Ok(PageRequest::new(usize::try_from(size).unwrap_or(usize::MAX), after))
}
