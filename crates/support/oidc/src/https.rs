//! Requests over HTTPS, and the discovery document of an issuer.

use std::{error::Error as StdError, iter, sync::Arc, time::Duration};

use quorate_tls::Roots;
use reqwest::{Client, ClientBuilder, RequestBuilder, StatusCode};
use serde::{Deserialize, de::DeserializeOwned};
use url::Url;

const RESPONSE_LEN_MAX: usize = 1 << 20;

/// The parts of a discovery document that are used here. Kubernetes has only the first two.
#[derive(Debug, Deserialize)]
pub(crate) struct Discovery {
    issuer: String,
    pub(crate) jwks_uri: Url,
    pub(crate) authorization_endpoint: Option<Url>,
    pub(crate) device_authorization_endpoint: Option<Url>,
    pub(crate) token_endpoint: Option<Url>,
    pub(crate) scopes_supported: Option<Vec<String>>,
}

/// A client that trusts the authorities in `ca`, or else those of the system. It uses the proxy in `HTTPS_PROXY`.
pub(crate) fn builder(ca: &str, timeout: Duration) -> Result<ClientBuilder, String> {
    let roots = if ca.is_empty() {
        Roots::system()
    } else {
        Roots::from_pem(ca)
    };
    let config = roots.and_then(|roots| quorate_tls::client_config(&roots, None));
    let mut config = Arc::unwrap_or_clone(config.map_err(|error| format!("cannot use the authorities: {error}"))?);
    config.alpn_protocols.clear();
    let builder = Client::builder().tls_backend_preconfigured(config);
    Ok(builder.https_only(true).timeout(timeout).user_agent("quorate"))
}

/// The error with all its causes.
pub(crate) fn describe(error: &reqwest::Error) -> String {
    let causes = iter::successors(Some::<&dyn StdError>(error), |it| (*it).source());
    causes.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

/// Returns the status and the body of the response.
pub(crate) async fn send(request: RequestBuilder) -> Result<(StatusCode, Vec<u8>), String> {
    let request = request.header("accept", "application/json, application/jwk-set+json");
    let mut response = request.send().await.map_err(|error| describe(&error))?;
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(|error| describe(&error))? {
        body.extend_from_slice(&chunk);
        if body.len() > RESPONSE_LEN_MAX {
            return Err(format!("{} sends more than {RESPONSE_LEN_MAX} bytes", response.url()));
        }
    }
    Ok((response.status(), body))
}

/// Returns the body of a successful response.
pub(crate) async fn body(url: &str, request: RequestBuilder) -> Result<Vec<u8>, String> {
    match send(request).await? {
        (StatusCode::OK, body) => Ok(body),
        (status, _) => Err(format!("{url} responds with {status}")),
    }
}

pub(crate) fn parse<T: DeserializeOwned>(url: &str, body: &[u8]) -> Result<T, String> {
    serde_json::from_slice(body).map_err(|error| format!("the response of {url} is invalid: {error}"))
}

pub(crate) async fn discover(client: &Client, issuer: &str) -> Result<Discovery, String> {
    let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
    let discovery: Discovery = parse(&url, &body(&url, client.get(&url)).await?)?;
    if discovery.issuer != issuer {
        return Err(format!(
            "the issuer calls itself {:?}: use exactly that as its url",
            discovery.issuer
        ));
    }
    Ok(discovery)
}
