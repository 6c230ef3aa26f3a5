//! Every API sends traffic to the same instances, at the same ports, in the same shares.
//!
//! A case is a service with two instances: the subject, and a healthy companion. `case` has the expected result,
//! `writers` registers the instances, and `readers` asks each API.

mod case;
mod export;
mod governance;
#[cfg(feature = "long")]
mod nodes;
mod operator;
mod readers;
#[cfg(feature = "long")]
mod rolling;
#[cfg(feature = "long")]
mod week;
mod writers;

use futures::{StreamExt as _, stream};
use quorate_tests::{
    Cluster, ProcessEnvironment, Program, Release, SETTLED_WITHIN, ensure, eventually, run_program, seed,
};
use rand::{SeedableRng as _, rngs::SmallRng, seq::SliceRandom as _};
use serde_json::{Value, json};

use self::{
    case::{Case, Reader, Shares},
    export::Export,
};
use crate::{consul, eureka, http::client::HttpApi};

/// The cases in one cluster. Each has its number in its addresses.
const CASES_PER_CLUSTER: usize = 150;

/// A cluster with the cases, and a cluster that has their copies and the sources of their standby copies.
struct Sites {
    main: Cluster,
    remote: Cluster,
    cases: Vec<(u8, Case)>,
    _mirrors: [Program; 2],
}

impl Sites {
    async fn start(cases: &[Case]) -> Self {
        let (main, remote) = tokio::join!(eureka::start(1), Cluster::start(1));
        let mirror = |name: &str, from: &Cluster, to: &Cluster, flags: &str| {
            let (from, to) = (from.addresses(1).client, to.addresses(1).client);
            let command = format!("mirror run {name} --from {from} --endpoints {to} {flags}");
            Program::start(
                &ProcessEnvironment::default(),
                main.files(),
                name,
                command.split_whitespace(),
            )
        };
        let sites = Self {
            _mirrors: [
                mirror("main", &main, &remote, ""),
                mirror("remote", &remote, &main, "--standby"),
            ],
            cases: (0..).zip(cases.iter().copied()).collect(),
            main,
            remote,
        };
        writers::prevent_automatic_guards(&sites).await;
        let writes = stream::iter(&sites.cases).map(|(number, case)| writers::write(&sites, *number, *case));
        writes.buffer_unordered(8).count().await;
        sites
    }

    /// Waits until `read` returns the expected shares of all cases, in their order.
    async fn expect(&self, reader: Reader, read: impl AsyncFn() -> Vec<Shares>) {
        eventually(SETTLED_WITHIN, &format!("{reader:?} agrees"), async || {
            let found = read().await;
            assert_eq!(found.len(), self.cases.len());
            let differences = self.cases.iter().zip(found).filter_map(|((number, case), found)| {
                let expected = case.expected(reader);
                (!found.is_like(&expected)).then(|| format!("\n{number}: {case:?}: {found:?}, not {expected:?}"))
            });
            let differences: String = differences.collect();
            ensure(differences.is_empty(), differences)
        })
        .await;
    }

    async fn expect_in_all_apis(&self) {
        for reader in Reader::OF_MEMBERS {
            self.expect(reader, async || readers::read(self, reader).await).await;
        }
    }
}

fn shuffled_cases() -> Vec<Case> {
    let mut cases = Case::all();
    cases.shuffle(&mut SmallRng::seed_from_u64(seed()));
    cases
}

#[tokio::test]
async fn all_apis_agree_on_random_cases() {
    Sites::start(&shuffled_cases()[..60]).await.expect_in_all_apis().await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: deployment"]
async fn all_apis_and_the_export_agree_on_all_cases() {
    let Some(mut export) = Export::start().await else {
        return;
    };
    for cases in shuffled_cases().chunks(CASES_PER_CLUSTER) {
        let sites = Sites::start(cases).await;
        export.follow(&sites.main).await;
        sites.expect_in_all_apis().await;
        sites
            .expect(Reader::Export, async || export.read(&sites.cases).await)
            .await;
    }
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clusters"]
async fn released_clients_get_the_same_instances() {
    let Some(release) = Release::last() else { return };
    let cases = shuffled_cases();
    let sites = Sites::start(&cases[..100]).await;
    let endpoints = sites.main.addresses(1).client.to_string();
    let run = async |arguments: &[&str]| {
        let arguments = [arguments, &["--endpoints", &endpoints, "--output", "json"]].concat();
        let output = run_program(release.binary.to_str().unwrap(), &arguments).await;
        serde_json::from_str::<Value>(&output.stdout).expect(&output.stderr)
    };
    let resolve = async |(number, _): &(u8, Case)| {
        run(&["resolve", &case::name(*number), "--all"]).await;
        readers::of_json(&run(&["resolve", &case::name(*number)]).await)
    };
    sites
        .expect(Reader::Grpc, async || {
            stream::iter(&sites.cases).then(resolve).collect().await
        })
        .await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn blocking_list_of_consul_changes_its_unit_while_the_agent_shows_the_registration() {
    let cluster = eureka::start(1).await;
    let (api, native) = (consul::api(&cluster, 1), HttpApi::of(cluster.member(1)));
    for version in ["1", "2"] {
        let body = json!({"Name": "web", "ID": version, "Port": 80, "Meta": {"version": version}});
        consul::put_ok(&api, "/v1/agent/service/register", body).await;
    }
    let before = api.get("/v1/catalog/service/web").await;
    let target = json!({"service": "web", "versionWeight": {"version": "2"}});
    let body = json!({"target": target, "weight": 5, "reason": "canary"});
    native.send("PUT", "/v1/overrides", body.to_string()).await.ok();
    let index = before.headers["x-consul-index"].to_str().unwrap();
    let after = api.get(&format!("/v1/catalog/service/web?index={index}")).await.ok();
    let weights = |list: &Value| eureka::line(list, &["/0/ServiceWeights/Passing", "/1/ServiceWeights/Passing"]);
    assert_eq!([weights(&before.ok()), weights(&after)], ["1 1", "20 1"]);
    let registered = api.get("/v1/agent/services").await.ok();
    assert_eq!(
        eureka::line(&registered, &["/1/Weights/Passing", "/2/Weights/Passing"]),
        "1 1"
    );
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn picks_and_prometheus_leave_out_an_instance_without_a_port() {
    let cluster = eureka::start(1).await;
    for (name, port, pick_code) in [("bare", 0, 3), ("web", 80, 0)] {
        let body = json!({"Name": name, "Address": "10.0.0.1", "Port": port});
        consul::put_ok(&consul::api(&cluster, 1), "/v1/agent/service/register", body).await;
        cluster.run(&["pick", name]).await.exited_with(pick_code);
    }
    let groups = HttpApi::of(cluster.member(1)).get("/v1/sd/prometheus").await.ok();
    let targets = readers::elements(&groups).flat_map(|group| readers::elements(&group["targets"]));
    assert_eq!(targets.collect::<Vec<_>>(), ["10.0.0.1:80"]);
}
