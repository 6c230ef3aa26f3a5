//! Resolve with its filters and pages, and picks, by gRPC from real members.

use std::collections::BTreeMap;

use quorate_client::Client;
use quorate_model::{
    Availability, AvailabilitySet, Consistency, Filter, InstanceId, InstanceKey, Locality, Metadata, NamespaceName,
    OverrideSpec, OverrideTarget, Policy, SpecParts, Weight,
};
use quorate_proto::registry as pb;
use quorate_tests::{Cluster, id, parts, registration, service};

use crate::grpc_api::wire;

/// Registers instances of `web` with these weights, each in a zone of its own.
async fn register(client: &Client, weights: &[u16]) {
    for (number, weight) in weights.iter().enumerate() {
        let spec = SpecParts {
            weight: Weight::new(*weight),
            locality: Locality {
                region: Some(["eu", "us"][number / 2 % 2].parse().expect("a valid region")),
                zone: Some(format!("z{number}").parse().expect("a valid zone")),
            },
            ..parts(80)
        };
        let name = id(&format!("w{number}"));
        client
            .register(&service("web"), &name, registration(spec))
            .await
            .expect("the instance is registered");
    }
}

/// How often each instance was picked.
async fn count_picks(client: &Client, policy: &Policy, picks: u32) -> BTreeMap<InstanceId, u32> {
    let client = client.with_consistency(Consistency::Stale);
    let mut chosen = BTreeMap::new();
    for _ in 0..picks {
        let response = client
            .pick(&service("web"), Filter::default(), policy.clone())
            .await
            .expect("an instance is picked");
        let instance = response.value.instance.expect("an instance is available");
        *chosen.entry(instance.key().id.clone()).or_default() += 1;
    }
    chosen
}

/// Most requests get a cached response. Checks that it equals the response to an equivalent request with
/// an explicit filter, and that it stays the same when it is repeated.
async fn check_cached_response(client: &Client, after: &str) {
    let explicit = Filter {
        availability: AvailabilitySet::from_iter([Availability::Enabled]),
        ..Filter::default()
    };
    let resolve = async |filter: Filter| {
        client
            .resolve(&service("web"), filter)
            .await
            .expect("the resolve succeeds")
            .value
    };
    let found = resolve(explicit).await;
    for _ in 0..3 {
        assert_eq!(resolve(Filter::default()).await, found, "after {after}");
    }
}

#[tokio::test]
#[ignore = "long: processes"]
async fn cached_response_follows_every_change_of_the_service() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client().with_consistency(Consistency::Linearizable);
    let (web, first) = (service("web"), id("w0"));
    check_cached_response(&client, "nothing").await;
    register(&client, &[1, 1, 1]).await;
    check_cached_response(&client, "registrations").await;
    let draining = client
        .set_availability(&web, &first, None, Availability::Draining)
        .await;
    draining.expect("the instance drains");
    check_cached_response(&client, "a drain").await;
    let key = InstanceKey {
        namespace: NamespaceName::default(),
        service: web.clone(),
        id: id("w1"),
    };
    let target = OverrideTarget::Disable { key };
    let spec = OverrideSpec::new(target.clone(), None, "a test".parse().expect("a reason"));
    let set = client.set_override(spec.expect("the override is valid"), None).await;
    set.expect("the override is set");
    check_cached_response(&client, "an override").await;
    client.clear_override(target).await.expect("the override is cleared");
    check_cached_response(&client, "its end").await;
    let deregistered = client.deregister(&web, &id("w2"), None).await;
    deregistered.expect("the instance is removed");
    check_cached_response(&client, "a deregistration").await;
    client
        .deregister(&web, &id("w1"), None)
        .await
        .expect("the instance is removed");
    client
        .deregister(&web, &first, None)
        .await
        .expect("the instance is removed");
    check_cached_response(&client, "the last one").await;
}

#[tokio::test]
#[ignore = "long: processes"]
async fn resolve_returns_pages_of_limited_size() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let count = 200;
    for number in 0..count {
        let spec = SpecParts {
            metadata: Metadata::parse([("filling", "x".repeat(8_000))]).unwrap(),
            ..parts(80)
        };
        let name = id(&format!("big-{number:03}"));
        client
            .register(&service("big"), &name, registration(spec))
            .await
            .unwrap();
    }
    let mut raw = wire::registry(cluster.member(1)).await;
    let linearizable = pb::consistency::Mode::Linearizable(pb::consistency::Linearizable {});
    let request = |page_size, page_token| pb::ResolveRequest {
        service: "big".to_owned(),
        consistency: Some(pb::Consistency {
            mode: Some(linearizable),
        }),
        page_size,
        page_token,
        ..pb::ResolveRequest::default()
    };
    for page_size in [7, 10_000] {
        let (mut found, mut sizes, mut token) = (Vec::new(), Vec::new(), String::new());
        loop {
            let response = raw.resolve(request(page_size, token)).await.unwrap().into_inner();
            let len = prost::Message::encoded_len(&response);
            assert!(len <= 1 << 20, "{len} bytes");
            assert!(response.service_known);
            sizes.push(response.instances.len());
            found.extend(response.instances.into_iter().map(|instance| instance.id));
            token = response.next_page_token;
            if token.is_empty() {
                break;
            }
        }
        let expected: Vec<_> = (0..count).map(|number| format!("big-{number:03}")).collect();
        assert_eq!(found, expected);
        match page_size {
            7 => assert!(sizes[..28].iter().all(|size| *size == 7), "{sizes:?}"),
            _ => assert!(sizes.len() > 1 && sizes[0] > 100, "{sizes:?}"),
        }
    }
    let whole = raw.resolve(request(0, String::new())).await.unwrap().into_inner();
    assert_eq!((whole.instances.len(), whole.next_page_token.as_str()), (count, ""));
    let len_max = 1_000_000;
    let mut limited = tonic::Request::new(request(0, String::new()));
    let header = len_max.to_string().parse().unwrap();
    limited.metadata_mut().insert("quorate-max-response-bytes", header);
    let first = raw.resolve(limited).await.unwrap().into_inner();
    let len = prost::Message::encoded_len(&first);
    assert!(len <= len_max && !first.next_page_token.is_empty(), "{len} bytes");
    let response = client.resolve(&service("big"), Filter::default()).await.unwrap();
    assert_eq!(response.value.instances.len(), count, "the client fetches all pages");
}

#[tokio::test]
#[ignore = "long: processes"]
async fn each_policy_picks_as_documented() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    register(&client, &[100, 0, 300, 100]).await;
    let count = |chosen: &BTreeMap<InstanceId, u32>, name: &str| chosen.get(&id(name)).copied().unwrap_or(0);

    let chosen = count_picks(&client, &Policy::RoundRobin, 30).await;
    assert_eq!(
        ["w0", "w1", "w2", "w3"].map(|name| count(&chosen, name)),
        [10, 0, 10, 10]
    );

    // One of three instances is missing in 300 picks once in 10^29 runs.
    for policy in [Policy::Random, Policy::Weighted] {
        let chosen = count_picks(&client, &policy, 300).await;
        assert_eq!(count(&chosen, "w1"), 0);
        assert_eq!(chosen.len(), 3, "{policy:?}: {chosen:?}");
    }
    let key = |number: u32| Policy::ConsistentHash(number.to_le_bytes().to_vec().try_into().unwrap());
    let mut by_key = BTreeMap::new();
    for number in 0..60 {
        let chosen = count_picks(&client, &key(number), 2).await;
        assert_eq!(chosen.len(), 1, "a key always picks the same instance");
        by_key.extend(chosen);
    }
    assert_eq!(by_key.len(), 3);

    let zone_first = |zone: &str, region: Option<&str>| Policy::ZoneFirst {
        zone: zone.parse().unwrap(),
        region: region.map(|region| region.parse().unwrap()),
    };
    for (policy, expected) in [
        (zone_first("z3", None), &["w3"][..]),
        (zone_first("z1", Some("eu")), &["w0"]),
        (zone_first("z9", Some("us")), &["w2", "w3"]),
    ] {
        let chosen = count_picks(&client, &policy, 60).await;
        let names: Vec<_> = chosen.keys().map(InstanceId::as_str).collect();
        assert_eq!(names, expected, "{policy:?}");
    }
}
