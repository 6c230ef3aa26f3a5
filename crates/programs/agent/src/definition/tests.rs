//! Tests of the formats and the fields of definition files.

use std::time::Duration;

use proptest::prelude::*;
use quorate_model::Probe;

use super::*;
use crate::service::CheckKind;

const TOML: &str = r#"
[service]
name = "web"
id = "web 1"
port = 8080
tags = ["b", "a"]
weights = { passing = 3 }
meta = { build = "7" }

[[service.checks]]
http = "http://localhost:8080/health?full"
header = { X-Probe = "1, 2" }
interval = "1m30s"

[[service.checks]]
args = ["sh", "-c", "test ${A:-\"x\"} = é\n"]
interval = "5s"
"#;

const JSON: &str = r#"{"Services": [{
    "Name": "web", "ID": "web 1", "Port": 8080, "Address": "", "Tags": ["a", "b"], "Meta": {"build": "7"},
    "Weights": {"Passing": 3, "Warning": 1}, "EnableTagOverride": false, "Connect": null,
    "Checks": [
        {"HTTP": "http://localhost:8080/health?full", "Header": {"X-Probe": ["1", "2"]}, "Interval": "90s"},
        {"Args": ["sh", "-c", "test ${A:-\"x\"} = \u00e9\n"], "Interval": "5s"}
    ]
}]}"#;

const HCL: &str = r#"
# A comment.
service {
  "name" = "web", id = "web 1" // Another one.
  port = "8080" /* And a
  third one. */
  tags = ["a", "b", "a",]
  meta { build = 7 }
  weights = { passing = 3 }
  check { http = "http://localhost:8080/health?full" header { X-Probe = ["1", "2"] } interval = "1.5m" }
  check {
    args = ["sh", "-c", <<-END
      test ${A:-"x"} = é
      END
    ]
    interval = "5s"
  }
}
"#;

fn parse_as(text: &str, format: Format) -> Result<Definitions, Problem> {
    let origin = Origin {
        file: "web",
        host_name: "host",
        namespace: &NamespaceName::default(),
    };
    parse(text, format, origin)
}

fn first_check(fields: &str) -> Arc<HostCheck> {
    let text = format!("check {{ interval = \"1s\", {fields} }}");
    parse_as(&text, Format::Consul).unwrap().checks.remove(0).check
}

#[test]
fn all_formats_and_line_endings_give_the_same_service() {
    let expected = parse_as(TOML, Format::Toml).unwrap().services.remove(0);
    assert_eq!(expected.key.to_string(), "default/web/host-web_1");
    let Service { parts, checks, .. } = &*expected.service;
    assert_eq!((parts.weight.get(), parts.tags.len()), (300, 2));
    assert_eq!(
        parts.metadata.get(&WEIGHTS_KEY.parse().unwrap()).unwrap().as_str(),
        "300/100"
    );
    assert_eq!(checks[0].pace.interval(), Duration::from_secs(90));
    let arguments = vec!["-c".to_owned(), "test ${A:-\"x\"} = é\n".to_owned()];
    assert_eq!(checks[1].kind, CheckKind::Script("sh".to_owned(), arguments));
    for (text, format) in [(TOML, Format::Toml), (JSON, Format::Consul), (HCL, Format::Consul)] {
        for ending in ["\n", "\r\n", "\r"] {
            let definitions = parse_as(&text.replace('\n', ending), format).unwrap();
            assert_eq!(definitions.notes, []);
            let found = &definitions.services[0];
            assert_eq!(
                (&found.key, &found.service),
                (&expected.key, &expected.service),
                "{text}"
            );
        }
    }
}

#[test]
fn interpolations_of_hcl_are_plain_text() {
    let check = first_check(r#"args = ["${env("A")} \"\x41\101\ud83d\ude00"]"#);
    assert_eq!(
        check.kind,
        CheckKind::Script("${env(\"A\")} \"AA😀".to_owned(), Vec::new())
    );
}

#[test]
fn targets_of_probes_are_parsed() {
    for (fields, target) in [
        (r#"tcp = ":22""#, "localhost:22"),
        (r#"tcp = "[::1]:22""#, "[::1]:22"),
        (r#"grpc = "127.0.0.1:50051/shop.Cart""#, "127.0.0.1:50051"),
        (r#"http = "https://me:s%21@Example.org""#, "example.org:443"),
        (r#"http = "http://0.0.0.0:81/""#, "0.0.0.0:81"),
    ] {
        let CheckKind::Probe(probe) = &first_check(fields).kind else {
            panic!("{fields} is no probe");
        };
        assert_eq!(probe.2.to_string(), target);
        if let (Probe::Http(http), true) = (&probe.0, fields.contains('@')) {
            assert_eq!(
                http.parts().headers.get("authorization").unwrap().as_str(),
                "Basic bWU6cyE="
            );
            assert!(http.parts().tls.is_some());
        }
    }
}

#[test]
fn errors_name_their_line() {
    for (text, line, message) in [
        ("service {\n name = \"a\"\n prot = 1\n}", 3, "\"prot\" is not a field"),
        ("service {\n name = \"a\"\n port = 70000\n}", 3, "0 to 65535"),
        ("service {\n name = \"a\"\n name = \"b\"\n}", 3, "set twice"),
        ("service {\n name = web\n}", 2, "double quotes"),
        ("service {\n name = “web”\n}", 2, "straight double quotes"),
        ("\nservice {\n name = \"a\"\n", 2, "not closed"),
        ("service {\n name = \"a\n}", 2, "not closed"),
        ("\nservice { port = 1 }", 2, "needs a name"),
        ("\nsevice { name = \"a\" }", 2, "unexpected \"sevice\""),
        ("{\n\"Name\": \"a\"}", 2, "unexpected \"Name\""),
        (
            "{\"service\": {\"name\": \"a\",\n\"tags\": [\"a\" \"b\"]}}",
            2,
            "expected `,`",
        ),
        (
            "service { name = \"a\"\n kind = \"connect-proxy\" }",
            2,
            "no service mesh",
        ),
        ("check {\n alias_service = \"a\" }", 2, "not supported"),
        ("\ncheck { tcp = \"a:1\" }", 2, "needs an interval"),
        ("check { tcp = \"a:1\"\n interval = 10 }", 2, "such as \"10s\""),
        ("\ncheck { interval = \"1s\" }", 2, "exactly one of"),
    ] {
        let problem = parse_as(text, Format::Consul).unwrap_err();
        assert!(
            problem.line == Some(line) && problem.text.contains(message),
            "{text}: {problem:?}"
        );
    }
    for (text, line) in [
        ("[service]\nname = \"a\"\nprot = 1", 3),
        ("[service]\nname = a", 2),
        ("\nport = 1", 2),
        ("[[service]]\nname = \"a\"\n[[service]]\nport = 1", 3),
    ] {
        assert_eq!(parse_as(text, Format::Toml).unwrap_err().line, Some(line), "{text}");
    }
}

#[test]
fn ignored_parts_get_a_note_without_their_value() {
    let text = "data_dir = \"/x\"\nservice {\nname = \"a\"\ntoken = \"secret\"\nconnect { sidecar_service {} }\n}";
    let notes = parse_as(text, Format::Consul).unwrap().notes;
    let lines: Vec<_> = notes.iter().filter_map(|note| note.line).collect();
    assert_eq!(lines, [5, 4, 2, 1], "{notes:?}");
    assert!(!format!("{notes:?}").contains("secret"));
}

#[test]
fn deep_nesting_is_refused() {
    for (text, format) in [
        (format!("a = {}", "[".repeat(100_000)), Format::Consul),
        ("a {".repeat(100_000), Format::Consul),
        ("a ".repeat(100_000), Format::Consul),
        (format!("a = {}", "[".repeat(100_000)), Format::Toml),
    ] {
        assert!(parse_as(&text, format).is_err());
    }
}

proptest! {
    #[test]
    fn damaged_files_cause_no_panic(start in 0..400_usize, len in 0..20_usize, insert in "[\"{}\\[\\]$\\\\<u0é\n -]{0,6}") {
        for (text, format) in [(TOML, Format::Toml), (JSON, Format::Consul), (HCL, Format::Consul)] {
            let damaged = text.chars().take(start).chain(insert.chars()).chain(text.chars().skip(start + len));
            let _result = parse_as(&damaged.collect::<String>(), format);
        }
    }
}
