//! Tests of the planned objects, and of the requests of jobs.

use std::rc::Rc;

use jiff::SignedDuration;
use quorate_client::model::{SpecParts, Weight};
use serde_json::{Value, json};

use super::{
    plan::{ObjectChange, Plan},
    *,
};
use crate::{
    testing::{Server, args, instance, name, parse, reasons, spec},
    worker::Done,
};

/// The objects of one service in Kubernetes, and the inputs of its plan.
struct World {
    args: Args,
    service: ServiceName,
    cluster_id: ClusterId,
    now: Timestamp,
    exports: usize,
    object: Option<Value>,
    slices: Vec<Value>,
    skipped: Vec<Reason>,
}

impl World {
    fn new(flags: &str) -> Self {
        Self {
            args: args(flags),
            service: name("web"),
            cluster_id: ClusterId::new(1),
            now: Timestamp::UNIX_EPOCH,
            exports: 0,
            object: None,
            slices: Vec::new(),
            skipped: Vec::new(),
        }
    }

    /// A world in which the instances are exported.
    fn with(flags: &str, instances: &[ResolvedInstance]) -> Self {
        let mut world = Self::new(flags);
        world.sync(instances);
        world
    }

    fn plan(&self, instances: &[ResolvedInstance]) -> Plan {
        let context = Context {
            args: &self.args,
            namespace: &"shop".parse().unwrap(),
            service: &self.service,
            cluster_id: self.cluster_id,
            now: self.now,
            exports: self.exports,
        };
        let object = self.object.clone().map(|object| Rc::new(parse(object)));
        let slices: Vec<_> = self.slices.iter().map(|slice| Rc::new(parse(slice.clone()))).collect();
        plan::plan(
            &context,
            &instances.iter().collect::<Vec<_>>(),
            object.as_ref(),
            &slices,
        )
    }

    /// Applies a plan, and returns its changes, such as `create object, create 2` for a slice with two endpoints.
    fn sync(&mut self, instances: &[ResolvedInstance]) -> String {
        let plan = self.plan(instances);
        self.skipped = reasons(&plan.skipped);
        let mut changes: Vec<_> = plan
            .object
            .iter()
            .map(|change| format!("{} object", change.verb()))
            .collect();
        match plan.object {
            Some(ObjectChange::Create(mut object)) => {
                object["metadata"]["uid"] = json!("uid");
                self.object = Some(object);
            }
            Some(ObjectChange::Update(patch)) => merge(self.object.as_mut().unwrap(), &patch),
            Some(ObjectChange::Delete(_)) => self.object = None,
            None => {}
        }
        for draft in plan.slices {
            changes.push(format!("{} {}", draft.verb(), draft.endpoints.len()));
            self.slices.retain(|slice| slice["metadata"]["name"] != draft.name);
            if !draft.endpoints.is_empty() {
                let mut slice = job::slice_body(&self.args.cluster_name, &self.service, &draft, "uid");
                slice["metadata"]["resourceVersion"] = json!("1");
                self.slices.push(slice);
            }
        }
        let again = self.plan(instances);
        assert!(
            again.object.is_none() && again.slices.is_empty(),
            "not stable: {again:?}"
        );
        changes.join(", ")
    }

    fn spec(&mut self) -> &mut Value {
        &mut self.object.as_mut().unwrap()["spec"]
    }

    async fn run_job(&self, server: &Server, instances: &[ResolvedInstance]) -> Done<Effect> {
        let job = Job {
            cluster: self.args.cluster_name.clone(),
            service: self.service.clone(),
            objects: server.collection(Kind::Service),
            slices: server.collection(Kind::Slice),
            recheck_at: None,
        };
        job.run(self.plan(instances)).await
    }
}

fn merge(target: &mut Value, patch: &Value) {
    match patch.as_object() {
        Some(fields) => fields.iter().for_each(|(key, value)| merge(&mut target[key], value)),
        None => *target = patch.clone(),
    }
}

/// An instance for each list of endpoints.
fn instances(endpoints: &[&str]) -> Vec<ResolvedInstance> {
    let specs = endpoints.iter().map(|endpoints| spec(endpoints));
    of_specs(specs)
}

fn of_specs(specs: impl IntoIterator<Item = SpecParts>) -> Vec<ResolvedInstance> {
    let numbered = specs.into_iter().enumerate();
    numbered
        .map(|(n, spec)| instance(&format!("i{n}"), spec, |_| {}))
        .collect()
}

fn many(count: usize) -> Vec<ResolvedInstance> {
    of_specs((0..count).map(|n| spec(&format!("10.0.{}.{}:80", n / 200, n % 200 + 1))))
}

/// Instances that need one slice each.
fn with_dynamic_ports(count: usize) -> Vec<ResolvedInstance> {
    of_specs((0..count).map(|n| spec(&format!("10.0.0.1:{}", n + 1_000))))
}

fn port(name: &str, number: u16, protocol: &str) -> Value {
    json!({ "name": name, "port": number, "protocol": protocol })
}

#[test]
fn instances_get_a_slice_for_each_address_family_and_port_number() {
    let mut world = World::new("");
    let all = instances(&[
        "http://10.0.0.1:81",
        "http://10.0.0.2:82",
        "http://10.0.0.3:82",
        "http://fd00::1:82",
    ]);
    assert_eq!(world.sync(&all), "create object, create 1, create 2, create 1");
    assert_eq!(*world.spec(), json!({ "ports": [port("http", 82, "TCP")] }));
    assert_eq!(world.slices[0]["ports"], json!([port("http", 81, "TCP")]));
    assert_eq!(world.slices[2]["addressType"], "IPv6");
    assert_eq!(world.sync(&all[1..]), "delete 0");
}

#[test]
fn change_of_a_large_service_writes_one_slice() {
    let (mut world, all) = (World::new(""), many(1_251));
    world.sync(&all[..1_250]);
    assert_eq!(world.slices.len(), 13);
    assert_eq!(world.sync(&all[1..]), "update 100");
    assert_eq!(world.sync(&all[2..]), "update 99");
}

#[test]
fn addresses_that_kubernetes_refuses_and_the_weight_0_are_skipped() {
    let bad = [
        "127.0.0.1:80",
        "169.254.1.1:80",
        "::1:80",
        "fe80::1:80",
        "::ffff:127.0.0.1:80",
        "db.example.com:80",
    ];
    let mut specs: Vec<SpecParts> = bad
        .into_iter()
        .chain(["10.0.0.1:80", "10.0.0.2:80"])
        .map(spec)
        .collect();
    specs[7].weight = "0".parse::<Weight>().unwrap();
    let mut world = World::new("");
    assert_eq!(world.sync(&of_specs(specs)), "create object, create 1");
    assert_eq!(world.slices[0]["endpoints"][0]["addresses"], json!(["10.0.0.1"]));
    assert_eq!(world.skipped, [Reason::InvalidAddress; 6]);
}

#[test]
fn invalid_and_reserved_names_are_skipped() {
    for invalid in [
        "Web",
        "a.b",
        "a_b",
        "1web",
        "kubernetes",
        "kubernetes-service",
        &"a".repeat(64),
    ] {
        let mut world = World::new("");
        world.service = name(invalid);
        assert_eq!(world.sync(&many(1)), "", "{invalid}");
        assert_eq!(world.skipped, [Reason::InvalidName], "{invalid}");
    }
}

#[test]
fn ports_get_unique_names_and_numbers() {
    let all = instances(&[
        "My_RPC://10.0.0.1:90 My_RPC://10.0.0.1:91 udp://10.0.0.1:53 dns://10.0.0.1:53",
        "10.0.0.2:90",
    ]);
    let mut world = World::with("", &all);
    let ports = [
        port("dns", 53, "TCP"),
        port("my-rpc", 90, "TCP"),
        port("my-rpc-2", 91, "TCP"),
        port("udp", 53, "UDP"),
    ];
    assert_eq!(world.spec()["ports"], json!(ports));
    assert_eq!(world.slices[1]["ports"], json!([port("my-rpc", 90, "TCP")]));
}

#[test]
fn port_keeps_its_number_and_the_settings_of_an_operator() {
    let mut world = World::with("", &instances(&["http://10.0.0.1:8080"]));
    let edited = json!({ "name": "http", "port": 80, "appProtocol": "http" });
    world.spec()["ports"][0] = edited.clone();
    world.sync(&instances(&["http://10.0.0.1:9090 grpc://10.0.0.1:9000"]));
    assert_eq!(world.spec()["ports"], json!([edited, port("grpc", 9000, "TCP")]));
}

#[test]
fn ports_above_the_limit_are_skipped() {
    let specs = (1..=65).map(|n| spec(&format!("p{n}://10.0.0.1:{n}")));
    let mut world = World::with("", &of_specs(specs));
    assert_eq!(world.spec()["ports"].as_array().unwrap().len(), 64);
    assert_eq!(world.skipped, [Reason::Limit]);
}

#[test]
fn foreign_service_is_reported_and_never_changed() {
    let labels = json!({ "app.kubernetes.io/managed-by": "quorate-kubernetes", "quorate.io/cluster": "west" });
    for metadata in [json!({}), json!({ "labels": labels })] {
        let mut world = World::new("--keep-empty 0s");
        world.object = Some(json!({ "metadata": metadata }));
        assert_eq!(
            (world.sync(&many(1)), &world.skipped),
            (String::new(), &vec![Reason::Foreign])
        );
        assert_eq!((world.sync(&[]), world.skipped.len()), (String::new(), 0));
        world.args = args("--purge");
        assert_eq!(world.sync(&many(1)), "");
    }
}

#[test]
fn export_that_gets_a_selector_loses_only_its_slices() {
    let mut world = World::with("", &many(1));
    world.spec()["selector"] = json!({ "app": "web" });
    assert_eq!(world.sync(&many(1)), "delete 0");
}

#[test]
fn empty_export_keeps_its_service_for_a_day_since_it_was_last_emptied() {
    let mut world = World::with("", &many(1));
    assert_eq!(world.sync(&[]), "update object, delete 0");
    world.now += SignedDuration::from_hours(23);
    assert_eq!(world.sync(&many(1)), "update object, create 1");
    world.sync(&[]);
    world.now += SignedDuration::from_hours(23);
    assert_eq!(world.sync(&[]), "");
    assert_eq!(world.plan(&[]).recheck_after, Some(Duration::from_hours(1)));
    world.now += SignedDuration::from_hours(1);
    assert_eq!(world.sync(&[]), "delete object");
}

#[test]
fn another_quorate_cluster_changes_exports_only_after_it_is_accepted() {
    let mut world = World::with("", &many(2));
    world.cluster_id = ClusterId::new(2);
    for flags in [String::new(), format!("--accept-cluster {}", ClusterId::new(3))] {
        world.args = args(&flags);
        assert_eq!(
            (world.sync(&[]), &world.skipped),
            (String::new(), &vec![Reason::ClusterChanged])
        );
    }
    world.args = args(&format!("--accept-cluster {}", world.cluster_id));
    assert_eq!(world.sync(&many(1)), "update object, update 1");
    world.args = args("");
    assert_eq!(world.sync(&many(2)), "update 2");
}

#[test]
fn purge_deletes_the_export_of_any_quorate_cluster() {
    let mut world = World::with("", &many(1));
    (world.args, world.cluster_id) = (args("--purge"), ClusterId::new(2));
    assert_eq!(world.sync(&many(1)), "delete object, delete 0");
}

#[test]
fn limited_purge_keeps_the_exports_that_do_not_match() {
    let mut world = World::with("", &many(1));
    (world.args.purge, world.args.only_matching) = (true, true);
    for (pattern, changes) in [
        ("shop/db*", ""),
        ("other/web", ""),
        ("shop/w*", "delete object, delete 0"),
    ] {
        world.args.export = vec![pattern.parse().unwrap()];
        assert_eq!(world.sync(&[]), changes, "{pattern}");
    }
}

#[test]
fn service_entry_has_weights_localities_and_versions() {
    let (mut first, mut second) = (
        spec("grpc://10.0.0.1:9000"),
        spec("grpc://10.0.0.2:9001 udp://10.0.0.2:53"),
    );
    (first.locality.region, first.locality.zone) = ("eu".parse().ok(), "a".parse().ok());
    (first.version, first.weight) = ("1.4.0".parse().ok(), "30".parse().unwrap());
    second.version = Some("1.4.0+build".parse().unwrap());
    let mut world = World::new("--export-as service-entry");
    assert_eq!(world.sync(&of_specs([first, second])), "create object");
    let first = json!({
        "address": "10.0.0.1", "ports": { "grpc": 9000 }, "weight": 30, "locality": "eu/a",
        "labels": { "version": "1.4.0" },
    });
    let expected = json!({
        "hosts": ["web.service.shop.ns.quorate"],
        "location": "MESH_EXTERNAL",
        "resolution": "STATIC",
        "ports": [{ "name": "grpc", "number": 9000, "protocol": "GRPC" }],
        "endpoints": [first, { "address": "10.0.0.2", "ports": { "grpc": 9001 }, "weight": 100 }],
    });
    assert_eq!(*world.spec(), expected);
    assert_eq!(world.skipped, [Reason::InvalidValue; 2]);
    assert_eq!(world.sync(&[]), "update object");
    assert_eq!(world.spec()["endpoints"], json!([]));
}

#[test]
fn service_entry_stays_within_the_limit_of_its_schema() {
    let mut world = World::with("--export-as service-entry", &many(4_097));
    assert_eq!(world.spec()["endpoints"].as_array().unwrap().len(), 4_096);
    assert_eq!(world.skipped, [Reason::Limit]);
}

#[test]
fn watched_prefix_covers_all_patterns() {
    let prefix = |patterns: &[&str]| {
        let patterns: Vec<ExportPattern> = patterns.iter().map(|text| text.parse().unwrap()).collect();
        common_prefix(&patterns).to_owned()
    };
    assert_eq!(prefix(&["a/db-1", "a/db-2*", "a/db"]), "db");
    assert_eq!(prefix(&["a/db", "a/*"]), "");
}

#[tokio::test]
async fn job_adds_no_slice_to_a_service_that_another_writer_has_just_created() {
    let server = Server::default();
    server.fail(409, "services \"web\" already exists");
    let done = World::new("").run_job(&server, &many(1)).await;
    assert_eq!((done.writes, reasons(&done.failures)), (0, vec![Reason::Conflict]));
    assert_eq!(server.requests().len(), 1);
}

#[tokio::test]
async fn job_makes_the_new_service_the_owner_and_continues_after_a_refused_slice() {
    let server = Server::default();
    server.respond(json!({ "metadata": { "name": "web", "uid": "new" } }));
    server.fail(403, "exceeded quota");
    server.respond(json!({}));
    let done = World::new("").run_job(&server, &many(101)).await;
    assert_eq!((done.writes, reasons(&done.failures)), (2, vec![Reason::Refused]));
    let (request, slice) = server.requests().pop().unwrap();
    assert!(request.starts_with("POST /apis/discovery.k8s.io/v1/namespaces/shop/endpointslices"));
    assert_eq!(slice["metadata"]["ownerReferences"][0]["uid"], "new");
}

#[tokio::test]
async fn job_changes_and_deletes_objects_only_at_the_version_that_was_read() {
    let mut world = World::with("", &many(1));
    world.object.as_mut().unwrap()["metadata"]["resourceVersion"] = json!("7");
    let server = Server::default();
    server.respond(json!({}));
    server.fail(404, "not found");
    assert_eq!(world.run_job(&server, &[]).await.failures, []);
    let requests = server.requests();
    assert_eq!(requests[0].1["metadata"]["resourceVersion"], "7");
    assert_eq!(requests[1].1["preconditions"]["resourceVersion"], "1");
}

#[tokio::test]
async fn failed_creations_do_not_block_a_deletion() {
    for (code, reason) in [(403, Reason::Refused), (500, Reason::ServerError)] {
        let all = with_dynamic_ports(6);
        let (world, server) = (World::with("", &all[..1]), Server::default());
        for _ in 0..3 {
            server.fail(code, "no");
        }
        server.respond(json!({}));
        let done = world.run_job(&server, &all[1..]).await;
        assert_eq!((done.writes, reasons(&done.failures)), (1, vec![reason; 3]));
        assert!(server.requests()[3].0.starts_with("DELETE"));
    }
}

#[test]
fn slices_above_the_limit_are_skipped_and_existing_slices_stay() {
    let all = with_dynamic_ports(slices::SLICES_MAX + 2);
    let mut world = World::with("", &all[2..]);
    assert_eq!((world.slices.len(), world.skipped.len()), (slices::SLICES_MAX, 0));
    assert_eq!(
        (world.sync(&all), &world.skipped),
        (String::new(), &vec![Reason::Limit])
    );
    assert_eq!(world.plan(&all).instances, slices::SLICES_MAX);
    assert_eq!(world.sync(&all[..=slices::SLICES_MAX]), "create 1, delete 0");
}

#[test]
fn full_namespace_gets_no_new_export_and_keeps_updating_the_existing_ones() {
    let mut world = World::new("");
    world.exports = plan::EXPORTS_MAX;
    assert_eq!(
        (world.sync(&many(1)), &world.skipped),
        (String::new(), &vec![Reason::Limit])
    );
    assert!(world.plan(&many(1)).recheck_after.is_some());
    world.exports -= 1;
    assert_eq!(world.sync(&many(1)), "create object, create 1");
    world.exports += 1;
    assert_eq!(world.sync(&many(2)), "update 2");
}

#[test]
fn purge_names_the_finalizers_that_keep_an_export() {
    let mut world = World::with("", &many(1));
    world.args = args("--purge");
    // A second purge finds the object that the first one has marked.
    for change in [
        json!({ "finalizers": ["example.com/x"] }),
        json!({ "deletionTimestamp": "now" }),
    ] {
        merge(&mut world.object.as_mut().unwrap()["metadata"], &change);
        assert!(world.plan(&[]).skipped[0].message.ends_with("finished: example.com/x"));
    }
}
