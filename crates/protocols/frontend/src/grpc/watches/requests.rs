//! The requests of a client, with a timeout for the first one.

use std::time::Duration;

use futures::{
    FutureExt as _, StreamExt as _,
    stream::{self, BoxStream, Stream},
};
use quorate_gateway::{ClientConnection, StreamPermit};
use quorate_proto::status::Reason;
use tokio::time::timeout;
use tonic::Status;

use crate::grpc::Limits;

/// Takes a place among the watch streams of a connection. A request in the same process has no connection.
pub(in crate::grpc) fn stream_permit(
    connection: Option<&ClientConnection>,
    limits: Limits,
) -> Result<Option<StreamPermit>, Status> {
    let max = limits.watch_streams_per_connection_max;
    let too_many = || {
        Reason::Overloaded.status(format!(
            "this connection has reached its limit of {max} watch streams: watch many services over one stream, or \
             open another connection"
        ))
    };
    let permit = connection.map(|connection| connection.watch_permit(max).ok_or_else(too_many));
    permit.transpose()
}

/// The requests of a client, with the permit of the stream. If none arrives for `wait_max`, the stream ends with the
/// reason: idle streams would take the capacity of others.
pub(in crate::grpc) fn requests<M: Send + 'static>(
    messages: impl Stream<Item = Result<M, Status>> + Send + Unpin + 'static,
    wait_max: Duration,
    permit: Option<StreamPermit>,
) -> BoxStream<'static, Result<M, Status>> {
    let mut messages = messages.inspect(move |_| {
        let _held = &permit;
    });
    let started = async move {
        let first = timeout(wait_max, messages.next()).await;
        let first = first.unwrap_or_else(|_| Some(Err(open_timeout(wait_max))));
        stream::iter(first).chain(messages)
    };
    started.flatten_stream().boxed()
}

fn open_timeout(wait_max: Duration) -> Status {
    let seconds = wait_max.as_secs();
    Reason::Idle.status(format!(
        "the stream has ended after {seconds} s without a request: send the first one when you open a stream"
    ))
}

#[cfg(test)]
mod tests {
    use tokio::{sync::mpsc, time::advance};
    use tokio_stream::wrappers::UnboundedReceiverStream;

    use super::*;
    use quorate_gateway::ClientConnection;

    const WAIT_MAX: Duration = Duration::from_secs(10);

    #[tokio::test(start_paused = true)]
    async fn stream_times_out_before_its_first_message_only() {
        for sends_request in [false, true] {
            let connection = ClientConnection::default();
            let (sender, messages) = mpsc::unbounded_channel();
            let mut stream = requests(
                UnboundedReceiverStream::new(messages),
                WAIT_MAX,
                connection.watch_permit(1),
            );
            assert!(stream.next().now_or_never().is_none());
            assert!(connection.watch_permit(1).is_none(), "the stream holds the permit");
            if sends_request {
                sender
                    .send(Ok(quorate_proto::registry::WatchRequest::default()))
                    .unwrap();
                assert!(matches!(stream.next().await, Some(Ok(_))));
                assert!(stream.next().now_or_never().is_none());
            }
            advance(WAIT_MAX).await;
            let next = stream.next().now_or_never().flatten();
            let reason = next.map(|next| Reason::of(&next.unwrap_err()));
            assert_eq!(reason, (!sends_request).then_some(Reason::Idle));
            drop(stream);
            assert!(connection.watch_permit(1).is_some());
        }
    }
}
