//! Collects the messages of concurrent senders.
//!
//! tokio runs a task that was just woken before older ready ones, so the first message would be sent alone. The setting
//! against that needs `tokio_unstable`, which `cargo install` does not set.

use tokio::{sync::mpsc, task::yield_now};

/// Lets all ready tasks run, and then adds the messages that they have sent to `received`, up to `max` in total.
///
/// tokio runs a task that was just woken before older ready tasks. Without this, the first of several concurrent senders
/// would get a batch of its own.
pub(crate) async fn gather<T>(messages: &mut mpsc::Receiver<T>, received: &mut Vec<T>, max: usize) {
    yield_now().await;
    while received.len() < max
        && let Ok(message) = messages.try_recv()
    {
        received.push(message);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn messages_of_ready_tasks_are_collected_up_to_the_limit() {
        let (sender, mut messages) = mpsc::channel(8);
        sender.send(0).await.unwrap();
        let mut received = vec![messages.recv().await.unwrap()];
        let others = (1..=3).map(|number| {
            let sender = sender.clone();
            async move { sender.send(number).await.unwrap() }
        });
        let gathering = gather(&mut messages, &mut received, 3);
        tokio::join!(gathering, futures::future::join_all(others));
        assert_eq!(received, [0, 1, 2]);
        assert_eq!(messages.try_recv(), Ok(3));
    }
}
