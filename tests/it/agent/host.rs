//! Changes of the host under `quorate agent` and `quorate run`, in namespaces of their own.

use std::{env, fs, net::TcpListener, os::unix::fs::symlink, path::Path, time::Duration};

use quorate_client::Client;
use quorate_model::Liveness;
use quorate_tests::{Cluster, Process, Proxy, SETTLED_WITHIN, TrafficMode, ensure, eventually, missing, run, skip};
use rustix::process::Signal;
use tokio::process::Command;

use super::{
    directory::{agent, stop},
    new_directory, next_live_endpoint, set_mode, wait_for_liveness, wait_for_log, write,
};

const ISOLATED: &str = "AGENT_TEST_IS_ISOLATED";
const ENDPOINTS: &str = "--endpoints=10.77.0.1:7301";

/// Returns true within new network, mount and UTS namespaces. Outside, runs the test there.
async fn is_isolated(test: &str) -> bool {
    if env::var_os(ISOLATED).is_some() {
        shell("ip link set lo up").await;
        return true;
    }
    if let Some(problem) = missing(&["unshare", "ip", "mount", "hostname"]) {
        skip(&problem);
        return false;
    }
    let mut command = Command::new("unshare");
    command
        .args(["--net", "--mount", "--uts"])
        .arg(env::current_exe().unwrap());
    command.args(["--ignored", "--exact", &format!("agent::host::{test}")]);
    let output = command.env(ISOLATED, "1").kill_on_drop(true).output().await.unwrap();
    let report = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && report.contains(" 1 passed"), "{report}");
    false
}

async fn shell(script: &str) {
    let status = Command::new("sh").args(["-ec", script]).status().await.unwrap();
    assert!(status.success(), "{script}");
}

/// Makes `10.77.0.NEW` the source of the route to the member.
async fn add_address(new: u8) {
    let route = format!("ip route replace table local local 10.77.0.1 dev lo src 10.77.0.{new}");
    shell(&format!("ip addr add 10.77.0.{new}/32 dev lo; {route}")).await;
}

async fn change_address(old: u8, new: u8) {
    add_address(new).await;
    shell(&format!("ip addr del 10.77.0.{old}/32 dev lo")).await;
}

fn member(files: &Path, advertised: &str) -> Process {
    let listeners = "--insecure --listen-client=0.0.0.0:7301 --listen-peer=127.0.0.1:7302";
    let line = format!(
        "server --bootstrap {listeners} --advertise-client={advertised} --data-dir={}/data",
        files.display()
    );
    Process::start(files, "member", line.split(' '))
}

async fn wait_for_instance(service: &str, words: &[&str]) {
    eventually(SETTLED_WITHIN, &format!("{service} has {words:?}"), async || {
        let output = run(["instances", service, ENDPOINTS]).await.stdout;
        ensure(words.iter().all(|word| output.contains(*word)), output)
    })
    .await;
}

#[tokio::test]
#[ignore = "long: clients"]
async fn instances_follow_a_new_address_and_stay_drained() {
    if !is_isolated("instances_follow_a_new_address_and_stay_drained").await {
        return;
    }
    shell("ip addr add 10.77.0.1/32 dev lo; ip addr add 10.77.0.2/32 dev lo").await;
    change_address(2, 5).await;
    let (files, directory) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let start = |name: &str, line: &str| Process::start(files.path(), name, line.split(' '));
    write(directory.path(), "db.hcl", r#"service { name = "db", port = 1 }"#);
    let agent = format!("agent --ttl=6s {ENDPOINTS} {}", directory.path().display());
    let mut first = start("first", &agent);
    // The route to the member appears after the start of the agent.
    wait_for_log(&first, "retrying").await;
    add_address(10).await;
    let _member = member(files.path(), "10.77.0.1:7301");
    let flags = "--service=web --port=8080 --check-tcp";
    write(files.path(), "server", "echo started >&2; exec sleep 600");
    let wrapper = start(
        "run",
        &format!("run {flags} {ENDPOINTS} -- sh {}/server", files.path().display()),
    );
    wait_for_log(&wrapper, "started").await;
    let _listener = TcpListener::bind("0.0.0.0:8080").unwrap();
    wait_for_instance("db", &["10.77.0.10:1"]).await;
    wait_for_instance("web", &["10.77.0.10:8080"]).await;
    run(["drain", "--address=10.77.0.10", ENDPOINTS]).await.exited_with(0);

    // The interface restarts, and another one has the route meanwhile.
    change_address(10, 15).await;
    wait_for_instance("web", &["10.77.0.15:8080"]).await;
    add_address(10).await;
    wait_for_instance("web", &["10.77.0.10:8080"]).await;
    wait_for_instance("db", &["10.77.0.10:1"]).await;

    change_address(10, 20).await;
    wait_for_instance("db", &["10.77.0.20:1", "draining"]).await;
    wait_for_instance("web", &["10.77.0.20:8080", "draining"]).await;
    first.kill();
    write(directory.path(), "db.hcl", r#"service { name = "db", port = 2 }"#);
    let mut restarted = start("restarted", &agent);
    wait_for_instance("db", &["10.77.0.20:2", "draining"]).await;
    assert!(!restarted.log().contains("cannot write"), "{}", restarted.log());
    restarted.kill();
    change_address(20, 30).await;
    let _second = start("second", &agent);
    wait_for_instance("db", &["10.77.0.30:2", "draining"]).await;
}

/// A member at 10.77.0.1, and an agent that has registered `db` at 10.78.0.10 of the interface `one`.
async fn agent_on_an_interface(files: &Path) -> [Process; 2] {
    shell("ip addr add 10.77.0.1/32 dev lo; ip link add one up type veth peer name two; ip link set two up").await;
    shell("ip addr add 10.78.0.10/24 dev one; ip route replace table local local 10.77.0.1 dev lo src 10.78.0.10")
        .await;
    let (member, directory) = (member(files, "10.77.0.1:7301"), files.join("services"));
    fs::create_dir(&directory).unwrap();
    write(&directory, "db.hcl", r#"service { name = "db", port = 1 }"#);
    let line = format!("agent --ttl=3s {ENDPOINTS} {}", directory.display());
    let agent = Process::start(files, "agent", line.split(' '));
    wait_for_instance("db", &["10.78.0.10:1"]).await;
    [member, agent]
}

#[tokio::test]
#[ignore = "long: clients"]
async fn address_is_replaced_while_its_link_is_down() {
    if !is_isolated("address_is_replaced_while_its_link_is_down").await {
        return;
    }
    let files = tempfile::tempdir().unwrap();
    let _running = agent_on_an_interface(files.path()).await;
    // Without its peer, the interface has no carrier.
    for interface in ["one", "two"] {
        shell(&format!("ip link set {interface} down")).await;
        add_address(20).await;
        wait_for_instance("db", &["10.77.0.20:1"]).await;
        let route = "ip route replace table local local 10.77.0.1 dev lo src 10.78.0.10";
        shell(&format!("ip link set {interface} up; {route}")).await;
        wait_for_instance("db", &["10.78.0.10:1"]).await;
        shell("ip addr del 10.77.0.20/32 dev lo").await;
    }
}

#[tokio::test]
#[ignore = "long: clients"]
async fn address_that_returns_as_a_secondary_one_is_renewed_again() {
    if !is_isolated("address_that_returns_as_a_secondary_one_is_renewed_again").await {
        return;
    }
    let files = tempfile::tempdir().unwrap();
    let [_member, agent] = agent_on_an_interface(files.path()).await;
    shell("sysctl -qw net.ipv4.ip_nonlocal_bind=1; ip addr del 10.78.0.10/24 dev one").await;
    shell("ip route replace table local local 10.77.0.1 dev lo src 127.0.0.1").await;
    wait_for_log(&agent, "has lost the address 10.78.0.10").await;
    wait_for_instance("db", &["lapsed"]).await;
    shell("ip addr add 10.78.0.99/24 dev one; ip addr add 10.78.0.10/24 dev one").await;
    shell("ip route replace table local local 10.77.0.1 dev lo src 10.78.0.10").await;
    wait_for_instance("db", &["10.78.0.10:1", "passing"]).await;
}

#[tokio::test]
#[ignore = "long: clients"]
async fn second_agent_is_refused_at_another_mount_of_the_directory() {
    if !is_isolated("second_agent_is_refused_at_another_mount_of_the_directory").await {
        return;
    }
    let cluster = Cluster::start(1).await;
    let [directory, mount] = ["services", "mount"].map(|name| new_directory(&cluster, name));
    write(&directory, "web.hcl", r#"service { name = "web", port = 1 }"#);
    shell(&format!("mount --bind {} {}", directory.display(), mount.display())).await;
    let _first = agent(&cluster, "first", &directory, "");
    wait_for_liveness(&cluster, &[Liveness::Live]).await;
    let mut second = agent(&cluster, "second", &mount, "");
    assert_eq!(second.wait_for_exit(SETTLED_WITHIN).await.code(), Some(1));
    wait_for_log(&second, "another agent on this host").await;
    shell(&format!("umount {}", mount.display())).await;
}

#[tokio::test]
#[ignore = "long: clients"]
async fn lost_address_does_not_return_after_a_lapse() {
    if !is_isolated("lost_address_does_not_return_after_a_lapse").await {
        return;
    }
    shell("ip addr add 10.77.0.1/32 dev lo").await;
    add_address(10).await;
    let (files, directory) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let start = |name: &str, line: &str| Process::start(files.path(), name, line.split(' '));
    let _member = member(files.path(), "10.77.0.1:7301");
    write(directory.path(), "db.hcl", r#"service { name = "db", port = 1 }"#);
    let mut agent = start(
        "agent",
        &format!("agent --ttl=3s {ENDPOINTS} {}", directory.path().display()),
    );
    wait_for_instance("db", &["10.77.0.10:1"]).await;
    agent.signal(Signal::STOP);
    change_address(10, 20).await;
    wait_for_instance("db", &["lapsed"]).await;
    let client = Client::builder()
        .endpoints(["10.77.0.1:7301".parse().unwrap()])
        .build()
        .unwrap();
    assert_eq!(
        next_live_endpoint(&client, "db", || agent.signal(Signal::CONT)).await,
        "10.77.0.20:1"
    );
}

#[tokio::test]
#[ignore = "long: clients"]
async fn guard_keeps_the_instances_of_a_silent_host_whose_clone_has_another_machine_id() {
    if !is_isolated("guard_keeps_the_instances_of_a_silent_host_whose_clone_has_another_machine_id").await {
        return;
    }
    let cluster = Cluster::start(1).await;
    cluster.run_ok(&["guard", "raise", "--service=web"]).await;
    let directory = new_directory(&cluster, "services");
    write(&directory, "db.hcl", r#"service { name = "db", port = 1 }"#);
    write(&directory, "web.hcl", r#"service { name = "web", port = 2 }"#);
    shell("mount -t tmpfs none /etc; echo original >/etc/machine-id").await;
    let original = agent(&cluster, "original", &directory, "--ttl=3s --address=192.0.2.1");
    wait_for_log(&original, "registered default/web/").await;
    stop(original).await;

    shell("echo clone >/etc/machine-id").await;
    fs::remove_file(directory.join("web.hcl")).unwrap();
    let clone = agent(&cluster, "clone", &directory, "--ttl=3s --address=192.0.2.2");
    wait_for_log(&clone, "registered default/db/").await;
    eventually(SETTLED_WITHIN, "the guard keeps the instance", async || {
        let output = cluster.run_ok(&["instances", "web"]).await;
        ensure(output.contains("suspect"), output)
    })
    .await;
}

#[tokio::test]
#[ignore = "long: clients"]
async fn read_only_mount_protects_only_the_files_of_a_projected_volume() {
    if !is_isolated("read_only_mount_protects_only_the_files_of_a_projected_volume").await {
        return;
    }
    let cluster = Cluster::empty();
    let volume = new_directory(&cluster, "volume");
    fs::create_dir(volume.join("..1")).unwrap();
    for (name, file) in [("web", "..1/web.hcl"), ("open", "open.hcl")] {
        let text = format!(r#"service {{ name = "{name}", port = 1, check {{ args = ["true"], interval = "1s" }} }}"#);
        write(&volume, file, &text);
        set_mode(&volume.join(file), 0o777);
    }
    symlink("..1", volume.join("..data")).unwrap();
    symlink("..data/web.hcl", volume.join("web.hcl")).unwrap();
    set_mode(&volume, 0o777);
    let path = volume.to_str().unwrap();
    let check = ["agent", "--check", "--allow-scripts", path];
    assert_eq!(run(check).await.exited_with(1).stdout, "");
    shell(&format!("mount --bind {path} {path}; mount -o remount,bind,ro {path}")).await;
    let refusal = run(check).await.exited_with(1).stderr;
    shell(&format!("umount {path}")).await;
    assert!(
        refusal.contains("open.hcl") && !refusal.contains("web.hcl"),
        "{refusal}"
    );

    fs::remove_file(volume.join("..data")).unwrap();
    fs::remove_file(volume.join("web.hcl")).unwrap();
    set_mode(&volume.join("open.hcl"), 0o644);
    shell(&format!("mount --bind {path} {path}; mount -o remount,bind,ro {path}")).await;
    let output = run(check).await.stdout;
    shell(&format!("umount {path}")).await;
    assert_eq!(output, "", "others can add files at the source of the mount");
}

#[tokio::test]
#[ignore = "long: clients"]
async fn guard_does_not_keep_the_lost_address_of_a_wrapper() {
    if !is_isolated("guard_does_not_keep_the_lost_address_of_a_wrapper").await {
        return;
    }
    shell("ip addr add 10.77.0.1/32 dev lo").await;
    add_address(10).await;
    let files = tempfile::tempdir().unwrap();
    let _member = member(files.path(), "10.77.0.1:7301");
    let flags = ["run", "--service=web", "--port=8080", "--ttl=3s", ENDPOINTS];
    let command = ["--", "sh", "-c", "echo started >&2; exec sleep 600"];
    let wrapper = Process::start(files.path(), "run", flags.into_iter().chain(command));
    wait_for_log(&wrapper, "started").await;
    let _old = TcpListener::bind("10.77.0.10:8080").unwrap();
    wait_for_instance("web", &["10.77.0.10:8080"]).await;
    run(["guard", "raise", "--service=web", ENDPOINTS]).await.exited_with(0);
    change_address(10, 20).await;
    eventually(SETTLED_WITHIN, "no response has the lost address", async || {
        let output = run(["resolve", "web", ENDPOINTS]).await.stdout;
        ensure(!output.contains("10.77.0.10"), output)
    })
    .await;
    let _new = TcpListener::bind("10.77.0.20:8080").unwrap();
    wait_for_instance("web", &["10.77.0.20:8080"]).await;
}

#[tokio::test]
#[ignore = "long: clients"]
async fn loopback_address_is_replaced_when_the_network_starts() {
    if !is_isolated("loopback_address_is_replaced_when_the_network_starts").await {
        return;
    }
    let (files, directory) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let start = |name: &str, line: &str| Process::start(files.path(), name, line.split(' '));
    let _member = member(files.path(), "10.77.0.1:7301");
    write(directory.path(), "db.hcl", r#"service { name = "db", port = 1 }"#);
    let agent = start(
        "agent",
        &format!("agent --endpoints=127.0.0.1:7301 {}", directory.path().display()),
    );
    wait_for_log(&agent, "at 127.0.0.1:1").await;
    // A further registration shows that the agent has worked from this address.
    write(directory.path(), "web.hcl", r#"service { name = "web", port = 2 }"#);
    wait_for_log(&agent, "at 127.0.0.1:2").await;
    shell("ip addr add 10.77.0.1/32 dev lo").await;
    wait_for_instance("db", &["10.77.0.1:1"]).await;
}

#[tokio::test]
#[ignore = "long: clients"]
async fn loopback_endpoint_does_not_hide_the_route_to_another_member() {
    if !is_isolated("loopback_endpoint_does_not_hide_the_route_to_another_member").await {
        return;
    }
    shell("ip addr add 10.77.0.1/32 dev lo").await;
    let (files, directory) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let _member = member(files.path(), "127.0.1.1:7301");
    write(directory.path(), "db.hcl", r#"service { name = "db", port = 1 }"#);
    let line = format!(
        "agent --endpoints=127.0.1.1:7301,10.77.0.1:7301 {}",
        directory.path().display()
    );
    let agent = Process::start(files.path(), "agent", line.split(' '));
    wait_for_log(&agent, "at 10.77.0.1:1").await;
}

#[tokio::test]
#[ignore = "long: clients"]
async fn distant_agent_takes_over_many_ids_without_a_round_trip_for_each() {
    if !is_isolated("distant_agent_takes_over_many_ids_without_a_round_trip_for_each").await {
        return;
    }
    shell("ip addr add 10.77.0.1/32 dev lo").await;
    let (files, directory) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let start = |name: &str, line: &str| Process::start(files.path(), name, line.split(' '));
    let proxy = Proxy::start("127.0.0.1:7301".parse().unwrap());
    let _member = member(files.path(), &proxy.address().to_string());
    let services: Vec<_> = (0..1_000)
        .map(|it| format!(r#"service {{ name = "s{it}", port = 1 }}"#))
        .collect();
    write(directory.path(), "all.hcl", &services.join("\n"));
    let line = format!(
        "agent --ttl=10s --endpoints={} {}",
        proxy.address(),
        directory.path().display()
    );
    let first = start("first", &format!("{line} --address=192.0.2.1"));
    wait_for_instance("s999", &["192.0.2.1:1"]).await;
    stop(first).await;
    proxy.set_both(TrafficMode::Delayed(Duration::from_millis(100)));
    let _second = start("second", &format!("{line} --address=192.0.2.2"));
    wait_for_instance("s999", &["192.0.2.2:1"]).await;
}

#[tokio::test]
#[ignore = "long: clients"]
async fn guard_does_not_keep_the_ids_of_a_former_host_name() {
    if !is_isolated("guard_does_not_keep_the_ids_of_a_former_host_name").await {
        return;
    }
    let cluster = Cluster::start(1).await;
    cluster.run_ok(&["guard", "raise", "--service=web"]).await;
    let directory = new_directory(&cluster, "services");
    write(&directory, "web.hcl", r#"service { name = "web", port = 1 }"#);
    shell("hostname a").await;
    let first = agent(&cluster, "first", &directory, "--ttl=3s");
    wait_for_liveness(&cluster, &[Liveness::Live]).await;
    stop(first).await;
    shell("hostname b").await;
    let _second = agent(&cluster, "second", &directory, "--ttl=3s");
    wait_for_liveness(&cluster, &[Liveness::Lapsed, Liveness::Live]).await;
}
