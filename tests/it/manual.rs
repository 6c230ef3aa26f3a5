//! The examples in README.md and in `docs` work.
//!
//! The `sh` blocks of a page are [executed](scripts). Commands after a prompt in a `console` block need another
//! environment, so that they are only parsed. The same applies to commands in code spans.

mod reference;
mod rust_examples;
mod scripts;
mod shell;

use futures::{StreamExt as _, stream};
use quorate_tests::{Finished, run_with};

use quorate_tests::{tree, tree::Offences};
use shell::{Command, Kind, commands};

/// The exit code for an invalid command line.
const INVALID_USAGE: i32 = 2;

/// An address at which no process listens.
const CLOSED: &str = "127.0.0.1:1";

/// The number of commands that are parsed concurrently.
const CONCURRENT_COMMANDS: usize = 8;

#[tokio::test]
async fn examples_of_the_manual_are_accepted_by_the_command_line() {
    let files = tree::files("md");
    // The changelog describes earlier versions as well.
    let files = files.iter().filter(|file| file.path != "CHANGELOG.md");
    let shown = files.flat_map(commands);
    let checks = shown.map(async |command| {
        let finished = parse(&command).await;
        let is_wrong = finished.code() == Some(INVALID_USAGE);
        is_wrong.then_some((command, finished.stderr))
    });
    let wrong: Vec<_> = stream::iter(checks)
        .buffer_unordered(CONCURRENT_COMMANDS)
        .collect()
        .await;
    let mut offences = Offences::default();
    for (command, problem) in wrong.into_iter().flatten() {
        offences.add(&command.path, command.line, problem.trim());
    }
    offences.assert_none();
}

/// Makes the program parse a command line without executing it.
async fn parse(command: &Command) -> Finished {
    let mut words = command.words.clone();
    // For `resolve`, `--at` is a time and not an address.
    let is_resolve = words.iter().any(|word| word == "resolve");
    for flag in ["--endpoints", "--at"] {
        if let Some(place) = words.iter().position(|word| word == flag)
            && !(is_resolve && flag == "--at")
        {
            CLOSED.clone_into(&mut words[place + 1]);
        }
    }
    if let Some(place) = words.iter().position(|word| word == "--config") {
        "../deploy/quorate.toml".clone_into(&mut words[place + 1]);
    }
    // The words after `--` are those of another program.
    if let Some(place) = words.iter().position(|word| word == "--") {
        words.truncate(place);
        words.push("--help".to_owned());
    }
    let has = |name: &str| words.iter().any(|word| word == name);
    // Some commands wait, start processes or write files, and a code span may contain only the beginning of a command. With
    // `--help` at the end, the program parses all arguments before it, and executes nothing.
    let has_effect = [
        "agent",
        "apply",
        "can-stop",
        "--exec",
        "dev",
        "bench",
        "snapshot",
        "tls",
        "secret",
        "--secret-file",
        "--credentials",
        "bootstrap",
        "context",
        "--context",
        "--from-file",
    ]
    .into_iter()
    .any(has);
    let is_partial = command.kind == Kind::Mentioned || has_effect;
    let more = match () {
        () if has("help") || has("--help") => None,
        () if is_partial => Some("--help"),
        () if has("server") && !has("--check-config") => Some("--check-config"),
        () if has("server") || has("--timeout") => None,
        () => Some("--timeout=50ms"),
    };
    words.extend(more.map(str::to_owned));
    run_with(&words, &[("QUORATE_ENDPOINTS", CLOSED)]).await
}
