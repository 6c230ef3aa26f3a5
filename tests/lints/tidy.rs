//! The form of the sources: module docs, length of files, unfinished work and suppressed lints.

use quorate_tests::{
    tree,
    tree::{Offences, SourceFile},
};

/// Longer files probably have more than one purpose.
const FILE_LINES_MAX: usize = 700;

/// Marks of unfinished work. They are split, so that this file does not contain them.
const LEFTOVERS: &[&str] = &[
    concat!("TO", "DO"),
    concat!("FIX", "ME"),
    concat!("todo", "!("),
    concat!("unimplemented", "!("),
    concat!("dbg", "!("),
];

/// Kinds of files that are searched for leftovers.
const TEXT_EXTENSIONS: &[&str] = &["rs", "md", "proto", "toml", "yaml", "service"];

#[test]
fn sources_are_in_shape() {
    let mut offences = Offences::default();
    for file in tree::files("rs").iter().filter(|file| !file.is_generated()) {
        check_shape(file, &mut offences);
    }
    offences.assert_none();
}

#[test]
fn sources_contain_no_unfinished_work() {
    let mut offences = Offences::default();
    for extension in TEXT_EXTENSIONS {
        for file in tree::files_if_any(extension).iter().filter(|file| !file.is_generated()) {
            check_leftovers(file, &mut offences);
        }
    }
    offences.assert_none();
}

#[test]
fn suppressed_lints_have_a_reason() {
    let mut offences = Offences::default();
    for file in tree::files("rs").iter().filter(|file| !file.is_generated()) {
        check_suppressions(file, &mut offences);
    }
    offences.assert_none();
}

#[test]
fn checks_report_planted_offences() {
    let mut offences = Offences::default();
    let text = format!("use x;\n// {}: y\n#[expect(z)]\n", LEFTOVERS[0]);
    let file = SourceFile::planted("crates/x/src/mod.rs", &text);
    check_shape(&file, &mut offences);
    check_leftovers(&file, &mut offences);
    check_suppressions(&file, &mut offences);
    let long = "//! Docs.\n".repeat(FILE_LINES_MAX + 1);
    check_shape(&SourceFile::planted("a.rs", &long), &mut offences);
    let expected = [
        "crates/x/src/mod.rs:1: begin the file with a `//!` comment that describes it",
        "crates/x/src/mod.rs:1: write foo.rs beside foo/, not mod.rs",
        &format!("crates/x/src/mod.rs:2: unfinished: {}", LEFTOVERS[0]),
        "crates/x/src/mod.rs:3: a suppressed lint needs `reason = \"…\"`",
        "a.rs:701: more than 700 lines: split it",
    ];
    assert_eq!(offences.found(), expected);
}

fn check_shape(file: &SourceFile, offences: &mut Offences) {
    if !file.text.starts_with("//!") {
        offences.add(&file.path, 1, "begin the file with a `//!` comment that describes it");
    }
    if file.path.ends_with("/mod.rs") {
        offences.add(&file.path, 1, "write foo.rs beside foo/, not mod.rs");
    }
    if file.lines().count() > FILE_LINES_MAX {
        offences.add(
            &file.path,
            FILE_LINES_MAX + 1,
            format!("more than {FILE_LINES_MAX} lines: split it"),
        );
    }
}

fn check_leftovers(file: &SourceFile, offences: &mut Offences) {
    for (number, line) in file.lines() {
        for leftover in LEFTOVERS.iter().filter(|leftover| line.contains(**leftover)) {
            offences.add(&file.path, number, format!("unfinished: {leftover}"));
        }
    }
}

fn check_suppressions(file: &SourceFile, offences: &mut Offences) {
    for opening in ["[allow(", "[expect("] {
        for (offset, _) in file.text.match_indices(opening) {
            let attribute = file.text[offset..].split(")]").next().unwrap_or_default();
            let before = file.text[..offset].lines().next_back().unwrap_or_default().trim_start();
            let is_code = matches!(before, "#" | "#!");
            if is_code && !attribute.contains("reason = ") {
                offences.add(
                    &file.path,
                    file.line_of(offset),
                    "a suppressed lint needs `reason = \"…\"`",
                );
            }
        }
    }
}

#[test]
fn only_the_replay_names_rules_below_the_served_level() {
    let allowed = [
        "core/model/",
        "core/state/",
        "core/storage/",
        "core/consensus/src/stamping_log.rs",
    ];
    let output = std::process::Command::new("grep")
        .args(["-rl", "--include=*.rs", "old_rules", "."])
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../crates"))
        .output()
        .unwrap();
    let files = String::from_utf8(output.stdout).unwrap();
    assert!(files.contains("core/state/"));
    let others: Vec<_> = files
        .lines()
        .filter(|file| !allowed.iter().any(|path| file.contains(path)))
        .collect();
    assert_eq!(others, [""; 0]);
}
