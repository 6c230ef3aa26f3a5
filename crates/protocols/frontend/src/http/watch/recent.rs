//! The last events of all streams. All watchers of a service receive the same ones, so that they are translated once.

use std::{collections::VecDeque, sync::Arc};

use bytes::Bytes;
use parking_lot::Mutex;

/// More than the changes that reach the watchers at the same time. Each search compares a message with all events.
const EVENTS_MAX: usize = 32;

/// Longer messages are whole states, which few watchers receive at the same time.
const MESSAGE_LEN_MAX: usize = 64 << 10;

/// An event, as it is sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Event {
    pub(super) text: Bytes,
    /// The revision to acknowledge when it has been sent.
    pub(super) acknowledged: Option<u64>,
    /// Whether the subscription has ended.
    pub(super) is_last: bool,
}

/// The last events, with the messages that they were translated from.
#[derive(Debug, Clone, Default)]
pub(in crate::http) struct RecentEvents(Arc<Mutex<VecDeque<(Bytes, Event)>>>);

// === impl RecentEvents ===

impl RecentEvents {
    /// The event of a message, translated by `translate` unless another stream has just sent it.
    pub(super) fn get_or_translate<E>(
        &self,
        message: &Bytes,
        translate: impl FnOnce() -> Result<Event, E>,
    ) -> Result<Event, E> {
        let recent = || self.0.lock();
        let known = recent()
            .iter()
            .find(|(known, _)| known == message)
            .map(|(_, event)| event.clone());
        if let Some(event) = known {
            return Ok(event);
        }
        let event = translate()?;
        if message.len() <= MESSAGE_LEN_MAX {
            let mut recent = recent();
            recent.truncate(EVENTS_MAX - 1);
            // A copy, because the message may be a part of a larger buffer.
            recent.push_front((Bytes::copy_from_slice(message), event.clone()));
        }
        Ok(event)
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use super::*;

    #[test]
    fn only_the_last_messages_are_known() {
        let recent = RecentEvents::default();
        let mut translated = 0;
        let mut get = |message: u8| {
            let message = Bytes::copy_from_slice(&[message]);
            let event = recent.get_or_translate(&message, || {
                translated += 1;
                Ok::<_, Infallible>(Event {
                    text: message.clone(),
                    acknowledged: None,
                    is_last: false,
                })
            });
            assert_eq!(event.unwrap().text, message);
            translated
        };
        assert_eq!((get(1), get(1), get(2), get(1)), (1, 1, 2, 2));
        for message in 3..40 {
            get(message);
        }
        assert_eq!((get(39), get(1)), (39, 40));
    }
}
