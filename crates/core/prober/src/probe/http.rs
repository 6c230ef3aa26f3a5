//! HTTP/1.1 requests, each on a connection of its own.

use std::pin::pin;

use bytes::Bytes;
use http::{Request, Response, header};
use http_body_util::{BodyExt as _, Full};
use hyper::{body::Incoming, client::conn::http1};
use hyper_util::rt::TokioIo;
use quorate_model::{Address, BodyText, CheckOptions, Endpoint, HttpProbe, Tls, Verdict};
use url::{Position, Url};

use super::{ProbeClient, ProbeFailure};
use crate::{BoxIo, dial::Purpose};

/// The part of the body that is searched.
const BODY_LEN_MAX: usize = 64 << 10;

/// The memory for the headers of a response: more than any healthy server sends.
const HEADERS_LEN_MAX: usize = 32 << 10;

/// The `User-Agent` header, unless the check sets its own.
const USER_AGENT: &str = "quorate-probe";

/// The redirects that a probe follows, as many as the HTTP client of Go.
const REDIRECTS_MAX: usize = 10;

/// Headers that only the host of the check receives.
const CREDENTIALS: [&str; 4] = ["authorization", "cookie", "proxy-authorization", "www-authenticate"];

/// One request of a probe: the first, or the one after a redirect.
struct Hop<'a> {
    probe: &'a HttpProbe,
    options: &'a CheckOptions,
    endpoint: Endpoint,
    tls: Option<Tls>,
    method: &'a str,
    path: String,
    body: &'a str,
    /// Whether it goes to the host of the check, as all requests before it.
    is_same_host: bool,
    /// Whether no redirect has named a host, which replaces the header `Host` of the check.
    is_relative: bool,
}

/// What a response means.
enum Step<'a> {
    Done(Verdict, String),
    Redirect(Hop<'a>),
}

/// Sends the request of the check, and follows redirects if the check does. The policy applies to each connection.
pub(super) async fn check(
    client: &ProbeClient,
    probe: &HttpProbe,
    options: &CheckOptions,
    endpoint: &Endpoint,
) -> Result<(Verdict, String), ProbeFailure> {
    let parts = probe.parts();
    let mut hop = Hop {
        probe,
        options,
        endpoint: endpoint.clone(),
        tls: parts.tls.clone(),
        method: options.method.as_ref().map_or(parts.method.as_str(), AsRef::as_ref),
        path: parts.path.to_string(),
        body: options.body.as_ref().map_or("", AsRef::as_ref),
        is_same_host: true,
        is_relative: true,
    };
    for _ in 0..=REDIRECTS_MAX {
        let io = client
            .connect(&hop.endpoint, hop.tls.as_ref(), b"http/1.1", hop.purpose())
            .await?;
        match hop.send(io).await? {
            Step::Done(verdict, output) => return Ok((verdict, output)),
            Step::Redirect(next) => hop = next,
        }
    }
    Err(ProbeFailure::bad_response(format!(
        "stopped after {REDIRECTS_MAX} redirects"
    )))
}

impl<'a> Hop<'a> {
    fn purpose(&self) -> Purpose {
        let parts = self.probe.parts();
        let is_plain = ["GET", "HEAD"].contains(&self.method) && self.body.is_empty() && parts.headers.is_empty();
        // Repeated checks with other expected texts would reveal the body of the response.
        if is_plain && parts.body_contains.is_none() {
            Purpose::HarmlessCheck
        } else {
            Purpose::AnyRequest
        }
    }

    async fn send(&self, io: BoxIo) -> Result<Step<'a>, ProbeFailure> {
        let request = self.request()?;
        let mut builder = http1::Builder::new();
        builder.max_buf_size(HEADERS_LEN_MAX);
        let handshake = builder.handshake(TokioIo::new(io)).await;
        let (mut sender, connection) = handshake?;
        let exchange = async {
            let response = sender.send_request(request).await?;
            self.evaluate(response).await
        };
        let mut exchange = pin!(exchange);
        tokio::select! {
            biased;
            result = &mut exchange => result,
            // The response is complete once the connection has ended.
            _ended = connection => exchange.await,
        }
    }

    fn request(&self) -> Result<Request<Full<Bytes>>, ProbeFailure> {
        let headers = &self.probe.parts().headers;
        let mut request = Request::builder().method(self.method).uri(&self.path);
        let host = headers.get("host").filter(|_| self.is_relative);
        request = request.header(
            header::HOST,
            host.map_or_else(|| self.endpoint.to_string(), ToString::to_string),
        );
        if headers.get("user-agent").is_none() {
            request = request.header(header::USER_AGENT, USER_AGENT);
        }
        for (name, value) in headers {
            if name.as_str() != "host" && (self.is_same_host || !CREDENTIALS.contains(&name.as_str())) {
                request = request.header(name.as_str(), value.as_str());
            }
        }
        // Some servers refuse these methods without a length.
        if ["POST", "PUT", "PATCH"].contains(&self.method) {
            request = request.header(header::CONTENT_LENGTH, self.body.len());
        }
        // Each probe opens a new connection.
        request = request.header(header::CONNECTION, "close");
        let request = request.body(Full::from(self.body.to_owned()));
        request.map_err(|error| ProbeFailure::no_response(format!("cannot build the request: {error}")))
    }

    async fn evaluate(&self, response: Response<Incoming>) -> Result<Step<'a>, ProbeFailure> {
        let parts = self.probe.parts();
        let status = response.status().as_u16();
        let output = format!("HTTP {status}");
        let is_redirect = self.options.follows_redirects && matches!(status, 301..=303 | 307 | 308);
        if let Some(location) = response.headers().get(header::LOCATION).filter(|_| is_redirect) {
            let next = self.redirected(status, &String::from_utf8_lossy(location.as_bytes()));
            return next
                .map(Step::Redirect)
                .ok_or_else(|| ProbeFailure::bad_response(format!("{output} to a location that is no HTTP URL")));
        }
        if status == 429 && self.options.warns_when_throttled {
            return Ok(Step::Done(Verdict::Warning, output));
        }
        if !parts.status.contains(status) {
            return Err(ProbeFailure::bad_response(output));
        }
        match &parts.body_contains {
            Some(text) if !body_contains(response.into_body(), text).await? => Err(ProbeFailure::bad_response(
                format!("{output}, but the body does not contain the expected text"),
            )),
            Some(_) | None => Ok(Step::Done(Verdict::Passing, output)),
        }
    }

    /// The request after a redirect.
    fn redirected(&self, status: u16, location: &str) -> Option<Self> {
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        let url = Url::parse(&format!("{scheme}://{}{}", self.endpoint, self.path))
            .ok()?
            .join(location)
            .ok()?;
        let endpoint = Endpoint {
            address: Address::from_input(url.host_str()?).ok()?,
            port: u32::from(url.port_or_known_default()?).try_into().ok()?,
            protocol: None,
        };
        endpoint.address.check_destination().ok()?;
        let is_same_host = self.is_same_host && endpoint.address == self.endpoint.address;
        let mut tls = self.probe.parts().tls.clone().unwrap_or_default();
        tls.skip_verify |= self.options.skips_verification;
        tls.server_name = tls.server_name.filter(|_| is_same_host);
        let is_repeated = status >= 307 || self.method == "HEAD";
        Some(Self {
            endpoint,
            tls: match url.scheme() {
                "https" => Some(tls),
                "http" => None,
                _ => return None,
            },
            method: if is_repeated { self.method } else { "GET" },
            path: url[Position::BeforePath..Position::AfterQuery].to_owned(),
            body: if is_repeated { self.body } else { "" },
            is_same_host,
            is_relative: self.is_relative && Url::parse(location).is_err() && !location.starts_with("//"),
            ..*self
        })
    }
}

/// Returns whether the first [`BODY_LEN_MAX`] bytes of the body contain the text.
async fn body_contains(mut body: Incoming, text: &BodyText) -> Result<bool, ProbeFailure> {
    let text = text.as_str().as_bytes();
    let mut searched: Vec<u8> = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame = frame?;
        let Ok(data) = frame.into_data() else {
            continue;
        };
        let remaining = BODY_LEN_MAX - searched.len();
        // Earlier frames were searched, so only a match that began there and continues here is new.
        let from = searched.len().saturating_sub(text.len() - 1);
        searched.extend(data.iter().take(remaining));
        if searched[from..].windows(text.len()).any(|window| window == text) {
            return Ok(true);
        }
        if searched.len() == BODY_LEN_MAX {
            break;
        }
    }
    Ok(false)
}

/// Joins the messages of an error and its causes: the reason is in the innermost one.
pub(crate) fn describe(error: &hyper::Error) -> String {
    let mut text = error.to_string();
    let mut cause = std::error::Error::source(error);
    while let Some(inner) = cause {
        text = format!("{text}: {inner}");
        cause = inner.source();
    }
    text
}
