//! Tests of changes to a directory.

use std::{
    ffi::OsStr,
    os::unix::{
        ffi::OsStrExt as _,
        fs::{PermissionsExt as _, symlink},
    },
};

use rustix::fs::{CWD, FileType, mknodat};
use tempfile::TempDir;

use super::*;

struct Fixture {
    root: TempDir,
    directory: Directory,
}

impl Fixture {
    fn new(allows_scripts: bool) -> Self {
        let root = tempfile::tempdir().unwrap();
        fs::set_permissions(root.path(), fs::Permissions::from_mode(0o755)).unwrap();
        let directory = Directory::new(
            root.path().into(),
            "h".to_owned(),
            NamespaceName::default(),
            allows_scripts,
        );
        Self { root, directory }
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.root.path().join(name), text).unwrap();
        self.set_mode(name, 0o644);
    }

    fn set_mode(&self, name: &str, mode: u32) {
        fs::set_permissions(self.root.path().join(name), fs::Permissions::from_mode(mode)).unwrap();
    }

    /// The services as `id:port/checks`, and the new messages.
    fn scan(&mut self, times: u64) -> (String, String) {
        for _ in 0..times {
            self.directory.scan().unwrap();
        }
        let (catalog, messages) = self.directory.catalog_with_new_messages();
        let services = catalog.services.iter().map(|(key, service)| {
            let port = service.parts.endpoints.as_slice()[0].port;
            format!("{}:{port}/{}", key.id, service.checks.len())
        });
        let messages: Vec<_> = messages.iter().map(ToString::to_string).collect();
        (services.collect::<Vec<_>>().join(" "), messages.join("\n"))
    }
}

fn service(name: &str, port: u16) -> String {
    format!("service {{ name = \"{name}\", port = {port} }}")
}

#[test]
fn invalid_file_keeps_its_last_valid_version_and_is_reported_once() {
    let mut fixture = Fixture::new(false);
    fixture.write("a.hcl", &format!("\u{feff}{}", service("a", 1)));
    fixture.write("b.HCL", &service("b", 1));
    assert_eq!(fixture.scan(1), ("h-a:1/0 h-b:1/0".to_owned(), String::new()));
    for (text, message) in [
        ("", "a.hcl: error: the file is empty"),
        ("\nservice {", "a.hcl:2: error"),
    ] {
        fixture.write("a.hcl", text);
        let (services, messages) = fixture.scan(2);
        assert_eq!(services, "h-a:1/0 h-b:1/0");
        assert!(messages.contains(message), "{messages}");
        assert_eq!(fixture.scan(RETRY_SCANS).1, "");
    }
    fixture.write("a.hcl", "# Switched off.");
    assert_eq!(fixture.scan(2).0, "h-b:1/0");
}

#[test]
fn change_counts_only_after_two_scans() {
    let mut fixture = Fixture::new(false);
    fixture.write("a.hcl", &service("a", 1));
    fixture.scan(1);
    fs::remove_file(fixture.root.path().join("a.hcl")).unwrap();
    assert_eq!(fixture.scan(1).0, "h-a:1/0");
    fixture.write("a.hcl", "# The first half");
    assert_eq!(fixture.scan(1).0, "h-a:1/0");
    fixture.write("a.hcl", &service("a", 22));
    assert_eq!(fixture.scan(2).0, "h-a:22/0");
    fs::remove_file(fixture.root.path().join("a.hcl")).unwrap();
    assert_eq!(fixture.scan(2).0, "");
}

#[test]
fn duplicate_id_stays_with_its_first_file() {
    let mut fixture = Fixture::new(false);
    fixture.write("b.hcl", &service("web", 1));
    fixture.scan(1);
    fixture.write("a.hcl", &service("web", 2));
    let (services, messages) = fixture.scan(2);
    assert_eq!(services, "h-web:1/0");
    assert!(
        messages.contains("a.hcl:1: error: the id \"web\" is already used in b.hcl:1"),
        "{messages}"
    );
    fs::remove_file(fixture.root.path().join("b.hcl")).unwrap();
    assert_eq!(fixture.scan(2).0, "h-web:2/0");
}

#[test]
fn separate_checks_apply_to_their_service_or_to_all() {
    let mut fixture = Fixture::new(false);
    fixture.write("a.hcl", &(service("a", 1) + &service("b", 1)));
    let check = |fields| format!("check {{ tcp = \":1\", interval = \"1s\", {fields} }}\n");
    let checks = [r#"id = "node""#, r#"service_id = "b""#, r#"service_id = "c""#];
    fixture.write("checks.hcl", &checks.map(check).concat());
    let (services, messages) = fixture.scan(1);
    assert_eq!(services, "h-a:1/1 h-b:1/2");
    assert!(
        messages.ends_with("checks.hcl:3: error: no service has the id \"c\""),
        "{messages}"
    );
}

#[test]
fn odd_entries_do_not_affect_the_others() {
    let mut fixture = Fixture::new(false);
    let root = fixture.root.path().to_owned();
    for (version, port) in [("..1", 1), ("..2", 2)] {
        fs::create_dir(root.join(version)).unwrap();
        fixture.write(&format!("{version}/a.hcl"), &service("a", port));
    }
    symlink("..1", root.join("..data")).unwrap();
    symlink("..data/a.hcl", root.join("a.hcl")).unwrap();
    for name in [".a.hcl.swp", "a.hcl~", "#a.hcl#", ".#a.hcl", "a.yaml"] {
        fixture.write(name, "{");
    }
    fixture.write("huge.json", &" ".repeat(2 << 20));
    mknodat(CWD, root.join("fifo.json"), FileType::Fifo, Mode::RWXU, 0).unwrap();
    let (services, messages) = fixture.scan(1);
    assert_eq!(
        (services.as_str(), messages.lines().count()),
        ("h-a:1/0", 3),
        "{messages}"
    );
    for expected in ["a.yaml: note: skipped", "not a regular file", "longer than 1 MiB"] {
        assert!(messages.contains(expected), "{messages}");
    }
    symlink("..2", root.join("..new")).unwrap();
    fs::rename(root.join("..new"), root.join("..data")).unwrap();
    assert_eq!(fixture.scan(2).0, "h-a:2/0");
}

#[test]
fn scripts_need_the_option_and_a_protected_directory() {
    let text = "service { name = \"a\", port = 1\ncheck { args = [\"true\"], interval = \"1s\" } }";
    let mut fixture = Fixture::new(false);
    fixture.write("a.hcl", text);
    assert!(
        fixture
            .scan(1)
            .1
            .ends_with("a.hcl:2: error: script checks need the option --allow-scripts")
    );
    let mut fixture = Fixture::new(true);
    fixture.write("a.hcl", text);
    fixture.set_mode("", 0o1777);
    let (services, messages) = fixture.scan(1);
    assert!(
        services.is_empty() && messages.contains("refused: all users can write"),
        "{messages}"
    );
    fixture.set_mode("", 0o755);
    assert_eq!(fixture.scan(RETRY_SCANS).0, "h-a:1/1");
}

#[test]
fn costly_and_ambiguous_files_are_refused() {
    let mut fixture = Fixture::new(false);
    fixture.write("deep.toml", &format!("{}b = 1\n", "a.".repeat(60)).repeat(400));
    fixture.write("octal.hcl", r#"service { name = "octal", port = 010 }"#);
    let checks =
        (0..9).map(|id| format!(r#"check {{ id = "c{id}", tcp = "localhost:1", interval = "1s", timeout = ".5s" }}"#));
    fixture.write("node.hcl", &checks.collect::<Vec<_>>().join("\n"));
    fixture.write("web.hcl", r#"service { name = "web", port = 1 }"#);
    let (services, messages) = fixture.scan(1);
    assert_eq!(services, "h-web:1/8");
    for expected in ["opening brackets", "as octal", "node.hcl:9: error: at most 8 checks"] {
        assert!(messages.contains(expected), "{messages}");
    }
}

/// The services among `a` and `b` that are critical after these versions of another file.
fn incomplete_after(name: &str, versions: &[&str]) -> String {
    let mut fixture = Fixture::new(false);
    fixture.write("services.hcl", &(service("a", 1) + &service("b", 1)));
    for text in versions {
        fixture.write(name, &text.replace("TCP", r#"tcp = ":1", interval = "1s""#));
        fixture.scan(2);
    }
    let (catalog, _) = fixture.directory.build_catalog();
    let incomplete = catalog.services.iter().filter(|(_, it)| it.is_incomplete());
    incomplete.map(|(key, _)| key.service.as_str()).collect()
}

#[test]
fn check_that_cannot_run_affects_only_its_services() {
    for (text, expected) in [
        (r#"check { service_id = "a", TCP, timeuot = "1s" }"#, "a"),
        (r#"chek { service_id = "a", TCP }"#, "a"),
        (r#"service_id = "a", TCP"#, "a"),
        (r#"check { service_id = "h-b", TCP }"#, "b"),
        (r#"check { service_id = "deleted", TCP }"#, ""),
        (r#"check { args = ["true"], interval = "1s" }"#, "ab"),
        (r#"checks = [{ TCP }, { service_id = "b", TCP, timeout = "2s" }]"#, "b"),
        (r#"checks = [{ id = "é", TCP }, { id = "ü", TCP }]"#, ""),
        (r#"{"check": {"ServiceID": "b", "tcp": "#, "b"),
        (r#"checks = [{ service_id = "b", TCP }, { TCP"#, "ab"),
        (r#"{"service": {"name": "c", "check": {"interval": "#, ""),
        ("service {\n  name = \"c\"\ncheck { TCP }", ""),
        (r#"{"servce": {"meta": {}}, "check": {"interval": "1s"}}}"#, ""),
        (r#"check { tcp = "service:80""#, "ab"),
        (r#"health_check { service_id = "a", TCP }"#, "a"),
        ("# check {\n{", ""),
    ] {
        assert_eq!(incomplete_after("c.hcl", &[text]), expected, "{text}");
    }
    for (text, expected) in [
        ("[service]\nname = c\n[[service.checks]]\ninterval = '1s'", ""),
        ("[service]\nname = c\n[[checks]]\ninterval = '1s'", ""),
        ("[check]\nservice_id = 'a'\ninterval = 1s", "a"),
    ] {
        assert_eq!(incomplete_after("c.toml", &[text]), expected, "{text}");
    }
    let many: Vec<_> = (0..9)
        .map(|id| format!(r#"check {{ id = "c{id}", service_id = "a", TCP }}"#))
        .collect();
    assert_eq!(incomplete_after("c.hcl", &[&many.concat()]), "a");
}

#[test]
fn last_valid_version_covers_only_its_own_checks() {
    let valid = r#"check { service_id = "a", TCP }"#;
    let extended = format!(r#"{valid} check {{ service_id = "b" }}"#);
    assert_eq!(incomplete_after("c.hcl", &[valid, "check {"]), "");
    assert_eq!(incomplete_after("c.hcl", &[valid, &extended]), "b");
    assert_eq!(incomplete_after("c.hcl", &[&extended, valid]), "");
}

#[test]
fn refused_check_within_a_service_makes_only_that_service_critical() {
    let with = |a: &str, b: &str| format!(r#"services = [{{ name = "x", {a} }}, {{ name = "y", {b} }}]"#);
    let (valid, script) = ("check { TCP }", r#"check { args = ["true"], interval = "1s" }"#);
    assert_eq!(
        incomplete_after("c.hcl", &[&with(valid, ""), &with(valid, script)]),
        "y"
    );
    assert_eq!(incomplete_after("c.hcl", &[&with(valid, ""), &with(script, "")]), "");
}

#[test]
fn copy_of_a_file_does_not_get_its_id_at_the_first_start() {
    let mut fixture = Fixture::new(false);
    fixture.write("web.hcl", &service("web", 1));
    fixture.write("web (copy).hcl", &service("web", 2));
    assert_eq!(fixture.scan(1).0, "h-web:1/0");
}

#[test]
fn only_a_copy_returns_the_id_to_a_file_that_was_absent() {
    for (other, port) in [("web (copy)", 1), ("web(1)", 1), ("web-copy", 1), ("web-2", 2)] {
        let mut fixture = Fixture::new(false);
        fixture.write(&format!("{other}.hcl"), &service("web", 2));
        assert_eq!(fixture.scan(1).0, "h-web:2/0");
        fixture.write("web.hcl", &service("web", 1));
        assert_eq!(fixture.scan(2).0, format!("h-web:{port}/0"), "{other}");
    }
}

#[test]
fn copies_of_files_add_no_checks() {
    let mut fixture = Fixture::new(false);
    for (suffix, port) in [("", 1), (" (copy)", 2)] {
        let check = format!(r#"check {{ service_id = "web", tcp = ":{port}", interval = "1s" }}"#);
        fixture.write(&format!("web{suffix}.hcl"), &(service("web", port) + &check));
        fixture.write(&format!("node{suffix}.hcl"), r#"check { id = "node", ttl = "9s" }"#);
    }
    assert_eq!(fixture.scan(1).0, "h-web:1/2");
}

/// The services that would be critical at their first registration.
fn suspects(fixture: &mut Fixture) -> String {
    fixture.scan(2);
    let (catalog, _) = fixture.directory.build_catalog();
    assert!(!catalog.services.values().any(|it| it.is_incomplete()));
    catalog.suspects.keys().map(|key| key.service.as_str()).collect()
}

#[test]
fn unrecognized_file_affects_new_services_without_checks_or_in_its_name() {
    let mut fixture = Fixture::new(false);
    fixture.write(
        "all.hcl",
        r#"services = [{ name = "a" }, { name = "c", check { ttl = "9s" } }]"#,
    );
    for (text, expected) in [
        ("", "ac"),
        ("{”check”: {}}", "ac"),
        (r#"check { service_id = "{{ id }}", ttl = "9s" }"#, "a"),
        (r#"check { service_id = "c-1", ttl = "9s" }"#, "ac"),
        (r#"check { service_id = "c-exporter", ttl = "9s" }"#, "a"),
        ("service {", ""),
    ] {
        fixture.write("check.hcl", text);
        assert_eq!(suspects(&mut fixture), expected, "{text}");
        fs::remove_file(fixture.root.path().join("check.hcl")).unwrap();
        assert_eq!(suspects(&mut fixture), "");
    }
    for (text, expected) in [("{”check”: {}}", "a"), ("{ not json", ""), ("", "")] {
        fixture.write("stray.json", text);
        assert_eq!(suspects(&mut fixture), expected, "{text}");
    }
    fs::create_dir(fixture.root.path().join("mount.json")).unwrap();
    assert_eq!(suspects(&mut fixture), "a");
    symlink("absent", fixture.root.path().join("c-more.json")).unwrap();
    assert_eq!(suspects(&mut fixture), "ac");
}

#[test]
fn unrecognized_file_with_the_name_of_a_check_makes_its_running_service_critical() {
    for (file, expected) in [
        ("a-check.json", "a"),
        ("health.c.hcl", "c"),
        ("checkout-2.json", ""),
        ("a-c-check.json", ""),
    ] {
        let mut fixture = Fixture::new(false);
        fixture.write(
            "all.hcl",
            r#"services = [{ name = "a" }, { name = "c" }, { name = "checkout" }]"#,
        );
        fixture.scan(1);
        symlink("absent", fixture.root.path().join(file)).unwrap();
        fixture.scan(2);
        let (catalog, _) = fixture.directory.build_catalog();
        let critical = catalog.services.iter().filter(|(_, it)| it.is_incomplete());
        assert_eq!(
            critical.map(|(key, _)| key.service.as_str()).collect::<String>(),
            expected
        );
    }
}

#[test]
fn copy_does_not_replace_a_file_that_is_invalid_at_the_start() {
    let mut fixture = Fixture::new(false);
    fixture.write("web.hcl", "service {");
    fixture.write("web (copy).hcl", &service("web", 2));
    assert_eq!(suspects(&mut fixture), "web");
    fixture.write("web.hcl", &service("web", 1));
    assert_eq!(fixture.scan(2).0, "h-web:1/0");
}

#[test]
fn file_with_a_latin_1_name_is_read() {
    let mut fixture = Fixture::new(false);
    let path = fixture.root.path().join(OsStr::from_bytes(b"pr\xfcf.hcl"));
    fs::write(path, service("web", 1)).unwrap();
    assert_eq!(fixture.scan(1).0, "h-web:1/0");
}
