//! Prometheus metrics of a member, at `GET /metrics` of the client listener, in the [text format]. HTTP/1.1 is
//! supported, because scrapers use it.
//!
//! The metrics are read from the status of the member for each request, so that they cost nothing without a scraper.
//! Names and units follow the conventions of Prometheus: seconds, and the suffix `_total` for counters.
//!
//! [text format]: https://prometheus.io/docs/instrumenting/exposition_formats/#text-based-format

mod histograms;
pub(crate) mod services;
mod usage;

use std::{collections::BTreeMap, time::Duration};

use axum::response::{IntoResponse as _, Response};
use http::{
    Method,
    header::{CONTENT_LENGTH, CONTENT_TYPE},
};
use metrics::{counter, describe_counter, describe_gauge, gauge, with_local_recorder};
use metrics_exporter_prometheus::PrometheusBuilder;
use quorate_gateway::{Error, MethodCounts, Requirement, TokenFileStatus};
use quorate_model::{ClusterAction, Consistency, GuardScope, NamespaceName, TokenId};
use quorate_registry::{
    AuditStatus, CallerLimit, Header, LeaseStatus, Measurements, MemberMetrics, NamespaceCounts, NodeStatus, Problem,
    ProblemKind, ProcessUsage, Role, SecurityStatus, Traffic, ZoneSurvival,
};
use quorate_state::{KeyCounts, RaisedGuard, SessionCounts};
use quorate_watch::{HubStatus, ProxyCounts};

use crate::http::{
    endpoint::{Endpoint, HttpRequest, exempt},
    error::Failure,
};

/// The path of the metrics.
const PATH: &str = "/metrics";

const TEXT_FORMAT: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The maximum number of guards with metrics of their own: thousands of time series would cost more than they are
/// worth. `quorate_guards_raised` counts all of them.
const GUARDS_MAX: usize = 1_000;

/// The same for namespaces.
const NAMESPACES_MAX: usize = 1_000;

/// The guards are read from the local state, which takes no time.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) fn endpoint() -> Endpoint {
    let operation = exempt("Metrics.Scrape", Requirement::Cluster(ClusterAction::Read));
    Endpoint::new(&[Method::GET], PATH, operation, scrape)
}

async fn scrape(request: HttpRequest) -> Result<Response, Failure> {
    let metrics = request.call().registry().metrics(READ_TIMEOUT).await;
    let (metrics, methods) = (metrics.map_err(Error::from)?, request.gateway().request_counts());
    let token_files = request.gateway().token_files();
    let text = render(&metrics, &methods, &token_files) + &histograms::render(&metrics.consensus, &methods);
    let view = request.call().registry().usage(Consistency::Stale, READ_TIMEOUT).await;
    let text = text + &usage::render(&view.map_err(Error::from)?.value);
    let headers = [
        (CONTENT_TYPE, TEXT_FORMAT.to_owned()),
        (CONTENT_LENGTH, text.len().to_string()),
    ];
    Ok((headers, request.call().respond(text)?).into_response())
}

/// Renders all gauges and counters as text. Each call has its own recorder, because one process may run several members.
fn render(
    metrics: &MemberMetrics,
    methods: &[MethodCounts],
    token_files: &BTreeMap<&'static str, TokenFileStatus>,
) -> String {
    let MemberMetrics {
        status,
        guards,
        namespaces,
        origins,
        expiring_tokens,
        keys,
        sessions,
        timeline,
        consensus,
    } = metrics;
    let recorder = PrometheusBuilder::new().build_recorder();
    with_local_recorder(&recorder, || {
        record_header(&status.header);
        record_member(&status.value);
        record_problems(&status.value.problems);
        status.value.zones.iter().for_each(record_zone);
        record_consensus(consensus);
        if let Some(usage) = &status.value.process {
            record_process(usage);
        }
        record_leases(&status.value.leases);
        record_keys(keys);
        record_sessions(*sessions);
        record_timeline(*timeline);
        record_watches(&status.value.watches);
        record_xds(&status.value.watches.proxies);
        record_security(&status.value.security);
        for (setting, status) in token_files {
            record_token_file(setting, *status);
        }
        for (id, left) in expiring_tokens {
            record_expiring_token(*id, *left);
        }
        if let Some(audit) = status.value.audit {
            record_audit(audit);
        }
        record_limited(&status.value.limited);
        methods.iter().for_each(record_requests);
        for (name, counts) in namespaces.iter().take(NAMESPACES_MAX) {
            record_namespace(name, *counts);
        }
        origins.iter().for_each(record_origin);
        guards.guards.iter().take(GUARDS_MAX).for_each(record_guard);
    });
    recorder.handle().render()
}

fn record_problems(problems: &[Problem]) {
    describe_gauge!(
        "quorate_problems",
        "Problems that the member knows, by kind and affected member"
    );
    // These series always exist, so that a healthy member differs from one of an older version.
    for kind in ProblemKind::OUTAGES {
        gauge!("quorate_problems", "kind" => kind.as_str(), "member_id" => "").set(0.0);
    }
    for problem in problems {
        let member_id = problem.member.map_or_default(|id| id.to_string());
        gauge!("quorate_problems", "kind" => problem.kind.as_str(), "member_id" => member_id).increment(1.0);
    }
}

fn record_zone(survival: &ZoneSurvival) {
    if let Some(survives) = survival.survives {
        describe_gauge!(
            "quorate_survives_zone_loss",
            "Whether the healthy voters outside a zone are a quorum"
        );
        gauge!("quorate_survives_zone_loss", "lost_zone" => survival.zone.to_string()).set(flag(survives));
    }
}

fn record_consensus(measured: &Measurements) {
    for declared in &measured.counters {
        describe_counter!(declared.name, declared.description);
        counter!(declared.name).absolute(declared.value);
    }
    set_gauge(
        "quorate_log_queue_entries",
        "Log entries that wait to be written to the disk",
        float(measured.log_queue),
    );
    set_gauge(
        "quorate_proposed_bytes",
        "Bytes of proposed commands that are not committed yet",
        float(measured.proposed_bytes),
    );
}

fn record_timeline(stats: quorate_timeline::Stats) {
    set_gauge("quorate_timeline_bytes", "The size of the timeline", float(stats.bytes));
    set_gauge("quorate_timeline_gaps", "Gaps in the timeline", float(stats.gaps));
    set_gauge(
        "quorate_timeline_failing",
        "Whether the member cannot write its timeline",
        flag(stats.is_failing),
    );
    describe_counter!(
        "quorate_timeline_write_errors_total",
        "Failed attempts to write the timeline"
    );
    counter!("quorate_timeline_write_errors_total").absolute(stats.write_errors);
}

fn record_origin(origin: &quorate_registry::OriginStatus) {
    let labels = [
        ("origin", origin.name.to_string()),
        ("namespace", origin.namespace.to_string()),
    ];
    describe_gauge!("quorate_mirror_copies", "Copies of an origin in a namespace");
    gauge!("quorate_mirror_copies", &labels).set(float(origin.copies));
    describe_gauge!(
        "quorate_mirror_suspect_copies",
        "Copies that their mirror has not renewed in time"
    );
    gauge!("quorate_mirror_suspect_copies", &labels).set(float(origin.suspect));
    if let Some(age) = origin.renewed_ago {
        describe_gauge!(
            "quorate_mirror_renewal_age_seconds",
            "Time since a mirror last renewed its copies"
        );
        gauge!("quorate_mirror_renewal_age_seconds", &labels).set(age.as_secs_f64());
    }
}

fn record_namespace(name: &NamespaceName, counts: NamespaceCounts) {
    describe_gauge!("quorate_namespace_services", "Services in a namespace");
    gauge!("quorate_namespace_services", "namespace" => name.to_string()).set(float(counts.services));
    describe_gauge!("quorate_namespace_instances", "Instances in a namespace");
    gauge!("quorate_namespace_instances", "namespace" => name.to_string()).set(float(counts.instances));
}

fn record_header(header: &Header) {
    describe_gauge!(
        "quorate_info",
        "Version and ids of the member, as labels of the constant 1"
    );
    let cluster_id = header.cluster_id.to_string();
    let member_id = header.member_id.to_string();
    let version = env!("CARGO_PKG_VERSION");
    gauge!("quorate_info", "cluster_id" => cluster_id, "member_id" => member_id, "version" => version).set(1.0);
    set_gauge("quorate_term", "The raft term of the member", float(header.term.get()));
    set_gauge(
        "quorate_revision",
        "The revision of the member's state",
        float(header.revision.get()),
    );
    set_gauge(
        "quorate_guards_raised",
        "Raised guards in the cluster",
        float(header.guards_raised),
    );
    if let Some(staleness) = header.staleness {
        set_gauge(
            "quorate_staleness_seconds",
            "The maximum staleness of the member's state; absent while it is unknown",
            staleness.as_secs_f64(),
        );
    }
}

fn record_member(status: &NodeStatus) {
    set_gauge(
        "quorate_leader",
        "Whether the member is the leader",
        flag(status.role == Role::Leader),
    );
    set_gauge("quorate_ready", "Whether the member is ready", flag(status.ready));
    set_gauge(
        "quorate_read_only",
        "Whether the cluster is read-only",
        flag(status.read_only.is_some()),
    );
    set_gauge(
        "quorate_log_last_index",
        "The index of the member's last log entry",
        float(status.last_log.get()),
    );
    set_gauge(
        "quorate_log_applied_index",
        "The index of the last log entry that the member has applied",
        float(status.applied.get()),
    );
    set_gauge("quorate_members", "Members of the cluster", float(status.members.len()));
    set_gauge("quorate_services", "Services in all namespaces", float(status.services));
    set_gauge(
        "quorate_instances",
        "Instances in all namespaces",
        float(status.instances),
    );
    if let Some(free_bytes) = status.free_disk_bytes {
        set_gauge(
            "quorate_disk_free_bytes",
            "Free bytes on the disk of the member's data",
            float(free_bytes),
        );
    }
}

/// These metrics have the names that are common to all processes.
fn record_process(usage: &ProcessUsage) {
    describe_counter!(
        "process_cpu_seconds_total",
        "Processor time of the member's process, in whole seconds"
    );
    counter!("process_cpu_seconds_total").absolute(usage.processor_time.as_secs());
    set_gauge(
        "process_resident_memory_bytes",
        "Resident memory of the member's process",
        float(usage.resident_bytes),
    );
}

fn record_leases(status: &LeaseStatus) {
    set_gauge(
        "quorate_leases",
        "Leases in the cluster, including lapsed ones",
        float(status.leases),
    );
    set_gauge(
        "quorate_leases_lapsed",
        "Leases that have lapsed and not yet expired",
        float(status.lapsed),
    );
    set_gauge(
        "quorate_lessor_armed",
        "Whether the member can let leases lapse at present",
        flag(status.armed),
    );
    set_gauge(
        "quorate_lessor_complete",
        "Whether the member has all renewals that it has confirmed to a leader",
        flag(status.complete),
    );
    set_gauge(
        "quorate_lease_uncounted_seconds",
        "Time since the member's start that did not count for leases: it was suspended, or no quorum confirmed a \
         leader",
        status.uncounted.as_secs_f64(),
    );
}

fn record_sessions(counts: SessionCounts) {
    set_gauge(
        "quorate_consul_sessions",
        "Sessions of the Consul API",
        float(counts.all),
    );
    set_gauge(
        "quorate_consul_sessions_endless",
        "Sessions with neither a TTL nor a check that can fail: their locks outlast their processes",
        float(counts.endless),
    );
}

fn record_keys(counts: &KeyCounts) {
    set_gauge("quorate_keys", "Keys in all namespaces", float(counts.keys));
    set_gauge("quorate_locks", "Keys that are held", float(counts.locks));
    set_gauge(
        "quorate_key_bytes",
        "Bytes of all keys, values and comments",
        float(counts.bytes),
    );
    set_gauge(
        "quorate_key_bytes_limit",
        "The limit for the bytes of all keys",
        float(counts.bytes_max),
    );
    set_gauge(
        "quorate_key_versions",
        "Earlier versions of keys",
        float(counts.versions),
    );
    set_gauge(
        "quorate_key_history_bytes",
        "Approximate memory of the earlier versions",
        float(counts.history_bytes),
    );
}

fn record_watches(status: &HubStatus) {
    set_gauge("quorate_watch_sessions", "Open watch streams", float(status.sessions));
    set_gauge(
        "quorate_watch_subscriptions",
        "Subscriptions of the watch streams",
        float(status.subscriptions),
    );
    set_gauge(
        "quorate_watch_topics",
        "Different scopes and filters that are watched",
        float(status.topics),
    );
    set_gauge(
        "quorate_watch_kept_changes",
        "Changes that are retained for watches that resume",
        float(status.kept_changes),
    );
    set_gauge(
        "quorate_watch_kept_bytes",
        "Approximate bytes of the retained changes",
        float(status.kept_bytes),
    );
    set_gauge(
        "quorate_watch_waiting_bytes",
        "Bytes of state snapshots that are being sent to watches",
        float(status.waiting_bytes),
    );
}

fn record_xds(counts: &ProxyCounts) {
    set_gauge("quorate_xds_streams", "Open xDS streams", float(counts.streams));
    set_gauge(
        "quorate_xds_streams_rejecting",
        "xDS streams whose client lacks a resource because it has rejected the response",
        float(counts.rejecting),
    );
}

fn record_expiring_token(id: TokenId, left: Duration) {
    describe_gauge!(
        "quorate_token_expiry_seconds",
        "Time until a token that is in use expires, in its last 7 days"
    );
    gauge!("quorate_token_expiry_seconds", "token_id" => id.to_string()).set(left.as_secs_f64());
}

fn record_token_file(setting: &'static str, status: TokenFileStatus) {
    describe_gauge!(
        "quorate_token_file_invalid",
        "Whether the file has no token that the cluster accepts"
    );
    gauge!("quorate_token_file_invalid", "setting" => setting).set(flag(status.is_invalid));
    if let Some(left) = status.expires_in {
        describe_gauge!(
            "quorate_token_file_expiry_seconds",
            "Time until the token from the file expires"
        );
        gauge!("quorate_token_file_expiry_seconds", "setting" => setting).set(left.as_secs_f64());
    }
}

fn record_security(status: &SecurityStatus) {
    for (name, listener) in [("client", &status.client), ("peer", &status.peer)] {
        if let Some(left) = listener.certificate_expires_in {
            describe_gauge!(
                "quorate_tls_certificate_expiry_seconds",
                "Time until the first certificate in the chain of the listener expires"
            );
            gauge!("quorate_tls_certificate_expiry_seconds", "listener" => name).set(left.as_secs_f64());
        }
        describe_gauge!(
            "quorate_tls_reload_failed",
            "Whether the listener keeps its previous certificate because the changed files are not usable"
        );
        gauge!("quorate_tls_reload_failed", "listener" => name).set(flag(listener.problem.is_some()));
        describe_counter!(
            "quorate_tls_handshakes_failed_total",
            "Connections that the listener closed because of TLS"
        );
        counter!("quorate_tls_handshakes_failed_total", "listener" => name).absolute(listener.handshakes_failed);
        record_traffic(name, &listener.traffic);
    }
    set_gauge(
        "quorate_tls_plain_text_peers",
        "Members to which the member has plain-text connections",
        float(status.plain_text_peers.len()),
    );
}

fn record_traffic(listener: &'static str, traffic: &Traffic) {
    describe_gauge!("quorate_connections", "Open connections to the listener");
    gauge!("quorate_connections", "listener" => listener).set(float(traffic.open));
    describe_counter!(
        "quorate_connections_total",
        "Connections that the listener has accepted"
    );
    counter!("quorate_connections_total", "listener" => listener).absolute(traffic.opened);
    describe_counter!("quorate_received_bytes_total", "Bytes that the listener has received");
    counter!("quorate_received_bytes_total", "listener" => listener).absolute(traffic.received_bytes);
    describe_counter!("quorate_sent_bytes_total", "Bytes that the listener has sent");
    counter!("quorate_sent_bytes_total", "listener" => listener).absolute(traffic.sent_bytes);
}

fn record_audit(status: AuditStatus) {
    set_gauge(
        "quorate_audit_failing",
        "Whether the member cannot write its audit file, and rejects requests that need a record",
        flag(status.is_failing),
    );
}

fn record_requests(counts: &MethodCounts) {
    describe_counter!("quorate_requests_total", "Requests by protocol, method and result");
    for (result, count) in &counts.results {
        let (protocol, method) = (counts.protocol, counts.method);
        counter!("quorate_requests_total", "protocol" => protocol, "method" => method, "result" => *result)
            .absolute(*count);
    }
}

fn record_limited(limited: &[(CallerLimit, u64)]) {
    describe_counter!(
        "quorate_requests_limited_total",
        "Requests, streams and connections that were refused because their caller had reached its share of a limit"
    );
    for (limit, count) in limited {
        counter!("quorate_requests_limited_total", "limit" => limit.name()).absolute(*count);
    }
}

fn record_guard(raised: &RaisedGuard) {
    let (kind, target) = labels(&raised.scope);
    let cause = raised.guard.cause.as_str();
    describe_gauge!(
        "quorate_guard_leased_instances",
        "Instances with leases in the scope of a raised guard"
    );
    gauge!("quorate_guard_leased_instances", "scope" => kind, "target" => target.clone(), "cause" => cause)
        .set(float(raised.leased));
    describe_gauge!(
        "quorate_guard_suspect_instances",
        "Instances that responses contain as suspect because of a raised guard"
    );
    gauge!("quorate_guard_suspect_instances", "scope" => kind, "target" => target, "cause" => cause)
        .set(float(raised.suspect));
}

/// Sets a gauge, and its description.
fn set_gauge(name: &'static str, description: &'static str, value: f64) {
    describe_gauge!(name, description);
    gauge!(name).set(value);
}

/// The kind of a scope, and its target.
fn labels(scope: &GuardScope) -> (&'static str, String) {
    match scope {
        GuardScope::Service(service) => ("service", service.to_string()),
        GuardScope::Zone(zone) => ("zone", zone.to_string()),
        GuardScope::Namespace(namespace) => ("namespace", namespace.to_string()),
        GuardScope::Cluster => ("cluster", String::new()),
    }
}

/// Converts to the number type of Prometheus: exact up to 2^53.
#[expect(clippy::cast_precision_loss, reason = "the format has no other numbers")]
fn float<N: TryInto<u64>>(number: N) -> f64 {
    number.try_into().unwrap_or(u64::MAX) as f64
}

fn flag(yes: bool) -> f64 {
    f64::from(u8::from(yes))
}

#[cfg(test)]
mod tests;
