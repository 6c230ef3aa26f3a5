//! Receives a snapshot from a peer.

use std::io;

use bytes::Bytes;
use quorate_model::ClusterId;
use quorate_state::snapshot::{Decoder, Header};
use quorate_storage::{SnapshotStore, SnapshotWriter};

use super::{ReceivedSnapshot, Snapshot, SnapshotData, damaged, meta, name};
use crate::type_config::{SnapshotMeta, Vote};

/// Receives a snapshot from a peer, chunk by chunk.
#[derive(Debug)]
pub(crate) struct SnapshotReceiver {
    store: SnapshotStore,
    decoder: Decoder,
    /// Present once the first chunk has named the snapshot.
    writer: Option<SnapshotWriter>,
}

// === impl SnapshotReceiver ===

impl SnapshotReceiver {
    pub(crate) fn new(store: &SnapshotStore) -> Self {
        Self {
            store: store.clone(),
            decoder: Decoder::new(),
            writer: None,
        }
    }

    /// Checks, decodes and writes the next chunk.
    pub(crate) async fn push(&mut self, chunk: Bytes) -> io::Result<()> {
        self.decoder.push(&chunk).map_err(damaged)?;
        if self.writer.is_none() {
            let header = self.decoder.header().ok_or_else(|| damaged("the header is missing"))?;
            self.writer = Some(self.store.create(name(header)).await?);
        }
        let writer = self.writer.as_mut().ok_or_else(|| damaged("the header is missing"))?;
        Ok(writer.write_chunk(chunk).await?)
    }

    /// Returns the snapshot if it is complete, belongs to `cluster_id`, and can come from a leader with `vote`. Its
    /// content is durable on return, so that the installation needs no more disk space: raft treats any error of the
    /// installation as a fatal disk error.
    pub(crate) async fn finish(self, cluster_id: ClusterId, vote: &Vote) -> io::Result<Snapshot> {
        let (header, state) = self.decoder.finish().map_err(damaged)?;
        let meta = meta(&header)?;
        check(&header, &meta, cluster_id, vote)?;
        let writer = self.writer.ok_or_else(|| damaged("it has no chunks"))?;
        let complete = writer.complete().await?;
        let received = ReceivedSnapshot { state, complete };
        Ok(Snapshot {
            meta,
            snapshot: SnapshotData::Received(Box::new(received)),
        })
    }
}

/// Checks what openraft assumes: a violation would stop the node.
fn check(header: &Header, meta: &SnapshotMeta, cluster_id: ClusterId, vote: &Vote) -> io::Result<()> {
    let last_log_id = meta.last_log_id.as_ref();
    if header.cluster.is_some_and(|cluster| cluster.id != cluster_id) {
        return Err(damaged("it belongs to another cluster"));
    }
    if last_log_id.is_some_and(|last| last.leader_id > vote.leader_id) {
        return Err(damaged("it covers entries of a later leader than its sender"));
    }
    if last_log_id.is_some_and(|last| last.index != header.applied.get()) {
        return Err(damaged("its last log id does not match its state"));
    }
    Ok(())
}
