//! The seed of the secret of an agent's leases, in a file that only its user can read.

use std::{
    env,
    fs::{DirBuilder, File},
    hash::{BuildHasher as _, RandomState},
    io::{self, Read as _, Write as _},
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _},
    path::{Path, PathBuf},
};

use rustix::{
    fs::{Mode, OFlags},
    process::geteuid,
};
use tempfile::NamedTempFile;

use crate::Log;

/// The hexadecimal digits of a seed.
const LEN: u64 = 32;

const ENDING: &str = ".secret";

/// A new seed. The key of the hasher has 128 bits from the operating system, which needs no `/dev`.
pub(crate) fn random() -> String {
    let key = RandomState::new();
    format!("{:016x}{:016x}", key.hash_one(0_u8), key.hash_one(1_u8))
}

/// The seed that is stored under this name. Without such a file, stores and returns `seed`.
pub(crate) fn load_or_store(name: &str, seed: String, log: Log) -> String {
    let name = format!("{name}{ENDING}");
    if let Some(path) = state_directory().map(|it| it.join(&name)).filter(|it| it.exists())
        && let Err(error) = read(&path)
    {
        log(&format!("{}: {error}; the leases get a new secret", path.display()));
    }
    let problem = match state_directory() {
        None => "this user has no home directory".to_owned(),
        Some(directory) => match read_or_create(&directory, &name, &seed) {
            Ok(seed) => return seed,
            Err(error) => format!("{}: {error}", directory.display()),
        },
    };
    log(&format!(
        "the secret of the leases is not stored, so a restart with a refused token cannot report it: {problem}; \
         set STATE_DIRECTORY to a writable directory"
    ));
    seed
}

/// The valid files whose names have this prefix: the rest of the name, the seed, and the path.
pub(crate) fn stored(prefix: &str) -> impl Iterator<Item = (String, String, PathBuf)> {
    let entries = state_directory().and_then(|it| it.read_dir().ok());
    entries.into_iter().flatten().flatten().filter_map(move |entry| {
        let name = entry.file_name().into_string().ok()?;
        let rest = name.strip_prefix(prefix)?.strip_suffix(ENDING)?;
        Some((rest.to_owned(), read(&entry.path()).ok()?, entry.path()))
    })
}

fn state_directory() -> Option<PathBuf> {
    // systemd joins several directories with colons.
    let variable = |name: &str| {
        let value = env::var_os(name)?;
        env::split_paths(&value).find(|it| it.is_absolute())
    };
    variable("STATE_DIRECTORY").or_else(|| {
        let home = env::home_dir().filter(|it| it.is_absolute() && it.is_dir());
        let base = variable("XDG_STATE_HOME").or(home.map(|it| it.join(".local/state")))?;
        Some(base.join("quorate"))
    })
}

/// Replaces a file that is damaged, or that another user may know.
fn read_or_create(directory: &Path, name: &str, seed: &str) -> io::Result<String> {
    let path = directory.join(name);
    let seed = match read(&path) {
        Ok(stored) => return Ok(stored),
        Err(error) if error.kind() == io::ErrorKind::NotFound => seed.to_owned(),
        Err(_) => random(),
    };
    // `sudo` may keep the home directory of its caller.
    let nearest = directory.ancestors().find_map(|it| it.metadata().ok());
    if nearest.is_some_and(|it| it.uid() != 0 && it.uid() != geteuid().as_raw()) {
        return Err(io::Error::other("it belongs to another user"));
    }
    DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    let mut file = NamedTempFile::new_in(directory)?;
    file.write_all(seed.as_bytes())?;
    file.as_file().sync_all()?;
    file.persist(&path)?;
    // The file of an earlier address is deleted soon.
    _ = File::open(directory).and_then(|it| it.sync_all());
    read(&path)
}

fn read(path: &Path) -> io::Result<String> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = File::from(rustix::fs::open(path, flags, Mode::empty())?);
    let found = file.metadata()?;
    // With `fsGroup`, Kubernetes gives the group of a pod access to all files of a volume, and sets the setgid bit.
    let directory = path.parent().and_then(|it| it.metadata().ok());
    let is_in_volume = directory.is_some_and(|it| it.mode() & 0o2000 != 0 && it.gid() == found.gid());
    let shared = found.mode() & 0o077;
    let is_private = shared == 0 || (shared == 0o060 && is_in_volume);
    if !found.is_file() || found.uid() != geteuid().as_raw() || !is_private {
        return Err(io::Error::other("other users can access the file"));
    }
    let seed = io::read_to_string(file.take(LEN))?;
    if found.len() != LEN || !seed.bytes().all(|it| it.is_ascii_hexdigit()) {
        return Err(io::Error::other("the file is damaged"));
    }
    Ok(seed)
}

#[cfg(test)]
mod tests {
    use std::{
        fs,
        os::unix::fs::{PermissionsExt as _, symlink},
    };

    use super::*;

    fn read_or_create(directory: &Path, name: &str) -> io::Result<String> {
        super::read_or_create(directory, name, &random())
    }

    #[test]
    fn seed_is_random_and_stored_in_a_private_file() {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join("new/state");
        let seed = read_or_create(&directory, "a").unwrap();
        assert_eq!(read_or_create(&directory, "a").unwrap(), seed);
        assert_ne!(read_or_create(&directory, "b").unwrap(), seed);
        assert_eq!(directory.join("a").metadata().unwrap().mode() & 0o777, 0o600);
    }

    #[test]
    fn group_may_access_the_file_only_in_a_volume_of_that_group() {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path();
        for (outer, inner, is_kept) in [(0o2770, 0o660, true), (0o2770, 0o664, false), (0o770, 0o660, false)] {
            let seed = read_or_create(directory, "a").unwrap();
            fs::set_permissions(directory, fs::Permissions::from_mode(outer)).unwrap();
            fs::set_permissions(directory.join("a"), fs::Permissions::from_mode(inner)).unwrap();
            let next = read_or_create(directory, "a").unwrap();
            assert_eq!(next == seed, is_kept, "{outer:o} {inner:o}");
        }
    }

    #[test]
    fn linked_readable_or_damaged_file_is_replaced() {
        let root = tempfile::tempdir().unwrap();
        let (directory, path) = (root.path(), root.path().join("a"));
        let seed = read_or_create(directory, "a").unwrap();
        symlink(&path, directory.join("link")).unwrap();
        assert_ne!(read_or_create(directory, "link").unwrap(), seed);
        assert_eq!(read(&path).unwrap(), seed);
        fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
        assert_ne!(read_or_create(directory, "a").unwrap(), seed);
        for damaged in [String::new(), "\0".repeat(32)] {
            fs::write(&path, &damaged).unwrap();
            assert_ne!(read_or_create(directory, "a").unwrap(), damaged);
        }
    }
}
