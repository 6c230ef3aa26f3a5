//! Streams a snapshot of the whole state, for backups, and records their time.

use std::{sync::Arc, time::Duration};

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use quorate_consensus::{Capture, SnapshotPieces, Stopping};
use quorate_model::{
    ClusterAction, Consistency, FeatureLevel, NamespaceName, Permission, ServiceAction, ServiceKey, ServiceName,
    keys::{KeyAction, KeyPermission},
};
use quorate_state::{Command, RecordedUse, State};
use tokio::{
    sync::{OwnedSemaphorePermit, mpsc},
    time::timeout,
};

use crate::MemberRequests;
use crate::{CallerRegistry, Error, Header, TaskPolicy, WithHeader, deadline::Deadline, route::Retry};

/// Pieces that are created in advance: enough to keep a connection busy.
const PIECES_AHEAD: usize = 4;

/// The time after which a stream is dropped if its client does not read. It retains an old state in memory until then.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// A snapshot contains everything, so that its caller needs the permissions to read the cluster and all services.
const PERMISSIONS: [Permission; 2] = [
    Permission::Cluster(ClusterAction::Read),
    Permission::AllServices(ServiceAction::Read),
];

/// A stream of the bytes of a snapshot file. It ends with an error when its caller loses a permission.
#[derive(Debug)]
pub struct SnapshotStream {
    caller: CallerRegistry,
    /// `None` marks the end of the file, so that an aborted stream differs from a complete one.
    pieces: mpsc::Receiver<Option<Bytes>>,
    ended: bool,
    /// The permission for the secrets in the snapshot, if the caller needs one.
    for_keys: Option<KeyPermission>,
}

// === impl MemberRequests ===

impl MemberRequests<'_> {
    /// Streams the state at a time after the call, in the format of snapshot files.
    #[boxed]
    pub async fn save_snapshot(&self, time_left: Duration) -> Result<WithHeader<SnapshotStream>, Error> {
        let deadline = self.registry.shared.deadline(time_left);
        for permission in PERMISSIONS {
            self.registry
                .authorize_read(permission, Consistency::Stale, &deadline)
                .await?;
        }
        let permit = Arc::clone(&self.registry.shared.snapshot_permits).try_acquire_owned();
        let permit = permit.map_err(|_| self.too_many_streams())?;
        let (capture, mut header) = self.capture(&deadline).await?;
        let state = capture.state();
        let caller = &self.registry.caller;
        let token = caller.token_id().filter(|_| caller.identity().is_none());
        let is_backup_token = token.is_some_and(|id| state.access().backup_tokens().contains(&id));
        let for_keys = (!is_backup_token && may_have_secrets(state)).then_some(KeyPermission::All(KeyAction::Read));
        if let Some(permission) = for_keys.clone() {
            self.registry
                .authorize_read(permission, Consistency::Stale, &deadline)
                .await?;
        }
        header.revision = capture.state().revision();
        header.staleness = None;
        let (sender, pieces) = mpsc::channel(PIECES_AHEAD);
        let sending = send(capture.into_pieces(), sender, permit);
        self.registry
            .shared
            .tasks
            .spawn("save-snapshot", TaskPolicy::Expendable, sending);
        let value = SnapshotStream {
            caller: self.registry.clone(),
            pieces,
            ended: false,
            for_keys,
        };
        Ok(WithHeader { header, value })
    }

    /// Records that the caller has just stored a snapshot. The end of a stream does not show that.
    #[boxed]
    pub async fn record_backup(&self, time_left: Duration) -> Result<Header, Error> {
        let deadline = self.registry.shared.deadline(time_left);
        for permission in PERMISSIONS {
            self.registry
                .authorize_read(permission, Consistency::Stale, &deadline)
                .await?;
        }
        self.registry.check_level(FeatureLevel::BACKUP_TIME, &deadline).await?;
        let command = Command::RecordUse(RecordedUse::Backup(self.registry.shared.clock.wall_ms())).encode();
        let command = command.map_err(|error| Error::Internal {
            problem: error.to_string(),
        })?;
        self.registry
            .shared
            .route
            .propose(command, Retry::Idempotent, &deadline)
            .await?;
        Ok(self.registry.header(&self.registry.shared.reader.current_view()))
    }

    /// Captures the state after a linearizable barrier, with its header.
    async fn capture(self, deadline: &Deadline) -> Result<(Capture, Header), Error> {
        let reader = &self.registry.shared.reader;
        let view = reader.read(Consistency::Linearizable, deadline).await?;
        let capture = deadline
            .wait_for(self.registry.shared.consensus.compaction().capture())
            .await?;
        let capture = capture.map_err(|Stopping| Error::stopping())?;
        Ok((capture, self.registry.header(&view)))
    }

    fn too_many_streams(self) -> Error {
        let limits = &self.registry.shared.limits;
        Error::Overloaded {
            what: format!("{} snapshot streams", limits.snapshot_streams_max),
            retry_after: limits.snapshot_retry_after,
        }
    }
}

/// Whether the state has keys, or checks that readers of services see only in part.
fn may_have_secrets(state: &State) -> bool {
    let first = ServiceKey {
        namespace: NamespaceName::lowest(),
        service: ServiceName::lowest(),
    };
    let instances = state.services_from(first).flat_map(|service| service.instances());
    let mut checks = instances.map(|instance| instance.spec().checks());
    !state.keys().is_empty() || checks.any(|checks| (0..checks.len()).any(|index| checks.may_have_secrets(index)))
}

/// Creates and sends the pieces of a file.
///
/// A piece takes little time, and the task yields after each one.
async fn send(mut file: SnapshotPieces, to: mpsc::Sender<Option<Bytes>>, _permit: OwnedSemaphorePermit) {
    loop {
        let piece = file.next();
        let is_last = piece.is_none();
        match timeout(STALL_TIMEOUT, to.send(piece)).await {
            Ok(Ok(())) => {}
            // The client has disconnected.
            Ok(Err(_)) => return,
            Err(_) => {
                tracing::warn!("aborted a snapshot stream: the client does not read it");
                return;
            }
        }
        if is_last {
            return;
        }
        tokio::task::yield_now().await;
    }
}

// === impl SnapshotStream ===

impl SnapshotStream {
    /// The next bytes of the file; none at its end.
    pub async fn next_piece(&mut self) -> Result<Option<Bytes>, Error> {
        if self.ended {
            return Ok(None);
        }
        let piece = self.pieces.recv().await;
        for permission in PERMISSIONS {
            self.caller.check_still_allowed(permission)?;
        }
        if let Some(permission) = self.for_keys.clone() {
            self.caller.check_still_allowed(permission)?;
        }
        match piece {
            Some(Some(piece)) => Ok(Some(piece)),
            Some(None) => {
                self.ended = true;
                Ok(None)
            }
            None => Err(Error::Stopping {
                problem: "this member, or the snapshot stream timed out".to_owned(),
            }),
        }
    }
}
