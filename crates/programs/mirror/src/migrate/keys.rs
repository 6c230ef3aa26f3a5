//! Compares and copies keys.
//!
//! Consul has no pages, and would encode a whole prefix in its memory. So only the names are listed at once, and the
//! values are read in small batches: once to plan, and once to write. A copy that does not fit thus writes no key.

mod capacity;
mod source;

use std::{collections::VecDeque, mem, sync::Arc};

use quorate_client::{Reason, keys::Keys};
use quorate_model::{
    NamespaceName, PageRequest,
    keys::{KeyEntry, KeyName, KeyPrefix, KeySelection, Requires, Transaction, limits::OPERATIONS_MAX},
};

use self::{
    capacity::Capacity,
    source::{READS_MAX, SourceKey},
};
use super::{
    Migration, Subject, Target, Verdict,
    record::{KEPT, Mark},
};
use crate::Error;

/// The bytes of names and values at which a transaction is sent. With the largest key, it still fits into a request.
const BATCH_LEN: usize = 384 << 10;

const CHANGED: &str = "they changed in Consul during the copy: before their programs move, stop them, and repeat it \
                       with --overwrite --prefix PREFIX";
const DIFFERENT: &str = "they differ in Quorate, or were deleted there: pass --overwrite --prefix PREFIX, but only for \
                         the keys of programs that have not moved";

/// The keys to write, in order, each with the condition that the target still has the compared version.
type Plan = Vec<(KeyName, Requires)>;

/// A cursor over the keys of the target.
struct Stored {
    page: VecDeque<Arc<KeyEntry>>,
    next: Option<PageRequest<KeyName>>,
}

impl Target {
    fn keys(&self) -> Keys {
        self.client.keys(NamespaceName::default())
    }
}

impl Migration {
    pub(super) async fn keys(&self) -> Result<(), Error> {
        let (index, names) = self.key_names().await?;
        let mut capacity = Capacity::read(self.target.as_ref()).await?;
        let plan = self.plan_keys(&names, &mut capacity).await?;
        for prefix in &self.options.prefixes {
            if !names.iter().any(|name| name.as_str().starts_with(prefix)) {
                let advice = "Consul lists no key with these prefixes: check --prefix";
                self.note(Verdict::Blocks, Subject::Keys, advice, prefix, "");
            }
        }
        capacity.add_record(plan.len());
        let fits = capacity.report(self);
        let Some(target) = self.writable().filter(|_| fits) else {
            for (name, required) in &plan {
                self.note_key(Verdict::Moves, replacement(*required), name);
            }
            return Ok(());
        };
        Box::pin(self.write_keys(target, &plan)).await?;
        if self.list_keys(|_| true).await?.index != index {
            // The second reading would repeat the findings of the first.
            let first = self.report.take();
            let missed = Box::pin(self.missed_keys(index, names)).await?;
            let second = self.report.replace(first);
            for name in &missed {
                self.note_key(Verdict::Blocks, CHANGED, name);
            }
            if !second.is_ok() && self.report.borrow().is_ok() {
                self.note(Verdict::Blocks, Subject::Keys, CHANGED, "*", "");
            }
        }
        Ok(())
    }

    /// The keys whose changes the target lacks, since Consul listed `names` at `index`.
    async fn missed_keys(&self, index: Option<u64>, mut names: Vec<KeyName>) -> Result<Vec<KeyName>, Error> {
        let (_, current) = self.key_names().await?;
        names.retain(|name| current.binary_search(name).is_err() && self.was_copied(name));
        for chunk in current.chunks(READS_MAX) {
            for key in self.read_keys(chunk).await? {
                let is_new = Some(key.modify_index) > index && !self.knows_version(key.mark());
                if is_new && self.outlasts_its_lock(&key).await? {
                    names.push(key.name);
                }
            }
        }
        Ok(names)
    }

    fn covers(&self, name: &str) -> bool {
        let prefixes = &self.options.prefixes;
        prefixes.is_empty() || prefixes.iter().any(|prefix| name.starts_with(prefix))
    }

    fn was_copied(&self, name: &KeyName) -> bool {
        self.knows_name(Mark::new(Subject::Keys, name.as_str(), ""))
    }

    async fn plan_keys(&self, names: &[KeyName], capacity: &mut Capacity) -> Result<Plan, Error> {
        let mut stored = Stored {
            page: VecDeque::new(),
            next: Some(PageRequest::default()),
        };
        let mut plan = Plan::new();
        let mut done = 0;
        for chunk in names.chunks(READS_MAX) {
            for key in self.read_keys(chunk).await? {
                let old = self.advance(&mut stored, Some(&key.name)).await?;
                if self.outlasts_its_lock(&key).await?
                    && let Some(required) = self.compare_key(&key, old.as_deref())
                {
                    capacity.add(&key, old.as_deref());
                    plan.push((key.name, required));
                }
            }
            done += chunk.len();
            self.progress("read", done, names.len(), Subject::Keys);
        }
        self.advance(&mut stored, None).await?;
        Ok(plan)
    }

    /// Returns the target's key with this name, and reports the copied keys before it, or all without a name.
    async fn advance(&self, stored: &mut Stored, name: Option<&KeyName>) -> Result<Option<Arc<KeyEntry>>, Error> {
        let Some(target) = &self.target else {
            return Ok(None);
        };
        loop {
            while let Some(entry) = stored.page.front() {
                if name == Some(&entry.key.name) {
                    return Ok(stored.page.pop_front());
                }
                if name.is_some_and(|name| *name < entry.key.name) {
                    return Ok(None);
                }
                let extra = &entry.key.name;
                if self.covers(extra.as_str()) && self.was_copied(extra) && !self.has_unseen(Subject::Keys) {
                    let advice = "Consul no longer has them: delete them in Quorate, unless their programs have moved";
                    self.note_key(Verdict::Step, advice, extra);
                }
                stored.page.pop_front();
            }
            let Some(request) = stored.next.take() else {
                return Ok(None);
            };
            let keys = target.keys();
            let all = KeyPrefix::default();
            let page = target
                .send(keys.list_page(&all, KeySelection::All, true, &request))
                .await?;
            stored.next = page.next.map(|after| PageRequest::new(0, Some(after)));
            stored.page = page.entries.into();
        }
    }

    /// Returns the condition for the write of a key, or reports why it is not written.
    fn compare_key(&self, key: &SourceKey, old: Option<&KeyEntry>) -> Option<Requires> {
        let mark = key.mark();
        let replaces = self.options.overwrites && !self.options.prefixes.is_empty();
        let (verdict, advice) = match old {
            None if replaces || !self.knows_name(mark) => return Some(Requires::Absent),
            Some(old) if key.equals(old) => {
                self.remember(mark);
                (Verdict::Present, "")
            }
            _ if !replaces && self.knows_version(mark) => (Verdict::Step, KEPT),
            Some(old) if old.holder.is_some() => {
                let advice = "they differ, and are held in Quorate: stop their holders, or delete them in Consul";
                (Verdict::Blocks, advice)
            }
            Some(old) if replaces => return Some(Requires::Revision(old.revision())),
            _ => (Verdict::Blocks, DIFFERENT),
        };
        self.note_key(verdict, advice, &key.name);
        None
    }

    async fn write_keys(&self, target: &Target, plan: &[(KeyName, Requires)]) -> Result<(), Error> {
        let mut batch = Vec::new();
        let mut len = 0;
        let mut done = 0;
        for chunk in plan.chunks(READS_MAX) {
            let names: Vec<KeyName> = chunk.iter().map(|(name, _)| name.clone()).collect();
            for key in self.read_keys(&names).await? {
                let (_, required) = chunk[names.partition_point(|name| *name < key.name)];
                // The condition repeats the name.
                len += key.size() + key.name.as_str().len();
                batch.push((key, required));
                if len >= BATCH_LEN || batch.len() == OPERATIONS_MAX {
                    len = 0;
                    done += batch.len();
                    self.write_batch(target, &mem::take(&mut batch)).await?;
                    self.progress("wrote", done, plan.len(), Subject::Keys);
                }
            }
        }
        if !batch.is_empty() {
            self.write_batch(target, &batch).await?;
            self.progress("wrote", done + batch.len(), plan.len(), Subject::Keys);
        }
        Ok(())
    }

    /// Halves a batch whose conditions fail, until it finds the keys that another client has written meanwhile.
    async fn write_batch(&self, target: &Target, batch: &[(SourceKey, Requires)]) -> Result<(), Error> {
        let keys = target.keys();
        let mut parts = vec![batch];
        while let Some(part) = parts.pop() {
            let Err(error) = Box::pin(keys.transact(transaction(&keys, part))).await else {
                for (key, required) in part {
                    self.remember(key.mark());
                    self.note_key(Verdict::Copied, replacement(*required), &key.name);
                }
                continue;
            };
            if !matches!(error.reason(), Some(Reason::StaleGeneration | Reason::AlreadyExists)) {
                return Err(target.error(&error));
            }
            let [(key, _)] = part else {
                let (first, second) = part.split_at(part.len() / 2);
                parts.extend([second, first]);
                continue;
            };
            if target
                .send(keys.get(&key.name))
                .await?
                .is_some_and(|it| key.equals(&it))
            {
                self.remember(key.mark());
                self.note_key(Verdict::Present, "", &key.name);
            } else {
                let advice = "they changed in Quorate during the copy, and were kept: repeat the copy";
                self.note_key(Verdict::Blocks, advice, &key.name);
            }
        }
        self.save_record().await
    }

    fn note_key(&self, verdict: Verdict, advice: &'static str, name: &KeyName) {
        self.note(verdict, Subject::Keys, advice, name.as_str(), "");
    }
}

fn transaction(keys: &Keys, batch: &[(SourceKey, Requires)]) -> Transaction {
    batch.iter().fold(keys.transaction(), |transaction, (key, required)| {
        let transaction = transaction.require(key.name.clone(), *required);
        transaction.put_with_flags(key.name.clone(), key.value.clone(), key.flags)
    })
}

fn replacement(required: Requires) -> &'static str {
    if required == Requires::Absent {
        ""
    } else {
        super::REPLACES
    }
}
