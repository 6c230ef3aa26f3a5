//! Lists every decoder with the test that feeds it hostile bytes. A decoder that is not listed fails the check.
//!
//! `PROPTEST_CASES` makes those tests longer: see docs/testing.md.

mod list;

use crate::tree::{self, Offences, SourceFile};
use list::{FUZZED, INNER};

/// The decoders of a source file, and the file with the fuzz tests that name them.
struct Fuzzed {
    source: &'static str,
    tests: &'static str,
    decoders: &'static [&'static str],
}

/// A decoder that is fuzzed through another one, which is in [`FUZZED`].
struct Inner {
    source: &'static str,
    decoder: &'static str,
    through: &'static str,
}

const fn fuzzed(source: &'static str, tests: &'static str, decoders: &'static [&'static str]) -> Fuzzed {
    Fuzzed {
        source,
        tests,
        decoders,
    }
}

const fn inner(source: &'static str, decoder: &'static str, through: &'static str) -> Inner {
    Inner {
        source,
        decoder,
        through,
    }
}

/// Calls that parse bytes or foreign text. A function that contains one is a decoder.
const CALLS: &[&str] = &[
    "envelope::open(",
    "from_le_bytes(",
    "from_be_bytes(",
    "Toml::from_str(",
    ".to_str()",
];

#[test]
fn every_decoder_is_listed() {
    let mut offences = Offences::default();
    for file in tree::files("rs").iter().filter(|file| is_product(&file.path)) {
        check_listed(file, &mut offences);
    }
    offences.assert_none();
}

#[test]
fn every_listed_decoder_exists_and_is_fuzzed() {
    let mut offences = Offences::default();
    for Fuzzed {
        source,
        tests,
        decoders,
    } in FUZZED
    {
        let (source, tests) = (tree::file(source), tree::file(tests));
        for decoder in *decoders {
            check_exists(&source, decoder, &mut offences);
            if !is_fuzzed(decoder, &tests) {
                offences.add(&tests.path, 1, format!("no `Fuzz` has the name {decoder}"));
            }
        }
    }
    for Inner {
        source,
        decoder,
        through,
    } in INNER
    {
        check_exists(&tree::file(source), decoder, &mut offences);
        if !FUZZED.iter().any(|fuzzed| fuzzed.decoders.contains(through)) {
            offences.add(
                source,
                1,
                format!("{decoder} is reached through {through}, which is not listed"),
            );
        }
    }
    offences.assert_none();
}

#[test]
fn checks_report_planted_offences() {
    let mut offences = Offences::default();
    let text = "fn decode_x() {}\nimpl TryFrom<pb::Y> for Y {}\nfn z() {\n    envelope::open(Kind::Z, b)\n}\n// fn \
                decode()\n\n#[cfg(test)]\nmod tests {\n    fn decode() {}\n}\n";
    let file = SourceFile::planted("crates/x/src/x.rs", text);
    check_listed(&file, &mut offences);
    check_exists(&file, "X::gone", &mut offences);
    let unlisted =
        |decoder| format!("{decoder} is an unlisted decoder: fuzz it, and list it in tests/it/decoders/list.rs");
    let expected = [
        format!("crates/x/src/x.rs:1: {}", unlisted("decode_x")),
        format!("crates/x/src/x.rs:2: {}", unlisted("Y")),
        format!("crates/x/src/x.rs:4: {}", unlisted("z")),
        "crates/x/src/x.rs:1: X::gone does not exist".to_owned(),
    ];
    assert_eq!(offences.found(), expected);
    assert!(!is_fuzzed(
        "decode",
        &SourceFile::planted("fuzz.rs", "Fuzz::new(\"decode_x\")")
    ));
    assert!(is_fuzzed(
        "decode_x",
        &SourceFile::planted("fuzz.rs", "fuzz(\"y, decode_x\")")
    ));
}

/// Whether the file contains production code that is not generated.
fn is_product(path: &str) -> bool {
    let parts = || path.split(['/', '.']);
    let is_test = |part| matches!(part, "tests" | "fuzz" | "testing" | "gen");
    path.starts_with("crates/") && parts().any(|part| part == "src") && !parts().any(is_test)
}

fn check_listed(file: &SourceFile, offences: &mut Offences) {
    for (number, decoder) in decoders(file) {
        let fuzzed = FUZZED.iter().filter(|fuzzed| fuzzed.source == file.path);
        let inner = INNER.iter().filter(|inner| inner.source == file.path);
        let mut listed = fuzzed.flat_map(|fuzzed| fuzzed.decoders.iter().map(|decoder| without_type(decoder)));
        if !listed.any(|listed| listed == decoder) && !inner.map(|inner| inner.decoder).any(|inner| inner == decoder) {
            let problem =
                format!("{decoder} is an unlisted decoder: fuzz it, and list it in tests/it/decoders/list.rs");
            offences.add(&file.path, number, problem);
        }
    }
}

/// The decoders of a file with their lines: functions with certain names, functions that contain one of [`CALLS`], and
/// messages that are converted.
fn decoders(file: &SourceFile) -> Vec<(usize, &str)> {
    let mut found: Vec<(usize, &str)> = Vec::new();
    let mut function = "";
    for (number, line) in file.lines().take_while(|(_, line)| *line != "mod tests {") {
        let line = line.trim_start();
        if line.starts_with("//") {
            continue;
        }
        let declared = line.split_once("fn ").map(|(_, rest)| first_word(rest));
        function = declared.unwrap_or(function);
        let is_named = declared.is_some_and(|name| {
            name == "decode" || name.starts_with("decode_") || name == "from_wire" || name.ends_with("_from_wire")
        });
        let decoder = match message(line) {
            Some(message) => message,
            None if is_named || CALLS.iter().any(|call| line.contains(call)) => function,
            None => continue,
        };
        if !found.iter().any(|(_, known)| *known == decoder) {
            found.push((number, decoder));
        }
    }
    found
}

/// The message of `impl TryFrom<pb::Message> for …`.
fn message(line: &str) -> Option<&str> {
    let (_, rest) = line.split_once("impl TryFrom<")?;
    let (source, _) = rest.split_once("> for ")?;
    source.rsplit_once("::").map(|(_, message)| message)
}

fn check_exists(file: &SourceFile, decoder: &str, offences: &mut Offences) {
    if !words(&file.text).any(|word| word == without_type(decoder).trim_start_matches('$')) {
        offences.add(&file.path, 1, format!("{decoder} does not exist"));
    }
}

/// Whether a string in the file, such as the name of a `Fuzz`, contains the decoder as a word.
fn is_fuzzed(decoder: &str, tests: &SourceFile) -> bool {
    let mut strings = tests.text.split('"').skip(1).step_by(2);
    strings.any(|string| {
        let mut names = string.split(|sign: char| !sign.is_alphanumeric() && !matches!(sign, '_' | ':'));
        names.any(|name| name == decoder)
    })
}

/// A name without its type.
fn without_type(decoder: &str) -> &str {
    decoder.rsplit("::").next().unwrap_or(decoder)
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|sign: char| !sign.is_alphanumeric() && sign != '_')
}

fn first_word(text: &str) -> &str {
    words(text).next().unwrap_or_default()
}
