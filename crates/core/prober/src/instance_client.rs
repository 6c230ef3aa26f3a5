//! HTTP requests to instances on behalf of clients, under the same network rules as probes.

use std::{pin::pin, sync::Arc, time::Duration};

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use http::{HeaderValue, Request, Response, header};
use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited};
use hyper::{body::Incoming, client::conn::http1};
use hyper_util::rt::TokioIo;
use quorate_model::{Clock, Endpoint, Tls};
use tokio::time::timeout;

use crate::{
    ProbeConfig,
    dial::Purpose,
    probe::{Contact, ProbeClient, describe},
};

/// The memory for the headers of a response: more than any healthy server sends.
const HEADERS_LEN_MAX: usize = 32 << 10;

/// Sends requests to instances. Cheap to clone.
#[derive(Debug, Clone)]
pub struct InstanceClient(ProbeClient);

// === impl InstanceClient ===

impl InstanceClient {
    /// Creates a client with the connections, the network rules and the certificate authorities of probes.
    pub fn new(config: ProbeConfig, clock: Arc<dyn Clock>) -> Self {
        Self(ProbeClient::new(config, clock))
    }

    /// Whether the host of an endpoint accepts or refuses a connection within `time_max`.
    #[boxed]
    pub async fn reaches_host(&self, endpoint: &Endpoint, time_max: Duration) -> bool {
        self.0.probe_host(endpoint, time_max).await.contact == Contact::Responded
    }

    /// Sends a request to an endpoint, and returns the response with a body of at most `len_max` bytes. Uses TLS if the
    /// protocol of the endpoint is `https`. The error is a description for users.
    #[boxed]
    pub async fn send(
        &self,
        endpoint: &Endpoint,
        request: Request<Full<Bytes>>,
        len_max: usize,
        time_max: Duration,
    ) -> Result<Response<Bytes>, String> {
        let exchange = timeout(time_max, self.exchange(endpoint, request, len_max));
        let result = exchange.await;
        result.unwrap_or_else(|_| Err(format!("no response within {} ms", time_max.as_millis())))
    }

    async fn exchange(
        &self,
        endpoint: &Endpoint,
        mut request: Request<Full<Bytes>>,
        len_max: usize,
    ) -> Result<Response<Bytes>, String> {
        let is_encrypted = endpoint
            .protocol
            .as_ref()
            .is_some_and(|name| name.as_str().eq_ignore_ascii_case("https"));
        let tls = is_encrypted.then_some(Tls {
            skip_verify: false,
            server_name: None,
            ca_pem: None,
        });
        let io = self
            .0
            .connect(endpoint, tls.as_ref(), b"http/1.1", Purpose::AnyRequest)
            .await;
        let io = io.map_err(|failure| failure.message)?;
        let host = HeaderValue::from_str(&endpoint.to_string()).map_err(|error| error.to_string())?;
        request.headers_mut().insert(header::HOST, host);
        request
            .headers_mut()
            .insert(header::CONNECTION, HeaderValue::from_static("close"));
        let mut builder = http1::Builder::new();
        builder.max_buf_size(HEADERS_LEN_MAX);
        let (mut sender, connection) = builder
            .handshake(TokioIo::new(io))
            .await
            .map_err(|error| describe(&error))?;
        let mut exchange = pin!(async {
            let response = sender.send_request(request).await.map_err(|error| describe(&error))?;
            read(response, len_max).await
        });
        tokio::select! {
            biased;
            result = &mut exchange => result,
            // The response is complete once the connection has ended.
            _ended = connection => exchange.await,
        }
    }
}

async fn read(response: Response<Incoming>, len_max: usize) -> Result<Response<Bytes>, String> {
    let (head, body) = response.into_parts();
    let read = Limited::new(body, len_max).collect().await;
    let body = read.map_err(|error| {
        if error.is::<LengthLimitError>() {
            format!("the response is longer than {len_max} bytes")
        } else {
            format!("the response is incomplete: {error}")
        }
    })?;
    Ok(Response::from_parts(head, body.to_bytes()))
}
