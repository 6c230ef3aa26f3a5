//! `quorate-kubernetes credentials`: writes the Secret from which the pods of the chart get their CAs and tokens.

use std::{collections::BTreeMap, path::PathBuf};

use clap::Args;
use quorate_client::{CredentialsFile, model::MemberUrl};
use quorate_tls::secret::{CLUSTER_NAME, Secrets};

use super::store::Store;
use crate::api::Api;

/// The hexadecimal digits of the id in a token.
const TOKEN_ID_LEN: usize = 12;

/// Writes the current CAs, and a token and a credentials file for each user. Existing tokens stay.
#[derive(Debug, Args)]
pub(super) struct Credentials {
    /// The namespace of the release.
    #[arg(long)]
    namespace: String,
    /// The Secret to write.
    #[arg(long)]
    name: String,
    /// The file with the cluster secret.
    #[arg(long, value_name = "FILE")]
    secret_file: PathBuf,
    /// The address in the credentials files.
    #[arg(long, value_name = "ADDR")]
    endpoint: MemberUrl,
    /// Each gets the keys `USER.token` and `USER.json`.
    #[arg(value_name = "USER")]
    users: Vec<String>,
}

impl Credentials {
    pub(super) async fn run(&self, api: &Api) -> Result<(), String> {
        let secrets = Secrets::read(&self.secret_file).map_err(|error| error.to_string())?;
        let authorities = secrets.client_authorities();
        let store = Store::read(api, &self.namespace, &self.name).await?;
        let mut entries = BTreeMap::new();
        for user in &self.users {
            let key = format!("{user}.token");
            let token = store.get(&key).map_or_else(generate_token, Ok)?;
            let file = CredentialsFile {
                endpoints: vec![self.endpoint.clone()],
                ca: Some(authorities.clone()),
                server_name: Some(CLUSTER_NAME.to_owned()),
                token: token.clone(),
            };
            entries.insert(format!("{user}.json"), file.to_json());
            entries.insert(key, token);
        }
        entries.insert("ca.crt".to_owned(), authorities);
        store.write(&entries).await
    }
}

/// A token for `token create --from-file`. Its secret has as many random digits as a cluster secret.
fn generate_token() -> Result<String, String> {
    let digits = || Secrets::generate_text().map_err(|error| error.to_string());
    Ok(format!("qrt_{:.TOKEN_ID_LEN$}_{}", digits()?, digits()?.trim()))
}
