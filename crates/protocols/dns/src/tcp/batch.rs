//! Pipelined queries share one wait for another member, so that their waits do not add up.

use std::iter;

use tokio::time::Instant;

use super::READ_BUFFER_LEN;

/// The queries that one read has put into the buffer of a connection.
#[derive(Debug, Clone, Copy)]
pub(super) struct Batch {
    pub(super) deadline: Instant,
    /// Whether its later queries were started before their turns.
    pub(super) has_started_all: bool,
    /// The number of queries after the current query.
    left: usize,
    /// The deadline of the queries that wait in the socket at the end of this batch.
    next_deadline: Instant,
}

impl Batch {
    /// The batch of a query, which `later` follows. `previous` is absent if the connection was idle.
    pub(super) fn advance(
        previous: Option<Self>,
        query: &[u8],
        later: &[u8],
        new_deadline: impl FnOnce() -> Instant,
    ) -> Self {
        if let Some(batch) = previous
            && let Some(left) = batch.left.checked_sub(1)
        {
            return Self { left, ..batch };
        }
        let latest = new_deadline();
        let deadline = previous.map_or(latest, |batch| batch.next_deadline);
        // A long read may have left queries in the socket, which are as old as this batch.
        let is_long = query.len() + later.len() > READ_BUFFER_LEN / 2;
        Self {
            deadline,
            has_started_all: false,
            left: messages(later).count(),
            next_deadline: if is_long { deadline } else { latest },
        }
    }
}

/// The complete messages in a buffer.
pub(super) fn messages(mut buffer: &[u8]) -> impl Iterator<Item = &[u8]> {
    iter::from_fn(move || {
        let (len, rest) = buffer.split_first_chunk()?;
        let (message, rest) = rest.split_at_checked(u16::from_be_bytes(*len).into())?;
        buffer = rest;
        Some(message)
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn queries_that_fill_the_buffer_share_one_deadline() {
        let (first, mut batch) = (Instant::now(), None);
        for seconds in 0..4 {
            batch = Some(Batch::advance(batch, &[0; 1_500], &[], || {
                first + Duration::from_secs(seconds)
            }));
        }
        assert_eq!(batch.unwrap().deadline, first);
    }
}
