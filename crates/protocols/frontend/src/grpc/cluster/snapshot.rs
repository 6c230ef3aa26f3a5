//! The response stream with a snapshot.

use futures::{StreamExt as _, TryStreamExt as _, stream};
use quorate_proto::cluster::{self as pb, save_snapshot_response::Part};
use quorate_registry::{SnapshotStream, WithHeader};
use tonic::Status;

use crate::grpc::{error, response};

pub(super) type Messages = stream::BoxStream<'static, Result<pb::SaveSnapshotResponse, Status>>;

/// The header, followed by the pieces of the file.
pub(super) fn messages(result: WithHeader<SnapshotStream>) -> Messages {
    let WithHeader { header, value } = result;
    let header = message(Part::Header(response::header(header)));
    let pieces = stream::try_unfold(value, |mut file| async move {
        let piece = file.next_piece().await.map_err(error::status)?;
        Ok(piece.map(|piece| (message(Part::Piece(piece.to_vec())), file)))
    });
    stream::iter([Ok(header)]).chain(pieces.into_stream()).boxed()
}

fn message(part: Part) -> pb::SaveSnapshotResponse {
    pb::SaveSnapshotResponse { part: Some(part) }
}
