//! Logins of people: the code flow with PKCE (RFC 7636), the device flow (RFC 8628), and the refresh of their result.

use std::time::Duration;

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use reqwest::Client;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value;
use tokio::time::{sleep, timeout};
use url::Url;

use crate::{
    REDIRECT_URL,
    https::{self, Discovery},
    redirect::Redirects,
};

/// The time for each request.
const TIMEOUT: Duration = Duration::from_secs(15);

/// The time that a person has for a login.
const LOGIN_TIME: Duration = Duration::from_mins(10);

/// Those of them that a provider lists are requested. Others would fail the login.
const SCOPES: [&str; 5] = ["openid", "email", "profile", "groups", OFFLINE];

/// The scope for a refresh token.
const OFFLINE: &str = "offline_access";

/// An OpenID Connect provider, at which the cluster is a public client.
#[derive(Debug)]
pub struct Provider {
    client: Client,
    client_id: String,
    discovery: Discovery,
}

/// The result of a login. It is secret, and therefore not `Debug`.
#[derive(Deserialize)]
#[expect(missing_debug_implementations, reason = "see above")]
pub struct Tokens {
    /// The JWT for the cluster.
    pub id_token: String,
    /// Obtains the next JWT, if the provider allows that.
    pub refresh_token: Option<String>,
}

#[derive(Deserialize)]
struct DeviceCode {
    #[serde(rename = "device_code")]
    secret: String,
    user_code: String,
    #[serde(alias = "verification_url")]
    verification_uri: Url,
    verification_uri_complete: Option<Url>,
    interval: Option<u64>,
}

/// An error of OAuth.
#[derive(Debug, Deserialize)]
struct Refusal {
    error: String,
    #[serde(default)]
    error_description: String,
}

/// The claims of a JWT, which are not verified. For display, and for the time of a refresh.
pub fn claims_of(jwt: &str) -> Option<Value> {
    let bytes = BASE64_URL_SAFE_NO_PAD.decode(jwt.split('.').nth(1)?).ok()?;
    serde_json::from_slice(&bytes).ok()
}

#[expect(
    clippy::disallowed_methods,
    reason = "only the command line logs in, which is not simulated"
)]
fn random_text() -> String {
    BASE64_URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>())
}

/// The verifier and the challenge of PKCE.
fn proof_key() -> (String, String) {
    let verifier = random_text();
    let challenge = BASE64_URL_SAFE_NO_PAD.encode(digest(&SHA256, verifier.as_bytes()));
    (verifier, challenge)
}

/// Also a browser must not be sent anywhere without HTTPS.
fn endpoint<'a>(url: Option<&'a Url>, purpose: &str) -> Result<&'a Url, String> {
    let url = url.filter(|url| url.scheme() == "https");
    url.ok_or_else(|| format!("the provider has no HTTPS endpoint for {purpose}"))
}

async fn within_login_time(login: impl Future<Output = Result<Tokens, String>>) -> Result<Tokens, String> {
    let result = timeout(LOGIN_TIME, login).await;
    result.map_err(|_| "the login was not finished within 10 minutes".to_owned())?
}

impl From<Refusal> for String {
    fn from(refusal: Refusal) -> Self {
        format!(
            "the provider refuses: {:?} {:?}",
            refusal.error, refusal.error_description
        )
    }
}

impl Provider {
    /// Reads the discovery document of the issuer at `url`. `ca` replaces the authorities of the system.
    pub async fn discover(url: &str, client_id: &str, ca: &str) -> Result<Self, String> {
        let client = https::builder(ca, TIMEOUT)?.build();
        let client = client.map_err(|error| https::describe(&error))?;
        Ok(Self {
            discovery: https::discover(&client, url).await?,
            client_id: client_id.to_owned(),
            client,
        })
    }

    /// Logs in with a browser on this machine, in which `open` shows a URL.
    pub async fn log_in_with_browser(&self, open: impl FnOnce(&str)) -> Result<Tokens, String> {
        let redirects = Redirects::listen().await?;
        let (verifier, challenge) = proof_key();
        let state = random_text();
        let mut url = endpoint(self.discovery.authorization_endpoint.as_ref(), "logins")?.clone();
        url.query_pairs_mut().extend_pairs([
            ("response_type", "code"),
            ("client_id", &self.client_id),
            ("redirect_uri", REDIRECT_URL),
            ("scope", &self.scope()),
            ("state", &state),
            ("code_challenge", &challenge),
            ("code_challenge_method", "S256"),
        ]);
        // By the standard, a provider ignores this scope otherwise. Entra ID would ask for an administrator each time.
        let is_entra = url.host_str().is_some_and(|host| host.contains("microsoftonline."));
        if self.scope().contains(OFFLINE) && !is_entra {
            url.query_pairs_mut().append_pair("prompt", "consent");
        }
        open(url.as_str());
        within_login_time(async {
            let mut parameters = redirects.wait_for(state).await?;
            let Some(code) = parameters.remove("code") else {
                return Err(String::from(Refusal {
                    error: parameters.remove("error").unwrap_or_default(),
                    error_description: parameters.remove("error_description").unwrap_or_default(),
                }));
            };
            let form = [
                ("grant_type", "authorization_code"),
                ("code", &code),
                ("redirect_uri", REDIRECT_URL),
                ("code_verifier", &verifier),
            ];
            Ok(self.request_tokens(&form).await??)
        })
        .await
    }

    /// Logs in with a browser on any device. `show` receives the URL for it, and the code to enter there.
    pub async fn log_in_with_device(&self, show: impl FnOnce(&str, &str)) -> Result<Tokens, String> {
        let url = endpoint(self.discovery.device_authorization_endpoint.as_ref(), "the device flow")?;
        // Keycloak requires it here too, if the client has PKCE.
        let (verifier, challenge) = proof_key();
        let scope = self.scope();
        let form = [
            ("scope", &*scope),
            ("code_challenge", &challenge),
            ("code_challenge_method", "S256"),
        ];
        let code: DeviceCode = self.post(url, &form).await??;
        let page = code.verification_uri_complete.as_ref();
        show(page.unwrap_or(&code.verification_uri).as_str(), &code.user_code);
        let form = [
            ("grant_type", "urn:ietf:params:oauth:grant-type:device_code"),
            ("device_code", &code.secret),
            ("code_verifier", &verifier),
        ];
        let mut interval_s = code.interval.unwrap_or(5).max(1);
        within_login_time(async {
            loop {
                sleep(Duration::from_secs(interval_s)).await;
                match self.request_tokens(&form).await? {
                    Err(refusal) if refusal.error == "authorization_pending" => {}
                    Err(refusal) if refusal.error == "slow_down" => interval_s += 5,
                    result => return Ok(result?),
                }
            }
        })
        .await
    }

    /// Obtains a new JWT without the person.
    pub async fn refresh(&self, refresh_token: &str) -> Result<Tokens, String> {
        let form = [("grant_type", "refresh_token"), ("refresh_token", refresh_token)];
        let mut tokens = self.request_tokens(&form).await??;
        tokens.refresh_token.get_or_insert_with(|| refresh_token.to_owned());
        Ok(tokens)
    }

    fn scope(&self) -> String {
        let listed = self.discovery.scopes_supported.as_deref();
        let is_supported = |scope: &&str| match listed {
            Some(listed) => *scope == "openid" || listed.iter().any(|it| it == scope),
            None => *scope != "groups",
        };
        SCOPES.into_iter().filter(is_supported).collect::<Vec<_>>().join(" ")
    }

    async fn request_tokens(&self, form: &[(&str, &str)]) -> Result<Result<Tokens, Refusal>, String> {
        let url = endpoint(self.discovery.token_endpoint.as_ref(), "tokens")?;
        self.post(url, form).await
    }

    /// The outer error is a failed request.
    async fn post<T: DeserializeOwned>(&self, url: &Url, form: &[(&str, &str)]) -> Result<Result<T, Refusal>, String> {
        let form = [form, &[("client_id", &self.client_id)]].concat();
        let (status, body) = https::send(self.client.post(url.clone()).form(&form)).await?;
        if status.is_success() {
            return https::parse(url.as_str(), &body).map(Ok);
        }
        let refusal = serde_json::from_slice(&body);
        refusal.map(Err).map_err(|_| format!("{url} responds with {status}"))
    }
}
