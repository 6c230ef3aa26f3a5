//! Quotas: their counters, and the writes that they reject.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use proptest::{prelude::*, test_runner::RngSeed};
use quorate_model::{
    Availability, CopyChange, FeatureLevel, InstancePatch, LeaseId, Metadata, Origin,
    keys::{ConsulSessionId, KeyPattern, KeyScope, Transaction},
    old_rules,
};
use quorate_state::{
    Command, CopyWrite, KeyVerb, Mutation, Outcome, PatternIndex, QUOTAS_MAX, QuotaLimits, QuotaRejection, Rejection,
    State, Usage,
};

use crate::{
    keys::{acquire, consul, grant_strict, name, prefix, put, transaction, value, write},
    samples::{
        Node, atomic, batch, deregister, drain, grant, key, lapse, parts, register, register_with_ttl,
        set_availability, snapshot_round_trip, spec, update, web,
    },
};

const NAMESPACES: [&str; 3] = ["a", "ab", "b"];

fn quota(pattern: &str, [instances, keys, bytes]: [Option<u64>; 3]) -> Command {
    Command::SetQuota(pattern.parse().unwrap(), QuotaLimits { instances, keys, bytes })
}

fn plain(id: &str) -> Command {
    register(id, spec(parts(80)))
}

fn annotate(id: &str, len: usize) -> Command {
    let metadata = Some(Metadata::parse([("note".to_owned(), "x".repeat(len))]).unwrap());
    update(
        id,
        None,
        InstancePatch {
            metadata,
            ..InstancePatch::default()
        },
    )
}

/// Applies a command, checks the formats, and returns the text of the first rejection.
fn refusal(node: &mut Node, command: &Command) -> Option<String> {
    assert_eq!(Command::decode(&command.encode().unwrap()).unwrap(), *command);
    let outcome = node.apply(command).0;
    assert_eq!(Outcome::decode(&outcome.encode().unwrap()).unwrap(), outcome);
    assert_eq!(node.state.hash(), node.state.recomputed_hash());
    assert!(
        snapshot_round_trip(&node.state)
            .all_quotas()
            .eq(node.state.all_quotas())
    );
    if let Outcome::Batch(items) = outcome {
        return items.into_iter().find_map(Result::err).map(|it| it.to_string());
    }
    let Outcome::Rejected(rejection) = outcome else {
        return None;
    };
    Some(rejection.to_string())
}

#[track_caller]
fn accept(node: &mut Node, command: &Command) {
    assert_eq!(refusal(node, command), None, "{command:?}");
}

#[track_caller]
fn refuse(node: &mut Node, command: &Command, expected: &str) {
    let before = node.state.clone();
    let text = refusal(node, command).unwrap_or_default();
    assert!(text.contains(expected), "{command:?}: {text:?}");
    assert_eq!(node.state.hash(), before.hash());
    assert!(node.state.all_quotas().eq(before.all_quotas()));
}

/// Applies a grant, and returns its lease.
fn lease(node: &mut Node, command: &Command) -> LeaseId {
    accept(node, command);
    node.state.revision().into()
}

fn session(node: &mut Node) -> ConsulSessionId {
    let id = lease(node, &consul::create(7, consul::session(), 0));
    node.state.lease(id).unwrap().session_id().unwrap()
}

#[test]
fn quota_needs_level_4() {
    let mut node = Node::at_level(old_rules::KEYS);
    refuse(&mut node, &quota("*/*", [Some(1); 3]), "feature level 4");
}

#[test]
fn lapsed_instance_of_the_quota_gives_way_to_a_new_one() {
    for (pattern, command) in [("default/*", plain("new")), ("d*/w*", atomic(vec![plain("new")]))] {
        let mut node = Node::at_level(FeatureLevel::LAST_RESORT);
        let dead = lease(&mut node, &register_with_ttl("dead", 5_000)).get();
        accept(&mut node, &register_with_ttl("live", 5_000));
        accept(&mut node, &quota(pattern, [Some(2), None, None]));
        refuse(&mut node, &command, "allows 2 instances");
        accept(&mut node, &lapse(&[(dead, dead)]));
        refuse(&mut node, &atomic(vec![plain("a"), plain("b")]), "allows 2 instances");
        accept(&mut node, &command);
        let exists = ["dead", "live", "new"].map(|id| node.state.instance(&key(id)).is_some());
        assert_eq!(exists, [false, true, true]);
    }
}

#[test]
fn each_write_of_a_new_instance_is_refused_at_the_quota() {
    let mut node = Node::at_level(old_rules::QUOTAS);
    accept(&mut node, &plain("a"));
    accept(&mut node, &quota("default/web", [Some(9), None, None]));
    accept(&mut node, &quota("def*/w*", [Some(2), None, None]));
    accept(&mut node, &plain("b"));
    let copy = Command::WriteCopies(Box::new(CopyWrite {
        writer: quorate_state::CopyWriter::Unnamed,
        origin: Origin::new("east".parse().unwrap(), false),
        namespace: web().namespace,
        changes: vec![CopyChange::put(web().service, key("east.c").id, spec(parts(80)))],
        written_at_ms: 1_000,
    }));
    let expected = "the quota def*/w* allows 2 instances, 2 are in use, and the write adds 1";
    for command in [
        plain("c"),
        register_with_ttl("c", 10_000),
        batch(None, vec![plain("c")]),
        atomic(vec![deregister("a", None), plain("c"), plain("d")]),
        copy,
    ] {
        refuse(&mut node, &command, expected);
    }
    accept(&mut node, &atomic(vec![plain("c"), deregister("a", None)]));

    let id = lease(&mut node, &grant("owner", 1));
    let keyed = batch(Some((id.get(), 1)), vec![plain("d")]);
    assert!(refusal(&mut node, &keyed).unwrap().contains(expected));
    accept(&mut node, &quota("def*/w*", [None; 3]));
    refuse(&mut node, &keyed, expected);
    accept(&mut node, &plain("d"));
}

#[test]
fn each_write_of_a_new_key_is_refused_at_the_quota() {
    let mut node = Node::at_level(old_rules::QUOTAS);
    let (strict, session) = (lease(&mut node, &grant_strict(1, 0)), session(&mut node));
    accept(&mut node, &quota("default/shop/*", [None, Some(1), None]));
    accept(&mut node, &write(put("shop/old", "1")));
    let first = node.state.revision();
    accept(&mut node, &write(put("shop/a", "1").delete(name("shop/old"))));
    for command in [
        write(put("shop/b", "1")),
        write(acquire("shop/b", strict)),
        write(transaction().rollback(name("shop/old"), first)),
        consul::write(vec![consul::on("shop/b", KeyVerb::Set(consul::content("1")))], false),
        consul::write(vec![consul::lock("shop/b", session)], true),
    ] {
        refuse(&mut node, &command, "default/shop/* allows 1 key, 1 is in use");
    }
    accept(&mut node, &write(put("shopping/b", "1")));
    accept(&mut node, &write(transaction().rollback(prefix("shop/"), first)));
}

#[test]
fn quota_below_the_usage_refuses_only_growth() {
    let mut node = Node::at_level(old_rules::QUOTAS);
    let session = session(&mut node);
    let lock = consul::write(vec![consul::lock("lock", session)], false);
    for command in [
        plain("a"),
        plain("b"),
        write(put("a", "12")),
        lock,
        quota("*/*", [Some(0); 3]),
    ] {
        accept(&mut node, &command);
    }
    refuse(&mut node, &annotate("a", 10), "allows 0 bytes");
    refuse(&mut node, &write(put("a", "123")), "the write adds 1;");
    let unlock = KeyVerb::Unlock(consul::content(&"x".repeat(100)), session);
    for command in [
        plain("a"),
        drain("a", 1_000),
        atomic(vec![
            annotate("b", 10),
            set_availability("b", Availability::Draining, None),
        ]),
        deregister("a", None),
        write(put("a", "34")),
        write(transaction().delete(name("a"))),
        consul::write(vec![consul::on("lock", unlock)], false),
    ] {
        accept(&mut node, &command);
    }
    refuse(&mut node, &annotate("b", 11), "allows 0 bytes");
}

#[test]
fn full_quota_accepts_a_large_drain_and_limits_the_growth_of_a_status() {
    let mut node = Node::at_level(old_rules::QUOTAS);
    for command in [plain("a"), plain("b"), drain("b", 1_000), quota("*/*", [Some(0); 3])] {
        accept(&mut node, &command);
    }
    let draining = set_availability("a", Availability::Draining, None);
    accept(&mut node, &atomic(vec![annotate("a", 500), draining.clone()]));
    refuse(&mut node, &atomic(vec![annotate("a", 501), draining]), "adds 1;");
    let status = |len: usize| {
        let mut parts = parts(80);
        parts.metadata = Metadata::parse([("eureka.attributes".to_owned(), "x".repeat(len))]).unwrap();
        register("b", spec(parts))
    };
    for step in 1..=80 {
        accept(&mut node, &status(50 * step));
    }
    refuse(&mut node, &status(4_050), "adds 50;");
}

#[test]
fn full_list_of_quotas_accepts_only_changes() {
    let mut node = Node::at_level(old_rules::QUOTAS);
    for number in 0..QUOTAS_MAX {
        node.apply(&quota(&format!("team-{number}/*"), [Some(1); 3]));
    }
    let outcome = node.apply_unchanged(&quota("other/*", [Some(1); 3]));
    assert_eq!(outcome, Outcome::Rejected(Rejection::from(QuotaRejection::TooMany)));
    accept(&mut node, &quota("team-7/*", [Some(2); 3]));
}

fn is_match(pattern: &str, namespace: &str, name: &str) -> bool {
    let mut parts = pattern.splitn(2, '/').zip([namespace, name]);
    parts.all(|(part, text)| {
        part.strip_suffix('*')
            .map_or(part == text, |start| text.starts_with(start))
    })
}

fn recount(state: &State, pattern: &str) -> Usage {
    let instances = state.all_services().flat_map(|service| service.instances());
    let instances = instances.filter(|it| is_match(pattern, it.key().namespace.as_str(), it.key().service.as_str()));
    let scopes = NAMESPACES.map(|namespace| KeyScope::new(namespace.parse().unwrap(), prefix("")));
    let keys = scopes.iter().flat_map(|scope| state.keys().list(scope, None));
    let keys = keys.filter(|it| is_match(pattern, it.namespace(), it.name()));
    (instances.map(|it| Usage::of_instance(it)))
        .chain(keys.map(|it| Usage::of_key(&it.unpack())))
        .sum()
}

fn patterns() -> impl Strategy<Value = String> {
    r"([ab]{1,2}|[ab]{0,2}\*)/([ab]{1,3}|[ab]{0,3}\*)"
}

fn commands() -> impl Strategy<Value = Command> {
    let place = || (prop::sample::select(NAMESPACES.to_vec()), "[ab]{1,2}");
    let mutations = move || {
        (place(), 0..4_usize, 1..300_usize).prop_map(|((namespace, service), kind, len)| {
            let mut command = [plain("a"), plain("b"), annotate("a", len), deregister("a", None)][kind].clone();
            if let Command::Mutate(
                Mutation::Register { key, .. } | Mutation::Update { key, .. } | Mutation::Deregister { key, .. },
            ) = &mut command
            {
                (key.namespace, key.service) = (namespace.parse().unwrap(), service.parse().unwrap());
            }
            command
        })
    };
    let keys = (place(), prop::option::of(0..300_usize)).prop_map(|((namespace, text), len)| {
        let empty = Transaction::new(namespace.parse().unwrap());
        write(match len {
            Some(len) => empty.put(name(&text), value(&"x".repeat(len))),
            None => empty.delete(prefix(&text)),
        })
    });
    let limits = [4, 4, 3_000].map(|max: u64| prop::option::of(0..max));
    prop_oneof![
        mutations(),
        prop::collection::vec(mutations(), 1..4).prop_map(atomic),
        keys,
        (patterns(), limits).prop_map(|(pattern, limits)| quota(&pattern, limits)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(50), ..ProptestConfig::with_cases(48) })]

    #[test]
    fn counters_equal_a_recount_and_never_grow_above_a_limit(commands in prop::collection::vec(commands(), 1..80)) {
        let mut node = Node::at_level(old_rules::QUOTAS);
        for command in &commands {
            let before = node.state.clone();
            node.apply(command);
            for (pattern, quota) in node.state.all_quotas() {
                let pattern = pattern.to_string();
                prop_assert_eq!(quota.usage, recount(&node.state, &pattern));
                let earlier = recount(&before, &pattern);
                for (resource, limit) in quota.limits.each() {
                    prop_assert!(quota.usage.get(resource) <= limit.max(earlier.get(resource)));
                }
            }
        }
        prop_assert!(snapshot_round_trip(&node.state) == node.state);
    }

    #[test]
    fn index_finds_the_patterns_of_a_scan(texts in prop::collection::btree_set(patterns(), 0..60), name in "[ab]{1,4}") {
        let index: PatternIndex = texts.iter().map(|text| text.parse::<KeyPattern>().unwrap()).collect();
        for namespace in NAMESPACES {
            let mut found: Vec<String> = index.matching(namespace, &name).map(ToString::to_string).collect();
            found.sort();
            let expected: Vec<String> = texts.iter().filter(|it| is_match(it, namespace, &name)).cloned().collect();
            prop_assert_eq!(found, expected);
        }
    }
}

#[test]
fn drains_exceed_a_quota_by_a_limited_amount_that_leaves_room_for_a_maintenance() {
    let mut node = Node::at_level(old_rules::QUOTAS);
    let ids: Vec<String> = (0..100).map(|number| format!("i{number}")).collect();
    for id in &ids {
        node.apply(&plain(id));
    }
    let limit = recount(&node.state, "*/*").bytes;
    accept(&mut node, &quota("*/*", [None, None, Some(limit)]));
    let disable = |id: &str| set_availability(id, Availability::Disabled, None);
    for id in &ids {
        node.apply(&atomic(vec![annotate(id, 16_000), disable(id)]));
    }
    assert_eq!((recount(&node.state, "*/*").bytes - limit) / 16_000, 65);

    let maintenance = |len: usize| {
        let (mut parts, text) = (parts(80), format!(r#"{{"maintenance":"{}"}}"#, "x".repeat(len)));
        parts.metadata = Metadata::parse([("consul.attributes".to_owned(), text)]).unwrap();
        atomic(vec![register("i99", spec(parts)), disable("i99")])
    };
    for command in [quota("*/*", [Some(0); 3]), maintenance(10), maintenance(3_000)] {
        accept(&mut node, &command);
    }
    refuse(&mut node, &maintenance(5_000), "allows 0 bytes");
    // Metadata in place of the status would make room for another status.
    refuse(&mut node, &annotate("i99", 2_000), "allows 0 bytes");
}

#[test]
fn quota_far_below_the_usage_accepts_a_small_change_that_takes_an_instance_out() {
    for (large_instances, expected) in [(70, 5), (1_100, 2)] {
        let mut node = Node::at_level(old_rules::QUOTAS);
        let mut large = parts(80);
        large.metadata = Metadata::parse([("note".to_owned(), "x".repeat(16_000))]).unwrap();
        let large = spec(large);
        for number in 0..large_instances {
            node.apply(&register(&format!("i{number}"), large.clone()));
        }
        node.apply(&plain("a"));
        node.apply(&quota("*/*", [None, None, Some(1)]));
        for round in 1..=5_usize {
            node.apply(&set_availability("a", Availability::Enabled, None));
            let disable = set_availability("a", Availability::Disabled, None);
            node.apply(&atomic(vec![annotate("a", 3_000 * round), disable]));
            let is_out = node.state.instance(&key("a")).unwrap().availability() == Availability::Disabled;
            assert_eq!(
                is_out,
                round <= expected,
                "round {round} beside {large_instances} instances"
            );
        }
    }
}
