//! The registry from which a worker copies.

mod consul;
mod quorate;

use std::rc::Rc;

use quorate_client::follower;
use quorate_model::{ClusterId, NamespaceName, ServiceName};

use self::{consul::ConsulSource, quorate::QuorateSource};
use crate::{
    Error, Registry, Side,
    copy::{Format, Items, Key},
};

pub(crate) enum Source {
    Quorate(Box<QuorateSource>),
    Consul(ConsulSource),
}

/// Identifies the events up to a marker.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Checkpoint {
    Watch(follower::Checkpoint),
    /// The index of the services of Consul.
    Index(u64),
}

/// The first event with instances is [`All`](Self::All).
#[derive(Debug)]
pub(crate) enum Event {
    /// The services of Quorate before the first watch, including those without an available instance.
    Listed(Vec<ServiceName>),
    /// The whole state, for a full comparison.
    All(Items),
    /// The whole state in place of too many changes. Its source and its rules are those of the previous state.
    Continued(Items),
    /// The whole state of some services.
    Services(Vec<(ServiceName, Items)>),
    /// Deleted instances, and changed ones.
    Changes(Vec<Key>, Items),
    /// The earlier events are complete up to a point.
    Marker {
        /// Whether that point is known to be recent.
        is_fresh: bool,
        checkpoint: Option<Checkpoint>,
    },
    /// Whether the hold of a service is in effect.
    Held(ServiceName, bool),
    /// The source tries again by itself.
    Failed(Error),
}

impl Source {
    /// Checks the address and the token. Also returns the id of a cluster of Quorate. The source starts with the first
    /// call of [`next`](Self::next).
    pub(crate) async fn open(
        side: &Rc<Side>,
        namespace: &NamespaceName,
        format: Format,
        workers: usize,
    ) -> Result<(Self, Option<ClusterId>), Error> {
        match &side.registry {
            Registry::Quorate(client) => {
                let source = QuorateSource::new(client, side, namespace, format, workers);
                let id = source.check().await?;
                Ok((Self::Quorate(Box::new(source)), Some(id)))
            }
            Registry::Consul(options) => {
                let (source, id) = ConsulSource::open(side, options, format).await?;
                Ok((Self::Consul(source), id))
            }
        }
    }

    /// Cancel safe.
    pub(crate) async fn next(&mut self) -> Event {
        match self {
            Self::Quorate(source) => source.next().await,
            Self::Consul(source) => source.next().await,
        }
    }

    /// The source, if it takes acknowledgements.
    pub(crate) fn quorate(&mut self) -> Option<&mut QuorateSource> {
        match self {
            Self::Quorate(source) => Some(source),
            Self::Consul(_) => None,
        }
    }
}
