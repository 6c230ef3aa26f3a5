//! The order of comparisons and responses.

#[expect(dead_code, reason = "the tests of the state machine use the other samples")]
#[path = "../../../../state/tests/it/samples.rs"]
mod samples;

use std::iter;

use self::samples::{Node, parts, register, spec, web};
use super::*;

/// A queue, and a state in which only the service `web` is large.
struct Queue {
    outdated: OutdatedServices<(), ()>,
    state: ReadableCatalog,
}

impl Queue {
    fn of(services: &[&str]) -> Self {
        let mut node = Node::bootstrapped();
        for id in 0..20 {
            node.apply(&register(&id.to_string(), spec(parts(80))));
        }
        let (outdated, state) = (OutdatedServices::default(), ReadableCatalog::of_state(node.state));
        let mut queue = Self { outdated, state };
        queue.add(services);
        queue
    }

    fn add(&mut self, services: &[&str]) {
        self.outdated.add(services.iter().map(|it| key(it)), || (), |()| {});
    }

    /// `None` if the request does not have to wait.
    fn wait(&mut self, patterns: &str, name: Option<&str>) -> Option<oneshot::Receiver<()>> {
        let patterns = patterns.split(' ').map(|it| format!("default/{it}").parse().unwrap());
        let needed = NeededServices {
            among: ReadableServices::matching(patterns),
            named: name.map(|name| vec![key(name)]),
        };
        let (sender, receiver) = oneshot::channel();
        let returned = self.outdated.wait(needed, sender, &self.state);
        returned.is_none().then_some(receiver)
    }

    /// The name of the compared service, or `respond`.
    fn turn(&mut self) -> Option<String> {
        Some(match self.outdated.next_turn(&self.state)? {
            Turn::Compare(key, ()) => key.service.to_string(),
            Turn::Respond(_) => "respond".to_owned(),
        })
    }

    fn rest(&mut self) -> String {
        iter::from_fn(|| self.turn()).collect::<Vec<_>>().join(" ")
    }
}

fn key(service: &str) -> ServiceKey {
    let service = service.parse().unwrap();
    ServiceKey { service, ..web() }
}

#[test]
fn request_waits_only_for_its_services_and_these_come_first() {
    for (pattern, name, expected) in [
        ("b*", None, Some("b1 b2 respond B1 a c")),
        ("*", Some("B1"), Some("b1 B1 respond a b2 c")),
        ("b*", Some("B1"), Some("b1 respond B1 a b2 c")),
        ("*", None, Some("B1 a b1 b2 c respond")),
        ("a ab b* b2 c", None, Some("a b1 b2 c respond B1")),
        ("d*", None, None),
        ("*", Some("b"), None),
        ("a", Some("c"), None),
    ] {
        let mut queue = Queue::of(&["a", "B1", "b1", "b2", "c"]);
        let request = queue.wait(pattern, name);
        assert_eq!(request.as_ref().map(|_| queue.rest()).as_deref(), expected);
    }
}

#[test]
fn services_that_keep_changing_starve_neither_requests_nor_other_services() {
    for has_request in [true, false] {
        let mut queue = Queue::of(&["a", "b"]);
        let _request = has_request.then(|| queue.wait("*", None));
        let turns = [(); 3].map(|()| {
            queue.add(&["a"]);
            queue.turn().unwrap()
        });
        assert_eq!(turns, ["a", "b", if has_request { "respond" } else { "a" }]);
    }
}

#[test]
fn request_with_overlapping_patterns_passes_each_service_once() {
    let mut queue = Queue::of(&["abc"]);
    let _request = queue.wait("a* ab* abc", None);
    let turns = [(); 2].map(|()| {
        queue.add(&["abc"]);
        queue.turn().unwrap()
    });
    assert_eq!(turns, ["abc", "respond"]);
}

#[test]
fn small_services_overtake_a_large_service_without_starving_it() {
    let mut queue = Queue::of(&["web"]);
    let mut requests = vec![queue.wait("web", None)];
    let turns = (0..100).map(|_| {
        queue.add(&["small"]);
        requests.push(queue.wait("small", None));
        [(); 2].map(|()| queue.turn().unwrap())
    });
    let turns: Vec<_> = turns.flatten().collect();
    assert_eq!(turns[..2], ["small", "respond"]);
    assert!(turns.iter().any(|it| it == "web"));
}

#[test]
fn request_whose_client_has_left_takes_no_turn() {
    let mut queue = Queue::of(&["a", "b"]);
    drop(queue.wait("b", None));
    assert_eq!(queue.rest(), "a b");
    assert!(queue.outdated.is_idle());
}
