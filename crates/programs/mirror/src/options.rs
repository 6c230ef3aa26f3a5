//! The settings of a mirror, and errors that name the side and the flag to correct.

use std::{fmt::Display, path::PathBuf, time::Duration};

use quorate_client::{Client, Reason};
use quorate_model::{MemberAddress, NamespaceName, Origin, OriginName};

/// Each namespace needs subscriptions at the source, and a client has at most 1,000.
pub const NAMESPACES_MAX: usize = 64;

/// The settings that concern both sides.
#[derive(Debug, Clone)]
pub struct Options {
    /// The origin of the copies.
    pub origin: Origin,
    /// Distinct namespaces: at most [`NAMESPACES_MAX`], and exactly one if a side is Consul.
    pub namespaces: Vec<NamespaceName>,
    /// Whether a full comparison may remove most copies.
    pub allows_removal: bool,
    /// Whether active copies keep their traffic for as long as they are suspect.
    pub keeps_suspect: bool,
    /// Writes a line to the log.
    pub log: fn(&str),
    /// Writes a line with a result.
    pub print: fn(&str),
}

/// The source or the target.
#[derive(Debug)]
pub struct Side {
    /// How to reach it.
    pub registry: Registry,
    /// Its name in messages, such as `the source (--from east:7300)`.
    pub name: String,
    /// The flag that sets its token.
    pub token_flag: &'static str,
    /// The flags that configure its TLS.
    pub tls_flags: &'static str,
}

/// A service registry.
#[derive(Debug)]
pub enum Registry {
    /// A cluster. The client of a source needs a progress interval of one second.
    Quorate(Client),
    /// An agent or a server of Consul.
    Consul(Box<ConsulOptions>),
}

/// How to reach the HTTP API of Consul.
#[derive(Debug, Clone)]
pub struct ConsulOptions {
    /// Its host and port.
    pub address: MemberAddress,
    /// Whether it uses TLS.
    pub uses_tls: bool,
    /// The trusted certificate authorities. By default, those of the system.
    pub ca_file: Option<PathBuf>,
    /// The files of a client certificate and its key.
    pub identity: Option<(PathBuf, PathBuf)>,
    /// A file with the token. It is read for each request.
    pub token_file: Option<PathBuf>,
    /// The time limit of a request, in addition to the wait of a blocking query.
    pub timeout: Duration,
    /// For a source: the origin whose copies count as instances of Consul.
    pub included_origin: Option<OriginName>,
}

/// A failure of one side. The message says what to do.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// Whether a retry can help.
    pub kind: ErrorKind,
    /// The side, the cause and the advice.
    pub message: String,
}

/// The class of an [`Error`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// The side did not respond, or could not execute the request now.
    Unavailable,
    /// An operator has to act.
    Failed,
}

// === impl Error ===

impl Error {
    pub(crate) fn new(kind: ErrorKind, message: String) -> Self {
        Self { kind, message }
    }
}

// === impl Side ===

impl Side {
    pub(crate) fn failed(&self, problem: impl Display) -> Error {
        Error::new(ErrorKind::Failed, format!("{}: {problem}", self.name))
    }

    pub(crate) fn denied(&self, problem: impl Display) -> Error {
        self.failed(format_args!("{problem}; check the token of {}", self.token_flag))
    }

    pub(crate) fn unavailable(&self, problem: impl Display) -> Error {
        let Self { name, tls_flags, .. } = self;
        let message = format!("{name}: {problem} (check that it runs, its address, and {tls_flags})");
        Error::new(ErrorKind::Unavailable, message)
    }

    /// Converts the error of a request to Quorate.
    pub(crate) fn error(&self, error: &quorate_client::Error) -> Error {
        match error.reason() {
            Some(Reason::Unauthenticated) => self.denied("the token is missing, unknown or expired (UNAUTHENTICATED)"),
            Some(Reason::PermissionDenied) => self.denied(error),
            Some(Reason::TlsRequired) => self.failed(format_args!("the port requires TLS; check {}", self.tls_flags)),
            Some(Reason::OutcomeUnknown) => self.unavailable("a write got no response"),
            None if error.is_retryable() => {
                self.unavailable(format_args!("{error} (for Consul, write consul://HOST:PORT)"))
            }
            _ if error.is_retryable() => self.unavailable(error),
            _ => self.failed(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Side {
        /// A side that is never contacted.
        pub(crate) fn for_tests() -> (Self, ConsulOptions) {
            let options = ConsulOptions {
                address: "127.0.0.1:1".parse().unwrap(),
                uses_tls: false,
                ca_file: None,
                identity: None,
                token_file: None,
                timeout: Duration::ZERO,
                included_origin: None,
            };
            let side = Self {
                registry: Registry::Consul(Box::new(options.clone())),
                name: "the target".to_owned(),
                token_flag: "--token-file",
                tls_flags: "--tls",
            };
            (side, options)
        }
    }
}
