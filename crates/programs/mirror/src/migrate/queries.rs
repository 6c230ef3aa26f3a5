//! Copies prepared queries with their ids.

use std::collections::{BTreeMap, BTreeSet};

use http::StatusCode;
use quorate_client::Reason;
use quorate_consul_mapping::queries::{self, Query};
use quorate_model::{Revision, prepared_query::QUERIES_MAX};
use serde_json::Value;

use super::{
    DIFFERENT, Migration, REPLACES, Subject, Verdict,
    reader::{encode, text},
    record::Mark,
};
use crate::Error;

const NAME_TAKEN: &str = "a query with another id has the name in Quorate: delete it there";
const REMOTE: &str = "they belong to another datacenter, and Quorate refuses `?dc=` and NAME.query.DC.consul: if \
                      programs here call them, use SERVICE.service.DC.consul, or the cluster of that datacenter";

impl Migration {
    pub(super) async fn queries(&self, other_datacenters: &[String]) -> Result<(), Error> {
        let (queries, listed) = self.read_queries().await?;
        let stored = match &self.target {
            Some(target) => target.send(target.client.list_queries()).await?,
            None => Vec::new(),
        };
        let by_id: BTreeMap<_, _> = stored.iter().map(|it| (&it.id, it)).collect();
        let named = stored.iter().filter(|it| !it.name.is_empty());
        let ids: BTreeMap<_, _> = named.map(|it| (it.name.to_lowercase(), &it.id)).collect();
        for (index, (id, query)) in queries.iter().enumerate() {
            let name = label(query.name(), id);
            let note = |verdict, advice| self.note(verdict, Subject::Queries, advice, name, "");
            let is_taken = ids.get(&query.name().to_lowercase()).is_some_and(|other| *other != id);
            let old = by_id.get(&id);
            let new = mark(id, &query.definition());
            match (old, self.local_change(new, old.map(|it| mark(id, &it.definition)))) {
                (Some(old), _) if old.definition == query.definition() => {
                    self.remember(new);
                    note(Verdict::Present, "");
                }
                (_, Some((verdict, advice))) => note(verdict, advice),
                _ if is_taken => note(Verdict::Blocks, NAME_TAKEN),
                (Some(_), _) if !self.options.overwrites => note(Verdict::Blocks, DIFFERENT),
                _ => self.put_query(id, query, old.map(|it| it.modify_revision)).await?,
            }
            if !query.datacenters().is_empty() {
                let advice = "their failover needs a mirror with the name of each datacenter";
                self.note(
                    Verdict::Step,
                    Subject::Queries,
                    advice,
                    name,
                    &query.datacenters().join(", "),
                );
            }
            if query.has_nearest() && !other_datacenters.is_empty() {
                let advice = "NearestN fails over to standby mirrors in the order of their names, and not of their \
                              distances: run a mirror for each datacenter, and list all in Datacenters instead";
                note(Verdict::Step, advice);
            }
            if query.near().is_some() {
                note(
                    Verdict::Step,
                    "Near only puts the instances of its node first: not in DNS, and not with `_ip`",
                );
            }
            if query.selects_nodes() {
                let advice =
                    "NodeMeta matches only copies and nodes of /v1/catalog/register: for others, use ServiceMeta";
                note(Verdict::Step, advice);
            }
            self.progress("processed", index + 1, queries.len(), Subject::Queries);
        }
        for old in stored.iter().filter(|it| !listed.contains(&it.id)) {
            if self.knows_name(mark(&old.id, "")) && !self.has_unseen(Subject::Queries) {
                let advice = "Consul no longer has them: delete them in Quorate, unless programs still use them";
                self.note(Verdict::Step, Subject::Queries, advice, label(&old.name, &old.id), "");
            }
        }
        if self.target.is_none() {
            for datacenter in other_datacenters {
                self.note_remote_queries(datacenter).await;
            }
        }
        self.save_record().await
    }

    async fn note_remote_queries(&self, datacenter: &str) {
        let visit = |bytes: &[u8]| {
            let Ok(json) = serde_json::from_slice::<Value>(bytes) else {
                return false;
            };
            let name = label(text(&json, "Name"), text(&json, "ID"));
            self.note(Verdict::Step, Subject::Queries, REMOTE, name, datacenter);
            true
        };
        let uri = format!("/v1/query?dc={}", encode(datacenter));
        let head = self.stream(&uri, String::new(), visit).await;
        if !head.is_ok_and(|it| it.status == StatusCode::OK && !it.is_filtered) {
            let detail = format!("those of {datacenter} could not be read");
            self.note(Verdict::Step, Subject::Queries, REMOTE, "*", &detail);
        }
    }

    /// Returns the supported queries with their ids, and all ids. Reports the other queries.
    async fn read_queries(&self) -> Result<(Vec<(String, Query)>, BTreeSet<String>), Error> {
        let mut found = Vec::new();
        let mut listed = BTreeSet::new();
        let visit = |json: Value| {
            let id = text(&json, "ID").to_lowercase();
            listed.insert(id.clone());
            let parsed = queries::parse(json.to_string().as_bytes());
            let problem = match parsed.and_then(|query| query.to_stored().map(|_| query)) {
                Ok(query) if found.len() < QUERIES_MAX => return found.push((id, query)),
                Ok(_) => format!("the limit is {QUERIES_MAX} queries"),
                Err(error) => error.to_string().replace('\n', " "),
            };
            let advice = "change or delete them in Consul";
            let name = label(text(&json, "Name"), &id);
            self.note(Verdict::Blocks, Subject::Queries, advice, name, &problem);
        };
        self.each(Subject::Queries, "/v1/query", visit).await?;
        Ok((found, listed))
    }

    async fn put_query(&self, id: &str, query: &Query, replaced: Option<Revision>) -> Result<(), Error> {
        let name = label(query.name(), id);
        let advice = replaced.map_or("", |_| REPLACES);
        let Some(target) = self.writable() else {
            self.note(Verdict::Moves, Subject::Queries, advice, name, "");
            return Ok(());
        };
        let definition = query.definition();
        let expected = replaced.unwrap_or(Revision::ZERO);
        match Box::pin(target.client.put_query(id, &definition, expected)).await {
            Ok(_) => {
                self.remember(mark(id, &definition));
                self.note(Verdict::Copied, Subject::Queries, advice, name, "");
            }
            Err(error) if concerns_one_query(&error) => {
                let advice = "Quorate has refused them: remove the cause, and repeat the copy";
                self.note(Verdict::Blocks, Subject::Queries, advice, name, &error.to_string());
            }
            Err(error) => return Err(target.error(&error)),
        }
        Ok(())
    }
}

fn mark(id: &str, definition: &str) -> Mark {
    Mark::new(Subject::Queries, id, definition)
}

fn concerns_one_query(error: &quorate_client::Error) -> bool {
    matches!(
        error.reason(),
        Some(
            Reason::StaleGeneration
                | Reason::AlreadyExists
                | Reason::InvalidArgument
                | Reason::LimitExceeded
                | Reason::UpgradePending
        )
    )
}

fn label<'a>(name: &'a str, id: &'a str) -> &'a str {
    if name.is_empty() { id } else { name }
}
