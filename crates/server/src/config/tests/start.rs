//! Tests of the name of a node, and of the settings with which it finds its cluster.

use super::*;

fn load(text: &str) -> Result<Config, String> {
    file(format!("data_dir = \"data\"\n{text}\n").leak()).load()
}

#[test]
fn expect_needs_peers_and_replaces_bootstrap() {
    let config = load("peers = [\"all:1\"]\nexpect = 3\nbootstrap = true").unwrap();
    assert!(
        matches!(config.start_mode(), StartMode::Bootstrap(formation) if formation.rule == BootstrapRule::Expect(3))
    );
    assert!(load("peers = \"a,b,c\"\nexpect = 1").unwrap_err().contains("majority"));
    assert!(load("peers = \"a,b,c\"\nexpect = \"2\"\nlog_format = \"JSON\"").is_ok());
    assert!(load("expect = 3").unwrap_err().contains("requires --peers"));
    assert!(
        load("peers = [\"all:1\"]\nexpect = 65")
            .unwrap_err()
            .contains("at most 64")
    );
}

#[test]
fn names_are_not_numbers_and_can_be_replaced() {
    assert_eq!(load("name = \" db-1 \"").unwrap().name().as_str(), "db-1");
    assert!(load("name = \"12\"").unwrap_err().contains("not only digits"));
    let by_name = environment(&[
        ("QUORATE_DATA_DIR", "d"),
        ("QUORATE_JOIN", "a:1"),
        ("QUORATE_REPLACE", "db-1"),
    ]);
    let replacement = JoinRole::Replacement("db-1".parse().unwrap());
    assert!(matches!(by_name.load().unwrap().start_mode(), StartMode::Join { role, .. } if *role == replacement));
    assert!(
        load("join = [\"a:1\"]\nreplace = -1")
            .unwrap_err()
            .contains("name or the id")
    );
}

#[test]
fn loopback_address_with_peers_on_other_hosts_is_reported() {
    let is_certain = |text| {
        load(text)
            .unwrap()
            .check_reachability()
            .map_err(|problem| problem.is_certain)
    };
    assert_eq!(is_certain("peers = [\"127.0.0.2:1\", \"192.0.2.1:1\"]"), Err(true));
    assert_eq!(is_certain("join = [\"192.0.2.1:1\"]"), Err(true));
    // A proxy may forward to the port.
    assert_eq!(
        is_certain("join = [\"192.0.2.1:1\"]\nadvertise_peer = \"192.0.2.2:1\""),
        Err(false)
    );
    assert_eq!(
        is_certain("join = [\"192.0.2.1:1\"]\nlisten_peer = \"192.0.2.2:1\"\ninsecure = true"),
        Ok(())
    );
    assert_eq!(is_certain("peers = [\"127.0.0.2:1\", \"localhost:1\"]"), Ok(()));
}

#[test]
fn rejoin_needs_other_nodes() {
    assert!(load("rejoin = true\njoin = [\"a:1\"]").unwrap().rejoins());
    let error = load("rejoin = true\nbootstrap = true").unwrap_err();
    assert!(error.contains("requires --peers or --join"), "{error}");
}

#[test]
fn spare_joins_its_peers_and_invalid_settings_are_named() {
    let config = load("peers = ['a:1']\nspare = true\nzone = 'b'").unwrap();
    let StartMode::Join { role, .. } = config.start_mode() else {
        panic!("a spare must not create a cluster");
    };
    assert_eq!(*role, JoinRole::Spare);
    assert_eq!(config.zone().unwrap().as_str(), "b");
    assert_eq!(config.replace_after().as_secs(), 300);
    for (text, expected) in [
        ("spare = true\nlearner = true", "a learner never votes"),
        ("spare = true\nbootstrap = true", "must be a voter"),
        ("spare = true\npeers = ['127.0.0.1:7400']", "requires --join"),
        ("learner = true\njoin = ['a:1']\nreplace = 2", "role of the replaced"),
        ("zone = 'a b'", "zone"),
        ("replace_after = '1s'", "is too short"),
        ("replace_after = '3600'", "with a unit"),
        ("replace_after = '-5m'", "with a unit"),
    ] {
        let error = load(text).unwrap_err();
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn replacement_takes_precedence_over_spare() {
    let config = load("spare = true\njoin = ['a:1']\nreplace = 2").unwrap();
    let StartMode::Join { role, .. } = config.start_mode() else {
        panic!("a replacement must not create a cluster");
    };
    assert_eq!(*role, JoinRole::Replacement("2".parse().unwrap()));
}
