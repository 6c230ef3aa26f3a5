//! Waits for the memory of a long list of endpoints, while the stream sends its other resources.

use std::{fmt, future::pending, sync::Arc};

use futures::future::BoxFuture;
use quorate_gateway::{Call, Error};

use crate::{name::Name, subscriptions::Subscriptions};

type Admission = BoxFuture<'static, Result<(), Error>>;

/// The wait for one postponed list. It outlives the other events of its stream, because evictions depend on its age.
#[derive(Default)]
pub(super) struct MemoryWait(Option<(Arc<Name>, Admission)>);

impl MemoryWait {
    /// Returns the oldest postponed list when it can be sent. Cancel safe.
    pub(super) async fn next(&mut self, call: &Call, endpoints: &Subscriptions) -> Result<Arc<Name>, Error> {
        self.0.take_if(|(name, _)| !endpoints.is_postponed(name));
        if self.0.is_none()
            && let Some((name, len)) = endpoints.oldest_postponed()
        {
            let call = call.clone();
            self.0 = Some((name, Box::pin(async move { call.wait_for_stream_memory(len).await })));
        }
        let Some((name, wait)) = self.0.as_mut().filter(|_| !endpoints.is_awaiting_reply()) else {
            return pending().await;
        };
        let admitted = wait.await.map(|()| Arc::clone(name));
        self.0 = None;
        admitted
    }
}

impl fmt::Debug for MemoryWait {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("MemoryWait").finish_non_exhaustive()
    }
}
