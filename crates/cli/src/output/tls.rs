//! Certificates.

use std::{collections::BTreeMap, iter, path::Path, time::Duration};

use serde::Serialize;

use super::{
    format::{comma_separated, date_text, milliseconds, setting_text, shell_word},
    table::{Column, table},
    view::{Detail, View},
};
use crate::tls::{Certificate, NewCertificate, Purpose, Usage};

const DAY_SECONDS: i64 = 24 * 3_600;

/// The output of `tls ca` and `tls issue`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct NewCertificateView {
    certificate_file: String,
    key_file: String,
    names: Vec<String>,
    expires_at_ms: u64,
    /// Keys of the configuration of members that use the files.
    configuration: BTreeMap<&'static str, String>,
    /// Environment variables of clients that use the files.
    environment: BTreeMap<&'static str, String>,
    #[serde(skip)]
    note: Option<&'static str>,
}

/// The output of `tls show`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct CertificatesView {
    path: String,
    certificates: Vec<CertificateView>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct CertificateView {
    subject: String,
    names: Vec<String>,
    issuer: String,
    usages: Vec<&'static str>,
    serial: String,
    valid_from_ms: u64,
    expires_at_ms: u64,
    /// Negative if the certificate has expired.
    days_left: i64,
    /// Why connections fail with the certificate, now or before it expires.
    problems: Vec<String>,
}

const COLUMNS: &[Column<CertificateView>] = &[
    Column::new("SUBJECT", |it| it.subject.clone()),
    Column::new("ISSUER", |it| it.issuer.clone()),
    Column::new("USAGE", |it| comma_separated(it.usages.iter().map(ToString::to_string))),
    Column::wide("SERIAL", |it| it.serial.clone()),
    Column::wide("VALID FROM", |it| date_text(it.valid_from_ms)),
    Column::wide("EXPIRES", |it| date_text(it.expires_at_ms)),
    Column::new("DAYS LEFT", |it| match it.days_left {
        ..0 => "expired".to_owned(),
        days => days.to_string(),
    }),
    Column::new("NAMES", |it| comma_separated(it.names.iter().cloned())),
];

// === impl NewCertificateView ===

impl NewCertificateView {
    /// A new certificate authority.
    pub(crate) fn for_authority(created: &NewCertificate) -> Self {
        Self {
            environment: settings([("QUORATE_TLS_CA_FILE", created.files.certificate.as_path())]),
            note: Some("Only `quorate tls issue` needs the key of the authority: keep it secret, and off the servers."),
            ..Self::without_settings(created)
        }
    }

    /// A new certificate that the authority in the file `authority` has issued.
    pub(crate) fn new(purpose: &Purpose, created: &NewCertificate, authority: &Path) -> Self {
        let certificate = created.files.certificate.as_path();
        let key = created.files.key.as_path();
        let (configuration, environment) = match purpose {
            Purpose::Peer => (
                settings([
                    ("peer_tls_cert_file", certificate),
                    ("peer_tls_key_file", key),
                    ("peer_tls_client_ca_file", authority),
                ]),
                BTreeMap::new(),
            ),
            Purpose::Server(_) => (
                settings([("tls_cert_file", certificate), ("tls_key_file", key)]),
                settings([("QUORATE_TLS_CA_FILE", authority)]),
            ),
            Purpose::Client(_) => (
                settings([("tls_client_ca_file", authority)]),
                settings([
                    ("QUORATE_TLS_CA_FILE", authority),
                    ("QUORATE_CLIENT_CERT_FILE", certificate),
                    ("QUORATE_CLIENT_KEY_FILE", key),
                ]),
            ),
        };
        Self {
            configuration,
            environment,
            ..Self::without_settings(created)
        }
    }

    fn without_settings(created: &NewCertificate) -> Self {
        Self {
            certificate_file: created.files.certificate.display().to_string(),
            key_file: created.files.key.display().to_string(),
            names: created.names.clone(),
            expires_at_ms: milliseconds(created.expires_at),
            configuration: BTreeMap::new(),
            environment: BTreeMap::new(),
            note: None,
        }
    }
}

fn settings<const N: usize>(files: [(&'static str, &Path); N]) -> BTreeMap<&'static str, String> {
    files.map(|(name, path)| (name, path.display().to_string())).into()
}

impl View for NewCertificateView {
    fn text(&self, _detail: Detail) -> String {
        let mut lines = vec![format!(
            "created {} and {}, valid until {}",
            self.certificate_file,
            self.key_file,
            date_text(self.expires_at_ms)
        )];
        if !self.names.is_empty() {
            lines.push(format!("valid for {}", self.names.join(", ")));
        }
        lines.extend(self.note.map(str::to_owned));
        if !self.configuration.is_empty() {
            lines.push("\nConfiguration of all members:".to_owned());
            let settings = self.configuration.iter();
            lines.extend(settings.map(|(key, value)| format!("{key} = {}", setting_text(value))));
        }
        if !self.environment.is_empty() {
            lines.push("\nEnvironment of clients:".to_owned());
            let variables = self.environment.iter();
            lines.extend(variables.map(|(name, value)| format!("export {name}={}", shell_word(value))));
        }
        lines.join("\n")
    }
}

// === impl CertificatesView ===

impl CertificatesView {
    /// The certificates in the file `path`.
    pub(crate) fn new(path: &Path, certificates: &[Certificate], now: Duration) -> Self {
        let certificates = certificates
            .iter()
            .map(|certificate| CertificateView::new(certificate, certificates, now));
        Self {
            path: path.display().to_string(),
            certificates: certificates.collect(),
        }
    }
}

impl View for CertificatesView {
    fn text(&self, detail: Detail) -> String {
        let problems = self.certificates.iter().flat_map(|certificate| {
            let problems = certificate.problems.iter();
            problems.map(|problem| format!("{}: {problem}", certificate.subject))
        });
        let lines: Vec<String> = iter::once(table(COLUMNS, &self.certificates, detail))
            .chain(problems)
            .collect();
        lines.join("\n")
    }
}

// === impl CertificateView ===

impl CertificateView {
    fn new(certificate: &Certificate, all: &[Certificate], now: Duration) -> Self {
        let (valid_from, expires_at) = certificate.validity;
        let seconds = |time: Duration| time.as_secs().cast_signed();
        let seconds_left = seconds(expires_at) - seconds(now);
        Self {
            subject: certificate.subject.clone(),
            names: certificate.names.clone(),
            issuer: certificate.issuer.clone(),
            usages: certificate.usages.iter().copied().map(Usage::as_str).collect(),
            serial: certificate.serial.clone(),
            valid_from_ms: milliseconds(valid_from),
            expires_at_ms: milliseconds(expires_at),
            days_left: seconds_left.div_euclid(DAY_SECONDS),
            problems: problems(certificate, all, now),
        }
    }
}

/// The problems of a certificate in a file with the certificates `all`.
fn problems(certificate: &Certificate, all: &[Certificate], now: Duration) -> Vec<String> {
    let (valid_from, expires_at) = certificate.validity;
    let date = |time| date_text(milliseconds(time));
    let mut problems = certificate.defects.clone();
    if now < valid_from {
        problems.push(format!("is not valid before {}", date(valid_from)));
    }
    // Of several issuers with one name, the last to expire counts. The limit ends the chain at a self-signed one.
    let issuer_of = |issued: &&Certificate| {
        let issuers = all.iter().filter(|other| other.subject == issued.issuer);
        issuers.max_by_key(|issuer| issuer.validity.1)
    };
    let chain = iter::successors(Some(certificate), issuer_of).take(all.len());
    let first = chain.min_by_key(|it| it.validity.1);
    if let Some(first) = first.filter(|first| first.validity.1 < expires_at) {
        let end = date(first.validity.1);
        let issuer = &first.subject;
        problems.push(format!(
            "is valid only until {end}, the expiry of the authority {issuer}"
        ));
    }
    problems
        .iter()
        .map(|problem| format!("the certificate {problem}"))
        .collect()
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;
    use crate::{output::tests::check, tls::CertificateFiles};

    const DAY: Duration = Duration::from_hours(24);

    /// 2026-11-22.
    const CREATED: Duration = Duration::from_hours(20_779 * 24);

    /// 2026-12-22.
    const NOW: Duration = Duration::from_hours(20_809 * 24);

    fn created(name: &str, names: &[&str]) -> NewCertificate {
        NewCertificate {
            files: CertificateFiles {
                certificate: PathBuf::from(format!("/etc/my quorate/{name}.pem")),
                key: PathBuf::from(format!("/etc/my quorate/{name}-key.pem")),
            },
            names: names.iter().map(ToString::to_string).collect(),
            expires_at: NOW + 365 * DAY,
        }
    }

    #[test]
    fn new_certificates_print_the_settings_that_use_them() {
        let authority = Path::new("/etc/my quorate/ca.pem");
        check("tls-ca", &NewCertificateView::for_authority(&created("ca", &[])));
        let peer = created("peer", &["peer.quorate"]);
        check(
            "tls-issue-peer",
            &NewCertificateView::new(&Purpose::Peer, &peer, authority),
        );
        let server = created("server", &["node-1.example.com", "localhost", "127.0.0.1", "::1"]);
        let purpose = Purpose::Server(Vec::new());
        check(
            "tls-issue-server",
            &NewCertificateView::new(&purpose, &server, authority),
        );
        let purpose = Purpose::Client("ci".parse().unwrap());
        let client = created("client-ci", &[]);
        check(
            "tls-issue-client",
            &NewCertificateView::new(&purpose, &client, authority),
        );
    }

    #[test]
    fn certificates_print_names_usage_and_days_left() {
        let certificate = |subject: &str, names: &[&str], usages: &[Usage], expires_at| Certificate {
            subject: subject.to_owned(),
            names: names.iter().map(ToString::to_string).collect(),
            issuer: "Quorate CA 5f3c9a12".to_owned(),
            usages: usages.to_vec(),
            serial: "0a:1b".to_owned(),
            validity: (CREATED, expires_at),
            defects: Vec::new(),
        };
        let (server, client) = (Usage::Server, Usage::Client);
        let certificates = [
            certificate("peer.quorate", &["peer.quorate"], &[server, client], NOW + 335 * DAY),
            certificate("ci", &[], &[client], CREATED + 59 * DAY / 2),
            certificate("Quorate CA 5f3c9a12", &[], &[Usage::Authority], NOW + DAY / 2),
        ];
        check(
            "tls-show",
            &CertificatesView::new(Path::new("all.pem"), &certificates, NOW),
        );
    }
}
