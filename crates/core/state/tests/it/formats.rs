//! Golden files: data on disk and messages of earlier versions stay readable.
//!
//! If one of these tests fails, the format has changed. Do not update the golden file. Add a new schema instead.

mod consul;
mod keys;
mod outcomes;
mod released;

use std::fmt::Write as _;

use quorate_model::{
    Availability, Check, CheckOutput, Checks, Epoch, FeatureLevel, Generation, GrpcProbe, GuardScope, GuardShare,
    HttpMethod, HttpProbe, HttpProbeParts, InstancePatch, LeaseId, LeaseTtl, Lifetime, Locality, LogIndex, MemberId,
    Metadata, Pace, PaceParts, Patch, Probe, RemoveAfter, Revision, Sequence, ServiceSettings, SettingsPatch,
    SpecParts, StatusRange, Tags, Term, Tls, Token, Vantage, Verdict, Weight, old_rules,
};
use quorate_state::{
    Authorization, CheckReport, Command, Effect, Limit, Mutation, MutationOutcome, Outcome, RegistrationChange,
    Rejection, Sender,
    snapshot::{Decoder, Encoder, LastLog, RaftMeta},
};

use self::outcomes::outcomes;
use crate::samples::{
    CLUSTER, LEADERSHIP, Node, allocate, batch, bearer, bootstrap, claim, clear_override, create_token, delete_role,
    deregister, disable_target, drain, drop_guard, grant, grant_with_remove_after, lapse, minimum_patch,
    namespace_scope, parts, raise_guard, register, register_with_lease, register_with_lifetime, register_with_ttl,
    revive, revoke, revoke_token, role_name, set_availability, set_enforcement, set_override, set_role, set_settings,
    spec, spec_of, take_over, token, ttl, update, web_scope, weight_target, zone_out_target, zone_scope,
};

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        write!(text, "{byte:02x}").expect("a string takes all");
        text
    })
}

/// Parts of an instance with all optional fields.
fn full() -> SpecParts {
    let mut endpoints: Vec<_> = ["10.0.0.1", "2001:db8::1", "web.example"]
        .map(|address| {
            let mut endpoint = parts(443).endpoints.as_slice()[0].clone();
            endpoint.address = address.parse().expect("valid");
            endpoint
        })
        .into();
    endpoints[1].protocol = Some("grpc".parse().expect("valid"));
    SpecParts {
        endpoints: endpoints.try_into().expect("three"),
        version: Some("1.2.3".parse().expect("valid")),
        weight: Weight::new(7),
        locality: Locality {
            region: Some("eu".parse().expect("valid")),
            zone: Some("eu-1".parse().expect("valid")),
        },
        metadata: Metadata::parse([("a", "1"), ("b", "")]).expect("valid"),
        tags: Tags::parse(["t", "u"]).expect("valid"),
        holder: spec_of(1, "pod", 9).holder().clone(),
        checks: Checks::default(),
    }
}

fn commands() -> Vec<Command> {
    let parts = full();
    let patch = InstancePatch {
        endpoints: Some(parts.endpoints.clone()),
        version: Patch::Set("2".parse().expect("valid")),
        weight: Some(parts.weight),
        locality: Some(parts.locality.clone()),
        metadata: Some(parts.metadata.clone()),
        tags: Some(parts.tags.clone()),
    };
    let clear = InstancePatch {
        version: Patch::Clear,
        ..InstancePatch::default()
    };
    vec![
        bootstrap(),
        allocate(0xFF),
        register("a", spec_of(80, "", 0)),
        take_over("a", spec(parts)),
        update("a", None, InstancePatch::default()),
        update("a", Some(5), patch),
        update("a", Some(300), clear),
        deregister("a", None),
        deregister("a", Some(u64::MAX)),
        set_availability("a", Availability::Enabled, None),
        set_availability("a", Availability::Draining, Some(5)),
        set_availability("a", Availability::Disabled, Some(5)),
    ]
    .into_iter()
    .chain(later_commands())
    .chain(commands_of_liveness())
    .chain(commands_of_checks())
    .chain(commands_of_feature_levels())
    .chain(commands_of_access())
    .chain(keys::commands())
    .chain(consul::commands())
    .chain(crate::governance::commands())
    .chain([crate::samples::grant_unguarded("pod")])
    .chain(crate::copies::commands())
    .collect()
}

/// Commands that were added with feature level 2.
fn commands_of_access() -> Vec<Command> {
    vec![
        Command::RaiseFeatureLevel {
            by: LEADERSHIP,
            level: old_rules::ACCESS,
        },
        set_enforcement(true),
        set_enforcement(false),
        set_role("none", &[]),
        // Sorted by action and pattern, and not by text.
        set_role("all", &ALL_RULES),
        delete_role("all"),
        create_token(0, &["admin"], 0),
        Command::CreateToken { token: full_token() },
        revoke_token(0xFFFF_FFFF_FFFF),
    ]
}

/// Rules with all actions and kinds of patterns.
const ALL_RULES: [&str; 9] = [
    "access-manage",
    "cluster-manage",
    "cluster-read",
    "operate shop/payments",
    "register shop/pay*",
    "read */*",
    "read shop/a",
    "read shop/a*",
    "read team-*/*",
];

/// A token with all optional fields.
fn full_token() -> Token {
    let mut token = token(300, &["all", "none"], u64::MAX);
    token.description = "für CI".parse().expect("valid");
    token
}

/// Commands that were added with feature level 1.
fn commands_of_feature_levels() -> Vec<Command> {
    let level = FeatureLevel::new(1);
    vec![
        Command::Bootstrap {
            cluster_id: CLUSTER,
            epoch: Epoch::new(1),
            level,
            enforces_access: false,
        },
        Command::RaiseFeatureLevel { by: LEADERSHIP, level },
        deregister("10.0.0.1:8080", None),
    ]
}

/// Checks of each kind with all optional fields.
fn full_checks() -> Vec<Check> {
    let tls = |name: &str| Tls {
        skip_verify: true,
        server_name: Some(name.parse().expect("valid")),
        ca_pem: Some("-----BEGIN".parse().expect("valid")),
    };
    let headers = [("x-b", "1"), ("x-a", "")].map(|(name, value)| {
        let name = name.parse().expect("valid");
        (name, value.parse().expect("valid"))
    });
    let http = HttpProbe::new(HttpProbeParts {
        path: "/health?deep".parse().expect("valid"),
        method: HttpMethod::Get,
        headers: headers.to_vec().try_into().expect("valid"),
        status: StatusRange::new(200, 404).expect("valid"),
        body_contains: Some("ok".parse().expect("valid")),
        tls: Some(tls("web.example")),
    });
    let head = HttpProbe::new(HttpProbeParts {
        method: HttpMethod::Head,
        ..HttpProbeParts::default()
    });
    let grpc = |service: Option<&str>, tls| {
        let service = service.map(|service| service.parse().expect("valid"));
        Probe::Grpc(GrpcProbe { service, tls })
    };
    let pace = Pace::new(PaceParts {
        interval_ms: 3_600_000,
        timeout_ms: 300,
        rise: 10,
        fall: 9,
    });
    let probes = [
        Probe::Http(Box::new(http.expect("valid"))),
        Probe::Http(Box::new(head.expect("valid"))),
        Probe::Tcp,
        grpc(Some("web.Web"), Some(tls("10.0.0.1"))),
        grpc(None, None),
        Probe::Reported,
    ];
    let checks = (0_u32..).zip(probes).map(|(number, probe)| Check {
        endpoint: (number % 3).try_into().expect("valid"),
        pace: pace.clone().expect("valid"),
        vantage: Vantage::new(7, Some(5)).expect("valid"),
        ..Check::new(format!("c{number}").try_into().expect("valid"), probe)
    });
    checks.collect()
}

fn checked(checks: Vec<Check>) -> SpecParts {
    SpecParts {
        checks: checks.try_into().expect("few"),
        ..full()
    }
}

fn report(check: &str, verdict: Verdict) -> CheckReport {
    CheckReport {
        key: crate::samples::key("a"),
        generation: Generation::new(300),
        check: check.parse().expect("valid"),
        verdict,
        output: CheckOutput::from_lossy("HTTP 503"),
    }
}

/// Commands that were added with checks.
fn commands_of_checks() -> Vec<Command> {
    let report_check = |verdict, generation: Option<u64>| {
        Command::Mutate(Mutation::ReportCheck {
            key: crate::samples::key("a"),
            generation: generation.map(Generation::new),
            check: "c5".parse().expect("valid"),
            verdict,
            output: CheckOutput::from_lossy("told"),
        })
    };
    let members = |ids: &[u64]| Command::SetProbers {
        members: ids.iter().map(|id| MemberId::try_from(*id).expect("not 0")).collect(),
    };
    let registered = || register("a", spec(checked(full_checks())));
    let registered_with = |lifetime| {
        let plain = Check::new("t".parse().expect("valid"), Probe::Tcp);
        register_with_lifetime("a", spec(checked(vec![plain])), lifetime)
    };
    vec![
        registered(),
        registered_with(Lifetime::Ttl(ttl(2_000))),
        registered_with(Lifetime::Lease(LeaseId::new(300))),
        report_check(Verdict::Warning, None),
        batch(
            Some((300, 5)),
            vec![registered(), report_check(Verdict::Critical, Some(300))],
        ),
        members(&[]),
        members(&[1, 2, 300]),
        Command::ReportChecks {
            probers: Revision::new(300),
            reporter: MemberId::FIRST,
            items: vec![report("c0", Verdict::Passing), report("c1", Verdict::Critical)],
        },
    ]
}

/// Commands that were added after the first ones.
fn later_commands() -> Vec<Command> {
    let items = || {
        vec![
            register("a", spec_of(80, "", 0)),
            update("a", Some(5), InstancePatch::default()),
            deregister("a", None),
            set_availability("a", Availability::Draining, Some(300)),
        ]
    };
    vec![
        batch(None, vec![]),
        batch(None, items()),
        batch(Some((300, 5)), items()),
        grant("", 1),
        grant("pod", u64::MAX),
        revoke(300),
        set_override(disable_target("a"), 0),
        set_override(weight_target("a"), 300),
        set_override(zone_out_target(Some("web"), "eu-1"), 0),
        set_override(zone_out_target(None, "eu-1"), 31_536_000_000),
        clear_override(disable_target("a")),
        Command::ExpireOverrides,
        set_settings(SettingsPatch::default(), true),
        set_settings(full_settings(), false),
        claim(5, 0xFE, 0xFF),
    ]
}

/// Commands that were added with lapsing leases.
fn commands_of_liveness() -> Vec<Command> {
    let mutations = || {
        vec![
            register_with_lease("a", 300),
            register_with_ttl("a", 2_000),
            drain("a", 86_400_000),
        ]
    };
    let mut commands = mutations();
    commands.extend([
        batch(None, mutations()),
        grant_with_remove_after("pod", 172_800_000),
        lapse(&[]),
        lapse(&[(300, 5), (5, u64::MAX)]),
        revive(&[(300, 301)]),
        Command::PassTime,
        raise_guard(web_scope(), 1),
        raise_guard(zone_scope("eu-1"), 86_400_000),
        drop_guard(namespace_scope()),
        drop_guard(GuardScope::Cluster),
    ]);
    commands
}

fn full_settings() -> SettingsPatch {
    SettingsPatch {
        guard_share: Some(GuardShare::from_percent(30).expect("valid")),
        default_ttl: Some(LeaseTtl::from_ms(60_000).expect("valid")),
        ..minimum_patch(300)
    }
}

fn snapshot() -> Vec<bytes::Bytes> {
    let mut node = Node::bootstrapped();
    node.apply(&allocate(0xFF));
    node.apply(&register("a", spec(full())));
    node.apply(&register("b", spec_of(80, "", 0)));
    node.apply(&set_availability("b", Availability::Draining, None));
    let raft = RaftMeta {
        last_log: Some(LastLog {
            term: Term::new(3),
            member_id: 1,
            index: LogIndex::new(5),
        }),
        membership: vec![1, 2, 3],
    };
    Encoder::new(&node.state, raft).expect("short").collect()
}

/// Objects that were added after the first ones.
fn later_snapshot() -> Vec<bytes::Bytes> {
    let mut node = Node::bootstrapped();
    node.apply_stamped(300, &grant("pod", 9));
    node.apply(&batch(
        Some((2, 5)),
        vec![
            register("a", spec_of(80, "", 0)),
            update("b", None, InstancePatch::default()),
        ],
    ));
    for target in [disable_target("a"), weight_target("a"), zone_out_target(None, "eu-1")] {
        node.apply(&set_override(target, 1_000));
    }
    node.apply(&set_settings(full_settings(), false));
    Encoder::new(&node.state, RaftMeta::default())
        .expect("no membership")
        .collect()
}

/// Objects that were added with lapsing leases.
fn snapshot_of_liveness() -> Vec<bytes::Bytes> {
    let mut node = Node::bootstrapped();
    node.apply_stamped(300, &grant_with_remove_after("pod", 1_000));
    node.apply(&register_with_lease("a", 2));
    let mut zoned = parts(80);
    zoned.locality.zone = Some("eu-1".parse().expect("valid"));
    node.apply(&register_with_lifetime("b", spec(zoned), Lifetime::Ttl(ttl(2_000))));
    node.apply(&register("c", spec_of(80, "", 0)));
    node.apply(&register_with_ttl("d", 60_000));
    node.apply(&drain("c", 500));
    node.apply(&drain("d", 600));
    // Nothing usable is left of the service, so that its guard is raised. Then an operator raises others.
    node.apply_stamped(400, &lapse(&[(2, 2), (4, 4)]));
    node.apply(&raise_guard(zone_scope("eu-1"), 1));
    node.apply(&raise_guard(namespace_scope(), 300));
    node.apply(&raise_guard(GuardScope::Cluster, 86_400_000));
    node.apply(&drop_guard(namespace_scope()));
    node.apply(&drop_guard(GuardScope::Cluster));
    node.apply(&raise_guard(GuardScope::Cluster, 600_000));
    Encoder::new(&node.state, RaftMeta::default())
        .expect("no membership")
        .collect()
}

/// Objects that were added with checks.
fn snapshot_of_checks() -> Vec<bytes::Bytes> {
    let mut node = Node::bootstrapped();
    let members = [1_u64, 2, 300].map(|id| MemberId::try_from(id).expect("not 0"));
    node.apply(&Command::SetProbers {
        members: members.to_vec(),
    });
    let probers_revision = node.state.revision();
    node.apply(&register("a", spec(checked(full_checks()))));
    let generation = Generation::from(node.state.revision());
    for (index, reporter) in (0..).zip(members) {
        let verdict = if index == 0 { Verdict::Warning } else { Verdict::Passing };
        let found = |check| CheckReport {
            generation,
            ..report(check, verdict)
        };
        node.apply(&Command::ReportChecks {
            probers: probers_revision,
            reporter,
            items: vec![found("c0"), found("c2")],
        });
    }
    node.apply(&register_with_lifetime(
        "b",
        spec(checked(vec![])),
        Lifetime::Ttl(ttl(2_000)),
    ));
    node.apply(&register_with_lifetime(
        "c",
        spec(checked(full_checks())),
        Lifetime::Ttl(ttl(2_000)),
    ));
    node.apply(&drain("c", 500));
    Encoder::new(&node.state, RaftMeta::default())
        .expect("no membership")
        .collect()
}

/// Objects that were added with feature level 1.
fn snapshot_at_level_1() -> Vec<bytes::Bytes> {
    let mut node = Node::at_level(FeatureLevel::new(1));
    node.apply(&register("10.0.0.1:80", spec_of(80, "", 0)));
    Encoder::new(&node.state, RaftMeta::default())
        .expect("no membership")
        .collect()
}

/// Objects that were added with feature level 2.
fn snapshot_of_access() -> Vec<bytes::Bytes> {
    let mut node = Node::at_level(old_rules::ACCESS);
    for command in [
        set_role("none", &[]),
        set_role("all", &ALL_RULES),
        create_token(5, &["admin"], 0),
        Command::CreateToken { token: full_token() },
        set_enforcement(true),
    ] {
        node.apply(&command);
    }
    Encoder::new(&node.state, RaftMeta::default())
        .expect("no membership")
        .collect()
}

/// Objects that were added with feature level 3.
fn snapshot_of_grantors() -> Vec<bytes::Bytes> {
    let mut node = Node::at_level(old_rules::SENDERS);
    node.apply(&set_role(
        "db",
        &["register shop/db*", "register default/web", "read */*"],
    ));
    node.apply(&create_token(5, &["db"], 0));
    node.apply_from(bearer(5), &grant("pod", 1));
    node.apply_from(Sender::Administrator, &grant("pod", 2));
    node.apply(&lapse(&[(4, 4)]));
    Encoder::new(&node.state, RaftMeta::default())
        .expect("no membership")
        .collect()
}

/// Compares everything at once, so that a failure shows all current bytes.
fn check(found: impl IntoIterator<Item = String>, golden: &str) {
    let found: Vec<String> = found.into_iter().collect();
    assert_eq!(found.join("\n"), golden.trim_end());
}

#[test]
fn encoded_commands_match_the_golden_file() {
    let encoded: Vec<_> = commands().iter().map(|command| command.encode().unwrap()).collect();
    check(
        encoded.iter().map(|bytes| hex(bytes)),
        include_str!("golden/commands_v1.hex"),
    );
    for (command, bytes) in commands().into_iter().zip(&encoded) {
        assert_eq!(Command::decode(bytes), Ok(command));
    }
}

#[test]
fn bootstrap_with_enforced_access_has_golden_bytes() {
    let command = Command::Bootstrap {
        cluster_id: CLUSTER,
        epoch: Epoch::new(1),
        level: FeatureLevel::new(3),
        enforces_access: true,
    };
    let bytes = command.encode().unwrap();
    assert_eq!(hex(&bytes), "5e0101000400000024ee607128c10103");
    assert_eq!(Command::decode(&bytes), Ok(command));
}

#[test]
fn grant_with_a_secret_has_golden_bytes() {
    let terms = quorate_state::LeaseGrant {
        owner: Some("pod".parse().unwrap()),
        incarnation: 1_u64.try_into().unwrap(),
        ttl: ttl(10_000),
        remove_after: RemoveAfter::from_ms(30_000).unwrap(),
        granted_at_ms: 1_000,
    };
    let command = Command::GrantWithSecret(terms, (u64::MAX >> 11).try_into().unwrap());
    let bytes = command.encode().unwrap();
    let golden = "5e01010019000000763ea402350103706f6401fb1027fbe803fb3075fdffffffffffff1f00";
    assert_eq!(hex(&bytes), golden);
    assert_eq!(Command::decode(&bytes), Ok(command));
}

#[test]
fn authorized_commands_match_the_golden_file() {
    let commands = [deregister("a", None), set_enforcement(false)];
    let encoded = commands.each_ref().map(|command| {
        let (rules, sender) = (Some(Revision::new(300)), None);
        command
            .encode_authorized(Authorization {
                rules,
                sender,
                ..Authorization::default()
            })
            .unwrap()
    });
    check(
        encoded.iter().map(|bytes| hex(bytes)),
        include_str!("golden/commands_v2.hex"),
    );
    for (command, bytes) in commands.into_iter().zip(&encoded) {
        assert_eq!(Command::decode(bytes), Ok(command));
    }
}

#[test]
fn commands_with_a_sender_match_the_golden_file() {
    let command = grant("pod", 1);
    let encoded = [(Some(Revision::new(300)), bearer(300)), (None, Sender::Administrator)].map(|(rules, sender)| {
        let sender = Some(sender);
        command
            .encode_authorized(Authorization {
                rules,
                sender,
                ..Authorization::default()
            })
            .unwrap()
    });
    check(
        encoded.iter().map(|bytes| hex(bytes)),
        include_str!("golden/commands_v3.hex"),
    );
    for bytes in encoded {
        assert_eq!(Command::decode(&bytes).as_ref(), Ok(&command));
    }
}

#[test]
fn encoded_outcomes_match_the_golden_file() {
    let encoded: Vec<_> = outcomes().iter().map(|outcome| outcome.encode().unwrap()).collect();
    check(
        encoded.iter().map(|bytes| hex(bytes)),
        include_str!("golden/outcomes_v1.hex"),
    );
    for (outcome, bytes) in outcomes().into_iter().zip(&encoded) {
        assert_eq!(Outcome::decode(bytes), Ok(outcome));
    }
}

#[test]
fn encoded_snapshots_match_the_golden_files() {
    for (chunks, golden) in [
        (snapshot(), include_str!("golden/snapshot_v1.hex")),
        (later_snapshot(), include_str!("golden/snapshot_later_v1.hex")),
        (
            snapshot_of_liveness(),
            include_str!("golden/snapshot_of_liveness_v1.hex"),
        ),
        (snapshot_of_checks(), include_str!("golden/snapshot_of_checks_v1.hex")),
        (snapshot_at_level_1(), include_str!("golden/snapshot_at_level_1_v1.hex")),
        (snapshot_of_access(), include_str!("golden/snapshot_of_access_v1.hex")),
        (
            snapshot_of_grantors(),
            include_str!("golden/snapshot_of_grantors_v1.hex"),
        ),
    ] {
        check(chunks.iter().map(|bytes| hex(bytes)), golden);
        let mut decoder = Decoder::new();
        for chunk in &chunks {
            decoder.push(chunk).unwrap();
        }
        let (header, state) = decoder.finish().unwrap();
        assert_eq!(state.hash(), header.hash);
    }
}

#[test]
fn encoded_snapshot_of_keys_matches_the_golden_file() {
    let golden = include_str!("golden/snapshot_of_keys_v1.hex");
    check(keys::snapshot().iter().map(|bytes| hex(bytes)), golden);
}

#[test]
fn encoded_snapshot_of_sessions_matches_the_golden_file() {
    let golden = include_str!("golden/snapshot_of_sessions_v1.hex");
    check(consul::snapshot().iter().map(|bytes| hex(bytes)), golden);
}

#[test]
fn encoded_snapshot_of_governance_matches_the_golden_file() {
    let state = crate::governance::populated().state;
    let chunks = Encoder::new(&state, RaftMeta::default()).unwrap();
    check(
        chunks.map(|bytes| hex(&bytes)),
        include_str!("golden/snapshot_of_governance_v1.hex"),
    );
}

#[test]
fn encoded_snapshot_of_unguarded_leases_matches_the_golden_file() {
    let chunks = Encoder::new(&crate::guards::unguarded::populated().state, RaftMeta::default()).unwrap();
    check(
        chunks.map(|bytes| hex(&bytes)),
        include_str!("golden/snapshot_of_unguarded_v1.hex"),
    );
}

#[test]
fn encoded_snapshot_of_copies_matches_the_golden_file() {
    let state = crate::copies::populated().state;
    assert_eq!(crate::samples::snapshot_round_trip(&state), state);
    let chunks = Encoder::new(&state, RaftMeta::default()).unwrap();
    check(
        chunks.map(|bytes| hex(&bytes)),
        include_str!("golden/snapshot_of_copies_v1.hex"),
    );
}
