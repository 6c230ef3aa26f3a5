//! Encodes a state as the chunks of a snapshot.

use std::{fmt, iter::Peekable};

use bytes::Bytes;
use quorate_model::{
    envelope::{self, HEADER_LEN, Kind},
    limits::SNAPSHOT_CHUNK_LEN_MAX,
};
use serde::Serialize;
use xxhash_rust::xxh3::Xxh3;

use super::{
    Error, Header, RaftMeta,
    header::{HeaderV1, TrailerV1},
};
use crate::{
    State,
    format::{ObjectV1, SCHEMA, object_len},
};

/// Maximum length of the objects in a chunk, without the envelope and the number of objects. The largest object, a
/// role, takes half of it.
const OBJECTS_LEN_MAX: usize = SNAPSHOT_CHUNK_LEN_MAX - HEADER_LEN - 5;

/// Encodes a state chunk by chunk. It uses a clone of the state, so that the state machine can apply further entries
/// meanwhile.
pub struct Encoder {
    header: Header,
    objects: Peekable<Box<dyn Iterator<Item = ObjectV1> + Send>>,
    stage: Stage,
    chunk_count: u64,
    checksum: Xxh3,
}

/// The chunk that the encoder returns next.
#[derive(Debug, Clone, Copy)]
enum Stage {
    Header,
    Objects,
    End,
}

// === impl Encoder ===

impl Encoder {
    /// Creates an encoder for `state`, with the metadata of raft. The clone of the state is cheap.
    pub fn new(state: &State, raft: RaftMeta) -> Result<Self, Error> {
        let objects: Box<dyn Iterator<Item = ObjectV1> + Send> = Box::new(state.objects());
        Ok(Self {
            header: Header::of(state, raft)?,
            objects: objects.peekable(),
            stage: Stage::Header,
            chunk_count: 0,
            checksum: Xxh3::new(),
        })
    }

    /// The header, which is also the first chunk.
    pub fn header(&self) -> &Header {
        &self.header
    }

    /// The next objects that fit into a chunk. Empty at the end.
    fn next_objects(&mut self) -> Vec<ObjectV1> {
        let mut objects = Vec::new();
        let mut remaining = OBJECTS_LEN_MAX;
        while let Some(len) = self.objects.peek().map(object_len)
            && len <= remaining
        {
            remaining -= len;
            objects.extend(self.objects.next());
        }
        objects
    }

    fn seal_with_checksum(&mut self, kind: Kind, value: &impl Serialize) -> Bytes {
        let chunk = seal(kind, value);
        self.checksum.update(&chunk);
        chunk
    }

    fn trailer(&self) -> TrailerV1 {
        TrailerV1 {
            chunk_count: self.chunk_count,
            checksum: self.checksum.digest128(),
        }
    }
}

impl Iterator for Encoder {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        match self.stage {
            Stage::Header => {
                self.stage = Stage::Objects;
                let header = HeaderV1::from(&self.header);
                Some(self.seal_with_checksum(Kind::SnapshotHeader, &header))
            }
            Stage::Objects => {
                let objects = self.next_objects();
                if objects.is_empty() {
                    self.stage = Stage::End;
                    return Some(seal(Kind::SnapshotTrailer, &self.trailer()));
                }
                self.chunk_count += 1;
                Some(self.seal_with_checksum(Kind::SnapshotChunk, &objects))
            }
            Stage::End => None,
        }
    }
}

impl fmt::Debug for Encoder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Encoder")
            .field("header", &self.header)
            .field("stage", &self.stage)
            .finish_non_exhaustive()
    }
}

fn seal(kind: Kind, value: &impl Serialize) -> Bytes {
    envelope::seal(kind, SCHEMA, value)
        .expect("header, objects and trailer are far below the limit of an envelope")
        .into()
}
