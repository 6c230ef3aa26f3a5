//! Immutable views of the state.

use quorate_model::{Lifetime, NamespaceName, ServiceName};
use quorate_state::{Command, Mutation, Takeover};

use crate::samples::{Node, key, register, spec_of, web};

fn register_at(namespace: &str, service: &str, id: &str) -> Command {
    let mut key = key(id);
    key.namespace = namespace.parse().expect("valid");
    key.service = service.parse().expect("valid");
    Command::Mutate(Mutation::Register {
        key,
        spec: spec_of(80, "", 0),
        takeover: Takeover::Forbidden,
        lifetime: Lifetime::Persistent,
        registered_at_ms: 0,
    })
}

#[test]
fn unchanged_objects_are_shared_between_views() {
    let mut node = Node::bootstrapped();
    node.apply(&register_at("default", "api", "a"));
    node.apply(&register("a", spec_of(80, "", 0)));
    node.apply(&register("b", spec_of(80, "", 0)));
    let view = node.state.clone();
    node.apply(&register("b", spec_of(81, "", 0)));

    let api = register_at("default", "api", "a");
    let Command::Mutate(Mutation::Register { key: api, .. }) = api else {
        panic!("not a registration");
    };
    let shared = |key| std::sync::Arc::ptr_eq(&view.instance(&key).unwrap(), &node.state.instance(&key).unwrap());
    assert!(shared(key("a")));
    assert!(!shared(key("b")));
    let service = |state: &quorate_state::State| state.service(&api.service_key()).unwrap();
    assert!(std::sync::Arc::ptr_eq(&service(&view), &service(&node.state)));
}

#[test]
fn services_and_instances_are_sorted_by_key() {
    let mut node = Node::bootstrapped();
    for (namespace, service, id) in [
        ("b", "web", "a"),
        ("b", "api", "a"),
        ("b", "-", "a"),
        ("b.", "web", "a"),
        ("a", "zoo", "a"),
        ("b", "web", "Z"),
        ("b", "web", "1"),
    ] {
        node.apply(&register_at(namespace, service, id));
    }
    let names = |namespace: &str| -> Vec<String> {
        let namespace: NamespaceName = namespace.parse().unwrap();
        let services = node.state.services(&namespace);
        services.map(|service| service.key().service.to_string()).collect()
    };
    assert_eq!(names("b"), ["-", "api", "web"]);
    let (b, api) = ("b".parse().unwrap(), "api".parse().unwrap());
    let after_api = node.state.services_after(&b, Some(&api));
    let after_api: Vec<_> = after_api.map(|service| service.key().service.as_str()).collect();
    assert_eq!(after_api, ["web"]);
    assert_eq!(names("a"), ["zoo"]);
    assert_eq!(names("c"), [""; 0]);

    let mut web = web();
    web.namespace = "b".parse().unwrap();
    web.service = ServiceName::try_from("web").unwrap();
    let service = node.state.service(&web).unwrap();
    let ids: Vec<&str> = service.instances().map(|instance| instance.key().id.as_str()).collect();
    assert_eq!(ids, ["1", "Z", "a"]);
    let after = service.instances_after(Some(&"Z".parse().unwrap()));
    assert_eq!(
        after.map(|instance| instance.key().id.as_str()).collect::<Vec<_>>(),
        ["a"]
    );
}
