//! Rolling restarts behind nginx with the examples of the manual: under `quorate run`, and by a shell loop.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    fs, io,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Child, Command},
};

use futures::{FutureExt as _, future::join_all};
use quorate_tests::{
    Cluster, Loopback, Process, ProcessEnvironment, SETTLED_WITHIN, binary_under_test, ensure, eventually, missing,
    report_figure, skip,
};
use rustix::process::{Pid, Signal, kill_process};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use super::{new_directory, start, write};
use quorate_tests::tree;

const PORTS: [u16; 3] = [8_081, 8_082, 8_083];
const CLIENTS: usize = 4;

/// The responses of each server between two restarts.
const RESPONSES: usize = 20;

/// Stops nginx with its workers.
struct Nginx(Child);

impl Drop for Nginx {
    fn drop(&mut self) {
        let _has_exited = kill_process(Pid::from_child(&self.0), Signal::TERM);
        let _status = self.0.wait();
    }
}

/// Without retries, which would hide a request to a stopped server.
fn configuration(directory: &Path, listen: SocketAddr) -> String {
    let directory = directory.display();
    format!(
        "daemon off; worker_processes 2; pid {directory}/pid; error_log {directory}/errors; events {{}}
         http {{
             access_log off;
             upstream web {{ include {directory}/servers; }}
             server {{ listen {listen}; location / {{ proxy_pass http://web; proxy_next_upstream off; }} }}
         }}"
    )
}

/// A server that responds with its name, and ends at once at SIGTERM.
fn server(cluster: &Cluster, host: &Loopback, port: u16, name: &str) -> Process {
    let (ip, root) = (host.port(port).ip(), new_directory(cluster, name));
    write(&root, "index.html", name);
    let line = format!("run --service=web --address={ip} --port={port} --check-http=/ --wait-timeout=1m");
    let command = format!(
        "-- /usr/bin/python3 -m http.server {port} --bind {ip} --directory {}",
        root.display()
    );
    start(cluster, name, &line, &command.split(' ').collect::<Vec<_>>())
}

/// The body of a successful response.
async fn get(address: SocketAddr) -> io::Result<String> {
    let (mut stream, mut response) = (TcpStream::connect(address).await?, String::new());
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n").await?;
    stream.read_to_string(&mut response).await?;
    match response.split_once("\r\n\r\n") {
        Some((head, body)) if head.split(' ').nth(1) == Some("200") && !body.is_empty() => Ok(body.to_owned()),
        Some(_) | None => Err(io::Error::other(response)),
    }
}

/// nginx in front of the service `web`, and the results of its clients.
struct Front {
    address: SocketAddr,
    directory: PathBuf,
    /// The number of responses by their body.
    responses: RefCell<BTreeMap<String, usize>>,
    _nginx: Nginx,
    watch: Process,
}

// === impl Front ===

impl Front {
    async fn start(cluster: &Cluster, address: SocketAddr) -> Self {
        let directory = new_directory(cluster, "nginx");
        write(&directory, "conf", &configuration(&directory, address));
        let (example, path) = (
            tree::root().join("docs/examples/nginx/upstream.sh"),
            directory.display(),
        );
        let script = format!("{} {path}/servers {path}/pid -c {path}/conf && echo", example.display());
        let watch = start(cluster, "watch", "watch web", &["--exec", &script]);
        super::line(&watch, 0).await;
        let nginx = Command::new("nginx").arg("-c").arg(directory.join("conf")).spawn();
        let nginx = Nginx(nginx.unwrap());
        eventually(SETTLED_WITHIN, "nginx runs with the empty service", async || {
            let response = format!("{:?}", get(address).await);
            ensure(response.contains("502 Bad Gateway"), response)
        })
        .await;
        Self {
            address,
            directory,
            responses: RefCell::default(),
            _nginx: nginx,
            watch,
        }
    }

    async fn wait_for_traffic(&self, name: &str) {
        eventually(SETTLED_WITHIN, &format!("{name} gets requests"), async || {
            let count = self.responses.borrow().get(name).copied().unwrap_or_default();
            ensure(count >= RESPONSES, self.watch.log())
        })
        .await;
    }

    /// Sends requests until `restart` ends, and asserts that none fails. Returns their number.
    async fn load_during(&self, restart: impl Future<Output = ()>) -> usize {
        let (failures, is_done) = (RefCell::new(Vec::new()), Cell::new(false));
        let client = async || {
            while !is_done.get() {
                match get(self.address).await {
                    Ok(body) => *self.responses.borrow_mut().entry(body).or_default() += 1,
                    Err(error) => failures.borrow_mut().push(error.to_string()),
                }
            }
        };
        let restart = restart.map(|()| is_done.set(true));
        tokio::join!(join_all((0..CLIENTS).map(|_| client())), restart);
        let failures = failures.into_inner();
        let errors = fs::read_to_string(self.directory.join("errors")).unwrap();
        assert!(
            failures.is_empty(),
            "{} failed: {}\n{errors}",
            failures.len(),
            failures[0]
        );
        self.responses.borrow().values().sum()
    }
}

async fn wait_for_body(address: SocketAddr, expected: &str) {
    eventually(SETTLED_WITHIN, &format!("{address} reaches {expected}"), async || {
        let body = get(address).await.map_err(|error| error.to_string())?;
        ensure(body == expected, body)
    })
    .await;
}

#[tokio::test]
#[ignore = "long: clients"]
async fn rolling_restart_behind_nginx_fails_no_request() {
    if let Some(problem) = missing(&["nginx", "jq", "pgrep", "python3"]) {
        return skip(&problem);
    }
    let (cluster, host) = (Cluster::start(3).await, Loopback::claim());
    let front = Front::start(&cluster, host.port(8_080)).await;
    let mut servers = PORTS.map(|port| server(&cluster, &host, port, &format!("old-{port}")));
    for port in PORTS {
        wait_for_body(front.address, &format!("old-{port}")).await;
    }

    let restart = async {
        for (port, process) in PORTS.into_iter().zip(&mut servers) {
            process.signal(Signal::TERM);
            process.wait_for_exit(SETTLED_WITHIN * 2).await;
            let name = format!("new-{port}");
            *process = server(&cluster, &host, port, &name);
            front.wait_for_traffic(&name).await;
        }
    };
    let count = front.load_during(restart).await;
    report_figure(format_args!(
        "0 of {count} requests failed in a rolling restart behind nginx"
    ));
}

/// A server that responds with its name, and does not register itself.
async fn plain_server(cluster: &Cluster, address: SocketAddr, name: &str) -> Process {
    let root = new_directory(cluster, name);
    write(&root, "index.html", name);
    let (ip, port, root) = (address.ip(), address.port(), root.display());
    let arguments = format!("-m http.server {port} --bind {ip} --directory {root}");
    let python = ProcessEnvironment {
        binary: Some("/usr/bin/python3".into()),
        ..ProcessEnvironment::default()
    };
    let process = Process::start_in(&python, cluster.files(), name, arguments.split(' '));
    wait_for_body(address, name).await;
    process
}

/// Starts the loop of the manual. Its `restart_instance` prints the id, and waits for a file with that name.
fn start_restart_loop(cluster: &Cluster, restarted: &Path) -> Process {
    let page = tree::file("docs/guides/deploy.md").text;
    let (_, section) = page.split_once("## Restart instances one by one").unwrap();
    let (_, rest) = section.split_once("```bash\n").unwrap();
    let (block, _) = rest.split_once("```").unwrap();
    let script = format!(
        "quorate() {{ '{}' \"$@\" --endpoints={}; }}
         restart_instance() {{ echo \"restart $1\"; until [ -e '{}'/\"$1\" ]; do sleep 0.05; done; }}
         {block}",
        binary_under_test().display(),
        cluster.addresses(2).client,
        restarted.display(),
    );
    let bash = ProcessEnvironment {
        binary: Some("bash".into()),
        ..ProcessEnvironment::default()
    };
    Process::start_in(&bash, cluster.files(), "loop", ["-c", &script])
}

#[tokio::test]
#[ignore = "long: clients"]
async fn loop_of_the_manual_waits_for_the_minimum_and_restarts_ten_instances_without_a_failed_request() {
    if let Some(problem) = missing(&["nginx", "jq", "pgrep", "python3", "bash"]) {
        return skip(&problem);
    }
    let (cluster, host) = (Cluster::start(3).await, Loopback::claim());
    let front = Front::start(&cluster, host.port(8_080)).await;
    let mut servers = BTreeMap::new();
    for port in 8_081..=8_090 {
        let (name, ip) = (format!("old-{port}"), host.port(port).ip());
        servers.insert(port, plain_server(&cluster, host.port(port), &name).await);
        let line = format!("register web --id={port} --address={ip} --port={port}");
        cluster.run_ok(&line.split(' ').collect::<Vec<_>>()).await;
        wait_for_body(front.address, &name).await;
    }
    cluster.run_ok(&["service", "set", "web", "--min-available=10"]).await;

    let restarted = new_directory(&cluster, "restarted");
    let mut script = start_restart_loop(&cluster, &restarted);
    let restart = async {
        super::wait_for_log(&script, "BELOW_MINIMUM").await;
        cluster.run_ok(&["service", "set", "web", "--min-available=9"]).await;
        for (port, process) in &mut servers {
            eventually(SETTLED_WITHIN, &format!("the loop restarts {port}"), async || {
                ensure(script.output().contains(&format!("restart {port}\n")), script.log())
            })
            .await;
            process.kill();
            let name = format!("new-{port}");
            *process = plain_server(&cluster, host.port(*port), &name).await;
            write(&restarted, &port.to_string(), "");
        }
        assert!(script.wait_for_exit(SETTLED_WITHIN).await.success(), "{}", script.log());
        for port in servers.keys() {
            front.wait_for_traffic(&format!("new-{port}")).await;
        }
    };
    let count = front.load_during(restart).await;
    report_figure(format_args!(
        "0 of {count} requests failed while the loop of the manual restarted {} instances",
        servers.len()
    ));
}
