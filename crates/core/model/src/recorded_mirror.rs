//! The mirrors and exports that a restored cluster waits for.

use std::sync::Arc;

use crate::{NamespaceName, ServicePattern, SessionId, TokenId};

/// A mirror or export that copies from this cluster, as the replicated state records it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct RecordedMirror {
    /// Identifies its copies.
    pub id: SessionId,
    /// The namespace.
    pub namespace: NamespaceName,
    /// The services that it copies. A mirror with many patterns has several records.
    pub services: Arc<[ServicePattern]>,
    /// Whether it also has the copies of mirrors.
    pub is_export: bool,
    /// Its token.
    pub token: Option<TokenId>,
}
