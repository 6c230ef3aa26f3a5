//! The configurations in `docs/guides/dns.md` with the real programs, for 250 instances, five on each address.
//!
//! Each test runs in namespaces of its own, where the members have the addresses that the page names.

use std::{collections::BTreeSet, env, fs, net::SocketAddr, path::Path, process::Stdio, time::Duration};

use hickory_proto::rr::RecordType;
use quorate_tests::{Cluster, READY_WITHIN, ensure, eventually, missing, skip};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream, UnixStream},
    process::{Child, Command},
    time::sleep,
};

use super::{DnsClient, answers, query, register, register_all};
use quorate_tests::tree;

/// Set in the namespaces.
const ISOLATED: &str = "QUORATE_TEST_ISOLATED";

const HOSTS: u8 = 50;
const PORTS: [u16; 5] = [8_080, 8_081, 8_082, 8_083, 8_084];

/// The port of proxies.
const PROXY: &str = "127.0.0.1:9000";

/// Runs the test again in new namespaces for the network, mounts and processes. Returns true only in these.
pub(super) async fn is_isolated(test: &str, programs: &[&str]) -> bool {
    is_isolated_as(&format!("dns::{test}"), programs).await
}

/// The same with the full name of the test.
pub(crate) async fn is_isolated_as(test: &str, programs: &[&str]) -> bool {
    if env::var_os(ISOLATED).is_some() {
        return true;
    }
    if let Some(problem) = missing(&[&["unshare", "ip"], programs].concat()) {
        skip(&problem);
        return false;
    }
    let files = tempfile::tempdir().unwrap();
    let resolvers = files.path().join("resolv.conf");
    fs::write(&resolvers, "nameserver 127.0.0.1\n").unwrap();
    let script = "ip link set lo up; ip addr add 10.0.0.7/32 dev lo; ip addr add 10.0.0.8/32 dev lo; \
                  mount --bind \"$0\" /etc/resolv.conf; \"$@\"";
    let mut command = Command::new("unshare");
    command.args([
        "--net",
        "--pid",
        "--fork",
        "--kill-child",
        "--mount-proc",
        "sh",
        "-ec",
        script,
    ]);
    command.arg(resolvers).arg(env::current_exe().unwrap());
    command.args(["--ignored", "--exact", test]);
    let output = command.env(ISOLATED, "1").kill_on_drop(true).output().await.unwrap();
    let report = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && report.contains(" 1 passed"), "{report}");
    false
}

/// The block of the page that begins with this text.
fn documented(beginning: &str) -> String {
    let page = tree::file("docs/guides/dns.md").text;
    let mut blocks = page.split("```").filter_map(|block| block.strip_prefix("text\n"));
    let block = blocks.find(|block| block.starts_with(beginning)).unwrap();
    block.replace(":8600", ":7600")
}

fn instances() -> impl Iterator<Item = SocketAddr> {
    (1..=HOSTS).flat_map(|host| PORTS.map(|port| ([127, 0, 1, host], port).into()))
}

/// Three members, two of them at the documented addresses, with the service `web`.
async fn start() -> Cluster {
    let mut cluster = Cluster::empty();
    let flags = |start: &str, host| {
        let listen = format!("--listen-dns=10.0.0.{host}:7600");
        [start.to_owned(), listen, "--insecure".to_owned()]
    };
    cluster.add(&flags("--bootstrap", 7)).wait_ready().await;
    let join = format!("--join={}", cluster.addresses(1).peer);
    cluster.add(&flags(&join, 8)).wait_ready().await;
    cluster.add(&[join]).wait_ready().await;
    register_all(&cluster, "web", instances()).await;
    cluster.converge(READY_WITHIN).await;
    cluster
}

/// Starts a program with a configuration file as its last argument.
fn run(cluster: &Cluster, command_line: &[&str], configuration: &str) -> Child {
    let path = cluster.files().join("program.conf");
    fs::write(&path, configuration).unwrap();
    let mut command = Command::new(command_line[0]);
    command.args(&command_line[1..]).arg(path).stdin(Stdio::null());
    command.stderr(fs::File::create(cluster.files().join("program.log")).unwrap());
    command.kill_on_drop(true).spawn().unwrap()
}

/// Responds to HTTP requests for all instances with the address that was called. Never returns.
async fn serve_instances() {
    let served = PORTS.map(async |port| {
        #[expect(clippy::disallowed_methods, reason = "the test is the server")]
        let listener = TcpListener::bind(("0.0.0.0", port)).await.unwrap();
        loop {
            let mut connection = listener.accept().await.unwrap().0;
            let response = format!("HTTP/1.0 200 OK\r\n\r\n{}", connection.local_addr().unwrap());
            // Health checks send nothing.
            if connection.read(&mut [0; 4_096]).await.is_ok_and(|len| len > 0) {
                let _ = connection.write_all(response.as_bytes()).await;
            }
        }
    });
    futures::future::join_all(served).await;
}

/// Sends requests to the proxy until they have reached all of these instances.
async fn wait_until_reached(mut unreached: BTreeSet<SocketAddr>) {
    let requests = eventually(READY_WITHIN * 3, "the proxy uses all instances", async || {
        for _ in 0..instances().count() {
            let mut connection = TcpStream::connect(PROXY).await.map_err(|error| error.to_string())?;
            let mut response = String::new();
            let _ = connection.write_all(b"GET / HTTP/1.0\r\n\r\n").await;
            let _ = connection.read_to_string(&mut response).await;
            let reached = response.lines().last().and_then(|line| line.parse().ok());
            unreached.remove(&reached.ok_or(response)?);
        }
        ensure(unreached.is_empty(), format!("{unreached:?}"))
    });
    tokio::select! {
        () = requests => {}
        () = serve_instances() => {}
    }
}

/// Waits until `HAProxy` has exactly these servers, each with the default weight.
async fn wait_for_servers(socket: &Path, expected: impl Iterator<Item = SocketAddr>) {
    let expected: BTreeSet<String> = expected.map(|address| format!("{address} 100")).collect();
    eventually(READY_WITHIN * 3, "HAProxy has all instances", async || {
        let mut connection = UnixStream::connect(socket).await.map_err(|error| error.to_string())?;
        connection.write_all(b"show servers state\n").await.unwrap();
        let mut state = String::new();
        connection.read_to_string(&mut state).await.unwrap();
        let rows = state.lines().map(|line| line.split(' ').collect::<Vec<_>>());
        // The seventh column is 64 for a server with a host name, and has further bits in maintenance.
        let servers = rows.filter(|row| row.len() > 18 && row[4].starts_with("127.") && ["0", "64"].contains(&row[6]));
        let found: BTreeSet<String> = servers
            .map(|row| format!("{}:{} {}", row[4], row[18], row[7]))
            .collect();
        ensure(
            found == expected,
            format!("{:?}", found.symmetric_difference(&expected)),
        )
    })
    .await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clients"]
async fn haproxy_keeps_all_instances_and_follows_changes_without_a_member() {
    if !is_isolated(
        "resolvers::haproxy_keeps_all_instances_and_follows_changes_without_a_member",
        &["haproxy"],
    )
    .await
    {
        return;
    }
    let cluster = start().await;
    let socket = cluster.files().join("socket");
    let configuration = format!(
        "global\nstats socket {}\nmaxconn 100\ndefaults\nmode http\ntimeout connect 5s\ntimeout client 5s\n\
         timeout server 5s\n{}frontend web\nbind {PROXY}\ndefault_backend web\n",
        socket.display(),
        documented("resolvers quorate"),
    );
    let _haproxy = run(&cluster, &["haproxy", "-db", "-f"], &configuration);
    wait_until_reached(instances().collect()).await;
    wait_for_servers(&socket, instances()).await;
    // Longer than HAProxy keeps a response.
    sleep(Duration::from_secs(12)).await;
    let log = fs::read_to_string(cluster.files().join("program.log")).unwrap();
    assert!(!log.contains("removed from SRV record"), "{log}");
    cluster.member(1).kill();
    cluster.leader().await;
    cluster.run_ok(&["deregister", "web", "--id", "i0"]).await;
    wait_for_servers(&socket, instances().skip(1)).await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clients"]
async fn nginx_uses_all_addresses() {
    if !is_isolated("resolvers::nginx_uses_all_addresses", &["nginx"]).await {
        return;
    }
    let cluster = start().await;
    let files = cluster.files().display();
    let paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|kind| format!("{kind}_temp_path {files};"));
    let configuration = format!(
        "daemon off; master_process off; user root; pid {files}/pid; events {{}}\n\
         http {{ access_log off; {} server {{ listen {PROXY};\n{}}} }}",
        paths.concat(),
        documented("resolver 10."),
    );
    let _nginx = run(&cluster, &["nginx", "-e", "stderr", "-c"], &configuration);
    wait_until_reached(instances().filter(|address| address.port() == PORTS[0]).collect()).await;
}

/// Checks the resolver of the host, which has the address 10.0.0.9 for `db.example.test`.
async fn check_local_resolver(cluster: &Cluster) {
    let addresses = async |name| {
        let output = Command::new("getent").args(["ahostsv4", name]).output().await.unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        let addresses = text.lines().filter_map(|line| line.split(' ').next());
        addresses.map(str::to_owned).collect::<BTreeSet<_>>()
    };
    register(cluster, "db", "d1", "db.example.test", 5_432, &[]).await;
    register(cluster, "www", "w1", "web.service.quorate", 80, &[]).await;
    register(cluster, "lost", "l1", "unknown.example.test", 80, &[]).await;
    let web: BTreeSet<String> = instances().map(|address| address.ip().to_string()).collect();
    let db = BTreeSet::from(["10.0.0.9".to_owned()]);
    for (name, expected) in [
        ("web.service.quorate", &web),
        ("www.service.quorate", &web),
        ("db.service.quorate", &db),
    ] {
        eventually(READY_WITHIN, name, async || {
            let found = addresses(name).await;
            ensure(found == *expected, format!("{found:?}"))
        })
        .await;
    }
    let resolver = DnsClient(([127, 0, 0, 1], 53).into());
    for (name, count) in [
        ("_web._tcp.service.quorate.", instances().count()),
        ("db.service.quorate.", 1),
        ("lost.service.quorate.", 1),
    ] {
        let mut question = query(name, RecordType::SRV);
        question.metadata.recursion_desired = true;
        let response = resolver.send_over_tcp(&question).await;
        let are_services = response.answers.iter().all(|one| one.record_type() == RecordType::SRV);
        assert!(are_services && answers(&response).len() == count, "{response}");
    }
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clients"]
async fn dnsmasq_resolves_services_for_all_programs() {
    if !is_isolated("resolvers::dnsmasq_resolves_services_for_all_programs", &["dnsmasq"]).await {
        return;
    }
    let cluster = start().await;
    let configuration = "no-resolv\nno-hosts\nuser=root\npid-file=\nbind-interfaces\nlisten-address=127.0.0.1\n\
                         local=/example.test/\nhost-record=db.example.test,10.0.0.9\n";
    let configuration = configuration.to_owned() + &documented("server=");
    let _dnsmasq = run(&cluster, &["dnsmasq", "-k", "-C"], &configuration);
    check_local_resolver(&cluster).await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clients"]
async fn unbound_resolves_services_for_all_programs() {
    if !is_isolated("resolvers::unbound_resolves_services_for_all_programs", &["unbound"]).await {
        return;
    }
    let cluster = start().await;
    let configuration = "server:\nusername: \"\"\nchroot: \"\"\npidfile: \"\"\nuse-syslog: no\n\
                         qname-minimisation-strict: yes\nlocal-data: \"db.example.test. A 10.0.0.9\"\n";
    let configuration = configuration.to_owned() + &documented("server:");
    let _unbound = run(&cluster, &["unbound", "-d", "-c"], &configuration);
    check_local_resolver(&cluster).await;
}
