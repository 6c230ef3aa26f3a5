//! Options for TLS and authentication.

use std::{
    env,
    path::{Path, PathBuf},
};

use clap::{
    Args,
    builder::{OsStringValueParser, TypedValueParser},
};
use quorate_client::{Builder, CredentialsFile, TlsOptions};
use quorate_files::{contains_secret, display_path, expand_home, read_text};
use quorate_model::{MemberUrl, UrlScheme};
use quorate_tls::secret::{CLUSTER_NAME, Secrets};

use super::GLOBAL;
use crate::failure::Failure;

/// The variable with the token itself. It has no option, because other users can read the arguments of a process.
pub(crate) const TOKEN: &str = "QUORATE_TOKEN";
const TOKEN_FILE: &str = "QUORATE_TOKEN_FILE";

/// Options for connections to members.
// The help omits the values of variables that may contain a secret by mistake.
#[derive(Debug, Clone, Args)]
pub(crate) struct ConnectionArgs {
    /// A file with the endpoints, the certificate authorities and the token: see `quorate token create`.
    #[arg(long, global = true, help_heading = GLOBAL, env = "QUORATE_CREDENTIALS", hide_env_values = true, value_name = "FILE", value_parser = path())]
    credentials_file: Option<PathBuf>,
    /// The file with the cluster secret: see `quorate secret`.
    ///
    /// A command trusts only members with this secret, and acts as the administrator unless it has a token.
    #[arg(long, global = true, help_heading = GLOBAL, env = "QUORATE_SECRET_FILE", hide_env_values = true, value_name = "FILE", value_parser = path())]
    secret_file: Option<PathBuf>,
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

/// Reads certificate authorities that other programs are to get.
fn read_authorities(path: &Path) -> Result<String, Failure> {
    let refused = |problem: String| Failure::Usage(format!("cannot copy {}: {problem}", display_path(path)));
    let text = read_text(path).map_err(|error| refused(error.to_string()))?;
    if contains_secret(&text) {
        return Err(refused("it also contains a private key".to_owned()));
    }
    Ok(text)
}

// === impl ConnectionArgs ===

impl ConnectionArgs {
    /// Lets flags take precedence. Otherwise credentials replace the secret, and a token replaces that of either.
    pub(crate) fn prefer_flags(&mut self, is_flag: impl Fn(&str) -> bool) {
        if is_flag("tls_ca_file") && !is_flag("secret_file") {
            self.secret_file = None;
        }
        if is_flag("secret_file") && !is_flag("credentials_file") {
            self.credentials_file = None;
        }
        if (is_flag("secret_file") || is_flag("credentials_file")) && !is_flag("token_file") {
            self.token_file = None;
            self.ignores_token_variable = true;
        }
    }

    /// The file with the cluster secret, even if credentials replace it.
    pub(crate) fn secret_file(&self) -> Option<PathBuf> {
        given(self.secret_file.as_ref()).map(expand_home)
    }

    /// Connects with the secret in this file.
    pub(crate) fn use_secret(&mut self, file: &Path) {
        self.secret_file = Some(file.to_owned());
    }

    /// Authenticates with the token in this file.
    pub(crate) fn use_token_file(&mut self, file: PathBuf) {
        self.token_file = Some(file);
    }

    /// The file with the token, if that comes from one.
    pub(crate) fn token_file(&self) -> Option<&PathBuf> {
        given(self.token_file.as_ref())
    }

    /// Whether there is a token, a credentials file or the secret.
    pub(crate) fn has_identity(&self) -> Result<bool, Failure> {
        let has_credentials = given(self.credentials_file.as_ref()).is_some();
        Ok(has_credentials || self.uses_secret() || self.token()?.is_some())
    }

    /// Whether there is an option for TLS, or a token.
    pub(crate) fn has_options(&self) -> Result<bool, Failure> {
        let has_credentials = given(self.credentials_file.as_ref()).is_some();
        Ok(has_credentials || self.token()?.is_some() || self.uses_tls(&[])?)
    }

    /// The cluster secret, for a command that cannot work without it.
    pub(crate) fn secrets(&self) -> Result<Secrets, Failure> {
        let missing = || Failure::Usage("this command needs --secret-file, or QUORATE_SECRET_FILE".to_owned());
        let file = self.secret_file().ok_or_else(missing)?;
        Secrets::read(&file).map_err(|error| Failure::Usage(format!("the secret file {error}")))
    }

    /// The contents of the credentials file, if there is one.
    pub(crate) fn credentials(&self) -> Result<Option<CredentialsFile>, Failure> {
        let read = given(self.credentials_file.as_ref()).map(|file| CredentialsFile::read(&expand_home(file)));
        read.transpose()
            .map_err(|error| Failure::from_request_error(&error, &[]))
    }

    /// Whether commands connect with the secret.
    pub(crate) fn uses_secret(&self) -> bool {
        self.secret_file().is_some() && given(self.credentials_file.as_ref()).is_none()
    }

    /// Whether the members are recognized by a certificate that is derived from the cluster secret.
    pub(crate) fn has_derived_authority(&self) -> Result<bool, Failure> {
        let server_name = self.credentials()?.and_then(|file| file.server_name);
        Ok(self.uses_secret() || server_name.as_deref() == Some(CLUSTER_NAME))
    }

    /// Whether commands connect to these endpoints with TLS.
    pub(crate) fn uses_tls(&self, endpoints: &[MemberUrl]) -> Result<bool, Failure> {
        let is_in_credentials = self.credentials()?.is_some_and(|file| file.uses_tls());
        Ok(self.uses_secret() || is_in_credentials || self.tls_options(endpoints)?.is_some())
    }

    /// Credentials that connect as these options do. Their token is empty.
    pub(crate) fn new_credentials(&self, endpoints: Vec<MemberUrl>) -> Result<CredentialsFile, Failure> {
        let uses_tls = self.uses_tls(&endpoints)?;
        let mut file = CredentialsFile {
            endpoints,
            ca: None,
            server_name: None,
            token: String::new(),
        };
        if let Some(own) = self.credentials()? {
            file.ca = own.ca;
            file.server_name = own.server_name;
        } else if self.uses_secret() {
            file.ca = Some(self.secrets()?.client_authorities());
            file.server_name = Some(CLUSTER_NAME.to_owned());
        }
        if let (None, Some(path)) = (&file.ca, given(self.tls_ca_file.as_ref())) {
            file.ca = Some(read_authorities(&expand_home(path))?);
        }
        if uses_tls && file.ca.is_none() {
            file.endpoints
                .iter_mut()
                .for_each(|url| url.scheme = Some(UrlScheme::Https));
        }
        Ok(file)
    }

    /// Adds the options to a client for these endpoints.
    pub(crate) fn configure(&self, builder: Builder, endpoints: &[MemberUrl]) -> Result<Builder, Failure> {
        let builder = match (given(self.credentials_file.as_ref()), self.secret_file()) {
            (Some(file), _) => builder.credentials_file(file),
            (None, Some(file)) => builder.secret_file(file),
            (None, None) => builder,
        };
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
            None => return Ok(self.credentials()?.map(|file| file.token)),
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
