//! The queue between the threads that log and the thread that writes to stderr.
//!
//! # Invariants
//! * Logging never blocks and never fails, even if the reader of stderr hangs or exits.
//! * Every line is written, or counted as dropped.

use std::{
    io::{self, Write},
    mem,
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    thread,
    time::Duration,
};

/// The maximum size of the queue. It holds several thousand lines, more than a failover logs.
const WAITING_BYTES_MAX: usize = 1 << 20;

/// A bounded queue of log lines.
#[derive(Debug, Default)]
pub struct LogQueue {
    /// Locked only to copy or take lines, never during a write.
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    /// The queued lines, one after the other.
    waiting: Vec<u8>,
    is_writing: bool,
    /// The number of dropped lines since the process started.
    dropped: u64,
}

// === impl LogQueue ===

impl LogQueue {
    /// Starts the thread that writes the lines to stderr.
    ///
    /// # Errors
    ///
    /// The system refuses a further thread.
    pub fn start(self: Arc<Self>) -> io::Result<()> {
        let thread = thread::Builder::new().name("log".to_owned());
        thread.spawn(move || self.write_to(io::stderr())).map(drop)
    }

    /// Writes all lines to `output`. Never returns.
    fn write_to(&self, mut output: impl Write) {
        let mut reported = 0;
        loop {
            self.write_waiting(&mut output, &mut reported);
        }
    }

    /// Waits until all lines are written, at most `time_max`, because stderr may not be read.
    pub fn flush(&self, time_max: Duration) {
        let is_busy = |state: &mut State| state.is_writing || !state.waiting.is_empty();
        // The result is only whether the wait timed out, and nothing else can be done then.
        let _ = self.changed.wait_timeout_while(self.lock(), time_max, is_busy);
    }

    /// Waits for lines and writes them. Logs the number of dropped lines if it has changed since `reported`.
    fn write_waiting(&self, output: &mut impl Write, reported: &mut u64) {
        let lines = self.take();
        // One write per line, because the kernel does not interleave writes of up to 4 KiB to a pipe.
        let failed = lines
            .split_inclusive(|byte| *byte == b'\n')
            .filter(|line| output.write_all(line).is_err())
            .count() as u64;
        let dropped = {
            let mut state = self.lock();
            state.dropped += failed;
            state.dropped
        };
        // Not after a failed write: this line would fail as well, and cause the next one, and so on.
        if failed == 0 && dropped > *reported {
            *reported = dropped;
            tracing::warn!(dropped, "dropped log lines since startup: stderr was not read in time");
        }
        self.lock().is_writing = false;
        self.changed.notify_all();
    }

    /// Waits for lines and takes all of them.
    fn take(&self) -> Vec<u8> {
        let waiting = self.changed.wait_while(self.lock(), |state| state.waiting.is_empty());
        let mut state = waiting.unwrap_or_else(PoisonError::into_inner);
        state.is_writing = true;
        mem::take(&mut state.waiting)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Write for &LogQueue {
    /// Queues or drops a whole line: `tracing` writes each line with one call.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut state = self.lock();
        if state.waiting.len() + line.len() > WAITING_BYTES_MAX {
            state.dropped += 1;
        } else {
            state.waiting.extend_from_slice(line);
            self.changed.notify_all();
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::fmt;

    use super::*;

    /// An output without a reader.
    struct BrokenPipe;

    impl Write for BrokenPipe {
        fn write(&mut self, _: &[u8]) -> io::Result<usize> {
            Err(io::ErrorKind::BrokenPipe.into())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// Runs `test` with a queue that receives the log lines of this thread.
    fn with_log(test: impl FnOnce(&LogQueue)) {
        let queue = Arc::new(LogQueue::default());
        let lines = fmt().with_writer(Arc::clone(&queue)).with_ansi(false).finish();
        tracing::subscriber::with_default(lines, || test(&queue));
    }

    fn write(queue: &LogQueue, reported: &mut u64) -> String {
        let mut written = Vec::new();
        queue.write_waiting(&mut written, reported);
        String::from_utf8(written).unwrap()
    }

    #[test]
    fn full_queue_drops_lines_and_a_later_line_counts_them() {
        with_log(|queue| {
            let line = "x".repeat(WAITING_BYTES_MAX / 4);
            for _ in 0..5 {
                tracing::info!("{line}");
            }
            let mut reported = 0;
            assert_eq!(write(queue, &mut reported).lines().count(), 3);
            let report = write(queue, &mut reported);
            assert!(report.contains("dropped=2") && report.lines().count() == 1, "{report}");
            tracing::info!("later");
            assert!(write(queue, &mut reported).contains("later"));
            assert!(queue.lock().waiting.is_empty(), "the count is logged once");
        });
    }

    #[test]
    fn failed_lines_are_counted_and_reported_after_the_next_successful_write() {
        with_log(|queue| {
            let mut reported = 0;
            tracing::info!("lost");
            queue.write_waiting(&mut BrokenPipe, &mut reported);
            assert!(queue.lock().waiting.is_empty(), "a report would fail as well");
            tracing::info!("written");
            write(queue, &mut reported);
            assert!(write(queue, &mut reported).contains("dropped=1"));
        });
    }

    #[test]
    fn flush_times_out_when_no_line_is_written() {
        with_log(|queue| {
            tracing::info!("never written");
            queue.flush(Duration::from_millis(1));
            assert_ne!(queue.lock().waiting, [0_u8; 0]);
        });
    }
}
