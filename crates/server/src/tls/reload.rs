//! Reads certificate files again when their contents have changed.
//!
//! The contents are compared, because modification times and notifications differ between editors, `mv` and the
//! symbolic links of Kubernetes.

use std::{
    hash::{DefaultHasher, Hash as _, Hasher as _},
    path::Path,
    sync::Arc,
    time::Duration,
};

use quorate_files::read_bytes;
use quorate_model::Clock;
use quorate_tls::TlsError;

use super::{Certificates, ListenerTls};
use crate::{TlsConfig, TlsFiles};

const DAY_SECS: u64 = 24 * 60 * 60;

/// From this time before its expiry on, a certificate is logged: certificates are usually renewed earlier.
const EXPIRY_WARNING: Duration = Duration::from_secs(14 * DAY_SECS);

/// The interval of that log line.
const EXPIRY_LOG_INTERVAL: Duration = Duration::from_secs(DAY_SECS);

/// The certificate files of a listener, and the state in which they were read.
#[derive(Debug)]
pub(super) struct Reloader {
    tls: Arc<ListenerTls>,
    files: TlsFiles,
    /// The hash of the contents that were used last.
    used: u64,
    /// The hash of the contents at the last check.
    seen: u64,
    /// Changed files that were not valid at the last check. They may become valid without another change.
    waiting: Option<Certificates>,
    /// Whether members and clients refuse the certificate in use at any time.
    has_defects: bool,
    /// When the expiry of the certificate was logged.
    expiry_logged_at: Option<Duration>,
}

/// Reads the certificate files of a listener, if it has any.
pub(super) fn load(
    listener: &'static str,
    config: &TlsConfig,
) -> Result<(Arc<ListenerTls>, Option<Reloader>), TlsError> {
    let Some(files) = config.files() else {
        return Ok((Arc::new(ListenerTls::new(listener, config.mode(), None)), None));
    };
    // Before the files are read: if they change in between, the next check reads them again.
    let used = hash(files);
    let certificates = Certificates::read(files)?;
    log_defects(listener, files, &certificates);
    let has_defects = !certificates.defects.is_empty();
    let tls = Arc::new(ListenerTls::new(listener, config.mode(), Some(certificates)));
    let reloader = Reloader {
        tls: Arc::clone(&tls),
        files: files.clone(),
        used,
        seen: used,
        waiting: None,
        has_defects,
        expiry_logged_at: None,
    };
    Ok((tls, Some(reloader)))
}

fn hash(files: &TlsFiles) -> u64 {
    let mut hasher = DefaultHasher::new();
    let paths = [Some(&*files.certificate), Some(&*files.key), files.authorities.path()];
    for path in paths.into_iter().flatten() {
        contents(path).hash(&mut hasher);
    }
    hasher.finish()
}

/// An unreadable file differs from all others.
fn contents(path: &Path) -> Option<Vec<u8>> {
    read_bytes(path).ok()
}

fn log_defects(listener: &'static str, files: &TlsFiles, certificates: &Certificates) {
    let certificate = files.certificate.display();
    for problem in &certificates.defects {
        tracing::warn!(listener, %certificate, problem, "members and the clients of Quorate refuse this certificate");
    }
}

// === impl Reloader ===

impl Reloader {
    /// Uses the files if they have changed and are complete, and logs a certificate that expires soon.
    pub(super) fn check(&mut self, clock: &dyn Clock) {
        let now = hash(&self.files);
        let wall = Duration::from_millis(clock.wall_ms());
        let is_stable = std::mem::replace(&mut self.seen, now) == now;
        if is_stable && now != self.used {
            self.used = now;
            self.waiting = None;
            self.offer(Certificates::read(&self.files), wall);
        } else if let Some(valid) = self.waiting.take_if(|waiting| waiting.validity.check(wall).is_ok()) {
            self.offer(Ok(valid), wall);
        }
        self.log_expiry(clock);
    }

    /// Uses changed files, unless they are unusable, or would replace valid certificates with invalid ones.
    fn offer(&mut self, read: Result<Certificates, TlsError>, wall: Duration) {
        let has_valid = self.tls.validity().is_some_and(|used| used.check(wall).is_ok());
        let read = read.and_then(|certificates| match certificates.validity.check(wall) {
            Err(problem) if has_valid => {
                self.waiting = Some(certificates);
                Err(problem)
            }
            Ok(()) if has_valid && !self.has_defects && !certificates.defects.is_empty() => Err(TlsError::File {
                path: self.files.certificate.clone(),
                problem: format!("{}; restart the node to use it anyway", certificates.defects.join("; ")),
            }),
            Ok(()) | Err(_) => Ok(certificates),
        });
        let listener = self.tls.listener();
        match &read {
            Ok(certificates) => {
                tracing::info!(listener, "using the changed certificate files for new connections");
                log_defects(listener, &self.files, certificates);
                self.has_defects = !certificates.defects.is_empty();
                self.expiry_logged_at = None;
            }
            Err(problem) => tracing::warn!(
                listener,
                %problem,
                "the changed certificate files are not usable: keeping the previous certificate"
            ),
        }
        self.tls.replace(read);
    }

    fn log_expiry(&mut self, clock: &dyn Clock) {
        let Some(validity) = self.tls.validity() else {
            return;
        };
        let now = clock.now();
        let wall = Duration::from_millis(clock.wall_ms());
        let left = validity.expires_at().saturating_sub(wall);
        let checked = validity.check(wall);
        let was_logged = self
            .expiry_logged_at
            .is_some_and(|at| now.saturating_sub(at) < EXPIRY_LOG_INTERVAL);
        if (left >= EXPIRY_WARNING && checked.is_ok()) || was_logged {
            return;
        }
        self.expiry_logged_at = Some(now);
        let (listener, (file, subject)) = (self.tls.listener(), validity.first_to_expire());
        let certificate = file.display();
        let days = left.as_secs() / DAY_SECS;
        match checked {
            Ok(()) => tracing::warn!(listener, %certificate, subject, days, "the certificate expires soon: renew it"),
            Err(_) if left.is_zero() => {
                tracing::error!(listener, %certificate, subject, "the certificate has expired: renew it");
            }
            Err(problem) => tracing::error!(listener, %problem, "the certificate is not valid yet"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::symlink};

    use quorate_certificates::{Authority, Issued, year};

    use super::*;
    use crate::Authorities;

    /// A clock that a test sets.
    #[derive(Debug)]
    struct SetClock {
        now: Duration,
        wall_ms: u64,
    }

    impl SetClock {
        fn in_year(number: i32) -> Self {
            Self {
                now: Duration::ZERO,
                wall_ms: year(number).as_secs() * 1_000,
            }
        }
    }

    impl Default for SetClock {
        fn default() -> Self {
            Self::in_year(2025)
        }
    }

    impl Clock for SetClock {
        fn now(&self) -> Duration {
            self.now
        }

        fn wall_ms(&self) -> u64 {
            self.wall_ms
        }
    }

    fn reloader(directory: &Path) -> Reloader {
        let files = TlsFiles {
            certificate: directory.join("server.crt"),
            key: directory.join("server.key"),
            authorities: Authorities::Clients(None),
        };
        load("client", &TlsConfig::Required(files)).unwrap().1.unwrap()
    }

    fn server() -> Issued {
        Authority::new("all").server(&["127.0.0.1"])
    }

    /// Whether the certificate in use changes with two checks.
    fn changes(reloader: &mut Reloader) -> bool {
        let before = reloader.tls.server_config().unwrap();
        reloader.check(&SetClock::default());
        reloader.check(&SetClock::default());
        !Arc::ptr_eq(&before, &reloader.tls.server_config().unwrap())
    }

    fn problem(reloader: &Reloader) -> Option<String> {
        reloader.tls.status(&SetClock::default()).problem
    }

    #[test]
    fn broken_pair_keeps_the_previous_certificate_until_it_is_fixed() {
        let directory = tempfile::tempdir().unwrap();
        server().write(directory.path(), "server");
        let mut reloader = reloader(directory.path());
        assert!(!changes(&mut reloader));

        let next = server();
        fs::write(directory.path().join("server.crt"), &next.certificate).unwrap();
        assert!(!changes(&mut reloader));
        let broken = problem(&reloader).unwrap();
        assert!(
            broken.contains("the private key does not belong to the certificate"),
            "{broken}"
        );
        fs::remove_file(directory.path().join("server.key")).unwrap();
        assert!(!changes(&mut reloader));
        assert!(problem(&reloader).unwrap().contains("server.key: No such file"));

        next.write(directory.path(), "server");
        assert!(changes(&mut reloader));
        assert_eq!(problem(&reloader), None);
    }

    #[test]
    fn files_are_read_after_both_have_been_replaced() {
        let directory = tempfile::tempdir().unwrap();
        server().write(directory.path(), "server");
        let mut reloader = reloader(directory.path());
        let next = server();
        fs::write(directory.path().join("server.crt"), &next.certificate).unwrap();
        reloader.check(&SetClock::default());
        assert_eq!(problem(&reloader), None);
        fs::write(directory.path().join("server.key"), &next.key).unwrap();
        assert!(changes(&mut reloader));
        assert_eq!(problem(&reloader), None);
    }

    #[test]
    fn replaced_symbolic_link_is_noticed() {
        // Kubernetes mounts secrets in this way.
        let directory = tempfile::tempdir().unwrap();
        for version in ["1", "2"] {
            let version = directory.path().join(version);
            fs::create_dir(&version).unwrap();
            server().write(&version, "server");
        }
        let data = directory.path().join("..data");
        symlink("1", &data).unwrap();
        for name in ["server.crt", "server.key"] {
            symlink(Path::new("..data").join(name), directory.path().join(name)).unwrap();
        }
        let mut reloader = reloader(directory.path());
        assert!(!changes(&mut reloader));
        let next = directory.path().join("..data_tmp");
        symlink("2", &next).unwrap();
        fs::rename(&next, &data).unwrap();
        assert!(changes(&mut reloader));
    }

    #[test]
    fn certificate_that_expires_soon_is_logged_once_a_day() {
        let directory = tempfile::tempdir().unwrap();
        server().write(directory.path(), "server");
        let mut reloader = reloader(directory.path());
        let expires_ms = reloader.tls.validity().unwrap().expires_at().as_secs() * 1_000;
        let mut is_logged = |hour: u64, days_left: u64| {
            let now = Duration::from_secs(hour * 3_600);
            let clock = SetClock {
                now,
                wall_ms: expires_ms - days_left * DAY_SECS * 1_000,
            };
            reloader.check(&clock);
            reloader.expiry_logged_at == Some(now)
        };
        assert!(!is_logged(1, 15));
        assert!(is_logged(2, 13));
        assert!(!is_logged(25, 13));
        assert!(is_logged(26, 12));
        assert!(is_logged(60, 0));
    }

    #[test]
    fn certificate_that_clients_refuse_does_not_replace_a_working_one() {
        let (directory, authority) = (tempfile::tempdir().unwrap(), Authority::new("root"));
        authority.server(&["127.0.0.1"]).write(directory.path(), "server");
        let mut reloader = reloader(directory.path());
        authority.own().write(directory.path(), "server");
        assert!(!changes(&mut reloader));
        assert!(problem(&reloader).unwrap().contains("restart the node"));
    }

    #[test]
    fn invalid_certificates_replace_only_invalid_ones() {
        let directory = tempfile::tempdir().unwrap();
        let write = |years| {
            let middle = Authority::new("root").intermediate("middle", years);
            middle.server(&["127.0.0.1"]).write(directory.path(), "server");
        };
        write(2000..2001);
        let mut reloader = reloader(directory.path());
        write(2001..2002);
        assert!(changes(&mut reloader));
        write(2020..2030);
        assert!(changes(&mut reloader));

        write(2020..2024);
        assert!(!changes(&mut reloader));
        assert!(problem(&reloader).unwrap().contains("\"middle\" expired on"));
        write(2026..2040);
        assert!(!changes(&mut reloader));
        assert!(problem(&reloader).unwrap().contains("is not valid before"));
        assert_eq!(reloader.tls.validity().unwrap().expires_at(), year(2030));

        // The files become valid without another change.
        reloader.check(&SetClock::in_year(2027));
        assert_eq!(reloader.tls.validity().unwrap().expires_at(), year(2040));
        assert_eq!(problem(&reloader), None);
    }
}
