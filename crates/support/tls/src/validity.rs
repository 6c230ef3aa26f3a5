//! The time in which a set of certificates is valid.

use std::{
    cmp::{max_by_key, min_by_key},
    path::{Path, PathBuf},
    time::Duration,
};

use rustls::pki_types::{CertificateDer, UnixTime};
use x509_parser::{certificate::X509Certificate, time::ASN1Time};

use crate::{TlsError, files::file_error, subject};

/// The time in which a set of certificates is valid. Times count from the Unix epoch.
#[derive(Debug, Clone)]
pub struct Validity {
    start: Limit,
    end: Limit,
}

/// The start or the end of a [`Validity`], with the certificate that sets it.
#[derive(Debug, Clone)]
struct Limit {
    time: ASN1Time,
    subject: String,
    file: PathBuf,
}

// === impl Validity ===

impl Validity {
    /// The validity of one certificate from `file`.
    pub(crate) fn of(certificate: &X509Certificate<'_>, file: &Path) -> Self {
        let name = subject(&CertificateDer::from(certificate.as_raw()));
        let limit = |time| Limit {
            time,
            subject: name.clone().unwrap_or_else(|| certificate.subject().to_string()),
            file: file.to_owned(),
        };
        Self {
            start: limit(certificate.validity().not_before),
            end: limit(certificate.validity().not_after),
        }
    }

    /// The time in which both are valid.
    pub(crate) fn and(self, other: Self) -> Self {
        Self {
            start: max_by_key(other.start, self.start, |limit| limit.time),
            end: min_by_key(self.end, other.end, |limit| limit.time),
        }
    }

    /// The time from the earlier start to the later end.
    pub(crate) fn or(self, other: Self) -> Self {
        Self {
            start: min_by_key(self.start, other.start, |limit| limit.time),
            end: max_by_key(other.end, self.end, |limit| limit.time),
        }
    }

    /// The first expiry.
    pub fn expires_at(&self) -> Duration {
        self.end.since_epoch()
    }

    /// The file and the subject of the certificate that expires first.
    pub fn first_to_expire(&self) -> (&Path, &str) {
        (&self.end.file, &self.end.subject)
    }

    /// Fails if a certificate has expired at `now`, or is not valid yet.
    pub fn check(&self, now: Duration) -> Result<(), TlsError> {
        let (limit, problem, advice) = if now > self.end.since_epoch() {
            (&self.end, "expired on", "renew it, and check the clock")
        } else if now < self.start.since_epoch() {
            (&self.start, "is not valid before", "wait, and check the clock")
        } else {
            return Ok(());
        };
        let Limit { time, subject, file } = limit;
        let problem = format!("the certificate {subject:?} {problem} {time}: {advice}");
        Err(file_error(file, problem))
    }

    /// Like [`Validity::check`], with the clock that handshakes use.
    pub fn check_now(&self) -> Result<(), TlsError> {
        self.check(Duration::from_secs(UnixTime::now().as_secs()))
    }
}

// === impl Limit ===

impl Limit {
    fn since_epoch(&self) -> Duration {
        Duration::from_secs(u64::try_from(self.time.timestamp()).unwrap_or_default())
    }
}
