//! Judges the services and checks of Consul. Programs register them again, so they are never written.

use std::collections::BTreeMap;

use futures::{StreamExt as _, stream};
use quorate_consul_mapping::{copies::ORIGIN_KEY, discovery::MEMBERS_SERVICE};
use quorate_model::{
    Origin,
    limits::{CHECKS_MAX, INSTANCES_PER_SERVICE_MAX, LARGE_INSTANCE_LEN_MAX},
};
use serde_json::Value;

use super::{
    Migration, Subject, Verdict,
    reader::{elements, text},
};
use crate::{
    Error,
    consul::{Entry, REQUESTS_MAX, health_path},
    copy::Format,
};

const MESH: &str = "Quorate has no service mesh: let programs call each other directly or through xDS, and deregister \
                    the proxies and gateways";
const TOO_LARGE: &str = "they are invalid in Quorate, or exceed a limit: change their registration";
const UNCHECKED: &str =
    "nodes do not fail in Quorate, so an instance without a check may outlive its host: add a check";
const EXTERNAL: &str =
    "no agent has registered them, and `copy` does not: repeat their /v1/catalog/register in Quorate";
const NODE_NAME: &str = "their address is the name of a node, which Quorate may not know: register an IP address";

/// An estimate of the bytes of a check besides its texts. The catalog does not show its definition.
const CHECK_LEN: usize = 64;

impl Migration {
    pub(super) async fn services(&self) -> Result<(), Error> {
        let path = "/v1/catalog/services";
        let (head, services) = self.read(path).await?;
        self.check_head(Subject::Services, path, &head)?;
        let names = services.as_object().into_iter().flat_map(serde_json::Map::keys);
        let names: Vec<_> = names.filter(|name| name.as_str() != MEMBERS_SERVICE).collect();
        let reads = names.iter().map(|name| self.service(name));
        let mut reads = stream::iter(reads).buffered(REQUESTS_MAX).enumerate();
        while let Some((index, result)) = reads.next().await {
            for ((verdict, advice), detail) in result? {
                self.note(verdict, Subject::Services, advice, names[index], &detail);
            }
            self.progress("read", index + 1, names.len(), Subject::Services);
        }
        self.checks().await
    }

    /// Returns the verdicts about a service, each with its first example.
    async fn service(&self, name: &str) -> Result<BTreeMap<(Verdict, &'static str), String>, Error> {
        let mut verdicts = BTreeMap::new();
        let mut count = 0;
        let visit = |entry: Value| {
            if entry["Service"]["Meta"][ORIGIN_KEY].is_null() && entry["Node"]["Meta"][ORIGIN_KEY].is_null() {
                count += 1;
                if let Some((verdict, advice, detail)) = obstacle(entry) {
                    verdicts.entry((verdict, advice)).or_insert(detail);
                }
            }
        };
        self.each(Subject::Services, &health_path(name), visit).await?;
        if count > INSTANCES_PER_SERVICE_MAX {
            let detail = format!("{count} instances, and the limit is {INSTANCES_PER_SERVICE_MAX}");
            verdicts.insert((Verdict::Blocks, "they have too many instances: split them"), detail);
        }
        if count > 0 && verdicts.is_empty() {
            verdicts.insert((Verdict::Moves, ""), String::new());
        }
        Ok(verdicts)
    }

    async fn checks(&self) -> Result<(), Error> {
        let mut counts = BTreeMap::<String, usize>::new();
        let visit = |check: Value| {
            let [id, node, kind] = ["CheckID", "Node", "Type"].map(|field| text(&check, field));
            let is_copy = node.starts_with("quorate-") && kind.is_empty() && text(&check, "ServiceID").contains(':');
            if is_built_in(&check) || is_copy {
                return;
            }
            let (verdict, advice) = judge_check(kind);
            self.note(
                verdict,
                Subject::Checks,
                advice,
                id,
                format!("{kind} on {node}").trim_start(),
            );
            if text(&check, "ServiceID").is_empty() {
                *counts.entry(node.to_owned()).or_default() += 1;
            }
        };
        self.each(Subject::Checks, "/v1/health/state/any", visit).await?;
        for (node, count) in counts.into_iter().filter(|(_, count)| *count > CHECKS_MAX) {
            let detail = format!("{count} checks, and the limit is {CHECKS_MAX}");
            let advice = "these nodes have too many checks: combine some";
            self.note(Verdict::Blocks, Subject::Checks, advice, &node, &detail);
        }
        Ok(())
    }
}

/// Why an instance does not move unchanged, with the advice and the detail.
fn obstacle(mut entry: Value) -> Option<(Verdict, &'static str, String)> {
    // The mapping omits an instance whose checks fail.
    let checks = entry.get_mut("Checks").map_or_default(Value::take);
    let checks = elements(&checks);
    let service = &entry["Service"];
    let place = format!("{} on {}", text(service, "ID"), text(&entry["Node"], "Node"));
    if !text(service, "Kind").is_empty() || service["Connect"]["Native"] == true {
        return Some((Verdict::Blocks, MESH, place));
    }
    let own = checks
        .iter()
        .filter(|it| !is_built_in(it) && !text(it, "ServiceID").is_empty());
    let texts = own
        .clone()
        .flat_map(|it| ["CheckID", "Name", "Notes"].map(|field| text(it, field).len()));
    let own = own.count();
    let checks_len = texts.sum::<usize>() + own * CHECK_LEN;
    let labels: Vec<_> = text(service, "Address").trim_end_matches('.').split('.').collect();
    let names_a_node = matches!(labels[..], [.., "node", "consul"] | [.., "node", _, "consul"]);
    let problem = if own > CHECKS_MAX {
        Some(format!("{own} checks, and the limit is {CHECKS_MAX}"))
    } else if !text(service, "SocketPath").is_empty() || !elements(&service["Ports"]).is_empty() {
        Some("SocketPath and Ports are not supported".to_owned())
    } else {
        mapping_problem(entry, checks_len)
    };
    if let Some(problem) = problem {
        return Some((Verdict::Blocks, TOO_LARGE, format!("{place}: {problem}")));
    }
    if !checks.iter().any(|it| it["CheckID"] == "serfHealth") {
        return Some((Verdict::Step, EXTERNAL, place));
    }
    if names_a_node {
        return Some((Verdict::Step, NODE_NAME, place));
    }
    let relies_on_its_agent = checks.iter().all(is_built_in);
    relies_on_its_agent.then_some((Verdict::Step, UNCHECKED, place))
}

/// Why a mirror would skip the instance, or a member would refuse it with its checks.
fn mapping_problem(entry: Value, checks_len: usize) -> Option<String> {
    let Ok(entry) = serde_json::from_value::<Entry>(entry) else {
        return Some("its fields have unexpected types".to_owned());
    };
    let format = Format {
        origin: Origin::new("old".parse().expect("the name is valid"), false),
        is_consul: false,
    };
    let len = match entry.copy(&format)?.1 {
        Ok(copy) => copy.spec.encoded_len() + checks_len,
        Err(problem) => return Some(problem),
    };
    (len > LARGE_INSTANCE_LEN_MAX).then(|| format!("about {len} bytes, and the limit is {LARGE_INSTANCE_LEN_MAX}"))
}

/// Whether Consul creates the check, and not a registration.
fn is_built_in(check: &Value) -> bool {
    let id = text(check, "CheckID");
    ["serfHealth", "_node_maintenance"].contains(&id) || id.starts_with("_service_maintenance:")
}

fn judge_check(kind: &str) -> (Verdict, &'static str) {
    match kind {
        // A check of the catalog has no type.
        "" | "ttl" => (Verdict::Moves, ""),
        "http" | "tcp" | "grpc" => (
            Verdict::Step,
            "members run them, and not the local agent: let the members reach their ports",
        ),
        "script" => (
            Verdict::Step,
            "members run no scripts: run `quorate agent` with the same files on their hosts",
        ),
        _ => (
            Verdict::Blocks,
            "Quorate lacks this kind: replace them with HTTP, TCP, gRPC, TTL or script checks",
        ),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn external_service_needs_a_step_and_checks_count_towards_the_size() {
        for (len, expected) in [(0, EXTERNAL), (LARGE_INSTANCE_LEN_MAX, TOO_LARGE)] {
            let check = json!({"CheckID": "c", "ServiceID": "rds", "Notes": "n".repeat(len)});
            let service = json!({"ID": "rds", "Service": "rds"});
            let entry = json!({"Node": {"Node": "a", "Address": "10.0.0.1"}, "Service": service, "Checks": [check]});
            assert_eq!(obstacle(entry).unwrap().1, expected);
        }
    }

    #[test]
    fn instance_is_judged_regardless_of_its_health() {
        for (field, value, checks, expected) in [
            ("Port", json!(80), 8, None),
            ("Port", json!(80), 0, Some(UNCHECKED)),
            ("Port", json!(80), 9, Some(TOO_LARGE)),
            ("Port", json!(70_000), 1, Some(TOO_LARGE)),
            ("Tags", json!(["x".repeat(200_000)]), 1, Some(TOO_LARGE)),
            ("Address", json!("a.node.consul"), 1, Some(NODE_NAME)),
            ("Kind", json!("mesh-gateway"), 1, Some(MESH)),
            ("Connect", json!({"Native": true}), 1, Some(MESH)),
        ] {
            let mut all = vec![json!({"CheckID": "c", "ServiceID": "web", "Status": "critical"}); checks];
            all.push(json!({"CheckID": "serfHealth"}));
            let service = json!({"ID": "web", "Service": "web", field: value});
            let entry = json!({"Node": {"Node": "a", "Address": "10.0.0.1"}, "Service": service, "Checks": all});
            assert_eq!(obstacle(entry).map(|it| it.1), expected, "{field} with {checks} checks");
        }
    }
}
