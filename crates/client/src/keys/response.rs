//! Responses about keys. Their messages lack the namespace, so they are parsed together with that of the request.

use std::sync::Arc;

use quorate_model::{
    InvalidValue, NamespaceName, Revision,
    keys::{HistoryDepth, KeyEntry, KeyName, KeyPrefix, KeyScope, KeyVersion},
};
use quorate_proto::{
    convert::{FieldContext as _, InvalidField, key_version},
    registry as pb,
};

use crate::{
    ClusterResponse, Propagation,
    response::{ResponsePage, parse_optional},
};

/// A page of keys.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyPage {
    /// The keys, in order. There may be none although more pages follow.
    pub entries: Vec<Arc<KeyEntry>>,
    /// The lengths of their values in bytes, also in a page without values.
    pub sizes: Vec<usize>,
    /// The key after which the next page begins. Absent on the last page.
    pub next: Option<KeyName>,
}

/// The result of a write of keys.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Written {
    /// The revision of the new versions. If no key has changed: the highest revision of the keys that were put, or 0.
    pub revision: Revision,
    /// The number of changed keys and settings, and of purged versions.
    pub changed: u32,
    /// The number of keys that a rollback has skipped, because they are locks or have no history.
    pub skipped: u32,
    /// The number of keys that a rollback has deleted. Absent for other writes, and below feature level 4.
    pub deleted: Option<u32>,
    /// If keys were changed in several steps: the revision before the first, to which a rollback undoes all of them.
    pub revision_before: Option<Revision>,
    /// The fencing token of the last lock that the write acquired.
    pub token: Option<Revision>,
    /// The propagation of the change, if the write waited for it: see [`Keys::propagate`](super::Keys::propagate).
    pub propagation: Option<Propagation>,
}

/// The changes that a rollback would make.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct RollbackPreview {
    /// The number of selected keys that exist, or whose deletion is remembered.
    pub matched: u32,
    /// The number of keys that would be written or deleted.
    pub changed: u32,
    /// The number of keys that would be deleted.
    pub deleted: u32,
    /// The number of keys that would be skipped.
    pub skipped: u32,
    /// For a prefix such as `shop`, if it is a key or `shop/` has keys: the changed keys beside those, as in `shopping/`.
    pub neighbours: u32,
    /// The first 1,000 keys that would be written.
    pub written_keys: Vec<KeyName>,
    /// The first 1,000 keys that would be deleted.
    pub deleted_keys: Vec<KeyName>,
    /// The first 1,000 keys that would be skipped, as far as their names are remembered.
    pub skipped_keys: Vec<KeyName>,
}

/// The size and the settings of the store, for all namespaces.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyStore {
    /// The number of keys.
    pub keys: u64,
    /// The number of keys that are held.
    pub locks: u64,
    /// The bytes of all keys, values and comments.
    pub bytes: u64,
    /// The limit for those bytes.
    pub max_bytes: u64,
    /// The number of earlier versions.
    pub versions: u64,
    /// The approximate memory of the earlier versions, in bytes.
    pub history_bytes: u64,
    /// The prefixes with a depth of their own, as far as the client may read keys below them.
    pub depths: Vec<(KeyScope, HistoryDepth)>,
}

/// Parses the versions in the list `field`.
pub(super) fn versions(
    namespace: &NamespaceName,
    field: &str,
    messages: Vec<pb::KeyEntry>,
) -> Result<Vec<KeyVersion>, InvalidField> {
    let parse = |(index, it)| key_version(namespace, it).map_err(|error| error.within(&format!("{field}[{index}]")));
    messages.into_iter().enumerate().map(parse).collect()
}

/// Parses a version that must not be a deletion.
fn entry(namespace: &NamespaceName, message: pb::KeyEntry) -> Result<Arc<KeyEntry>, InvalidField> {
    match key_version(namespace, message)? {
        KeyVersion::Put(entry) => Ok(entry),
        KeyVersion::Deleted(_) => Err(InvalidValue::new("key", "it is a deletion")).field("deleted"),
    }
}

impl TryFrom<(NamespaceName, pb::GetKeyResponse)> for ClusterResponse<Arc<KeyEntry>> {
    type Error = InvalidField;

    fn try_from((namespace, message): (NamespaceName, pb::GetKeyResponse)) -> Result<Self, InvalidField> {
        let found = message.entry.ok_or_else(|| InvalidField::missing("entry", "the key"))?;
        let found = entry(&namespace, found).map_err(|error| error.within("entry"))?;
        Self::new(message.header, found)
    }
}

impl TryFrom<(NamespaceName, pb::ListKeysResponse)> for ClusterResponse<KeyPage> {
    type Error = InvalidField;

    fn try_from((namespace, message): (NamespaceName, pb::ListKeysResponse)) -> Result<Self, InvalidField> {
        let sizes = message.entries.iter().map(|entry| entry.size as usize).collect();
        let parse = |(index, it)| entry(&namespace, it).map_err(|error| error.within(&format!("entries[{index}]")));
        let entries: Result<_, _> = message.entries.into_iter().enumerate().map(parse).collect();
        let next = Some(message.next_page_token).filter(|token| !token.is_empty());
        let page = KeyPage {
            entries: entries?,
            sizes,
            next: next.map(KeyName::try_from).transpose().field("next_page_token")?,
        };
        Self::new(message.header, page)
    }
}

impl TryFrom<(NamespaceName, pb::ListVersionsResponse)> for ClusterResponse<ResponsePage<Vec<KeyVersion>>> {
    type Error = InvalidField;

    fn try_from((namespace, message): (NamespaceName, pb::ListVersionsResponse)) -> Result<Self, InvalidField> {
        let items = versions(&namespace, "versions", message.versions)?;
        let next_page_token = message.next_page_token;
        Self::new(message.header, ResponsePage { items, next_page_token })
    }
}

impl TryFrom<pb::WriteKeysResponse> for ClusterResponse<Written> {
    type Error = InvalidField;

    fn try_from(message: pb::WriteKeysResponse) -> Result<Self, InvalidField> {
        let written = Written {
            revision_before: message.revision_before.map(Revision::new),
            revision: Revision::new(message.revision),
            changed: message.changed,
            skipped: message.skipped,
            deleted: message.deleted,
            token: (message.token != 0).then(|| Revision::new(message.token)),
            propagation: parse_optional("propagation", message.propagation)?,
        };
        Self::new(message.header, written)
    }
}

impl TryFrom<pb::PreviewRollbackResponse> for ClusterResponse<RollbackPreview> {
    type Error = InvalidField;

    fn try_from(message: pb::PreviewRollbackResponse) -> Result<Self, InvalidField> {
        let parse = |names: Vec<String>| names.into_iter().map(KeyName::try_from).collect::<Result<Vec<_>, _>>();
        let preview = RollbackPreview {
            matched: message.matched,
            changed: message.changed,
            deleted: message.deleted,
            skipped: message.skipped,
            neighbours: message.neighbours,
            written_keys: parse(message.written_keys).field("written_keys")?,
            deleted_keys: parse(message.deleted_keys).field("deleted_keys")?,
            skipped_keys: parse(message.skipped_keys).field("skipped_keys")?,
        };
        Self::new(message.header, preview)
    }
}

impl TryFrom<pb::PreviewImportResponse> for ClusterResponse<Vec<pb::KeyGrowth>> {
    type Error = InvalidField;

    fn try_from(message: pb::PreviewImportResponse) -> Result<Self, InvalidField> {
        Self::new(message.header, message.growth)
    }
}

impl TryFrom<pb::GetKeyStoreResponse> for ClusterResponse<KeyStore> {
    type Error = InvalidField;

    fn try_from(message: pb::GetKeyStoreResponse) -> Result<Self, InvalidField> {
        let parse = |rule: pb::get_key_store_response::Depth| -> Result<_, InvalidValue> {
            let scope = KeyScope::new(rule.namespace.try_into()?, KeyPrefix::try_from(rule.prefix)?);
            Ok((scope, HistoryDepth::try_from(rule.depth)?))
        };
        let depths: Result<_, _> = message.depths.into_iter().map(parse).collect();
        let store = KeyStore {
            keys: message.keys,
            locks: message.locks,
            bytes: message.bytes,
            max_bytes: message.max_bytes,
            versions: message.versions,
            history_bytes: message.history_bytes,
            depths: depths.field("depths")?,
        };
        Self::new(message.header, store)
    }
}
