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

const INVALID: &str = "invalid";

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
        let Some(catalog) = catalog else {
            return (INVALID.to_owned(), text_of(&messages));
        };
        let services = catalog.services.iter().map(|(key, service)| {
            let port = service.parts.endpoints.as_slice()[0].port;
            format!("{}:{port}/{}", key.id, service.checks.len())
        });
        (services.collect::<Vec<_>>().join(" "), text_of(&messages))
    }
}

fn service(name: &str, port: u16) -> String {
    format!("service {{ name = \"{name}\", port = {port} }}")
}

fn text_of(messages: &[Message]) -> String {
    let lines: Vec<_> = messages.iter().map(ToString::to_string).collect();
    lines.join("\n")
}

fn check(fields: &str) -> String {
    format!("check {{ tcp = \":1\", interval = \"1s\", {fields} }}\n")
}

#[test]
fn one_bad_file_makes_the_directory_invalid_and_is_reported_once() {
    let many_checks: String = (0..9).map(|id| check(&format!("id = \"c{id}\""))).collect();
    for (name, text, message) in [
        ("b.hcl", String::new(), "b.hcl: error: the file is empty"),
        ("b.hcl", "\nservice {".to_owned(), "b.hcl:2: error"),
        ("b.hcl", "chek { ttl = \"9s\" }".to_owned(), "unexpected \"chek\""),
        (
            "b.hcl",
            service("a", 2),
            "b.hcl:1: error: the id \"a\" is already used in a.HCL:1",
        ),
        (
            "b.hcl",
            check("service_id = \"c\""),
            "b.hcl:1: error: no service has the id \"c\"",
        ),
        (
            "b.hcl",
            many_checks,
            "b.hcl:9: error: default/a/h-a cannot have more than 8 checks",
        ),
        ("b.hcl", "service { name = \"b\", port = 010 }".to_owned(), "as octal"),
        ("b.json", " ".repeat(2 << 20), "longer than 1 MiB"),
        (
            "b.toml",
            format!("{}b = 1\n", "a.".repeat(60)).repeat(400),
            "opening brackets",
        ),
    ] {
        let mut fixture = Fixture::new(false);
        fixture.write("a.HCL", &format!("\u{feff}{}", service("a", 1)));
        fixture.write(name, &text);
        let (services, messages) = fixture.scan(1);
        assert_eq!(services, INVALID, "{message}");
        assert!(messages.contains(message), "{messages}");
        assert_eq!(fixture.scan(RETRY_SCANS).1, "");
        fs::remove_file(fixture.root.path().join(name)).unwrap();
        fixture.write("off.hcl", "# Switched off.");
        assert_eq!(fixture.scan(2).0, "h-a:1/0");
    }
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
    let (services, messages) = fixture.scan(1);
    assert_eq!(services, "h-a:1/0");
    assert!(
        messages.lines().count() == 1 && messages.contains("a.yaml: note: skipped"),
        "{messages}"
    );
    symlink("..2", root.join("..new")).unwrap();
    fs::rename(root.join("..new"), root.join("..data")).unwrap();
    assert_eq!(fixture.scan(2).0, "h-a:2/0");
    mknodat(CWD, root.join("fifo.json"), FileType::Fifo, Mode::RWXU, 0).unwrap();
    assert!(fixture.scan(2).1.contains("not a regular file"));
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
        services == INVALID && messages.contains("refused: all users can write"),
        "{messages}"
    );
    fixture.set_mode("", 0o755);
    assert_eq!(fixture.scan(RETRY_SCANS).0, "h-a:1/1");
}

#[test]
fn file_with_a_latin_1_name_is_read() {
    let mut fixture = Fixture::new(false);
    let path = fixture.root.path().join(OsStr::from_bytes(b"pr\xfcf.hcl"));
    fs::write(path, service("web", 1)).unwrap();
    assert_eq!(fixture.scan(1).0, "h-web:1/0");
}

#[test]
fn separate_checks_apply_to_their_service_or_to_all() {
    let mut fixture = Fixture::new(false);
    fixture.write("a.hcl", &(service("a", 1) + &service("b", 1)));
    fixture.write(
        "checks.hcl",
        &["id = \"node\"", "service_id = \"b\""].map(check).concat(),
    );
    assert_eq!(fixture.scan(1).0, "h-a:1/1 h-b:1/2");
}

#[test]
fn service_does_not_count_before_a_broken_check_that_follows_it() {
    let mut fixture = Fixture::new(false);
    fixture.scan(1);
    fixture.write("web.hcl", &service("web", 1));
    assert_eq!(fixture.scan(1).0, "");
    fixture.write("web-check.hcl", "check {");
    assert_eq!(fixture.scan(1).0, "");
    assert_eq!(fixture.scan(1).0, INVALID);
}
