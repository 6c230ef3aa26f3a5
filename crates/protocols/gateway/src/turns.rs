//! Divides the processor between callers.
//!
//! The runtime polls tasks in the order in which they were woken. Without this module, a request waits behind thousands
//! of requests of another caller. With it, each caller has a budget of processor time. When that is used up, its
//! handlers wait for the next round, and the runtime serves connections and other callers first.
//!
//! A round begins when the runtime has nothing else to do, so that no capacity is lost. A handler that waits for a disk
//! or for another member takes nothing from the budget.
//!
//! Rate limits would need figures that operators do not know in advance, and would leave capacity unused. A caller is a
//! valid token, or else an address: invalid tokens count towards the address, so that an attacker cannot be many
//! callers. Renewals and health checks do not wait for the other requests of their caller, because leases would lapse.

use std::{
    collections::BTreeMap,
    future::poll_fn,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Waker, ready},
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use quorate_model::Clock;
use quorate_registry::{CallerKey, LongPolls};
use tokio::{runtime::Handle, sync::Notify, task::yield_now, time::timeout};

/// Processor time of handlers in a round, for each thread, while there is a single caller: enough for hundreds of
/// concurrent requests. Each handler that waits for the next round is polled once more, and is missing from the batch
/// that the others share. A second caller waits for this time once.
const ROUND_TIME: Duration = Duration::from_millis(10);

/// The same while several callers have requests. Requests of one caller wait for one to two rounds of the others.
const SHARED_ROUND_TIME: Duration = Duration::from_micros(200);

/// The most handlers that an urgent account gets in addition after long polls of background tasks. Other callers wait
/// for their responses too, which no budget includes.
const EXTRA_POLLS_MAX: i64 = 512;

/// How long short rounds continue after several callers had requests.
const SHARED_TIME: Duration = Duration::from_secs(10);

/// How long a round waits for its handlers. The runtime usually polls them at once, but a connection that is not served
/// must not stop all callers.
const ROUND_WAIT_MAX: Duration = Duration::from_millis(20);

/// The least time that a poll counts for. It includes the work for the request outside of its handler.
const POLL_TIME_MIN: Duration = Duration::from_micros(2);

/// The requests of a caller that have a common budget.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Account {
    pub(crate) caller: CallerKey,
    /// Renewals and health checks do not wait for other requests of the same caller.
    pub(crate) is_urgent: bool,
}

/// The processor time of all callers.
#[derive(Debug)]
pub(crate) struct Turns {
    clock: Arc<dyn Clock>,
    long_polls: LongPolls,
    /// Notified when there is a new account, or when handlers wait and all handlers of the last round have run.
    round_due: Notify,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// Accounts with requests, and those that have used processor time in this round.
    accounts: BTreeMap<Account, AccountState>,
    next_place: u64,
    /// Handlers of this round that have not run yet.
    woken: usize,
    /// The budget of an account in a round, in nanoseconds.
    share: i64,
    /// When several callers had requests last.
    shared_at: Option<Duration>,
}

#[derive(Debug, Default)]
struct AccountState {
    requests: usize,
    /// The remaining processor time, in nanoseconds. Negative if the last handlers took longer than expected.
    budget: i64,
    /// The mean processor time of a poll.
    poll_time: i64,
    /// Waiting handlers in the order of their arrival.
    waiting: BTreeMap<u64, Waker>,
    /// Its handlers of this round that have not run yet.
    woken: usize,
}

/// The turns of one handler.
struct HandlerTurns<'a> {
    turns: &'a Turns,
    account: Account,
    /// Its place among the waiting handlers.
    place: Option<u64>,
}

// === impl Turns ===

impl Turns {
    pub(crate) fn new(clock: Arc<dyn Clock>, long_polls: LongPolls) -> Self {
        let state = State {
            share: nanos(SHARED_ROUND_TIME),
            ..State::default()
        };
        Self {
            clock,
            long_polls,
            round_due: Notify::new(),
            state: Mutex::new(state),
        }
    }

    /// Runs a handler. Each poll waits for the turn of its account.
    ///
    /// While the handler has set `is_blocked`, it has no account: each round visits all accounts, and thousands of
    /// callers may wait for changes.
    pub(crate) async fn run<F: Future>(
        &self,
        account: Account,
        is_blocked: &AtomicBool,
        mut handler: Pin<&mut F>,
    ) -> F::Output {
        let mut turns = None;
        poll_fn(|context| {
            if !is_blocked.load(Ordering::Relaxed) {
                let turns = turns.get_or_insert_with(|| HandlerTurns::new(self, account));
                ready!(turns.poll_turn(context));
            }
            let started = self.clock.now();
            let polled = handler.as_mut().poll(context);
            self.charge(account, self.clock.now().saturating_sub(started));
            if is_blocked.load(Ordering::Relaxed) {
                turns = None;
            }
            polled
        })
        .await
    }

    /// Deducts processor time from the budget of an account.
    pub(crate) fn charge(&self, account: Account, time: Duration) {
        let time = nanos(time.max(POLL_TIME_MIN));
        if let Some(account) = self.state().accounts.get_mut(&account) {
            account.budget -= time;
            account.poll_time = match account.poll_time {
                0 => time,
                mean => mean + (time - mean) / 8,
            };
        }
    }

    /// Starts the rounds.
    pub(crate) async fn run_rounds(self: Arc<Self>) {
        let threads = u32::try_from(Handle::current().metrics().num_workers()).unwrap_or(1);
        loop {
            let due = self.round_due.notified();
            // Only this task wakes handlers.
            let is_overdue = if self.state().woken == 0 {
                due.await;
                false
            } else {
                timeout(ROUND_WAIT_MAX, due).await.is_err()
            };
            // The runtime polls connections and new requests first.
            yield_now().await;
            self.start_round(threads, is_overdue);
        }
    }

    /// Starts a round, unless handlers of the last one have yet to run and `is_overdue` is false.
    fn start_round(&self, threads: u32, is_overdue: bool) {
        let now = self.clock.now();
        let mut state = self.state();
        if state.woken > 0 && !is_overdue {
            return;
        }
        let wakers = state.start_round(threads, now, self.long_polls.take());
        drop(state);
        for waker in wakers {
            waker.wake();
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

// === impl State ===

impl State {
    /// Renews the budgets, and returns the handlers that may run.
    ///
    /// Urgent accounts also get half the time for which `background` work has held a thread since the last round.
    /// Otherwise, a caller that keeps causing such work would make the leases of other callers lapse.
    fn start_round(&mut self, threads: u32, now: Duration, background: Duration) -> Vec<Waker> {
        if self.has_several_callers() {
            self.shared_at = Some(now);
        }
        let is_shared = self.shared_at.is_some_and(|at| now.saturating_sub(at) < SHARED_TIME);
        let time = nanos(if is_shared { SHARED_ROUND_TIME } else { ROUND_TIME } * threads);
        let waiting = self.accounts.values().filter(|account| !account.waiting.is_empty());
        let (count, highest_budget) = waiting.fold((0, i64::MIN), |(count, highest), account| {
            (count + 1, highest.max(account.budget))
        });
        if count == 0 {
            self.share = time;
            self.accounts.retain(|_, account| account.requests > 0);
            self.accounts.values_mut().for_each(|account| account.budget = time);
            return Vec::new();
        }
        self.share = (time / count).max(1);
        // At least one handler can run after each round.
        let added = self.share.max(1 - highest_budget);
        let mut wakers = Vec::new();
        let extra = nanos((background / 2).min(ROUND_TIME)) / count;
        for (key, account) in &mut self.accounts {
            account.budget = (account.budget + added).min(self.share);
            if key.is_urgent && !account.waiting.is_empty() {
                account.budget += extra.min(account.poll_time.saturating_mul(EXTRA_POLLS_MAX));
            }
            account.wake(&mut wakers);
        }
        // The budget of a caller that has used it up must not start anew with its next request.
        let share = self.share;
        self.accounts
            .retain(|_, account| account.requests > 0 || account.budget < share);
        self.woken += wakers.len();
        wakers
    }

    fn has_several_callers(&self) -> bool {
        let mut callers = self.accounts.keys().map(|account| account.caller);
        let first = callers.next();
        callers.any(|caller| Some(caller) != first)
    }
}

// === impl AccountState ===

impl AccountState {
    /// Takes as many waiting handlers as the budget is expected to suffice for.
    fn wake(&mut self, wakers: &mut Vec<Waker>) {
        let mut budget = self.budget;
        while budget > 0
            && let Some((_, waker)) = self.waiting.pop_first()
        {
            budget -= self.poll_time.max(nanos(POLL_TIME_MIN));
            self.woken += 1;
            wakers.push(waker);
        }
    }
}

// === impl HandlerTurns ===

impl<'a> HandlerTurns<'a> {
    fn new(turns: &'a Turns, account: Account) -> Self {
        let mut state = turns.state();
        let share = state.share;
        let mut is_new = false;
        let entry = state.accounts.entry(account).or_insert_with(|| {
            is_new = true;
            AccountState {
                budget: share,
                ..AccountState::default()
            }
        });
        entry.requests += 1;
        if is_new {
            if state.has_several_callers() {
                state.shared_at = Some(turns.clock.now());
            }
            // The next round removes the account if it has no more requests.
            turns.round_due.notify_one();
        }
        drop(state);
        Self {
            turns,
            account,
            place: None,
        }
    }

    /// Ready if the handler may run now.
    fn poll_turn(&mut self, context: &Context<'_>) -> Poll<()> {
        let mut state = self.turns.state();
        let State {
            accounts,
            next_place,
            woken,
            ..
        } = &mut *state;
        let account = accounts
            .get_mut(&self.account)
            .expect("an account exists while it has requests");
        let Some(place) = self.place else {
            if account.budget > 0 && account.waiting.is_empty() && account.woken == 0 {
                return Poll::Ready(());
            }
            account.waiting.insert(*next_place, context.waker().clone());
            self.place = Some(*next_place);
            *next_place += 1;
            if *woken == 0 {
                self.turns.round_due.notify_one();
            }
            return Poll::Pending;
        };
        if let Some(waker) = account.waiting.get_mut(&place) {
            waker.clone_from(context.waker());
            return Poll::Pending;
        }
        account.woken -= 1;
        *woken -= 1;
        if *woken == 0 {
            self.turns.round_due.notify_one();
        }
        // The round was planned with the mean time of a poll, and earlier handlers took far longer.
        if account.budget < -nanos(ROUND_TIME) {
            account.waiting.insert(place, context.waker().clone());
            return Poll::Pending;
        }
        self.place = None;
        Poll::Ready(())
    }
}

impl Drop for HandlerTurns<'_> {
    fn drop(&mut self) {
        let mut state = self.turns.state();
        let State { accounts, woken, .. } = &mut *state;
        let account = accounts
            .get_mut(&self.account)
            .expect("an account exists while it has requests");
        if self.place.is_some_and(|place| account.waiting.remove(&place).is_none()) {
            account.woken -= 1;
            *woken -= 1;
            if *woken == 0 {
                self.turns.round_due.notify_one();
            }
        }
        account.requests -= 1;
    }
}

fn nanos(time: Duration) -> i64 {
    i64::try_from(time.as_nanos()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests;
