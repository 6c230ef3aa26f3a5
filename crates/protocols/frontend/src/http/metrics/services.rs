//! Prometheus metrics of services, on a page of their own: its size depends on the catalog, and a token selects the
//! services.

use axum::response::Response;
use http::Method;
use quorate_gateway::{Class, Effect, Error, Operation, Protocol, Requirement};
use quorate_model::{PageRequest, ServiceKey};
use quorate_registry::ServiceMetrics;
use tokio::task::yield_now;

use super::page::{Page, flag, float, respond};
use crate::http::{
    endpoint::{Endpoint, HttpRequest},
    error::Failure,
};

const PATH: &str = "/v1/metrics/services";

/// The services on the page: each has up to ten time series.
const SERVICES_MAX: usize = 10_000;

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
    let worker = call.worker().await?;
    let mut services = Vec::new();
    let mut page = PageRequest::default();
    loop {
        let found = call
            .registry()
            .reads()
            .service_metrics(None, &page, call.next_step())
            .await;
        let found = found.map_err(Error::from)?.value;
        services.extend(found.services);
        page.after = found.next;
        if page.after.is_none() || services.len() > SERVICES_MAX {
            break;
        }
        yield_now().await;
    }
    let text = worker.run(move || render(&services)).await?;
    respond(call, text)
}

fn render(services: &[(ServiceKey, ServiceMetrics)]) -> String {
    let mut page = Page::default();
    for (key, metrics) in services.iter().take(SERVICES_MAX) {
        record(&mut page, key, metrics);
    }
    let help = format!("1 if this page lists only the first {SERVICES_MAX} services.");
    page.gauge(
        "quorate_service_metrics_truncated",
        &help,
        flag(services.len() > SERVICES_MAX),
    );
    page.render()
}

fn record(page: &mut Page, key: &ServiceKey, metrics: &ServiceMetrics) {
    let states = [
        ("available", metrics.available),
        ("suspect", metrics.suspect),
        ("failover", metrics.failover),
        ("unhealthy", metrics.unhealthy),
        ("lapsed", metrics.lapsed),
        ("draining", metrics.draining),
        ("disabled", metrics.disabled),
    ];
    let help = "Instances of a service, by the first state that applies of unhealthy, lapsed, draining, disabled, \
                failover, suspect and available. All members report the same.";
    for (state, count) in states {
        page.gauge("quorate_service_instances", help, float(count))
            .service(key)
            .label("state", state);
    }
    if metrics.min_available > 0 {
        let help = "The minimum of available instances, if the service has one.";
        page.gauge("quorate_service_min_available", help, float(metrics.min_available))
            .service(key);
    }
    if let Some(load) = metrics.load {
        let help = "The sum of the reported loads, if any is reported. All members report the same.";
        page.gauge("quorate_service_load", help, float(load)).service(key);
    }
    let help = "Lookups of a service on this member.";
    page.counter("quorate_service_lookups_total", help, metrics.lookups)
        .service(key);
}
