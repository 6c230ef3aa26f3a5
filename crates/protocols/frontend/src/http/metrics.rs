//! Prometheus metrics of a member, at `GET /metrics` of the client listener, in the [text format]. HTTP/1.1 is
//! supported, because scrapers use it.
//!
//! The metrics are read from the status of the member for each request, so that they cost nothing without a scraper.
//! Names and units follow the conventions of Prometheus: seconds, and the suffix `_total` for counters.
//!
//! [text format]: https://prometheus.io/docs/instrumenting/exposition_formats/#text-based-format

mod page;
pub(crate) mod services;
mod usage;

use std::{collections::BTreeMap, time::Duration};

use axum::response::Response;
use http::Method;
use quorate_gateway::{Error, MethodCounts, Requirement, TokenFileStatus};
use quorate_model::{ClusterAction, Consistency, GuardScope, NamespaceName, TokenId};
use quorate_registry::{
    AuditStatus, CallerLimit, Header, LeaseStatus, Measurements, MemberMetrics, NamespaceCounts, NodeStatus, Problem,
    ProblemKind, ProcessUsage, Role, SecurityStatus, Traffic, ZoneSurvival,
};
use quorate_state::{KeyCounts, RaisedGuard, SessionCounts};
use quorate_watch::{HubStatus, ProxyCounts};

use self::page::{Page, flag, float};
use crate::http::{
    endpoint::{Endpoint, HttpRequest, exempt},
    error::Failure,
};

/// The path of the metrics.
const PATH: &str = "/metrics";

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
    let registry = request.call().registry();
    let metrics = registry.metrics(READ_TIMEOUT).await.map_err(Error::from)?;
    let view = registry.quotas().usage(Consistency::Stale, READ_TIMEOUT).await;
    let methods = request.gateway().request_counts();
    let mut page = member_page(&metrics, &methods, &request.gateway().token_files());
    record_durations(&mut page, &metrics.consensus, &methods);
    usage::record(&mut page, &view.map_err(Error::from)?.value);
    page::respond(request.call(), page.render())
}

/// A page with the gauges and counters of the member.
fn member_page(
    metrics: &MemberMetrics,
    methods: &[MethodCounts],
    token_files: &BTreeMap<&'static str, TokenFileStatus>,
) -> Page {
    let mut page = Page::default();
    let status = &metrics.status.value;
    record_header(&mut page, &metrics.status.header);
    record_member(&mut page, status);
    record_problems(&mut page, &status.problems);
    for zone in &status.zones {
        record_zone(&mut page, zone);
    }
    record_consensus(&mut page, &metrics.consensus);
    if let Some(usage) = &status.process {
        record_process(&mut page, usage);
    }
    record_leases(&mut page, &status.leases);
    record_keys(&mut page, &metrics.keys);
    record_sessions(&mut page, metrics.sessions);
    record_timeline(&mut page, metrics.timeline);
    record_watches(&mut page, &status.watches);
    record_xds(&mut page, &status.watches.proxies);
    record_security(&mut page, &status.security);
    for (setting, status) in token_files {
        record_token_file(&mut page, setting, *status);
    }
    for (id, left) in &metrics.expiring_tokens {
        record_expiring_token(&mut page, *id, *left);
    }
    if let Some(audit) = status.audit {
        record_audit(&mut page, audit);
    }
    record_limited(&mut page, &status.limited);
    for counts in methods {
        record_requests(&mut page, counts);
    }
    for (name, counts) in metrics.namespaces.iter().take(NAMESPACES_MAX) {
        record_namespace(&mut page, name, *counts);
    }
    for origin in &metrics.origins {
        record_origin(&mut page, origin);
    }
    for guard in metrics.guards.guards.iter().take(GUARDS_MAX) {
        record_guard(&mut page, guard);
    }
    page
}

fn record_durations(page: &mut Page, measured: &Measurements, methods: &[MethodCounts]) {
    page.histogram(
        "quorate_log_sync_seconds",
        "Time of each sync of the log to the disk",
        &measured.syncs,
    );
    page.histogram(
        "quorate_commit_seconds",
        "Time from the proposal of a command at the leader to its outcome",
        &measured.commits,
    );
    page.histogram(
        "quorate_snapshot_seconds",
        "Time to write a snapshot",
        &measured.snapshots,
    );
    let help = "Time from the arrival of a request to its response, or to the beginning of a stream";
    for counts in methods {
        page.histogram("quorate_request_duration_seconds", help, &counts.durations)
            .label("protocol", counts.protocol)
            .label("method", counts.method);
    }
}

fn record_problems(page: &mut Page, problems: &[Problem]) {
    // These series always exist, so that a healthy member differs from one of an older version.
    let mut counts = BTreeMap::from(ProblemKind::OUTAGES.map(|kind| ((kind.as_str(), None), 0.0)));
    for problem in problems {
        *counts.entry((problem.kind.as_str(), problem.member)).or_default() += 1.0;
    }
    let help = "Problems that the member knows, by kind and affected member";
    for ((kind, member), count) in counts {
        page.gauge("quorate_problems", help, count)
            .label("kind", kind)
            .label("member_id", &member.map_or_default(|id| id.to_string()));
    }
}

fn record_zone(page: &mut Page, survival: &ZoneSurvival) {
    if let Some(survives) = survival.survives {
        page.gauge(
            "quorate_survives_zone_loss",
            "Whether the healthy voters outside a zone are a quorum",
            flag(survives),
        )
        .label("lost_zone", &survival.zone);
    }
}

fn record_consensus(page: &mut Page, measured: &Measurements) {
    for declared in &measured.counters {
        page.counter(declared.name, declared.description, declared.value);
    }
    page.gauge(
        "quorate_log_queue_entries",
        "Log entries that wait to be written to the disk",
        float(measured.log_queue),
    );
    page.gauge(
        "quorate_proposed_bytes",
        "Bytes of proposed commands that are not committed yet",
        float(measured.proposed_bytes),
    );
}

fn record_timeline(page: &mut Page, stats: quorate_timeline::Stats) {
    page.gauge("quorate_timeline_bytes", "The size of the timeline", float(stats.bytes));
    page.gauge("quorate_timeline_gaps", "Gaps in the timeline", float(stats.gaps));
    page.gauge(
        "quorate_timeline_failing",
        "Whether the member cannot write its timeline",
        flag(stats.is_failing),
    );
    page.counter(
        "quorate_timeline_write_errors_total",
        "Failed attempts to write the timeline",
        stats.write_errors,
    );
}

fn record_origin(page: &mut Page, origin: &quorate_registry::OriginStatus) {
    page.gauge(
        "quorate_mirror_copies",
        "Copies of an origin in a namespace",
        float(origin.copies),
    )
    .label("origin", &origin.name)
    .label("namespace", &origin.namespace);
    page.gauge(
        "quorate_mirror_suspect_copies",
        "Copies that their mirror has not renewed in time",
        float(origin.suspect),
    )
    .label("origin", &origin.name)
    .label("namespace", &origin.namespace);
    if let Some(age) = origin.renewed_ago {
        page.gauge(
            "quorate_mirror_renewal_age_seconds",
            "Time since a mirror last renewed its copies",
            age.as_secs_f64(),
        )
        .label("origin", &origin.name)
        .label("namespace", &origin.namespace);
    }
}

fn record_namespace(page: &mut Page, name: &NamespaceName, counts: NamespaceCounts) {
    page.gauge(
        "quorate_namespace_services",
        "Services in a namespace",
        float(counts.services),
    )
    .label("namespace", name);
    page.gauge(
        "quorate_namespace_instances",
        "Instances in a namespace",
        float(counts.instances),
    )
    .label("namespace", name);
}

fn record_header(page: &mut Page, header: &Header) {
    let version = env!("CARGO_PKG_VERSION");
    page.gauge(
        "quorate_info",
        "Version and ids of the member, as labels of the constant 1",
        1.0,
    )
    .label("cluster_id", &header.cluster_id)
    .label("member_id", &header.member_id)
    .label("version", version);
    page.gauge("quorate_term", "The raft term of the member", float(header.term.get()));
    page.gauge(
        "quorate_revision",
        "The revision of the member's state",
        float(header.revision.get()),
    );
    page.gauge(
        "quorate_guards_raised",
        "Raised guards in the cluster",
        float(header.guards_raised),
    );
    if let Some(staleness) = header.staleness {
        page.gauge(
            "quorate_staleness_seconds",
            "The maximum staleness of the member's state; absent while it is unknown",
            staleness.as_secs_f64(),
        );
    }
}

fn record_member(page: &mut Page, status: &NodeStatus) {
    page.gauge(
        "quorate_leader",
        "Whether the member is the leader, even if it has lost its quorum",
        flag(status.role == Role::Leader),
    );
    page.gauge("quorate_ready", "Whether the member is ready", flag(status.ready));
    page.gauge(
        "quorate_read_only",
        "Whether the cluster is read-only",
        flag(status.read_only.is_some()),
    );
    page.gauge(
        "quorate_log_last_index",
        "The index of the member's last log entry",
        float(status.last_log.get()),
    );
    page.gauge(
        "quorate_log_applied_index",
        "The index of the last log entry that the member has applied",
        float(status.applied.get()),
    );
    page.gauge("quorate_members", "Members of the cluster", float(status.members.len()));
    page.gauge("quorate_services", "Services in all namespaces", float(status.services));
    page.gauge(
        "quorate_instances",
        "Instances in all namespaces",
        float(status.instances),
    );
    if let Some(free_bytes) = status.free_disk_bytes {
        page.gauge(
            "quorate_disk_free_bytes",
            "Free bytes on the disk of the member's data",
            float(free_bytes),
        );
    }
}

/// These metrics have the names that are common to all processes.
fn record_process(page: &mut Page, usage: &ProcessUsage) {
    page.counter(
        "process_cpu_seconds_total",
        "Processor time of the member's process, in whole seconds",
        usage.processor_time.as_secs(),
    );
    page.gauge(
        "process_resident_memory_bytes",
        "Resident memory of the member's process",
        float(usage.resident_bytes),
    );
}

fn record_leases(page: &mut Page, status: &LeaseStatus) {
    page.gauge(
        "quorate_leases",
        "Leases in the cluster, including lapsed ones",
        float(status.leases),
    );
    page.gauge(
        "quorate_leases_lapsed",
        "Leases that have lapsed and not yet expired",
        float(status.lapsed),
    );
    page.gauge(
        "quorate_lessor_armed",
        "Whether the member can let leases lapse at present",
        flag(status.armed),
    );
    page.gauge(
        "quorate_lessor_complete",
        "Whether the member has all renewals that it has confirmed to a leader",
        flag(status.complete),
    );
    page.gauge(
        "quorate_lease_uncounted_seconds",
        "Time since the member's start that did not count for leases: it was suspended, or no quorum confirmed a \
         leader",
        status.uncounted.as_secs_f64(),
    );
}

fn record_sessions(page: &mut Page, counts: SessionCounts) {
    page.gauge(
        "quorate_consul_sessions",
        "Sessions of the Consul API",
        float(counts.all),
    );
    page.gauge(
        "quorate_consul_sessions_endless",
        "Sessions with neither a TTL nor a check that can fail: their locks outlast their processes",
        float(counts.endless),
    );
}

fn record_keys(page: &mut Page, counts: &KeyCounts) {
    page.gauge("quorate_keys", "Keys in all namespaces", float(counts.keys));
    page.gauge("quorate_locks", "Keys that are held", float(counts.locks));
    page.gauge(
        "quorate_key_bytes",
        "Bytes of all keys, values and comments",
        float(counts.bytes),
    );
    page.gauge(
        "quorate_key_bytes_limit",
        "The limit for the bytes of all keys",
        float(counts.bytes_max),
    );
    page.gauge(
        "quorate_key_versions",
        "Earlier versions of keys",
        float(counts.versions),
    );
    page.gauge(
        "quorate_key_history_bytes",
        "Approximate memory of the earlier versions",
        float(counts.history_bytes),
    );
}

fn record_watches(page: &mut Page, status: &HubStatus) {
    page.gauge("quorate_watch_sessions", "Open watch streams", float(status.sessions));
    page.gauge(
        "quorate_watch_subscriptions",
        "Subscriptions of the watch streams",
        float(status.subscriptions),
    );
    page.gauge(
        "quorate_watch_topics",
        "Different scopes and filters that are watched",
        float(status.topics),
    );
    page.gauge(
        "quorate_watch_kept_changes",
        "Changes that are retained for watches that resume",
        float(status.kept_changes),
    );
    page.gauge(
        "quorate_watch_kept_bytes",
        "Approximate bytes of the retained changes",
        float(status.kept_bytes),
    );
    page.gauge(
        "quorate_watch_waiting_bytes",
        "Bytes of state snapshots that are being sent to watches",
        float(status.waiting_bytes),
    );
}

fn record_xds(page: &mut Page, counts: &ProxyCounts) {
    page.gauge("quorate_xds_streams", "Open xDS streams", float(counts.streams));
    page.gauge(
        "quorate_xds_streams_rejecting",
        "xDS streams whose client lacks a resource because it has rejected the response",
        float(counts.rejecting),
    );
}

fn record_expiring_token(page: &mut Page, id: TokenId, left: Duration) {
    page.gauge(
        "quorate_token_expiry_seconds",
        "Time until a token that is in use expires, in its last 7 days",
        left.as_secs_f64(),
    )
    .label("token_id", &id);
}

fn record_token_file(page: &mut Page, setting: &'static str, status: TokenFileStatus) {
    page.gauge(
        "quorate_token_file_invalid",
        "Whether the file has no token that the cluster accepts",
        flag(status.is_invalid),
    )
    .label("setting", setting);
    if let Some(left) = status.expires_in {
        page.gauge(
            "quorate_token_file_expiry_seconds",
            "Time until the token from the file expires",
            left.as_secs_f64(),
        )
        .label("setting", setting);
    }
}

fn record_security(page: &mut Page, status: &SecurityStatus) {
    for (name, listener) in [("client", &status.client), ("peer", &status.peer)] {
        if let Some(left) = listener.certificate_expires_in {
            page.gauge(
                "quorate_tls_certificate_expiry_seconds",
                "Time until the first certificate in the chain of the listener expires",
                left.as_secs_f64(),
            )
            .label("listener", name);
        }
        page.gauge(
            "quorate_tls_reload_failed",
            "Whether the listener keeps its previous certificate because the changed files are not usable",
            flag(listener.problem.is_some()),
        )
        .label("listener", name);
        page.counter(
            "quorate_tls_handshakes_failed_total",
            "Connections that the listener closed because of TLS",
            listener.handshakes_failed,
        )
        .label("listener", name);
        record_traffic(page, name, &listener.traffic);
    }
    page.gauge(
        "quorate_tls_plain_text_peers",
        "Members to which the member has plain-text connections",
        float(status.plain_text_peers.len()),
    );
}

fn record_traffic(page: &mut Page, listener: &'static str, traffic: &Traffic) {
    page.gauge(
        "quorate_connections",
        "Open connections to the listener, which is client or peer",
        float(traffic.open),
    )
    .label("listener", listener);
    page.counter(
        "quorate_connections_total",
        "Connections that the listener has accepted",
        traffic.opened,
    )
    .label("listener", listener);
    page.counter(
        "quorate_received_bytes_total",
        "Bytes that the listener has received",
        traffic.received_bytes,
    )
    .label("listener", listener);
    page.counter(
        "quorate_sent_bytes_total",
        "Bytes that the listener has sent",
        traffic.sent_bytes,
    )
    .label("listener", listener);
}

fn record_audit(page: &mut Page, status: AuditStatus) {
    page.gauge(
        "quorate_audit_failing",
        "Whether the member cannot write its audit file, and rejects requests that need a record",
        flag(status.is_failing),
    );
}

fn record_requests(page: &mut Page, counts: &MethodCounts) {
    for (result, count) in &counts.results {
        page.counter(
            "quorate_requests_total",
            "Requests by protocol (grpc, http, dns, consul, eureka or xds), method such as Registry.Resolve, and result \
             (ok or a reason); a stream or a batch counts once",
            *count,
        )
        .label("protocol", counts.protocol)
        .label("method", counts.method)
        .label("result", result);
    }
}

fn record_limited(page: &mut Page, limited: &[(CallerLimit, u64)]) {
    for (limit, count) in limited {
        page.counter(
            "quorate_requests_limited_total",
            "Requests, streams and connections that were refused because their caller had reached its share of a \
             limit, such as requests, request_memory, unread_responses, watch_streams or connections",
            *count,
        )
        .label("limit", limit.name());
    }
}

fn record_guard(page: &mut Page, raised: &RaisedGuard) {
    let (kind, target) = labels(&raised.scope);
    let cause = raised.guard.cause.as_str();
    page.gauge(
        "quorate_guard_leased_instances",
        "Instances with leases in the scope of a raised guard",
        float(raised.leased),
    )
    .label("scope", kind)
    .label("target", &target)
    .label("cause", cause);
    page.gauge(
        "quorate_guard_suspect_instances",
        "Instances that responses contain as suspect because of a raised guard",
        float(raised.suspect),
    )
    .label("scope", kind)
    .label("target", &target)
    .label("cause", cause);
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

#[cfg(test)]
mod tests;
