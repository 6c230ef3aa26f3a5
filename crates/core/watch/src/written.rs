//! The scope of a write, for the wait for its propagation.

use quorate_model::{
    OriginFilter, ReadableServices, ServiceKey, VisibleTarget, WatchScope,
    keys::{KeyPrefix, KeyScope, TransactionParts},
};

/// The watchers that have to receive a write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WrittenScope {
    /// Those of these services.
    Services(WatchScope),
    /// Those of this service that do not exclude copies.
    Copies(ServiceKey),
    /// Those of these keys: at most [`WrittenScope::KEY_SCOPES_MAX`] scopes of one namespace.
    Keys(Vec<KeyScope>),
}

/// The properties of a subscription that decide whether a write waits for it.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct WatchedScope {
    pub(crate) scope: WatchScope,
    readable: ReadableServices,
    excludes_copies: bool,
}

impl From<&VisibleTarget> for WatchedScope {
    fn from(target: &VisibleTarget) -> Self {
        Self {
            scope: target.scope.clone(),
            readable: target.readable.clone(),
            excludes_copies: target.filter.origin() == Some(&OriginFilter::Local),
        }
    }
}

impl WrittenScope {
    /// Each scope is compared with each watcher, whenever some of them acknowledge.
    pub const KEY_SCOPES_MAX: usize = 16;

    /// The services with the written instances, or else the written keys.
    pub(crate) fn services_or_keys(&self) -> Result<WatchScope, &[KeyScope]> {
        match self {
            Self::Services(scope) => Ok(scope.clone()),
            Self::Copies(service) => Ok(WatchScope::Service(service.clone())),
            Self::Keys(scopes) => Err(scopes),
        }
    }

    /// Whether the write can be visible in a subscription to its services.
    pub(crate) fn concerns(&self, watched: &WatchedScope) -> bool {
        match self {
            Self::Services(scope) => watched.readable.touches(scope),
            Self::Copies(service) => !watched.excludes_copies && watched.readable.contains(service),
            Self::Keys(_) => false,
        }
    }
}

impl From<WatchScope> for WrittenScope {
    fn from(scope: WatchScope) -> Self {
        Self::Services(scope)
    }
}

/// The keys of the operations, or their common prefix if they are many.
impl From<&TransactionParts> for WrittenScope {
    fn from(transaction: &TransactionParts) -> Self {
        let scopes: Vec<KeyScope> = transaction.written().collect();
        let texts = scopes.iter().map(|scope| scope.range.as_str());
        let extremes = texts.clone().min().zip(texts.max());
        let Some((first, last)) = extremes.filter(|_| scopes.len() > Self::KEY_SCOPES_MAX) else {
            return Self::Keys(scopes);
        };
        let common = first.chars().zip(last.chars()).take_while(|(a, b)| a == b);
        let prefix: KeyPrefix = common
            .map(|(a, _)| a)
            .collect::<String>()
            .try_into()
            .unwrap_or_default();
        Self::Keys(vec![KeyScope::new(transaction.namespace.clone(), prefix)])
    }
}
