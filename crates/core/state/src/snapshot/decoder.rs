//! Decodes the chunks of a snapshot to a state.

use std::fmt;

use quorate_model::{
    ClusterId,
    envelope::{self, DecodeError, Kind},
    limits::SNAPSHOT_CHUNK_LEN_MAX,
};
use serde::de::DeserializeOwned;
use xxhash_rust::xxh3::Xxh3;

use super::{
    Error, Header,
    header::{HeaderV1, TrailerV1},
};
use crate::{
    State,
    format::{Object, ObjectV1, SCHEMA},
};

/// Decodes a snapshot chunk by chunk. Needs little more memory than the decoded state, regardless of the sizes
/// in the header.
#[derive(Debug, Default)]
pub struct Decoder {
    stage: Stage,
}

/// The chunks that the decoder accepts next.
#[derive(Debug, Default)]
enum Stage {
    /// No chunk was received yet.
    #[default]
    Start,
    /// The header was received. Objects or the trailer follow.
    Objects(Box<PartialState>),
    /// The trailer was received, and everything matches.
    Done(Box<(Header, State)>),
    /// A chunk was invalid. No other chunk is accepted.
    Failed,
}

/// A state of which not all objects are decoded yet.
struct PartialState {
    header: Header,
    state: State,
    object_count: u64,
    chunk_count: u64,
    checksum: Xxh3,
    /// The beginning of the value of the next key.
    pieces: Vec<u8>,
}

// === impl Decoder ===

impl Decoder {
    /// Creates a decoder that expects the header.
    pub fn new() -> Self {
        Self::default()
    }

    /// Decodes the next chunk, exactly as the encoder returned it. After an error, no other chunk is accepted.
    pub fn push(&mut self, chunk: &[u8]) -> Result<(), Error> {
        if chunk.len() > SNAPSHOT_CHUNK_LEN_MAX {
            self.stage = Stage::Failed;
            return Err(Error::ChunkTooLong(chunk.len()));
        }
        self.stage = match std::mem::replace(&mut self.stage, Stage::Failed) {
            Stage::Start => Stage::Objects(Box::new(PartialState::start(chunk)?)),
            Stage::Objects(partial) => partial.take(chunk)?,
            Stage::Done(_) | Stage::Failed => return Err(Error::AfterEnd),
        };
        Ok(())
    }

    /// The header, once it was received.
    pub fn header(&self) -> Option<&Header> {
        match &self.stage {
            Stage::Objects(partial) => Some(&partial.header),
            Stage::Done(done) => Some(&done.0),
            Stage::Start | Stage::Failed => None,
        }
    }

    /// The id of the cluster, which is in the first chunk of objects.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        let Stage::Objects(partial) = &self.stage else {
            return None;
        };
        partial.state.cluster().map(|cluster| cluster.id)
    }

    /// Whether the snapshot is complete. No other chunk is accepted then.
    pub fn is_done(&self) -> bool {
        matches!(self.stage, Stage::Done(_))
    }

    /// Returns the state, if the snapshot is complete.
    pub fn finish(self) -> Result<(Header, State), Error> {
        match self.stage {
            Stage::Done(done) => {
                let (header, mut state) = *done;
                state.settle_restored_traffic();
                Ok((header, state))
            }
            Stage::Start | Stage::Objects(_) | Stage::Failed => Err(Error::Unfinished),
        }
    }
}

// === impl PartialState ===

impl PartialState {
    fn start(chunk: &[u8]) -> Result<Self, Error> {
        let header: HeaderV1 = decode(Kind::SnapshotHeader, chunk)?;
        let header = Header::from(header);
        let mut state = State::new();
        state.advance(header.applied);
        let mut checksum = Xxh3::new();
        checksum.update(chunk);
        Ok(Self {
            header,
            state,
            object_count: 0,
            chunk_count: 0,
            checksum,
            pieces: Vec::new(),
        })
    }

    /// The number of objects in the header determines whether objects or the trailer follow.
    fn take(mut self: Box<Self>, chunk: &[u8]) -> Result<Stage, Error> {
        if self.object_count == self.header.object_count {
            return self.end(&decode(Kind::SnapshotTrailer, chunk)?);
        }
        self.add(decode(Kind::SnapshotChunk, chunk)?)?;
        self.checksum.update(chunk);
        self.chunk_count += 1;
        Ok(Stage::Objects(self))
    }

    fn add(&mut self, objects: Vec<ObjectV1>) -> Result<(), Error> {
        self.object_count += objects.len() as u64;
        if self.object_count > self.header.object_count {
            return Err(Error::Contradiction("there are more objects than the header announces"));
        }
        for mut object in objects {
            if let ObjectV1::Keys(part) = &mut object
                && !part.join(&mut self.pieces)
            {
                continue;
            }
            let object = object.try_into()?;
            if let Object::FeatureLevel(level) = &object
                && !level.is_supported()
            {
                return Err(DecodeError::FeatureLevel(*level).into());
            }
            if !self.state.restore(object) {
                return Err(Error::Contradiction(
                    "an object exists twice, or comes before one that it refers to",
                ));
            }
        }
        Ok(())
    }

    fn end(self, trailer: &TrailerV1) -> Result<Stage, Error> {
        let Self { header, state, .. } = self;
        let computed = TrailerV1 {
            chunk_count: self.chunk_count,
            checksum: self.checksum.digest128(),
        };
        if *trailer != computed {
            return Err(Error::Trailer);
        }
        if state.hash() != header.hash {
            return Err(Error::Hash {
                expected: header.hash,
                found: state.hash(),
            });
        }
        if state.cluster() != header.cluster || state.instance_count() as u64 != header.instance_count {
            return Err(Error::Contradiction("the header describes another state"));
        }
        Ok(Stage::Done(Box::new((header, state))))
    }
}

impl fmt::Debug for PartialState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PartialState")
            .field("header", &self.header)
            .field("object_count", &self.object_count)
            .finish_non_exhaustive()
    }
}

fn decode<T: DeserializeOwned>(kind: Kind, chunk: &[u8]) -> Result<T, Error> {
    let envelope = envelope::open(kind, chunk)?;
    match envelope.schema() {
        SCHEMA => Ok(envelope.decode()?),
        _ => Err(envelope.unknown_schema().into()),
    }
}
