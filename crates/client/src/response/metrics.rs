//! The metrics of services.

use quorate_proto::{cluster as pb, convert::InvalidField};

use super::{ClusterResponse, ResponsePage};

/// The metrics of a service. Each instance is counted in one state.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ServiceMetrics {
    /// The namespace.
    pub namespace: String,
    /// The service.
    pub service: String,
    /// The instances in default responses, without suspect instances and standby copies. The minimum applies to this
    /// number.
    pub available: u32,
    /// The instances that only a guard keeps in default responses.
    pub suspect: u32,
    /// The standby copies that default responses contain in place of local instances.
    pub failover: u32,
    /// The instances with a check that is critical, or has no result yet.
    pub unhealthy: u32,
    /// The other instances whose lease has lapsed.
    pub lapsed: u32,
    /// The other instances that are draining.
    pub draining: u32,
    /// The other instances that are disabled, also by an override.
    pub disabled: u32,
    /// The minimum of available instances; 0 without a minimum.
    pub min_available: u32,
    /// The sum of the reported loads; absent if no instance reports a load.
    pub load: Option<u64>,
    /// The lookups that the responding member has counted.
    pub lookups: u64,
}

impl TryFrom<pb::ListServiceMetricsResponse> for ClusterResponse<ResponsePage<Vec<ServiceMetrics>>> {
    type Error = InvalidField;

    fn try_from(message: pb::ListServiceMetricsResponse) -> Result<Self, InvalidField> {
        let items = message.services.into_iter().map(metrics).collect();
        let next_page_token = message.next_page_token;
        Self::new(message.header, ResponsePage { items, next_page_token })
    }
}

fn metrics(message: pb::ServiceMetrics) -> ServiceMetrics {
    ServiceMetrics {
        namespace: message.namespace,
        service: message.service,
        available: message.available,
        suspect: message.suspect,
        failover: message.failover,
        unhealthy: message.unhealthy,
        lapsed: message.lapsed,
        draining: message.draining,
        disabled: message.disabled,
        min_available: message.min_available,
        load: message.load,
        lookups: message.lookups,
    }
}
