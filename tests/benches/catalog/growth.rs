//! How the costs of requests depend on the number of instances in the catalog.

use quorate_proto::registry::{self as pb, registry_client::RegistryClient};
use quorate_tests::{Cluster, report_figure, resident};
use serde_json::Value;
use tokio::{
    task::JoinSet,
    time::{Duration, Instant},
};

use super::{WRITERS, fill_service};
use crate::{LONG, channel};

/// The number of services, which stays the same while their instances increase.
const SERVICES: usize = 100;

/// The numbers of instances at which the costs are measured. The last one leaves room for the instances that a
/// measurement registers: a cluster has at most a million.
const SIZES: [usize; 4] = [1_000, 10_000, 100_000, 950_000];

/// Instances on the measured page, which begins in the middle of a service.
const PAGE_SIZE: u32 = 10;

/// How long each kind of request is repeated.
const MEASURED: Duration = Duration::from_secs(3);

pub(crate) async fn costs() {
    let cluster = Cluster::start(3).await;
    let empty = resident(&cluster).iter().sum::<u64>();
    let mut loaded = 0;
    for size in SIZES {
        grow(&cluster, loaded, size).await;
        loaded = size;
        cluster.converge(LONG).await;
        let memory = (resident(&cluster).iter().sum::<u64>() - empty) * 1024 / 3 / size as u64;
        let resolve = calls_per_second(&cluster, "resolve").await;
        let register = calls_per_second(&cluster, "register").await;
        let (services, page) = (
            list_services(&cluster).await,
            list_page(&cluster, size / SERVICES).await,
        );
        report_figure(format_args!(
            "{size} instances: resolve {resolve:.0}/s, register {register:.0}/s, list {SERVICES} services {services:?}, \
             list {PAGE_SIZE} instances {page:?}, {memory} bytes of each member for an instance"
        ));
    }
}

/// Registers more instances of each service, until there are `to` in total.
async fn grow(cluster: &Cluster, from: usize, to: usize) {
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        let client = cluster.client_builder(writer).deadline(LONG).build().unwrap();
        writers.spawn(async move {
            for number in (0..SERVICES).skip(writer).step_by(WRITERS) {
                fill_service(&client, number, from / SERVICES..to / SERVICES).await;
            }
        });
    }
    writers.join_all().await;
}

async fn calls_per_second(cluster: &Cluster, workload: &str) -> f64 {
    let seconds = format!("--seconds={}", MEASURED.as_secs());
    let figures = cluster.run_ok(&["bench", "load", workload, &seconds, "-ojson"]).await;
    let figures: Value = serde_json::from_str(&figures).unwrap();
    assert_eq!(figures["failed"], 0, "{figures}");
    figures["callsPerSecond"].as_f64().unwrap()
}

async fn list_services(cluster: &Cluster) -> Duration {
    let mut registry = RegistryClient::new(channel(cluster.member(1)).await);
    mean_time(async || {
        let request = pb::ListServicesRequest::default();
        let listed = registry.list_services(request).await.unwrap().into_inner();
        assert_eq!(listed.services.len(), SERVICES);
    })
    .await
}

/// Lists a page in the middle of a service with `len` instances.
async fn list_page(cluster: &Cluster, len: usize) -> Duration {
    let mut registry = RegistryClient::new(channel(cluster.member(1)).await);
    let mut request = pb::ListInstancesRequest {
        service: "service-1".to_owned(),
        ..pb::ListInstancesRequest::default()
    };
    let mut skipped = 0;
    while skipped < len / 2 {
        request.page_size = u32::try_from(len / 2 - skipped).unwrap();
        let listed = registry.list_instances(request.clone()).await.unwrap().into_inner();
        skipped += listed.instances.len();
        request.page_token = listed.next_page_token;
    }
    request.page_size = PAGE_SIZE;
    mean_time(async || {
        let listed = registry.list_instances(request.clone()).await.unwrap().into_inner();
        assert_ne!(listed.instances, []);
    })
    .await
}

/// The mean time of a request that a single client repeats.
async fn mean_time(mut request: impl AsyncFnMut()) -> Duration {
    let started = Instant::now();
    let mut count = 0;
    while started.elapsed() < MEASURED {
        request().await;
        count += 1;
    }
    started.elapsed() / count
}
