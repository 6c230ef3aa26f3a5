//! Lets the threads of a member return their free memory. An allocator with a heap for each thread can do that only on
//! the owning thread, which otherwise keeps the pages of its last burst.

use std::{
    cell::Cell,
    sync::{
        OnceLock,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

/// How often a thread without other timers checks for a request.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Global, as is the allocator.
static RELEASE: OnceLock<fn()> = OnceLock::new();

static REQUESTS: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static HANDLED: Cell<usize> = const { Cell::new(0) };
}

/// Makes the threads of clients, raft, the log and the timeline call `release` when they next become idle. All requests
/// of a process use the function of the first one.
pub fn request_memory_release(release: fn()) {
    RELEASE.get_or_init(|| release);
    REQUESTS.fetch_add(1, Ordering::Release);
}

/// Returns the free memory of this thread, if there was a request since the last call.
pub(crate) fn release_if_requested() {
    let requests = REQUESTS.load(Ordering::Acquire);
    if HANDLED.replace(requests) != requests
        && let Some(release) = RELEASE.get()
    {
        release();
    }
}

/// Handles the requests for a thread that may sleep for long. Never returns.
pub(crate) async fn release_periodically() {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        release_if_requested();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    thread_local! {
        static RELEASES: Cell<usize> = const { Cell::new(0) };
    }

    #[test]
    fn each_thread_releases_once_per_request() {
        let releases = || {
            release_if_requested();
            release_if_requested();
            RELEASES.get()
        };
        assert_eq!(releases(), 0);
        for expected in 1..=2 {
            request_memory_release(|| RELEASES.set(RELEASES.get() + 1));
            assert_eq!(releases(), expected);
        }
        let other = std::thread::Builder::new().spawn(releases).unwrap();
        assert_eq!(other.join().unwrap(), 1);
    }
}
