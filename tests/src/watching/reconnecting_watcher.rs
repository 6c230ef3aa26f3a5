//! A watcher that moves between members.

use std::{
    collections::{BTreeMap, VecDeque},
    ops::Range,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use quorate_client::Connector;
use quorate_model::{Epoch, MemberAddress, Owner, Revision, SubscriptionId, WatchTarget};
use quorate_proto::{
    registry::{self as pb, watch_response::Told},
    request::watch::{Open, ResumePoint, Subscribe, WatchMessage},
};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng, seq::IndexedRandom as _};
use tokio::time::{Instant, sleep, sleep_until};

use super::{
    WatchRecorder, WatchStream,
    assembler::MessageAssembler,
    record::{EpochRevision, WatcherEvent},
};

/// Delay between two connection attempts, and between two checks of the [`WatcherControl`].
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// How long to wait for the end of a closed stream.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Past states that are stored for each subscription, to resume from one of them.
const PAST_STATES_MAX: usize = 16;

/// Requested interval of progress notifications.
const PROGRESS_MS: u64 = 200;

/// Behavior of a watcher.
#[derive(Debug, Clone)]
pub struct WatcherBehavior {
    /// How long it stays connected to a member, in milliseconds.
    pub stay_ms: Range<u64>,
    /// Streams that it disconnects instead of closing them, in percent.
    pub disconnect_percent: u32,
    /// Streams on which it stops reading for some time: percentage, and duration in milliseconds.
    pub stalls: (u32, Range<u64>),
    /// Subscriptions that it resumes from an earlier state than the last one, in percent.
    pub rewind_percent: u32,
}

/// Controls all watchers of a run.
#[derive(Debug, Default)]
pub struct WatcherControl {
    /// Client addresses of the members.
    member_addresses: Mutex<Vec<MemberAddress>>,
    /// Revision after which all watchers stop; 0 for none.
    finish_at: AtomicU64,
    /// Whether all watchers stay connected to their member.
    stay_connected: AtomicBool,
    /// Session of the watcher that has to disconnect; 0 for none.
    disconnected_session: AtomicU64,
}

/// A watcher with several subscriptions on one stream, which moves from member to member.
#[derive(Debug, Clone)]
pub struct ReconnectingWatcher {
    /// Connects to members.
    pub connector: Arc<dyn Connector>,
    /// What it watches.
    pub watched: Vec<WatchTarget>,
    /// Its session, which also identifies it.
    pub session: u64,
    /// Seed of its random choices, together with the session.
    pub seed: u64,
    /// Its behavior.
    pub behavior: WatcherBehavior,
    /// Records its events.
    pub recorder: WatchRecorder,
    /// Controls it.
    pub control: Arc<WatcherControl>,
}

/// A running watcher.
struct WatcherRun {
    config: ReconnectingWatcher,
    rng: SmallRng,
    /// State of each subscription, by its id.
    subscriptions: BTreeMap<u64, SubscriptionState>,
}

/// State of a subscription.
#[derive(Debug)]
struct SubscriptionState {
    watcher: u32,
    watched: WatchTarget,
    assembler: MessageAssembler,
    /// Revisions of the states since the last reset, the newest last.
    past_states: VecDeque<EpochRevision>,
    /// Revision from which it resumes on the current stream.
    from: Option<EpochRevision>,
    /// Whether the current stream was opened.
    is_open: bool,
}

/// Why a watcher leaves a member.
enum VisitEnd {
    /// It has stayed for the planned time.
    Stayed,
    /// The stream broke.
    Failed,
    /// All subscriptions have reached the final revision.
    Finished,
}

// === impl WatcherControl ===

impl WatcherControl {
    /// Sets the addresses of the members.
    pub fn set_addresses(&self, member_addresses: impl IntoIterator<Item = MemberAddress>) {
        *self.member_addresses.lock().unwrap_or_else(PoisonError::into_inner) = member_addresses.into_iter().collect();
    }

    /// Stops each watcher once it has received everything up to this revision.
    pub fn finish_at(&self, revision: u64) {
        self.finish_at.store(revision, Ordering::Relaxed);
    }

    /// Keeps all watchers connected to their member, or lets them move again.
    pub fn set_stay_connected(&self, stay_connected: bool) {
        self.stay_connected.store(stay_connected, Ordering::Relaxed);
    }

    /// Disconnects the watcher of a session, until another one is selected. 0 selects none.
    pub fn disconnect_session(&self, session: u64) {
        self.disconnected_session.store(session, Ordering::Relaxed);
    }

    fn is_disconnected(&self, session: u64) -> bool {
        self.disconnected_session.load(Ordering::Relaxed) == session
    }

    fn address(&self, rng: &mut SmallRng) -> Option<MemberAddress> {
        let member_addresses = self.member_addresses.lock().unwrap_or_else(PoisonError::into_inner);
        member_addresses.choose(rng).cloned()
    }

    fn final_revision(&self) -> Option<u64> {
        Some(self.finish_at.load(Ordering::Relaxed)).filter(|revision| *revision > 0)
    }

    fn stays_connected(&self) -> bool {
        self.stay_connected.load(Ordering::Relaxed)
    }
}

// === impl ReconnectingWatcher ===

impl ReconnectingWatcher {
    /// Watches until it has received everything up to the revision of [`WatcherControl::finish_at`].
    pub async fn run(self) {
        let rng = SmallRng::seed_from_u64(self.seed ^ self.session.wrapping_mul(0x9E37_79B9_7F4A_7C15));
        let subscriptions = self.watched.iter().zip(1..).map(|(watched, id)| {
            let state = SubscriptionState {
                watcher: self.recorder.add_watcher(self.session, watched.clone()),
                watched: watched.clone(),
                assembler: MessageAssembler::default(),
                past_states: VecDeque::new(),
                from: None,
                is_open: false,
            };
            (id, state)
        });
        let subscriptions = subscriptions.collect();
        let mut run = WatcherRun {
            config: self,
            rng,
            subscriptions,
        };
        while !run.visit().await {}
    }
}

// === impl WatcherRun ===

impl WatcherRun {
    /// Watches at one member, and returns whether it has finished.
    async fn visit(&mut self) -> bool {
        let control = &self.config.control;
        let address = control.address(&mut self.rng);
        let Some(address) = address.filter(|_| !control.is_disconnected(self.config.session)) else {
            sleep(CHECK_INTERVAL).await;
            return false;
        };
        let first_messages = self.first_messages();
        let Ok(mut stream) = WatchStream::open(&self.config.connector, &address, first_messages).await else {
            sleep(CHECK_INTERVAL).await;
            return false;
        };
        let end = self.stay(&mut stream).await;
        let disconnects = matches!(end, VisitEnd::Failed)
            || matches!(end, VisitEnd::Stayed)
                && self.rng.random_range(0..100) < self.config.behavior.disconnect_percent;
        self.record_end(if disconnects {
            &WatcherEvent::Disconnected
        } else {
            &WatcherEvent::Closed
        });
        if disconnects {
            stream.disconnect();
        } else {
            stream.close(CLOSE_TIMEOUT).await;
        }
        matches!(end, VisitEnd::Finished)
    }

    /// The first messages on a stream.
    fn first_messages(&mut self) -> Vec<WatchMessage> {
        let client: Owner = format!("watcher-{}", self.config.session)
            .parse()
            .expect("a short name");
        let open = Open {
            client: Some(client),
            session: self.config.session.try_into().ok(),
            progress_interval: PROGRESS_MS.try_into().expect("a valid interval"),
        };
        let rewind_percent = self.config.behavior.rewind_percent;
        let mut first_messages = vec![WatchMessage::Open(open)];
        for (id, state) in &mut self.subscriptions {
            if self.rng.random_range(0..100) < rewind_percent && state.past_states.len() > 1 {
                // Remove the newer states: after resuming from an older one, the watcher does not have them any more.
                let older = state.past_states[self.rng.random_range(0..state.past_states.len() - 1)];
                state.past_states = [older].into();
            }
            state.begin_stream();
            first_messages.push(WatchMessage::Subscribe(Subscribe {
                id: subscription(*id),
                watched: state.watched.clone(),
                from: state.from.map(|at| ResumePoint {
                    epoch: Some(Epoch::new(at.epoch)),
                    revision: Revision::new(at.revision),
                }),
                loads: false,
                mirror: false,
            }));
        }
        first_messages
    }

    /// Receives messages until it is time to leave the member.
    async fn stay(&mut self, stream: &mut WatchStream) -> VisitEnd {
        let stay = self.rng.random_range(self.config.behavior.stay_ms.clone());
        let until = Instant::now() + Duration::from_millis(stay);
        let (percent, stall) = self.config.behavior.stalls.clone();
        if self.rng.random_range(0..100) < percent && self.config.control.final_revision().is_none() {
            sleep(Duration::from_millis(self.rng.random_range(stall))).await;
        }
        let mut next_check = Instant::now() + CHECK_INTERVAL;
        loop {
            tokio::select! {
                biased;
                message = stream.next() => match message {
                    Ok(Some(message)) => self.handle(stream, message),
                    Ok(None) | Err(_) => return VisitEnd::Failed,
                },
                () = sleep_until(next_check) => {
                    next_check = Instant::now() + CHECK_INTERVAL;
                    let control = &self.config.control;
                    if control.is_disconnected(self.config.session) {
                        return VisitEnd::Failed;
                    }
                    if let Some(revision) = control.final_revision() {
                        if self.subscriptions.values().all(|state| state.has_reached(revision)) {
                            return VisitEnd::Finished;
                        }
                        stream.send(WatchMessage::AskProgress(None));
                    }
                    if Instant::now() >= until && !control.stays_connected() {
                        return VisitEnd::Stayed;
                    }
                }
            }
        }
    }

    fn handle(&mut self, stream: &WatchStream, message: pb::WatchResponse) {
        let recorder = &self.config.recorder;
        let Some(what) = message.told else {
            return self.record_invalid("a message without content");
        };
        if let Told::Opened(opened) = what {
            let member = opened.header.map_or(0, |header| header.member_id);
            for state in self.subscriptions.values_mut() {
                state.is_open = true;
                let from = state.from;
                recorder.add_event(state.watcher, WatcherEvent::Subscribed { member, from });
            }
            return;
        }
        let Some(state) = self.subscriptions.get_mut(&message.subscription_id) else {
            return self.record_invalid(&format!(
                "a message for the unknown subscription {}",
                message.subscription_id
            ));
        };
        if !state.is_open {
            return self.record_invalid("a message before the stream was opened");
        }
        let Some(event) = state.assembler.push(what, recorder) else {
            return;
        };
        let acknowledged = state.apply(&event, self.rng.random());
        recorder.add_event(state.watcher, event);
        if let Some(revision) = acknowledged {
            recorder.add_event(state.watcher, WatcherEvent::Acknowledged { revision });
            stream.send(WatchMessage::Acknowledge {
                id: subscription(message.subscription_id),
                revision: Revision::new(revision),
            });
        }
    }

    fn record_invalid(&self, what: &str) {
        if let Some(state) = self.subscriptions.values().next() {
            let what = WatcherEvent::Invalid(what.to_owned());
            self.config.recorder.add_event(state.watcher, what);
        }
    }

    fn record_end(&self, end: &WatcherEvent) {
        let open = self.subscriptions.values().filter(|state| state.is_open);
        open.for_each(|state| self.config.recorder.add_event(state.watcher, end.clone()));
    }
}

// === impl SubscriptionState ===

impl SubscriptionState {
    /// Prepares a new stream.
    fn begin_stream(&mut self) {
        self.assembler = MessageAssembler::default();
        self.from = self.past_states.back().copied();
        self.is_open = false;
    }

    /// Applies an event, and returns the revision to acknowledge. Batches need no acknowledgement.
    fn apply(&mut self, message: &WatcherEvent, acknowledges_batches: bool) -> Option<u64> {
        let (at, acknowledges) = match message {
            WatcherEvent::Reset { at, .. } => {
                self.past_states.clear();
                (*at, true)
            }
            WatcherEvent::Progress { at } => (*at, true),
            WatcherEvent::Batch { at, .. } => (*at, acknowledges_batches),
            WatcherEvent::Subscribed { .. }
            | WatcherEvent::Acknowledged { .. }
            | WatcherEvent::Disconnected
            | WatcherEvent::Closed
            | WatcherEvent::Ended(_)
            | WatcherEvent::Invalid(_) => return None,
        };
        if self.past_states.back() != Some(&at) {
            if self.past_states.len() == PAST_STATES_MAX {
                self.past_states.pop_front();
            }
            self.past_states.push_back(at);
        }
        acknowledges.then_some(at.revision)
    }

    fn has_reached(&self, revision: u64) -> bool {
        self.past_states.back().is_some_and(|at| at.revision >= revision)
    }
}

fn subscription(id: u64) -> SubscriptionId {
    id.try_into().expect("subscriptions are counted from 1")
}
