//! The source tree as the checks see it: files with paths from the root, and the offences found in them.

use std::{
    fmt::Display,
    fs,
    path::{Path, PathBuf},
};

/// Directories that are not checked. Other hidden directories are skipped too, except for [`HIDDEN_BUT_CHECKED`].
const SKIPPED: &[&str] = &["target", "node_modules"];
const HIDDEN_BUT_CHECKED: &[&str] = &[".ci", ".config", ".cargo"];

/// A text file of the tree.
pub struct SourceFile {
    /// Path from the root of the tree, with `/` between its parts.
    pub path: String,
    /// The whole text.
    pub text: String,
}

impl SourceFile {
    /// A file that is not on disk, for the tests of checks.
    pub fn planted(path: &str, text: &str) -> Self {
        Self {
            path: path.to_owned(),
            text: text.to_owned(),
        }
    }

    /// Lines with their numbers, from 1.
    pub fn lines(&self) -> impl Iterator<Item = (usize, &str)> {
        self.text.lines().enumerate().map(|(index, line)| (index + 1, line))
    }

    /// The number of the line with the byte at `offset`.
    pub fn line_of(&self, offset: usize) -> usize {
        self.text[..offset].matches('\n').count() + 1
    }

    /// Whether the file is generated. Generated code is committed in directories named `gen`, and is not checked.
    pub fn is_generated(&self) -> bool {
        self.path.split('/').any(|part| part == "gen")
    }
}

/// The offences that a check has found, one line each: `path:line: problem`.
#[derive(Default)]
pub struct Offences(Vec<String>);

impl Offences {
    /// Records an offence.
    pub fn add(&mut self, path: &str, line: usize, problem: impl Display) {
        self.0.push(format!("{path}:{line}: {problem}"));
    }

    /// Panics with all offences, if there are any.
    pub fn assert_none(self) {
        assert!(self.0.is_empty(), "{} offence(s)\n{}", self.0.len(), self.0.join("\n"));
    }

    /// All offences, for the tests of checks.
    pub fn found(self) -> Vec<String> {
        self.0
    }
}

/// The root of the repository.
pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("the test package is a directory of the tree")
        .to_owned()
}

/// All files with the name `*.extension`, sorted by path. Panics if there are none, because the check would do
/// nothing.
pub fn files(extension: &str) -> Vec<SourceFile> {
    let files = files_if_any(extension);
    assert!(!files.is_empty(), "no .{extension} file under {}", root().display());
    files
}

/// All files with the name `*.extension`, sorted by path.
pub fn files_if_any(extension: &str) -> Vec<SourceFile> {
    let mut paths = Vec::new();
    collect(&root(), &mut paths);
    paths.retain(|path| path.extension().is_some_and(|found| found == extension));
    paths.sort();
    paths.iter().map(|path| read(path)).collect()
}

/// One file, by its path from the root.
pub fn file(path: &str) -> SourceFile {
    read(&root().join(path))
}

fn read(path: &Path) -> SourceFile {
    let text = fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    let relative = path.strip_prefix(root()).expect("the file was found under the root");
    SourceFile {
        path: relative.to_string_lossy().replace('\\', "/"),
        text,
    }
}

fn collect(directory: &Path, paths: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(directory).unwrap_or_else(|error| panic!("{}: {error}", directory.display())) {
        let entry = entry.expect("the directory is readable");
        let kind = entry.file_type().expect("the kind of a directory entry is readable");
        if kind.is_dir() && is_checked(&entry.file_name().to_string_lossy()) {
            collect(&entry.path(), paths);
        } else if kind.is_file() {
            paths.push(entry.path());
        }
    }
}

fn is_checked(directory: &str) -> bool {
    HIDDEN_BUT_CHECKED.contains(&directory) || !(directory.starts_with('.') || SKIPPED.contains(&directory))
}
