//! The gRPC program for Python in `docs/examples/grpc`, with the Debian packages of gRPC.

use std::{fs, path::Path, process::Stdio};

use quorate_client::model::Filter;
use quorate_tests::{Cluster, READY_WITHIN, ensure, eventually, service, skip};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    process::Command,
    time::timeout,
};

use quorate_tests::tree;

/// Debian's Python, which has the package for gRPC.
const PYTHON: &str = "/usr/bin/python3";

const PLUGIN: &str = "/usr/bin/grpc_python_plugin";

/// Generates the Python code of the API, as the page about clients describes.
async fn generate(directory: &Path) {
    let proto = tree::root().join("proto");
    let files = fs::read_dir(proto.join("quorate/registry/v1")).expect("the API has a directory");
    let generated = Command::new("protoc")
        .arg("-I")
        .arg(&proto)
        .arg(format!("--plugin=protoc-gen-grpc={PLUGIN}"))
        .args(["--python_out=.", "--grpc_out=."])
        .args(files.map(|file| file.expect("the directory is readable").path()))
        .current_dir(directory)
        .status();
    assert!(generated.await.is_ok_and(|status| status.success()), "protoc succeeds");
}

#[tokio::test]
#[ignore = "long: clients"]
async fn program_registers_and_watches_while_a_member_is_killed() {
    let has_grpc = Command::new(PYTHON).args(["-c", "import grpc.aio"]).output().await;
    if !has_grpc.is_ok_and(|output| output.status.success()) || !Path::new(PLUGIN).exists() {
        return skip("gRPC for Python is not installed");
    }
    let generated = TempDir::with_prefix("quorate-test-").expect("temporary directories work");
    generate(generated.path()).await;
    let cluster = Cluster::start(3).await;
    let members = cluster.members().iter();
    let members: Vec<String> = members.map(|member| member.addresses().client.to_string()).collect();
    let mut program = Command::new(PYTHON)
        .arg(tree::root().join("docs/examples/grpc/client.py"))
        .args(["web", "10.0.0.5", "8080", "web"])
        .env("PYTHONPATH", generated.path())
        .env("QUORATE_ENDPOINTS", members.join(","))
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .expect("Python is installed");
    let output = program.stdout.take().expect("the output is a pipe");
    let mut lines = BufReader::new(output).lines();
    let mut wait_for = async |expected: &str| {
        let found = async {
            while let Some(line) = lines.next_line().await.expect("the output is text") {
                if line == expected {
                    return;
                }
            }
            panic!("the program has ended");
        };
        let found = timeout(READY_WITHIN, found).await;
        found.unwrap_or_else(|_| panic!("the program does not print {expected:?}"));
    };
    wait_for("web 10.0.0.5:8080").await;

    cluster.leader().await.kill();
    cluster.leader().await;
    let other = [
        "register",
        "web",
        "--id",
        "other",
        "--address",
        "10.0.0.6",
        "--port",
        "80",
    ];
    cluster.run_ok(&other).await;
    wait_for("web 10.0.0.5:8080 10.0.0.6:80").await;

    let pid = program.id().and_then(|id| Pid::from_raw(id.try_into().ok()?));
    kill_process(pid.expect("the program runs"), Signal::TERM).expect("a child can be signalled");
    let ended = timeout(READY_WITHIN, program.wait()).await.expect("the program ends");
    assert!(ended.expect("the program is a child").success());
    eventually(READY_WITHIN, "the program has deregistered its instance", async || {
        let found = cluster.client().resolve(&service("web"), Filter::default()).await;
        let found = found.map_err(|error| error.to_string())?.value.instances;
        ensure(found.len() == 1, format!("{} instances", found.len()))
    })
    .await;
}
