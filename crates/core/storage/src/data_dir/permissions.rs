//! Closes a data directory to other users.

use std::{
    fs::{self, Permissions},
    io,
    os::unix::fs::{MetadataExt as _, PermissionsExt as _},
    path::Path,
};

use super::KNOWN_FILES;

/// The permissions of the group and of other users.
const SHARED: u32 = 0o077;

/// Removes the permissions of other users from the directory and from our entries in it.
///
/// The entries matter if the directory belongs to another user, as the root of a Kubernetes volume does. A failure is
/// only a warning, because some file systems have no permissions.
pub(super) fn make_private(directory: &Path) {
    let is_closed = restrict(directory).is_ok();
    for name in KNOWN_FILES.into_iter().filter(|name| *name != "lost+found") {
        let path = directory.join(name);
        if let Err(error) = restrict(&path)
            && error.kind() != io::ErrorKind::NotFound
            && !is_closed
        {
            let path = path.display();
            tracing::warn!(%path, %error, "other users may be able to read this data: change its owner or mode");
        }
    }
}

fn restrict(path: &Path) -> io::Result<()> {
    let found = fs::metadata(path)?;
    if found.mode() & SHARED == 0 {
        return Ok(());
    }
    // Root could change the mode, but might take away the access on which it or the member depends.
    if found.uid() != rustix::process::geteuid().as_raw() {
        return Err(io::Error::other("it belongs to another user"));
    }
    fs::set_permissions(path, Permissions::from_mode(found.mode() & !SHARED))
}
