//! The events of commands that a real state has applied.

#[expect(dead_code, reason = "the tests of the state machine use the other samples")]
#[path = "../../../state/tests/it/samples.rs"]
mod samples;
mod undo;

use quorate_model::{
    Availability, Check, CheckOptions, Checks, CopyChange, Endpoint, FeatureLevel, InstanceSpec, LeaseId, LogTime,
    MemberId, Metadata, Origin, Probe, RemoveAfter, Tags, Verdict, Weight,
    keys::{KeyName, LockDelay, Transaction},
};
use quorate_state::{
    Command, CopyWrite, CopyWriter, EntryPosition, Exemption, KeyWrite, LeaseGrant, Mutation, Sender, State,
    applied_entry::{AppliedEntry, ExchangeCause, LeaderCause, LeaderChange, MemberSummary, MembersChange},
};

use self::samples::{Node, deregister, key, lapse, parts, register, set_override, spec, web, zone_out_target};
use super::derive;
use crate::{
    record::{Event, Subject},
    recorder::cost,
};

fn new_state() -> State {
    Node::at_level(FeatureLevel::NEWEST).state
}

fn apply_at(state: &mut State, now_ms: u64, command: &Command, sender: Option<Sender>) -> AppliedEntry {
    let at = EntryPosition {
        time: LogTime::from_ms(now_ms),
        ..samples::position(state.applied().get() + 1)
    };
    let bytes = samples::authorize_from(state, command, sender);
    state.apply_observed(at, &bytes).unwrap().2
}

fn events_of(entry: &AppliedEntry) -> Vec<Event> {
    derive(entry).unwrap_or_default().events
}

fn line(event: &Event) -> String {
    format!(
        "{} {}: {}",
        event.category.as_str(),
        event.kind.as_str(),
        event.explanation
    )
}

fn lines(entry: &AppliedEntry) -> Vec<String> {
    events_of(entry).iter().map(line).collect()
}

/// Applies a command, compares its events, and returns them.
#[track_caller]
fn expect(state: &mut State, command: &Command, expected: &[&str]) -> Vec<Event> {
    let entry = apply_at(state, 0, command, None);
    assert_eq!(lines(&entry), expected);
    events_of(&entry)
}

fn placed(port: u16, version: &str, zone: &str, weight: u16) -> InstanceSpec {
    let mut parts = parts(port);
    parts.version = Some(version.parse().unwrap());
    parts.locality.zone = Some(zone.parse().unwrap());
    parts.weight = Weight::new(weight);
    spec(parts)
}

/// A spec with one check, which has the result `initial`.
fn checked(name: &str, initial: Verdict) -> InstanceSpec {
    let (mut parts, mut options) = (parts(80), CheckOptions::default());
    options.initial = Some(initial);
    let check = Check::new(name.parse().unwrap(), Probe::Reported);
    parts.checks = Checks::with_options(vec![(check, options)]).unwrap();
    spec(parts)
}

fn of_consul(attributes: &str, weight: u16) -> InstanceSpec {
    let mut parts = parts(80);
    parts.metadata = Metadata::parse([("consul.attributes", attributes)]).unwrap();
    parts.weight = Weight::new(weight);
    spec(parts)
}

fn write_copy(origin: &str, is_standby: bool, id: &str, copy: Option<InstanceSpec>) -> Command {
    let (service, id) = (web().service, key(&format!("{origin}.{id}")).id);
    let change = match copy {
        Some(copy) => CopyChange::put(service, id, copy),
        None => CopyChange::remove(service, id),
    };
    Command::WriteCopies(Box::new(CopyWrite {
        writer: CopyWriter::Unnamed,
        origin: Origin::new(origin.parse().unwrap(), is_standby),
        namespace: web().namespace,
        changes: vec![change],
        written_at_ms: 1_000,
    }))
}

/// A transaction on the key `k`.
fn write_key(build: impl FnOnce(Transaction, KeyName) -> Transaction) -> Command {
    let transaction = Transaction::new(web().namespace).comment("why".parse().unwrap());
    Command::WriteKeys(Box::new(KeyWrite {
        transaction: build(transaction, "k".parse().unwrap()).into_parts(),
        key: None,
        step: None,
        written_at_ms: 1_000,
    }))
}

/// A state in which lease 2 has acquired the key `k` at revision 3.
fn locked() -> State {
    let (mut state, ttl) = (new_state(), samples::ttl(10_000));
    let grant = LeaseGrant {
        owner: Some("locker".parse().unwrap()),
        incarnation: 1_u64.try_into().unwrap(),
        ttl,
        remove_after: RemoveAfter::default_for(ttl),
        granted_at_ms: 1_000,
    };
    expect(
        &mut state,
        &Command::GrantStrictLease(grant, LockDelay::from_ms(0).unwrap()),
        &[],
    );
    expect(
        &mut state,
        &write_key(|it, name| it.acquire(name, LeaseId::new(2), None, false)),
        &[],
    );
    state
}

fn member(id: u64, is_voter: bool) -> MemberSummary {
    MemberSummary {
        id: MemberId::try_from(id).unwrap(),
        name: Some(format!("m{id}").parse().unwrap()),
        peer_address: format!("10.0.0.{id}:7400").parse().unwrap(),
        client_address: format!("10.0.0.{id}:7300").parse().unwrap(),
        is_voter,
        is_spare: false,
        zone: None,
        replaces: None,
    }
}

const REGISTERED: &str = "instance entered: it was registered";

#[test]
fn new_version_address_zone_and_weight_are_events() {
    let state = &mut new_state();
    let first = "deployment started: version 1 has its first instance";
    expect(state, &register("a", placed(80, "1", "x", 100)), &[REGISTERED, first]);
    expect(state, &register("b", placed(90, "1", "x", 100)), &[REGISTERED]);
    expect(state, &register("a", placed(80, "1", "x", 100)), &[]);
    let upgraded = "instance changed: its version changed from 1 to 2";
    let second = "deployment started: version 2 has its first instance";
    expect(state, &register("a", placed(80, "2", "x", 100)), &[upgraded, second]);
    let ended = "deployment ended: version 1 has no instance any more";
    expect(state, &deregister("b", None), &["instance left: it was removed", ended]);

    let moved = "instance changed: its address changed from 10.0.0.1:80 to 10.0.0.1:81; its zone changed from x to y";
    let events = expect(state, &register("a", placed(81, "2", "y", 100)), &[moved]);
    let addresses: Vec<_> = events[0].all_addresses().map(|it| it.to_string()).collect();
    assert_eq!(addresses, ["10.0.0.1:81", "10.0.0.1:80"]);
    let idle = "instance changed: its weight changed from 100 to 0";
    expect(state, &register("a", placed(81, "2", "y", 0)), &[idle]);
}

#[test]
fn instance_leaves_with_the_output_of_its_check_or_the_reason_of_its_drain() {
    let state = &mut new_state();
    expect(state, &register("a", checked("disk", Verdict::Passing)), &[REGISTERED]);
    let report = Command::Mutate(Mutation::ReportCheck {
        key: key("a"),
        generation: None,
        check: "disk".parse().unwrap(),
        verdict: Verdict::Critical,
        output: "full".parse().unwrap(),
    });
    expect(state, &report, &["instance left: check disk is critical: full"]);

    expect(
        state,
        &register("b", of_consul(r#"{"maintenance": "new kernel"}"#, 100)),
        &[REGISTERED],
    );
    let drain = Command::Mutate(Mutation::ForceAvailability {
        key: key("b"),
        availability: Availability::Draining,
        drain: None,
        exemption: Exemption::Force,
    });
    expect(state, &drain, &["instance left: it is draining (forced)"]);
    let disable = samples::set_availability("b", Availability::Disabled, None);
    expect(&mut state.clone(), &disable, &["instance changed: it is disabled"]);
    let maintain = Command::Mutate(Mutation::ForceAvailability {
        key: key("b"),
        availability: Availability::Disabled,
        drain: None,
        exemption: Exemption::ForeignApi,
    });
    let events = expect(state, &maintain, &["instance changed: it is disabled: new kernel"]);
    assert_eq!(events[0].addresses[0].to_string(), "10.0.0.1:80");
}

#[test]
fn override_of_a_zone_starts_a_failover_that_ends_with_its_expiry() {
    let state = &mut new_state();
    apply_at(state, 0, &register("a", placed(80, "1", "x", 100)), None);
    apply_at(state, 0, &write_copy("east", true, "1", Some(spec(parts(81)))), None);
    let started = [
        "override added: an override disables zone x: why",
        "instance left: an override disables zone x: why",
        "instance entered: it is a standby copy, and no local instance is live",
        "failover started: standby copies serve the service, because no live local instance gets traffic",
    ];
    let events = expect(state, &set_override(zone_out_target(None, "x"), 5_000), &started);
    assert_eq!(events[0].subject, Subject::Namespace(web().namespace));
    expect(
        state,
        &write_copy("east", true, "2", Some(spec(parts(82)))),
        &[REGISTERED],
    );
    expect(
        state,
        &write_copy("east", true, "2", None),
        &["instance left: its mirror removed it"],
    );
    let ended = [
        "override expired: the override that disables zone x has expired",
        "instance entered: no override disables it any more",
        "instance left: it is a standby copy, and other instances serve the service",
        "failover ended: standby copies no longer serve the service",
    ];
    assert_eq!(lines(&apply_at(state, 6_000, &Command::PassTime, None)), ended);
}

#[test]
fn keys_have_events_without_values_unless_their_depth_is_zero() {
    let state = &mut new_state();
    let put = |value: &str| write_key(|it, name| it.put(name, value.parse().unwrap()));
    expect(state, &put("secret"), &["key added: it was created: why"]);
    expect(state, &put("secret"), &[]);
    expect(state, &put("other"), &["key changed: it was changed: why"]);
    expect(
        state,
        &write_key(Transaction::delete),
        &["key removed: it was deleted: why"],
    );
    let no_history = write_key(|it, _| it.set_history_depth("k".parse().unwrap(), Some(0_u32.try_into().unwrap())));
    let changed = "key changed: the history depth of a prefix was set to 0";
    expect(state, &no_history, &[changed]);
    expect(state, &put("secret"), &[]);
}

#[test]
fn lock_has_an_event_only_if_its_holder_loses_it() {
    let mut state = locked();
    let release = write_key(|it, name| it.release(name, LeaseId::new(2), state.revision()));
    expect(&mut state, &release, &[]);
    let broken = "lock broken: the lock of lease 2 was broken: why";
    expect(&mut locked(), &write_key(Transaction::break_lock), &[broken]);
    let expired = "lock expired: the lock of lease 2 was lost: the lease has lapsed";
    expect(&mut locked(), &lapse(&[(2, 2)]), &[expired]);
}

#[test]
fn administration_has_events_only_if_it_changes_something() {
    let state = &mut new_state();
    let role = samples::set_role("ops", &["operate default/web"]);
    expect(
        state,
        &role,
        &["access changed: the role ops was set with the rules: operate default/web"],
    );
    let settings = samples::set_settings(samples::minimum_patch(3), false);
    expect(
        state,
        &settings,
        &["settings changed: its settings were changed: protected minimum 3"],
    );
    let level = Command::RaiseFeatureLevel {
        by: samples::LEADERSHIP,
        level: FeatureLevel::NEWEST,
    };
    for command in [
        role,
        settings,
        level,
        samples::revoke_token(9),
        samples::delete_role("none"),
        samples::set_enforcement(false),
    ] {
        expect(state, &command, &[]);
    }
}

#[test]
fn record_has_the_author_and_its_explanations_do_not() {
    let state = &mut new_state();
    let mut token = samples::token(7, &["admin"], 0);
    token.description = "deployer".parse().unwrap();
    let id = token.id;
    apply_at(state, 0, &Command::CreateToken { token }, None);
    let entry = apply_at(state, 0, &register("a", spec(parts(80))), Some(Sender::Token(id)));
    assert_eq!(lines(&entry), [REGISTERED]);
    let record = derive(&entry).unwrap();
    let author = record.author.unwrap();
    assert_eq!(
        (author.token, author.name.as_str(), record.team.as_str()),
        (Some(id), "deployer", "admin")
    );
}

#[test]
fn leaders_have_their_cause_and_members_their_change() {
    let entry = AppliedEntry {
        leader: Some(Box::new(LeaderChange {
            leadership: samples::LEADERSHIP,
            member: Some(member(1, true)),
            previous: Some(member(2, true)),
            cause: Some(LeaderCause::Shutdown),
        })),
        members: Some(Box::new(MembersChange {
            before: vec![member(1, true), member(2, true), member(3, false)],
            after: vec![member(1, true), member(3, true), member(4, false)],
            exchange: None,
        })),
        ..AppliedEntry::default()
    };
    let (term, cause) = (samples::LEADERSHIP.term, LeaderCause::Shutdown);
    let elected = format!("leader elected: member 1 (m1) replaced member 2 (m2) as the leader in term {term}: {cause}");
    let expected = [
        elected.as_str(),
        "member changed: member 3 (m3) became a voter",
        "member added: member 4 (m4) joined as a learner at 10.0.0.4:7400",
        "member removed: member 2 (m2) was removed",
    ];
    assert_eq!(lines(&entry), expected);
}

#[test]
fn exchange_for_a_spare_names_the_voter_and_the_cause() {
    let spare = |id| MemberSummary {
        is_spare: true,
        ..member(id, false)
    };
    let entry = AppliedEntry {
        members: Some(Box::new(MembersChange {
            before: vec![spare(1), member(2, true), spare(3)],
            after: vec![spare(1), spare(2), member(3, true)],
            exchange: Some(ExchangeCause::Silent),
        })),
        ..AppliedEntry::default()
    };
    let expected = [
        "member changed: member 2 (m2) became a spare: it was silent for too long",
        "member changed: member 3 (m3) became a voter: member 2 (m2) was silent for too long",
    ];
    assert_eq!(lines(&entry), expected);
}

#[test]
fn new_tags_and_warnings_are_events() {
    let (state, mut tagged) = (&mut new_state(), parts(80));
    tagged.tags = Tags::parse(["primary"]).unwrap();
    expect(state, &register("a", spec(parts(80))), &[REGISTERED]);
    expect(
        state,
        &register("a", spec(tagged)),
        &["instance changed: its tags changed from none to primary"],
    );
    expect(state, &register("b", checked("disk", Verdict::Passing)), &[REGISTERED]);
    let report = Command::Mutate(Mutation::ReportCheck {
        key: key("b"),
        generation: None,
        check: "disk".parse().unwrap(),
        verdict: Verdict::Warning,
        output: "slow".parse().unwrap(),
    });
    let found = lines(&apply_at(state, 0, &report, None)).concat();
    assert!(found.ends_with("check disk is warning: slow"), "{found}");
}

#[test]
fn value_that_changes_with_its_lock_and_a_purge_are_events() {
    let state = &mut new_state();
    let put = |value: &str| write_key(|it, name| it.put(name, value.parse().unwrap()));
    apply_at(state, 0, &put("one"), None);
    let mut entry = apply_at(state, 0, &put("two"), None);
    entry.keys[0].holder_after = Some(LeaseId::new(2));
    assert_eq!(lines(&entry), ["key changed: it was changed: why"]);
    expect(
        state,
        &write_key(Transaction::purge),
        &["key changed: its history was purged"],
    );
}

#[test]
fn step_of_the_time_and_restore_are_events() {
    let entry = AppliedEntry {
        stepped_from_ms: Some(9_000),
        follows_restore: true,
        ..AppliedEntry::default()
    };
    let events = events_of(&entry);
    assert_eq!(events[0].id, Some("9000".parse().unwrap()));
    assert_eq!(
        line(&events[1]),
        "settings started: the cluster was restored from a backup"
    );
}

#[test]
fn late_commit_has_an_event_with_its_start() {
    let command = Command::RecordUse(quorate_state::RecordedUse::LateCommit(2_000));
    let text = "clock delayed: changes since 1970-01-01T00:00:02.000Z waited for a quorum, \
                and may have taken effect only now";
    let events = expect(&mut new_state(), &command, &[text]);
    assert_eq!(events[0].id.as_ref().unwrap().as_str(), "2000");
}

#[test]
fn cost_of_a_removal_includes_the_addresses_of_its_event() {
    let cost_with = |host: &str| {
        let endpoint = |port: u16| Endpoint {
            address: host.parse().unwrap(),
            port: port.try_into().unwrap(),
            protocol: None,
        };
        let (mut state, mut parts) = (new_state(), parts(80));
        parts.endpoints = (1..=16).map(endpoint).collect::<Vec<_>>().try_into().unwrap();
        apply_at(&mut state, 0, &register("a", spec(parts)), None);
        cost(&apply_at(&mut state, 0, &deregister("a", None), None))
    };
    let long = format!("{}.example", "h".repeat(51));
    assert_eq!(cost_with(&long) - cost_with("h.example"), 16 * 50);
}
