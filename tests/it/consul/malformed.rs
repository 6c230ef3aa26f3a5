//! Malformed requests.

use quorate_tests::{resident, seed};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng, seq::IndexedRandom as _};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use super::{address, api, passing, register, script, start};

/// How often each request of the comparison is damaged.
const ROUNDS: usize = 2;

/// The growth of a member in KiB. Its storage and the code that runs for the first time take a part of it.
const GROWTH_MAX: u64 = 128 << 10;

fn damage_bytes(bytes: &mut Vec<u8>, random: &mut SmallRng) {
    for _ in 0..random.random_range(1..4) {
        let place = random.random_range(0..bytes.len());
        match random.random_range(0..5) {
            0 => bytes.truncate(place.max(1)),
            1 => drop(bytes.splice(place..place, vec![random.random(); 100_000])),
            _ => bytes[place] = random.random(),
        }
    }
}

/// Replaces some values, so that the body is still JSON and reaches the handlers.
fn damage_values(value: &mut Value, random: &mut SmallRng) {
    let odd = json!([null, -1, 1e300, "", "\0", "x--_", ":", "é".repeat(300), "9999999h", [], [null], {}, { "": {} }]);
    if random.random_ratio(1, 6) {
        value.clone_from(odd.as_array().unwrap().choose(random).unwrap());
    } else if let Value::Object(fields) = value {
        fields.values_mut().for_each(|value| damage_values(value, random));
    } else if let Value::Array(values) = value {
        for value in values {
            damage_values(value, random);
        }
    }
}

#[tokio::test]
#[ignore = "long: limits"]
async fn malformed_requests_do_not_affect_others() {
    let cluster = start(1, "").await;
    let api = api(&cluster, 1);
    register(&api.with_source([127, 0, 0, 71]), json!({ "name": "bystander" })).await;
    let before = resident(&cluster)[0];
    let mut random = SmallRng::seed_from_u64(seed());
    // Members would probe the damaged addresses of checks.
    let mut requests = script::requests();
    requests.retain(|request| !request.line.contains("Interval"));
    for request in (0..ROUNDS).flat_map(|_| &requests) {
        let line = script::expand_repetitions(request.line);
        let [method, path, body] = script::parts(&line);
        let len = body.len();
        let mut bytes =
            format!("{method} {path} HTTP/1.1\r\nHost: x\r\nContent-Length: {len}\r\n\r\n{body}").into_bytes();
        damage_bytes(&mut bytes, &mut random);
        let mut connection = TcpStream::connect(address(&cluster, 1)).await.unwrap();
        // The member may reset the connection at any time.
        let _sent = (connection.write_all(&bytes).await, connection.shutdown().await);
        let _closed = connection.read_to_end(&mut Vec::new()).await;
        if let Ok(mut body @ (Value::Object(_) | Value::Array(_))) = serde_json::from_str(body) {
            damage_values(&mut body, &mut random);
            let reply = api.send(method, path, body.to_string()).await;
            assert!(reply.status.is_success() || !reply.body.is_empty(), "{path} {body}");
        }
    }
    api.get("/v1/health/state/any").await.ok();
    assert_eq!(passing(&api, "bystander").await, ["bystander"]);
    let log = cluster.member(1).log();
    assert!(!log.contains("panic"), "{log}");
    let after = resident(&cluster)[0];
    assert!(after < before + GROWTH_MAX, "from {before} to {after} KiB");
}
