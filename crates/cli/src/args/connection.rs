//! Options for TLS and authentication.

use std::{env, path::PathBuf};

use clap::{
    Args,
    builder::{OsStringValueParser, TypedValueParser},
};
use quorate_client::{Builder, TlsOptions};
use quorate_files::{display_path, expand_home, read_text};
use quorate_model::{MemberUrl, UrlScheme};

use super::GLOBAL;
use crate::failure::Failure;

/// The variable with the token itself. It has no option, because other users can read the arguments of a process.
pub(crate) const TOKEN: &str = "QUORATE_TOKEN";
const TOKEN_FILE: &str = "QUORATE_TOKEN_FILE";

/// Options for connections to members.
// The help omits the values of variables that may contain a secret by mistake.
#[derive(Debug, Clone, Args)]
pub(crate) struct ConnectionArgs {
    /// Use TLS. Members need a certificate that this system trusts.
    #[arg(long, global = true, help_heading = GLOBAL, env = "QUORATE_TLS", value_parser = parse_switch)]
    tls: bool,
    /// Use TLS, and trust the certificate authorities in this PEM file instead.
    #[arg(long, global = true, help_heading = GLOBAL, env = "QUORATE_TLS_CA_FILE", value_name = "FILE", value_parser = path())]
    tls_ca_file: Option<PathBuf>,
    /// Use TLS, and present the certificate in this PEM file.
    #[arg(long, global = true, help_heading = GLOBAL, env = "QUORATE_CLIENT_CERT_FILE", hide_env_values = true, value_name = "FILE", value_parser = path())]
    client_cert_file: Option<PathBuf>,
    /// The private key of that certificate, in PEM format.
    #[arg(long, global = true, help_heading = GLOBAL, env = "QUORATE_CLIENT_KEY_FILE", hide_env_values = true, value_name = "FILE", value_parser = path())]
    client_key_file: Option<PathBuf>,
    /// A file with the token that authenticates the caller.
    ///
    /// The variable `QUORATE_TOKEN` can contain the token itself.
    #[arg(long, global = true, help_heading = GLOBAL, env = TOKEN_FILE, hide_env_values = true, value_name = "FILE", value_parser = path())]
    token_file: Option<PathBuf>,
    /// Whether a context replaces the variables.
    #[arg(skip)]
    pub(crate) ignores_token_variable: bool,
}

/// The origin of a token.
enum Token<'a> {
    File(&'a PathBuf),
    Variable(String),
}

/// Accepts an empty path: an empty variable counts as not set.
fn path() -> impl TypedValueParser<Value = PathBuf> {
    OsStringValueParser::new().map(PathBuf::from)
}

fn given(path: Option<&PathBuf>) -> Option<&PathBuf> {
    path.filter(|path| !path.as_os_str().is_empty())
}

/// Whether the variable of a flag is set. An empty one is not.
fn parse_switch(text: &str) -> Result<bool, &'static str> {
    match text {
        "true" => Ok(true),
        "false" | "" => Ok(false),
        _ => Err("write true or false"),
    }
}

// === impl ConnectionArgs ===

impl ConnectionArgs {
    /// Adds the options to a client for these endpoints.
    pub(crate) fn configure(&self, builder: Builder, endpoints: &[MemberUrl]) -> Result<Builder, Failure> {
        let builder = match self.tls_options(endpoints)? {
            Some(options) => builder.tls(options),
            None => builder,
        };
        Ok(match self.token()? {
            Some(Token::File(file)) => builder.token_file(file),
            Some(Token::Variable(token)) => builder.token(token),
            None => builder,
        })
    }

    /// The text of the token, for the configuration of another program. It is not validated.
    pub(crate) fn read_token(&self) -> Result<Option<String>, Failure> {
        let text = match self.token()? {
            Some(Token::File(file)) => {
                let file = expand_home(file);
                read_text(&file).map_err(|error| {
                    Failure::Usage(format!("cannot read the token file {}: {error}", display_path(&file)))
                })?
            }
            Some(Token::Variable(token)) => token,
            None => return Ok(None),
        };
        Ok(Some(text.trim().to_owned()))
    }

    fn token(&self) -> Result<Option<Token<'_>>, Failure> {
        let token = env::var_os(TOKEN).filter(|token| !token.is_empty() && !self.ignores_token_variable);
        match (given(self.token_file.as_ref()), token) {
            // An option replaces both variables.
            (Some(file), Some(_)) if env::var_os(TOKEN_FILE).is_some_and(|variable| variable == *file) => Err(
                Failure::Usage(format!("{TOKEN} and {TOKEN_FILE} are both set; unset one of them")),
            ),
            (Some(file), _) => Ok(Some(Token::File(file))),
            (None, Some(token)) => match token.into_string() {
                Ok(token) => Ok(Some(Token::Variable(token))),
                Err(_) => Err(Failure::Usage(format!("{TOKEN} is not valid UTF-8"))),
            },
            (None, None) => Ok(None),
        }
    }

    /// The files of the certificate authorities, the client certificate and its key.
    pub(crate) fn tls_files(&self) -> [Option<&PathBuf>; 3] {
        [&self.tls_ca_file, &self.client_cert_file, &self.client_key_file].map(|file| given(file.as_ref()))
    }

    /// The settings for TLS, if one of the options or endpoints requests it.
    pub(crate) fn tls_options(&self, endpoints: &[MemberUrl]) -> Result<Option<TlsOptions>, Failure> {
        let is_requested = self.tls || endpoints.iter().any(|url| url.scheme == Some(UrlScheme::Https));
        let mut options = is_requested.then(TlsOptions::default);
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
            (Some(_), None) => Err(Failure::Usage(
                "--client-cert-file also needs --client-key-file".to_owned(),
            )),
            (None, Some(_)) => Err(Failure::Usage(
                "--client-key-file also needs --client-cert-file".to_owned(),
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::{super::Cli, *};

    fn tls_options(line: &str) -> Result<Option<TlsOptions>, String> {
        let words = ["quorate", "services"].into_iter().chain(line.split_whitespace());
        let global = Cli::try_parse_from(words).unwrap().global;
        let options = global.connection.tls_options(&global.urls());
        options.map_err(|failure| failure.to_string())
    }

    #[test]
    fn any_tls_option_or_endpoint_enables_tls() {
        let default = TlsOptions::default;
        let certificate = default().client_certificate("a.crt", "a.key");
        for (line, expected) in [
            ("", None),
            ("--endpoints http://a:1", None),
            ("--endpoints https://a:1", Some(default())),
            ("--tls", Some(default())),
            ("--tls-ca-file ca.crt", Some(default().ca_file("ca.crt"))),
            ("--client-cert-file a.crt --client-key-file a.key", Some(certificate)),
        ] {
            assert_eq!(tls_options(line), Ok(expected), "{line}");
        }
        assert_eq!(tls_options("--tls-ca-file="), Ok(None), "an empty variable is not set");
        for line in ["--client-cert-file a.crt", "--tls --client-key-file a.key"] {
            assert!(tls_options(line).unwrap_err().contains("also needs"), "{line}");
        }
    }
}
