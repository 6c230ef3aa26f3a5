//! Tests of the metrics of a member.

use quorate_model::{
    ClusterId, CounterValue, DurationCounts, Epoch, GuardCause, LogIndex, LogTime, MemberId, Revision, StateHash, Term,
};
use quorate_registry::{GuardList, ListenerSecurity, TlsMode, WithHeader};
use quorate_state::Guard;

use super::*;

#[expect(clippy::too_many_lines, reason = "a value for each field")]
fn status() -> WithHeader<NodeStatus> {
    let header = Header {
        cluster_id: ClusterId::new(0xabc),
        epoch: Epoch::ZERO,
        member_id: MemberId::try_from(2).unwrap(),
        term: Term::new(7),
        revision: Revision::new(41),
        leader: None,
        staleness: Some(Duration::from_millis(250)),
        guards_raised: 2,
        members_index: LogIndex::new(17),
    };
    let leases = LeaseStatus {
        leases: 30,
        lapsed: 4,
        armed: true,
        complete: false,
        renewals: 1_000_000,
        uncounted: Duration::from_millis(1_500),
        resets: 1,
    };
    let watches = HubStatus {
        proxies: ProxyCounts {
            streams: 9,
            rejecting: 1,
        },
        sessions: 50,
        subscriptions: 60,
        topics: 6,
        kept_changes: 700,
        kept_bytes: 80_000,
        kept_from: Revision::new(12),
        changes: 900,
        encodes: 800,
        evaluations: 850,
        wakes: 5_000,
        resets: 3,
        waiting_bytes: 0,
    };
    let value = NodeStatus {
        role: Role::Leader,
        ready: true,
        last_log: LogIndex::new(43),
        applied: LogIndex::new(42),
        state_hash: StateHash::new(0),
        services: 3,
        instances: 33,
        members: Vec::new(),
        read_only: None,
        backup_age_ms: None,
        free_disk_bytes: None,
        leases,
        watches,
        process: Some(ProcessUsage {
            pid: 4_711,
            processor_time: Duration::from_millis(12_900),
            resident_bytes: 64 << 20,
        }),
        silent_members: Vec::new(),
        security: SecurityStatus {
            access_enforced: false,
            client: ListenerSecurity {
                mode: TlsMode::Required,
                certificate_expires_in: Some(Duration::from_secs(3_600)),
                problem: Some("broken".to_owned()),
                handshakes_failed: 9,
                traffic: Traffic {
                    open: 4,
                    opened: 10,
                    received_bytes: 2_000,
                    sent_bytes: 3_000,
                },
            },
            peer: ListenerSecurity::default(),
            plain_text_peers: vec![MemberId::FIRST],
        },
        audit: Some(AuditStatus { is_failing: true }),
        problems: vec![Problem {
            kind: ProblemKind::SlowDisk,
            member: Some(MemberId::FIRST),
            message: String::new(),
            advice: String::new(),
        }],
        zones: Vec::new(),
        has_details: true,
        limited: vec![(CallerLimit::Requests, 12), (CallerLimit::Connections, 0)],
    };
    WithHeader { header, value }
}

fn guards(scopes: impl IntoIterator<Item = GuardScope>) -> GuardList {
    let guard = Guard {
        revision: Revision::new(40),
        raised_at: LogTime::from_ms(0),
        drops_at: LogTime::from_ms(600_000),
        cause: GuardCause::Share,
        counts_from: Revision::ZERO,
    };
    let raised = scopes.into_iter().map(|scope| RaisedGuard {
        scope,
        guard,
        suspect: 5,
        leased: 20,
    });
    GuardList {
        guards: raised.collect(),
        now: LogTime::from_ms(0),
    }
}

fn metrics(scopes: impl IntoIterator<Item = GuardScope>) -> MemberMetrics {
    let counts = NamespaceCounts {
        services: 3,
        instances: 33,
    };
    MemberMetrics {
        status: status(),
        expiring_tokens: vec![(TokenId::from_random(10), Duration::from_secs(3_600))],
        origins: vec![quorate_registry::OriginStatus {
            name: "east".parse().unwrap(),
            namespace: NamespaceName::default(),
            copies: 9,
            standby: 0,
            suspect: 4,
            renewed_ago: Some(Duration::from_millis(1_500)),
        }],
        keys: KeyCounts {
            keys: 21,
            locks: 2,
            bytes: 4_000,
            bytes_max: 1_048_576,
            versions: 35,
            history_bytes: 9_000,
        },
        sessions: SessionCounts { all: 7, endless: 4 },
        timeline: quorate_timeline::Stats {
            bytes: 900,
            gaps: 2,
            write_errors: 3,
            is_failing: true,
        },
        guards: guards(scopes),
        namespaces: [("default".parse().unwrap(), counts)].into(),
        consensus: Measurements {
            counters: vec![CounterValue {
                name: "quorate_leader_changes_total",
                description: "Changes of the leader",
                value: 2,
            }],
            log_queue: 6,
            proposed_bytes: 700,
            ..Measurements::default()
        },
    }
}

fn requests() -> MethodCounts {
    MethodCounts {
        protocol: "http",
        method: "Registry.Resolve",
        results: vec![("ok", 8), ("NO_LEADER", 1)],
        durations: DurationCounts {
            buckets: vec![(Duration::from_micros(250), 7)],
            count: 9,
            sum: Duration::from_millis(12),
        },
    }
}

/// The lines for the values of [`metrics`].
const LINES: &[&str] = &[
    "quorate_problems{kind=\"commit-stalled\",member_id=\"\"} 0",
    "quorate_problems{kind=\"no-leader\",member_id=\"\"} 0",
    "quorate_problems{kind=\"no-quorum\",member_id=\"\"} 0",
    "quorate_problems{kind=\"slow-disk\",member_id=\"1\"} 1",
    "quorate_term 7",
    "quorate_revision 41",
    "quorate_staleness_seconds 0.25",
    "quorate_guards_raised 2",
    "quorate_leader 1",
    "quorate_ready 1",
    "quorate_read_only 0",
    "quorate_log_last_index 43",
    "quorate_log_applied_index 42",
    "quorate_members 0",
    "quorate_services 3",
    "quorate_instances 33",
    "process_cpu_seconds_total 12",
    "process_resident_memory_bytes 67108864",
    "quorate_leases 30",
    "quorate_leases_lapsed 4",
    "quorate_lessor_armed 1",
    "quorate_lessor_complete 0",
    "quorate_lease_uncounted_seconds 1.5",
    "quorate_watch_sessions 50",
    "quorate_watch_subscriptions 60",
    "quorate_watch_topics 6",
    "quorate_watch_kept_changes 700",
    "quorate_watch_kept_bytes 80000",
    "quorate_watch_waiting_bytes 0",
    "quorate_tls_certificate_expiry_seconds{listener=\"client\"} 3600",
    "quorate_tls_reload_failed{listener=\"client\"} 1",
    "quorate_tls_reload_failed{listener=\"peer\"} 0",
    "quorate_tls_handshakes_failed_total{listener=\"client\"} 9",
    "quorate_tls_handshakes_failed_total{listener=\"peer\"} 0",
    "quorate_tls_plain_text_peers 1",
    "quorate_connections{listener=\"client\"} 4",
    "quorate_connections{listener=\"peer\"} 0",
    "quorate_connections_total{listener=\"client\"} 10",
    "quorate_connections_total{listener=\"peer\"} 0",
    "quorate_received_bytes_total{listener=\"client\"} 2000",
    "quorate_received_bytes_total{listener=\"peer\"} 0",
    "quorate_sent_bytes_total{listener=\"client\"} 3000",
    "quorate_sent_bytes_total{listener=\"peer\"} 0",
    "quorate_leader_changes_total 2",
    "quorate_log_queue_entries 6",
    "quorate_proposed_bytes 700",
    "quorate_timeline_bytes 900",
    "quorate_timeline_gaps 2",
    "quorate_timeline_failing 1",
    "quorate_timeline_write_errors_total 3",
    "quorate_mirror_copies{origin=\"east\",namespace=\"default\"} 9",
    "quorate_mirror_suspect_copies{origin=\"east\",namespace=\"default\"} 4",
    "quorate_mirror_renewal_age_seconds{origin=\"east\",namespace=\"default\"} 1.5",
    "quorate_namespace_services{namespace=\"default\"} 3",
    "quorate_namespace_instances{namespace=\"default\"} 33",
    "quorate_requests_total{protocol=\"http\",method=\"Registry.Resolve\",result=\"ok\"} 8",
    "quorate_requests_total{protocol=\"http\",method=\"Registry.Resolve\",result=\"NO_LEADER\"} 1",
    "quorate_audit_failing 1",
    "quorate_token_expiry_seconds{token_id=\"00000000000a\"} 3600",
    "quorate_requests_limited_total{limit=\"requests\"} 12",
    "quorate_requests_limited_total{limit=\"connections\"} 0",
    "quorate_guard_leased_instances{scope=\"zone\",target=\"eu-1\",cause=\"share\"} 20",
    "quorate_guard_suspect_instances{scope=\"zone\",target=\"eu-1\",cause=\"share\"} 5",
    "quorate_guard_leased_instances{scope=\"cluster\",target=\"\",cause=\"share\"} 20",
    "quorate_guard_suspect_instances{scope=\"cluster\",target=\"\",cause=\"share\"} 5",
    "quorate_keys 21",
    "quorate_locks 2",
    "quorate_consul_sessions 7",
    "quorate_consul_sessions_endless 4",
    "quorate_key_bytes 4000",
    "quorate_key_bytes_limit 1048576",
    "quorate_key_versions 35",
    "quorate_key_history_bytes 9000",
    "quorate_xds_streams 9",
    "quorate_xds_streams_rejecting 1",
];

#[test]
fn each_metric_has_its_line() {
    let zone = GuardScope::Zone("eu-1".parse().unwrap());
    let text = member_page(&metrics([zone, GuardScope::Cluster]), &[requests()], &BTreeMap::new()).render();
    let version = env!("CARGO_PKG_VERSION");
    let info = format!(
        "quorate_info{{cluster_id=\"00000000000000000000000000000abc\",member_id=\"2\",version=\"{version}\"}} 1"
    );
    let expected = [&[info.as_str()], LINES].concat();
    let lines: Vec<&str> = text.lines().collect();
    let missing: Vec<_> = expected.iter().filter(|line| !lines.contains(line)).collect();
    assert!(missing.is_empty(), "{missing:?} of {text}");
    let values = lines.iter().filter(|line| !line.is_empty() && !line.starts_with('#'));
    assert_eq!(values.count(), expected.len(), "{text}");
}

#[test]
fn unknown_values_have_no_metric() {
    let mut metrics = metrics([]);
    metrics.status.header.staleness = None;
    metrics.status.value.audit = None;
    let text = member_page(&metrics, &[], &BTreeMap::new()).render();
    assert!(
        ["staleness", "disk_free", "quorate_guard_", "audit"]
            .iter()
            .all(|name| !text.contains(name)),
        "{text}"
    );
}

#[test]
fn number_of_guard_metrics_is_limited() {
    let services = (0..GUARDS_MAX + 5).map(|number| GuardScope::Namespace(format!("n{number}").parse().unwrap()));
    let text = member_page(&metrics(services), &[], &BTreeMap::new()).render();
    let named = text
        .lines()
        .filter(|line| line.starts_with("quorate_guard_suspect_instances{"));
    assert_eq!(named.count(), GUARDS_MAX);
}

#[test]
fn histograms_have_a_line_for_each_bound_and_for_their_totals() {
    let mut page = Page::default();
    record_durations(&mut page, &Measurements::default(), &[requests()]);
    let text = page.render();
    let labels = "protocol=\"http\",method=\"Registry.Resolve\"";
    for line in [
        "# TYPE quorate_request_duration_seconds histogram".to_owned(),
        format!("quorate_request_duration_seconds_bucket{{{labels},le=\"0.00025\"}} 7"),
        format!("quorate_request_duration_seconds_bucket{{{labels},le=\"+Inf\"}} 9"),
        format!("quorate_request_duration_seconds_sum{{{labels}}} 0.012"),
        format!("quorate_request_duration_seconds_count{{{labels}}} 9"),
        "quorate_log_sync_seconds_bucket{le=\"+Inf\"} 0".to_owned(),
        "quorate_commit_seconds_count 0".to_owned(),
    ] {
        assert!(text.lines().any(|found| found == line), "{line} is missing in {text}");
    }
}

#[test]
fn zone_with_an_unknown_survival_has_no_series() {
    let mut metrics = metrics([]);
    let zones = [("a", Some(false)), ("b", None)].map(|(zone, survives)| ZoneSurvival {
        zone: zone.parse().unwrap(),
        voters: 1,
        survives,
    });
    metrics.status.value.zones = zones.into();
    let text = member_page(&metrics, &[], &BTreeMap::new()).render();
    let series: Vec<&str> = text.lines().filter(|line| line.contains("lost_zone")).collect();
    assert_eq!(series, [r#"quorate_survives_zone_loss{lost_zone="a"} 0"#]);
}
