//! Keeps the session of a stream that has ended while its client was silent.
//!
//! Such a client may be cut off and still call its last endpoints, so barriers have to name it until it returns, or
//! an operator dismisses it.

use std::{sync::Arc, time::Duration};

use quorate_gateway::{ClientConnection, Error, Reason};
use tokio::{
    runtime::Handle,
    time::{Instant, sleep},
};

use super::Stream;

/// A client that has sent data this shortly before the end of its stream knows of the end.
const HEARD_WITHIN: Duration = Duration::from_secs(1);

/// The approximate memory of a session without its names.
const SESSION_LEN: usize = 4 << 10;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl Stream {
    /// A client without a valid token is not expected back.
    pub(crate) fn note_end(&mut self, error: &Error) {
        if error.reason() == Reason::Unauthenticated {
            self.connection = ClientConnection::default();
        }
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        let (connection, ended_at) = (self.connection.clone(), Instant::now());
        let is_silent = move || connection.silence() > ended_at.elapsed() + HEARD_WITHIN;
        let Some(runtime) = Handle::try_current().ok().filter(|_| is_silent()) else {
            return;
        };
        let memory = SESSION_LEN + self.names.as_ref().map_or(0, |(len, _)| *len);
        let Ok(share) = self.shared.absent_names.acquire(self.call.caller(), memory) else {
            return;
        };
        self.session.mark_absent();
        let problem =
            "the client has fallen silent: --wait names the client until it returns, or `quorate xds dismiss`";
        self.session.report_problem(problem.to_owned());
        let session = Arc::clone(&self.session);
        // Also during a stop, after which the member stores the clients that are still silent.
        runtime.spawn(async move {
            while is_silent() && !session.has_successor() && session.is_awaited() {
                sleep(CHECK_INTERVAL).await;
            }
            drop(share);
        });
    }
}
