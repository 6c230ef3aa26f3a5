//! A rolling restart of servers under `quorate run`, behind nginx with the example of the manual.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    fs, io,
    net::SocketAddr,
    path::Path,
    process::{Child, Command},
};

use futures::future::join_all;
use quorate_tests::{Cluster, Loopback, Process, SETTLED_WITHIN, ensure, eventually, missing, report_figure, skip};
use rustix::process::{Pid, Signal, kill_process};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use super::{new_directory, start, write};
use crate::tree;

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
        Some((head, body)) if head.starts_with("HTTP/1.1 200") && !body.is_empty() => Ok(body.to_owned()),
        Some(_) | None => Err(io::Error::other(response)),
    }
}

#[tokio::test]
#[ignore = "long: agent"]
async fn rolling_restart_behind_nginx_fails_no_request() {
    if let Some(problem) = missing(&["nginx", "jq", "pgrep", "python3"]) {
        return skip(&problem);
    }
    let (cluster, host) = (Cluster::start(3).await, Loopback::claim());
    let (directory, front) = (new_directory(&cluster, "nginx"), host.port(8_080));
    write(&directory, "conf", &configuration(&directory, front));
    let (example, path) = (
        tree::root().join("docs/examples/nginx/upstream.sh"),
        directory.display(),
    );
    let script = format!("{} {path}/servers {path}/pid -c {path}/conf && echo", example.display());
    let watch = start(&cluster, "watch", "watch web", &["--exec", &script]);
    super::line(&watch, 0).await;
    let _nginx = Nginx(
        Command::new("nginx")
            .arg("-c")
            .arg(directory.join("conf"))
            .spawn()
            .unwrap(),
    );
    eventually(SETTLED_WITHIN, "nginx runs with the empty service", async || {
        let response = format!("{:?}", get(front).await);
        ensure(response.contains("502 Bad Gateway"), response)
    })
    .await;
    let mut servers = PORTS.map(|port| server(&cluster, &host, port, &format!("old-{port}")));
    for port in PORTS {
        eventually(SETTLED_WITHIN, "nginx reaches the server", async || {
            let body = get(front).await.map_err(|error| error.to_string())?;
            ensure(body == format!("old-{port}"), body)
        })
        .await;
    }

    let (responses, failures) = (RefCell::new(BTreeMap::<String, usize>::new()), RefCell::new(Vec::new()));
    let is_done = Cell::new(false);
    let client = async || {
        while !is_done.get() {
            match get(front).await {
                Ok(body) => *responses.borrow_mut().entry(body).or_default() += 1,
                Err(error) => failures.borrow_mut().push(error.to_string()),
            }
        }
    };
    let restart = async {
        for (port, process) in PORTS.into_iter().zip(&mut servers) {
            process.signal(Signal::TERM);
            process.wait_for_exit(SETTLED_WITHIN * 2).await;
            let name = format!("new-{port}");
            *process = server(&cluster, &host, port, &name);
            eventually(SETTLED_WITHIN, "the new server gets requests", async || {
                let count = responses.borrow().get(&name).copied().unwrap_or_default();
                ensure(count >= RESPONSES, watch.log())
            })
            .await;
        }
        is_done.set(true);
    };
    tokio::join!(join_all((0..CLIENTS).map(|_| client())), restart);
    let (count, failures) = (responses.borrow().values().sum::<usize>(), failures.into_inner());
    let errors = fs::read_to_string(directory.join("errors")).unwrap();
    assert!(
        failures.is_empty(),
        "{} failed: {}\n{errors}",
        failures.len(),
        failures[0]
    );
    report_figure(format_args!(
        "0 of {count} requests failed in a rolling restart behind nginx"
    ));
}
