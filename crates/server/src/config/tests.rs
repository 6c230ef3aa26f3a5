//! Tests of merged layers and of configuration errors.

use std::{ffi::OsStr, fs, os::unix::ffi::OsStrExt as _, path::PathBuf, time::Duration};

use quorate_storage::StorageEngine;

use super::{settings::Settings, *};

mod fuzz;
mod notation;
mod start;
mod tls;

/// The layers of a test.
#[derive(Default)]
struct Given {
    file: Option<&'static str>,
    environment: &'static [(&'static str, &'static str)],
    flags: ConfigOverrides,
}

impl Given {
    fn load(self) -> Result<Config, String> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("quorate.toml");
        if let Some(text) = self.file {
            fs::write(&path, text).unwrap();
        }
        let environment = self.environment.iter().copied().collect();
        Config::layered(self.file.map(|_| &*path), &environment, &self.flags)
            .map_err(|error| error.to_string().replace(path.to_str().unwrap(), "FILE"))
    }
}

fn file(text: &'static str) -> Given {
    Given {
        file: Some(text),
        ..Given::default()
    }
}

fn environment(environment: &'static [(&'static str, &'static str)]) -> Given {
    Given {
        environment,
        ..Given::default()
    }
}

fn flags(set: impl FnOnce(&mut ConfigOverrides)) -> Given {
    let mut flags = ConfigOverrides {
        data_dir: Some("data".to_owned()),
        ..ConfigOverrides::default()
    };
    set(&mut flags);
    Given {
        flags,
        ..Given::default()
    }
}

fn directory(path: &str) -> DataLocation {
    DataLocation::Directory {
        path: path.into(),
        engine: StorageEngine::Sled,
    }
}

#[test]
fn missing_values_have_their_defaults() {
    let config = flags(|_| ()).load().unwrap();
    assert_eq!(config.data_location(), &directory("data"));
    assert_eq!(config.start_mode(), &StartMode::ExistingData);
    assert_eq!(config.listeners().client().listen(), "127.0.0.1:7300".parse().unwrap());
    assert_eq!(
        config.listeners().peer().advertise(),
        &"127.0.0.1:7400".parse().unwrap()
    );
    assert_eq!(config.timing().heartbeat, Duration::from_millis(100));
    let reserve = config.limits().disk_reserve();
    assert_eq!((reserve.floor_bytes, reserve.ballast_bytes), (256 << 20, 64 << 20));
    assert_eq!(config.logging().format(), LogFormat::Text);
}

#[test]
fn flags_override_the_environment_which_overrides_the_file() {
    let config = Given {
        file: Some("data_dir = \"file\"\nheartbeat_ms = 50\nlog_format = \"json\"\nlisten_peer = \"127.0.0.1:1\"\n"),
        environment: &[("QUORATE_DATA_DIR", "environment"), ("QUORATE_HEARTBEAT_MS", "60")],
        flags: ConfigOverrides {
            data_dir: Some("flag".into()),
            ..ConfigOverrides::default()
        },
    };
    let config = config.load().unwrap();
    assert_eq!(config.data_location(), &directory("flag"));
    assert_eq!(config.timing().heartbeat, Duration::from_millis(60));
    assert_eq!(config.logging().format(), LogFormat::Json);
    assert_eq!(config.listeners().peer().listen(), "127.0.0.1:1".parse().unwrap());
    assert_eq!(config.listeners().client().listen(), "127.0.0.1:7300".parse().unwrap());
}

#[test]
fn environment_variables_set_every_type_of_value() {
    let config = environment(&[
        ("QUORATE_DATA_DIR", "42"),
        ("QUORATE_JOIN", "a:1, b:2"),
        ("QUORATE_LEARNER", "true"),
        ("QUORATE_MEMORY", ""),
        ("QUORATE_CLIENT_CONNECTIONS_MAX", "7"),
        ("QUORATE_ENDPOINTS", "used by client commands"),
    ]);
    let config = config.load().unwrap();
    assert_eq!(config.data_location(), &directory("42"));
    let members = vec!["a:1".parse().unwrap(), "b:2".parse().unwrap()];
    assert_eq!(
        config.start_mode(),
        &StartMode::Join {
            members,
            role: JoinRole::Learner
        }
    );
    assert_eq!(config.limits().client_connections_max(), 7);
}

#[test]
fn node_can_join_as_a_replacement() {
    let successor = |config: &Config| match config.start_mode() {
        StartMode::Join { role, .. } => role.clone(),
        other @ (StartMode::Bootstrap(_) | StartMode::ExistingData) => panic!("{other:?}"),
    };
    let three = JoinRole::Replacement("3".parse().unwrap());
    let flagged = flags(|flags| (flags.join, flags.replace) = (Some(vec!["a:1".to_owned()]), Some("3".to_owned())));
    assert_eq!(successor(&flagged.load().unwrap()), three);
    let from_environment = environment(&[
        ("QUORATE_DATA_DIR", "data"),
        ("QUORATE_JOIN", "a:1"),
        ("QUORATE_REPLACE", "3"),
    ]);
    assert_eq!(successor(&from_environment.load().unwrap()), three);

    for text in [
        "data_dir = \"data\"\nreplace = 3\n",
        "data_dir = \"data\"\nbootstrap = true\nreplace = 3\n",
        "data_dir = \"data\"\njoin = [\"a:1\"]\nlearner = true\nreplace = 3\n",
    ] {
        let refused = file(text).load().unwrap_err();
        assert!(refused.contains("replace"), "{text}: {refused}");
    }
}

#[test]
fn own_address_is_removed_from_lists_of_peers() {
    let list = || {
        Some(vec![
            "127.0.0.1:7400".to_owned(),
            "node-2:7400".to_owned(),
            "node-2:7400".to_owned(),
        ])
    };
    let config = flags(|flags| flags.join = list()).load().unwrap();
    let members = vec!["node-2:7400".parse().unwrap()];
    assert_eq!(
        config.start_mode(),
        &StartMode::Join {
            members: members.clone(),
            role: JoinRole::Voter
        }
    );

    let config = file("memory = true\nbootstrap = true\npeers = [\"127.0.0.1:7400\", \"node-2:7400\"]\n")
        .load()
        .unwrap();
    assert_eq!(
        config.start_mode(),
        &StartMode::Bootstrap(Formation {
            peers: members,
            lists_itself: true,
            rule: BootstrapRule::Force
        })
    );
}

/// Asserts that loading fails with a one-line error that contains `message`.
#[track_caller]
fn assert_rejected(given: Given, message: &str) {
    let refused = given.load().unwrap_err();
    assert_eq!(refused.lines().count(), 1, "the error is not one line: {refused}");
    assert!(refused.contains(message), "{refused:?} does not contain {message:?}");
}

#[test]
fn storage_engine_can_be_selected() {
    let config = file("data_dir = \"data\"\nstorage_engine = \"segments\"\n")
        .load()
        .unwrap();
    let segments = DataLocation::Directory {
        path: "data".into(),
        engine: StorageEngine::Segments,
    };
    assert_eq!(config.data_location(), &segments);
    assert_rejected(
        file("data_dir = \"data\"\nstorage_engine = \"rocks\"\n"),
        "storage_engine in file FILE: \"rocks\" is not allowed; it is sled or segments",
    );
}

#[test]
fn unknown_key_is_rejected_with_a_suggestion() {
    assert_rejected(
        file("data_dirr = \"x\"\n"),
        "unknown key \"data_dirr\" in file FILE; did you mean data_dir?",
    );
    assert_rejected(
        file("[raft]\nx = 1\n"),
        "unknown key \"raft\" in file FILE; valid keys are name, zone, data_dir, memory,",
    );
}

#[test]
fn unknown_variable_is_only_a_warning() {
    let config = environment(&[("QUORATE_DATA_DIR", "data"), ("QUORATE_LOGLEVEL", "debug")]);
    let config = config.load().unwrap();
    let warning = config.unknown_variables()[0].to_string();
    assert!(warning.contains("QUORATE_LOGLEVEL has no effect"), "{warning}");
}

#[test]
fn variable_that_is_not_utf_8_is_rejected() {
    let environment = [("QUORATE_DATA_DIR", OsStr::from_bytes(b"d\xE9"))]
        .into_iter()
        .collect();
    let refused = Config::layered(None, &environment, &ConfigOverrides::default()).unwrap_err();
    assert_eq!(
        refused.to_string(),
        "data_dir in environment variable QUORATE_DATA_DIR: it is not valid UTF-8"
    );
}

#[test]
fn file_with_byte_order_mark_and_windows_line_breaks_is_accepted() {
    let config = file("\u{feff}# Saved by Notepad\r\nmemory = true\r\nbootstrap = true\r\n");
    assert_eq!(config.load().unwrap().data_location(), &DataLocation::Memory);
}

#[test]
fn addresses_accept_urls_spaces_and_final_dots() {
    let config = environment(&[
        ("QUORATE_DATA_DIR", "data"),
        ("QUORATE_INSECURE", "true"),
        ("QUORATE_LISTEN_CLIENT", " 0.0.0.0:7300 "),
        (
            "QUORATE_ADVERTISE_CLIENT",
            "http://web.default.svc.cluster.local.:7300/",
        ),
        ("QUORATE_ADVERTISE_PEER", "shop_node_1:7400"),
        ("QUORATE_PEERS", "shop_node_1:7400, http://shop_node_2:7400/"),
    ]);
    let config = config.load().unwrap();
    let advertised = config.listeners().client().advertise().to_string();
    assert_eq!(advertised, "web.default.svc.cluster.local:7300");
    assert_eq!(config.start_mode().peers(), ["shop_node_2:7400".parse().unwrap()]);
}

#[test]
fn missing_or_malformed_file_is_rejected() {
    let missing = Config::layered(
        Some(&PathBuf::from("/nowhere/quorate.toml")),
        &Environment::default(),
        &ConfigOverrides::default(),
    );
    let message = missing.unwrap_err().to_string();
    assert_eq!(
        message,
        "cannot read the configuration file /nowhere/quorate.toml: No such file or directory (os error 2)"
    );
    assert_rejected(file("memory = true\nbootstrap = \n"), "FILE:2: not valid TOML: ");
}

#[test]
fn value_of_the_wrong_type_is_rejected_with_its_layer() {
    assert_rejected(
        file("memory = 1\n"),
        "memory in file FILE: expected true or false, got 1",
    );
    assert_rejected(
        file("listen_client = 7300\n"),
        "listen_client in file FILE: expected a string in quotes, got 7300",
    );
    assert_rejected(
        file("join = 1\n"),
        "join in file FILE: expected a list of strings, got 1",
    );
    assert_rejected(
        file("heartbeat_ms = -1\n"),
        "heartbeat_ms in file FILE: expected a number of milliseconds, or a duration such as \"100ms\" or \"1.5s\", got -1",
    );
    let typo = environment(&[("QUORATE_HEARTBEAT_MS", "fast")]);
    assert_rejected(
        typo,
        "heartbeat_ms in environment variable QUORATE_HEARTBEAT_MS: expected a number of milliseconds, or a duration such as \
         \"100ms\" or \"1.5s\", got string \"fast\"",
    );
}

#[test]
fn invalid_address_is_rejected() {
    let listen = |address: &str| flags(|flags| flags.listen_client = Some(address.into()));
    assert_rejected(
        listen("localhost:7300"),
        "flag --listen-client: \"localhost:7300\" is not an IP address and a port, such as 127.0.0.1:7300",
    );
    assert_rejected(listen("::1:7300"), "\"::1:7300\" is not an IP address and a port");
    assert_rejected(
        listen("127.0.0.1:65536"),
        "\"127.0.0.1:65536\" is not an IP address and a port",
    );
    assert_rejected(listen("127.0.0.1:0"), "flag --listen-client: \"127.0.0.1:0\": ");
    assert_rejected(
        listen("0.0.0.0:7300"),
        "others cannot connect to: set --advertise-client",
    );
    assert_rejected(listen("[::]:7300"), "set --advertise-client");
    let peer = flags(|flags| flags.listen_peer = Some("0.0.0.0:7400".into()));
    assert_rejected(
        peer,
        "listen_peer in flag --listen-peer: 0.0.0.0:7400 stands for all addresses of this host",
    );

    let advertise = |address: &str| flags(|flags| flags.advertise_peer = Some(address.into()));
    assert_rejected(
        advertise("7400"),
        "advertise_peer in flag --advertise-peer: \"7400\" is not a host or host:port",
    );
    assert_rejected(advertise("0.0.0.0:7400"), "0.0.0.0 stands for every address of a host");
    assert_rejected(advertise("224.0.0.1:7400"), "224.0.0.1 is a multicast address");
    assert_rejected(
        environment(&[("QUORATE_JOIN", "a:1,b:x"), ("QUORATE_DATA_DIR", "d")]),
        "join in environment variable QUORATE_JOIN: \"b:x\"",
    );
    assert_rejected(
        file("memory = true\nbootstrap = true\npeers = [\"\"]\n"),
        "peers in file FILE: \"\" is not a host or host:port",
    );
}

#[test]
fn identical_listeners_are_rejected() {
    let one = flags(|flags| flags.listen_client = Some("127.0.0.1:7400".into()));
    assert_rejected(
        one,
        "--listen-client and listen_peer in the defaults are both 127.0.0.1:7400: use a different port",
    );
    let advertised = flags(|flags| {
        flags.advertise_client = Some("node:1".into());
        flags.advertise_peer = Some("node:1".into());
    });
    assert_rejected(advertised, "--advertise-client and --advertise-peer are both node:1");
}

#[test]
fn contradictory_values_are_rejected() {
    assert_rejected(Given::default(), "no data location: use --data-dir, or --memory");
    assert_rejected(file("data_dir = \" \"\n"), "data_dir in file FILE: the path is empty");
    let both_layers = Given {
        file: Some("data_dir = \"x\"\n"),
        ..flags(|flags| {
            flags.data_dir = None;
            flags.memory = Some(true);
        })
    };
    assert_rejected(
        both_layers,
        "data_dir in file FILE and --memory conflict: use only one of them",
    );
    assert_rejected(
        environment(&[("QUORATE_MEMORY", "true")]),
        "QUORATE_MEMORY requires --peers, --bootstrap or --join",
    );
    let both_starts = flags(|flags| {
        flags.bootstrap = Some(true);
        flags.join = Some(vec!["node:1".to_owned()]);
    });
    assert_rejected(
        both_starts,
        "--bootstrap and --join conflict: the first node bootstraps the cluster",
    );
    let itself = flags(|flags| flags.join = Some(vec!["127.0.0.1:7400".to_owned()]));
    assert_rejected(itself, "join in flag --join: it contains only this node");
    let learner = flags(|flags| {
        flags.bootstrap = Some(true);
        flags.learner = Some(true);
    });
    assert_rejected(
        learner,
        "--bootstrap and --learner conflict: the first member of a cluster must be a voter",
    );
}

#[test]
fn datacenter_that_is_no_label_is_rejected() {
    for name in ["", "eu.west", "service", "_tcp"] {
        let text = format!("memory = true\nbootstrap = true\ndatacenter = '{name}'\n");
        assert_rejected(file(text.leak()), "cannot be a part of DNS names");
    }
}

#[test]
fn numbers_out_of_range_are_rejected() {
    assert_rejected(
        file("memory = true\nbootstrap = true\nheartbeat_ms = 9\n"),
        "heartbeat_ms in file FILE: 9 is too short; the minimum is 10",
    );
    assert_rejected(
        file("memory = true\nbootstrap = true\nelection_timeout_min_ms = 299\n"),
        "299 is too short; the minimum is 3 × heartbeat_ms = 300",
    );
    for max in ["election_timeout_max_ms = 500\n", "election_timeout_max_ms = 60001\n"] {
        let text = format!("memory = true\nbootstrap = true\n{max}");
        assert_rejected(
            file(text.leak()),
            "it must be more than election_timeout_min_ms = 500 and at most 60000",
        );
    }
    for entries in [
        "snapshot_every_entries = 99\n",
        "snapshot_every_entries = 10000001\n",
        "snapshot_every_bytes = 1048575\n",
        "snapshot_every_bytes = 17179869185\n",
        "log_keep_entries = 10000001\n",
        "timeline_age_ms = 59999\n",
        "timeline_bytes_max = 1048575\n",
        "timeline_bytes_max = 4294967297\n",
    ] {
        let text = format!("memory = true\nbootstrap = true\n{entries}");
        assert_rejected(file(text.leak()), " in file FILE: ");
    }
    for connections in ["client_connections_max = 0\n", "client_connections_max = 1000001\n"] {
        let text = format!("memory = true\nbootstrap = true\n{connections}");
        assert_rejected(file(text.leak()), "is not in the range 1–1000000");
    }
    assert_rejected(
        file("memory = true\nbootstrap = true\ndisk_ballast_bytes = 17179869185\n"),
        "disk_ballast_bytes in file FILE: 17179869185 is not in the range 0–17179869184",
    );
}

#[test]
fn client_threads_default_to_one_less_than_the_processors() {
    let threads = |line: &str| {
        let text = format!("memory = true\nbootstrap = true\n{line}");
        file(text.leak()).load().unwrap().limits().client_threads().get()
    };
    assert_eq!(threads("client_threads = 7\n"), 7);
    let processors = std::thread::available_parallelism().unwrap().get();
    assert_eq!(threads(""), (processors - 1).max(1));
    assert_rejected(
        file("memory = true\nbootstrap = true\nclient_threads = 1025\n"),
        "client_threads in file FILE: 1025 is not in the range 1–1024; 0 selects the default",
    );
}

#[test]
fn invalid_log_settings_are_rejected() {
    assert_rejected(
        flags(|flags| flags.log_format = Some("xml".into())),
        "flag --log-format: expected text or json, got \"xml\"",
    );
    assert_rejected(
        flags(|flags| flags.log_level = Some("loud=noise".into())),
        "flag --log-level: \"loud=noise\" is not a valid filter; use error,",
    );
    assert_rejected(
        flags(|flags| flags.log_level = Some(" ".into())),
        "is not a valid filter",
    );
}

#[test]
fn filter_for_openraft_overrides_the_default_one() {
    let default_raft = flags(|flags| flags.log_level = Some("debug".into())).load().unwrap();
    assert!(default_raft.logging().filter().to_string().contains("openraft=error"));
    assert!(
        default_raft
            .logging()
            .filter()
            .to_string()
            .contains("openraft::storage::callback=off")
    );
    let explicit_raft = flags(|flags| flags.log_level = Some("info,openraft=debug".into()))
        .load()
        .unwrap();
    let filter = explicit_raft.logging().filter().to_string();
    assert!(
        filter.contains("openraft=debug") && !filter.contains("openraft=error") && !filter.contains("=off"),
        "{filter}"
    );
}

#[test]
fn example_file_is_valid_and_contains_every_default() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/quorate.toml");
    let example = fs::read_to_string(path).unwrap();
    let config = Config::layered(
        Some(path.as_ref()),
        &Environment::default(),
        &ConfigOverrides::default(),
    )
    .unwrap();
    assert_eq!(config.data_location(), &directory("/var/lib/quorate"));

    // A line such as `# key = value` shows a key that has no default, or shows its default for information.
    let shown = |key: &str| {
        let line = example
            .lines()
            .find(|line| line.trim_start_matches("# ").starts_with(&format!("{key} = ")));
        line.unwrap_or_else(|| panic!("{key} is missing from the example"))
            .to_owned()
    };
    let defaults = figment::value::Value::serialize(Settings::default())
        .unwrap()
        .into_dict()
        .unwrap();
    for (key, default) in defaults {
        let line = shown(&key);
        if let Some(default) = default.as_str() {
            assert_eq!(line, format!("{key} = {default:?}"));
        } else if let Some(default) = default.to_u128() {
            assert_eq!(line.replace('_', ""), format!("{} = {default}", key.replace('_', "")));
        } else {
            assert!(
                line.starts_with("# ") || key == "data_dir",
                "{line} would change a default"
            );
        }
        if key == "probe_refuse" {
            assert_eq!(line, format!("# {key} = {:?}", Settings::default().probe_refuse));
        }
    }
}

#[test]
fn denied_networks_replace_the_default_ones() {
    let defaults = file("memory = true\nbootstrap = true\n").load().unwrap();
    let refuses = |config: &Config, ip: &str| config.probes().policy().refused_by(ip.parse().unwrap()).is_some();
    assert!(refuses(&defaults, "169.254.169.254") && !refuses(&defaults, "10.0.0.1"));
    assert_eq!(defaults.probes().ca_file(), None);
    let own = file("memory = true\nbootstrap = true\nprobe_refuse = [\"10.0.0.0/8\"]\nprobe_ca_file = \"ca.pem\"\n");
    let own = own.load().unwrap();
    assert!(!refuses(&own, "169.254.169.254") && refuses(&own, "10.0.0.1"));
    assert_eq!(own.probes().ca_file(), Some(Path::new("ca.pem")));
    assert_rejected(
        file("memory = true\nbootstrap = true\nprobe_refuse = [\"10.0.0\"]\n"),
        "probe_refuse in file FILE: invalid network: \"10.0.0\" is not an address, a slash and a prefix length",
    );
}

#[test]
fn allowed_networks_are_exceptions_from_the_denied_ones() {
    let refuses = |config: &Config, ip: &str| config.probes().policy().refused_by(ip.parse().unwrap()).is_some();
    let defaults = file("memory = true\nbootstrap = true\n").load().unwrap();
    assert!(refuses(&defaults, "127.0.0.1") && refuses(&defaults, "::1"));
    let own = file("memory = true\nbootstrap = true\nprobe_allow = [\"127.0.0.0/8\"]\n");
    let own = own.load().unwrap();
    assert!(!refuses(&own, "127.0.0.1") && refuses(&own, "::1"));
    assert_rejected(
        file("memory = true\nbootstrap = true\nprobe_allow = [\"localhost\"]\n"),
        "probe_allow in file FILE: invalid network: \"localhost\" is not an address, a slash and a prefix length",
    );
}

#[test]
fn unusable_files_for_access_are_rejected_with_advice() {
    for (line, expected) in [
        (
            "admin_token_file = \"/nonexistent/token\"",
            "admin_token_file in file FILE: /nonexistent/token: the file does not exist: create it",
        ),
        (
            "audit_file = \"/nonexistent/audit.log\"",
            "audit_file in file FILE: /nonexistent/audit.log: its directory does not exist: create it",
        ),
        ("audit_file = \"data/audit.log\"", "use another directory"),
        ("audit_file = \"/\"", "not the path of a file"),
        ("audit_file = \"\"", "not the path of a file"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("quorate.toml");
        fs::write(&path, format!("data_dir = \"data\"\n{line}\n")).unwrap();
        let loaded = Config::layered(Some(&path), &Environment::default(), &ConfigOverrides::default());
        let problem = loaded.unwrap_err().to_string().replace(path.to_str().unwrap(), "FILE");
        assert!(problem.contains(expected), "{problem}");
    }
    assert!(file("data_dir = \"data\"\naudit_file = \"audit.log\"\n").load().is_ok());
}
