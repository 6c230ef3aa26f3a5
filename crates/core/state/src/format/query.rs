//! Stored formats of prepared queries.

use quorate_model::{
    InvalidValue, Revision, ServiceName,
    prepared_query::{QueryDefinition, QueryId, QueryName, StoredQuery},
};
use serde::{Deserialize, Serialize};

use super::{ObjectV1, governance::GovernanceObjectV1, value::Text};
use crate::QueryWrite;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct QueryWriteV1 {
    id: [u64; 2],
    previous: Option<NameV1>,
    expected: Option<u64>,
    definition: Option<DefinitionV1>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct QueryV1 {
    id: [u64; 2],
    definition: DefinitionV1,
    create_revision: u64,
    modify_revision: u64,
}

#[derive(Debug, Serialize, Deserialize)]
struct DefinitionV1 {
    name: NameV1,
    service: Option<Text>,
    json: Text,
}

#[derive(Debug, Serialize, Deserialize)]
struct NameV1 {
    text: Text,
    is_prefix: bool,
}

// === impl QueryWriteV1 ===

impl QueryWriteV1 {
    pub(super) fn new(write: &QueryWrite) -> Self {
        Self {
            id: write.id.0,
            previous: write.previous.as_ref().map(NameV1::new),
            expected: write.expected.map(Revision::get),
            definition: write.definition.as_ref().map(DefinitionV1::new),
        }
    }

    pub(super) fn parse(self) -> Result<QueryWrite, InvalidValue> {
        Ok(QueryWrite {
            id: QueryId(self.id),
            previous: self.previous.map(NameV1::parse).transpose()?,
            expected: self.expected.map(Revision::new),
            definition: self.definition.map(DefinitionV1::parse).transpose()?,
        })
    }
}

// === impl QueryV1 ===

impl ObjectV1 {
    pub(crate) fn query(query: &StoredQuery) -> Self {
        Self::Governance(GovernanceObjectV1::Query(QueryV1 {
            id: query.id.0,
            definition: DefinitionV1::new(&query.definition),
            create_revision: query.create_revision.get(),
            modify_revision: query.modify_revision.get(),
        }))
    }
}

impl QueryV1 {
    pub(super) fn parse(self) -> Result<StoredQuery, InvalidValue> {
        Ok(StoredQuery {
            id: QueryId(self.id),
            definition: self.definition.parse()?,
            create_revision: Revision::new(self.create_revision),
            modify_revision: Revision::new(self.modify_revision),
        })
    }
}

// === impl DefinitionV1 ===

impl DefinitionV1 {
    fn new(definition: &QueryDefinition) -> Self {
        Self {
            name: NameV1::new(&definition.name),
            service: definition.service.as_ref().map(|name| name.as_str().into()),
            json: definition.json().into(),
        }
    }

    fn parse(self) -> Result<QueryDefinition, InvalidValue> {
        let service = self.service.as_deref().map(ServiceName::try_from).transpose()?;
        QueryDefinition::new(self.name.parse()?, service, &self.json)
    }
}

// === impl NameV1 ===

impl NameV1 {
    fn new(name: &QueryName) -> Self {
        Self {
            text: name.as_str().into(),
            is_prefix: name.is_prefix(),
        }
    }

    fn parse(self) -> Result<QueryName, InvalidValue> {
        QueryName::new(&self.text, self.is_prefix)
    }
}
