//! Limits for responses that another front end translates.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use http::Extensions;
use hyper::body::{Body as HttpBody, Frame};
use tonic::{Status, codegen::StdError};

use super::{Account, Protocol, Shared, unread::PIECE_LEN_MIN, unread::Unread};

/// Marks requests of a front end that translates the response, which then has [`TranslationLimits`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct Translated(pub(crate) Protocol);

/// The limits of a caller for the translation of a response.
#[derive(Debug, Clone)]
pub(crate) struct TranslationLimits {
    shared: Arc<Shared>,
    account: Account,
}

/// A translated response that is sent in pieces.
struct PieceBody(Unread);

// === impl TranslationLimits ===

impl TranslationLimits {
    pub(super) const fn new(shared: Arc<Shared>, account: Account) -> Self {
        Self { shared, account }
    }

    /// The limits for a response with these extensions.
    pub(crate) fn of(extensions: &Extensions) -> Self {
        let limits = extensions.get::<Self>().cloned();
        limits.expect("the admission layer adds the limits to responses of translated requests")
    }

    /// Translates, and deducts the processor time from the budget of the caller.
    pub(crate) fn run<T>(&self, translate: impl FnOnce() -> T) -> T {
        let Shared { clock, turns, .. } = &*self.shared;
        let started = clock.now();
        let translated = translate();
        turns.charge(self.account, clock.now().saturating_sub(started));
        translated
    }

    /// A body with this content. Long ones are subject to the limits of unread responses.
    pub(crate) fn body(&self, content: Bytes) -> Result<axum::body::Body, Status> {
        self.held(content, false)
    }

    /// The same for a message of a stream, which has one at a time.
    pub(crate) fn stream_message(&self, content: Bytes) -> axum::body::Body {
        let held = self.held(content, true);
        held.expect("only responses that are no streams are refused")
    }

    /// Content for many responses, which counts once towards the limit of unread responses.
    pub(crate) fn share(&self, content: Vec<u8>) -> Result<Bytes, Status> {
        self.shared.unread.share(content)
    }

    /// A body with content from [`Self::share`].
    pub(crate) fn shared_body(&self, content: Bytes) -> Result<axum::body::Body, Status> {
        if content.len() <= PIECE_LEN_MIN {
            return Ok(content.into());
        }
        let unread = self
            .shared
            .unread
            .hold(self.account.caller, Bytes::new(), content, false)?;
        Ok(axum::body::Body::new(PieceBody(unread)))
    }

    fn held(&self, content: Bytes, is_stream: bool) -> Result<axum::body::Body, Status> {
        if content.len() <= PIECE_LEN_MIN {
            return Ok(content.into());
        }
        let unread = self
            .shared
            .unread
            .hold(self.account.caller, content, Bytes::new(), is_stream)?;
        Ok(axum::body::Body::new(PieceBody(unread)))
    }
}

impl HttpBody for PieceBody {
    type Data = Bytes;
    type Error = StdError;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, StdError>>> {
        let piece = self.0.poll_piece(context);
        piece.map(|piece| piece.map(|piece| piece.map(Frame::data).map_err(StdError::from)))
    }
}
