//! Reads of keys and of their history.

use std::sync::Arc;

use quorate_model::{
    Consistency, NamespaceName, PageRequest, Revision,
    keys::{KeyEntry, KeyName, KeyPrefix, KeyRange, KeySelection, KeyVersion, Transaction},
};
use quorate_proto::{
    convert::{consistency_to_wire, key_range_to_wire},
    registry as pb,
    request::WriteKeys,
};
use tonic::{Response, Status};

use super::{KeyPage, KeyStore, Keys, RollbackPreview};
use crate::{
    ClusterResponse, Error, Reason,
    rpc::{RequestKind, keys_client},
};

impl Keys {
    /// Returns a key, or `None` if it does not exist.
    pub async fn get(&self, name: &KeyName) -> Result<ClusterResponse<Option<Arc<KeyEntry>>>, Error> {
        match self.get_key(name, KeySelection::All).await {
            Err(error) if error.reason() == Some(Reason::NotFound) => {}
            result => return Ok(result?.map(Some)),
        }
        // An error has no header. A list also returns the revision at which the key is missing.
        let listed = self.get_by_list(name, false).await?;
        match listed.value {
            Some(_) => self.get_by_list(name, true).await,
            None => Ok(listed),
        }
    }

    /// Returns a key as it was at a revision.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] with `NOT_FOUND` if it did not exist, or if the history no longer has that version.
    pub async fn get_at(&self, name: &KeyName, revision: Revision) -> Result<ClusterResponse<Arc<KeyEntry>>, Error> {
        self.get_key(name, KeySelection::At(revision)).await
    }

    /// Lists the keys with a prefix that the client may read, in the order of their bytes.
    ///
    /// Requests several pages if necessary, each with its own deadline. The header is that of the first page. With
    /// [`KeySelection::All`], all pages are of its revision, except those with a key that has changed meanwhile and has
    /// no history, such as a lock. These pages are newer, and so are those of [`KeySelection::Held`].
    pub async fn list(
        &self,
        prefix: &KeyPrefix,
        selection: KeySelection,
    ) -> Result<ClusterResponse<Vec<Arc<KeyEntry>>>, Error> {
        let mut list = self.list_page(prefix, selection, true, &PageRequest::default()).await?;
        let epoch = Some(list.header.epoch);
        let revision = list.header.revision;
        let later = self.clone().consistency(Consistency::AtLeast { epoch, revision });
        let pinned = match selection {
            KeySelection::All => KeySelection::At(revision),
            KeySelection::Held | KeySelection::At(_) => selection,
        };
        while let Some(after) = list.value.next.take() {
            let request = PageRequest::new(0, Some(after));
            let page = match later.list_page(prefix, pinned, true, &request).await {
                Err(error) if pinned != selection && error.reason() == Some(Reason::NotFound) => {
                    later.list_page(prefix, selection, true, &request).await?
                }
                result => result?,
            };
            list.value.entries.extend(page.value.entries);
            list.value.next = page.value.next;
        }
        Ok(list.map(|all| all.entries))
    }

    /// Returns one page of the keys with a prefix. Without `with_values`, the values are empty.
    pub async fn list_page(
        &self,
        prefix: &KeyPrefix,
        selection: KeySelection,
        with_values: bool,
        page: &PageRequest<KeyName>,
    ) -> Result<ClusterResponse<KeyPage>, Error> {
        let revision = revision_to_wire(selection)?;
        let request = |consistency| pb::ListKeysRequest {
            namespace: self.namespace().to_string(),
            prefix: prefix.as_str().to_owned(),
            revision,
            held: selection == KeySelection::Held,
            without_values: !with_values,
            consistency: Some(consistency_to_wire(consistency)),
            page_size: u32::try_from(page.size).unwrap_or_default(),
            page_token: page.after.clone().map_or_default(String::from),
        };
        let send = |channel, request| async move { self.in_namespace(keys_client(channel).list_keys(request).await) };
        let response: ClusterResponse<KeyPage> = self.client.read(request, send).await?;
        if response.value.next.is_some() && response.value.next <= page.after {
            return Err(Error::BadAnswer {
                endpoint: format!("member {}", response.header.member_id),
                problem: "the next page does not follow the requested one".to_owned(),
            });
        }
        Ok(response)
    }

    /// Lists the versions of a key, the newest first. Requests several pages if necessary, each with its own deadline.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] with `NOT_FOUND` if there is none.
    pub async fn versions(&self, name: &KeyName) -> Result<ClusterResponse<Vec<KeyVersion>>, Error> {
        let request = |consistency, page_token| pb::ListVersionsRequest {
            namespace: self.namespace().to_string(),
            key: name.as_str().to_owned(),
            consistency: Some(consistency_to_wire(consistency)),
            page_size: 0,
            page_token,
        };
        let send =
            |channel, request| async move { self.in_namespace(keys_client(channel).list_versions(request).await) };
        self.client.read_pages(request, send).await
    }

    /// Returns what [`rollback`](Self::rollback) would change now, and changes nothing.
    ///
    /// # Errors
    ///
    /// Those of the rollback.
    pub async fn preview_rollback(
        &self,
        range: KeyRange,
        to: Revision,
    ) -> Result<ClusterResponse<RollbackPreview>, Error> {
        let (key, prefix) = key_range_to_wire(range);
        let request = pb::PreviewRollbackRequest {
            namespace: self.namespace().to_string(),
            key,
            prefix,
            revision: to.get(),
        };
        let send = |channel, request| async move { keys_client(channel).preview_rollback(request).await };
        self.client.rpc.call(RequestKind::Lookup, request, send).await
    }

    /// Checks whether permissions, locks and limits allow a series of transactions, and changes nothing. They have only
    /// puts, in the order of their keys.
    ///
    /// # Errors
    ///
    /// That of the first transaction that would fail, and [`Error::Refused`] with `UNIMPLEMENTED` from a member of 0.4.0.
    pub async fn preview_import(&self, transactions: &[Transaction]) -> Result<(), Error> {
        let mut earlier = Vec::new();
        for transaction in transactions {
            let write = WriteKeys {
                transaction: transaction.clone().into_parts(),
                in_steps: false,
                undoable: false,
                key: None,
                propagate: None,
            };
            let transaction = Some(write.into());
            let request = pb::PreviewImportRequest { transaction, earlier };
            let send = |channel, request| async move { keys_client(channel).preview_import(request).await };
            earlier = self.client.rpc.call(RequestKind::Lookup, request, send).await?.value;
        }
        Ok(())
    }

    /// Returns the size and the settings of the store.
    pub async fn store(&self) -> Result<ClusterResponse<KeyStore>, Error> {
        let send = |channel, request| async move { keys_client(channel).get_key_store(request).await };
        let request = pb::GetKeyStoreRequest {};
        self.client.rpc.call(RequestKind::Lookup, request, send).await
    }

    async fn get_key(&self, name: &KeyName, selection: KeySelection) -> Result<ClusterResponse<Arc<KeyEntry>>, Error> {
        let revision = revision_to_wire(selection)?;
        let request = |consistency| pb::GetKeyRequest {
            namespace: self.namespace().to_string(),
            key: name.as_str().to_owned(),
            revision,
            held: false,
            consistency: Some(consistency_to_wire(consistency)),
        };
        let send = |channel, request| async move { self.in_namespace(keys_client(channel).get_key(request).await) };
        self.client.read(request, send).await
    }

    /// Reads a key as the first one that begins with its name.
    async fn get_by_list(
        &self,
        name: &KeyName,
        with_value: bool,
    ) -> Result<ClusterResponse<Option<Arc<KeyEntry>>>, Error> {
        let prefix = KeyPrefix::try_from(name.as_str()).expect("each key is a valid prefix");
        let first = PageRequest::new(1, None);
        let page = self.list_page(&prefix, KeySelection::All, with_value, &first).await?;
        Ok(page.map(|page| page.entries.into_iter().find(|entry| entry.key.name == *name)))
    }

    fn in_namespace<M>(&self, result: Result<Response<M>, Status>) -> Result<Response<(NamespaceName, M)>, Status> {
        Ok(result?.map(|message| (self.namespace().clone(), message)))
    }
}

/// Rejects revision 0, for which a member would return the current keys.
fn revision_to_wire(selection: KeySelection) -> Result<u64, Error> {
    match selection {
        KeySelection::All | KeySelection::Held => Ok(0),
        KeySelection::At(revision) if revision == Revision::ZERO => Err(Error::invalid_argument(
            "revisions begin at 1: choose one from the history",
        )),
        KeySelection::At(revision) => Ok(revision.get()),
    }
}
