//! Responses of any length, which the caller processes as they arrive.

use std::time::Duration;

use futures::FutureExt as _;
use http::{Method, Request, StatusCode, header::HOST};
use http_body_util::BodyExt as _;
use tokio::{task::unconstrained, time::timeout};

use super::{Api, BoxError, Connection, describe, quote};
use crate::Error;

/// The further time for each part of a response. Consul encodes a whole list before it sends the first byte.
const PART_TIME: Duration = Duration::from_secs(20);

/// A response without its content.
#[derive(Debug, Default)]
pub(crate) struct Head {
    pub(crate) status: StatusCode,
    pub(crate) index: Option<u64>,
    /// Whether Consul states that it has hidden results from the token. Older versions never do.
    pub(crate) is_filtered: bool,
    /// The beginning of the body, unless the status is 200.
    pub(crate) problem: String,
}

impl Api {
    /// Sends a read. If the status is 200, passes the parts of the body to `sink` until that returns false.
    pub(crate) async fn stream(
        &self,
        method: Method,
        uri: &str,
        body: String,
        mut sink: impl FnMut(&[u8]) -> bool,
    ) -> Result<Head, Error> {
        let mut request = Request::builder().method(method).uri(uri);
        if let Some(token) = self.token()? {
            request = request.header("x-consul-token", token);
        }
        let request = request.header(HOST, self.options.address.to_string()).body(body);
        let request = request.map_err(|error| self.side.failed(error))?;
        let mut attempts = self.pace.attempts();
        loop {
            attempts.wait().await;
            let head = Box::pin(self.stream_once(&request, &mut sink)).await?;
            if !(head.status == StatusCode::TOO_MANY_REQUESTS && attempts.slow_down()) {
                return Ok(head);
            }
        }
    }

    async fn stream_once(&self, request: &Request<String>, mut sink: impl FnMut(&[u8]) -> bool) -> Result<Head, Error> {
        let limit = self.options.timeout + PART_TIME;
        let unavailable = |error: BoxError| self.side.unavailable(describe(&*error));
        loop {
            let idle = self.idle.borrow_mut().pop();
            // Consul may have closed an idle connection.
            let mut may_retry = idle.is_some();
            let mut connection = match idle {
                Some(connection) => connection,
                None => within(limit, Box::pin(self.connect())).await.map_err(unavailable)?,
            };
            let receive = |part: &[u8]| {
                may_retry = false;
                sink(part)
            };
            let result = connection.stream(request.clone(), limit, receive).await;
            if result.is_ok() && !connection.is_closed {
                self.idle.borrow_mut().push(connection);
            }
            if result.is_ok() || !may_retry {
                return result.map_err(unavailable);
            }
        }
    }
}

impl Connection {
    async fn stream(
        &mut self,
        request: Request<String>,
        limit: Duration,
        mut sink: impl FnMut(&[u8]) -> bool,
    ) -> Result<Head, BoxError> {
        let sender = &mut self.sender;
        let mut exchange = Box::pin(async {
            within(limit, sender.ready()).await?;
            let (parts, mut body) = within(limit, sender.send_request(request)).await?.into_parts();
            let text = |name: &str| parts.headers.get(name)?.to_str().ok();
            let mut head = Head {
                status: parts.status,
                index: text("x-consul-index").and_then(|it| it.parse().ok()),
                is_filtered: text("x-consul-results-filtered-by-acls") == Some("true"),
                problem: String::new(),
            };
            while let Some(frame) = within(limit, body.frame().map(Option::transpose)).await? {
                let part = frame.into_data().unwrap_or_default();
                if head.status != StatusCode::OK {
                    head.problem = quote(&String::from_utf8_lossy(&part));
                    break;
                }
                if !sink(&part) {
                    break;
                }
            }
            Ok::<_, BoxError>(head)
        });
        tokio::select! {
            biased;
            head = &mut exchange => return head,
            closed = &mut self.driver => closed?,
        }
        // The rest of the response may be buffered.
        self.is_closed = true;
        let buffered = unconstrained(exchange).now_or_never();
        buffered.unwrap_or_else(|| Err("the connection was closed".into()))
    }
}

async fn within<T, E: Into<BoxError>>(
    limit: Duration,
    step: impl Future<Output = Result<T, E>>,
) -> Result<T, BoxError> {
    match timeout(limit, step).await {
        Ok(result) => result.map_err(Into::into),
        Err(_) => Err(format!("no response in {limit:?}").into()),
    }
}
