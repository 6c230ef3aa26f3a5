//! Verifies that no user but root and that of this process can change a file, or replace it.
//!
//! A read-only mount does not make a writable file trusted, except in a volume of Kubernetes: under the packaged unit,
//! almost all mounts are read-only.

use std::{
    fs::{self, Metadata},
    os::unix::fs::MetadataExt as _,
    path::{self, Component, Path, PathBuf},
};

use rustix::fs::{StatVfsMountFlags, statvfs};

/// The number of links in one path, as in Linux.
const LINKS_MAX: usize = 40;

const STICKY: u32 = 0o1000;
const GROUP_WRITE: u32 = 0o020;
const OTHERS_WRITE: u32 = 0o002;

/// Verifies a file that was opened at `path`, by the metadata of its descriptor.
pub(crate) fn verify_opened(path: &Path, opened: &Metadata) -> Result<(), String> {
    let found = verify(path)?;
    if (found.dev(), found.ino()) != (opened.dev(), opened.ino()) {
        return Err(format!("{} was replaced while it was read", path.display()));
    }
    verify_owner(path, opened)?;
    verify_mode(path, opened)
}

/// Resolves a path as the kernel does, and verifies each directory and link on the way, and the file.
pub(crate) fn verify(path: &Path) -> Result<Metadata, String> {
    let mut rest = path::absolute(path).map_err(|error| format!("{}: {error}", path.display()))?;
    let mut current = PathBuf::from("/");
    let mut links = 0;
    loop {
        let mut components = rest.components();
        let Some(component) = components.next() else {
            break;
        };
        let mut after = components.as_path().to_owned();
        match component {
            Component::RootDir => current = "/".into(),
            Component::ParentDir => _ = current.pop(),
            Component::CurDir | Component::Prefix(_) => {}
            Component::Normal(name) => {
                let entry = current.join(name);
                let metadata = metadata(&entry)?;
                verify_directory(&current, metadata.is_dir())?;
                verify_owner(&entry, &metadata)?;
                if metadata.is_symlink() {
                    links += 1;
                    let target = fs::read_link(&entry).ok().filter(|_| links <= LINKS_MAX);
                    let target = target.ok_or_else(|| format!("cannot follow the link {}", entry.display()))?;
                    after = target.join(after);
                } else {
                    current = entry;
                }
            }
        }
        rest = after;
    }
    let file = metadata(&current)?;
    verify_mode(&current, &file).map(|()| file)
}

/// With the sticky bit, other users cannot replace a subdirectory that is not theirs. They can still add hard links to
/// files and to links.
fn verify_directory(path: &Path, leads_to_directory: bool) -> Result<(), String> {
    let metadata = metadata(path)?;
    verify_owner(path, &metadata)?;
    if leads_to_directory && metadata.mode() & STICKY != 0 {
        return Ok(());
    }
    verify_mode(path, &metadata)
}

fn verify_owner(path: &Path, metadata: &Metadata) -> Result<(), String> {
    let owner = metadata.uid();
    if owner == 0 || owner == rustix::process::geteuid().as_raw() {
        return Ok(());
    }
    let path = path.display();
    Err(format!("{path} belongs to the user {owner}; run `chown -h root` on it"))
}

/// The bits of the group also show the permissions from an access control list.
fn verify_mode(path: &Path, metadata: &Metadata) -> Result<(), String> {
    let writers = match metadata.mode() {
        mode if mode & OTHERS_WRITE != 0 => "all users",
        mode if mode & GROUP_WRITE != 0 => "the users of its group",
        _ => return Ok(()),
    };
    if is_protected_by_mount(path) {
        return Ok(());
    }
    let path = path.display();
    Err(format!(
        "{writers} can write {path}; run `chmod go-w` on it, or use another place"
    ))
}

/// A read-only mount may show files that others can write elsewhere: `ProtectSystem` of systemd mounts everything so.
/// It therefore counts only for a volume of Kubernetes.
fn is_protected_by_mount(path: &Path) -> bool {
    statvfs(path).is_ok_and(|it| it.f_flag.contains(StatVfsMountFlags::RDONLY))
        && path.canonicalize().is_ok_and(|it| is_projected(&it))
}

/// Whether a path is a volume with the link `..data` of Kubernetes, or is within the target of that link.
fn is_projected(path: &Path) -> bool {
    path.ancestors().any(|volume| {
        let link = volume.join("..data");
        let contains = |data: PathBuf| {
            data.to_string_lossy().starts_with("..") && (path == volume || path.starts_with(volume.join(data)))
        };
        metadata(&link).is_ok_and(|it| verify_owner(&link, &it).is_ok()) && fs::read_link(&link).is_ok_and(contains)
    })
}

fn metadata(path: &Path) -> Result<Metadata, String> {
    fs::symlink_metadata(path).map_err(|error| format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt as _, lchown, symlink};

    use super::*;

    fn set_mode(path: &Path, mode: u32) {
        fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
    }

    /// A directory with `a/b/file`, and `link` to that file.
    fn tree() -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir_all(root.path().join("a/b")).unwrap();
        fs::write(root.path().join("a/b/file"), "").unwrap();
        for path in ["", "a", "a/b", "a/b/file"] {
            set_mode(&root.path().join(path), 0o755);
        }
        symlink("a/../a/b/file", root.path().join("link")).unwrap();
        root
    }

    #[test]
    fn each_writable_part_of_a_path_is_named() {
        let root = tree();
        let link = root.path().join("link");
        for (path, mode, is_refused) in [
            ("a/b/file", 0o664, true),
            ("a/b/file", 0o646, true),
            ("a/b", 0o775, true),
            ("a/b", 0o1777, true),
            ("a", 0o777, true),
            ("a", 0o1777, false),
            ("a", 0o700, false),
        ] {
            let path = root.path().join(path);
            set_mode(&path, mode);
            let problem = verify(&link).err().unwrap_or_default();
            let expected = format!("can write {};", path.display());
            assert_eq!(problem.contains(&expected), is_refused, "{mode:o}: {problem}");
            assert_eq!(problem.is_empty(), !is_refused, "{mode:o}: {problem}");
            set_mode(&path, 0o755);
        }
    }

    #[test]
    fn parts_of_other_users_are_refused() {
        let root = tree();
        for path in ["link", "a", "a/b/file"] {
            // Only root can give a file away.
            if lchown(root.path().join(path), Some(4_242), None).is_ok() {
                let problem = verify(&root.path().join("link")).unwrap_err();
                assert!(
                    problem.contains(&format!("{path} belongs to the user 4242")),
                    "{problem}"
                );
                lchown(root.path().join(path), Some(0), None).unwrap();
            }
        }
    }

    #[test]
    fn replaced_file_and_loop_of_links_are_refused() {
        let root = tree();
        let other = tempfile::tempfile().unwrap().metadata().unwrap();
        let problem = verify_opened(&root.path().join("link"), &other).unwrap_err();
        assert!(problem.contains("was replaced"), "{problem}");
        symlink("loop", root.path().join("loop")).unwrap();
        assert!(verify(&root.path().join("loop")).unwrap_err().contains("cannot follow"));
    }
}
