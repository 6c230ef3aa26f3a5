//! Keys as a tree of files: the path of a file is its key.

use std::{
    collections::BTreeSet,
    fs::{self, OpenOptions},
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
    sync::Arc,
};

use quorate_model::keys::KeyEntry;

use super::{file_failure, read_value, transfer::Imported};
use crate::{
    failure::Failure,
    output::{self, count_text},
};

/// The longest name of a file in common file systems, in bytes.
const NAME_LEN_MAX: usize = 255;

/// Files of version control systems and of macOS.
const METADATA_NAMES: [&str; 4] = [".git", ".hg", ".svn", ".DS_Store"];

/// Whether an import skips a name. Those with two dots are the internals of a volume of Kubernetes.
fn is_metadata(name: &str) -> bool {
    name.starts_with("..") || METADATA_NAMES.iter().any(|known| known.eq_ignore_ascii_case(name))
}

/// Reads all files below a directory.
pub(super) fn read(root: &Path) -> Result<Vec<Imported>, Failure> {
    let root = root
        .canonicalize()
        .map_err(|error| file_failure("read", root, &error))?;
    let mut imported = Vec::new();
    let mut pending = vec![(root.clone(), String::new())];
    while let Some((directory, prefix)) = pending.pop() {
        let unreadable = |error| file_failure("read", &directory, &error);
        for entry in fs::read_dir(&directory).map_err(unreadable)? {
            let entry = entry.map_err(unreadable)?;
            let path = entry.path();
            let name = entry.file_name();
            let invalid = |problem: &str| Failure::Usage(format!("{} {problem}", path.display()));
            let name = name.to_str().ok_or_else(|| invalid("is not named in UTF-8"))?;
            if is_metadata(name) {
                continue;
            }
            // A link in a repository must not make the import publish other files of this host.
            let target = path
                .canonicalize()
                .map_err(|error| file_failure("read", &path, &error))?;
            if !target.starts_with(&root) {
                return Err(invalid("is a link that leaves the directory: replace it with a copy"));
            }
            let name = format!("{prefix}{name}");
            if target.is_dir() {
                // Not the target: the system limits the links in a path, which ends a cycle.
                pending.push((path, format!("{name}/")));
            } else if target.is_file() {
                let value = read_value(&target)?;
                imported.push(Imported { name, value, flags: 0 });
            } else {
                return Err(invalid("is neither a file nor a directory"));
            }
        }
    }
    Ok(imported)
}

/// Writes keys to a new or empty directory, which has no links that could lead out of it. Writes nothing if one of the
/// keys cannot be a file.
pub(super) fn write(root: &Path, entries: &[Arc<KeyEntry>]) -> Result<(), Failure> {
    let names: BTreeSet<&str> = entries.iter().map(|entry| entry.key.name.as_str()).collect();
    let mut refused = 0;
    for entry in entries {
        let name = entry.key.name.as_str();
        if let Some(problem) = problem(name, entry.value.is_empty(), &names) {
            output::print_message(format_args!("the key {name:?} {problem}"));
            refused += 1;
        }
    }
    if refused > 0 {
        let count = count_text(refused, "key");
        return Err(Failure::Failed(format!(
            "{count} cannot be files, nothing was written: export another prefix, or without --directory"
        )));
    }
    let existing = fs::create_dir_all(root).and_then(|()| fs::read_dir(root));
    if existing
        .map_err(|error| file_failure("write to", root, &error))?
        .next()
        .is_some()
    {
        let problem = format!("{} is not empty: export to a new directory", root.display());
        return Err(Failure::Failed(problem));
    }
    entries.iter().try_for_each(|entry| {
        let written = write_key(root, entry.key.name.as_str(), &entry.value);
        written.map_err(|error| file_failure("write", &root.join(entry.key.name.as_str()), &error))
    })
}

/// Why a key cannot be a file. An empty key that ends with a slash is a directory, as in Consul's web interface.
fn problem(name: &str, is_empty: bool, names: &BTreeSet<&str>) -> Option<&'static str> {
    let folder = name.strip_suffix('/');
    let mut parts = folder.unwrap_or(name).split('/');
    let as_folder = format!("{name}/");
    let next = names.range(as_folder.as_str()..).next();
    if folder.is_some() && !is_empty {
        Some("ends with a slash, and has a value")
    } else if next.is_some_and(|next| next.starts_with(&as_folder)) {
        Some("is also the directory of other keys")
    } else {
        parts.find_map(|part| match part {
            "" | "." | ".." => Some("has a part that is empty, `.` or `..`"),
            _ if part.len() > NAME_LEN_MAX => Some("has a part of more than 255 bytes"),
            _ => is_metadata(part).then_some("has a part that other programs reserve, such as `.git`"),
        })
    }
}

fn write_key(root: &Path, name: &str, value: &[u8]) -> io::Result<()> {
    let (directory, file) = name.rsplit_once('/').unwrap_or(("", name));
    fs::create_dir_all(root.join(directory))?;
    if file.is_empty() {
        return Ok(());
    }
    // Values may be secrets. A file system that ignores case must not merge two keys.
    let mut options = OpenOptions::new();
    let options = options.write(true).create_new(true).mode(0o600);
    options.open(root.join(name))?.write_all(value)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn keys_that_would_leave_the_directory_or_collide_are_refused() {
        let long = "x".repeat(NAME_LEN_MAX + 1);
        let names = BTreeSet::from(["a", "a-b", "a/b", "c/", "c/d"]);
        for name in [
            "/x",
            "/",
            "../x",
            "x/../../y",
            "x/..",
            "./x",
            "x//y",
            "x//",
            ".git/config",
            "a",
            &long,
        ] {
            assert!(problem(name, true, &names).is_some(), "{name}");
        }
        for name in ["a-b", "a/b", "c/", "x/.env", "x y\\z", &long[1..]] {
            assert_eq!(problem(name, true, &names), None, "{name}");
        }
        assert!(problem("c/", false, &names).is_some());
    }

    #[test]
    fn import_skips_metadata_and_follows_only_links_within_the_directory() {
        let outside = tempfile::tempdir().unwrap();
        let root = outside.path().join("root");
        for name in ["..data/port", ".git/config", "db/.env", "../secret"] {
            write_key(&root, name, b"1").unwrap();
        }
        symlink("..data/port", root.join("port")).unwrap();
        let names: BTreeSet<String> = read(&root).unwrap().into_iter().map(|key| key.name).collect();
        assert_eq!(Vec::from_iter(names), ["db/.env", "port"]);
        for (target, reason) in [("../secret", "leaves the directory"), (".", "cannot read")] {
            symlink(target, root.join("link")).unwrap();
            let problem = read(&root).unwrap_err().to_string();
            assert!(problem.contains(reason), "{problem}");
            fs::remove_file(root.join("link")).unwrap();
        }
    }
}
