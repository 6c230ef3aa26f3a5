//! Copies ranges between members. A page has the identity, the next position and the marks, followed by frames.

use std::ops::ControlFlow;

use quorate_model::Revision;

use super::{
    Gap, Position, Store, UNWRITTEN_BYTES_FAILING_MAX,
    frame::{Block, Frame, Input, Output, Place, seal},
    marks::{Mark, Marks},
    scan::Cursor,
};

/// A page ends after so many bytes of frames. With the last batch and the marks, it stays below 2 MiB.
const PAGE_BYTES: usize = 512 << 10;

/// Why an import has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TimelineError {
    /// The page cannot be decoded.
    #[error("the events are damaged or have the format of a later release; ask another member")]
    Unreadable,
    /// The page is from another cluster or epoch.
    #[error("the events belong to another cluster or epoch; ask another member")]
    OtherCluster,
    /// Imported events would displace recent ones from memory.
    #[error("this member cannot write its timeline now; retry later")]
    Unwritable,
}

pub(super) struct Page<'a> {
    identity: u64,
    /// [`Position::MAX`] in the last page.
    next: Position,
    marks: Marks,
    pub(super) frames: Vec<Frame<'a>>,
}

impl Store {
    /// The revisions to fetch from peers, the newest first. Empty while the disk fails.
    pub fn missing(&self) -> Vec<Gap> {
        if !self.is_writable() {
            return Vec::new();
        }
        let holes = self.index().holes(&(Position::MIN..Position::MAX));
        self.gaps(holes).into_iter().rev().collect()
    }

    /// Encodes the first page of the events from a position up to a revision.
    pub async fn export(&self, from: Position, last: Revision) -> Vec<u8> {
        let mut cursor = Cursor::new(from..Position::after(last), false);
        let mut bytes = Vec::new();
        let mut is_thinned = false;
        let is_wanted = |_: &Block| true;
        while !cursor.rest.is_empty() && cursor.bytes_read < PAGE_BYTES {
            let step = cursor.step(self, &is_wanted, |_, frames| {
                for frame in frames {
                    is_thinned |= frame.evicted != Mark::default();
                    bytes.extend_from_slice(frame.bytes);
                }
                ControlFlow::Continue(())
            });
            let _ = step.await;
        }
        let mut header = Vec::new();
        header.put_number(self.0.identity.get().copied().unwrap_or_default());
        header.put_position(if cursor.rest.is_empty() {
            Position::MAX
        } else {
            cursor.rest.start
        });
        if is_thinned {
            self.marks().encode(&mut header);
        } else {
            Marks::default().encode(&mut header);
        }
        [seal(&header), bytes].concat()
    }

    /// Adds the missing events of a page. Returns the position of the next page, if the peer has more.
    pub async fn import(&self, page: &[u8]) -> Result<Option<Position>, TimelineError> {
        let page = Page::parse(page).ok_or(TimelineError::Unreadable)?;
        if self.0.identity.get() != Some(&page.identity) {
            return Err(TimelineError::OtherCluster);
        }
        let is_behind = self.index().unwritten_bytes > UNWRITTEN_BYTES_FAILING_MAX / 2;
        if (is_behind || !self.is_writable()) && !self.flush().await {
            return Err(TimelineError::Unwritable);
        }
        let mut blocks = Vec::new();
        let mut evicted = Mark::default();
        for frame in &page.frames {
            if !self.index().holes(&frame.range).is_empty() {
                evicted.raise(frame.evicted);
                blocks.push(frame.to_block(Place::Memory(frame.bytes.to_vec().into())));
            }
        }
        if evicted != Mark::default() {
            self.marks().merge(&page.marks, evicted);
        }
        self.add(blocks, Position::MIN);
        Ok((page.next != Position::MAX).then_some(page.next))
    }

    fn is_writable(&self) -> bool {
        let has_started = self.0.disk.lock().last_round.is_some();
        has_started && !self.is_failing()
    }
}

impl<'a> Page<'a> {
    pub(super) fn parse(bytes: &'a [u8]) -> Option<Self> {
        let mut input = Input(bytes);
        let mut header = input.unseal()?;
        Some(Self {
            identity: header.number()?,
            next: header.position()?,
            marks: Marks::decode(&mut header)?,
            frames: Frame::parse_all(input.0)?,
        })
    }
}
