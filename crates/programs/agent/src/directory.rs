//! A directory of definition files, which is valid only as a whole: a broken file may have the check of any service.
//!
//! A change counts when two scans have seen it: notifications miss the targets of links and network file systems, and
//! report half-written files.

mod catalog;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    fs::{self, File, Metadata},
    io::{self, Read as _},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use quorate_model::NamespaceName;
use rustix::fs::{Mode, OFlags};

use crate::{
    definition::{self, Definitions, Format, Origin, Problem},
    script,
    service::{Catalog, CheckKind},
    trust,
};

/// The longest file: enough for 1,000 services. Its syntax tree takes many times this memory.
const FILE_LEN_MAX: u64 = 1 << 20;

/// The most entries of a directory. A larger one is probably the wrong directory.
const FILES_MAX: usize = 4_096;

/// The number of scans after which a refused file is read again: the permissions of a directory above it may have
/// been corrected.
const RETRY_SCANS: u64 = 10;

/// Endings of the files of editors and package managers, which are skipped without a message.
const TEMPORARY: [&str; 6] = ["~", ".swp", ".tmp", ".bak", ".orig", ".dpkg-new"];

/// A directory of definition files.
#[derive(Debug)]
pub struct Directory {
    path: PathBuf,
    host_name: String,
    namespace: NamespaceName,
    allows_scripts: bool,
    files: BTreeMap<String, DefinitionFile>,
    /// The result of the previous scan. A change counts when two scans in a row have seen it.
    seen: BTreeMap<String, Stamp>,
    scans: u64,
    printed: BTreeSet<Message>,
}

/// A message about a file.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Message {
    path: PathBuf,
    line: Option<usize>,
    /// Whether it makes the directory invalid.
    pub severity: Severity,
    text: String,
}

/// The effect of the subject of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// The directory is invalid.
    Error,
    /// A part of a file is ignored, or works differently than in Consul.
    Note,
}

/// The result of [`Directory::validate`].
#[derive(Debug)]
pub struct Validation {
    /// A line for each service, if the directory is valid.
    pub services: Vec<String>,
    /// The errors and notes.
    pub messages: Vec<Message>,
}

#[derive(Debug)]
struct DefinitionFile {
    stamp: Stamp,
    content: Result<Definitions, Problem>,
}

/// The inode, the length, and the time of the last change of a file, of its permissions too. Absent if it is unreadable or
/// skipped.
type Stamp = Option<(u64, u64, i64, i64)>;

fn stamp(metadata: &Metadata) -> (u64, u64, i64, i64) {
    (metadata.ino(), metadata.len(), metadata.ctime(), metadata.ctime_nsec())
}

// === impl Directory ===

impl Directory {
    /// Reads nothing yet. Ids begin with `host_name`, and services are in `namespace` unless they name another one.
    pub fn new(path: PathBuf, host_name: String, namespace: NamespaceName, allows_scripts: bool) -> Self {
        Self {
            path,
            host_name,
            namespace,
            allows_scripts,
            files: BTreeMap::new(),
            seen: BTreeMap::new(),
            scans: 0,
            printed: BTreeSet::new(),
        }
    }

    /// Reads all files, and verifies the programs of their scripts.
    pub fn validate(mut self) -> io::Result<Validation> {
        self.scan()?;
        let (catalog, mut messages) = self.catalog_with_new_messages();
        for (name, file) in &self.files {
            for (line, check) in file.content.iter().flat_map(Definitions::all_checks) {
                if let CheckKind::Script(program, arguments) = &check.kind
                    && let Err(problem) = script::trusted_program(program, arguments)
                {
                    let problem = Problem::at(line, format!("cannot run {program}: {problem}"));
                    messages.push(self.message(name, Severity::Error, &problem));
                }
            }
        }
        let services = catalog.iter().flat_map(|it| &it.services).map(|(key, service)| {
            let endpoint = &service.parts.endpoints.as_slice()[0];
            let place = if service.uses_host_address {
                format!("port {}", endpoint.port)
            } else {
                endpoint.to_string()
            };
            let checks: Vec<_> = service.checks.iter().map(|check| check.name.as_str()).collect();
            let checks = if checks.is_empty() {
                "none".to_owned()
            } else {
                checks.join(", ")
            };
            format!("{key} at {place}, checks: {checks}")
        });
        let services = services.collect();
        Ok(Validation { services, messages })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Reads the files that have changed. Returns whether the catalog or the messages may differ.
    pub(crate) fn scan(&mut self) -> io::Result<bool> {
        let listed = self.list().map_err(|error| {
            let message = format!("cannot read the directory {}: {error}", self.path.display());
            io::Error::new(error.kind(), message)
        })?;
        // A service must not count before the file with its check, which is written right after it.
        if self.scans > 0 && listed != self.seen {
            self.seen = listed;
            return Ok(false);
        }
        let count = self.files.len();
        self.files.retain(|name, _| listed.contains_key(name));
        let mut has_changed = self.files.len() != count;
        for (name, stamp) in &listed {
            let known = self.files.get(name);
            let is_new = known.is_none_or(|file| file.stamp != *stamp);
            let error = known.and_then(|file| file.content.as_ref().err());
            let is_retried = error.is_some() && self.scans.is_multiple_of(RETRY_SCANS);
            if !is_new && !is_retried {
                continue;
            }
            let content = self.read(name);
            has_changed |= is_new || content.as_ref().err() != error;
            let stamp = *stamp;
            self.files.insert(name.clone(), DefinitionFile { stamp, content });
        }
        self.seen = listed;
        self.scans += 1;
        Ok(has_changed)
    }

    /// The services, if the directory is valid, and the messages that the previous call has not returned.
    pub(crate) fn catalog_with_new_messages(&mut self) -> (Option<Catalog>, Vec<Message>) {
        let mut messages = BTreeSet::new();
        let mut valid = catalog::Files::new();
        for (name, file) in &self.files {
            match &file.content {
                Ok(definitions) => {
                    valid.insert(name, definitions);
                    let notes = definitions.notes.iter();
                    messages.extend(notes.map(|note| self.message(name, Severity::Note, note)));
                }
                Err(problem) => {
                    messages.insert(self.message(name, Severity::Error, problem));
                }
            }
        }
        let built = (valid.len() == self.files.len()).then(|| catalog::build(&valid));
        if let Some(Err((name, problem))) = &built {
            messages.insert(self.message(name, Severity::Error, problem));
        }
        let catalog = built.and_then(Result::ok);
        let new = messages.difference(&self.printed).cloned().collect();
        self.printed = messages;
        (catalog, new)
    }

    /// Follows links. Names with a dot at the start include the `..data` of Kubernetes.
    fn list(&self) -> io::Result<BTreeMap<String, Stamp>> {
        let mut listed = BTreeMap::new();
        for (index, entry) in fs::read_dir(&self.path)?.enumerate() {
            if index == FILES_MAX {
                return Err(io::Error::other(format!("it has more than {FILES_MAX} entries")));
            }
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.starts_with(['.', '#']) || TEMPORARY.iter().any(|ending| name.ends_with(ending)) {
                continue;
            }
            let metadata = fs::metadata(entry.path()).ok();
            // Docker creates a directory in place of a missing file.
            if Format::of(&name).is_some() {
                listed.insert(name, metadata.as_ref().map(stamp));
            } else if !metadata.as_ref().is_some_and(Metadata::is_dir) {
                listed.insert(name, None);
            }
        }
        Ok(listed)
    }

    /// The path of a listed file, also if its name is not UTF-8.
    fn path_of(&self, name: &str) -> PathBuf {
        if name.contains(char::REPLACEMENT_CHARACTER)
            && let Ok(entries) = fs::read_dir(&self.path)
            && let Some(entry) = entries.flatten().find(|it| it.file_name().to_string_lossy() == name)
        {
            return entry.path();
        }
        self.path.join(name)
    }

    fn read(&self, name: &str) -> Result<Definitions, Problem> {
        let Some(format) = Format::of(name) else {
            let notes = vec![Problem::of_file(
                "skipped: the name does not end with .toml, .json or .hcl",
            )];
            return Ok(Definitions {
                notes,
                ..Definitions::default()
            });
        };
        let path = self.path_of(name);
        let (bytes, opened) = read_regular(&path).map_err(|error| unreadable(&error))?;
        if bytes.len() as u64 > FILE_LEN_MAX {
            return Err(Problem::of_file("the file is longer than 1 MiB; split it"));
        }
        let text = quorate_files::decode_text(&bytes).map_err(|error| unreadable(&error))?;
        let origin = Origin {
            file: name,
            host_name: &self.host_name,
            namespace: &self.namespace,
        };
        let definitions = definition::parse(text, format, origin)?;
        let script = (definitions.all_checks()).find(|(_, check)| matches!(check.kind, CheckKind::Script(..)));
        if let Some((line, _)) = script {
            if !self.allows_scripts {
                return Err(Problem::at(line, "script checks need the option --allow-scripts"));
            }
            if let Err(reason) = trust::verify_opened(&path, &opened) {
                return Err(Problem::at(line, format!("the script is refused: {reason}")));
            }
        }
        Ok(definitions)
    }

    fn message(&self, name: &str, severity: Severity, problem: &Problem) -> Message {
        Message {
            path: self.path.join(name),
            line: problem.line,
            severity,
            text: problem.text.clone(),
        }
    }
}

fn unreadable(error: &io::Error) -> Problem {
    Problem::of_file(format!("cannot read the file: {error}"))
}

/// Reads at most one byte beyond the limit. Does not block on a FIFO.
fn read_regular(path: &Path) -> io::Result<(Vec<u8>, Metadata)> {
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC | OFlags::NOCTTY;
    let file = File::from(rustix::fs::open(path, flags, Mode::empty())?);
    let metadata = file.metadata()?;
    if !metadata.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    let mut bytes = Vec::new();
    file.take(FILE_LEN_MAX + 1).read_to_end(&mut bytes)?;
    Ok((bytes, metadata))
}

// === impl Message ===

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let line = self.line.map_or_default(|line| format!(":{line}"));
        let severity = match self.severity {
            Severity::Error => "error",
            Severity::Note => "note",
        };
        write!(f, "{}{line}: {severity}: {}", self.path.display(), self.text)
    }
}
