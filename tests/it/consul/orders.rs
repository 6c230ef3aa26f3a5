//! Random concurrent requests of three hosts through three members, while leaders are killed.
//!
//! Requests are sent in rounds. The responses of a round, and the services after it, must be those of some order of its
//! requests. A request with an unknown outcome may take effect later, or never.

use std::{
    collections::{BTreeMap, BTreeSet},
    panic::AssertUnwindSafe,
    time::Duration,
};

use futures::{FutureExt as _, future::join_all};
use quorate_tests::{Cluster, report_figure, seed};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{api, put, start};
use crate::http::client::HttpApi;

const REQUESTS_PER_ROUND: usize = 8;

/// The rounds between two killed leaders. Requests with an unknown outcome have ended long before the next one.
const ROUNDS_PER_LEADER: usize = 25;

/// The services: one on each host, all with the same id, and one that the hosts share as its NAT gateway.
const SUBJECTS: u8 = 4;
const RELAYED: u8 = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Request {
    Register { name: &'static str, tag: u16 },
    Deregister,
    AddCheck(u8),
    RemoveCheck(u8),
    Report(u8, bool),
    Maintain(bool),
}

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Service {
    name: String,
    tag: u16,
    /// Whether each check passes.
    checks: BTreeMap<u8, bool>,
    is_in_maintenance: bool,
}

/// A possible state of a subject, with the requests that may still take effect.
type Possible = (Option<Service>, Vec<Request>);

impl Request {
    fn random(rng: &mut SmallRng, subject: u8) -> Self {
        let (check, names) = (
            rng.random_range(0..3),
            if subject == RELAYED {
                ["nat"; 4]
            } else {
                ["web", "web", "web", "api"]
            },
        );
        match rng.random_range(0..12) {
            0..3 => Self::Register {
                name: names[rng.random_range(0..4)],
                tag: rng.random(),
            },
            3 => Self::Deregister,
            4..7 => Self::AddCheck(check),
            7 => Self::RemoveCheck(check),
            8..11 => Self::Report(check, rng.random()),
            _ => Self::Maintain(rng.random()),
        }
    }

    /// Whether the request has succeeded; none if that is unknown.
    async fn send(self, api: &HttpApi, subject: u8) -> Option<bool> {
        let (id, address) = if subject == RELAYED {
            ("nat", "10.0.0.5")
        } else {
            ("web", "")
        };
        let (path, body) = match self {
            Self::Register { name, tag } => (
                "service/register".to_owned(),
                json!({ "Name": name, "ID": id, "Address": address, "Port": 80, "Tags": [tag.to_string()] }),
            ),
            Self::Deregister => (format!("service/deregister/{id}"), Value::Null),
            Self::AddCheck(check) => (
                "check/register".to_owned(),
                json!({ "Name": format!("{id}-{check}"), "ServiceID": id, "TTL": format!("{}h", check + 1) }),
            ),
            Self::RemoveCheck(check) => (format!("check/deregister/{id}-{check}"), Value::Null),
            Self::Report(check, passes) => (
                format!("check/{}/{id}-{check}", if passes { "pass" } else { "fail" }),
                Value::Null,
            ),
            Self::Maintain(enable) => (format!("service/maintenance/{id}?enable={enable}"), Value::Null),
        };
        // The client panics if its member is killed.
        let (status, text) = AssertUnwindSafe(put(api, &format!("/v1/agent/{path}"), body))
            .catch_unwind()
            .await
            .ok()?;
        let is_unknown_id = status == 404 || text.contains("does not exist");
        assert!(
            status == 200 || is_unknown_id || status == 429 || status >= 500,
            "{path}: {status} {text}"
        );
        (status == 200 || is_unknown_id).then_some(status == 200)
    }

    /// Applies the request to the model, and returns whether it succeeds.
    fn apply(self, state: &mut Option<Service>) -> bool {
        match (self, state.as_mut()) {
            (Self::Register { name, tag }, _) => {
                let same = state.take().unwrap_or_default();
                *state = Some(Service {
                    name: name.to_owned(),
                    tag,
                    ..same
                });
            }
            (_, None) => return false,
            (Self::Deregister, Some(_)) => *state = None,
            (Self::AddCheck(check), Some(service)) => drop(service.checks.entry(check).or_default()),
            (Self::RemoveCheck(check), Some(service)) => return service.checks.remove(&check).is_some(),
            (Self::Report(check, passes), Some(service)) => {
                return service.checks.get_mut(&check).map(|status| *status = passes).is_some();
            }
            (Self::Maintain(enable), Some(service)) => service.is_in_maintenance = enable,
        }
        true
    }
}

/// The states after all orders of `answered` that give its responses, with any of the unknown requests in between.
fn explore(before: BTreeSet<Possible>, answered: &[(Request, bool)]) -> BTreeSet<Possible> {
    let mut open: Vec<_> = before
        .into_iter()
        .map(|possible| (possible, answered.to_vec()))
        .collect();
    let mut seen = BTreeSet::new();
    while let Some(next) = open.pop() {
        if !seen.insert(next.clone()) {
            continue;
        }
        let ((state, unknown), left) = next;
        for index in 0..left.len() {
            let (mut state, mut left) = (state.clone(), left.clone());
            let (request, succeeded) = left.remove(index);
            if request.apply(&mut state) == succeeded {
                open.push(((state, unknown.clone()), left));
            }
        }
        for index in 0..unknown.len() {
            let (mut state, mut unknown) = (state.clone(), unknown.clone());
            unknown.remove(index).apply(&mut state);
            open.push(((state, unknown), left.clone()));
        }
    }
    seen.into_iter()
        .filter(|(_, left)| left.is_empty())
        .map(|(possible, _)| possible)
        .collect()
}

/// The services by their subjects.
async fn read(api: &HttpApi) -> BTreeMap<u8, Service> {
    let mut found = BTreeMap::new();
    for name in ["web", "api", "nat"] {
        let entries = loop {
            let reply = api.get(&format!("/v1/health/service/{name}")).await;
            if reply.status.is_success() {
                break reply.json();
            }
        };
        for entry in entries.as_array().unwrap() {
            let last_digit = |text: &Value| text.as_str().unwrap().bytes().last().unwrap() - b'0';
            let checks = entry["Checks"].as_array().unwrap().iter();
            let service = Service {
                name: name.to_owned(),
                tag: entry["Service"]["Tags"][0].as_str().unwrap().parse().unwrap(),
                is_in_maintenance: checks.clone().any(|check| check["Type"] == "maintenance"),
                checks: (checks.filter(|check| check["Type"] == "ttl"))
                    .map(|check| (last_digit(&check["CheckID"]), check["Status"] == "passing"))
                    .collect(),
            };
            let subject = if name == "nat" {
                RELAYED
            } else {
                last_digit(&entry["Node"]["Node"])
            };
            assert_eq!(
                found.insert(subject, service),
                None,
                "{subject} is registered twice: {entries}"
            );
        }
    }
    found
}

/// Sends the requests of a round, and returns them with their subjects and results.
async fn send_round(cluster: &Cluster, rng: &mut SmallRng, kills_leader: bool) -> Vec<(u8, Request, Option<bool>)> {
    let subjects = [rng.random_range(0..SUBJECTS), rng.random_range(0..SUBJECTS)];
    let requests = (0..REQUESTS_PER_ROUND).map(|number| {
        let subject = subjects[number % 2];
        let host = if subject == RELAYED {
            rng.random_range(0..RELAYED)
        } else {
            subject
        };
        let api = api(cluster, rng.random_range(1..=3)).with_source([127, 0, 0, 70 + host]);
        let request = Request::random(rng, subject);
        async move { (subject, request, request.send(&api, subject).await) }
    });
    let sending = join_all(requests.collect::<Vec<_>>());
    if !kills_leader {
        return sending.await;
    }
    let (leader, delay) = (cluster.leader().await, Duration::from_millis(rng.random_range(0..40)));
    let (results, ()) = tokio::join!(sending, sleep(delay).map(|()| leader.kill()));
    leader.start();
    for member in cluster.members() {
        member.wait_ready().await;
    }
    results
}

async fn check_orders(leaders: usize) {
    let (cluster, mut rng) = (start(3, "").await, SmallRng::seed_from_u64(seed()));
    let mut possible = vec![BTreeSet::from([Possible::default()]); SUBJECTS.into()];
    let (rounds, mut unknown_count) = ((leaders + 1) * ROUNDS_PER_LEADER, 0);
    for round in 0..rounds {
        let kills_leader = round > 0 && round % ROUNDS_PER_LEADER == 0;
        let results = send_round(&cluster, &mut rng, kills_leader).await;
        let found = read(&api(&cluster, rng.random_range(1..=3))).await;
        for (subject, possible) in (0..).zip(&mut possible) {
            let own = results.iter().filter(|result| result.0 == subject);
            let answered: Vec<_> = own
                .clone()
                .filter_map(|(_, request, result)| Some((*request, (*result)?)))
                .collect();
            let unknown: Vec<_> = own.filter(|result| result.2.is_none()).map(|result| result.1).collect();
            unknown_count += unknown.len();
            let before = possible.iter().map(|(state, earlier)| {
                (
                    state.clone(),
                    [if kills_leader { &[][..] } else { earlier }, &unknown].concat(),
                )
            });
            let mut after = explore(before.collect(), &answered);
            after.retain(|(state, _)| state.as_ref() == found.get(&subject));
            let now = found.get(&subject);
            assert!(
                !after.is_empty(),
                "round {round}: no order of {answered:?} and {unknown:?} leads from {possible:?} to {now:?}"
            );
            *possible = after;
        }
    }
    let requests = rounds * REQUESTS_PER_ROUND;
    assert!(
        unknown_count < requests / 5,
        "{unknown_count} of {requests} requests have failed"
    );
    report_figure(format_args!(
        "{requests} requests, {unknown_count} with an unknown outcome, {leaders} killed leaders"
    ));
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn concurrent_requests_have_the_result_of_some_order() {
    check_orders(1).await;
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn concurrent_requests_have_the_result_of_some_order_through_many_leaders() {
    check_orders(19).await;
}
