//! The result of `quorate login`, in files beside those of the contexts.
//!
//! A login belongs to the endpoints and the use of TLS with which it was made, so that it never reaches another cluster.

use std::{
    fs::{self, DirBuilder, File},
    io::{self, Write as _},
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    sync::mpsc,
    thread,
    time::Duration,
};

use quorate_client::LoginProvider;
use quorate_oidc::{Provider, Tokens, claims_of};
use serde::{Deserialize, Serialize};
use tempfile::NamedTempFile;
use xxhash_rust::xxh3::xxh3_128;

use crate::{args::GlobalArgs, contexts, failure::Failure, output, runtime::run_on_this_thread};

/// A JWT is replaced this long before it expires.
const REFRESH_BEFORE: Duration = Duration::from_mins(1);

/// The interval at which a running command checks that.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The directory of a login, which may not exist.
#[derive(Debug)]
pub(crate) struct StoredLogin(PathBuf);

/// What a refresh needs.
#[derive(Serialize, Deserialize)]
struct Session {
    url: String,
    client_id: String,
    ca: String,
    refresh_token: Option<String>,
}

impl StoredLogin {
    /// The login for the cluster of these options. None if the user has no home directory.
    pub(crate) fn of(global: &GlobalArgs) -> Result<Option<Self>, Failure> {
        let mut addresses: Vec<String> = global.addresses().iter().map(ToString::to_string).collect();
        addresses.sort();
        let cluster = format!(
            "{} {}",
            addresses.join(","),
            global.connection.uses_tls(&global.urls())?
        );
        let name = format!("logins/{:032x}", xxh3_128(cluster.as_bytes()));
        Ok(contexts::file_path().map(|path| Self(path.with_file_name(name))))
    }

    /// Gives the options the JWT of their login, unless they have another token. A thread keeps it current.
    #[expect(
        clippy::disallowed_methods,
        reason = "the command has no runtime yet, and may have several later"
    )]
    pub(crate) fn add_to(global: &mut GlobalArgs) -> Result<(), Failure> {
        if global.connection.has_identity()? {
            return Ok(());
        }
        let Some(login) = Self::of(global)?.filter(|it| it.token_file().exists()) else {
            return Ok(());
        };
        global.connection.use_token_file(login.token_file());
        let (checked, first_check) = mpsc::sync_channel(1);
        thread::spawn(move || {
            let mut has_failed = false;
            loop {
                let result = login.refresh_if_due();
                if let (Err(failure), false) = (&result, has_failed) {
                    output::print_message(format_args!("cannot renew the login: {failure}; run `quorate login`"));
                }
                has_failed = result.is_err();
                let _ = checked.try_send(());
                thread::sleep(CHECK_INTERVAL);
            }
        });
        // The requests of a refresh have timeouts.
        let _ = first_check.recv();
        Ok(())
    }

    pub(crate) fn save(&self, provider: LoginProvider, tokens: Tokens) -> Result<(), Failure> {
        let session = Session {
            url: provider.url,
            client_id: provider.client_id,
            ca: provider.ca,
            refresh_token: tokens.refresh_token,
        };
        self.write(&session, &tokens.id_token)
    }

    /// Returns whether the login existed.
    pub(crate) fn remove(&self) -> Result<bool, Failure> {
        match fs::remove_dir_all(&self.0) {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(Failure::unwritable(&self.0, &error)),
        }
    }

    fn token_file(&self) -> PathBuf {
        self.0.join("token")
    }

    fn session_file(&self) -> PathBuf {
        self.0.join("session.json")
    }

    fn refresh_if_due(&self) -> Result<(), Failure> {
        let unreadable = |error: io::Error| Failure::Failed(format!("cannot read {}: {error}", self.0.display()));
        // Many providers end a session whose refresh token is used twice.
        let lock = File::open(&self.0).map_err(unreadable)?;
        lock.lock().map_err(unreadable)?;
        let claims = claims_of(&fs::read_to_string(self.token_file()).map_err(unreadable)?);
        let expires_at_s = claims.and_then(|it| it["exp"].as_u64());
        if expires_at_s > Some((crate::tls::now() + REFRESH_BEFORE).as_secs()) {
            return Ok(());
        }
        let bytes = fs::read(self.session_file()).map_err(unreadable)?;
        let session: Session = serde_json::from_slice(&bytes).map_err(|error| unreadable(error.into()))?;
        let Some(refresh_token) = &session.refresh_token else {
            return Ok(());
        };
        let refreshing = async {
            let provider = Provider::discover(&session.url, &session.client_id, &session.ca).await?;
            provider.refresh(refresh_token).await
        };
        let tokens = run_on_this_thread(async { refreshing.await.map_err(Failure::Failed) })?;
        let refresh_token = tokens.refresh_token;
        self.write(
            &Session {
                refresh_token,
                ..session
            },
            &tokens.id_token,
        )
    }

    /// Only the user can read the files.
    fn write(&self, session: &Session, jwt: &str) -> Result<(), Failure> {
        let replace = |path: &Path, bytes: &[u8]| {
            DirBuilder::new().recursive(true).mode(0o700).create(&self.0)?;
            let mut file = NamedTempFile::new_in(&self.0)?;
            file.write_all(bytes)?;
            file.persist(path).map(drop).map_err(|it| it.error)
        };
        let written = replace(&self.session_file(), output::json(session).as_bytes());
        let written = written.and_then(|()| replace(&self.token_file(), jwt.as_bytes()));
        written.map_err(|error| Failure::unwritable(&self.0, &error))
    }
}
