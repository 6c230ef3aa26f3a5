//! Every dependency has its version and a reason in the root manifest of its workspace, and a use.

use std::{collections::BTreeSet, process::Command};

use quorate_tests::{
    tree,
    tree::{Offences, SourceFile},
};

/// The manifests of the other workspaces, which have one package each.
const SEPARATE: [&str; 2] = ["crates/kubernetes/Cargo.toml", "tests/compare/Cargo.toml"];
/// This crate only turns on features.
const TEST_FEATURES: &str = "crates/support/test-features/Cargo.toml";
const OWN_PREFIX: &str = "quorate-";

/// A `name = …` line in a dependency section of a manifest.
struct Declared<'a> {
    line: usize,
    section: &'a str,
    name: &'a str,
    value: &'a str,
}

#[test]
fn every_dependency_has_a_reason() {
    let mut offences = Offences::default();
    let roots: Vec<_> = ["Cargo.toml"].into_iter().chain(SEPARATE).map(tree::file).collect();
    check_reasons(&roots, &mut offences);
    offences.assert_none();
}

#[test]
fn versions_are_in_the_root_manifest_only() {
    let mut offences = Offences::default();
    for manifest in member_manifests() {
        check_versions(&manifest, &mut offences);
    }
    offences.assert_none();
}

#[test]
fn every_dependency_is_used() {
    let mut offences = Offences::default();
    let manifests = member_manifests();
    let sources = tree::files("rs");
    let with_code = manifests.iter().filter(|it| it.path != TEST_FEATURES);
    for manifest in with_code.chain(&SEPARATE.map(tree::file)) {
        check_uses(manifest, &sources, &mut offences);
    }
    let root = tree::file("Cargo.toml");
    for dependency in declared(&root).iter().filter(|it| !it.name.starts_with(OWN_PREFIX)) {
        let taken = |manifest| declared(manifest).iter().any(|taken| taken.name == dependency.name);
        if !manifests.iter().any(taken) {
            offences.add(
                &root.path,
                dependency.line,
                format!("no crate uses {}", dependency.name),
            );
        }
    }
    offences.assert_none();
}

#[test]
fn run_and_test_build_each_library_with_the_same_features() {
    // A library can be built twice, with other features for build scripts and macros.
    for edges in ["normal,no-proc-macro", "normal,build"] {
        let of_tests = packages_with_features(&["--workspace", &format!("--edges={edges},dev")]);
        let of_run = packages_with_features(&[&format!("--edges={edges}")]);
        let different: Vec<_> = of_run.difference(&of_tests).collect();
        assert!(
            different.is_empty(),
            "tests need more features than {different:?}: add them to {TEST_FEATURES}"
        );
    }
}

fn packages_with_features(options: &[&str]) -> BTreeSet<String> {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--offline", "--locked", "--prefix=none", "--format={p} {f}"])
        .args(options)
        .current_dir(tree::root())
        .output()
        .expect("cargo starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8_lossy(&output.stdout);
    text.lines()
        .map(|line| line.trim_end_matches(" (*)").to_owned())
        .collect()
}

#[test]
fn checks_report_planted_offences() {
    let mut offences = Offences::default();
    let root = SourceFile::planted(
        "Cargo.toml",
        "[workspace.dependencies]\nquorate-a = { }\nb = \"1\"\n# Why.\nc = \"1\"\n",
    );
    check_reasons(&[root], &mut offences);
    let text = "[dependencies]\nb = \"1\"\nserde.workspace = true\n[dependencies.c]\nversion = \"1\"\n";
    let member = SourceFile::planted("crates/a/Cargo.toml", text);
    check_versions(&member, &mut offences);
    check_uses(
        &member,
        &[SourceFile::planted("crates/a/src/lib.rs", "//! b\nuse serde::de;\n")],
        &mut offences,
    );
    let expected = [
        "Cargo.toml:3: give the reason for b in a comment above it",
        "crates/a/Cargo.toml:2: set the version of b in the root manifest",
        "crates/a/Cargo.toml:4: write one line `name.workspace = true` per dependency",
        "crates/a/Cargo.toml:2: b is never named in crates/a/src/",
    ];
    assert_eq!(offences.found(), expected);
}

/// The first manifest that has a dependency gives its reason.
fn check_reasons(roots: &[SourceFile], offences: &mut Offences) {
    let mut seen = BTreeSet::new();
    for root in roots {
        let lines: Vec<&str> = root.text.lines().collect();
        for Declared { line, name, .. } in declared(root) {
            let needs_reason = !name.starts_with(OWN_PREFIX) && seen.insert(name);
            if needs_reason && !lines[line - 2].starts_with("# ") {
                offences.add(
                    &root.path,
                    line,
                    format!("give the reason for {name} in a comment above it"),
                );
            }
        }
    }
}

fn check_versions(manifest: &SourceFile, offences: &mut Offences) {
    for dependency in declared(manifest)
        .iter()
        .filter(|it| !it.value.contains("workspace = true"))
    {
        let problem = format!("set the version of {} in the root manifest", dependency.name);
        offences.add(&manifest.path, dependency.line, problem);
    }
    for (number, line) in manifest.lines() {
        if line.starts_with('[') && line.contains("dependencies.") {
            offences.add(
                &manifest.path,
                number,
                "write one line `name.workspace = true` per dependency",
            );
        }
    }
}

/// Reports dependencies that no source of the package names, and dependencies of the crate that only its tests name.
fn check_uses(manifest: &SourceFile, sources: &[SourceFile], offences: &mut Offences) {
    let package = manifest.path.trim_end_matches("Cargo.toml");
    for dependency in declared(manifest) {
        let place = match dependency.section {
            "dependencies" => format!("{package}src/"),
            "build-dependencies" => format!("{package}build.rs"),
            _ => package.to_owned(),
        };
        let name = dependency.name.replace('-', "_");
        if !sources
            .iter()
            .any(|file| file.path.starts_with(&place) && names(file, &name))
        {
            offences.add(
                &manifest.path,
                dependency.line,
                format!("{} is never named in {place}", dependency.name),
            );
        }
    }
}

/// Whether the code of a file contains the word outside comments.
fn names(file: &SourceFile, word: &str) -> bool {
    let is_word = |character: char| character.is_alphanumeric() || character == '_';
    file.text.contains(word)
        && file
            .lines()
            .filter(|(_, line)| line.contains(word) && !line.trim_start().starts_with("//"))
            .any(|(_, line)| line.split(|character| !is_word(character)).any(|found| found == word))
}

/// The dependencies of a manifest, in its order. Sections for a single dependency are ignored.
fn declared(manifest: &SourceFile) -> Vec<Declared<'_>> {
    let mut section = "";
    let mut found = Vec::new();
    for (line, text) in manifest.lines() {
        if let Some(header) = text.strip_prefix('[') {
            section = header.trim_end_matches(']');
        } else if section.ends_with("dependencies")
            && let Some((name, value)) = entry(text)
        {
            found.push(Declared {
                line,
                section,
                name,
                value,
            });
        }
    }
    found
}

/// Splits `name = value` or `name.workspace = true` into the name and the rest.
fn entry(line: &str) -> Option<(&str, &str)> {
    let end = line.find([' ', '.', '='])?;
    (end > 0 && !line.starts_with('#')).then(|| line.split_at(end))
}

fn member_manifests() -> Vec<SourceFile> {
    let manifests: Vec<_> = tree::files("toml")
        .into_iter()
        .filter(|file| file.path.ends_with("/Cargo.toml") && !SEPARATE.contains(&file.path.as_str()))
        .collect();
    assert!(!manifests.is_empty(), "the workspace has no members");
    manifests
}
