//! What earlier copies have written, so that a later one undoes no change or deletion in Quorate.
//!
//! The history cannot tell: it is limited, can be turned off, and covers only keys. So each copy adds hashes of names
//! and versions to keys in a namespace that clients of Consul do not see. It does so after the write, so that an
//! interrupted copy omits nothing when it is repeated. The size of the store limits the record.

use std::{collections::BTreeSet, mem};

use quorate_client::keys::Keys;
use quorate_model::keys::{KeyName, KeyPrefix, KeySelection, Value};
use xxhash_rust::xxh3::xxh3_64;

use super::{Migration, Subject, Target, Verdict};
use crate::Error;

pub(super) const NAMESPACE: &str = "consul-migration";

/// The hashes in one key: half of the longest value.
const HASHES_PER_KEY: usize = 32 << 10;

pub(super) const KEPT: &str = "they were changed, deleted or revoked in Quorate after an earlier copy, and stay so";
const CONFLICT: &str = "both sides may have changed them since a copy: make them equal, or replace them in Consul";

#[derive(Default)]
pub(super) struct Record {
    datacenter: String,
    hashes: BTreeSet<u64>,
    unsaved: Vec<u64>,
}

/// The hashes of an object. Later releases must compute the same ones.
#[derive(Clone, Copy)]
pub(super) struct Mark {
    name: u64,
    version: u64,
}

impl Mark {
    pub(super) fn new(subject: Subject, name: &str, version: &str) -> Self {
        let name = format!("{}\0{name}", subject.as_str());
        Self {
            name: xxh3_64(name.as_bytes()),
            version: xxh3_64(format!("{name}\0{version}").as_bytes()),
        }
    }
}

impl Target {
    fn record(&self) -> Keys {
        self.client.keys(NAMESPACE.parse().expect("the name is valid"))
    }
}

impl Migration {
    /// Returns the name of another datacenter, if the target has copies only from others.
    pub(super) async fn load_record(&self, target: &Target, datacenter: &str) -> Result<Option<String>, Error> {
        let keys = target.record();
        let all = KeyPrefix::default();
        let entries = target.send(keys.list(&all, KeySelection::All)).await?;
        let mut record = self.record.borrow_mut();
        let mut other = None;
        datacenter.clone_into(&mut record.datacenter);
        for entry in &entries {
            let source = entry.key.name.as_str().split('/').next();
            if source == Some(datacenter) {
                let (hashes, _) = entry.value.as_chunks::<8>();
                record.hashes.extend(hashes.iter().copied().map(u64::from_be_bytes));
            } else {
                other = source;
            }
        }
        Ok(other.filter(|_| record.hashes.is_empty()).map(str::to_owned))
    }

    pub(super) async fn save_record(&self) -> Result<(), Error> {
        let Some(target) = self.writable() else {
            return Ok(());
        };
        let keys = target.record();
        let unsaved = mem::take(&mut self.record.borrow_mut().unsaved);
        for hashes in unsaved.chunks(HASHES_PER_KEY) {
            let bytes: Vec<u8> = hashes.iter().copied().flat_map(u64::to_be_bytes).collect();
            // Named by its content, so that concurrent copies do not replace each other's keys.
            let name = format!("{}/{:016x}", self.record.borrow().datacenter, xxh3_64(&bytes));
            let name = name.parse::<KeyName>().map_err(|_| self.invalid("/v1/agent/self"))?;
            let value = Value::new(bytes).expect("the hashes fit into a value");
            target.send(keys.put(name, value)).await?;
        }
        Ok(())
    }

    /// Records that the target has this version of an object.
    pub(super) fn remember(&self, mark: Mark) {
        let mut record = self.record.borrow_mut();
        for hash in [mark.name, mark.version] {
            if self.writable().is_some() && record.hashes.insert(hash) {
                record.unsaved.push(hash);
            }
        }
    }

    pub(super) fn knows_name(&self, mark: Mark) -> bool {
        self.record.borrow().hashes.contains(&mark.name)
    }

    pub(super) fn knows_version(&self, mark: Mark) -> bool {
        self.record.borrow().hashes.contains(&mark.version)
    }

    /// The finding about an object that differs because it was changed or deleted in the target after its copy.
    pub(super) fn local_change(&self, source: Mark, stored: Option<Mark>) -> Option<(Verdict, &'static str)> {
        if !self.knows_name(source) || stored.is_some_and(|it| it.version == source.version) {
            return None;
        }
        match (
            self.knows_version(source),
            stored.is_some_and(|it| self.knows_version(it)),
        ) {
            (false, true) => None,
            (true, false) => Some((Verdict::Step, KEPT)),
            // If both versions were copied, either side may have returned to the earlier one.
            _ => Some((Verdict::Blocks, CONFLICT)),
        }
    }
}
