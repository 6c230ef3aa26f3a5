//! Each guarantee in `docs/reference/guarantees.md` names tests that exist.
//!
//! One section `## G<number> <title>` per guarantee, numbered from 1 without gaps. A section names the tests that check
//! it, one per line, as links to the files with the test functions:
//!
//! ```text
//! - [`the_name_of_the_test_function`](../../tests/it/cluster.rs)
//! ```
//!
//! The line of an ignored test names its part of `.ci/long`. Each section needs a test that is not ignored.

use quorate_tests::{
    tree,
    tree::{Offences, SourceFile},
};

use crate::links;

const GUARANTEES: &str = "docs/reference/guarantees.md";

#[test]
fn every_guarantee_has_a_test_in_the_default_run() {
    let mut offences = Offences::default();
    check_guarantees(&tree::file(GUARANTEES), &mut offences);
    offences.assert_none();
}

#[test]
fn checks_report_planted_offences() {
    let mut offences = Offences::default();
    let text = "# Guarantees\n## G1 One\nwords\n## G3 Three\nNot yet: all of it.\n\
                ## G3 Again\n- [`no_such_test`](../../tests/lints/documents.rs)\n- [`root`](../../tests/src/tree.rs)\n\
                - [`checks_report_planted_offences`](../../tests/lints/documents.rs)\n\
                - [`flipped_bit_is_detected_or_harmless`](../../tests/it/guarantees/flips.rs)\n";
    check_guarantees(&SourceFile::planted(GUARANTEES, text), &mut offences);
    let expected = [
        "docs/reference/guarantees.md:4: expected the section of G2",
        "docs/reference/guarantees.md:7: no test function no_such_test in tests/lints/documents.rs",
        "docs/reference/guarantees.md:8: no test function root in tests/src/tree.rs",
        "docs/reference/guarantees.md:10: name the part of `.ci/long` if, and only if, the test is ignored",
        "docs/reference/guarantees.md:2: G1 names no test of the default run",
        "docs/reference/guarantees.md:4: G2 names no test of the default run",
    ];
    assert_eq!(offences.found(), expected);
}

fn check_guarantees(file: &SourceFile, offences: &mut Offences) {
    let mut sections: Vec<(usize, bool)> = Vec::new();
    for (number, line) in file.lines() {
        if line.starts_with("## G") {
            sections.push((number, false));
            if !line.starts_with(&format!("## G{} ", sections.len())) {
                offences.add(
                    &file.path,
                    number,
                    format!("expected the section of G{}", sections.len()),
                );
            }
        }
        let Some((_, is_backed)) = sections.last_mut() else {
            continue;
        };
        if let Some((name, link)) = named_test(line) {
            let is_long = line.contains("(`.ci/long ");
            *is_backed |= !is_long;
            if let Some(problem) = test_problem(name, link, is_long) {
                offences.add(&file.path, number, problem);
            }
        }
    }
    if sections.is_empty() {
        offences.add(&file.path, 1, "no guarantee");
    }
    for (index, (line, _)) in sections.iter().enumerate().filter(|(_, (_, is_backed))| !is_backed) {
        let problem = format!("G{} names no test of the default run", index + 1);
        offences.add(&file.path, *line, problem);
    }
}

/// The function and the link in a line that names a test.
fn named_test(line: &str) -> Option<(&str, &str)> {
    let (name, rest) = line.strip_prefix("- [`")?.split_once("`](")?;
    Some((name, rest.split_once(')')?.0))
}

fn test_problem(name: &str, link: &str, is_long: bool) -> Option<String> {
    let path = links::resolve(GUARANTEES, link).filter(|path| tree::root().join(path).is_file());
    let Some(path) = path else {
        return Some(format!("{link} does not exist"));
    };
    let file = tree::file(&path);
    if !has_attribute(&file, name, "test") {
        return Some(format!("no test function {name} in {path}"));
    }
    let is_wrong = has_attribute(&file, name, "ignore") != is_long;
    is_wrong.then(|| "name the part of `.ci/long` if, and only if, the test is ignored".to_owned())
}

/// Whether the file has a function of that name under an attribute with this word.
fn has_attribute(file: &SourceFile, name: &str, word: &str) -> bool {
    let lines: Vec<_> = file.text.lines().map(str::trim_start).collect();
    let opening = format!("fn {name}(");
    let is_head = |line: &&&str| line.starts_with('#') || line.starts_with("//");
    let is_wanted = |line: &str| line.starts_with("#[") && line.contains(word);
    let functions = lines.iter().enumerate().filter(|(_, line)| line.contains(&opening));
    functions.into_iter().any(|(index, _)| {
        lines[..index]
            .iter()
            .rev()
            .take_while(is_head)
            .any(|line| is_wanted(line))
    })
}
