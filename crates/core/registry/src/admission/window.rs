//! Limits the number of commands that a team has in flight, because their estimates may be wrong.
//!
//! A measurement arrives only after the commands before it are in the log. So a team begins with a small window, which
//! follows its measurements, as the congestion window of TCP does. See docs/adr/0060-cost-of-writes.md.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::{Admission, CallerKey, FairQueue};

/// The window of a team without measurements. This many changes of the largest service take about half a second.
const FIRST_SIZE: usize = 16;

/// Limits the harm if a full window turns costly at once. Larger windows commit no faster while round trips are short.
const SIZE_MAX: usize = 512;

/// With slow disks or links, a window may have a place for each such part of a round trip: 2,500 writes a second.
const TIME_PER_PLACE: Duration = Duration::from_micros(400);

/// The places that a cheap command adds to a full window. A burst gets 512 places after two round trips.
const GROWTH: usize = 7;

/// A window shrinks while applying its commands would take longer than this.
const APPLY_TIME_MAX: Duration = Duration::from_millis(100);

/// How long a team keeps a window that it does not use. Most callers send their next writes right after the responses.
const UNUSED_TIME: Duration = Duration::from_secs(1);

/// The windows of the teams that have written recently.
#[derive(Debug, Default)]
pub(super) struct Windows(Mutex<Teams>);

#[derive(Debug, Default)]
struct Teams {
    windows: BTreeMap<CallerKey, Arc<Window>>,
    /// When the unused windows were removed last.
    swept_at: Option<Instant>,
}

#[derive(Debug)]
struct Window {
    /// Restricted to the places of `size`.
    queue: Arc<FairQueue>,
    size: Mutex<Size>,
}

#[derive(Debug)]
struct Size {
    places: usize,
    /// When half of the places were last occupied.
    used_at: Instant,
}

/// The place of a command in the window of its team, until this is dropped.
#[derive(Debug)]
pub(super) struct Place {
    window: Arc<Window>,
    _admission: Admission,
    since: Instant,
}

// === impl Windows ===

impl Windows {
    /// Waits for a place. The callers of a team get their places in turn.
    pub(super) async fn enter(&self, team: CallerKey, caller: CallerKey) -> Place {
        let window = self.window_of(team);
        Place {
            _admission: window.queue.enter(caller, 1).await,
            window,
            since: Instant::now(),
        }
    }

    /// Gives each team the places of a first window beside its commands in flight.
    pub(super) fn reopen(&self) {
        for window in self.0.lock().windows.values() {
            window.resize(&mut window.size.lock(), window.queue.used() + FIRST_SIZE);
        }
    }

    fn window_of(&self, team: CallerKey) -> Arc<Window> {
        let (mut teams, now) = (self.0.lock(), Instant::now());
        if teams.swept_at.is_none_or(|at| now >= at + UNUSED_TIME) {
            let is_needed = |window: &Arc<Window>| Arc::strong_count(window) > 1 || !window.size.lock().is_unused(now);
            teams.windows.retain(|_, window| is_needed(window));
            teams.swept_at = Some(now);
        }
        let window = teams.windows.entry(team).or_insert_with(|| Arc::new(Window::new(now)));
        window.note_use(now);
        Arc::clone(window)
    }
}

// === impl Window ===

impl Window {
    fn new(now: Instant) -> Self {
        let queue = Arc::new(FairQueue::new(usize::MAX, usize::MAX));
        queue.restrict_to(FIRST_SIZE);
        let size = Mutex::new(Size {
            places: FIRST_SIZE,
            used_at: now,
        });
        Self { queue, size }
    }

    /// Takes unused places back, so that an earlier burst earns no credit for a later burst.
    fn note_use(&self, now: Instant) {
        let (mut size, occupied) = (self.size.lock(), self.queue.used());
        if 2 * occupied >= size.places {
            size.used_at = now;
        } else if size.is_unused(now) {
            self.resize(&mut size, FIRST_SIZE.max(2 * occupied));
            size.used_at = now;
        }
    }

    fn resize(&self, size: &mut Size, places: usize) {
        size.places = places;
        self.queue.restrict_to(places);
    }
}

// === impl Size ===

impl Size {
    fn is_unused(&self, now: Instant) -> bool {
        now >= self.used_at + UNUSED_TIME
    }
}

// === impl Place ===

impl Place {
    /// Adapts the window to the time that the leader needed to apply the command.
    pub(super) fn record(&self, apply_time: Duration) {
        let (window, mut size) = (&self.window, self.window.size.lock());
        // The window shrinks in proportion to the time, so that few costly commands outweigh many cheap commands.
        let surplus = size.places as u128 * apply_time.as_micros() / APPLY_TIME_MAX.as_micros();
        let places = match usize::try_from(surplus).unwrap_or(usize::MAX).min(size.places / 2) {
            0 if window.queue.used() < size.places => return,
            0 if size.places < FIRST_SIZE => size.places + 1,
            0 => (size.places + GROWTH).min(self.size_max()).max(size.places),
            surplus => size.places - surplus,
        };
        window.resize(&mut size, places);
    }

    /// The size up to which the round trip of this command lets its window grow.
    fn size_max(&self) -> usize {
        let places = self.since.elapsed().as_micros() / TIME_PER_PLACE.as_micros();
        SIZE_MAX.max(usize::try_from(places).unwrap_or(usize::MAX))
    }

    /// Takes back the growth of the window, because the command got no result, possibly behind costly commands.
    pub(super) fn record_loss(&self) {
        let mut size = self.window.size.lock();
        let places = size.places.min(FIRST_SIZE);
        self.window.resize(&mut size, places);
    }
}

#[cfg(test)]
mod tests;
