//! Tests of the translation of slices, and of the planned writes.

use std::{future::ready, rc::Rc};

use quorate_client::model::{
    Availability, Check, Holder, InstanceId, InstanceSpec, LeaseId, Liveness, OverrideKind, Probe, limits,
};
use quorate_client::{Error, Reason as Code};
use serde_json::{Value, json};

use super::{instances::Desired, plan::Plan, *};
use crate::testing::{args, instance, name, parse, reasons};

type Wanted = BTreeMap<InstanceId, Desired>;

fn pod(name: &str, address: &str) -> Value {
    json!({ "addresses": [address], "targetRef": { "kind": "Pod", "name": name, "uid": "uid" } })
}

fn with(mut endpoint: Value, field: &str, value: Value) -> Value {
    endpoint[field] = value;
    endpoint
}

fn slice(endpoints: &[Value]) -> Value {
    json!({ "ports": [{ "name": "http", "port": 80 }], "endpoints": endpoints })
}

/// All pods but `deleted` are in the cache, with these labels.
fn translate(slices: &[Value], labels: Option<&Value>) -> (Wanted, Vec<Problem>) {
    let slices: Vec<Rc<Slice>> = slices.iter().map(|slice| Rc::new(parse(slice.clone()))).collect();
    let pod: Pod = parse(json!({ "metadata": { "uid": "uid", "labels": labels.unwrap_or(&json!({})) } }));
    instances::of_slices(&args("").cluster_name, &slices, None, |name| {
        (name != "deleted").then_some(&pod)
    })
}

fn wanted(endpoints: &[Value]) -> Wanted {
    translate(&[slice(endpoints)], Some(&json!({ "version": "1" }))).0
}

fn only(wanted: Wanted) -> Desired {
    assert_eq!(wanted.len(), 1, "{wanted:?}");
    wanted.into_values().next().unwrap()
}

fn endpoints(desired: &Desired) -> Vec<String> {
    let endpoints = desired.spec.endpoints().iter();
    let protocols = endpoints.map(|endpoint| (endpoint, endpoint.protocol.as_ref().map_or("-", |name| name.as_str())));
    protocols.map(|(endpoint, name)| format!("{name} {endpoint}")).collect()
}

fn plan_in(cluster_uid: &str, wanted: Wanted, registered: &[ResolvedInstance]) -> Plan {
    let family = LeaseFamily::new(cluster_uid, &"shop".parse().unwrap(), &name("web"));
    plan::plan(wanted, registered.iter(), family)
}

fn changes(wanted: Wanted, registered: &[ResolvedInstance]) -> Vec<String> {
    plan_in("uid", wanted, registered).describe("shop/web")
}

/// The instances as Quorate returns them after their registration. A lease has its incarnation as id.
fn registered(wanted: Wanted, liveness: Option<Liveness>) -> Vec<ResolvedInstance> {
    let register = |registration: plan::Registration| {
        let mut spec = registration.spec.into_parts();
        spec.holder = Holder {
            owner: Some(args("").cluster_name.owner()),
            incarnation: Some(registration.lease),
        };
        let mut instance = instance(registration.id.as_str(), spec, |parts| {
            parts.availability = registration.initial.unwrap();
            parts.lease = Some(LeaseId::new(registration.lease.get()));
        });
        instance.standing.liveness = liveness.unwrap_or(Liveness::Live);
        instance
    };
    let registrations = plan_in("uid", wanted, &[]).registrations;
    registrations.into_iter().map(register).collect()
}

#[test]
fn pod_in_several_slices_is_one_instance_with_zone_version_and_sorted_endpoints() {
    let located = |address| with(with(pod("a", address), "zone", json!("z1")), "nodeName", json!("n1"));
    let ports = json!([{ "name": "metrics", "port": 90 }, { "name": "grpc", "port": 91, "appProtocol": "h2c" }]);
    let slices = [
        slice(&[located("fd00::1")]),
        with(slice(&[located("10.0.0.1")]), "ports", ports),
        slice(&[located("10.0.0.1")]),
        slice(&[located("10.0.0.1")]),
    ];
    let labels = json!({ "version": "old", "app.kubernetes.io/version": "1.2" });
    let (wanted, skipped) = translate(&slices, Some(&labels));
    assert!(skipped.is_empty() && wanted.contains_key(&"east.a".parse::<InstanceId>().unwrap()));
    let desired = only(wanted);
    let expected = [
        "grpc 10.0.0.1:91",
        "http 10.0.0.1:80",
        "metrics 10.0.0.1:90",
        "http [fd00::1]:80",
    ];
    assert_eq!(endpoints(&desired), expected);
    assert_eq!(desired.spec.version().unwrap().as_str(), "1.2");
    assert_eq!(desired.spec.locality().zone.as_ref().unwrap().as_str(), "z1");
    let metadata = desired
        .spec
        .metadata()
        .iter()
        .map(|(key, value)| format!("{key}={value}"));
    assert_eq!(
        metadata.collect::<Vec<_>>(),
        ["k8s-cluster=east", "k8s-node=n1", "k8s-pod=a"]
    );
}

#[test]
fn annotation_chooses_the_first_endpoint_and_an_unknown_name_is_reported() {
    let ports = json!([{ "name": "http", "port": 80 }, { "name": "admin", "port": 90 }]);
    let single = slice(&[json!({ "addresses": ["10.0.0.1"] })]);
    let slices: [Rc<Slice>; 1] = [Rc::new(parse(with(single.clone(), "ports", ports)))];
    assert_eq!(instances::first_of_several_ports(&slices), Some("admin"));
    assert_eq!(instances::first_of_several_ports(&[Rc::new(parse(single))]), None);
    for (value, first, problems) in [
        ("http", "http 10.0.0.1:80", 0),
        ("", "admin 10.0.0.1:90", 0),
        ("web", "admin 10.0.0.1:90", 1),
    ] {
        let annotations = json!({ "quorate.io/main-port": value });
        let service: ImportedService = parse(json!({ "metadata": { "annotations": annotations } }));
        let (wanted, skipped) = instances::of_slices(&args("").cluster_name, &slices, service.main_port(), |_| None);
        let found = endpoints(&only(wanted));
        assert_eq!((found[0].as_str(), found.len(), skipped.len()), (first, 2, problems));
    }
}

#[test]
fn check_that_quorate_adds_for_a_node_is_no_change() {
    let pods = [pod("a", "10.0.0.1")];
    let mut shown = wanted(&pods);
    for desired in shown.values_mut() {
        let mut parts = desired.spec.clone().into_parts();
        let check = Check::new("node".parse().unwrap(), Probe::Reported);
        parts.checks = vec![check].try_into().unwrap();
        desired.spec = InstanceSpec::new(parts).unwrap();
    }
    assert_eq!(changes(wanted(&pods), &registered(shown, None)), [""; 0]);
}

#[test]
fn port_without_a_name_gets_udp_or_its_app_protocol() {
    for (port, expected) in [
        (json!({ "port": 53, "protocol": "UDP" }), "udp 10.0.0.1:53"),
        (json!({ "port": 53, "appProtocol": "grpc" }), "grpc 10.0.0.1:53"),
        (
            json!({ "port": 53, "appProtocol": "kubernetes.io/h2c" }),
            "- 10.0.0.1:53",
        ),
    ] {
        let slices = [with(slice(&[pod("a", "10.0.0.1")]), "ports", json!([port]))];
        assert_eq!(endpoints(&only(translate(&slices, None).0)), [expected]);
    }
}

#[test]
fn availability_follows_serving_and_terminating_instead_of_ready() {
    for (conditions, expected) in [
        (json!({}), Availability::Enabled),
        (json!({ "ready": true, "serving": true }), Availability::Enabled),
        (json!({ "ready": false }), Availability::Disabled),
        (json!({ "ready": true, "serving": false }), Availability::Disabled),
        (
            json!({ "ready": true, "serving": true, "terminating": true }),
            Availability::Draining,
        ),
        (
            json!({ "ready": false, "serving": false, "terminating": true }),
            Availability::Draining,
        ),
    ] {
        let endpoint = with(pod("a", "10.0.0.1"), "conditions", conditions.clone());
        assert_eq!(only(wanted(&[endpoint])).availability, expected, "{conditions}");
    }
}

#[test]
fn pod_replaces_its_terminating_predecessor_of_the_same_name() {
    let mut old = with(pod("a", "10.0.0.1"), "conditions", json!({ "terminating": true }));
    old["targetRef"]["uid"] = json!("old");
    let desired = only(wanted(&[old, pod("a", "10.0.0.2")]));
    assert_eq!(endpoints(&desired), ["http 10.0.0.2:80"]);
    assert_eq!(desired.availability, Availability::Enabled);
}

#[test]
fn invalid_parts_are_reported_and_the_rest_is_imported() {
    let slices = [
        slice(&[pod("a", "0.0.0.0"), with(pod("b", "10.0.0.2"), "zone", json!("a b"))]),
        with(slice(&[pod("c", "10.0.0.3")]), "ports", Value::Null),
        with(slice(&[]), "endpoints", Value::Null),
    ];
    let (wanted, skipped) = translate(&slices, None);
    assert_eq!(endpoints(&only(wanted)), ["http 10.0.0.2:80"]);
    assert_eq!(
        reasons(&skipped),
        [Reason::InvalidAddress, Reason::InvalidValue, Reason::NoPorts]
    );
    assert_eq!(reasons(&translate(&slices[1..], None).1), [Reason::NoPorts]);
    assert_eq!(translate(&slices[2..], None).1, []);
}

#[test]
fn ports_above_the_limit_are_reported_once() {
    let ports: Vec<Value> = (1..=20)
        .map(|port| json!({ "name": format!("p{port}"), "port": port }))
        .collect();
    let pods = slice(&[pod("a", "10.0.0.1"), pod("b", "10.0.0.2")]);
    let (wanted, skipped) = translate(&[with(pods, "ports", json!(ports))], None);
    let counts: Vec<usize> = wanted.values().map(|desired| endpoints(desired).len()).collect();
    assert_eq!(counts, [limits::ENDPOINTS_MAX; 2]);
    assert_eq!(reasons(&skipped), [Reason::Limit]);
}

#[test]
fn long_pod_names_and_addresses_without_pods_get_distinct_ids() {
    let long = |last| pod(&format!("{}{last}", "a".repeat(252)), "10.0.0.1");
    let wanted = wanted(&[long('x'), long('y'), json!({ "addresses": ["fd00::1"] })]);
    let ids: Vec<&str> = wanted.keys().map(InstanceId::as_str).collect();
    assert_eq!((ids[0].len(), ids[1].len(), ids[2]), (128, 128, "east.fd00::1"));
}

#[test]
fn restart_plans_no_writes_and_finds_its_leases() {
    let pods = [
        pod("a", "10.0.0.1"),
        with(pod("b", "10.0.0.2"), "conditions", json!({ "ready": false })),
    ];
    let expected = [
        "register shop/web/east.a 10.0.0.1:80 enabled",
        "register shop/web/east.b 10.0.0.2:80 disabled",
    ];
    assert_eq!(changes(wanted(&pods), &[]), expected);
    let plan = plan_in("uid", wanted(&pods), &registered(wanted(&pods), None));
    assert!(plan.describe("shop/web").is_empty() && plan.emptied.is_empty() && !plan.has_lapsed);
    assert_eq!(plan.leases.values().map(Option::is_some).collect::<Vec<_>>(), [true]);
}

#[test]
fn endpoints_of_deleted_and_replaced_pods_are_withdrawn() {
    let [mut replaced, mut without_uid] = [pod("a", "10.0.0.1"), pod("b", "10.0.0.2")];
    let before = registered(wanted(&[replaced.clone(), without_uid.clone()]), None);
    replaced["targetRef"]["uid"] = json!("old");
    without_uid["targetRef"]["uid"] = json!("");
    let after = wanted(&[replaced, without_uid, pod("deleted", "10.0.0.3")]);
    assert_eq!(changes(after, &before), ["deregister shop/web/east.a"]);
}

#[test]
fn deletion_and_replacement_of_a_pod_cause_a_plan() {
    let pod = |uid: &str| Rc::new(parse(json!({ "metadata": { "name": "a", "uid": uid } })));
    for (new, expected) in [(None, Some("a")), (Some("2"), Some("a")), (Some("1"), None)] {
        let (old, new) = (Some(pod("1")), new.map(pod));
        assert_eq!(changed_pod(&Change { old, new }), expected);
    }
}

#[tokio::test]
async fn taken_incarnation_is_replaced_and_its_lease_is_recognized_and_filled() {
    let pods = [pod("a", "10.0.0.1"), pod("b", "10.0.0.2")];
    let taken = plan_in("uid", wanted(&pods), &[]).registrations[0].lease;
    for reason in [Code::PermissionDenied, Code::InvalidArgument] {
        let message = String::new();
        let error = Error::Refused { reason, message };
        let request = |incarnation| {
            ready(if incarnation == taken {
                Err(error.clone())
            } else {
                Ok(incarnation)
            })
        };
        let granted = job::grant(taken, request).await.unwrap();
        let mut spec = only(wanted(&pods[..1])).spec.into_parts();
        (spec.holder.owner, spec.holder.incarnation) = (Some(args("").cluster_name.owner()), Some(granted));
        let first = instance("east.a", spec, |parts| parts.lease = Some(LeaseId::new(7)));
        let plan = plan_in("uid", wanted(&pods), &[first]);
        assert_eq!(
            plan.describe("shop/web"),
            ["register shop/web/east.b 10.0.0.2:80 enabled"]
        );
        assert_eq!(plan.leases, [(granted, Some(LeaseId::new(7)))].into());
    }
}

#[test]
fn new_version_is_an_update_and_new_address_a_new_instance() {
    let before = registered(wanted(&[pod("a", "10.0.0.1")]), None);
    let (relabelled, _) = translate(&[slice(&[pod("a", "10.0.0.1")])], Some(&json!({})));
    let plan = plan_in("uid", relabelled, &before);
    assert_eq!(plan.describe("shop/web"), ["update shop/web/east.a 10.0.0.1:80"]);
    assert_eq!(InstanceSpec::version(&plan.registrations[0].spec), None);
    let expected = [
        "deregister shop/web/east.a",
        "register shop/web/east.a 10.0.0.9:80 enabled",
    ];
    assert_eq!(changes(wanted(&[pod("a", "10.0.0.9")]), &before), expected);
}

#[test]
fn outdated_instances_are_removed_before_a_lapsed_lease_is_revived() {
    let before = [pod("a", "10.0.0.1"), pod("b", "10.0.0.2"), pod("c", "10.0.0.3")];
    let after = [before[0].clone(), with(before[1].clone(), "zone", json!("z2"))];
    let plan = plan_in(
        "uid",
        wanted(&after),
        &registered(wanted(&before), Some(Liveness::Lapsed)),
    );
    let removed: Vec<&str> = plan.removals.iter().map(|(id, _)| id.as_str()).collect();
    assert_eq!((removed, plan.has_lapsed), (vec!["east.b", "east.c"], true));
}

#[test]
fn large_service_fills_several_leases_and_revokes_emptied_ones() {
    let pods: Vec<Value> = (0..600)
        .map(|n| pod(&format!("p{n:03}"), &format!("10.0.{}.{}", n / 200, n % 200 + 1)))
        .collect();
    let before = registered(wanted(&pods), None);
    let leases = before.chunk_by(|a, b| a.lease() == b.lease());
    assert_eq!(leases.map(<[_]>::len).collect::<Vec<_>>(), [256, 256, 88]);
    let mut after = pods[1..512].to_vec();
    after.push(pod("z", "10.1.0.1"));
    let plan = plan_in("uid", wanted(&after), &before);
    assert_eq!(Some(plan.registrations[0].lease), before[0].spec().holder().incarnation);
    assert_eq!(
        (plan.leases.len(), plan.emptied),
        (2, vec![before[599].lease().unwrap()])
    );
}

#[test]
fn replaced_kubernetes_cluster_does_not_continue_the_leases_of_its_predecessor() {
    let pods = [pod("a", "10.0.0.1")];
    let plan = plan_in("other", wanted(&pods), &registered(wanted(&pods), None));
    assert_eq!((plan.removals.len(), plan.registrations.len()), (1, 1));
    assert_eq!(plan.leases.into_values().collect::<Vec<_>>(), [None]);
}

/// An instance as a client gets it under an override: with the effective values in place of the registered ones.
fn overridden(kind: OverrideKind) -> [ResolvedInstance; 1] {
    let plain = registered(wanted(&[pod("a", "10.0.0.1")]), None).remove(0);
    let mut spec = plain.spec().clone().into_parts();
    let mut availability = Availability::Enabled;
    match kind {
        OverrideKind::Weight => spec.weight = "5".parse().unwrap(),
        OverrideKind::Disable | OverrideKind::ZoneOut => availability = Availability::Disabled,
    }
    let mut instance = instance("east.a", spec, |parts| {
        (parts.lease, parts.availability) = (plain.lease(), availability);
    });
    instance.standing.overrides = [kind].into_iter().collect();
    [instance]
}

#[test]
fn overrides_are_no_changes() {
    for kind in [OverrideKind::Weight, OverrideKind::Disable, OverrideKind::ZoneOut] {
        assert_eq!(
            changes(wanted(&[pod("a", "10.0.0.1")]), &overridden(kind)),
            [""; 0],
            "{kind:?}"
        );
    }
}

#[test]
fn each_change_of_a_pod_is_written_once_behind_an_override() {
    let mut written = Hidden::new();
    let mut writes = |ready: bool| {
        let pod = with(pod("a", "10.0.0.1"), "conditions", json!({ "ready": ready }));
        let mut plan = plan_in("uid", wanted(&[pod]), &overridden(OverrideKind::Disable));
        plan.write_hidden(&written);
        written = plan.hidden;
        plan.availabilities.pop().map(|(_, availability)| availability)
    };
    let expected = [Some(Availability::Enabled), None, Some(Availability::Disabled), None];
    assert_eq!([true, true, false, false].map(&mut writes), expected);
}

#[test]
fn port_for_checks_comes_last_as_in_the_responses_of_members() {
    let ports = json!([{ "name": "health-check", "port": 70 }, { "name": "http", "port": 80 }]);
    let slices: [Rc<Slice>; 1] = [Rc::new(parse(with(
        slice(&[json!({ "addresses": ["10.0.0.1"] })]),
        "ports",
        ports,
    )))];
    assert_eq!(instances::first_of_several_ports(&slices), None);
    let (wanted, _) = instances::of_slices(&args("").cluster_name, &slices, None, |_| None);
    assert_eq!(
        endpoints(&only(wanted)),
        ["http 10.0.0.1:80", "health-check 10.0.0.1:70"]
    );
}
