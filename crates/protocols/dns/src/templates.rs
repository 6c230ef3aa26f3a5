//! Cache of compiled query templates.
//!
//! Only the regular expression of a template tells the service of a name. If each query waited for its compilation, the
//! invented names of one service would delay all services of the template for the clients of a forwarder.

use std::sync::Arc;

use quorate_consul_mapping::queries::{CompiledTemplate, Query};
use quorate_gateway::ResponseCache;
use quorate_model::{
    Revision,
    prepared_query::{QueryId, StoredQuery},
};

/// The approximate memory of a template, with the caches of its searches.
const TEMPLATE_LEN: usize = 128 << 10;

/// Few templates are flooded at a time. One that was dropped is compiled again.
const TEMPLATES_MAX: usize = 64;

/// The templates by id and last change; none for one whose expression is so large that each use needs a worker.
#[derive(Debug)]
pub(crate) struct Templates(ResponseCache<QueryId, Revision, Option<Arc<CompiledTemplate>>>);

impl Templates {
    pub(crate) fn new() -> Self {
        Self(ResponseCache::new(TEMPLATES_MAX * TEMPLATE_LEN))
    }

    pub(crate) fn get(&self, stored: &StoredQuery) -> Option<Arc<CompiledTemplate>> {
        self.0.get(&stored.id, |at| *at == stored.modify_revision).flatten()
    }

    /// Fills in a template, and caches it. Needs a worker.
    pub(crate) fn resolve(&self, stored: &StoredQuery, name: &str) -> Option<Query> {
        let known = self.0.get(&stored.id, |at| *at == stored.modify_revision);
        let compiled = known.unwrap_or_else(|| {
            let compiled = CompiledTemplate::of(stored).map(Arc::new);
            (self.0).insert(stored.id, stored.modify_revision, compiled.clone(), TEMPLATE_LEN);
            compiled
        });
        match compiled {
            Some(template) => template.resolve(name).ok(),
            None => Query::resolve(stored, name).ok(),
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_consul_mapping::queries;

    use super::*;

    #[test]
    fn small_template_needs_a_worker_only_after_a_change() {
        let templates = Templates::new();
        for (revision, regexp, service, is_cached) in [
            (1, "^geo-(.*?)-(.*)$", "a", true),
            (2, "^geo-.*-([a-z]+)$", "b", true),
            (3, "^geo-([a-z-]{1,300})$", "a-b", false),
        ] {
            let json = r#"{"Name": "geo-", "Template": {"Type": "name_prefix_match", "Regexp": "REGEXP"},
                "Service": {"Service": "${match(1)}"}}"#;
            let query = queries::parse(json.replace("REGEXP", regexp).as_bytes()).unwrap();
            let stored = StoredQuery {
                id: QueryId([1, 1]),
                definition: query.to_stored().unwrap(),
                create_revision: Revision::new(1),
                modify_revision: Revision::new(revision),
            };
            assert!(templates.get(&stored).is_none(), "{regexp}");
            assert_eq!(templates.resolve(&stored, "geo-a-b").unwrap().service(), service);
            assert_eq!(templates.get(&stored).is_some(), is_cached, "{regexp}");
            assert_eq!(templates.resolve(&stored, &stored.id.to_string()), None);
        }
    }
}
