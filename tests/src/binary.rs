//! Finds the `quorate` binary under test and the examples of the SDK beside the test binary, and builds them if they
//! are missing or out of date.

use std::{
    env,
    ffi::OsStr,
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::OnceLock,
    time::SystemTime,
};

/// Path of a binary to test instead of the one of this build.
const BINARY: &str = "QUORATE_TEST_BINARY";

/// Storage engine of the members under test, unless a test sets one.
const STORAGE_ENGINE: &str = "QUORATE_TEST_STORAGE_ENGINE";

/// Sources of the binary, relative to the root of the repository.
const SOURCES: &[&str] = &["Cargo.lock", "Cargo.toml", "crates"];

/// Builds the binary and the examples. With these arguments, all crates have the same features as in
/// `cargo test --workspace`, so that none is compiled twice.
const BUILD_ARGUMENTS: &[&str] = &["build", "--workspace", "--bins", "--examples"];

/// Directories below `crates` that are not part of the binary.
const IGNORED_DIRECTORIES: &[&str] = &["tests", "benches", "examples", "target", "kubernetes"];

/// Sources of the examples.
const EXAMPLES: &str = "crates/client/examples";

/// Resets the signals that the tests have inherited as ignored, as from `nohup`, and makes the kernel kill a process when
/// its parent dies, so that an aborted run leaves no processes behind.
const PREFIX: &[&str] = &["env", "--default-signal", "setpriv", "--pdeathsig", "KILL", "--"];

/// A command that runs `quorate` without any `QUORATE_` variables. The process is killed when its parent dies.
pub(crate) fn quorate() -> Command {
    quorate_in(&[], None)
}

/// Like [`quorate`], started through the command `wrapper`. `binary` replaces the binary under test.
pub(crate) fn quorate_in(wrapper: &[String], binary: Option<&Path>) -> Command {
    let prefix = if supports_prefix() { PREFIX } else { &[] };
    let arguments = prefix.iter().map(OsStr::new).chain(wrapper.iter().map(OsStr::new));
    let mut arguments = arguments.chain([binary.unwrap_or_else(|| binary_under_test()).as_os_str()]);
    let mut command = Command::new(arguments.next().expect("the command contains at least the binary"));
    command.args(arguments);
    for (name, _) in env::vars_os() {
        if name.to_string_lossy().starts_with("QUORATE_") {
            command.env_remove(name);
        }
    }
    // Not the contexts of the user.
    command.env("XDG_CONFIG_HOME", "/dev/null");
    // Agents must not write into the home directory.
    command.env("STATE_DIRECTORY", "/dev/null");
    if let Some(engine) = env::var_os(STORAGE_ENGINE) {
        command.env("QUORATE_STORAGE_ENGINE", engine);
    }
    command.stdin(Stdio::null());
    command
}

/// A command that runs an example of the SDK.
pub(crate) fn example(name: &str) -> Command {
    let newest = newest_source().max(newest_in(&root().join(EXAMPLES)));
    let example = profile_directory().join("examples").join(name);
    if modified(&example) < newest {
        assert!(build(&profile_directory()), "the examples cannot be built");
    }
    Command::new(example)
}

/// The `quorate` binary under test.
pub fn binary_under_test() -> &'static Path {
    // Do not repeat a failed build for each test.
    static PATH: OnceLock<Option<PathBuf>> = OnceLock::new();
    let path = PATH.get_or_init(|| env::var_os(BINARY).map_or_else(find_or_build, |path| Some(path.into())));
    path.as_ref().expect("the binary under test can be built")
}

/// Without the programs of [`PREFIX`], processes are killed only on a regular exit.
fn supports_prefix() -> bool {
    static SUPPORTED: OnceLock<bool> = OnceLock::new();
    *SUPPORTED.get_or_init(|| {
        let tried = Command::new(PREFIX[0])
            .args(&PREFIX[1..])
            .arg("true")
            .stdin(Stdio::null())
            .output();
        tried.is_ok_and(|output| output.status.success())
    })
}

fn find_or_build() -> Option<PathBuf> {
    let binary = profile_directory().join("quorate");
    let is_current = modified(&binary).is_some_and(|built| newest_source() <= Some(built));
    (is_current || build(&profile_directory())).then_some(binary)
}

/// Directory of the current build profile.
fn profile_directory() -> PathBuf {
    let test = env::current_exe().expect("the path of this program is known");
    let directory = test.ancestors().find(|path| path.join(".cargo-lock").exists());
    directory
        .expect("cargo puts test binaries below <target>/<profile>")
        .to_owned()
}

/// Builds with the profile of the tests, and returns whether that succeeded. Cargo prints the errors, and its lock
/// prevents concurrent builds.
fn build(directory: &Path) -> bool {
    let (target, profile) = (directory.parent(), directory.file_name());
    let (Some(target), Some(profile)) = (target, profile) else {
        panic!("{} is not <target>/<profile>", directory.display());
    };
    let profile = match profile.to_str() {
        Some("debug") | None => "test",
        Some(profile) => profile,
    };
    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    // These variables describe the running test. Build scripts that read them would run again.
    for (name, _) in env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_"]
            .iter()
            .any(|prefix| name.to_string_lossy().starts_with(prefix))
        {
            cargo.env_remove(name);
        }
    }
    let status = cargo
        .current_dir(root())
        .args(BUILD_ARGUMENTS)
        .args(["--profile", profile, "--target-dir"])
        .arg(target)
        .status()
        .expect("cargo runs");
    status.success()
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("the test package is in a subdirectory")
}

fn newest_source() -> Option<SystemTime> {
    let sources = SOURCES.iter().map(|source| newest_in(&root().join(source)));
    sources.max().flatten()
}

fn newest_in(path: &Path) -> Option<SystemTime> {
    if !path.is_dir() {
        return modified(path);
    }
    let is_source = |path: &PathBuf| {
        path.file_name()
            .is_some_and(|name| IGNORED_DIRECTORIES.iter().all(|other| name != *other))
    };
    let entries = fs::read_dir(path).ok()?.flatten().map(|entry| entry.path());
    entries.filter(is_source).filter_map(|path| newest_in(&path)).max()
}

fn modified(path: &Path) -> Option<SystemTime> {
    fs::metadata(path).and_then(|metadata| metadata.modified()).ok()
}
