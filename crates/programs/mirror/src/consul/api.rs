//! Requests to Consul, over a pool of HTTP/1.1 connections.

mod pace;
mod stream;

use std::{
    cell::{Cell, RefCell},
    error::Error as StdError,
    io,
    pin::Pin,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use futures::FutureExt as _;
use http::{HeaderValue, Method, Request, StatusCode, header::HOST};
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use hyper::{body::Bytes, client::conn::http1};
use hyper_util::rt::TokioIo;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use quorate_client::{BoxIo, Connector as _, TcpConnector};
use quorate_files::{display_path, read_text};
use quorate_model::ClusterId;
use quorate_tls::{ClientConfig, Identity, Roots, ServerName, TlsError};
use serde::de::DeserializeOwned;
use tokio::{task::unconstrained, time::timeout};

use self::pace::{Attempts, Pace};
pub(crate) use self::stream::Head;
use crate::{ConsulOptions, Error, Side};

/// The concurrent requests, apart from the three blocking queries. Consul permits 200 connections for each address.
pub(crate) const REQUESTS_MAX: usize = 8;

/// The longest response, in bytes: enough for a node with 100,000 copies, or for as many checks.
const RESPONSE_LEN_MAX: usize = 128 << 20;

/// The further time for a read, whose response may be that long.
const TRANSFER_TIME: Duration = Duration::from_secs(10);

/// The characters of a text of Consul that a message quotes.
pub(super) const QUOTE_LEN_MAX: usize = 200;

type BoxError = Box<dyn StdError + Send + Sync>;

pub(crate) struct Api {
    pub(crate) side: Rc<Side>,
    /// Present if the last read was served by the Consul API of Quorate.
    pub(crate) cluster_id: Cell<Option<ClusterId>>,
    options: ConsulOptions,
    /// At most as many as there were concurrent requests.
    idle: RefCell<Vec<Connection>>,
    pace: Pace,
}

/// A failed request.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) error: Error,
    /// The reason, if Consul works and has refused only this request.
    pub(crate) refusal: Option<String>,
}

struct Connection {
    sender: http1::SendRequest<String>,
    driver: Pin<Box<http1::Connection<TokioIo<BoxIo>, String>>>,
    is_closed: bool,
}

struct Response {
    status: StatusCode,
    index: Option<u64>,
    cluster_id: Option<ClusterId>,
    body: Bytes,
}

/// The path of the instances of a service.
pub(crate) fn health_path(name: &str) -> String {
    format!("/v1/health/service/{}", utf8_percent_encode(name, NON_ALPHANUMERIC))
}

// === impl Failure ===

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self { error, refusal: None }
    }
}

// === impl Api ===

impl Api {
    /// Fails if a file is unusable.
    pub(crate) fn new(side: &Rc<Side>, options: &ConsulOptions) -> Result<Self, Error> {
        let api = Self {
            side: Rc::clone(side),
            cluster_id: Cell::default(),
            options: options.clone(),
            idle: RefCell::default(),
            pace: Pace::default(),
        };
        api.token()?;
        let unusable = |error| side.failed(format_args!("cannot configure TLS: {error}; check {}", side.tls_flags));
        api.tls_config().map_err(unusable)?;
        Ok(api)
    }

    /// Reads consistently, and returns the index of the response. With `after`, it waits that long for another index.
    pub(crate) async fn get<T: DeserializeOwned>(
        &self,
        path: &str,
        after: Option<(u64, Duration)>,
    ) -> Result<(u64, T), Failure> {
        let (blocking, wait) = match after {
            // Consul adds up to a sixteenth to the wait.
            Some((index, wait)) => (format!("&index={index}&wait={}s", wait.as_secs()), wait + wait / 16),
            None => (String::new(), Duration::ZERO),
        };
        let separator = if path.contains('?') { '&' } else { '?' };
        let uri = format!("{path}{separator}consistent{blocking}");
        let response = self.send(Method::GET, &uri, "", wait + TRANSFER_TIME).await?;
        self.cluster_id.set(response.cluster_id);
        let invalid = |problem: &str| {
            let advice = "check that the address is that of Consul's HTTP API";
            self.side
                .failed(format_args!("the response to {path} {problem}; {advice}"))
        };
        let index = response.index.ok_or_else(|| invalid("has no X-Consul-Index"))?;
        let body = serde_json::from_slice(&response.body);
        let body = body.map_err(|error| invalid(&format!("is invalid: {}", quote(&error.to_string()))))?;
        Ok((index, body))
    }

    pub(crate) async fn put(&self, path: &str, body: &serde_json::Value) -> Result<(), Failure> {
        let sent = self.send(Method::PUT, path, &body.to_string(), Duration::ZERO).await;
        sent.map(drop)
    }

    async fn send(&self, method: Method, uri: &str, body: &str, wait: Duration) -> Result<Response, Failure> {
        let mut request = Request::builder().method(method).uri(uri);
        if let Some(token) = self.token()? {
            request = request.header("x-consul-token", token);
        }
        let request = request.header(HOST, self.options.address.to_string());
        let request = request
            .body(body.to_owned())
            .map_err(|error| self.refusal(&error.to_string()))?;
        let limit = self.options.timeout + wait;
        // A write does not wait, because the claim of its mirror could end meanwhile.
        let mut attempts = (request.method() == Method::GET).then(|| self.pace.attempts());
        let result = loop {
            if let Some(attempts) = &mut attempts {
                attempts.wait().await;
            }
            let result = timeout(limit, Box::pin(self.exchange(request.clone()))).await;
            let is_limited = matches!(&result, Ok(Ok(it)) if it.status == StatusCode::TOO_MANY_REQUESTS);
            if !(is_limited && attempts.as_ref().is_some_and(Attempts::slow_down)) {
                break result;
            }
        };
        let response = match result {
            Ok(Ok(response)) => response,
            Ok(Err(error)) if error.is::<LengthLimitError>() => {
                return Err(self.refusal(&format!("the response is longer than {RESPONSE_LEN_MAX} bytes")));
            }
            Ok(Err(error)) => return Err(self.side.unavailable(describe(&*error)).into()),
            Err(_) => return Err(self.side.unavailable(format_args!("no response in {limit:?}")).into()),
        };
        if response.status == StatusCode::OK {
            return Ok(response);
        }
        let text = quote(&String::from_utf8_lossy(&response.body));
        let problem = format!("Consul responded with {}: {text}", response.status);
        Err(match response.status.as_u16() {
            403 if text.contains("Permission denied") => Failure {
                error: self.side.denied(&problem),
                refusal: Some(problem),
            },
            401 | 403 => self.side.denied(problem).into(),
            301 | 308 | 400 | 404 | 413 | 414 => self.refusal(&problem),
            _ => self.side.unavailable(problem).into(),
        })
    }

    fn refusal(&self, problem: &str) -> Failure {
        let flags = self.side.tls_flags;
        Failure {
            error: self
                .side
                .failed(format_args!("{problem}; check its address, and {flags}")),
            refusal: Some(problem.to_owned()),
        }
    }

    async fn exchange(&self, request: Request<String>) -> Result<Response, BoxError> {
        let idle = self.idle.borrow_mut().pop();
        if let Some(connection) = idle {
            match self.exchange_on(connection, request.clone()).await {
                // Consul may have closed the idle connection. All requests are idempotent.
                Err(error) if !error.is::<LengthLimitError>() => {}
                result => return result,
            }
        }
        self.exchange_on(self.connect().await?, request).await
    }

    async fn exchange_on(&self, mut connection: Connection, request: Request<String>) -> Result<Response, BoxError> {
        let response = connection.exchange(request).await?;
        if !connection.is_closed {
            self.idle.borrow_mut().push(connection);
        }
        Ok(response)
    }

    async fn connect(&self) -> Result<Connection, BoxError> {
        let address = &self.options.address;
        let mut io = TcpConnector.connect(address).await?;
        if let Some(config) = self.tls_config()? {
            let name = match address.host().ip() {
                Some(ip) => ip.into(),
                None => ServerName::try_from(address.host().to_string())?,
            };
            let stream = quorate_tls::connect(io, config, name).await;
            io = Box::pin(stream.map_err(|error| io::Error::other(quorate_tls::explain(&error)))?);
        }
        let (sender, driver) = http1::handshake(TokioIo::new(io)).await?;
        Ok(Connection {
            sender,
            driver: Box::pin(driver),
            is_closed: false,
        })
    }

    /// Reads the files for each connection, so that they can be replaced without a restart.
    fn tls_config(&self) -> Result<Option<Arc<ClientConfig>>, TlsError> {
        if !self.options.uses_tls {
            return Ok(None);
        }
        let roots = self
            .options
            .ca_file
            .as_deref()
            .map_or_else(Roots::system, Roots::read)?;
        let files = self.options.identity.as_ref();
        let identity = files.map(|(certificate, key)| Identity::read(certificate, key));
        let mut config = quorate_tls::client_config(&roots, identity.transpose()?.as_ref())?;
        Arc::make_mut(&mut config).alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(Some(config))
    }

    fn token(&self) -> Result<Option<HeaderValue>, Error> {
        let Some(file) = &self.options.token_file else {
            return Ok(None);
        };
        let unusable = |problem: &str| self.side.denied(format_args!("{} {problem}", display_path(file)));
        let text = read_text(file).map_err(|error| unusable(&format!("cannot be read: {error}")))?;
        let token = HeaderValue::from_str(text.trim()).ok().filter(|it| !it.is_empty());
        let mut token = token.ok_or_else(|| unusable("does not contain one token"))?;
        token.set_sensitive(true);
        Ok(Some(token))
    }
}

// === impl Connection ===

impl Connection {
    async fn exchange(&mut self, request: Request<String>) -> Result<Response, BoxError> {
        let sender = &mut self.sender;
        let mut exchange = Box::pin(async {
            sender.ready().await?;
            let (head, body) = sender.send_request(request).await?.into_parts();
            let text = |name: &str| head.headers.get(name)?.to_str().ok();
            Ok::<_, BoxError>(Response {
                status: head.status,
                index: text("x-consul-index").and_then(|it| it.parse().ok()),
                cluster_id: text("x-quorate-cluster-id").and_then(|it| it.parse().ok()),
                body: Limited::new(body, RESPONSE_LEN_MAX).collect().await?.to_bytes(),
            })
        });
        tokio::select! {
            biased;
            response = &mut exchange => return response,
            closed = &mut self.driver => closed?,
        }
        // The rest of the response may be buffered.
        self.is_closed = true;
        let buffered = unconstrained(exchange).now_or_never();
        buffered.unwrap_or_else(|| Err("the connection was closed".into()))
    }
}

/// An error with its causes.
fn describe(error: &(dyn StdError + 'static)) -> String {
    let causes = std::iter::successors(Some(error), |error| (*error).source());
    causes.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

/// The beginning of a text of Consul, as one line.
fn quote(text: &str) -> String {
    let start: String = text.chars().take(QUOTE_LEN_MAX).collect();
    start.split_whitespace().collect::<Vec<_>>().join(" ")
}
