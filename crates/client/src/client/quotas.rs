//! Requests about usage and quotas.

use quorate_model::keys::KeyPattern;
use quorate_proto::cluster::{self as pb, quotas_client::QuotasClient};

use super::Client;
use crate::{ClusterResponse, Error, Quota, QuotaCleared, QuotaLimits, QuotaSet, UsageReport, rpc::RequestKind};

// === impl Client ===

impl Client {
    /// Reports the usage of the readable services and keys that match `pattern`, or of all namespaces. Each list has the
    /// `top` largest entries: 10 for 0, and at most 1,000.
    pub async fn usage(&self, pattern: Option<&KeyPattern>, top: u32) -> Result<ClusterResponse<UsageReport>, Error> {
        let pattern = pattern.map_or_default(ToString::to_string);
        let send = |channel, request| async move { QuotasClient::new(channel).get_usage(request).await };
        self.rpc
            .call(RequestKind::Read, pb::GetUsageRequest { pattern, top }, send)
            .await
    }

    /// Lists the quotas that apply to names which this client may read, ordered by pattern.
    pub async fn list_quotas(&self) -> Result<ClusterResponse<Vec<Quota>>, Error> {
        let send = |channel, request| async move { QuotasClient::new(channel).list_quotas(request).await };
        self.rpc.call(RequestKind::Read, pb::ListQuotasRequest {}, send).await
    }

    /// Creates the quota for the services and keys that match `pattern`, or replaces all its limits. A limit may be below
    /// the usage. A write above a limit then fails with `LIMIT_EXCEEDED`.
    ///
    /// # Errors
    ///
    /// [`Error::AccessDenied`] without `cluster-manage`.
    /// At least one limit is required.
    pub async fn set_quota(
        &self,
        pattern: &KeyPattern,
        limits: QuotaLimits,
    ) -> Result<ClusterResponse<QuotaSet>, Error> {
        let request = pb::SetQuotaRequest {
            pattern: pattern.to_string(),
            max_instances: limits.instances,
            max_keys: limits.keys,
            max_bytes: limits.bytes,
        };
        let send = |channel, request| async move { QuotasClient::new(channel).set_quota(request).await };
        self.rpc.call(RequestKind::Write, request, send).await
    }

    /// Removes the quota with exactly this pattern. Succeeds if there is none.
    pub async fn clear_quota(&self, pattern: &KeyPattern) -> Result<ClusterResponse<QuotaCleared>, Error> {
        let pattern = pattern.to_string();
        let send = |channel, request| async move { QuotasClient::new(channel).clear_quota(request).await };
        self.rpc
            .call(RequestKind::Write, pb::ClearQuotaRequest { pattern }, send)
            .await
    }
}
