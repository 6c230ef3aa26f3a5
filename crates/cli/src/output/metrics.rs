//! The output of `service metrics`.

use quorate_client::{ClusterResponse, ServiceMetrics};
use serde::Serialize;

use super::{
    format::{count_text, value_or_dash},
    header::HeaderView,
    table::{Column, table},
    view::{Detail, View},
};

/// The metrics of services.
#[derive(Debug, Serialize)]
pub(crate) struct MetricsView {
    header: HeaderView,
    services: Vec<ServiceMetricsView>,
    #[serde(skip)]
    has_namespaces: bool,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct ServiceMetricsView {
    namespace: String,
    service: String,
    available: u32,
    suspect: u32,
    failover: u32,
    unhealthy: u32,
    lapsed: u32,
    draining: u32,
    disabled: u32,
    min_available: u32,
    load: Option<u64>,
    lookups: u64,
}

/// The list of one namespace omits the first column.
const COLUMNS: &[Column<ServiceMetricsView>] = &[
    Column::new("NAMESPACE", |row| row.namespace.clone()),
    Column::new("SERVICE", |row| row.service.clone()),
    Column::new("AVAILABLE", ServiceMetricsView::available),
    Column::new("MINIMUM", |row| {
        value_or_dash((row.min_available > 0).then_some(row.min_available))
    }),
    Column::brief("UNAVAILABLE", ServiceMetricsView::unavailable),
    Column::wide("SUSPECT", |row| row.suspect.to_string()),
    Column::wide("UNHEALTHY", |row| row.unhealthy.to_string()),
    Column::wide("LAPSED", |row| row.lapsed.to_string()),
    Column::wide("DRAINING", |row| row.draining.to_string()),
    Column::wide("DISABLED", |row| row.disabled.to_string()),
    Column::new("LOAD", |row| value_or_dash(row.load)),
    Column::new("LOOKUPS", |row| row.lookups.to_string()),
];

// === impl MetricsView ===

impl MetricsView {
    pub(crate) fn new(response: &ClusterResponse<Vec<ServiceMetrics>>, has_namespaces: bool) -> Self {
        Self {
            header: (&response.header).into(),
            services: response.value.iter().map(ServiceMetricsView::from).collect(),
            has_namespaces,
        }
    }
}

impl View for MetricsView {
    fn text(&self, detail: Detail) -> String {
        let table = table(&COLUMNS[usize::from(!self.has_namespaces)..], &self.services, detail);
        let count = count_text(self.services.len() as u64, "service");
        format!(
            "{table}\n\n{count}, lookups of this member only; {}",
            self.header.line()
        )
    }
}

// === impl ServiceMetricsView ===

impl ServiceMetricsView {
    /// For example `4`, or `0 (failover to 2)`.
    fn available(&self) -> String {
        match self.failover {
            0 => self.available.to_string(),
            copies => format!("{} (failover to {copies})", self.available),
        }
    }

    /// For example `1 unhealthy, 2 draining`.
    fn unavailable(&self) -> String {
        let counts = [
            (self.suspect, "suspect"),
            (self.unhealthy, "unhealthy"),
            (self.lapsed, "lapsed"),
            (self.draining, "draining"),
            (self.disabled, "disabled"),
        ];
        let present = counts.into_iter().filter(|(count, _)| *count > 0);
        let texts: Vec<_> = present.map(|(count, state)| format!("{count} {state}")).collect();
        if texts.is_empty() {
            "0".to_owned()
        } else {
            texts.join(", ")
        }
    }
}

impl From<&ServiceMetrics> for ServiceMetricsView {
    fn from(metrics: &ServiceMetrics) -> Self {
        Self {
            namespace: metrics.namespace.clone(),
            service: metrics.service.clone(),
            available: metrics.available,
            suspect: metrics.suspect,
            failover: metrics.failover,
            unhealthy: metrics.unhealthy,
            lapsed: metrics.lapsed,
            draining: metrics.draining,
            disabled: metrics.disabled,
            min_available: metrics.min_available,
            load: metrics.load,
            lookups: metrics.lookups,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::tests::{check, response};

    #[test]
    fn missing_load_and_minimum_are_not_shown_as_zero() {
        let mut payments = ServiceMetrics::default();
        (payments.namespace, payments.service) = ("default".to_owned(), "payments".to_owned());
        let mut web = payments.clone();
        (web.service, web.available) = ("web".to_owned(), 1);
        (payments.available, payments.unhealthy, payments.draining) = (4, 1, 2);
        (payments.min_available, payments.load, payments.lookups) = (3, Some(0), 120);
        check(
            "service-metrics",
            &MetricsView::new(&response(vec![payments, web]), false),
        );
    }
}
