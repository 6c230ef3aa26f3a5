//! Files with a token, from settings such as `admin_token_file`.
//!
//! A file is read again periodically. Its contents are compared, because modification times and notifications differ
//! between editors, `mv` and the symbolic links of Kubernetes.

use std::{
    convert::Infallible,
    fmt, fs, future,
    io::ErrorKind,
    mem,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use quorate_files::read_text;
use quorate_model::{TokenSecret, TokenText};
use quorate_registry::{AdminToken, TaskPolicy, Tasks};
use rustix::process::getegid;
use tokio::{
    sync::watch,
    task::spawn_blocking,
    time::{MissedTickBehavior, interval},
};

use crate::NodeError;

/// The interval between two checks. A changed file is used when it was the same in two checks, because it may be empty
/// or incomplete while it is being written.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The permissions of other users than the owner.
const OTHERS: u32 = 0o077;

/// The permission of the group to read.
const GROUP_READS: u32 = 0o040;

/// The token in a file.
pub(crate) trait FileToken: Clone + PartialEq + fmt::Debug + Send + Sync + 'static {
    /// How to get a token.
    const SOURCE: &str;

    /// Parses the contents of the file. An error contains no part of them.
    fn parse(text: &str) -> Result<Self, String>;
}

/// Why a file has no valid token.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum TokenFileError {
    #[error("the file does not exist: create it, for example with {0}")]
    Missing(&'static str),
    #[error("the file is empty: write a token to it, for example with {0}")]
    Empty(&'static str),
    #[error("{0}")]
    Unusable(String),
}

/// Follows changes of a file.
#[derive(Debug)]
struct Reloader<T> {
    /// The setting with the path, for log lines.
    setting: &'static str,
    path: PathBuf,
    token: watch::Sender<Option<T>>,
    /// The contents that were used last.
    used: Result<T, TokenFileError>,
    /// The contents at the last check.
    seen: Result<T, TokenFileError>,
}

/// Reads the token from a file.
pub(crate) fn read<T: FileToken>(path: &Path) -> Result<T, TokenFileError> {
    let text = read_text(path).map_err(|error| {
        if error.kind() == ErrorKind::NotFound {
            TokenFileError::Missing(T::SOURCE)
        } else {
            TokenFileError::Unusable(error.to_string())
        }
    })?;
    if text.trim().is_empty() {
        return Err(TokenFileError::Empty(T::SOURCE));
    }
    T::parse(&text).map_err(TokenFileError::Unusable)
}

/// Reads the token from the file of `setting`, and follows changes. Without a file, there is no token.
pub(crate) fn start<T: FileToken>(
    setting: &'static str,
    path: Option<&Path>,
    tasks: &Tasks,
) -> Result<watch::Receiver<Option<T>>, NodeError> {
    start_observed(setting, path, tasks, |_, _| {})
}

/// The same, and calls `observe` after each check with the token in use, and the problem of the file if it has one.
pub(crate) fn start_observed<T: FileToken>(
    setting: &'static str,
    path: Option<&Path>,
    tasks: &Tasks,
    observe: impl FnMut(Option<&T>, Option<String>) + Send + 'static,
) -> Result<watch::Receiver<Option<T>>, NodeError> {
    let Some(path) = path else {
        return Ok(watch::channel(None).1);
    };
    let loaded = Reloader::load(setting, path).map_err(|problem| NodeError::TokenFile {
        setting,
        path: path.to_owned(),
        problem: problem.to_string(),
    });
    let (reloader, token) = loaded?;
    tasks.spawn("token-file", TaskPolicy::Essential, async {
        match reloader.follow(observe).await {}
    });
    Ok(token)
}

// === impl FileToken ===

impl FileToken for AdminToken {
    const SOURCE: &str = "`openssl rand -hex 32`";

    fn parse(text: &str) -> Result<Self, String> {
        Self::parse(text).map_err(|error| error.to_string())
    }
}

/// A token of the cluster, as text.
impl FileToken for Arc<str> {
    const SOURCE: &str = "`quorate token create`";

    fn parse(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let is_token = text.parse::<TokenText>().is_ok() || text.parse::<TokenSecret>().is_ok();
        let problem = "this is not a token of the cluster: copy the whole output of `quorate token create`";
        is_token.then(|| text.into()).ok_or_else(|| problem.to_owned())
    }
}

// === impl Reloader ===

impl<T: FileToken> Reloader<T> {
    fn load(setting: &'static str, path: &Path) -> Result<(Self, watch::Receiver<Option<T>>), TokenFileError> {
        let token: T = read(path)?;
        warn_if_others_have_access(setting, path);
        let (sender, receiver) = watch::channel(Some(token.clone()));
        let reloader = Self {
            setting,
            path: path.to_owned(),
            token: sender,
            used: Ok(token.clone()),
            seen: Ok(token),
        };
        Ok((reloader, receiver))
    }

    /// Checks the file periodically. Never returns.
    async fn follow(mut self, mut observe: impl FnMut(Option<&T>, Option<String>)) -> Infallible {
        let mut tick = interval(CHECK_INTERVAL);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tick.tick().await;
            let checked = spawn_blocking(move || {
                self.check();
                self
            });
            match checked.await {
                Ok(checked) => self = checked,
                // The runtime is shutting down.
                Err(_) => future::pending::<!>().await,
            }
            observe(
                self.token.borrow().as_ref(),
                self.used.as_ref().err().map(ToString::to_string),
            );
        }
    }

    /// Uses the contents of the file if they have changed and are complete.
    fn check(&mut self) {
        let now = read(&self.path);
        let is_stable = mem::replace(&mut self.seen, now.clone()) == now;
        if !is_stable || now == self.used {
            return;
        }
        let setting = self.setting;
        let path = self.path.display();
        match &now {
            Ok(token) => {
                tracing::info!(setting, %path, "using the changed token");
                warn_if_others_have_access(self.setting, &self.path);
                self.token.send_replace(Some(token.clone()));
            }
            Err(TokenFileError::Missing(_) | TokenFileError::Empty(_)) => {
                tracing::warn!(setting, %path, "the file was removed or emptied: its token is no longer used");
                self.token.send_replace(None);
            }
            Err(TokenFileError::Unusable(problem)) => {
                tracing::warn!(setting, %path, problem, "the changed file is not usable: keeping the previous token");
            }
        }
        self.used = now;
    }
}

/// The group of the process may read a file: that is how Kubernetes provides Secrets, which belong to root.
fn is_exposed(mode: u32, has_own_group: bool) -> bool {
    let allowed = if has_own_group { GROUP_READS } else { 0 };
    mode & OTHERS & !allowed != 0
}

pub(crate) fn warn_if_others_have_access(setting: &'static str, path: &Path) {
    let (mode, group) = fs::metadata(path).map_or((0, 0), |metadata| (metadata.mode(), metadata.gid()));
    if is_exposed(mode, group == getegid().as_raw()) {
        tracing::warn!(
            setting,
            path = %path.display(),
            mode = format!("{:04o}", mode & 0o7777),
            "other users may read the token: run `chmod 600` on the file"
        );
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    const ONE: &str = "0123456789abcdef0123456789abcdef";
    const OTHER: &str = "fedcba9876543210fedcba9876543210";

    fn parsed(text: &str) -> AdminToken {
        AdminToken::parse(text).unwrap()
    }

    /// The token after two checks.
    fn checked(reloader: &mut Reloader<AdminToken>) -> Option<AdminToken> {
        reloader.check();
        reloader.check();
        *reloader.token.borrow()
    }

    #[test]
    fn unusable_files_are_rejected_with_advice_and_without_their_contents() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("token");
        assert_eq!(
            read::<AdminToken>(&path),
            Err(TokenFileError::Missing(AdminToken::SOURCE))
        );
        let utf_16: Vec<u8> = ONE.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for (contents, expected) in [
            (b" \n".as_slice(), "the file is empty"),
            (b"0123456789", "at least 32 characters"),
            (&utf_16, "save it as UTF-8"),
        ] {
            fs::write(&path, contents).unwrap();
            let problem = read::<AdminToken>(&path).unwrap_err().to_string();
            assert!(problem.contains(expected) && !problem.contains("0123"), "{problem}");
        }
        assert!(matches!(
            read::<AdminToken>(directory.path()),
            Err(TokenFileError::Unusable(_))
        ));
    }

    #[test]
    fn changed_token_is_used_and_an_unusable_one_is_not() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("token");
        fs::write(&path, ONE).unwrap();
        let mut reloader = Reloader::load("admin_token_file", &path).unwrap().0;
        assert_eq!(checked(&mut reloader), Some(parsed(ONE)));
        fs::write(&path, "short").unwrap();
        assert_eq!(checked(&mut reloader), Some(parsed(ONE)));
        fs::write(&path, format!("{OTHER}\n")).unwrap();
        assert_eq!(checked(&mut reloader), Some(parsed(OTHER)));
    }

    #[test]
    fn emptied_or_removed_file_revokes_the_token_after_two_checks() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("token");
        fs::write(&path, ONE).unwrap();
        let mut reloader = Reloader::load("admin_token_file", &path).unwrap().0;
        fs::write(&path, "").unwrap();
        reloader.check();
        assert_eq!(
            *reloader.token.borrow(),
            Some(parsed(ONE)),
            "the file may be incomplete"
        );
        assert_eq!(checked(&mut reloader), None);
        fs::write(&path, ONE).unwrap();
        assert_eq!(checked(&mut reloader), Some(parsed(ONE)));
        fs::remove_file(&path).unwrap();
        assert_eq!(checked(&mut reloader), None);
    }

    #[test]
    fn replaced_symbolic_link_is_noticed() {
        // Kubernetes mounts secrets in this way.
        let directory = tempfile::tempdir().unwrap();
        for (version, text) in [("1", ONE), ("2", OTHER)] {
            fs::create_dir(directory.path().join(version)).unwrap();
            fs::write(directory.path().join(version).join("token"), text).unwrap();
        }
        let [data, next, path] = ["..data", "..data_tmp", "token"].map(|name| directory.path().join(name));
        symlink("1", &data).unwrap();
        symlink("..data/token", &path).unwrap();
        let mut reloader = Reloader::load("admin_token_file", &path).unwrap().0;
        symlink("2", &next).unwrap();
        fs::rename(&next, &data).unwrap();
        assert_eq!(checked(&mut reloader), Some(parsed(OTHER)));
    }

    #[test]
    fn only_the_group_of_the_process_may_read_without_a_warning() {
        let files = [
            (0o600, false),
            (0o440, true),
            (0o440, false),
            (0o660, true),
            (0o444, true),
        ];
        let exposed = files.map(|(mode, has_own_group)| is_exposed(mode, has_own_group));
        assert_eq!(exposed, [false, false, true, true, true]);
    }
}
