//! Golden files of the output: scripts depend on it. Write them with `QUORATE_WRITE_GOLDEN=1`, and review the
//! difference.

use std::{env, fs, path::Path, time::Duration};

use quorate_client::{
    ClusterResponse, Deregistered, GuardState, Header, InstanceLoad, InstanceUpdated, Instances, Laggard,
    LaggingSession, Leader, LeaseStatus, ListenerSecurity, Member, Picked, ProcessStatus, Propagation, RegisterChange,
    Registered, ResetReason, Role, SecurityStatus, ServiceSummary, SilentMember, Status, TargetRole, TlsMode, Verdict,
    WatchChange, WatchEvent,
};
use quorate_model::{
    Availability, Check, CheckOutput, CheckState, ClusterId, Endpoints, Epoch, Generation, GrpcProbe, GuardCause,
    GuardScope, Health, Holder, HttpProbe, HttpProbeParts, Incarnation, Instance, InstanceKey, InstanceParts,
    InstanceSpec, LeaseId, Liveness, Load, Locality, LogIndex, MemberId, Metadata, Probe, ProbeHeaders,
    ResolvedInstance, Revision, ServiceKey, SpecParts, StateHash, Tags, Term, Tls, Weight,
};

use super::{
    verdict::{Diagnosis, ProblemView},
    *,
};

/// The terminal width that brief tables should fit.
const TERMINAL_WIDTH: usize = 80;

/// Compares the JSON and the text of a result with their golden files. `COMMAND-wide.txt` exists if `-o wide` differs.
pub(super) fn check(command: &str, view: &impl View) {
    let (brief, wide) = (view.text(Detail::Brief), view.text(Detail::Wide));
    check_file(&format!("{command}.json"), &json(view));
    check_file(&format!("{command}.txt"), &brief);
    if wide != brief {
        check_file(&format!("{command}-wide.txt"), &wide);
    }
}

/// Checks that the brief text fits a terminal. Use ids and addresses of common length.
#[track_caller]
pub(super) fn check_width(view: &impl View) {
    let text = view.text(Detail::Brief);
    let too_long = text.lines().find(|line| line.chars().count() > TERMINAL_WIDTH);
    assert_eq!(too_long, None, "longer than {TERMINAL_WIDTH} characters:\n{text}");
}

fn check_file(name: &str, printed: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(name);
    let printed = format!("{printed}\n");
    if env::var_os("QUORATE_WRITE_GOLDEN").is_some() {
        fs::write(&path, &printed).unwrap();
    }
    let golden = fs::read_to_string(&path).unwrap_or_default();
    assert_eq!(printed, golden, "{name} differs: scripts may depend on the output");
}

fn header() -> Header {
    Header {
        cluster_id: ClusterId::new(0x1234),
        epoch: Epoch::new(1),
        member_id: MemberId::try_from(2).unwrap(),
        term: Term::new(3),
        revision: Revision::new(42),
        leader: Some(Leader {
            id: MemberId::FIRST,
            address: Some("127.0.0.1:7301".parse().unwrap()),
        }),
        staleness_ms: Some(0),
        guards_raised: 0,
        members_index: LogIndex::new(17),
    }
}

/// A header without a leader and without a staleness.
fn bare_header() -> Header {
    Header {
        leader: None,
        staleness_ms: None,
        guards_raised: 2,
        ..header()
    }
}

pub(super) fn response<T>(value: T) -> ClusterResponse<T> {
    ClusterResponse {
        header: header(),
        value,
    }
}

fn endpoints(list: &[(&str, u16, Option<&str>)]) -> Endpoints {
    let endpoint = |(address, port, protocol): &(&str, u16, Option<&str>)| quorate_model::Endpoint {
        address: address.parse().unwrap(),
        port: (*port).try_into().unwrap(),
        protocol: protocol.map(|protocol| protocol.parse().unwrap()),
    };
    list.iter().map(endpoint).collect::<Vec<_>>().try_into().unwrap()
}

fn instance(id: &str, availability: Availability, parts: SpecParts) -> ResolvedInstance {
    ResolvedInstance::without_overrides(Instance::new(InstanceParts {
        key: InstanceKey {
            namespace: "default".parse().unwrap(),
            service: "payments".parse().unwrap(),
            id: id.parse().unwrap(),
        },
        spec: InstanceSpec::new(parts).unwrap(),
        availability,
        create_revision: Revision::new(40),
        modify_revision: Revision::new(42),
        generation: Generation::new(41),
        registered_at_ms: 1_760_000_000_000,
        lease: (availability == Availability::Draining).then(|| LeaseId::new(39)),
        lapse: None,
        drains_until: None,
        checks: Box::default(),
    }))
}

/// An instance with a check of each kind. All but the last one have a result.
fn checked() -> ResolvedInstance {
    let tls = Tls {
        server_name: Some("shop.example".parse().unwrap()),
        ..Tls::default()
    };
    let http = HttpProbeParts {
        headers: ProbeHeaders::try_from(vec![("Host".parse().unwrap(), "shop.example".parse().unwrap())]).unwrap(),
        tls: Some(tls),
        ..HttpProbeParts::default()
    };
    let grpc = GrpcProbe {
        service: Some("shop.Cart".parse().unwrap()),
        tls: None,
    };
    let probes = [
        ("web", Probe::Http(Box::new(HttpProbe::new(http).unwrap()))),
        ("port", Probe::Tcp),
        ("cart", Probe::Grpc(grpc)),
        ("own", Probe::Reported),
    ];
    let checks = probes.map(|(name, probe)| Check::new(name.parse().unwrap(), probe));
    let parts = SpecParts {
        checks: checks.to_vec().try_into().unwrap(),
        ..SpecParts::new(endpoints(&[("10.0.0.1", 8080, None)]))
    };
    let results = [
        (Health::Passing, "HTTP 200"),
        (Health::Critical, "no answer within 2000 ms"),
        (Health::Warning, "slow"),
        (Health::Unknown, ""),
    ];
    let states = results.map(|(health, output)| CheckState {
        health,
        output: CheckOutput::from_lossy(output),
        ..CheckState::unknown()
    });
    let mut resolved = instance("c", Availability::Enabled, parts);
    let mut parts = Instance::clone(&resolved.instance).into_parts();
    parts.checks = states.into();
    resolved.instance = Instance::new(parts).into();
    resolved
}

/// A propagation result with one member and two sessions that lag behind, out of `laggard_count`.
pub(super) fn propagation(laggard_count: u32) -> Propagation {
    let lagging = |client: Option<&str>, connected| LaggingSession {
        client: client.map(|client| client.parse().unwrap()),
        session: client.map(|_| 9.try_into().unwrap()),
        address: "10.0.0.7:4711".to_owned(),
        acknowledged: Revision::new(41),
        connected,
    };
    let laggard = |session, problem: &str| Laggard {
        member: MemberId::FIRST,
        session,
        problem: problem.to_owned(),
    };
    let silent = laggard(None, "it cannot be asked: it has not answered in time");
    let slow = laggard(
        Some(lagging(Some("shop-7"), true)),
        "it has not acknowledged revision 42",
    );
    let broken = laggard(Some(lagging(None, false)), "its stream broke");
    Propagation {
        skipped: Vec::new(),
        laggards: [silent, slow, broken]
            .into_iter()
            .take(laggard_count as usize)
            .collect(),
        laggard_count,
        acknowledged_count: 1,
    }
}

/// A guard of each kind of scope.
pub(super) fn guards() -> Vec<GuardState> {
    let scopes = [
        GuardScope::Service(ServiceKey {
            namespace: "default".parse().unwrap(),
            service: "payments".parse().unwrap(),
        }),
        GuardScope::Zone("eu-1".parse().unwrap()),
        GuardScope::Namespace("default".parse().unwrap()),
        GuardScope::Cluster,
    ];
    let causes = GuardCause::ALL.into_iter().cycle();
    let guard = |(scope, cause)| GuardState {
        scope,
        revision: Revision::new(41),
        cause,
        suspect: 3,
        leased: 10,
        remaining: Duration::from_secs(599),
    };
    scopes.into_iter().zip(causes).map(guard).collect()
}

/// One instance with all fields, and one with the required fields only.
fn instances() -> Vec<ResolvedInstance> {
    let full = SpecParts {
        version: Some("1.2.3".parse().unwrap()),
        weight: Weight::new(10),
        locality: Locality {
            region: Some("eu".parse().unwrap()),
            zone: Some("eu-1".parse().unwrap()),
        },
        metadata: Metadata::parse([("team", "blue"), ("note", "two\nlines")]).unwrap(),
        tags: Tags::parse(["canary", "blue"]).unwrap(),
        holder: Holder {
            owner: Some("pod-7".parse().unwrap()),
            incarnation: Some(Incarnation::try_from(9).unwrap()),
        },
        ..SpecParts::new(endpoints(&[
            ("10.0.0.1", 8080, Some("grpc")),
            ("2001:db8::1", 80, None),
        ]))
    };
    let bare = SpecParts::new(endpoints(&[("host.example", 443, None)]));
    vec![
        instance("a", Availability::Enabled, full),
        draining(instance("b", Availability::Draining, bare)),
    ]
}

/// Adds a remaining drain time and a load to an instance, and marks it as suspect.
fn draining(mut resolved: ResolvedInstance) -> ResolvedInstance {
    resolved.standing.drain_remaining_ms = Some(29_000);
    resolved.standing.liveness = Liveness::Suspect;
    resolved.standing.load = Some(12.try_into().unwrap());
    resolved
}

#[test]
fn register_prints_generation_and_change() {
    let registered = |lease| Registered {
        generation: Generation::new(42),
        change: RegisterChange::Created,
        lease,
    };
    check("register", &RegisteredView::from(&response(registered(None))));
    let leased = registered(Some(LeaseId::new(42)));
    check("register-ttl", &RegisteredView::from(&response(leased)));
}

#[test]
fn deregister_prints_whether_it_existed() {
    let deregistered = |propagation| Deregistered {
        existed: true,
        propagation,
    };
    check("deregister", &DeregisteredView::from(&response(deregistered(None))));
    let propagated = Propagation {
        acknowledged_count: 3,
        ..Propagation::default()
    };
    check(
        "deregister-wait",
        &DeregisteredView::from(&response(deregistered(Some(propagated)))),
    );
}

#[test]
fn drain_enable_and_disable_print_whether_anything_changed() {
    let changed = |propagation| InstanceUpdated {
        generation: Generation::new(41),
        changed: true,
        propagation,
    };
    check("availability", &AvailabilityView::from(&response(changed(None))));
    let lagging = changed(Some(propagation(10_003)));
    check("availability-wait", &AvailabilityView::from(&response(lagging)));
}

#[test]
fn resolve_prints_instances_and_guards() {
    let resolved = Instances {
        service_known: true,
        instances: instances(),
        guards: guards()[..1].to_vec(),
    };
    check("resolve", &InstancesView::from(&response(resolved)));
}

#[test]
fn pick_prints_the_selected_instance_and_its_overrides() {
    let mut resolved = instances().swap_remove(0);
    resolved.standing = resolved.standing.with_weight(Weight::new(7));
    let picked = Picked {
        service_known: true,
        instance: Some(resolved),
    };
    check("pick", &PickView::from(&response(picked)));
}

#[test]
fn pick_without_a_match_prints_an_empty_table() {
    let none = Picked {
        service_known: true,
        instance: None,
    };
    check("pick-none", &PickView::from(&response(none)));
}

#[test]
fn resolve_prints_an_empty_table_for_an_unknown_service() {
    let nothing = Instances {
        service_known: false,
        instances: Vec::new(),
        guards: Vec::new(),
    };
    let unknown = ClusterResponse {
        header: bare_header(),
        value: nothing,
    };
    check("resolve-unknown", &InstancesView::from(&unknown));
}

#[test]
fn instances_prints_checks_with_their_results() {
    let resolved = Instances {
        service_known: true,
        instances: vec![checked()],
        guards: Vec::new(),
    };
    check("instances-checked", &InstancesView::from(&response(resolved)));
}

#[test]
fn services_prints_the_number_of_instances() {
    let service = |name: &str, instances, available| ServiceSummary {
        name: name.parse().unwrap(),
        instances,
        available,
    };
    let services = vec![service("ledger", 1, 0), service("payments", 3, 2)];
    check("services", &ServicesView::from(&response(services)));
}

/// Instances with the ids, addresses and zones of a Kubernetes cluster in a cloud.
fn pods() -> Vec<ResolvedInstance> {
    let parts = SpecParts {
        version: Some("1.12.3".parse().unwrap()),
        locality: Locality {
            region: Some("eu-west-1".parse().unwrap()),
            zone: Some("eu-west-1a".parse().unwrap()),
        },
        tags: Tags::parse(["canary"]).unwrap(),
        ..SpecParts::new(endpoints(&[("10.244.112.107", 8080, Some("grpc"))]))
    };
    let pod = |availability| instance("payments-7d9f8b6c5-x2k4q", availability, parts.clone());
    vec![pod(Availability::Enabled), pod(Availability::Disabled)]
}

#[test]
fn tables_of_instances_and_services_fit_a_terminal() {
    let pods = Instances {
        service_known: true,
        instances: pods(),
        guards: guards()[..1].to_vec(),
    };
    let view = InstancesView::from(&response(pods));
    check_width(&view);
    let text = view.text(Detail::Brief);
    assert!(
        text.contains("payments-7d9f8b6c5-x2k4q  10.244.112.107:8080  "),
        "{text}"
    );
    let services = vec![ServiceSummary {
        name: "payments-authorization-service".parse().unwrap(),
        instances: 10_000,
        available: 10_000,
    }];
    check_width(&ServicesView::from(&response(services)));
}

fn silent(id: u64, seconds: u64) -> SilentMember {
    SilentMember {
        id: id.try_into().unwrap(),
        silent_for: Duration::from_secs(seconds),
    }
}

fn security() -> SecurityStatus {
    SecurityStatus {
        access_enforced: true,
        client: ListenerSecurity {
            mode: TlsMode::Required,
            certificate_expires: Some(Duration::from_hours(42 * 24)),
            problem: Some("the new key does not match".to_owned()),
        },
        peer: ListenerSecurity {
            mode: TlsMode::Optional,
            certificate_expires: Some(Duration::from_hours(365 * 24)),
            problem: None,
        },
        plain_text_peers: vec![3.try_into().unwrap()],
    }
}

fn member(id: u64, voter: bool, matched: Option<u64>) -> Member {
    Member {
        id: id.try_into().unwrap(),
        peer_address: format!("127.0.0.1:740{id}").parse().unwrap(),
        client_address: format!("127.0.0.1:730{id}").parse().unwrap(),
        voter,
        matched_index: matched.map(LogIndex::new),
        last_heard_ms: matched.filter(|_| id != 2).map(|_| 12),
        calling: if id == 3 {
            TargetRole::Learner
        } else {
            TargetRole::Voter
        },
    }
}

fn follower_status() -> ClusterResponse<Status> {
    let status = Status {
        version: "0.1.0".to_owned(),
        role: Role::Follower,
        ready: true,
        last_log_index: LogIndex::new(43),
        applied_index: LogIndex::new(42),
        state_hash: StateHash::new(0xabcd),
        services: 1,
        instances: 2,
        members: vec![member(1, true, Some(43)), member(2, true, None), member(3, false, None)],
        read_only: Some("on member 2, there is too little".to_owned()),
        free_disk_bytes: Some(5 << 30),
        leases: LeaseStatus {
            leases: 3,
            lapsed: 1,
            armed: false,
            complete: true,
            renewals: 1_000,
            uncounted: Duration::from_millis(1_500),
            resets: 0,
        },
        process: Some(ProcessStatus {
            pid: 4_711,
            processor_time: Duration::from_millis(12_900),
            resident_bytes: 64 << 20,
        }),
        silent_members: Vec::new(),
        security: Some(security()),
        names: quorate_model::MemberNames::default(),
        details: std::collections::BTreeMap::new(),
        has_details: true,
        verdict: Verdict::Unknown,
        problems: Vec::new(),
        zones: Vec::new(),
        backup_age: None,
    };
    response(status)
}

/// The status of three members, of which the first leads. Each has a verdict, and problems as kind and member.
fn status_of(reports: &[(Verdict, &[(&str, u64)])]) -> StatusView {
    let mut all = MemberStatuses::default();
    for (id, &(verdict, problems)) in (1..).zip(reports) {
        let mut response = follower_status();
        response.header.member_id = MemberId::try_from(id).unwrap();
        response.value.role = if id == 1 { Role::Leader } else { Role::Follower };
        response.value.members[2].voter = true;
        let problems = problems.iter().map(|&(kind, member_id)| ProblemView {
            kind: kind.to_owned(),
            member_id,
            message: format!("member {member_id} has a fault that member {id} reports"),
            advice: "repair it".to_owned(),
        });
        let problems = problems.collect();
        all.diagnoses
            .insert(response.header.member_id, Diagnosis { verdict, problems });
        all.responses.push(response);
    }
    StatusView::new(&all.responses[0], true, &all)
}

#[test]
fn status_prefers_the_majority_to_an_isolated_leader_and_adds_local_problems() {
    let view = status_of(&[
        (
            Verdict::Unavailable,
            &[("no-quorum", 0), ("commit-stalled", 1), ("member-down", 2)],
        ),
        (
            Verdict::Degraded,
            &[("member-down", 1), ("slow-disk", 2), ("audit-failing", 2)],
        ),
        (Verdict::Degraded, &[("member-down", 1), ("slow-disk", 2)]),
    ]);
    check("status-isolated", &view);
    check_width(&view);
}

#[test]
fn status_is_healthy_only_if_every_member_says_so() {
    let healthy = (Verdict::Healthy, &[][..]);
    let unknown = (Verdict::Unknown, &[][..]);
    let stalled = (Verdict::Unavailable, &[("commit-stalled", 1)][..]);
    let isolated = (Verdict::Unavailable, &[("no-quorum", 0)][..]);
    for (reports, start) in [
        (&[healthy; 3][..], "healthy: 3 voters, survives 1 failure"),
        (&[healthy; 2], "unknown: member 3 has not sent"),
        (&[healthy, unknown, healthy], "unknown: member 2 reports no known"),
        (&[isolated, unknown, unknown], "unknown: member 1 reports a problem"),
        (&[stalled, healthy, healthy], "unavailable: "),
        (&[isolated], "unavailable: "),
    ] {
        let text = status_of(reports).text(Detail::Brief);
        assert!(text.starts_with(start), "{start}\n{text}");
    }
}

#[test]
fn status_without_verdicts_prints_the_cluster_and_one_member() {
    let first = follower_status();
    let mut leader = first.clone();
    (leader.header.member_id, leader.header.revision) = (MemberId::FIRST, Revision::new(43));
    leader.value.role = Role::Leader;
    leader.value.silent_members = vec![silent(3, 12)];
    let all = |responses: Vec<ClusterResponse<Status>>| {
        let refused = NoStatus {
            summary: "no response",
            problem: "connection refused".to_owned(),
        };
        let errors = [1, 3].map(|id| (member(id, true, None).client_address, refused.clone()));
        let ids = responses.iter().map(|response| response.header.member_id);
        MemberStatuses {
            diagnoses: ids.map(|id| (id, Diagnosis::default())).collect(),
            responses,
            errors: errors.into(),
        }
    };
    let both = all(vec![first.clone(), leader]);
    let view = StatusView::new(&first, true, &both);
    check("status", &view);
    check_width(&view);
    check("status-no-details", &StatusView::new(&first, false, &both));

    // The other voter does not respond.
    let mut without_quorum = first;
    without_quorum.value.role = Role::Candidate;
    without_quorum.value.ready = false;
    without_quorum.value.security = None;
    without_quorum.value.silent_members = vec![silent(1, 12), silent(3, 14)];
    let view = StatusView::new(&without_quorum, true, &all(vec![without_quorum.clone()]));
    check("status-no-quorum", &view);
    check_width(&view);
}

#[test]
fn watch_prints_one_line_per_event() {
    let (epoch, revision) = (Epoch::new(1), Revision::new(42));
    let reset = WatchEvent::Reset {
        reason: ResetReason::New,
        epoch,
        revision,
        instances: instances(),
    };
    let removed = instances().swap_remove(1).key().clone();
    let guard = guards().swap_remove(0);
    let batch = WatchEvent::Batch {
        epoch,
        revision: Revision::new(43),
        changes: vec![
            WatchChange::Put(instances().swap_remove(0)),
            WatchChange::Deleted(removed),
            WatchChange::GuardRaised(guard.clone()),
            WatchChange::GuardDropped(guard.scope),
        ],
    };
    let progress = |staleness| WatchEvent::Progress {
        epoch,
        revision: Revision::new(44),
        staleness,
    };
    let loads = [Some(Load::try_from(50).unwrap()), None].into_iter().zip(instances());
    let loads = WatchEvent::Loads(
        loads
            .map(|(load, instance)| InstanceLoad {
                key: instance.key().clone(),
                load,
            })
            .collect(),
    );
    let events = [
        reset,
        batch,
        progress(Some(Duration::from_millis(4))),
        progress(None),
        loads,
    ];
    let views: Vec<WatchView> = events
        .iter()
        .map(|event| WatchView::from_event(event).unwrap())
        .collect();
    let lines: Vec<String> = views.iter().map(json_line).collect();
    assert!(lines.iter().all(|line| !line.contains('\n')));
    check_file("watch.json", &lines.join("\n"));
    let lines: Vec<String> = views.iter().map(|view| view.text(Detail::Brief)).collect();
    check_file("watch.txt", &lines.join("\n"));
}

#[test]
fn write_reports_a_closed_pipe() {
    struct Failing(io::ErrorKind);
    impl Write for Failing {
        fn write(&mut self, _bytes: &[u8]) -> io::Result<usize> {
            Err(self.0.into())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    assert!(write_unless_closed(&mut Vec::new(), b"x").unwrap());
    assert!(!write_unless_closed(&mut Failing(io::ErrorKind::BrokenPipe), b"x").unwrap());
    assert!(write_unless_closed(&mut Failing(io::ErrorKind::StorageFull), b"x").is_err());
}
