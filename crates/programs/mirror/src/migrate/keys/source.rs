//! The keys of Consul.

use std::collections::BTreeMap;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use http::StatusCode;
use quorate_model::keys::{KeyEntry, KeyName, Value, limits::KEYS_MAX};
use serde::Deserialize;
use serde_json::json;

use crate::{
    Error,
    consul::Head,
    migrate::{
        Migration, Subject, Verdict,
        reader::{HIDDEN, encode, text},
        record::Mark,
    },
};

/// The keys of one read: the limit of Consul 1.8 for a transaction. Their values have at most 32 MiB.
pub(super) const READS_MAX: usize = 64;

const LIST: &str = "/v1/kv/?keys&consistent";

/// A key that Quorate can store.
pub(super) struct SourceKey {
    pub(super) name: KeyName,
    pub(super) value: Value,
    pub(super) flags: u64,
    pub(super) modify_index: u64,
    /// Empty unless it is held.
    session: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Pair {
    key: String,
    value: Option<String>,
    flags: u64,
    modify_index: u64,
    #[serde(default)]
    session: String,
}

#[derive(Deserialize)]
struct TransactionResult {
    #[serde(rename = "KV")]
    pair: Pair,
}

/// The keys that Consul has returned, by their position in the request. `None` for a value that is too long.
type Found = BTreeMap<usize, Option<SourceKey>>;

// === impl SourceKey ===

impl SourceKey {
    /// The bytes that count towards the size of the store.
    pub(super) fn size(&self) -> usize {
        self.name.as_str().len() + self.value.len()
    }

    pub(super) fn mark(&self) -> Mark {
        Mark::new(Subject::Keys, self.name.as_str(), &self.modify_index.to_string())
    }

    pub(super) fn equals(&self, entry: &KeyEntry) -> bool {
        self.flags == entry.flags && self.value == entry.value
    }
}

// === impl Migration ===

impl Migration {
    /// Returns the index of Consul's store and the valid names in order, and reports the others.
    pub(super) async fn key_names(&self) -> Result<(Option<u64>, Vec<KeyName>), Error> {
        let mut names = Vec::new();
        let mut count = 0_usize;
        let visit = |json: &[u8]| {
            let Ok(name) = serde_json::from_slice::<String>(json) else {
                return false;
            };
            if !self.covers(&name) {
                return true;
            }
            count += 1;
            // Consul escapes the replacement character only where it stands for a byte that is not UTF-8.
            let replaced = |text: &str| text.matches(char::REPLACEMENT_CHARACTER).count();
            let is_utf_8 = replaced(&name) == replaced(&String::from_utf8_lossy(json));
            if let Some(name) = name.parse::<KeyName>().ok().filter(|_| is_utf_8) {
                names.extend((count <= KEYS_MAX).then_some(name));
            } else {
                let advice = "a name must be UTF-8 without NUL, of at most 1 KiB: rename or delete them in Consul";
                self.note(Verdict::Blocks, Subject::Keys, advice, &name, "");
            }
            true
        };
        let head = self.list_keys(visit).await?;
        if head.is_filtered || head.status == StatusCode::FORBIDDEN {
            self.note(Verdict::Unseen, Subject::Keys, HIDDEN, "/v1/kv/", &head.problem);
        }
        if count > KEYS_MAX {
            let advice = "a cluster cannot store so many, so none is copied: delete keys in Consul";
            let detail = format!("{count} keys, and the limit is {KEYS_MAX}");
            self.note(Verdict::Blocks, Subject::Keys, advice, "*", &detail);
            names.clear();
        }
        names.sort_unstable();
        names.dedup();
        Ok((head.index, names))
    }

    pub(super) async fn list_keys(&self, visit: impl FnMut(&[u8]) -> bool) -> Result<Head, Error> {
        let head = self.stream(LIST, String::new(), visit).await?;
        // The 404 of an empty store has an index, unlike that of a proxy.
        match (head.status.as_u16(), head.index) {
            (200 | 403, _) | (404, Some(_)) => Ok(head),
            _ => Err(self.unexpected(LIST, &head)),
        }
    }

    /// Reads the keys with these ordered names. Omits those that were deleted, and reports those that cannot be copied.
    pub(super) async fn read_keys(&self, names: &[KeyName]) -> Result<Vec<SourceKey>, Error> {
        let get = |name: &KeyName| json!({ "KV": { "Verb": "get", "Key": name.as_str() } });
        let body: serde_json::Value = names.iter().map(get).collect();
        let mut found = Found::new();
        let visit = |json: &[u8]| {
            serde_json::from_slice(json).is_ok_and(|it: TransactionResult| self.accept(it.pair, names, &mut found))
        };
        self.stream("/v1/txn?consistent", body.to_string(), visit).await?;
        // The transaction fails as a whole if a key was deleted, or if the agent permits only GET.
        for (position, name) in names.iter().enumerate() {
            if found.contains_key(&position) {
                continue;
            }
            let path = format!("/v1/kv/{}", encode(name.as_str()));
            let visit = |json: &[u8]| serde_json::from_slice(json).is_ok_and(|it| self.accept(it, names, &mut found));
            let head = self.stream(&format!("{path}?consistent"), String::new(), visit).await?;
            if head.status != StatusCode::NOT_FOUND || head.index.is_none() {
                self.check_head(Subject::Keys, &path, &head)?;
            }
        }
        Ok(found.into_values().flatten().collect())
    }

    /// Adds a key to `found`. Returns false if it is malformed, or was not requested.
    fn accept(&self, pair: Pair, names: &[KeyName], found: &mut Found) -> bool {
        let position = names.binary_search_by(|name| name.as_str().cmp(pair.key.as_str()));
        let (Ok(position), Ok(bytes)) = (position, BASE64_STANDARD.decode(pair.value.unwrap_or_default())) else {
            return false;
        };
        let key = Value::new(bytes).ok().map(|value| SourceKey {
            name: names[position].clone(),
            value,
            flags: pair.flags,
            modify_index: pair.modify_index,
            session: pair.session,
        });
        if key.is_none() {
            let advice = "a value has at most 512 KiB: split or delete them in Consul";
            self.note_key(Verdict::Blocks, advice, &names[position]);
        }
        found.insert(position, key);
        true
    }

    /// Reports a held key. Returns false if Consul deletes it with its session, so that a copy would stay for ever.
    pub(super) async fn outlasts_its_lock(&self, key: &SourceKey) -> Result<bool, Error> {
        if key.session.is_empty() {
            return Ok(true);
        }
        let (head, sessions) = self.read(&format!("/v1/session/info/{}", encode(&key.session))).await?;
        self.check_head(Subject::Locks, "/v1/session/info", &head)?;
        let outlasts = text(&sessions[0], "Behavior") != "delete";
        let advice = if outlasts {
            "only the values move, so both systems could grant the lock: stop all its users, repeat the copy, and \
             start them with Quorate"
        } else {
            "these keys end with their sessions, and are not copied: stop all their users, and start them with Quorate"
        };
        let holder = sessions[0]["Node"].as_str().map(|node| format!("held on {node}"));
        let name = key.name.as_str();
        let holder = holder.unwrap_or_default();
        self.note(Verdict::Step, Subject::Locks, advice, name, &holder);
        Ok(outlasts)
    }
}
