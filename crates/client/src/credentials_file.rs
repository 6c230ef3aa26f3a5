//! A file with all that a program needs to use a cluster.

use std::{fmt, path::Path};

use quorate_files::{display_path, read_text};
use quorate_model::{MemberUrl, UrlScheme};
use quorate_tls::Roots;
use serde_json::{Map, Value, json};

use crate::{Error, credentials::parse_token};

const SOURCE: &str = "`quorate token create --credentials` writes such a file";

/// The contents of a credentials file: see [`Builder::credentials_file`](crate::Builder::credentials_file).
#[derive(Clone, PartialEq, Eq)]
pub struct CredentialsFile {
    /// The client addresses of members. With `https://`, clients use TLS.
    pub endpoints: Vec<MemberUrl>,
    /// The trusted certificate authorities, in PEM. With them, clients use TLS.
    pub ca: Option<String>,
    /// The name that certificates must have, instead of the host of each member.
    pub server_name: Option<String>,
    /// The token.
    pub token: String,
}

// === impl CredentialsFile ===

impl CredentialsFile {
    /// Reads a file. Unknown fields are ignored.
    ///
    /// # Errors
    ///
    /// [`Error::InvalidArgument`] with the path and the cause, and without any part of the token.
    pub fn read(path: &Path) -> Result<Self, Error> {
        Self::read_or_explain(path).map_err(Error::invalid_argument)
    }

    pub(crate) fn read_or_explain(path: &Path) -> Result<Self, String> {
        let text = read_text(path).map_err(|error| error.to_string());
        let parsed = text.and_then(|text| Self::parse(&text));
        parsed.map_err(|problem| format!("the credentials file {}: {problem}", display_path(path)))
    }

    /// The text of the file.
    pub fn to_json(&self) -> String {
        let endpoints: Vec<String> = self.endpoints.iter().map(ToString::to_string).collect();
        let mut object = json!({"endpoints": endpoints, "token": self.token});
        for (key, value) in [("ca", &self.ca), ("server_name", &self.server_name)] {
            if let Some(value) = value {
                object[key] = value.as_str().into();
            }
        }
        format!("{object:#}\n")
    }

    /// Whether clients with this file use TLS.
    pub fn uses_tls(&self) -> bool {
        self.ca.is_some() || self.endpoints.iter().any(|url| url.scheme == Some(UrlScheme::Https))
    }

    fn parse(text: &str) -> Result<Self, String> {
        if text.trim().is_empty() {
            return Err(format!("it is empty; {SOURCE}"));
        }
        // The errors of a typed parser would quote values.
        let value: Value = serde_json::from_str(text).map_err(|error| format!("it is not JSON ({error}); {SOURCE}"))?;
        let object = value
            .as_object()
            .ok_or_else(|| format!("it is no JSON object; {SOURCE}"))?;
        let token = optional_text(object, "token")?.ok_or("it has no `token`")?;
        parse_token(&token).map_err(|problem| format!("`token` is invalid: {problem}"))?;
        let ca = optional_text(object, "ca")?;
        if let Some(ca) = &ca {
            Roots::from_pem(ca).map_err(|problem| format!("`ca` is invalid: {problem}"))?;
        }
        Ok(Self {
            endpoints: endpoints(object)?,
            ca,
            server_name: optional_text(object, "server_name")?,
            token,
        })
    }
}

/// Hides the token.
impl fmt::Debug for CredentialsFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CredentialsFile")
            .field("endpoints", &self.endpoints)
            .finish_non_exhaustive()
    }
}

fn optional_text(object: &Map<String, Value>, key: &str) -> Result<Option<String>, String> {
    match object.get(key) {
        None | Some(Value::Null) => Ok(None),
        Some(Value::String(text)) => Ok(Some(text.clone())),
        Some(_) => Err(format!("`{key}` is not a string")),
    }
}

fn endpoints(object: &Map<String, Value>) -> Result<Vec<MemberUrl>, String> {
    let list = object.get("endpoints").and_then(Value::as_array);
    let texts = list.and_then(|list| list.iter().map(Value::as_str).collect::<Option<Vec<_>>>());
    let text = texts
        .ok_or("it has no `endpoints`, which is a list of strings")?
        .join(",");
    if quorate_files::contains_secret(&text) {
        return Err("`endpoints` contains a token".to_owned());
    }
    MemberUrl::parse_list(&text).map_err(|problem| format!("`endpoints` is invalid: {problem}"))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use quorate_certificates::Authority;

    use super::*;

    fn sample() -> CredentialsFile {
        CredentialsFile {
            endpoints: MemberUrl::parse_list("10.0.1.1,https://node-2:7301").unwrap(),
            ca: Some(Authority::new("all").pem()),
            server_name: Some("cluster.quorate".to_owned()),
            token: format!("qrt_{}", "s3cret".repeat(10)),
        }
    }

    fn read(contents: &str) -> Result<CredentialsFile, String> {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("web.json");
        fs::write(&path, contents).unwrap();
        CredentialsFile::read_or_explain(&path)
    }

    #[test]
    fn file_is_read_as_editors_save_it() {
        let file = sample();
        let text = file.to_json();
        let extended = text.replacen('{', r#"{"later": 1,"#, 1);
        for saved in [format!("\u{feff}{}", text.replace('\n', "\r\n")), extended, text] {
            assert_eq!(read(&saved), Ok(file.clone()));
        }
    }

    #[test]
    fn error_names_file_and_cause_but_not_the_token() {
        let CredentialsFile { token, .. } = sample();
        let text = sample().to_json();
        for (contents, cause) in [
            (" \n", "is empty"),
            (&token, "is not JSON"),
            (&text[..text.len() - 9], "is not JSON"),
            (&format!("{token:?}"), "no JSON object"),
            (&text.replace("\"token\"", "\"tokn\""), "no `token`"),
            (&text.replace(&token, "s3cret"), "`token` is invalid"),
            (&text.replace("-----END", ""), "`ca` is invalid"),
            (&text.replace("10.0.1.1", "10.0.1.1:x"), "`endpoints` is invalid"),
            (&text.replace("10.0.1.1", &token), "contains a token"),
            (
                &format!(r#"{{"token": {token:?}, "endpoints": []}}"#),
                "`endpoints` is invalid",
            ),
        ] {
            let error = read(contents).unwrap_err();
            assert!(error.contains("web.json") && error.contains(cause), "{cause}: {error}");
            assert!(!error.contains("s3cret"), "{error}");
        }
    }
}
