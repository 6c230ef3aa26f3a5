//! Fetches the key sets of issuers.

use std::{env, fs, time::Duration};

use quorate_model::{Issuer, KeyOrigin};

use crate::https::{self, describe};

/// The time for each request.
const TIMEOUT: Duration = Duration::from_secs(4);

/// Where Kubernetes puts the credentials of a pod.
const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// Returns the key set of an issuer, as JSON.
pub async fn fetch_keys(issuer: Issuer) -> Result<String, String> {
    let client = || {
        https::builder(&issuer.parts().ca, TIMEOUT)?
            .build()
            .map_err(|error| describe(&error))
    };
    let body = match issuer.key_origin() {
        KeyOrigin::Discovery(url) => {
            let client = client()?;
            let url = https::discover(&client, url).await?.jwks_uri;
            https::body(url.as_str(), client.get(url.clone())).await?
        }
        KeyOrigin::Url(url) => https::body(url, client()?.get(url)).await?,
        KeyOrigin::Kubernetes => of_own_cluster().await?,
        KeyOrigin::Listed(_) => return Err("the issuer lists its keys".to_owned()),
    };
    Ok(String::from_utf8_lossy(&body).into_owned())
}

/// Nothing here depends on the definition of the issuer, so that it cannot direct the token of this pod elsewhere.
async fn of_own_cluster() -> Result<Vec<u8>, String> {
    let outside = |what: String| format!("this member is no pod with a service account: {what}");
    let variable = |name| env::var(name).map_err(|_| outside(format!("{name} is not set")));
    let read = |name| {
        let path = format!("{SERVICE_ACCOUNT}/{name}");
        fs::read_to_string(&path).map_err(|error| outside(format!("{path}: {error}")))
    };
    let host = variable("KUBERNETES_SERVICE_HOST")?;
    let host = if host.contains(':') { format!("[{host}]") } else { host };
    let url = format!("https://{host}:{}/openid/v1/jwks", variable("KUBERNETES_SERVICE_PORT")?);
    let client = https::builder(&read("ca.crt")?, TIMEOUT)?.no_proxy().build();
    let request = client.map_err(|error| describe(&error))?.get(&url);
    https::body(&url, request.bearer_auth(read("token")?.trim())).await
}
