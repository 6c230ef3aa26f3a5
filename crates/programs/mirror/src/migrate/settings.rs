//! Judges the configuration of Consul.

use http::StatusCode;
use serde_json::Value;

use super::{
    Migration, Subject, Verdict,
    access::Settings,
    reader::{elements, text},
};
use crate::{Error, consul::Head};

const CLIENT: &str = "a client agent does not know the ACL settings that the servers enforce, so nothing was read or \
                      copied: give the address of a server, which `consul members` lists";
const ALLOWS: &str = "each token gets all keys and services for which it has no rule, as in Consul";
const OTHERS: &str = "not covered by this run: move each to a cluster of its own, and for lookups and failover run \
                      `quorate mirror run DATACENTER --standby --from ADDRESS`; programs that use its keys with \
                      `?dc=` need the address of that cluster";

impl Migration {
    /// Returns the settings and the other datacenters, and reports the parts of Consul that this run does not cover.
    /// Returns `None` for a client agent.
    pub(super) async fn settings(&self) -> Result<Option<(Settings, Vec<String>)>, Error> {
        let path = "/v1/catalog/datacenters";
        let (head, datacenters) = self.read(path).await?;
        if head.status != StatusCode::OK {
            return Err(self.unexpected(path, &head));
        }
        let (head, agent) = self.read("/v1/agent/self").await?;
        self.check_head(Subject::Cluster, "/v1/agent/self", &head)?;
        let node = text(&agent["Config"], "NodeName");
        if head.status == StatusCode::OK && agent["Config"]["Server"].as_bool() != Some(true) {
            self.note(Verdict::Unseen, Subject::Cluster, CLIENT, node, "");
            return Ok(None);
        }
        if text(&agent["Stats"]["build"], "server").starts_with("quorate") {
            let verdict = self.target.as_ref().map_or(Verdict::Blocks, |_| Verdict::Step);
            let advice = "the source is Quorate, which shows no tokens here: give the address of a server of Consul";
            self.note(verdict, Subject::Cluster, advice, node, "");
        }
        // The nearest datacenter is the first.
        let own = agent["Config"]["Datacenter"].as_str().or(datacenters[0].as_str());
        let own = own.ok_or_else(|| self.invalid(path))?;
        let names = elements(&datacenters).iter().filter_map(Value::as_str);
        let others: Vec<String> = names.filter(|name| *name != own).map(str::to_owned).collect();
        for name in &others {
            self.note(Verdict::Step, Subject::Datacenters, OTHERS, name, "");
        }
        let advice = "all members need this name as their `datacenter`, and `listen_consul`";
        self.note(Verdict::Step, Subject::Cluster, advice, own, "");
        self.note_tenants().await?;
        let config = &agent["DebugConfig"];
        if self.target.is_none() {
            for (verdict, name, advice) in differences(config, !others.is_empty()) {
                self.note(verdict, Subject::Cluster, advice, name, "");
            }
        }
        let places = [config, &config["ACLResolverSettings"]];
        let settings = Settings {
            datacenter: own.to_owned(),
            default_allows: places.iter().any(|it| it["ACLDefaultPolicy"] == "allow"),
            key_list_policy: config["ACLEnableKeyListPolicy"].as_bool().unwrap_or(true),
        };
        if settings.default_allows && places.iter().any(|it| it["ACLsEnabled"] == true) {
            self.note(Verdict::Step, Subject::Cluster, ALLOWS, "default_policy", "allow");
        }
        Ok(Some((settings, others)))
    }

    async fn note_tenants(&self) -> Result<(), Error> {
        let only_default = "only the default namespace and partition move: merge the others into them";
        let peers = "peerings do not move: run `quorate mirror run PEER --standby --from ADDRESS` for each";
        for (kind, verdict, advice) in [
            ("namespace", Verdict::Blocks, only_default),
            ("partition", Verdict::Blocks, only_default),
            ("peering", Verdict::Step, peers),
        ] {
            let path = format!("/v1/{kind}s");
            let (head, list) = self.read(&path).await?;
            if !lacks_feature(&head) {
                self.check_head(Subject::Datacenters, &path, &head)?;
            }
            for element in elements(&list).iter().filter(|it| it["Name"] != "default") {
                self.note(verdict, Subject::Datacenters, advice, text(element, "Name"), kind);
            }
        }
        Ok(())
    }
}

/// Whether the version or the edition has no such list, or has turned it off. Any other failure may hide elements.
fn lacks_feature(head: &Head) -> bool {
    matches!(head.status.as_u16(), 404 | 501) || head.problem.contains("must be enabled")
}

/// The settings that change the responses of Consul and that Quorate lacks, with their advice.
fn differences(config: &Value, has_other_datacenters: bool) -> Vec<(Verdict, &'static str, &'static str)> {
    let mut found = Vec::new();
    if has_other_datacenters && config["TranslateWANAddrs"] == true {
        let advice = "Quorate returns LAN addresses and ports to other datacenters, also in a failover: register \
                      addresses that all datacenters reach, and turn this off";
        found.push((Verdict::Blocks, "translate_wan_addrs", advice));
    }
    if config["DNSOnlyPassing"] == true {
        let advice = "DNS also returns instances with a warning: use prepared queries with OnlyPassing";
        found.push((Verdict::Step, "dns_config.only_passing", advice));
    }
    for (field, name) in [("DNSDomain", "domain"), ("DNSAltDomain", "alt_domain")] {
        if !matches!(text(config, field), "" | "consul" | "consul.") {
            let advice = "DNS refuses this domain: let programs use `consul`, or let their resolver rewrite the names";
            found.push((Verdict::Step, name, advice));
        }
    }
    if !elements(&config["DNSRecursors"]).is_empty() {
        let advice = "DNS has no recursion: use a resolver that forwards only `consul` to Quorate";
        found.push((Verdict::Step, "recursors", advice));
    }
    found
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn refused_list_does_not_count_as_a_missing_feature() {
        for (status, problem, is_missing) in [
            (404, "", true),
            (500, "peering must be enabled to use this endpoint", true),
            (403, "Permission denied", false),
            (429, "rate limit exceeded", false),
            (500, "No cluster leader", false),
        ] {
            let head = Head {
                status: StatusCode::from_u16(status).unwrap(),
                problem: problem.to_owned(),
                ..Head::default()
            };
            assert_eq!(lacks_feature(&head), is_missing, "{status} {problem}");
        }
    }

    #[test]
    fn settings_that_change_responses_are_named() {
        for (field, default, changed, name) in [
            ("TranslateWANAddrs", json!(false), json!(true), "translate_wan_addrs"),
            ("DNSOnlyPassing", json!(false), json!(true), "dns_config.only_passing"),
            ("DNSDomain", json!("consul."), json!("corp."), "domain"),
            ("DNSAltDomain", json!(""), json!("corp."), "alt_domain"),
            ("DNSRecursors", json!([]), json!(["10.0.0.1"]), "recursors"),
        ] {
            assert!(differences(&json!({ field: default }), true).is_empty(), "{field}");
            assert_eq!(differences(&json!({ field: changed }), true)[0].1, name);
        }
    }
}
