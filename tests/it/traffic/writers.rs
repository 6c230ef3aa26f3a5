//! Registers the instances of a case, and applies its state and its override.

use serde_json::{Value, json};

use super::{
    Sites,
    case::{COMPANION_PORT, Case, METRICS_PORT, Override, SUBJECT_PORT, Shape, State, Writer, name},
};
use crate::{consul, eureka::Eureka, http::client::HttpApi};

/// The instance that a case is about.
struct Subject<'a> {
    sites: &'a Sites,
    case: Case,
    number: u8,
    /// Also its id and its zone.
    service: String,
    address: String,
    ttl_s: u64,
}

/// Adds so many live instances that the lapses of the cases raise no guard.
pub(super) async fn prevent_automatic_guards(sites: &Sites) {
    let endpoints = json!([{"address": "10.9.0.1", "port": 80}]);
    let item = |id: usize| json!({"register": {"service": "live", "id": id.to_string(), "endpoints": endpoints, "ttlMs": 3_600_000}});
    let body = json!({"atomic": true, "items": (0..sites.cases.len() * 3 / 2).map(item).collect::<Value>()});
    HttpApi::of(sites.main.member(1))
        .send("POST", "/v1/batch", body.to_string())
        .await
        .ok();
}

pub(super) async fn write(sites: &Sites, number: u8, case: Case) {
    let subject = Subject {
        sites,
        case,
        number,
        service: name(number),
        address: format!("10.1.{number}.{SUBJECT_PORT}"),
        ttl_s: if matches!(case.state, State::Lapsed | State::Suspect) {
            2
        } else {
            3_600
        },
    };
    let (service, home) = (
        &subject.service,
        if case.has_standby { &sites.remote } else { &sites.main },
    );
    let body = json!({"endpoints": [{"address": format!("10.1.{number}.{COMPANION_PORT}"), "port": COMPANION_PORT}]});
    let path = format!("/v1/services/{service}/instances/companion");
    HttpApi::of(home.member(1))
        .send("PUT", &path, body.to_string())
        .await
        .ok();
    if case.state == State::Suspect {
        subject
            .send(
                "PUT",
                "guards",
                json!({"scope": {"service": {"service": service}}, "lastsMs": 900_000}),
            )
            .await;
    }
    let (node, id) = match case.writer {
        Writer::Native => subject.register_natively().await,
        Writer::ConsulAgent | Writer::ConsulCatalog => subject.register_in_consul().await,
        Writer::Eureka => subject.register_in_eureka().await,
    };
    if case.state == State::Drained {
        subject
            .send("POST", &format!("services/{service}/instances/{id}/drain"), json!({}))
            .await;
    }
    if matches!(case.state, State::NodeWarning | State::NodeCritical) {
        let status = if case.state == State::NodeWarning {
            "warning"
        } else {
            "critical"
        };
        let body = json!({"Node": node, "SkipNodeUpdate": true, "Check": {"Name": "disk", "Status": status}});
        consul::put_ok(&consul::api(&sites.main, 1), "/v1/catalog/register", body).await;
    }
    subject.set_override(&id).await;
}

/// Each method that registers returns the node and the id of the instance.
impl Subject<'_> {
    async fn send(&self, method: &str, path: &str, body: Value) {
        let api = HttpApi::of(self.sites.main.member(1));
        api.send(method, &format!("/v1/{path}"), body.to_string()).await.ok();
    }

    fn health(&self) -> &'static str {
        let others = [(State::Warning, "warning"), (State::Critical, "critical")];
        others
            .iter()
            .find(|(state, _)| *state == self.case.state)
            .map_or("passing", |(_, health)| health)
    }

    fn weight(&self) -> u32 {
        if let Shape::Weight(weight) = self.case.shape {
            weight
        } else {
            100
        }
    }

    async fn register_natively(&self) -> (String, String) {
        let Self { service, address, .. } = self;
        let (main, for_checks) = ((SUBJECT_PORT, ""), (8_000, "health-check"));
        let ports: &[(u16, &str)] = match self.case.shape {
            Shape::CheckPort => &[for_checks, main],
            Shape::OnlyCheckPort => &[for_checks],
            Shape::MetricsPort => &[main, (METRICS_PORT, "metrics")],
            Shape::Plain | Shape::Weight(_) | Shape::Weights(..) | Shape::NoPort => &[main],
        };
        let endpoints = ports
            .iter()
            .map(|(port, protocol)| json!({"address": address, "port": port, "protocol": protocol}));
        // With the most checks, the check of the node has no room.
        let names = ["node", "b", "c", "d", "e", "f", "g", "h"]
            .into_iter()
            .take(if self.number.is_multiple_of(2) { 8 } else { 1 });
        let checks =
            names.map(|name| json!({"name": name, "reported": {}, "options": {"initialHealth": self.health()}}));
        let body = json!({
            "endpoints": endpoints.collect::<Value>(), "checks": checks.collect::<Value>(),
            "version": "2.0", "zone": service, "weight": self.weight(), "ttlMs": self.ttl_s * 1_000,
        });
        self.send("PUT", &format!("services/{service}/instances/{service}"), body)
            .await;
        (address.clone(), service.clone())
    }

    async fn register_in_consul(&self) -> (String, String) {
        let Self {
            service, address, case, ..
        } = self;
        let api = consul::api(&self.sites.main, 1).with_source([127, 1, self.number, 1]);
        let node = format!("127.1.{}.1", self.number);
        let port = if case.shape == Shape::NoPort { 0 } else { SUBJECT_PORT };
        let mut body =
            json!({"Address": address, "Port": port, "Meta": {"version": "2.0"}, "Locality": {"Zone": service}});
        if let Shape::Weights(passing, warning) = case.shape {
            body["Weights"] = json!({"Passing": passing, "Warning": warning});
        }
        if case.writer == Writer::ConsulCatalog {
            body["Service"] = json!(service);
            let check = json!({"Name": "own", "ServiceID": service, "Status": self.health()});
            let body = json!({"Node": node, "Address": address, "Service": body, "Check": check});
            consul::put_ok(&api, "/v1/catalog/register", body).await;
        } else {
            body["Name"] = json!(service);
            body["Check"] = json!({"TTL": format!("{}s", self.ttl_s), "Status": self.health()});
            consul::put_ok(&api, "/v1/agent/service/register", body).await;
        }
        if case.state == State::Maintenance {
            consul::put_ok(
                &api,
                &format!("/v1/agent/service/maintenance/{service}?enable=true"),
                "",
            )
            .await;
        }
        (node.clone(), format!("{node}:{service}"))
    }

    async fn register_in_eureka(&self) -> (String, String) {
        let Self {
            service, address, case, ..
        } = self;
        let eureka = Eureka::of(&self.sites.main, 1);
        let fields = json!({
            "app": service, "vipAddress": service, "secureVipAddress": service, "ipAddr": address, "hostName": address,
            "port": {"$": SUBJECT_PORT, "@enabled": "true"},
            "status": if case.state == State::Critical { "DOWN" } else { "UP" },
            "leaseInfo": {"renewalIntervalInSecs": 1, "durationInSecs": self.ttl_s / 2},
            "metadata": {"version": "2.0", "zone": service, "weight": self.weight().to_string()},
        });
        eureka.register(service, fields).await;
        if case.state == State::Maintenance {
            let path = format!("apps/{service}/{service}/status?value=OUT_OF_SERVICE");
            assert_eq!(eureka.status("PUT", &path).await, 200);
        }
        (address.clone(), service.clone())
    }

    async fn set_override(&self, id: &str) {
        let (instance, version) = (json!({"id": id}), json!({"version": "2.0"}));
        let (kind, target, weight) = match self.case.overridden {
            Override::Absent => return,
            Override::Weight(weight) => ("weight", instance, Some(weight)),
            Override::VersionWeight(weight) => ("versionWeight", version, Some(weight)),
            Override::Disable => ("disable", instance, None),
            Override::VersionDisable => ("versionDisable", version, None),
            Override::ZoneOut => ("zoneOut", json!({"zone": self.service}), None),
        };
        let target = json!({"service": self.service, kind: target});
        self.send(
            "PUT",
            "overrides",
            json!({"target": target, "weight": weight, "reason": "test", "force": true}),
        )
        .await;
    }
}
