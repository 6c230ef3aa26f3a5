//! The listener to which a provider sends the browser after a login.

use std::{collections::BTreeMap, convert::Infallible, net::Ipv4Addr};

use hyper::{Request, Response, StatusCode, body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use tokio::{
    net::{TcpListener, TcpStream},
    sync::mpsc,
    task::JoinSet,
};

/// The URL that the client at the provider has to allow. Not all providers allow any port, or an IP address.
pub const REDIRECT_URL: &str = "http://localhost:7308/";

const PORT: u16 = 7308;

/// Browsers open some connections that they never use.
const CONNECTIONS_MAX: usize = 64;

type Parameters = BTreeMap<String, String>;

pub(crate) struct Redirects(TcpListener);

impl Redirects {
    #[expect(
        clippy::disallowed_methods,
        reason = "only the command line logs in, which is not simulated"
    )]
    pub(crate) async fn listen() -> Result<Self, String> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, PORT)).await;
        let advice = "end the other login, or use --device";
        (listener.map(Self)).map_err(|error| format!("cannot listen at {REDIRECT_URL}: {error}; {advice}"))
    }

    /// Returns the parameters of the first request that has this state, which only the provider has seen.
    pub(crate) async fn wait_for(self, state: String) -> Result<Parameters, String> {
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                accepted = self.0.accept(), if connections.len() < CONNECTIONS_MAX => {
                    let (stream, _) = accepted.map_err(|error| format!("cannot accept the browser: {error}"))?;
                    connections.spawn(serve(stream, state.clone()));
                }
                Some(served) = connections.join_next() => {
                    if let Ok(Some(parameters)) = served {
                        return Ok(parameters);
                    }
                }
            }
        }
    }
}

/// Responds to one request, and returns its parameters if it has the state.
async fn serve(stream: TcpStream, state: String) -> Option<Parameters> {
    let (found, mut result) = mpsc::channel(1);
    let respond = service_fn(|request: Request<Incoming>| {
        let query = request.uri().query().unwrap_or_default();
        let parameters: Parameters = form_urlencoded::parse(query.as_bytes()).into_owned().collect();
        let mut response = Response::new("Return to your terminal for the result of the login.\n".to_owned());
        if parameters.get("state") != Some(&state) || found.try_send(parameters).is_err() {
            *response.status_mut() = StatusCode::NOT_FOUND;
        }
        std::future::ready(Ok::<_, Infallible>(response))
    });
    let mut builder = http1::Builder::new();
    // The login counts even if the browser does not read the response.
    let _ = builder
        .keep_alive(false)
        .serve_connection(TokioIo::new(stream), respond)
        .await;
    result.try_recv().ok()
}
