//! Records when a client was last heard, and whether the client knows of the end of its connection.

use std::{cell::Cell, io, task::Poll, time::Duration};

use quorate_gateway::ClientConnection;
use tokio::time::Instant;

/// A connection that ends after this silence has timed out: an orderly end follows data of the client at once. The
/// silence may be as short as the timeout of the keepalive, whose interval ignores the pings of the client.
const TIMED_OUT_AFTER: Duration = Duration::from_secs(5);

/// A reset this soon after an unanswered write is its response, which a firewall may have sent in place of the client.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(500);

/// The contact with the client of a connection. Dropped with the connection.
pub(super) struct Contact {
    client: ClientConnection,
    /// The time of the last write, unless data has arrived since.
    wrote_at: Cell<Option<Instant>>,
    is_cut: bool,
}

impl Contact {
    pub(super) fn new(client: ClientConnection) -> Self {
        client.set_heard_at(Some(Instant::now()));
        Self {
            client,
            wrote_at: Cell::default(),
            is_cut: false,
        }
    }

    pub(super) fn note_write(&self) {
        self.wrote_at.set(Some(Instant::now()));
    }

    pub(super) fn note_read(&mut self, read: &Poll<io::Result<()>>) {
        use io::ErrorKind::{ConnectionReset, HostUnreachable, NetworkUnreachable, TimedOut};
        let Poll::Ready(result) = read else { return };
        let wrote_at = self.wrote_at.take();
        self.is_cut |= result.as_ref().is_err_and(|error| {
            matches!(error.kind(), TimedOut | HostUnreachable | NetworkUnreachable)
                || error.kind() == ConnectionReset && wrote_at.is_some_and(|time| time.elapsed() < ROUND_TRIP_MAX)
        });
        if !self.is_cut {
            self.client.set_heard_at(Some(Instant::now()));
        }
    }
}

impl Drop for Contact {
    fn drop(&mut self) {
        if !self.is_cut && self.client.silence() < TIMED_OUT_AFTER {
            self.client.set_heard_at(None);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn client_stays_silent_only_after_a_timeout_or_a_reset_that_answers_a_write() {
        let reset = || Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        for (seconds, last_read, is_silent) in [
            (0, Poll::Ready(Ok(())), false),
            (0, reset(), true),
            (5, reset(), false),
            (1, Poll::Pending, false),
            (10, Poll::Pending, true),
        ] {
            let client = ClientConnection::default();
            let mut contact = Contact::new(client.clone());
            contact.note_write();
            advance(Duration::from_secs(seconds)).await;
            contact.note_read(&last_read);
            drop(contact);
            advance(Duration::from_secs(1)).await;
            assert_eq!(
                !client.silence().is_zero(),
                is_silent,
                "{last_read:?} after {seconds} s"
            );
        }
    }
}
