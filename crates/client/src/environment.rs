//! Configuration of a client by environment variables.

use std::{env, ffi::OsString, path::PathBuf};

use quorate_model::MemberUrl;

use crate::{Builder, Error, TlsOptions};

const CREDENTIALS: &str = "QUORATE_CREDENTIALS";
const SECRET_FILE: &str = "QUORATE_SECRET_FILE";
const ENDPOINTS: &str = "QUORATE_ENDPOINTS";
const NAMESPACE: &str = "QUORATE_NAMESPACE";
const TLS: &str = "QUORATE_TLS";
const TLS_CA_FILE: &str = "QUORATE_TLS_CA_FILE";
const CLIENT_CERT_FILE: &str = "QUORATE_CLIENT_CERT_FILE";
const CLIENT_KEY_FILE: &str = "QUORATE_CLIENT_KEY_FILE";
const TOKEN: &str = "QUORATE_TOKEN";
const TOKEN_FILE: &str = "QUORATE_TOKEN_FILE";

/// Reads a variable of the environment.
type Variables<'a> = &'a dyn Fn(&str) -> Option<OsString>;

// === impl Builder ===

impl Builder {
    /// Creates a builder with the settings of the environment variables that the command line uses as well. Later calls
    /// replace them. Empty variables count as not set.
    ///
    /// | Variable | Meaning |
    /// |---|---|
    /// | `QUORATE_CREDENTIALS` | A [credentials file](Self::credentials_file), which is all that a program needs. |
    /// | `QUORATE_SECRET_FILE` | The [cluster secret](Self::secret_file), unless there are credentials. |
    /// | `QUORATE_ENDPOINTS` | Client addresses of members, separated by commas. The default port is 7300. With `https://`, the client uses TLS. |
    /// | `QUORATE_NAMESPACE` | The namespace. |
    /// | `QUORATE_TLS` | `true`: use TLS with the certificate authorities of the operating system. |
    /// | `QUORATE_TLS_CA_FILE` | Use TLS with the certificate authorities in this file. |
    /// | `QUORATE_CLIENT_CERT_FILE`, `QUORATE_CLIENT_KEY_FILE` | Present this certificate. |
    /// | `QUORATE_TOKEN` | The token. |
    /// | `QUORATE_TOKEN_FILE` | A file with the token. |
    ///
    /// # Errors
    ///
    /// [`Error::InvalidArgument`] with the name of the variable that has an invalid value.
    pub fn from_environment() -> Result<Self, Error> {
        from_variables(&|name| env::var_os(name))
    }
}

fn from_variables(variables: Variables<'_>) -> Result<Builder, Error> {
    let mut builder = match (path(variables, CREDENTIALS), path(variables, SECRET_FILE)) {
        (Some(file), _) => Builder::new().credentials_file(file),
        (None, Some(file)) => Builder::new().secret_file(file),
        (None, None) => Builder::new(),
    };
    if let Some(text) = text(variables, ENDPOINTS)? {
        // The error of the parser would quote the token.
        if text.contains("qrt_") {
            return Err(invalid(ENDPOINTS, &format!("it has a token, which belongs in {TOKEN}")));
        }
        let urls = MemberUrl::parse_list(&text);
        builder = builder.urls(urls.map_err(|problem| invalid(ENDPOINTS, &problem.to_string()))?);
    }
    if let Some(text) = text(variables, NAMESPACE)? {
        builder = builder.namespace(
            text.parse()
                .map_err(|problem| invalid(NAMESPACE, &format!("{problem}")))?,
        );
    }
    if let Some(options) = tls(variables)? {
        builder = builder.tls(options);
    }
    match (text(variables, TOKEN)?, path(variables, TOKEN_FILE)) {
        (Some(_), Some(_)) => Err(invalid(
            TOKEN,
            &format!("{TOKEN_FILE} is set as well; set only one of them"),
        )),
        (Some(token), None) => Ok(builder.token(token)),
        (None, Some(file)) => Ok(builder.token_file(file)),
        (None, None) => Ok(builder),
    }
}

fn tls(variables: Variables<'_>) -> Result<Option<TlsOptions>, Error> {
    let mut options = match text(variables, TLS)?.as_deref() {
        Some("true") => Some(TlsOptions::default()),
        Some("false") | None => None,
        Some(_) => return Err(invalid(TLS, "write true or false")),
    };
    if let Some(file) = path(variables, TLS_CA_FILE) {
        options = Some(options.unwrap_or_default().ca_file(file));
    }
    match (path(variables, CLIENT_CERT_FILE), path(variables, CLIENT_KEY_FILE)) {
        (Some(certificate), Some(key)) => Ok(Some(options.unwrap_or_default().client_certificate(certificate, key))),
        (None, None) => Ok(options),
        (Some(_), None) => Err(invalid(CLIENT_CERT_FILE, &format!("{CLIENT_KEY_FILE} is missing"))),
        (None, Some(_)) => Err(invalid(CLIENT_KEY_FILE, &format!("{CLIENT_CERT_FILE} is missing"))),
    }
}

fn path(variables: Variables<'_>, name: &str) -> Option<PathBuf> {
    let value = variables(name).filter(|value| !value.is_empty());
    value.map(PathBuf::from)
}

fn text(variables: Variables<'_>, name: &str) -> Result<Option<String>, Error> {
    let value = variables(name).filter(|value| !value.is_empty());
    // The value may be a token, so the error does not contain it.
    let text = value.map(OsString::into_string).transpose();
    text.map_err(|_| invalid(name, "it is not valid UTF-8"))
}

fn invalid(name: &str, problem: &str) -> Error {
    Error::invalid_argument(format!("environment variable {name}: {problem}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn build(variables: &[(&str, &str)]) -> Result<String, String> {
        let find = |name: &str| {
            let found = variables.iter().find(|(variable, _)| *variable == name);
            found.map(|(_, value)| OsString::from(value))
        };
        let client = from_variables(&find).and_then(Builder::build);
        client
            .map(|client| format!("{client:?}"))
            .map_err(|error| error.to_string())
    }

    #[test]
    fn variables_configure_the_client() {
        let endpoints = (ENDPOINTS, "http://10.0.0.1:7300, 10.0.0.2,");
        let token = "s3cret".repeat(10);
        let shown = build(&[endpoints, (NAMESPACE, "shop"), (TOKEN, &token), (TLS, "")]).unwrap();
        assert!(shown.contains("shop") && !shown.contains("s3cret"), "{shown}");
        assert!(!shown.contains("TlsConnector"), "{shown}");
    }

    #[test]
    fn invalid_variables_are_named() {
        let endpoints = (ENDPOINTS, "10.0.0.1:7300");
        for (variable, value) in [
            (ENDPOINTS, "10.0.0.1:x"),
            (ENDPOINTS, ","),
            (NAMESPACE, "a b"),
            (TLS, "maybe"),
            (CLIENT_CERT_FILE, "/a.crt"),
            (CLIENT_KEY_FILE, "/a.key"),
        ] {
            let error = build(&[(variable, value), endpoints]).unwrap_err();
            assert!(error.contains(variable), "{error}");
        }
        let error = build(&[endpoints, (TOKEN, "s3cret"), (TOKEN_FILE, "/a")]).unwrap_err();
        assert!(error.contains(TOKEN_FILE) && !error.contains("s3cret"), "{error}");
        let error = build(&[endpoints, (TLS_CA_FILE, "/nonexistent/ca.crt")]).unwrap_err();
        assert!(error.contains("/nonexistent/ca.crt"), "{error}");
        for variable in [TLS_CA_FILE, TOKEN_FILE] {
            let error = build(&[endpoints, (variable, "~/missing")]).unwrap_err();
            assert!(error.contains("No such file") && !error.contains('~'), "{error}");
        }
        let error = build(&[(ENDPOINTS, "http://a:1,https://b:1")]).unwrap_err();
        assert!(error.contains("http://") && error.contains("https://"), "{error}");
    }
}
