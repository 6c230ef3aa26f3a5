//! The files in `deploy` work: the tests start the binary as Docker and systemd would.

use std::{collections::BTreeMap, fs};

use quorate_tests::{Finished, Loopback, run, run_with};
use tempfile::TempDir;

use quorate_tests::tree;

const UNIT: &str = "deploy/quorate.service";
const MIRROR_UNIT: &str = "deploy/quorate-mirror@.service";

/// The path of the configuration that the unit uses, and that of the example in the repository.
const INSTALLED_CONFIG: &str = "/etc/quorate/quorate.toml";
const EXAMPLE_CONFIG: &str = "../deploy/quorate.toml";

/// The exit code for an invalid command line or configuration.
const USAGE: i32 = 2;

#[tokio::test]
async fn systemd_unit_starts_a_node_with_the_example_configuration() {
    let finished = start_unit(EXAMPLE_CONFIG, &["--check-config"]).await;
    finished.exited_with(0);
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn systemd_unit_stops_at_a_configuration_error_and_restarts_after_any_other_failure() {
    let unit = unit(UNIT);
    assert_eq!(unit["Restart"], "on-failure");
    assert_eq!(unit["StartLimitIntervalSec"], "0", "restarts are not limited");
    // `ExecStartPre` would fail first, and `RestartPreventExitStatus` does not apply to it.
    assert!(!unit.contains_key("ExecStartPre"));
    let stops_at = |finished: &Finished| {
        let code = finished
            .code()
            .expect("the process was not ended by a signal")
            .to_string();
        unit["RestartPreventExitStatus"].split(' ').any(|status| status == code)
    };

    let files = TempDir::with_prefix("quorate-test-").expect("a temporary directory can be made");
    let path = files.path().join("quorate.toml");
    let start = async |text: &str| {
        fs::write(&path, text).expect("the directory can be written");
        start_unit(path.to_str().expect("the path is valid UTF-8"), &[]).await
    };
    let finished = start("data_dirr = \"data\"\n").await;
    finished.assert_stderr_line(&["unknown key", "data_dirr"]);
    assert!(stops_at(&finished), "{finished:?}");

    let finished = start("data_dir = \"/dev/null\"\n").await;
    finished.assert_stderr_line(&["/dev/null"]);
    assert!(!stops_at(&finished), "{finished:?}");
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn mirror_unit_stops_at_invalid_options_and_restarts_while_a_side_is_unreachable() {
    let unit = unit(MIRROR_UNIT);
    assert_eq!(unit["Restart"], "on-failure");
    assert_eq!(unit["StartLimitIntervalSec"], "0", "restarts are not limited");
    assert_eq!(unit["RestartPreventExitStatus"], USAGE.to_string());
    let host = Loopback::claim();
    let [own, remote] = [7_300, 7_301].map(|port| host.port(port).to_string());
    for (options, stops) in [
        ("--standby".to_owned(), true),
        (format!("--from {remote} --timeout 100ms"), false),
        (format!("--to consul://{remote} --timeout 100ms"), false),
    ] {
        let command = unit["ExecStart"].replace("%i", "east");
        let command = command.replace("$MIRROR_OPTIONS", &options);
        let finished = run_with(command.split(' ').skip(1), &[("QUORATE_ENDPOINTS", &own)]).await;
        assert_ne!(finished.code(), Some(0), "{options}: {finished:?}");
        assert_eq!(finished.code() == Some(USAGE), stops, "{options}: {finished:?}");
    }
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn command_of_the_image_is_valid_alone_and_with_the_variables_of_a_cluster() {
    let dockerfile = tree::file("deploy/Dockerfile").text;
    let instructions = |name| dockerfile.lines().filter_map(move |line| line.strip_prefix(name));
    let command = instructions("CMD ").next().expect("the image has a command");
    let command: Vec<String> = serde_json::from_str(command).expect("a list of texts");
    let own = instructions("ENV ").collect::<Vec<_>>().join(" ");
    let advertised = "QUORATE_ADVERTISE_CLIENT=node-1:7300 QUORATE_ADVERTISE_PEER=node-1:7400";
    let open = format!("{advertised} QUORATE_INSECURE=true");
    for (variables, problem) in [
        (
            "QUORATE_MEMORY=true QUORATE_DATA_DIR= QUORATE_INSECURE=true".to_owned(),
            "",
        ),
        (format!("{advertised} QUORATE_JOIN=node-2:7400"), "insecure"),
        (format!("{open} QUORATE_JOIN=node-2:7400"), ""),
        (format!("{open} QUORATE_PEERS=node-2:7400 QUORATE_LEARNER=true"), ""),
        // Other nodes cannot connect to the loopback addresses of a cluster of one.
        (
            "QUORATE_PEERS=node-2:7400 QUORATE_INSECURE=true".to_owned(),
            "advertise",
        ),
        ("QUORATE_ADVERTISE_PEER=no/address".to_owned(), "QUORATE_ADVERTISE_PEER"),
    ] {
        let all = own.split(' ').chain(variables.split(' '));
        let all = all.filter_map(|variable| variable.split_once('='));
        let environment: Vec<_> = all.filter(|(name, _)| *name != "PATH").collect();
        let finished = run_with(
            command.iter().map(String::as_str).chain(["--check-config"]),
            &environment,
        )
        .await;
        let code = if problem.is_empty() { 0 } else { USAGE };
        let is_expected = finished.code() == Some(code) && finished.stderr.contains(problem);
        assert!(is_expected, "{variables}: {finished:?}");
    }
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn all_keys_of_the_example_configuration_are_valid_also_those_commented_out() {
    let files = TempDir::with_prefix("quorate-test-").expect("a temporary directory can be made");
    let path = files.path().join("quorate.toml");
    let check = async |text: &str| {
        fs::write(&path, text).expect("the directory can be written");
        run([
            "server",
            "--check-config",
            "--config",
            path.to_str().expect("the path is valid UTF-8"),
        ])
        .await
    };
    let shipped = tree::file("deploy/quorate.toml").text;
    check(&shipped).await.exited_with(0);
    let optional: Vec<&str> = shipped.lines().filter(|line| is_commented_key(line)).collect();
    assert!(optional.len() >= 5, "{optional:?}");
    for line in optional {
        let text = shipped.replace(line, line.trim_start_matches("# "));
        let finished = check(&text).await;
        // Some keys contradict others that are set, but none may be unknown or malformed.
        let is_known = !finished.stderr.contains("unknown key") && !finished.stderr.contains("TOML");
        assert!(
            is_known && matches!(finished.code(), Some(0 | 2)),
            "{line}: {finished:#?}"
        );
    }
    let finished = check(&format!("{shipped}\nno_such_key = 1\n")).await.exited_with(2);
    finished.assert_stderr_line(&["unknown key", "no_such_key"]);
}

/// Runs the command of the unit with another configuration file and additional arguments.
async fn start_unit(config: &str, more: &[&str]) -> Finished {
    let command = unit(UNIT)["ExecStart"].replace(INSTALLED_CONFIG, config);
    let arguments = command
        .strip_prefix("/usr/local/bin/quorate ")
        .expect("the command runs the binary");
    run(arguments.split(' ').chain(more.iter().copied())).await
}

/// The settings of a unit. If a setting is repeated, the last one counts.
fn unit(path: &str) -> BTreeMap<String, String> {
    let text = tree::file(path).text;
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    let settings = lines.filter_map(|line| line.split_once('='));
    settings
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect()
}

/// A line such as `# key = value`.
fn is_commented_key(line: &str) -> bool {
    let key = line.strip_prefix("# ").and_then(|rest| rest.split_once(" = "));
    key.is_some_and(|(key, _)| key.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_'))
}

#[test]
fn image_stores_the_secret_of_an_agent_in_its_volume() {
    let dockerfile = tree::file("deploy/Dockerfile").text;
    let volume = dockerfile.lines().find_map(|it| it.strip_prefix("VOLUME ")).unwrap();
    assert!(dockerfile.contains(&format!("ENV STATE_DIRECTORY={volume}\n")));
}
