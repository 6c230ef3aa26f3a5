//! The headers that identify a client: its token and its id.

use std::{
    fmt,
    path::PathBuf,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use http::{HeaderMap, HeaderName, HeaderValue, header::AUTHORIZATION};
use parking_lot::Mutex;
use quorate_files::{display_path, read_text};
use quorate_model::{JWT_LEN_MAX, MemberAddress, Owner};
use tokio::time::Instant;

use crate::{Error, access_file::AccessFile};

/// How often a token file is read while the client is in use. Operators revoke the previous token later than that.
pub(crate) const READ_INTERVAL: Duration = Duration::from_secs(1);

/// The shortest text that members accept as a token.
const LEN_MIN: usize = 32;

/// The header with the name under which members record the lookups of a client.
const CLIENT_ID: HeaderName = HeaderName::from_static("quorate-client-id");

/// The header that excludes the lookups of a client from these records.
const OPERATOR: HeaderName = HeaderName::from_static("quorate-operator");

/// The origin of a token.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum TokenSource {
    /// The token itself.
    Text(String),
    /// A file with the token.
    File(PathBuf),
    /// A file with credentials, or with the cluster secret.
    Access { file: AccessFile, has_tls: bool },
}

/// The token and the id of a client, as header values.
#[derive(Debug, Default)]
pub(crate) struct Credentials {
    token: Token,
    client_id: Option<HeaderValue>,
    is_operator: bool,
    /// Whether the log contains the warning about unencrypted connections.
    has_warned: AtomicBool,
}

#[derive(Debug, Default)]
enum Token {
    #[default]
    None,
    Text(HeaderValue),
    File(TokenFile),
}

/// A token that is read again while the client is in use, so that it can be replaced without a restart.
#[derive(Debug)]
struct TokenFile {
    source: TokenSource,
    current: Mutex<CurrentToken>,
}

#[derive(Debug)]
struct CurrentToken {
    header: HeaderValue,
    read_at: Instant,
    /// Whether the last version of the file was usable.
    is_usable: bool,
}

// === impl TokenSource ===

impl TokenSource {
    fn read(&self) -> Result<HeaderValue, String> {
        match self {
            Self::Text(text) => parse_token(text).map_err(|problem| format!("the token is invalid: {problem}")),
            Self::File(path) => {
                let shown = || display_path(path);
                let text =
                    read_text(path).map_err(|error| format!("cannot read the token file {}: {error}", shown()))?;
                parse_token(&text).map_err(|problem| format!("the token in {} is invalid: {problem}", shown()))
            }
            Self::Access { file, has_tls } => Ok(parse_token(&file.token(*has_tls)?)?),
        }
    }
}

/// Hides the token.
impl fmt::Debug for TokenSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(_) => f.write_str("Text(…)"),
            Self::File(path) => f.debug_tuple("File").field(&display_path(path)).finish(),
            Self::Access { file, .. } => file.fmt(f),
        }
    }
}

// === impl Credentials ===

impl Credentials {
    /// Checks the token, or reads its file.
    pub(crate) fn new(source: Option<TokenSource>) -> Result<Self, Error> {
        let invalid = |message| Error::InvalidArgument { message };
        let token = match source {
            None => Token::None,
            Some(source @ TokenSource::Text(_)) => Token::Text(source.read().map_err(invalid)?),
            Some(source) => {
                let header = source.read().map_err(invalid)?;
                let current = Mutex::new(CurrentToken {
                    header,
                    read_at: Instant::now(),
                    is_usable: true,
                });
                Token::File(TokenFile { source, current })
            }
        };
        Ok(Self {
            token,
            ..Self::default()
        })
    }

    /// Adds the id of the client, unless a header cannot contain it, and whether the client is a tool of an operator.
    pub(crate) fn with_caller(self, client_id: Option<&Owner>, is_operator: bool) -> Self {
        Self {
            client_id: client_id.and_then(|id| HeaderValue::try_from(id.to_string()).ok()),
            is_operator,
            ..self
        }
    }

    /// Adds the headers to a request.
    pub(crate) fn add_headers(&self, headers: &mut HeaderMap) {
        if let Some(token) = self.header() {
            headers.insert(AUTHORIZATION, token);
        }
        if let Some(id) = &self.client_id {
            headers.insert(CLIENT_ID, id.clone());
        }
        if self.is_operator {
            headers.insert(OPERATOR, HeaderValue::from_static("1"));
        }
    }

    /// Returns the value of the header `authorization`, if there is a token.
    fn header(&self) -> Option<HeaderValue> {
        match &self.token {
            Token::None => None,
            Token::Text(header) => Some(header.clone()),
            Token::File(file) => Some(file.header()),
        }
    }

    /// Logs a warning if the token is about to be sent to this address without encryption. Once is enough, because the
    /// setting is the same for all members.
    pub(crate) fn warn_if_exposed(&self, address: &MemberAddress, is_secure: bool) {
        let is_exposed = !is_secure && !matches!(self.token, Token::None) && !is_loopback(address);
        if is_exposed && !self.has_warned.swap(true, Ordering::Relaxed) {
            tracing::warn!("the token is sent to {address} without encryption, where others can read it: use TLS");
        }
    }
}

fn is_loopback(address: &MemberAddress) -> bool {
    match address.host().ip() {
        Some(ip) => ip.is_loopback(),
        None => address.host().host() == Some("localhost"),
    }
}

// === impl TokenFile ===

impl TokenFile {
    fn header(&self) -> HeaderValue {
        let mut current = self.current.lock();
        if current.read_at.elapsed() >= READ_INTERVAL {
            current.read_at = Instant::now();
            let found = self.source.read();
            if let Err(problem) = &found
                && current.is_usable
            {
                tracing::warn!("the changed token is unusable, the previous one stays in use: {problem}");
            }
            current.is_usable = found.is_ok();
            if let Ok(header) = found {
                current.header = header;
            }
        }
        current.header.clone()
    }
}

/// Converts a token to a header value. Errors do not contain it.
pub(crate) fn parse_token(text: &str) -> Result<HeaderValue, &'static str> {
    let text = text.trim();
    if text.len() < LEN_MIN {
        return Err("it has fewer than 32 characters; copy it completely");
    }
    if text.len() > JWT_LEN_MAX {
        return Err("it has more than 12,288 characters");
    }
    if !text.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
        return Err("it has several lines, or characters other than ASCII");
    }
    let mut header = HeaderValue::from_str(&format!("Bearer {text}")).map_err(|_| "it cannot be sent as a header")?;
    header.set_sensitive(true);
    Ok(header)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn header_text(credentials: &Credentials) -> String {
        credentials.header().unwrap().to_str().unwrap().to_owned()
    }

    #[test]
    fn invalid_token_is_rejected_without_its_text() {
        let secret = "s3cret".repeat(10);
        for text in [
            "s3cret".to_owned(),
            format!("{secret}\n{secret}"),
            format!("{secret}é"),
            "s3cret".repeat(2_100),
        ] {
            let error = Credentials::new(Some(TokenSource::Text(text))).unwrap_err().to_string();
            assert!(!error.contains("s3cret"), "{error}");
        }
        let credentials = Credentials::new(Some(TokenSource::Text(format!(" {secret}\n")))).unwrap();
        assert_eq!(header_text(&credentials), format!("Bearer {secret}"));
        let source = TokenSource::Text(secret);
        let shown = format!("{source:?} {credentials:?}");
        assert!(!shown.contains("s3cret"), "{shown}");
    }

    #[tokio::test(start_paused = true)]
    async fn changed_token_file_is_read_again_and_an_unusable_one_ignored() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let token = |sign: &str| sign.repeat(LEN_MIN);
        fs::write(file.path(), token("a")).unwrap();
        let credentials = Credentials::new(Some(TokenSource::File(file.path().to_owned()))).unwrap();
        fs::write(file.path(), token("b")).unwrap();
        assert_eq!(header_text(&credentials), format!("Bearer {}", token("a")));
        for (content, expected) in [(token("b"), "b"), (String::new(), "b"), (token("c"), "c")] {
            fs::write(file.path(), content).unwrap();
            tokio::time::advance(READ_INTERVAL).await;
            assert_eq!(header_text(&credentials), format!("Bearer {}", token(expected)));
        }
        file.close().unwrap();
        tokio::time::advance(READ_INTERVAL).await;
        assert_eq!(header_text(&credentials), format!("Bearer {}", token("c")));
    }

    #[tokio::test(start_paused = true)]
    async fn token_for_tls_is_not_sent_by_a_client_without_it() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let write = |endpoint: &str, sign: &str| {
            let contents = serde_json::json!({"endpoints": [endpoint], "token": sign.repeat(LEN_MIN)});
            fs::write(file.path(), contents.to_string()).unwrap();
        };
        write("node-1", "a");
        let source = TokenSource::Access {
            file: AccessFile::Credentials(file.path().to_owned()),
            has_tls: false,
        };
        let credentials = Credentials::new(Some(source)).unwrap();
        for (endpoint, sign) in [("node-1", "b"), ("https://node-1", "c")] {
            write(endpoint, sign);
            tokio::time::advance(READ_INTERVAL).await;
            assert_eq!(header_text(&credentials), format!("Bearer {}", "b".repeat(LEN_MIN)));
        }
    }

    #[test]
    fn client_id_and_operator_mark_are_sent_only_if_set() {
        let headers = |id: Option<&str>, is_operator| {
            let (id, mut headers) = (id.map(|id| id.parse().unwrap()), HeaderMap::new());
            let credentials = Credentials::default().with_caller(id.as_ref(), is_operator);
            credentials.add_headers(&mut headers);
            format!("{headers:?}")
        };
        assert_eq!(headers(None, false), "{}");
        assert_eq!(headers(Some("cart"), false), r#"{"quorate-client-id": "cart"}"#);
        assert_eq!(headers(None, true), r#"{"quorate-operator": "1"}"#);
    }

    #[test]
    fn token_in_place_of_its_file_is_not_shown() {
        let source = TokenSource::File("s3cret".repeat(10).into());
        let shown = format!("{source:?} {}", Credentials::new(Some(source.clone())).unwrap_err());
        assert!(!shown.contains("s3cret") && shown.contains("give the path"), "{shown}");
    }

    #[test]
    fn missing_token_file_is_named_in_the_error() {
        let path = PathBuf::from("/nonexistent/token");
        let error = Credentials::new(Some(TokenSource::File(path))).unwrap_err().to_string();
        assert!(error.contains("/nonexistent/token"), "{error}");
    }
}
