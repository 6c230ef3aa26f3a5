//! Prometheus metrics of services, on a page of their own: its size depends on the catalog, and a token selects the
//! services.

use std::fmt::Write as _;

use axum::response::{IntoResponse as _, Response};
use http::{
    Method,
    header::{CONTENT_LENGTH, CONTENT_TYPE},
};
use quorate_gateway::{Class, Effect, Error, Operation, Protocol, Requirement};
use quorate_model::{PageRequest, ServiceKey};
use quorate_registry::ServiceMetrics;
use tokio::task::yield_now;

use super::TEXT_FORMAT;
use crate::http::{
    endpoint::{Endpoint, HttpRequest},
    error::Failure,
};

const PATH: &str = "/v1/metrics/services";

/// The services on the page: each has up to ten time series.
const SERVICES_MAX: usize = 10_000;

/// The series of a metric for one service: the value of the label `state`, if it has one, and the number.
type Series = fn(&ServiceMetrics) -> Vec<(Option<&'static str>, u64)>;

/// Name, type, description and series of each metric.
const METRICS: [(&str, &str, &str, Series); 4] = [
    (
        "quorate_service_instances",
        "gauge",
        "Instances of a service, by state. All members report the same.",
        |it| {
            let states = [
                ("available", it.available),
                ("suspect", it.suspect),
                ("failover", it.failover),
                ("unhealthy", it.unhealthy),
                ("lapsed", it.lapsed),
                ("draining", it.draining),
                ("disabled", it.disabled),
            ];
            states.map(|(state, count)| (Some(state), count.into())).into()
        },
    ),
    (
        "quorate_service_min_available",
        "gauge",
        "The minimum of available instances, if the service has one.",
        |it| {
            (it.min_available > 0)
                .then_some((None, it.min_available.into()))
                .into_iter()
                .collect()
        },
    ),
    (
        "quorate_service_load",
        "gauge",
        "The sum of the reported loads, if any is reported. All members report the same.",
        |it| it.load.map(|load| (None, load)).into_iter().collect(),
    ),
    (
        "quorate_service_lookups_total",
        "counter",
        "Lookups of a service on this member.",
        |it| vec![(None, it.lookups)],
    ),
];

pub(crate) fn endpoint() -> Endpoint {
    let operation = Operation {
        protocol: Protocol::Http,
        name: "Metrics.Services",
        class: Class::Unary,
        requirement: Requirement::Token,
        effect: Effect::Reads,
        is_for_operators: true,
    };
    Endpoint::new(&[Method::GET], PATH, operation, scrape)
}

async fn scrape(request: HttpRequest) -> Result<Response, Failure> {
    let call = request.call();
    let (worker, mut services, mut page) = (call.worker().await?, Vec::new(), PageRequest::default());
    loop {
        let found = call.registry().service_metrics(None, &page, call.next_step()).await;
        let found = found.map_err(Error::from)?.value;
        services.extend(found.services);
        page.after = found.next;
        if page.after.is_none() || services.len() > SERVICES_MAX {
            break;
        }
        yield_now().await;
    }
    let text = worker.run(move || render(&services)).await?;
    let headers = [
        (CONTENT_TYPE, TEXT_FORMAT.to_owned()),
        (CONTENT_LENGTH, text.len().to_string()),
    ];
    Ok((headers, call.respond(text)?).into_response())
}

/// Names of namespaces and services contain no character that a label has to escape.
fn render(services: &[(ServiceKey, ServiceMetrics)]) -> String {
    let mut text = String::new();
    // Writing to a string cannot fail.
    let mut line = |line: std::fmt::Arguments<'_>| writeln!(text, "{line}").unwrap_or_default();
    for (name, kind, description, series) in METRICS {
        line(format_args!("# HELP {name} {description}\n# TYPE {name} {kind}"));
        for (ServiceKey { namespace, service }, metrics) in services.iter().take(SERVICES_MAX) {
            for (state, value) in series(metrics) {
                let state = state.map_or_default(|state| format!(",state=\"{state}\""));
                line(format_args!(
                    "{name}{{namespace=\"{namespace}\",service=\"{service}\"{state}}} {value}"
                ));
            }
        }
    }
    let (name, is_truncated) = (
        "quorate_service_metrics_truncated",
        u8::from(services.len() > SERVICES_MAX),
    );
    line(format_args!(
        "# HELP {name} 1 if this page lists only the first {SERVICES_MAX} services."
    ));
    line(format_args!("# TYPE {name} gauge\n{name} {is_truncated}"));
    text
}
