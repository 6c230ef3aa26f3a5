//! Options for the connections to Kubernetes and to Quorate.

use std::{env, ffi::OsString, path::PathBuf};

use clap::{
    Args,
    builder::{OsStringValueParser, TypedValueParser},
};
use kube::config::{Config, Kubeconfig};
use quorate_client::{Builder, Client, TlsOptions, model::MemberUrl};

use crate::{api::Api, problem::with_causes};

/// The variable with the token itself. It has no option, because other users can read the arguments of a process.
const TOKEN: &str = "QUORATE_TOKEN";
const TOKEN_FILE: &str = "QUORATE_TOKEN_FILE";
const CREDENTIALS: &str = "QUORATE_CREDENTIALS";
const SECRET_FILE: &str = "QUORATE_SECRET_FILE";

const ENDPOINTS_DEFAULT: &str = "127.0.0.1:7300,127.0.0.1:7301,127.0.0.1:7302,127.0.0.1:7303";

#[derive(Debug, Args)]
pub(crate) struct KubernetesArgs {
    /// The kubeconfig file. The default is the variable KUBECONFIG, and then the service account of the pod.
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// A context of the kubeconfig, instead of its current context.
    #[arg(long, value_name = "NAME")]
    kube_context: Option<String>,
}

// The same options as those of `quorate`. The help omits the values of variables that may contain a secret by mistake.
#[derive(Debug, Args)]
pub(crate) struct QuorateArgs {
    /// Client addresses of members, tried in this order. With `https://`, the connections use TLS. The default
    /// is those of the credentials file, or else ports 7300 to 7303 of this host.
    #[arg(
        long,
        env = "QUORATE_ENDPOINTS",
        value_name = "ADDR,…",
        value_parser = |text: &str| MemberUrl::parse_list(text).map(Vec::into_boxed_slice)
    )]
    endpoints: Vec<Box<[MemberUrl]>>,
    /// Use TLS. Members need a certificate that this system trusts.
    #[arg(long, env = "QUORATE_TLS", value_parser = parse_switch)]
    tls: bool,
    /// Use TLS, and trust the certificate authorities in this PEM file instead.
    #[arg(long, env = "QUORATE_TLS_CA_FILE", value_name = "FILE", value_parser = path())]
    tls_ca_file: Option<PathBuf>,
    /// Use TLS, and present the certificate in this PEM file.
    #[arg(long, env = "QUORATE_CLIENT_CERT_FILE", hide_env_values = true, value_name = "FILE", value_parser = path())]
    client_cert_file: Option<PathBuf>,
    /// The private key of that certificate, in PEM format.
    #[arg(long, env = "QUORATE_CLIENT_KEY_FILE", hide_env_values = true, value_name = "FILE", value_parser = path())]
    client_key_file: Option<PathBuf>,
    /// A file with the token. Also `QUORATE_TOKEN_FILE`, or the token itself in `QUORATE_TOKEN`.
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// A file with the endpoints, the certificate authorities and the token. Also `QUORATE_CREDENTIALS`.
    #[arg(long, value_name = "FILE")]
    credentials_file: Option<PathBuf>,
    /// The file with the cluster secret. Without a token, the sync is the administrator. Also `QUORATE_SECRET_FILE`.
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
}

/// How the sync identifies itself. Credentials replace the secret, and a token replaces that of either.
#[derive(Debug)]
struct Caller {
    credentials_file: Option<PathBuf>,
    secret_file: Option<PathBuf>,
    token_file: Option<PathBuf>,
    token: Option<OsString>,
}

impl KubernetesArgs {
    /// Never reads `~/.kube/config` by default: its current context may be any cluster.
    pub(crate) fn api(&self) -> Result<Api, String> {
        let invalid = |error: &dyn std::error::Error| format!("cannot use the kubeconfig: {}", with_causes(error));
        let file = match &self.kubeconfig {
            Some(path) => Kubeconfig::read_from(path).map(Some),
            None => Kubeconfig::from_env(),
        };
        let config = match file.map_err(|error| invalid(&error))? {
            Some(file) => Config::try_from(Kubeconfig {
                current_context: self.kube_context.clone().or(file.current_context),
                ..file
            })
            .map_err(|error| invalid(&error))?,
            None if self.kube_context.is_some() => return Err("--kube-context also needs --kubeconfig".to_owned()),
            None => Config::incluster().map_err(|error| {
                let error = with_causes(&error);
                format!("set --kubeconfig or KUBECONFIG, or run in a pod with a service account: {error}")
            })?,
        };
        Api::new(config).map_err(|error| invalid(&error))
    }
}

impl QuorateArgs {
    pub(crate) fn builder(&self) -> Result<Builder, String> {
        let caller = self.caller(|name| env::var_os(name));
        let mut endpoints = self.endpoints.concat();
        if endpoints.is_empty() && caller.credentials_file.is_none() {
            endpoints = MemberUrl::parse_list(ENDPOINTS_DEFAULT).expect("the default addresses are valid");
        }
        let mut builder = Client::builder().urls(endpoints);
        if let Some(options) = self.tls_options()? {
            builder = builder.tls(options);
        }
        if let Some(file) = caller.credentials_file {
            builder = builder.credentials_file(file);
        } else if let Some(file) = caller.secret_file {
            builder = builder.secret_file(file);
        }
        match (caller.token_file, caller.token) {
            (Some(_), Some(_)) => Err(format!("{TOKEN} and {TOKEN_FILE} are both set; unset one of them")),
            (Some(file), None) => Ok(builder.token_file(file)),
            (None, Some(token)) => Ok(builder.token(token.to_string_lossy())),
            (None, None) => Ok(builder),
        }
    }

    /// An option for credentials or the secret replaces all variables, and that for a token those for tokens.
    fn caller(&self, variable: impl Fn(&str) -> Option<OsString>) -> Caller {
        let variable = |name| variable(name).filter(|value| !value.is_empty());
        let mut caller = Caller {
            credentials_file: self.credentials_file.clone(),
            secret_file: self.secret_file.clone(),
            token_file: self.token_file.clone(),
            token: None,
        };
        if caller.credentials_file.is_some() || caller.secret_file.is_some() {
            return caller;
        }
        caller.credentials_file = variable(CREDENTIALS).map(PathBuf::from);
        caller.secret_file = variable(SECRET_FILE).map(PathBuf::from);
        if caller.token_file.is_none() {
            caller.token_file = variable(TOKEN_FILE).map(PathBuf::from);
            caller.token = variable(TOKEN);
        }
        caller
    }

    fn tls_options(&self) -> Result<Option<TlsOptions>, String> {
        let mut options = self.tls.then(TlsOptions::default);
        if let Some(file) = given(self.tls_ca_file.as_ref()) {
            options = Some(options.unwrap_or_default().ca_file(file));
        }
        match (
            given(self.client_cert_file.as_ref()),
            given(self.client_key_file.as_ref()),
        ) {
            (Some(certificate), Some(key)) => {
                Ok(Some(options.unwrap_or_default().client_certificate(certificate, key)))
            }
            (None, None) => Ok(options),
            (Some(_), None) => Err("--client-cert-file also needs --client-key-file".to_owned()),
            (None, Some(_)) => Err("--client-key-file also needs --client-cert-file".to_owned()),
        }
    }
}

/// Accepts an empty path: an empty variable counts as not set.
fn path() -> impl TypedValueParser<Value = PathBuf> {
    OsStringValueParser::new().map(PathBuf::from)
}

fn given(path: Option<&PathBuf>) -> Option<&PathBuf> {
    path.filter(|path| !path.as_os_str().is_empty())
}

fn parse_switch(text: &str) -> Result<bool, &'static str> {
    match text {
        "true" => Ok(true),
        "false" | "" => Ok(false),
        _ => Err("write true or false"),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        quorate: QuorateArgs,
    }

    /// The credentials, the secret, the token file and the token, while each variable has the value `v`.
    fn chosen(options: &str) -> [String; 4] {
        let line = Line::parse_from(["sync"].into_iter().chain(options.split_whitespace()));
        let caller = line.quorate.caller(|_| Some("v".into()));
        let token = caller.token.map(PathBuf::from);
        let all = [caller.credentials_file, caller.secret_file, caller.token_file, token];
        all.map(|value| value.unwrap_or_default().display().to_string())
    }

    #[test]
    fn options_take_precedence_over_variables() {
        assert_eq!(chosen(""), ["v", "v", "v", "v"]);
        assert_eq!(chosen("--token-file o"), ["v", "v", "o", ""]);
        assert_eq!(chosen("--secret-file o"), ["", "o", "", ""]);
        assert_eq!(chosen("--credentials-file o --token-file o"), ["o", "", "o", ""]);
    }
}
