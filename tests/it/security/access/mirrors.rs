//! Callers that must not keep copies alive, or learn about the instances around them.

use quorate_client::model::{CopyChange, Endpoint, InstanceSpec, Origin, SpecParts, limits};
use quorate_proto::{cluster as cl, registry as reg};
use quorate_tests::Cluster;

use super::setup::{caller, enforce};
use crate::grpc_api::wire::reason;

pub(crate) async fn write_copies(cluster: &Cluster, origin: &str, service: &str, count: usize) {
    let endpoint = Endpoint {
        address: "10.1.0.1".parse().unwrap(),
        port: "80".parse().unwrap(),
        protocol: None,
    };
    let spec = InstanceSpec::new(SpecParts::new(endpoint.into())).unwrap();
    let id = |number| format!("{origin}.{number:04}").parse().unwrap();
    let changes = (0..count).map(|number| CopyChange::put(service.parse().unwrap(), id(number), spec.clone()));
    let (client, origin) = (cluster.client(), Origin::new(origin.parse().unwrap(), false));
    assert_eq!(client.write_copies(&origin, changes.collect()).await.unwrap().value, []);
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn copies_are_listed_and_renewed_only_with_the_rule_for_all_of_them() {
    let cluster = Cluster::start(1).await;
    write_copies(&cluster, "east", "api", limits::PAGE_SIZE_MAX + 1).await;
    write_copies(&cluster, "east", "web", 1).await;
    write_copies(&cluster, "west", "api", 1).await;
    let admin = enforce(&cluster).await;
    let whole = caller(&admin, "whole", &["mirror east default/*"]).await;
    let narrow = caller(&admin, "narrow", &["mirror east default/api", "register default/*"]).await;

    let list = |page_token| cl::ListCopiesRequest {
        origin: "east".to_owned(),
        page_token,
        ..cl::ListCopiesRequest::default()
    };
    let method = "cluster.v1.Mirrors/ListCopies";
    let first: cl::ListCopiesResponse = whole.ask(method, &list(String::new())).await.unwrap();
    assert_eq!(first.next_page_token, "default/api/east.0999");
    let rest = list(first.next_page_token);
    let second: cl::ListCopiesResponse = whole.ask(method, &rest).await.unwrap();
    let keys: Vec<_> = second.copies.iter().map(|it| (&*it.service, &*it.id)).collect();
    assert_eq!(keys, [("api", "east.1000"), ("web", "east.0000")]);
    let refused = narrow.ask::<cl::ListCopiesResponse>(method, &rest).await.unwrap_err();
    assert_eq!(reason(&refused), "PERMISSION_DENIED");

    let renew = cl::RenewCopiesRequest {
        origin: "east".to_owned(),
        namespace: String::new(),
    };
    let method = "cluster.v1.Mirrors/RenewCopies";
    whole.ask::<cl::RenewCopiesResponse>(method, &renew).await.unwrap();
    let refused = narrow.ask::<cl::RenewCopiesResponse>(method, &renew).await.unwrap_err();
    assert!(refused.message().contains("mirror east default/web"), "{refused}");

    let renew = reg::RenewRequest {
        lease_ids: vec![second.copies[1].lease_id],
        loads: Vec::new(),
    };
    let renewed: reg::RenewResponse = narrow.ask("registry.v1.Leases/Renew", &renew).await.unwrap();
    assert_eq!(renewed.renewed[0].state(), reg::RenewalState::Unknown);
}
