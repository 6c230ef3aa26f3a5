//! The service for keys.

pub(super) mod watch;

use futures::stream::Empty;
use quorate_gateway::Call;
use quorate_model::{
    Revision,
    keys::{KeyEntry, StoreSize},
};
use quorate_proto::{
    convert::{FieldContext as _, InvalidField},
    registry::{self as pb, keys_server},
    request::{GetKey, ListKeys, ListVersions, PreviewImport, PreviewRollback, WriteKeys},
};
use quorate_registry::{KeyStoreStatus, WithHeader, WrittenScope};
use quorate_state::TransactionOutcome;
use tonic::{Request, Response, Status, Streaming};

use super::{
    admission::{accept, accept_call},
    error::{status, unknown_method},
    propagation::PropagationWait,
    response,
};

pub(super) type Written = Result<Response<pb::WriteKeysResponse>, Status>;

/// Implements the service for keys.
#[derive(Debug, Clone)]
pub(super) struct KeysService;

#[tonic::async_trait]
impl keys_server::Keys for KeysService {
    async fn get_key(&self, request: Request<pb::GetKeyRequest>) -> Result<Response<pb::GetKeyResponse>, Status> {
        let (registry, message, time_left) = accept(request);
        let get = GetKey::try_from(message)?;
        let result = registry
            .keys()
            .get_key(&get.key, get.selection, get.consistency, time_left);
        let WithHeader { header, value } = result.await.map_err(status)?;
        Ok(Response::new(pb::GetKeyResponse {
            header: Some(response::header(header)),
            entry: Some(value.as_ref().into()),
        }))
    }

    async fn list_keys(&self, request: Request<pb::ListKeysRequest>) -> Result<Response<pb::ListKeysResponse>, Status> {
        let (registry, message, time_left) = accept(request);
        let list = ListKeys::try_from(message)?;
        let selected = (list.selection, list.with_values);
        let result = registry
            .keys()
            .list_keys(&list.scope, selected, &list.page, list.consistency, time_left);
        let WithHeader { header, value } = result.await.map_err(status)?;
        let entries = value.entries.iter().map(|entry| listed(entry, list.with_values));
        Ok(Response::new(pb::ListKeysResponse {
            header: Some(response::header(header)),
            entries: entries.collect(),
            next_page_token: value.next.map_or_default(String::from),
        }))
    }

    async fn put_key(&self, request: Request<pb::PutKeyRequest>) -> Written {
        write(request).await
    }

    async fn delete_key(&self, request: Request<pb::DeleteKeyRequest>) -> Written {
        write(request).await
    }

    async fn delete_prefix(&self, request: Request<pb::DeletePrefixRequest>) -> Written {
        write(request).await
    }

    async fn transact(&self, request: Request<pb::TransactRequest>) -> Written {
        write(request).await
    }

    async fn preview_import(
        &self,
        request: Request<pb::PreviewImportRequest>,
    ) -> Result<Response<pb::PreviewImportResponse>, Status> {
        let (registry, message, time_left) = accept(request);
        let PreviewImport { transaction, earlier } = message.try_into()?;
        let result = registry.keys().preview_import(&transaction, earlier, time_left).await;
        let WithHeader { header, value } = result.map_err(status)?;
        let growth = value.into_iter().map(|(quota, growth)| pb::KeyGrowth {
            quota: quota.map_or_default(|pattern| pattern.to_string()),
            keys: growth.keys,
            written_bytes: growth.written_bytes,
            replaced_bytes: growth.replaced_bytes,
        });
        Ok(Response::new(pb::PreviewImportResponse {
            header: Some(response::header(header)),
            growth: growth.collect(),
        }))
    }

    async fn rollback(&self, request: Request<pb::RollbackRequest>) -> Written {
        write(request).await
    }

    async fn preview_rollback(
        &self,
        request: Request<pb::PreviewRollbackRequest>,
    ) -> Result<Response<pb::PreviewRollbackResponse>, Status> {
        let (call, message) = accept_call(request);
        let PreviewRollback { scope, to } = message.try_into()?;
        let preview = call
            .registry()
            .keys()
            .preview_rollback(scope, to, call.time_left())
            .await;
        let preview = preview.map_err(status)?;
        let worker = call.worker().await?;
        let WithHeader { header, value } = worker.run(preview).await?.map_err(status)?;
        Ok(Response::new(pb::PreviewRollbackResponse {
            header: Some(response::header(header)),
            matched: value.matched,
            changed: value.changed,
            deleted: value.deleted,
            skipped: value.skipped,
            neighbours: value.neighbours,
            written_keys: value.written_keys.into_iter().map(String::from).collect(),
            deleted_keys: value.deleted_keys.into_iter().map(String::from).collect(),
            skipped_keys: value.skipped_keys.into_iter().map(String::from).collect(),
        }))
    }

    async fn purge(&self, request: Request<pb::PurgeRequest>) -> Written {
        write(request).await
    }

    async fn list_versions(
        &self,
        request: Request<pb::ListVersionsRequest>,
    ) -> Result<Response<pb::ListVersionsResponse>, Status> {
        let (registry, message, time_left) = accept(request);
        let ListVersions { key, consistency, page } = message.try_into()?;
        let result = registry.keys().list_versions(&key, &page, consistency, time_left).await;
        let WithHeader { header, value } = result.map_err(status)?;
        let (versions, next) = value;
        Ok(Response::new(pb::ListVersionsResponse {
            header: Some(response::header(header)),
            versions: versions.iter().map(Into::into).collect(),
            next_page_token: next.map_or_default(|revision| revision.to_string()),
        }))
    }

    async fn get_key_store(
        &self,
        request: Request<pb::GetKeyStoreRequest>,
    ) -> Result<Response<pb::GetKeyStoreResponse>, Status> {
        let (registry, _, time_left) = accept(request);
        let WithHeader { header, value } = registry.keys().key_store(time_left).await.map_err(status)?;
        let KeyStoreStatus { counts, depths } = value;
        let depths = depths
            .into_iter()
            .map(|(scope, depth)| pb::get_key_store_response::Depth {
                namespace: scope.namespace.into(),
                prefix: scope.range.as_str().to_owned(),
                depth: depth.get().into(),
            });
        Ok(Response::new(pb::GetKeyStoreResponse {
            header: Some(response::header(header)),
            keys: counts.keys as u64,
            locks: counts.locks as u64,
            bytes: counts.bytes,
            max_bytes: counts.bytes_max,
            versions: counts.versions as u64,
            history_bytes: counts.history_bytes,
            depths: depths.collect(),
        }))
    }

    async fn set_key_store_size(&self, request: Request<pb::SetKeyStoreSizeRequest>) -> Written {
        let (registry, message, time_left) = accept(request);
        let size = StoreSize::try_from(message.max_bytes).field("max_bytes")?;
        let result = registry.keys().set_store_size(size, time_left).await;
        Ok(written(result.map_err(status)?, None))
    }

    type WatchKeysStream = Empty<Result<pb::WatchKeysResponse, Status>>;

    /// The router passes this method to [`watch`] instead.
    async fn watch_keys(
        &self,
        _request: Request<Streaming<pb::WatchKeysRequest>>,
    ) -> Result<Response<Self::WatchKeysStream>, Status> {
        Err(unknown_method(watch::PATH))
    }
}

/// Executes a request that stands for a transaction.
pub(super) async fn write<M: TryInto<WriteKeys, Error = InvalidField>>(request: Request<M>) -> Written {
    let (call, message) = accept_call(request);
    execute(&call, message.try_into()?).await
}

async fn execute(call: &Call, write: WriteKeys) -> Written {
    if write.undoable {
        let check = call
            .registry()
            .keys()
            .require_undo(&write.transaction, call.time_left())
            .await;
        let check = check.map_err(status)?;
        call.worker().await?.run(check).await?.map_err(status)?;
    }
    let time_left = call.time_left();
    let wait = PropagationWait::new(call, write.propagate);
    let scope = write.propagate.map(|_| WrittenScope::from(&write.transaction));
    let registry = call.registry();
    let result = if write.in_steps {
        registry
            .keys()
            .write_prefix(write.transaction, write.key, &|| call.next_step())
            .await
    } else {
        let result = registry
            .keys()
            .write_keys(write.transaction, write.key, time_left)
            .await;
        result.map(|result| (result, None))
    };
    let (result, before) = result.map_err(status)?;
    let propagation = match scope {
        Some(scope) => wait.finish(scope, &result.header).await,
        None => None,
    };
    let mut response = written(result, propagation);
    response.get_mut().revision_before = before.map(Revision::get);
    Ok(response)
}

pub(super) fn written(
    WithHeader { header, value }: WithHeader<TransactionOutcome>,
    propagation: Option<pb::Propagation>,
) -> Response<pb::WriteKeysResponse> {
    Response::new(pb::WriteKeysResponse {
        header: Some(response::header(header)),
        revision: value.revision.get(),
        changed: value.changed,
        skipped: value.skipped,
        deleted: value.deleted,
        token: value.token.get(),
        propagation,
        revision_before: None,
    })
}

fn listed(entry: &KeyEntry, with_value: bool) -> pb::KeyEntry {
    let mut message = pb::KeyEntry::from(entry);
    if !with_value {
        message.value.clear();
    }
    message
}
