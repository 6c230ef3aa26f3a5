//! A queue for a limited capacity, which admits callers in turn.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use tokio::{sync::oneshot, time::Instant};

use super::FREE_MULTIPLE;
use crate::CallerKey;

/// How long the queue counts as shared after several callers have used it. Most callers have one operation after the
/// other, with pauses between them.
const SHARED_TIME: Duration = Duration::from_secs(10);

/// A limited capacity. While there is not enough for all operations, callers are admitted in turn.
#[derive(Debug)]
pub struct FairQueue {
    capacity: usize,
    share: CallerShare,
    state: Mutex<State>,
}

/// The capacity that one caller can use. The first operation of a caller may exceed it.
#[derive(Debug, Clone, Copy)]
enum CallerShare {
    /// All of it, and this much while others use the queue as well.
    WhileBusy(usize),
    /// A multiple of the capacity that remains free.
    OfFree,
}

#[derive(Debug)]
struct State {
    free: usize,
    next: u64,
    /// Contains only callers with operations.
    callers: BTreeMap<CallerKey, CallerState>,
    /// The callers with waiting operations, in the order of their turns.
    turns: VecDeque<CallerKey>,
    /// When several callers used the queue last.
    shared_at: Option<Instant>,
}

#[derive(Debug, Default)]
struct CallerState {
    used: usize,
    /// Waiting operations in the order of their arrival.
    waiting: BTreeMap<u64, WaitingOperation>,
}

#[derive(Debug)]
struct WaitingOperation {
    amount: usize,
    admit: oneshot::Sender<()>,
}

/// The admission of an operation. It occupies its capacity until this is dropped.
#[derive(Debug)]
pub struct Admission {
    queue: Arc<FairQueue>,
    caller: CallerKey,
    amount: usize,
    /// Its place in the queue, until it is admitted.
    place: Option<u64>,
}

// === impl FairQueue ===

impl FairQueue {
    /// While several callers use the queue, each gets at most `busy_max` of the capacity.
    pub fn new(capacity: usize, busy_max: usize) -> Self {
        Self::with_share(capacity, CallerShare::WhileBusy(busy_max))
    }

    /// For operations that a caller can prolong. Some capacity always remains for others, as in [`Shares`](super::Shares).
    pub fn with_reserve(capacity: usize) -> Self {
        Self::with_share(capacity, CallerShare::OfFree)
    }

    /// The same with a reserve above `caller_max`, which a single caller can use in full.
    pub fn with_reserve_above(caller_max: usize) -> Self {
        Self::with_reserve(caller_max + caller_max.div_ceil(FREE_MULTIPLE))
    }

    fn with_share(capacity: usize, share: CallerShare) -> Self {
        let state = State {
            free: capacity,
            next: 0,
            callers: BTreeMap::new(),
            turns: VecDeque::new(),
            shared_at: None,
        };
        Self {
            capacity,
            share,
            state: Mutex::new(state),
        }
    }

    /// Waits for `amount` of the capacity. An operation that needs more than all of it is admitted alone.
    pub async fn enter(self: &Arc<Self>, caller: CallerKey, amount: usize) -> Admission {
        let (mut admission, admitted) = self.add(caller, amount.min(self.capacity));
        // This cannot fail: the sender stays in the queue while the operation waits.
        let _admitted = admitted.await;
        admission.place = None;
        admission
    }

    /// Adds an operation to the queue. The receiver reports its admission.
    fn add(self: &Arc<Self>, caller: CallerKey, amount: usize) -> (Admission, oneshot::Receiver<()>) {
        let (admit, admitted) = oneshot::channel();
        let mut state = self.state();
        let place = state.add(caller, WaitingOperation { amount, admit });
        state.admit(self.share);
        drop(state);
        let admission = Admission {
            queue: Arc::clone(self),
            caller,
            amount,
            place: Some(place),
        };
        (admission, admitted)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

// === impl State ===

impl State {
    fn add(&mut self, caller: CallerKey, operation: WaitingOperation) -> u64 {
        let place = self.next;
        self.next += 1;
        let waiting = &mut self.callers.entry(caller).or_default().waiting;
        if waiting.is_empty() {
            self.turns.push_back(caller);
        }
        waiting.insert(place, operation);
        if self.callers.len() > 1 {
            self.shared_at = Some(Instant::now());
        }
        place
    }

    /// Admits waiting operations, one of each caller in turn, while there is capacity for the next one.
    fn admit(&mut self, share: CallerShare) {
        if self.turns.is_empty() {
            return;
        }
        let is_shared = self.shared_at.is_some_and(|at| at.elapsed() < SHARED_TIME);
        // The callers that were passed over since the last admission.
        let mut passed_over = 0;
        while passed_over < self.turns.len() {
            let caller = self.turns[0];
            let state = self.callers.get_mut(&caller).expect("a waiting caller has an entry");
            let next = state.waiting.first_entry().expect("a caller with a turn waits");
            let amount = next.get().amount;
            let used_max = match share {
                CallerShare::WhileBusy(busy_max) if is_shared => busy_max,
                CallerShare::WhileBusy(_) => usize::MAX,
                CallerShare::OfFree => self.free.saturating_sub(amount) * FREE_MULTIPLE,
            };
            if state.used > 0 && state.used + amount > used_max {
                self.turns.rotate_left(1);
                passed_over += 1;
                continue;
            }
            // Later operations do not overtake it, or else a large one might wait forever.
            if amount > self.free {
                return;
            }
            self.free -= amount;
            state.used += amount;
            // If the operation was cancelled at this moment, its admission returns the capacity.
            let _ = next.remove().admit.send(());
            self.turns.rotate_left(1);
            if state.waiting.is_empty() {
                self.turns.pop_back();
            }
            passed_over = 0;
        }
    }

    /// Removes an operation that waits in `place`, or that has used `amount`.
    fn remove(&mut self, caller: CallerKey, place: Option<u64>, amount: usize) {
        let state = self
            .callers
            .get_mut(&caller)
            .expect("a caller with an operation has an entry");
        if place.is_some_and(|place| state.waiting.remove(&place).is_some()) {
            if state.waiting.is_empty() {
                self.turns.retain(|waiting| *waiting != caller);
            }
        } else {
            state.used -= amount;
            self.free += amount;
        }
        if state.used == 0 && state.waiting.is_empty() {
            self.callers.remove(&caller);
        }
    }
}

// === impl Admission ===

impl Drop for Admission {
    fn drop(&mut self) {
        let mut state = self.queue.state();
        state.remove(self.caller, self.place, self.amount);
        state.admit(self.queue.share);
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use futures::{FutureExt, future::BoxFuture};
    use quorate_model::TokenId;

    use super::*;

    fn caller(number: u64) -> CallerKey {
        CallerKey::Token(TokenId::from_random(number))
    }

    /// Starts an operation. The future is ready if it is admitted at once.
    fn enter(queue: &Arc<FairQueue>, number: u64, amount: usize) -> BoxFuture<'static, Admission> {
        let queue = Arc::clone(queue);
        let mut entering = async move { queue.enter(caller(number), amount).await }.boxed();
        match (&mut entering).now_or_never() {
            Some(admission) => ready(admission).boxed(),
            None => entering,
        }
    }

    #[tokio::test]
    async fn callers_are_admitted_in_turn() {
        let queue = Arc::new(FairQueue::new(1, 1));
        let running = enter(&queue, 1, 1).await;
        let mut flood: Vec<_> = (0..3).map(|_| enter(&queue, 1, 1)).collect();
        let mut other = enter(&queue, 2, 1);
        assert!((&mut other).now_or_never().is_none());
        drop(running);
        let other = other.now_or_never().expect("it is the turn of the other caller");
        assert!(flood.iter_mut().all(|waiting| waiting.now_or_never().is_none()));
        drop(other);
        assert!(flood.remove(0).now_or_never().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn single_caller_gets_everything_until_another_one_comes() {
        let queue = Arc::new(FairQueue::new(10, 2));
        let mut all: Vec<_> = (0..10).map(|_| enter(&queue, 1, 1).now_or_never().unwrap()).collect();
        let mut more: Vec<_> = (0..2).map(|_| enter(&queue, 1, 1)).collect();
        let other = enter(&queue, 2, 1);
        all.pop();
        drop(other.now_or_never().expect("the other caller comes first"));
        all.truncate(2);
        assert!(more.iter_mut().all(|waiting| waiting.now_or_never().is_none()));
        tokio::time::advance(SHARED_TIME).await;
        all.pop();
        let admitted = more.into_iter().filter_map(FutureExt::now_or_never);
        assert_eq!(admitted.collect::<Vec<_>>().len(), 2);
    }

    #[tokio::test]
    async fn cancelled_operations_leave_no_trace() {
        let queue = Arc::new(FairQueue::new(3, 3));
        let running = enter(&queue, 1, 2).await;
        let large = enter(&queue, 2, 5);
        let small = enter(&queue, 3, 1);
        drop(large);
        let small = small
            .now_or_never()
            .expect("the large operation does not wait any more");
        let admitted_unseen = enter(&queue, 4, 1);
        drop(running);
        drop(admitted_unseen);
        drop(small);
        let state = queue.state();
        assert!(state.callers.is_empty() && state.turns.is_empty());
        assert_eq!(state.free, 3);
    }
}
