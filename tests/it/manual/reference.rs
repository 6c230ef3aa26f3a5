//! The pages in `docs/reference` that are generated from their definitions are current.

mod metrics;

use std::{fmt::Write as _, fs};

use quorate_proto::status::{BELOW_MINIMUM, Reason, Retry, Row};
use quorate_tests::{run_with, tree};
use serde_json::Value;

/// A test of the server compares this file with the keys in the code, and with their defaults.
const EXAMPLE: &str = "deploy/quorate.toml";
const OPENAPI: &str = "crates/protocols/frontend/src/gen/openapi.json";

#[tokio::test]
async fn reference_of_commands_is_current() {
    let mut page = String::new();
    let mut pending = vec!["quorate".to_owned()];
    while let Some(command) = pending.pop() {
        let help = help(&command).await;
        pending.extend(subcommands(&help).rev().map(|name| format!("{command} {name}")));
        // Every command has these two paragraphs.
        let is_own = |it: &&str| !it.starts_with("  -h, --help\n") && !it.starts_with("`quorate --help` lists");
        let paragraphs: Vec<_> = help.trim_end().split("\n\n").filter(is_own).collect();
        writeln!(page, "\n## {command}\n\n```text\n{}\n```", paragraphs.join("\n\n")).unwrap();
    }
    assert_current("commands", "Commands", "`quorate --help`", &page);
}

#[tokio::test]
async fn reference_of_the_configuration_is_current() {
    let help = help("quorate server").await;
    let mut page = String::new();
    for paragraph in tree::file(EXAMPLE).text.split("\n\n") {
        let lines = paragraph.lines();
        let (settings, comments): (Vec<_>, Vec<_>) = lines.partition(|line| key_of(line).is_some());
        page.push('\n');
        for comment in comments {
            let text = comment.trim_start_matches('#').trim_start();
            let title = text.strip_prefix("--- ").and_then(|text| text.strip_suffix(" ---"));
            writeln!(page, "{}{}", title.map_or("", |_| "## "), title.unwrap_or(text)).unwrap();
        }
        if settings.is_empty() {
            continue;
        }
        page.push_str("\n```toml\n");
        for line in settings {
            let key = key_of(line).unwrap();
            let flag = format!("--{}", key.replace('_', "-"));
            let has_flag = help.lines().any(|it| it.split_whitespace().next() == Some(&flag));
            let flag = if has_flag { format!("{flag}, ") } else { String::new() };
            writeln!(page, "{line}  # {flag}QUORATE_{}", key.to_uppercase()).unwrap();
        }
        page.push_str("```\n");
    }
    assert_current("configuration", "Configuration", &format!("`{EXAMPLE}`"), &page);
}

#[test]
fn reference_of_errors_is_current() {
    let mut page = "\n| Reason | gRPC | HTTP | Retry | Meaning |\n|---|---|---|---|---|\n".to_owned();
    for row in Reason::ALL.iter().map(|reason| reason.row()).chain([BELOW_MINIMUM]) {
        let retry = match row.retry {
            Retry::Never => "no",
            Retry::AnyMember => "at any member",
            Retry::SameKeyOnly => "only with the same request key",
        };
        let wait = row.retry_after_ms.map_or_default(|ms| format!(", after {ms} ms"));
        let Row {
            word,
            code,
            http,
            meaning,
            ..
        } = row;
        let code = code_name(code);
        writeln!(page, "| `{word}` | {code} | {http} | {retry}{wait} | {meaning} |").unwrap();
    }
    assert_current("errors", "Errors", "`crates/proto/src/status.rs`", &page);
}

#[test]
fn reference_of_http_routes_is_current() {
    let document: Value = serde_json::from_str(&tree::file(OPENAPI).text).unwrap();
    let paths = document["paths"].as_object().unwrap();
    let mut page = String::new();
    // The routes below a namespace repeat others.
    for (path, operations) in paths.iter().filter(|(path, _)| !path.starts_with("/v1/namespaces/")) {
        for (method, operation) in operations.as_object().unwrap() {
            let description = operation.get("description").unwrap_or(&operation["summary"]);
            let description = description.as_str().unwrap();
            writeln!(page, "\n## `{} {path}`\n\n{description}", method.to_uppercase()).unwrap();
            let parameters = parameters(&document, operation);
            if !parameters.is_empty() {
                writeln!(page, "\n{}", parameters.join("\n")).unwrap();
            }
        }
    }
    assert_current("http", "HTTP routes", &format!("`{OPENAPI}`"), &page);
}

/// Writes the page, and fails, if it differs.
fn assert_current(name: &str, title: &str, source: &str, content: &str) {
    let page = format!("# {title}\n\n<!-- Generated from {source}: do not edit. -->\n{content}");
    let path = tree::root().join(format!("docs/reference/{name}.md"));
    if fs::read_to_string(&path).is_ok_and(|old| old == page) {
        return;
    }
    fs::write(&path, page).unwrap();
    panic!(
        "{} was out of date and has been rewritten: review and commit it",
        path.display()
    );
}

/// The help of a command such as `quorate key`, without spaces at the ends of lines.
async fn help(command: &str) -> String {
    let words = command.split(' ').skip(1).chain(["--help"]);
    let text = run_with(words, &[("COLUMNS", "100")]).await.exited_with(0).stdout;
    let lines: Vec<_> = text.lines().map(str::trim_end).collect();
    lines.join("\n")
}

/// The names in the lists of commands, which stand between the usage and the options.
fn subcommands(help: &str) -> impl DoubleEndedIterator<Item = &str> {
    let (_, rest) = help.split_once("Usage: ").unwrap();
    let is_list = |it: &&str| {
        !["Arguments:", "Options:", "Global options:"]
            .iter()
            .any(|end| it.starts_with(end))
    };
    let lists: Vec<_> = rest.split("\n\n").skip(1).take_while(is_list).collect();
    let entries = lists.into_iter().flat_map(str::lines);
    let names = entries.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    names.filter(|name| !name.is_empty() && *name != "help")
}

/// The name that all languages use, such as `FAILED_PRECONDITION`.
fn code_name(code: tonic::Code) -> String {
    let mut name = String::new();
    for letter in format!("{code:?}").chars() {
        if letter.is_uppercase() && !name.is_empty() {
            name.push('_');
        }
        name.push(letter.to_ascii_uppercase());
    }
    name
}

/// The key of a line such as `key = value` or `# key = value`.
fn key_of(line: &str) -> Option<&str> {
    let (key, _) = line.trim_start_matches("# ").split_once(" = ")?;
    let is_key = key.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_');
    is_key.then_some(key)
}

/// A line for each parameter in the query, the headers and the body.
fn parameters(document: &Value, operation: &Value) -> Vec<String> {
    let listed = operation["parameters"].as_array().into_iter().flatten();
    let listed = listed.filter(|it| it["in"] != "path");
    let listed = listed.map(|it| (it["name"].as_str().unwrap(), it));
    let body = &operation["requestBody"]["content"]["application/json"]["schema"];
    let named = body["$ref"].as_str().and_then(|it| document.pointer(&it[1..]));
    let fields = named.unwrap_or(body)["properties"].as_object().into_iter().flatten();
    let all = listed.chain(fields.map(|(name, field)| (name.as_str(), field)));
    let line = |(name, it): (&str, &Value)| format!("- `{name}`: {}", it["description"].as_str().unwrap_or_default());
    all.map(line).collect()
}
