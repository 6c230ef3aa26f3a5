//! The files of a certificate and its key. Either both are written, or neither.

use std::{
    fs::{self, File, Permissions},
    io::{self, Write as _},
    os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown},
    path::{Path, PathBuf},
};

use tempfile::NamedTempFile;

use crate::failure::Failure;

/// Only the owner can read a key.
const KEY_MODE: u32 = 0o600;

/// Certificates are public.
const CERTIFICATE_MODE: u32 = 0o644;

/// The permission of the group to read a file. A service may read its key by it, so a renewed key keeps it.
const GROUP_READ: u32 = 0o040;

/// The paths of a certificate and its key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CertificateFiles {
    pub(crate) certificate: PathBuf,
    pub(crate) key: PathBuf,
}

/// The treatment of existing files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Existing {
    /// They stay, and the command fails.
    Refuse,
    /// They are replaced. The new files keep owner and group.
    Replace,
}

// === impl CertificateFiles ===

impl CertificateFiles {
    /// The paths `NAME.pem` and `NAME-key.pem` in `directory`.
    pub(super) fn new(directory: &Path, name: &str) -> Self {
        Self {
            certificate: directory.join(format!("{name}.pem")),
            key: directory.join(format!("{name}-key.pem")),
        }
    }

    /// One of the files that exists.
    pub(super) fn first_existing(&self) -> Option<&Path> {
        let mut paths = [&self.certificate, &self.key].into_iter();
        // Finds links without a target, too.
        paths
            .find(|path| fs::symlink_metadata(path).is_ok())
            .map(PathBuf::as_path)
    }

    /// Writes both files. Each is complete and durable before it gets its name.
    pub(super) fn write(&self, certificate: &str, key: &str, existing: Existing) -> Result<(), Failure> {
        let drafts = (
            Draft::write(&self.certificate, certificate.as_bytes(), CERTIFICATE_MODE)?,
            Draft::write(&self.key, key.as_bytes(), KEY_MODE)?,
        );
        match existing {
            Existing::Refuse => self.create(drafts),
            Existing::Replace => self.replace(drafts),
        }?;
        let directory = File::open(directory(&self.key));
        let synced = directory.and_then(|directory| directory.sync_all());
        synced.map_err(|error| Failure::unwritable(&self.key, &error))
    }

    fn create(&self, (certificate, key): (Draft<'_>, Draft<'_>)) -> Result<(), Failure> {
        key.create()?;
        certificate.create().inspect_err(|_| {
            // The error of the certificate is reported.
            let _result = fs::remove_file(&self.key);
        })
    }

    /// Replaces the key first, and restores it if the certificate cannot be replaced. A member that reads the files
    /// between both steps finds that they do not match, and reads them again later.
    fn replace(&self, (certificate, key): (Draft<'_>, Draft<'_>)) -> Result<(), Failure> {
        let previous = match fs::read(&self.key) {
            Ok(previous) => Some(Draft::write(&self.key, &previous, KEY_MODE)?),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(Failure::unwritable(&self.key, &error)),
        };
        key.replace()?;
        certificate.replace().inspect_err(|_| {
            // The error of the certificate is reported.
            let _result = match previous {
                Some(previous) => previous.replace(),
                None => fs::remove_file(&self.key).map_err(|error| Failure::unwritable(&self.key, &error)),
            };
        })
    }
}

/// Writes a file with a secret. It is complete and durable before it gets its name.
pub(crate) fn write_private(path: &Path, text: &str, existing: Existing) -> Result<(), Failure> {
    let draft = Draft::write(path, text.as_bytes(), KEY_MODE)?;
    match existing {
        Existing::Refuse => draft.create()?,
        Existing::Replace => draft.replace()?,
    }
    let synced = File::open(directory(path)).and_then(|directory| directory.sync_all());
    synced.map_err(|error| Failure::unwritable(path, &error))
}

/// A complete file without its final name.
struct Draft<'a> {
    path: &'a Path,
    file: NamedTempFile,
}

// === impl Draft ===

impl<'a> Draft<'a> {
    fn write(path: &'a Path, bytes: &[u8], mode: u32) -> Result<Self, Failure> {
        let written = Self::write_file(path, bytes, mode);
        let file = written.map_err(|error| Failure::unwritable(path, &error))?;
        Ok(Self { path, file })
    }

    /// Writes a temporary file with the owner of the existing file, so that a service can read a renewed key.
    fn write_file(path: &Path, bytes: &[u8], mode: u32) -> io::Result<NamedTempFile> {
        let mut file = tempfile::Builder::new()
            .prefix(".quorate-tls-")
            .permissions(Permissions::from_mode(mode))
            .tempfile_in(directory(path))?;
        if let Ok(existing) = fs::metadata(path) {
            let created = file.as_file().metadata()?;
            if (created.uid(), created.gid()) != (existing.uid(), existing.gid()) {
                fchown(&file, Some(existing.uid()), Some(existing.gid()))?;
            }
            let mode = created.mode() | (existing.mode() & GROUP_READ);
            file.as_file().set_permissions(Permissions::from_mode(mode))?;
        }
        file.write_all(bytes)?;
        file.as_file().sync_all()?;
        Ok(file)
    }

    fn create(self) -> Result<(), Failure> {
        let created = self.file.persist_noclobber(self.path);
        created
            .map(drop)
            .map_err(|error| Failure::unwritable(self.path, &error.error))
    }

    fn replace(self) -> Result<(), Failure> {
        let replaced = self.file.persist(self.path);
        replaced
            .map(drop)
            .map_err(|error| Failure::unwritable(self.path, &error.error))
    }
}

fn directory(path: &Path) -> &Path {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}
