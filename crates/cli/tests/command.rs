//! Runs the binary without a cluster: exit codes, one-line errors and help.

#![expect(clippy::unwrap_used, reason = "a failed unwrap in a helper fails the test")]

use std::{
    fs::File,
    net::Ipv4Addr,
    process::{Command, Output, Stdio},
};

/// The command in an environment without configuration variables.
fn command(line: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("QUORATE_")) {
        command.env_remove(name);
    }
    command.args(line.split_whitespace()).stdin(Stdio::null());
    command
}

fn quorate(line: &str) -> Output {
    command(line).output().unwrap()
}

/// Checks the exit code, and that stderr is one line that contains all `parts`.
#[track_caller]
fn check(line: &str, code: i32, parts: &[&str]) {
    let output = quorate(line);
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(code), "{line}: {stderr}");
    assert_eq!(stderr.lines().count(), 1, "{line}: {stderr}");
    assert!(stderr.starts_with("quorate: "), "{line}: {stderr}");
    for part in parts {
        assert!(stderr.contains(part), "{line}: {stderr}");
    }
    assert!(
        output.stdout.is_empty(),
        "{line}: the failed command printed a result on stdout"
    );
}

/// A port that refuses connections.
fn closed_port() -> u16 {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
    let port = socket.local_addr().unwrap().port();
    // Keeps the port until the process ends, so that no other test can listen on it.
    std::mem::forget(socket);
    port
}

#[test]
fn secret_in_place_of_a_path_is_never_printed() {
    let key = "-----BEGIN PRIVATE KEY-----\ns3cret\n-----END PRIVATE KEY-----";
    let directory = tempfile::tempdir().unwrap();
    let in_directory = |line: &str| {
        let mut command = command(line);
        command.current_dir(directory.path());
        command
    };
    for line in ["tls ca --dir .", "tls issue server --dir . localhost"] {
        assert!(in_directory(line).output().unwrap().status.success(), "{line}");
    }
    let client = "services --tls-ca-file ca.pem --client-cert-file server.pem";
    let server = "server --memory --bootstrap";
    for secret in ["qrt_0123456789ab_s3cret", "s3cret0123456789abcdef0123456789", key] {
        let with_flag = |line: &str| in_directory(line).arg(secret).output().unwrap();
        let with_variable = |line: &str, name: &str| {
            let mut command = in_directory(line);
            if name == "QUORATE_TLS_KEY_FILE" {
                command.env("QUORATE_TLS_CERT_FILE", "server.pem");
            }
            command.env(name, secret).output().unwrap()
        };
        for output in [
            with_flag("services --token-file"),
            with_flag(&format!("{client} --client-key-file")),
            with_variable("services", "QUORATE_TOKEN_FILE"),
            with_variable(client, "QUORATE_CLIENT_KEY_FILE"),
            with_variable(server, "QUORATE_ADMIN_TOKEN_FILE"),
            with_variable(server, "QUORATE_DNS_TOKEN_FILE"),
            with_variable(server, "QUORATE_CONSUL_TOKEN_FILE"),
            with_variable(server, "QUORATE_EUREKA_TOKEN_FILE"),
            with_variable(server, "QUORATE_TLS_KEY_FILE"),
        ] {
            let stderr = String::from_utf8(output.stderr).unwrap();
            assert!(
                !stderr.contains("s3cret") && stderr.contains("write the secret to a file"),
                "{stderr}"
            );
        }
        for name in ["QUORATE_TOKEN_FILE", "QUORATE_CLIENT_KEY_FILE"] {
            let help = String::from_utf8(with_variable("--help", name).stdout).unwrap();
            assert!(help.contains(name) && !help.contains("s3cret"), "{help}");
        }
    }
}

#[test]
fn invalid_usage_exits_with_2() {
    check("", 2, &["--help"]);
    check("frobnicate", 2, &["frobnicate"]);
    check("services --timeout 5", 2, &["--timeout", "5s"]);
    check(
        "register payments --id a --address 10.0.0.1 --port 65536",
        2,
        &["--port", "1–65535"],
    );
    check(
        "register payments --id a --address h --port 1 --meta k=1 --meta k=2",
        2,
        &["--meta", "given twice"],
    );
    check("watch payments --from 42", 2, &["--from", "7:42"]);
    check("watch payments --prefix pay", 2, &["--prefix", "SERVICE"]);
    check("server", 2, &["--data-dir", "--memory"]);
    check("services --tls-ca-file /nowhere/ca.crt", 2, &["/nowhere/ca.crt"]);
    check(
        "services --endpoints http://a:1,https://b:1",
        2,
        &["http://", "https://"],
    );
    check("services --token-file /nowhere/a.token", 2, &["/nowhere/a.token"]);
    for (flags, part) in [
        ("--leases 18446744073709551615", "--leases"),
        ("--leases 10000001", "1..=10000000"),
        ("--leases 0", "--leases"),
        ("--seconds 0", "1..=86400"),
        ("--find-max --most 0", "--most"),
        (
            "--find-max --leases 200 --most 100",
            "--most 100 is less than --leases 200",
        ),
    ] {
        check(&format!("bench hold {flags}"), 2, &[part]);
    }
    for (flags, part) in [
        ("--watchers 0", "1..=100000"),
        ("--watchers 100001", "1..=100000"),
        ("--frozen 100001", "0..=100000"),
        ("--connections 0", "1..=100000"),
        ("--instances 0", "1..=10000"),
        ("--seconds 0", "1..=86400"),
        ("--interval 0ms", "500ms"),
    ] {
        check(&format!("bench watch {flags}"), 2, &[part]);
    }
    check(
        "server --config /nowhere/quorate.toml --check-config",
        2,
        &["/nowhere/quorate.toml"],
    );
}

#[test]
fn tls_commands_report_the_reason_in_one_line() {
    check("tls issue server", 2, &["missing HOST"]);
    check("tls issue server 0.0.0.0:7300", 2, &["every address of a host"]);
    check("tls issue client ../ca", 2, &["../ca"]);
    check("tls ca --valid-for 10", 2, &["90d"]);
    check(
        "tls issue peer --dir /nowhere",
        1,
        &["/nowhere/ca.pem", "quorate tls ca"],
    );
    check("tls show /nowhere/ca.pem", 1, &["/nowhere/ca.pem"]);
    check("tls ca --dir /dev/null/tls", 1, &["cannot write /dev/null/tls"]);
}

#[test]
fn unreachable_member_exits_with_4() {
    let port = closed_port();
    for verb in [
        "services",
        "status",
        "drain payments --id a",
        "register payments --id a --address h --port 1",
    ] {
        check(
            &format!("{verb} --endpoints 127.0.0.1:{port}"),
            4,
            &[&port.to_string(), "refused", "--endpoints"],
        );
    }
}

#[test]
fn watch_of_an_unreachable_member_exits_with_4() {
    let port = closed_port();
    let endpoint = format!("127.0.0.1:{port}");
    let line = format!("watch payments --timeout 100ms --endpoints {endpoint}");
    check(&line, 4, &["no member responded", "100.0ms", "--endpoints", &endpoint]);
}

#[test]
fn help_and_version_go_to_stdout() {
    for line in [
        "--help",
        "--version",
        "help",
        "version",
        "resolve --help",
        "completion bash",
    ] {
        let output = quorate(line);
        assert!(
            output.status.success() && output.stderr.is_empty(),
            "{line}: {output:?}"
        );
        assert!(String::from_utf8(output.stdout).unwrap().contains("quorate"), "{line}");
    }
}

#[test]
#[cfg(target_os = "linux")]
fn unwritable_output_exits_with_1() {
    for line in ["--help", "completion bash"] {
        let full = File::options().write(true).open("/dev/full").unwrap();
        let output = command(line).stdout(full).output().unwrap();
        let stderr = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(1), "{line}: {stderr}");
        assert!(
            stderr.starts_with("quorate: cannot write the output"),
            "{line}: {stderr}"
        );
    }
}

#[test]
fn valid_configuration_is_confirmed() {
    let output = quorate("server --memory --bootstrap --check-config");
    assert!(output.status.success(), "{output:?}");
    assert_eq!(
        String::from_utf8(output.stdout).unwrap(),
        "the configuration is valid\n"
    );
}

#[test]
fn misspelled_environment_variables_are_named_on_stderr() {
    for (line, name, suggestion) in [
        (
            "server --memory --bootstrap --check-config",
            "QUORATE_LOGLEVEL",
            "QUORATE_LOG_LEVEL",
        ),
        ("services --timeout 1ms", "QUORATE_ENDPOINT", "QUORATE_ENDPOINTS"),
    ] {
        let output = command(line).env(name, "x").output().unwrap();
        let stderr = String::from_utf8(output.stderr).unwrap();
        let warning = format!("{name} has no effect: there is no such setting; did you mean {suggestion}?");
        assert!(stderr.contains(&warning), "{line}: {stderr}");
    }
}

#[test]
fn server_does_not_start_if_its_parent_has_exited() {
    check("server --memory --bootstrap --die-with-parent 1", 1, &["parent"]);
}
