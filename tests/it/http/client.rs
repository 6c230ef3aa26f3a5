//! An HTTP/1.1 client without knowledge of Quorate.

use std::{net::SocketAddr, time::Duration};

use bytes::Bytes;
use http::{HeaderMap, Request, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::{body::Incoming, client::conn::http1};
use hyper_util::rt::TokioIo;
use quorate_tests::{Member, eventually};
use serde_json::Value;
use tokio::{
    net::{TcpSocket, TcpStream},
    time::timeout,
};

/// The time for a response, also on a busy machine.
const PATIENCE: Duration = Duration::from_secs(60);

/// The HTTP API of one member, with an optional token.
#[derive(Debug, Clone)]
pub(crate) struct HttpApi {
    address: SocketAddr,
    source: Option<SocketAddr>,
    headers: Vec<(&'static str, String)>,
}

/// A response that has been read.
#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

/// The events of a stream.
pub(crate) struct Events {
    body: Incoming,
    text: String,
}

/// A server-sent event.
#[derive(Debug)]
pub(crate) struct Event {
    pub(crate) name: String,
    pub(crate) id: Option<String>,
    pub(crate) data: Value,
}

// === impl HttpApi ===

impl HttpApi {
    pub(crate) fn of(member: &Member) -> Self {
        Self::at(member.addresses().client)
    }

    pub(crate) fn at(address: SocketAddr) -> Self {
        Self {
            address,
            source: None,
            headers: Vec::new(),
        }
    }

    /// The same API with another header in each request.
    pub(crate) fn with(&self, name: &'static str, value: &str) -> Self {
        let mut api = self.clone();
        api.headers.push((name, value.to_owned()));
        api
    }

    /// The same for a client at another loopback address.
    pub(crate) fn with_source(&self, ip: [u8; 4]) -> Self {
        Self {
            source: Some((ip, 0).into()),
            ..self.clone()
        }
    }

    pub(crate) fn with_token(&self, token: &str) -> Self {
        self.with("authorization", &format!("Bearer {token}"))
    }

    /// Waits until the server accepts connections.
    pub(crate) async fn wait_listening(&self, within: Duration) {
        eventually(within, "the server accepts connections", async || {
            TcpStream::connect(self.address)
                .await
                .map_err(|error| error.to_string())
        })
        .await;
    }

    pub(crate) async fn get(&self, path: &str) -> Reply {
        self.send("GET", path, "").await
    }

    pub(crate) async fn send(&self, method: &str, path: &str, body: impl Into<Bytes>) -> Reply {
        Reply::read(self.open(method, path, body).await).await
    }

    /// Opens a stream of events. Panics if the member refuses it.
    pub(crate) async fn events(&self, path: &str) -> Events {
        let opened = self.try_events(path).await;
        opened.unwrap_or_else(|refused| panic!("{path}: {refused:?}"))
    }

    /// Opens a stream of events, or returns the error of the member.
    pub(crate) async fn try_events(&self, path: &str) -> Result<Events, Reply> {
        let response = self.open("GET", path, "").await;
        if response.status() != StatusCode::OK {
            return Err(Reply::read(response).await);
        }
        assert_eq!(response.headers()["content-type"], "text/event-stream");
        Ok(Events {
            body: response.into_body(),
            text: String::new(),
        })
    }

    /// Sends a request on a connection of its own.
    pub(crate) async fn open(&self, method: &str, path: &str, body: impl Into<Bytes>) -> http::Response<Incoming> {
        let stream = match self.source {
            None => TcpStream::connect(self.address).await,
            Some(source) => {
                let socket = TcpSocket::new_v4().expect("a file descriptor is free");
                socket.bind(source).expect("the address is on loopback");
                socket.connect(self.address).await
            }
        };
        let stream = stream.expect("the member is up");
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream))
            .await
            .expect("a new connection works");
        #[expect(clippy::disallowed_methods, reason = "the connection ends with its request")]
        tokio::spawn(connection);
        let mut request = Request::builder().method(method).uri(path);
        if self.headers.iter().all(|(name, _)| *name != "host") {
            request = request.header("host", self.address.to_string());
        }
        for (name, value) in &self.headers {
            request = request.header(*name, value);
        }
        let request = request.body(Full::new(body.into())).expect("the request is valid");
        let response = timeout(PATIENCE, sender.send_request(request)).await;
        response.expect("the member responds").expect("the response is valid")
    }
}

// === impl Reply ===

impl Reply {
    async fn read(response: http::Response<Incoming>) -> Self {
        let (head, body) = response.into_parts();
        let body = timeout(PATIENCE, body.collect()).await.expect("the body ends");
        Self {
            status: head.status,
            headers: head.headers,
            body: body.expect("the body is complete").to_bytes(),
        }
    }

    /// The JSON of a successful response.
    #[track_caller]
    pub(crate) fn ok(self) -> Value {
        assert_eq!(self.status, StatusCode::OK, "{self:?}");
        self.json()
    }

    pub(crate) fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    /// The reason of an error.
    pub(crate) fn reason(&self) -> String {
        self.json()["reason"].as_str().unwrap_or_default().to_owned()
    }
}

// === impl Events ===

impl Events {
    /// The next event. `None` if the stream has ended.
    pub(crate) async fn next(&mut self) -> Option<Event> {
        loop {
            if let Some((event, rest)) = self.text.split_once("\n\n") {
                let parsed = Event::parse(event);
                rest.to_owned().clone_into(&mut self.text);
                match parsed {
                    Some(event) => return Some(event),
                    None => continue,
                }
            }
            let frame = timeout(PATIENCE, self.body.frame())
                .await
                .expect("the stream continues")?;
            let piece = frame
                .expect("the stream is valid")
                .into_data()
                .expect("a stream has no trailers");
            self.text += std::str::from_utf8(&piece).expect("events are text");
        }
    }

    /// The next event with this name.
    pub(crate) async fn next_of(&mut self, name: &str) -> Event {
        loop {
            let event = self.next().await.expect("the stream continues");
            if event.name == name {
                return event;
            }
        }
    }
}

// === impl Event ===

impl Event {
    /// Parses the lines of an event. `None` for lines without data.
    fn parse(lines: &str) -> Option<Self> {
        let field = |name: &str| {
            lines
                .lines()
                .find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
        };
        Some(Self {
            name: field("event")?.to_owned(),
            id: field("id").map(str::to_owned),
            data: serde_json::from_str(field("data")?).expect("the data is JSON"),
        })
    }
}
