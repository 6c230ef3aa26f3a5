//! Messages of watching clients.

use std::time::Duration;

use quorate_model::{Epoch, InvalidValue, Owner, Revision, SessionId, SubscriptionId, WatchScope, WatchTarget, limits};

use crate::{
    convert::{
        self, InvalidField,
        field::{self, FieldContext as _, nonzero, optional, optional_to_wire, text},
    },
    registry::{self as pb, watch_request as wire, watch_request::subscribe as parts},
    request::read::service_key,
};

pub use quorate_model::ResumePoint;

/// A message of a watching client.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(clippy::large_enum_variant, reason = "messages are converted one at a time")]
pub enum WatchMessage {
    /// Identifies the client.
    Open(Open),
    /// Starts a subscription.
    Subscribe(Subscribe),
    /// Ends a subscription.
    Unsubscribe(SubscriptionId),
    /// Acknowledges everything up to a revision.
    Acknowledge {
        /// The subscription.
        id: SubscriptionId,
        /// The revision of the latest update that the client has applied.
        revision: Revision,
    },
    /// Requests a progress marker of one subscription, or of all.
    AskProgress(Option<SubscriptionId>),
}

/// See `WatchRequest.Open`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Open {
    /// The name of the client, for operators.
    pub client: Option<Owner>,
    /// Identifies the client across its streams.
    pub session: Option<SessionId>,
    /// The interval of progress markers.
    pub progress_interval: ProgressInterval,
}

/// The interval of progress markers: [`limits::PROGRESS_MS_MIN`] to [`limits::PROGRESS_MS_MAX`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProgressInterval(u64);

/// See `WatchRequest.Subscribe`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subscribe {
    /// Identifies the subscription in the responses.
    pub id: SubscriptionId,
    /// The services and instances to watch.
    pub watched: WatchTarget,
    /// The state to resume from; absent if the client has none.
    pub from: Option<ResumePoint>,
    /// Whether to send the load of the instances as well.
    pub loads: bool,
    /// Whether the client copies the instances to another registry.
    pub mirror: bool,
}

// === impl ProgressInterval ===

impl ProgressInterval {
    /// The time between two progress markers.
    pub const fn as_duration(self) -> Duration {
        Duration::from_millis(self.0)
    }
}

impl TryFrom<u64> for ProgressInterval {
    type Error = InvalidValue;

    fn try_from(ms: u64) -> Result<Self, InvalidValue> {
        let min = limits::PROGRESS_MS_MIN;
        let max = limits::PROGRESS_MS_MAX;
        if (min..=max).contains(&ms) {
            return Ok(Self(ms));
        }
        let problem = format!("{ms} ms is not in the range {min}–{max}");
        Err(InvalidValue::new("progress interval", problem))
    }
}

impl Default for ProgressInterval {
    fn default() -> Self {
        Self(limits::PROGRESS_MS_DEFAULT)
    }
}

// === impl WatchMessage ===

impl TryFrom<pb::WatchRequest> for WatchMessage {
    type Error = InvalidField;

    fn try_from(message: pb::WatchRequest) -> Result<Self, InvalidField> {
        let request = message
            .request
            .ok_or_else(|| InvalidField::missing("request", "one of its fields"))?;
        match request {
            wire::Request::Open(open) => Open::try_from(open).map(Self::Open).map_err(|e| e.within("open")),
            wire::Request::Subscribe(subscribe) => Subscribe::try_from(subscribe)
                .map(Self::Subscribe)
                .map_err(|error| error.within("subscribe")),
            wire::Request::Unsubscribe(unsubscribe) => subscription_id(unsubscribe.subscription_id)
                .map(Self::Unsubscribe)
                .map_err(|error| error.within("unsubscribe")),
            wire::Request::Acknowledge(acknowledge) => Ok(Self::Acknowledge {
                id: subscription_id(acknowledge.subscription_id).map_err(|error| error.within("acknowledge"))?,
                revision: Revision::new(acknowledge.revision),
            }),
            wire::Request::AskProgress(ask) => Ok(Self::AskProgress(nonzero("subscription_id", ask.subscription_id)?)),
        }
    }
}

impl From<WatchMessage> for pb::WatchRequest {
    fn from(watch: WatchMessage) -> Self {
        let request = match watch {
            WatchMessage::Open(open) => wire::Request::Open(open.into()),
            WatchMessage::Subscribe(subscribe) => wire::Request::Subscribe(subscribe.into()),
            WatchMessage::Unsubscribe(id) => wire::Request::Unsubscribe(wire::Unsubscribe {
                subscription_id: id.get(),
            }),
            WatchMessage::Acknowledge { id, revision } => wire::Request::Acknowledge(wire::Acknowledge {
                subscription_id: id.get(),
                revision: revision.get(),
            }),
            WatchMessage::AskProgress(id) => wire::Request::AskProgress(wire::AskProgress {
                subscription_id: id.map_or(0, SubscriptionId::get),
            }),
        };
        Self { request: Some(request) }
    }
}

fn subscription_id(number: u64) -> Result<SubscriptionId, InvalidField> {
    SubscriptionId::try_from(number).field("subscription_id")
}

// === impl Open ===

impl TryFrom<wire::Open> for Open {
    type Error = InvalidField;

    fn try_from(message: wire::Open) -> Result<Self, InvalidField> {
        let interval = nonzero("progress_interval_ms", message.progress_interval_ms)?;
        Ok(Self {
            client: optional("client_id", message.client_id)?,
            session: nonzero("session_id", message.session_id)?,
            progress_interval: interval.unwrap_or_default(),
        })
    }
}

impl From<Open> for wire::Open {
    fn from(open: Open) -> Self {
        Self {
            client_id: optional_to_wire(open.client.as_ref()),
            session_id: open.session.map_or(0, SessionId::get),
            progress_interval_ms: open.progress_interval.0,
        }
    }
}

// === impl Subscribe ===

impl TryFrom<wire::Subscribe> for Subscribe {
    type Error = InvalidField;

    fn try_from(message: wire::Subscribe) -> Result<Self, InvalidField> {
        let id = subscription_id(message.subscription_id)?;
        let scope = message
            .scope
            .ok_or_else(|| InvalidField::missing("scope", "service, prefix or all"))?;
        let filter = convert::filter(message.filter.unwrap_or_default()).map_err(|error| error.within("filter"))?;
        Ok(Self {
            id,
            watched: WatchTarget {
                scope: watch_scope(message.namespace, scope)?,
                filter,
            },
            from: message.from.map(|from| ResumePoint {
                epoch: (from.epoch > 0).then(|| Epoch::new(from.epoch)),
                revision: Revision::new(from.revision),
            }),
            loads: message.loads,
            mirror: message.mirror,
        })
    }
}

impl From<Subscribe> for wire::Subscribe {
    fn from(subscribe: Subscribe) -> Self {
        let WatchTarget { scope, filter } = subscribe.watched;
        let namespace = scope.namespace().to_string();
        let scope = match scope {
            WatchScope::Service(key) => parts::Scope::Service(key.service.into()),
            WatchScope::Prefix(_, prefix) => parts::Scope::Prefix(prefix.into()),
            WatchScope::Namespace(_) => parts::Scope::All(parts::All {}),
        };
        Self {
            subscription_id: subscribe.id.get(),
            namespace,
            scope: Some(scope),
            filter: Some(convert::filter_to_wire(&filter)),
            from: subscribe.from.map(|from| parts::From {
                epoch: from.epoch.map_or(0, Epoch::get),
                revision: from.revision.get(),
            }),
            loads: subscribe.loads,
            mirror: subscribe.mirror,
        }
    }
}

fn watch_scope(namespace: String, scope: parts::Scope) -> Result<WatchScope, InvalidField> {
    match scope {
        parts::Scope::Service(service) => service_key(namespace, service).map(WatchScope::Service),
        parts::Scope::Prefix(prefix) => Ok(WatchScope::Prefix(
            field::namespace(namespace)?,
            text("prefix", prefix)?,
        )),
        parts::Scope::All(parts::All {}) => field::namespace(namespace).map(WatchScope::Namespace),
    }
}
