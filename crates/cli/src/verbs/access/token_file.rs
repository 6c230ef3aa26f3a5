//! Files with tokens.

use std::{
    fmt::Display,
    fs::{self, File, OpenOptions},
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

use quorate_files::{display_path, expand_home, read_text};
use quorate_model::TokenText;

use crate::failure::Failure;

/// A new file that only its owner can read. It is removed when it is dropped without a token.
#[derive(Debug)]
pub(super) struct TokenFile {
    path: PathBuf,
    file: File,
    is_complete: bool,
}

/// Reads the token of `--from-file`. An error contains no part of it.
pub(super) fn read(path: &Path) -> Result<TokenText, Failure> {
    let path = expand_home(path);
    let refused = |problem: &dyn Display| Failure::Usage(format!("--from-file {}: {problem}", display_path(&path)));
    let text = read_text(&path).map_err(|error| refused(&error))?;
    let advice =
        "this is not a token; generate one with: printf 'qrt_%s_%s' $(openssl rand -hex 6) $(openssl rand -hex 32)";
    text.trim().parse().map_err(|_| refused(&advice))
}

// === impl TokenFile ===

impl TokenFile {
    /// Creates the file. Fails if it exists: the previous token may still be needed.
    pub(super) fn create(path: &Path) -> Result<Self, Failure> {
        let opened = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
        let file = opened.map_err(|error| {
            let path = path.display();
            Failure::Failed(if error.kind() == io::ErrorKind::AlreadyExists {
                format!("{path} already exists; select another file")
            } else {
                format!("cannot create {path}: {error}")
            })
        })?;
        Ok(Self {
            path: path.to_owned(),
            file,
            is_complete: false,
        })
    }

    /// Writes the token, and waits until it is durable.
    pub(super) fn write(mut self, token: &str) -> Result<(), String> {
        let written = writeln!(self.file, "{token}").and_then(|()| self.file.sync_all());
        written.map_err(|error| format!("cannot write {}: {error}", self.path.display()))?;
        self.is_complete = true;
        Ok(())
    }
}

impl Drop for TokenFile {
    fn drop(&mut self) {
        if !self.is_complete {
            // An empty file may remain if that fails. The error of the command explains the reason.
            let _best_effort = fs::remove_file(&self.path);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn token_file_is_private_and_never_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("admin.token");
        drop(TokenFile::create(&path).unwrap());
        assert!(!path.exists(), "a file without a token is removed");
        TokenFile::create(&path).unwrap().write("secret").unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "secret\n");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        let error = TokenFile::create(&path).unwrap_err().to_string();
        assert!(error.contains("already exists"), "{error}");
        assert_eq!(fs::read_to_string(&path).unwrap(), "secret\n");
    }
}
