//! Copies prepared queries with their ids.

use std::collections::BTreeMap;

use quorate_client::Reason;
use quorate_consul_mapping::queries::{self, Query};
use quorate_model::{Revision, prepared_query::QUERIES_MAX};
use serde_json::Value;

use super::{DIFFERENT, Migration, REPLACES, Subject, Verdict, reader::text};
use crate::Error;

const NAME_TAKEN: &str = "a query with another id has the name in Quorate: delete it there";

impl Migration {
    pub(super) async fn queries(&self) -> Result<(), Error> {
        let queries = self.read_queries().await?;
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
            match by_id.get(&id) {
                Some(old) if old.definition == query.definition() => note(Verdict::Present, ""),
                _ if is_taken => note(Verdict::Blocks, NAME_TAKEN),
                Some(_) if !self.options.overwrites => note(Verdict::Blocks, DIFFERENT),
                old => self.put_query(id, query, old.map(|it| it.modify_revision)).await?,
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
            if query.selects_nodes() {
                let advice = "NodeMeta matches only nodes of /v1/catalog/register, and no copies: use ServiceMeta";
                note(Verdict::Step, advice);
            }
            self.progress("processed", index + 1, queries.len(), Subject::Queries);
        }
        Ok(())
    }

    /// Returns the supported queries with their ids, and reports the others.
    async fn read_queries(&self) -> Result<Vec<(String, Query)>, Error> {
        let mut found = Vec::new();
        let visit = |json: Value| {
            let id = text(&json, "ID").to_lowercase();
            let parsed = queries::parse(json.to_string().as_bytes());
            let problem = match parsed.and_then(|query| query.to_stored().map(|_| query)) {
                Ok(query) if found.len() < QUERIES_MAX => return found.push((id, query)),
                Ok(_) => format!("the limit is {QUERIES_MAX} queries"),
                Err(error) => error.to_string(),
            };
            let (advice, name) = ("change or delete them in Consul", label(text(&json, "Name"), &id));
            self.note(Verdict::Blocks, Subject::Queries, advice, name, &problem);
        };
        self.each(Subject::Queries, "/v1/query", visit).await?;
        Ok(found)
    }

    async fn put_query(&self, id: &str, query: &Query, replaced: Option<Revision>) -> Result<(), Error> {
        let (name, advice) = (label(query.name(), id), replaced.map_or("", |_| REPLACES));
        let Some(target) = self.writable() else {
            self.note(Verdict::Moves, Subject::Queries, advice, name, "");
            return Ok(());
        };
        let (definition, expected) = (query.definition(), replaced.unwrap_or(Revision::ZERO));
        match Box::pin(target.client.put_query(id, &definition, expected)).await {
            Ok(_) => self.note(Verdict::Copied, Subject::Queries, advice, name, ""),
            Err(error) if concerns_one_query(&error) => {
                let advice = "Quorate has refused them: remove the cause, and repeat the copy";
                self.note(Verdict::Blocks, Subject::Queries, advice, name, &error.to_string());
            }
            Err(error) => return Err(target.error(&error)),
        }
        Ok(())
    }
}

fn concerns_one_query(error: &quorate_client::Error) -> bool {
    matches!(
        error.reason(),
        Some(Reason::StaleGeneration | Reason::AlreadyExists | Reason::InvalidArgument | Reason::LimitExceeded)
    )
}

fn label<'a>(name: &'a str, id: &'a str) -> &'a str {
    if name.is_empty() { id } else { name }
}
