//! Reads and writes of keys.

pub(crate) mod consul;
mod locks;

use std::{sync::Arc, time::Duration};

use async_recursion::async_recursion as boxed;
use quorate_model::{
    Consistency, PageRequest, RequestKey, Revision,
    keys::{
        GrowthByQuota, HistoryDepth, Key, KeyAction, KeyEntry, KeyName, KeyPermission, KeyScope, KeySelection,
        KeyVersion, PackedEntry, StoreSize, TransactionParts,
    },
};
use quorate_state::{
    Command, KeyCounts, KeyRejection, KeyStore, KeyWrite, MutationOutcome, Outcome, PastVersion, Rejection,
    RollbackPreview, State, TransactionOutcome,
};

use crate::{
    CallerRegistry, Error, WithHeader,
    access::{Grants, Needs},
    route::Retry,
};

/// The size at which a page ends, in bytes. With one more value, it is still far below 4 MiB, the default limit of gRPC
/// clients.
const PAGE_LEN: usize = 1 << 20;

/// The keys that one page of an earlier revision examines. Most of them may not have existed then.
const EXAMINED_PER_PAGE_MAX: usize = 10_000;

/// A page of keys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeyPage {
    /// The keys, in order. There may be none although more pages follow.
    pub entries: Vec<Arc<KeyEntry>>,
    /// The key after which the next page begins, if there is one.
    pub next: Option<KeyName>,
}

/// The size and the settings of the store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyStoreStatus {
    /// The size of the whole store.
    pub counts: KeyCounts,
    /// The prefixes with a depth of their own that apply to keys which the caller may read.
    pub depths: Vec<(KeyScope, HistoryDepth)>,
}

/// The requests about keys, locks and sessions.
#[derive(Debug, Clone, Copy)]
pub struct KeyRequests<'a> {
    pub(crate) registry: &'a CallerRegistry,
}

impl CallerRegistry {
    /// The requests about keys, locks and sessions.
    pub fn keys(&self) -> KeyRequests<'_> {
        KeyRequests { registry: self }
    }
}

impl KeyRequests<'_> {
    /// Returns a key, as it is now or as it was at a revision.
    pub async fn get_key(
        self,
        key: &Key,
        selection: KeySelection,
        consistency: Consistency,
        time_left: Duration,
    ) -> Result<WithHeader<Arc<KeyEntry>>, Error> {
        let needs = Needs::to_list(&key.clone().into());
        let query = |state: &State, _: &Grants| {
            let entry = match selection {
                KeySelection::All => state.keys().entry(key),
                KeySelection::Held => state.keys().entry(key).filter(|entry| entry.holder.is_some()),
                KeySelection::At(revision) => entry_at(state.keys(), key, revision)?,
            };
            entry.ok_or_else(|| KeyRejection::not_found(&key.name))
        };
        self.read_keys(needs, (selection, consistency), time_left, query).await
    }

    /// Lists the keys of a scope that the caller may read. Unless `with_values` is set, their values do not limit a page.
    pub async fn list_keys(
        self,
        scope: &KeyScope,
        (selection, with_values): (KeySelection, bool),
        page: &PageRequest<KeyName>,
        consistency: Consistency,
        time_left: Duration,
    ) -> Result<WithHeader<KeyPage>, Error> {
        let query = |state: &State, grants: &Grants| {
            let store = state.keys();
            let visible = grants.visible_keys(scope);
            let after = page.after.as_ref();
            let visible = visible.iter();
            let limits = (page.size, with_values);
            match selection {
                KeySelection::All => page_of(visible.flat_map(|it| store.list(it, after)).map(found), limits),
                KeySelection::Held => page_of(visible.flat_map(|it| store.list_held(it, after)).map(found), limits),
                KeySelection::At(revision) if visible.clone().all(|it| store.knows_keys_at(it, revision)) => {
                    let names = visible.flat_map(|scope| store.names(scope, after));
                    page_of(
                        names.map(|key| entry_at(store, &key, revision).map(|entry| (key.name, entry))),
                        limits,
                    )
                }
                KeySelection::At(_) => Err(KeyRejection::VersionGone(KeyRejection::name(scope.range.as_str()))),
            }
        };
        self.read_keys(Needs::to_list(scope), (selection, consistency), time_left, query)
            .await
    }

    /// Lists the versions of a key, the newest first. Also returns the last revision of the page, if more follow.
    pub async fn list_versions(
        self,
        key: &Key,
        page: &PageRequest<Revision>,
        consistency: Consistency,
        time_left: Duration,
    ) -> Result<WithHeader<(Vec<KeyVersion>, Option<Revision>)>, Error> {
        let query = |state: &State, _: &Grants| {
            let mut versions = state.keys().versions(key);
            if versions.is_empty() {
                return Err(KeyRejection::not_found(&key.name));
            }
            versions.retain(|version| page.after.is_none_or(|after| version.stamp().revision < after));
            let mut len = 0;
            let fitting = versions.iter().take(page.size).take_while(|version| {
                len += version.size();
                len - version.size() < PAGE_LEN
            });
            let rest = versions.split_off(fitting.count());
            let next = rest.first().and(versions.last()).map(|last| last.stamp().revision);
            Ok((versions, next))
        };
        let needs = Needs::to_list(&key.clone().into());
        self.read_keys(needs, (KeySelection::All, consistency), time_left, query)
            .await
    }

    /// Returns a function that computes what a rollback would change now. It may examine 200,000 keys, so it belongs on a
    /// worker.
    pub async fn preview_rollback(
        self,
        scope: KeyScope,
        to: Revision,
        time_left: Duration,
    ) -> Result<impl FnOnce() -> Result<WithHeader<RollbackPreview>, Error> + Send + use<>, Error> {
        let needs = KeyPermission::Scope(KeyAction::Read, scope.clone()).into();
        let mode = (KeySelection::All, Consistency::Linearizable);
        let query = |state: &State, _: &Grants| Ok(Box::new(state.clone()));
        let WithHeader { header, value: state } = self.read_keys(needs, mode, time_left, query).await?;
        Ok(move || -> Result<WithHeader<RollbackPreview>, Error> {
            let value = state.preview_rollback(&scope, to)?;
            Ok(WithHeader { header, value })
        })
    }

    /// Adds a transaction to the growth of the earlier transactions of an import, or returns its error.
    pub async fn preview_import(
        self,
        transaction: &TransactionParts,
        earlier: GrowthByQuota,
        time_left: Duration,
    ) -> Result<WithHeader<GrowthByQuota>, Error> {
        let needs = Needs {
            permissions: transaction.permissions().map(Into::into).collect(),
            ..Needs::default()
        };
        let mode = (KeySelection::All, Consistency::Linearizable);
        let query = |state: &State, _: &Grants| Ok(state.preview_import(transaction, earlier));
        let WithHeader { header, value } = self.read_keys(needs, mode, time_left, query).await?;
        Ok(WithHeader { header, value: value? })
    }

    /// Returns a function that fails if no rollback could undo the deletions and rollbacks of a transaction. It
    /// belongs on a worker.
    pub async fn require_undo(
        self,
        transaction: &TransactionParts,
        time_left: Duration,
    ) -> Result<impl FnOnce() -> Result<(), Error> + Send + use<>, Error> {
        let namespace = transaction.namespace.clone();
        let query = |state: &State, grants: &Grants| {
            let mut operations = transaction.operations.clone();
            // The write itself is refused for the others.
            operations.retain(|operation| {
                let scope = KeyScope::new(namespace.clone(), operation.range());
                grants.allows(&KeyPermission::Scope(KeyAction::Write, scope).into())
            });
            Ok((Box::new(state.clone()), operations))
        };
        let needs = KeyPermission::Any(KeyAction::Write).into();
        let mode = (KeySelection::All, Consistency::Linearizable);
        let (state, operations) = self.read_keys(needs, mode, time_left, query).await?.value;
        Ok(move || {
            state
                .can_undo(&namespace, &operations)
                .then_some(())
                .ok_or(Error::NotUndoable)
        })
    }

    /// Returns the size and the settings of the store.
    pub async fn key_store(self, time_left: Duration) -> Result<WithHeader<KeyStoreStatus>, Error> {
        let query = |state: &State, grants: &Grants| {
            let depths = state.keys().depths().map(|(scope, depth)| (scope.clone(), depth));
            let depths = depths.chain(state.keys().built_in_depth());
            Ok(KeyStoreStatus {
                counts: state.keys().counts(),
                depths: depths
                    .filter(|(scope, _)| !grants.visible_keys(scope).is_empty())
                    .collect(),
            })
        };
        let mode = (KeySelection::All, Consistency::Linearizable);
        self.read_keys(KeyPermission::Any(KeyAction::Read).into(), mode, time_left, query)
            .await
    }

    /// Sets the limit for the size of all keys.
    pub async fn set_store_size(
        self,
        size: StoreSize,
        time_left: Duration,
    ) -> Result<WithHeader<TransactionOutcome>, Error> {
        let command = Command::SetStoreSize(size);
        let deadline = self.registry.shared.deadline(time_left);
        self.registry
            .write(&command, Retry::NotIdempotent, &deadline, transacted)
            .await
    }

    /// Applies a transaction in one log entry.
    pub async fn write_keys(
        self,
        transaction: TransactionParts,
        key: Option<RequestKey>,
        time_left: Duration,
    ) -> Result<WithHeader<TransactionOutcome>, Error> {
        self.write_step(transaction, key, None, time_left).await
    }

    /// Applies an operation on a prefix, which may change more keys than one log entry can. `next_step` returns the time
    /// for each step. If there were several, the result also has the revision before the first.
    #[boxed]
    pub async fn write_prefix(
        &self,
        transaction: TransactionParts,
        key: Option<RequestKey>,
        next_step: &(dyn Fn() -> Duration + Sync),
    ) -> Result<(WithHeader<TransactionOutcome>, Option<Revision>), Error> {
        let mut step = 0;
        let mut done = self
            .write_step(transaction.clone(), key, Some(step), next_step())
            .await?;
        let before = done.value.revision.get().checked_sub(1).filter(|_| done.value.has_more);
        while done.value.has_more {
            step += 1;
            let changed = done.value.changed;
            let next = self.write_step(transaction.clone(), key, Some(step), next_step()).await;
            // No error may claim that nothing was done.
            let mut next = next.map_err(|error| Error::OutcomeUnknown {
                problem: format!("{changed} changes were made before a step failed ({error}); repeat it for the rest"),
            })?;
            next.value.changed = next.value.changed.saturating_add(changed);
            next.value.deleted = (next.value.deleted.zip(done.value.deleted)).map(|(new, old)| new.saturating_add(old));
            next.value.revision = next.value.revision.max(done.value.revision);
            done = next;
        }
        Ok((done, before.map(Revision::new)))
    }

    #[boxed]
    async fn write_step(
        &self,
        transaction: TransactionParts,
        key: Option<RequestKey>,
        step: Option<u32>,
        time_left: Duration,
    ) -> Result<WithHeader<TransactionOutcome>, Error> {
        let command = Command::WriteKeys(Box::new(KeyWrite {
            transaction,
            key,
            step,
            written_at_ms: self.registry.shared.clock.wall_ms(),
        }));
        let retry = key.map_or(Retry::NotIdempotent, |_| Retry::Idempotent);
        self.registry
            .write(&command, retry, &self.registry.shared.deadline(time_left), transacted)
            .await
    }

    /// Reads a view by which the caller has `needs`, and which contains the revision of `selection`.
    async fn read_keys<T>(
        self,
        needs: Needs,
        (selection, consistency): (KeySelection, Consistency),
        time_left: Duration,
        query: impl FnOnce(&State, &Grants) -> Result<T, KeyRejection>,
    ) -> Result<WithHeader<T>, Error> {
        let deadline = self.registry.shared.deadline(time_left);
        if let KeySelection::At(revision) = selection {
            let reached = Consistency::AtLeast { epoch: None, revision };
            self.registry.shared.reader.read(reached, &deadline).await?;
        }
        let (view, grants) = self.registry.authorize_read(needs, consistency, &deadline).await?;
        let value = query(&view.state, &grants).map_err(Rejection::from)?;
        let header = self.registry.header(&view);
        Ok(WithHeader { header, value })
    }
}

/// A key that a list examines, with its entry if it has one.
type Examined = Result<(KeyName, Option<Arc<KeyEntry>>), KeyRejection>;

#[expect(clippy::unnecessary_wraps, reason = "the items of all lists have this type")]
fn found(packed: &PackedEntry) -> Examined {
    let entry = packed.unpack();
    Ok((entry.key.name.clone(), Some(entry)))
}

fn page_of(keys: impl Iterator<Item = Examined>, (size, with_values): (usize, bool)) -> Result<KeyPage, KeyRejection> {
    let mut page = KeyPage::default();
    let mut len = 0;
    let mut last = None;
    for (count, examined) in keys.enumerate() {
        if page.entries.len() >= size.max(1) || len >= PAGE_LEN || count >= EXAMINED_PER_PAGE_MAX {
            page.next = last;
            break;
        }
        let (name, entry) = examined?;
        len += entry
            .as_ref()
            .map_or(0, |it| it.size() - if with_values { 0 } else { it.value.len() });
        page.entries.extend(entry);
        last = Some(name);
    }
    Ok(page)
}

fn entry_at(store: &KeyStore, key: &Key, revision: Revision) -> Result<Option<Arc<KeyEntry>>, KeyRejection> {
    match store.get_at(key, revision) {
        PastVersion::Known(entry) => Ok(entry),
        PastVersion::Held(_) | PastVersion::Gone => {
            Err(KeyRejection::VersionGone(KeyRejection::name(key.name.as_str())))
        }
    }
}

#[expect(clippy::needless_pass_by_value, reason = "passed to `write`")]
fn transacted(outcome: Outcome) -> Option<TransactionOutcome> {
    let Outcome::Mutated(MutationOutcome::Transacted(outcome)) = outcome else {
        return None;
    };
    Some(outcome)
}
