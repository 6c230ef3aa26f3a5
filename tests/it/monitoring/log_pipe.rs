//! A server that logs to a full pipe.

use std::{
    fs::OpenOptions,
    io::{ErrorKind, Write as _},
    os::unix::fs::OpenOptionsExt as _,
};

use quorate_tests::{Process, ProcessEnvironment, READY_WITHIN, ensure, eventually, run};
use rustix::{
    fs::{CWD, Mode, OFlags, mkfifoat},
    process::Signal,
};

use crate::deployment::single_server::SingleServer;

#[tokio::test]
#[ignore = "long: processes"]
async fn server_accepts_writes_and_shuts_down_while_its_log_pipe_is_full() {
    let server = SingleServer::new();
    let path = server.files.path().join("pipe");
    mkfifoat(CWD, &path, Mode::RUSR | Mode::WUSR).expect("the directory can be written");
    let flags = i32::try_from(OFlags::NONBLOCK.bits()).expect("a flag of the kernel");
    let pipe = OpenOptions::new()
        .read(true)
        .write(true)
        .custom_flags(flags)
        .open(&path);
    let mut pipe = pipe.expect("a pipe that is opened for reading and writing does not block");
    let full = loop {
        if let Err(error) = pipe.write(&[b'\n'; 4_096]) {
            break error;
        }
    };
    assert_eq!(full.kind(), ErrorKind::WouldBlock);

    // The shell redirects standard error to the pipe, and replaces itself with the server.
    let shell = [
        "sh",
        "-c",
        "exec \"$@\" 2>\"$0\"",
        path.to_str().expect("the path is valid UTF-8"),
    ];
    let environment = ProcessEnvironment {
        wrapper: shell.map(str::to_owned).to_vec(),
        ..ProcessEnvironment::default()
    };
    let mut process = Process::start_in(
        &environment,
        server.files.path(),
        "server",
        server.server_arguments(&["--bootstrap"]),
    );
    let endpoints = format!("--endpoints={}", server.addresses().client);
    eventually(READY_WITHIN, "a write is acknowledged", async || {
        let write = ["register", "s", "--id=i", "--address=10.0.0.1", "--port=80"];
        let finished = run(write.into_iter().chain([endpoints.as_str(), "--timeout=2s"])).await;
        ensure(finished.code() == Some(0), format!("{finished:?}"))
    })
    .await;
    process.signal(Signal::TERM);
    assert_eq!(process.wait_for_exit(READY_WITHIN).await.code(), Some(0));
}
