//! Downloads of catalog snapshots.

use std::time::Duration;

use quorate_proto::{
    cluster::{self as pb, SaveSnapshotRequest, cluster_client::ClusterClient, save_snapshot_response::Part},
    convert::InvalidField,
    registry::ResponseHeader,
};
use tokio::time::timeout;
use tonic::{Request, Response, Status, Streaming};

use super::Client;
use crate::{
    ClusterResponse, Error,
    rpc::{MemberService, RequestKind},
};

/// The longest time between two pieces.
const PIECE_TIMEOUT: Duration = Duration::from_secs(30);

/// The content of a snapshot file, as a stream of pieces.
///
/// `quorate snapshot inspect` and `quorate snapshot restore` read the file. It is complete only after
/// [`SnapshotStream::next_piece`] has returned `None`.
#[derive(Debug)]
pub struct SnapshotStream {
    messages: Streaming<pb::SaveSnapshotResponse>,
}

/// A stream after its first message was received.
struct Opened {
    header: Option<ResponseHeader>,
    messages: Streaming<pb::SaveSnapshotResponse>,
}

// === impl Client ===

impl Client {
    /// Downloads a snapshot of the whole cluster state, with all namespaces.
    ///
    /// The deadline applies to the first message only. The rest may take longer.
    pub async fn save_snapshot(&self) -> Result<ClusterResponse<SnapshotStream>, Error> {
        self.rpc.call(RequestKind::Read, SaveSnapshotRequest {}, open).await
    }

    /// Records that a snapshot has just been stored, so that the status shows the age of the last backup.
    pub async fn record_backup(&self) -> Result<ClusterResponse<()>, Error> {
        let send = |channel, request| async move { ClusterClient::new(channel).record_backup(request).await };
        self.rpc
            .call(RequestKind::IdempotentWrite, pb::RecordBackupRequest {}, send)
            .await
    }
}

async fn open(channel: MemberService, request: Request<SaveSnapshotRequest>) -> Result<Response<Opened>, Status> {
    let mut messages = ClusterClient::new(channel).save_snapshot(request).await?.into_inner();
    let header = match messages.message().await? {
        Some(pb::SaveSnapshotResponse {
            part: Some(Part::Header(header)),
        }) => Some(header),
        Some(_) | None => None,
    };
    Ok(Response::new(Opened { header, messages }))
}

impl TryFrom<Opened> for ClusterResponse<SnapshotStream> {
    type Error = InvalidField;

    fn try_from(opened: Opened) -> Result<Self, InvalidField> {
        let Opened { header, messages } = opened;
        Self::new(header, SnapshotStream { messages })
    }
}

// === impl SnapshotStream ===

impl SnapshotStream {
    /// Returns the next piece of the file, or `None` at its end. After an error the file is incomplete and unusable.
    pub async fn next_piece(&mut self) -> Result<Option<Vec<u8>>, Error> {
        let incomplete = |message: String| Error::Unavailable {
            reason: None,
            message: format!("the snapshot is incomplete ({message}): save it again"),
        };
        let Ok(message) = timeout(PIECE_TIMEOUT, self.messages.message()).await else {
            let secs = PIECE_TIMEOUT.as_secs();
            return Err(incomplete(format!("nothing was received for {secs} s")));
        };
        match message.map_err(|status| incomplete(status.message().to_owned()))? {
            None => Ok(None),
            Some(pb::SaveSnapshotResponse {
                part: Some(Part::Piece(piece)),
            }) => Ok(Some(piece)),
            Some(_) => Err(incomplete("the stream contains an unexpected message".to_owned())),
        }
    }
}
