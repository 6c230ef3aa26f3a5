//! Connections to members over TLS.

use std::{
    fmt,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    io,
    sync::Arc,
};

use parking_lot::Mutex;
use quorate_files::read_bytes;
use quorate_model::MemberAddress;
use quorate_tls::{
    ClientConfig, Identity, Roots, ServerName, Validity, client_config, connect, explain, is_unknown_authority,
};

use crate::{BoxIo, Connecting, Connector, Error, TlsOptions, access_file::AccessFile};

/// Adds TLS to the connections of another connector.
pub(crate) struct TlsConnector {
    inner: Arc<dyn Connector>,
    options: TlsOptions,
    current: Mutex<CurrentConfig>,
}

/// The settings for new connections. They are replaced only if the files have changed, because they contain the
/// sessions that can be resumed. These are not valid with other certificates.
struct CurrentConfig {
    loaded: Arc<Loaded>,
    /// The content of the files.
    content: Option<ContentHash>,
    /// The last content that was unusable.
    unusable: Option<ContentHash>,
}

/// The settings that result from the options and their files.
struct Loaded {
    config: Arc<ClientConfig>,
    /// The expected name. By default, it is the host of each member.
    server_name: Option<ServerName<'static>>,
    /// The validity of the client's certificate, if it has one.
    validity: Option<Validity>,
}

/// A hash of the content of all files, to detect changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct ContentHash(u64);

// === impl TlsConnector ===

impl TlsConnector {
    /// Reads all files.
    pub(crate) fn new(inner: Arc<dyn Connector>, options: TlsOptions) -> Result<Self, Error> {
        let invalid = |message: String| Error::InvalidArgument { message };
        if inner.is_secure() {
            let message = "the connector already encrypts connections; remove it or the TLS options";
            return Err(invalid(message.to_owned()));
        }
        let content = ContentHash::of(&options);
        let loaded = Loaded::read(&options).map_err(|error| invalid(format!("cannot configure TLS: {error}")))?;
        Ok(Self {
            inner,
            options,
            current: Mutex::new(CurrentConfig {
                loaded: Arc::new(loaded),
                content,
                unusable: None,
            }),
        })
    }

    /// Returns the settings for a new connection. Reads the files again if they have changed. They are small, and new
    /// connections are rare.
    fn loaded(&self) -> Arc<Loaded> {
        let mut current = self.current.lock();
        // A file that cannot be read is probably being replaced.
        let found = ContentHash::of(&self.options);
        if found.is_some() && found != current.content {
            let loaded = Loaded::read(&self.options).and_then(|loaded| match loaded.check_validity() {
                // A certificate that is not valid yet is used for a later connection.
                Err(problem) if current.loaded.check_validity().is_ok() => Err(problem),
                Ok(()) | Err(_) => Ok(loaded),
            });
            match loaded {
                Ok(loaded) => {
                    current.loaded = Arc::new(loaded);
                    current.content = found;
                }
                Err(error) if current.unusable != found => {
                    tracing::warn!("changed TLS files are unusable, the previous version stays in use: {error}");
                    current.unusable = found;
                }
                Err(_) => {}
            }
        }
        Arc::clone(&current.loaded)
    }
}

impl Connector for TlsConnector {
    fn connect(&self, address: &MemberAddress) -> Connecting {
        let connecting = self.inner.connect(address);
        let loaded = self.loaded();
        let name = loaded.name_of(address);
        let access_file = self.options.access_file.clone();
        Box::pin(async move {
            let name = name?;
            let connected = connect(connecting.await?, Arc::clone(&loaded.config), name).await;
            let stream = connected.map_err(|error| match access_file {
                Some(file) if is_unknown_authority(&error) => {
                    io::Error::new(error.kind(), file.explain_unknown_authority())
                }
                Some(_) | None => explain_handshake(&error),
            })?;
            Ok(Box::pin(stream) as BoxIo)
        })
    }

    fn is_secure(&self) -> bool {
        true
    }
}

fn explain_handshake(error: &io::Error) -> io::Error {
    // A server that does not expect TLS may close the connection before it has read everything, which resets it.
    if error.kind() == io::ErrorKind::ConnectionReset {
        return explain_handshake(&io::ErrorKind::UnexpectedEof.into());
    }
    io::Error::new(error.kind(), explain(error))
}

/// Hides the keys.
impl fmt::Debug for TlsConnector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsConnector")
            .field("inner", &self.inner)
            .field("options", &self.options)
            .finish_non_exhaustive()
    }
}

// === impl Loaded ===

impl Loaded {
    fn read(options: &TlsOptions) -> Result<Self, Box<dyn std::error::Error>> {
        let trust = options.access_file.as_ref().map(AccessFile::trust);
        let trust = trust.transpose()?.unwrap_or_default();
        let server_name = trust.server_name.or_else(|| options.server_name.clone()).map(|name| {
            let parsed = ServerName::try_from(name.clone());
            parsed.map_err(|_| format!("the server name {name:?} is not a DNS name or an IP address"))
        });
        let server_name = server_name.transpose()?;
        let roots = match (&trust.ca, &options.ca_file) {
            (Some(pem), _) => Roots::from_pem(pem),
            (None, Some(file)) => Roots::read(file),
            (None, None) => Roots::system(),
        };
        let roots = roots?;
        let files = options.client_certificate.as_ref();
        let identity = files.map(|files| Identity::read(&files.certificate, &files.key));
        let identity = identity.transpose()?;
        Ok(Self {
            config: client_config(&roots, identity.as_ref())?,
            server_name,
            validity: identity.map(|identity| identity.validity().clone()),
        })
    }

    fn check_validity(&self) -> Result<(), Box<dyn std::error::Error>> {
        Ok(self.validity.as_ref().map_or(Ok(()), Validity::check_now)?)
    }

    fn name_of(&self, address: &MemberAddress) -> io::Result<ServerName<'static>> {
        if let Some(name) = &self.server_name {
            return Ok(name.clone());
        }
        match address.host().ip() {
            Some(ip) => Ok(ip.into()),
            None => ServerName::try_from(address.host().to_string()).map_err(io::Error::other),
        }
    }
}

// === impl ContentHash ===

impl ContentHash {
    /// The hash of all files; absent if one of them cannot be read.
    fn of(options: &TlsOptions) -> Option<Self> {
        let mut hasher = DefaultHasher::new();
        for file in options.files() {
            read_bytes(file).ok()?.hash(&mut hasher);
        }
        Some(Self(hasher.finish()))
    }
}

#[cfg(test)]
mod tests;
