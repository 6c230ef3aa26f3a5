//! Blocks the barriers of single services whose copies are outdated.
//!
//! Acknowledgements are cumulative, so one such service would block all others. It gets a *hold* instead: a watch of its
//! own, which is never acknowledged. The follower may then acknowledge the changes of that service.

use std::{
    collections::BTreeMap,
    future::poll_fn,
    mem,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use quorate_model::ServiceName;
use tokio::time::{Sleep, sleep};
use tokio_stream::Stream as _;

use crate::{Reason, WatchBuilder, Watcher};

/// The pause after a failed watch.
const PAUSE: Duration = Duration::from_secs(2);

/// The holds of one follower.
#[derive(Debug)]
pub struct Holds {
    running: BTreeMap<ServiceName, Hold>,
    /// The new holds, and those beyond the limit.
    queued: BTreeMap<ServiceName, WatchBuilder>,
    running_max: usize,
}

#[derive(Debug)]
struct Hold {
    watch: WatchBuilder,
    step: Step,
    /// Whether barriers wait for it.
    is_effective: bool,
}

#[derive(Debug)]
enum Step {
    Watching(Watcher),
    Pausing(Pin<Box<Sleep>>),
}

// === impl Holds ===

impl Holds {
    /// Each running hold takes one of the 1,000 subscriptions of a client.
    pub fn new(running_max: usize) -> Self {
        Self {
            running: BTreeMap::new(),
            queued: BTreeMap::new(),
            running_max,
        }
    }

    /// Holds a service with a watch of it. Returns whether the hold is new.
    pub fn add(&mut self, service: &ServiceName, watch: WatchBuilder) -> bool {
        !self.running.contains_key(service) && self.queued.insert(service.clone(), watch).is_none()
    }

    /// Lets the barriers of a service pass.
    pub fn remove(&mut self, service: &ServiceName) {
        self.queued.remove(service);
        self.running.remove(service);
    }

    /// Whether barriers wait for all holds.
    pub fn are_effective(&self) -> bool {
        self.queued.is_empty() && self.running.values().all(|hold| hold.is_effective)
    }

    /// Runs the holds until one takes or loses effect. Returns its service, and whether it is effective. Cancel safe.
    pub async fn next(&mut self) -> (ServiceName, bool) {
        while self.running.len() < self.running_max
            && let Some((service, watch)) = self.queued.pop_first()
        {
            self.running.insert(service, Hold::new(watch));
        }
        poll_fn(|context| {
            for (service, hold) in &mut self.running {
                if hold.poll_change(context).is_ready() {
                    return Poll::Ready((service.clone(), hold.is_effective));
                }
            }
            Poll::Pending
        })
        .await
    }

    /// Ends the holds, so that barriers no longer wait for them.
    pub fn close(&mut self) -> impl Iterator<Item = impl Future<Output = ()> + use<>> + use<> {
        self.queued.clear();
        let holds = mem::take(&mut self.running).into_values();
        holds.filter_map(|hold| match hold.step {
            Step::Watching(watcher) => Some(watcher.close()),
            Step::Pausing(_) => None,
        })
    }
}

// === impl Hold ===

impl Hold {
    fn new(watch: WatchBuilder) -> Self {
        let watch = watch.acknowledge_by_hand();
        Self {
            step: Step::Watching(watch.clone().open()),
            watch,
            is_effective: false,
        }
    }

    fn poll_change(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let was_effective = self.is_effective;
        while self.is_effective == was_effective {
            match &mut self.step {
                Step::Pausing(pause) => {
                    ready!(pause.as_mut().poll(context));
                    self.step = Step::Watching(self.watch.clone().open());
                }
                Step::Watching(watcher) => match ready!(Pin::new(watcher).poll_next(context)).transpose() {
                    Ok(_) => self.is_effective = true,
                    Err(error) => {
                        // The follower cannot delay a service that the token may not read either, and would only delay
                        // the others.
                        self.is_effective = error.reason() == Some(Reason::PermissionDenied);
                        self.step = Step::Pausing(Box::pin(sleep(PAUSE)));
                    }
                },
            }
        }
        Poll::Ready(())
    }
}
