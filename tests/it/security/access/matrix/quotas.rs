//! The expected results of the methods for usage and quotas.

use quorate_proto::cluster as cl;

use super::{Effect, Row, SERVICE, row, shows};

pub(super) fn rows() -> Vec<Row> {
    let (read, manage): (&[_], &[_]) = (&["read default/payments"], &["cluster-manage"]);
    let pattern = format!("default/{SERVICE}");
    let set = cl::SetQuotaRequest {
        pattern: pattern.clone(),
        max_instances: Some(1_000),
        ..cl::SetQuotaRequest::default()
    };
    let (usage, list) = (cl::GetUsageRequest::default(), cl::ListQuotasRequest {});
    let clear = cl::ClearQuotaRequest { pattern };
    vec![
        row("cluster.v1.Quotas/SetQuota", manage, ".......x", Effect::Writes, set),
        row("cluster.v1.Quotas/GetUsage", read, "......xx", shows(SERVICE), usage),
        row("cluster.v1.Quotas/ListQuotas", read, "......xx", shows(SERVICE), list),
        row(
            "cluster.v1.Quotas/ClearQuota",
            manage,
            ".......x",
            Effect::Writes,
            clear,
        ),
    ]
}
