//! The HTTP server of an instance, which responds to its health checks.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpStream},
    time::{sleep, timeout},
};

/// Requests are served one at a time, so a silent client must not delay a check beyond its timeout.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);

/// The requests of checks have about 100 bytes.
const REQUEST_BYTES_MAX: u64 = 8_192;

/// Responds to every request: with the status 503 while `is_failing` is set, and otherwise with 200.
pub(super) async fn serve(listener: TcpListener, is_failing: Arc<AtomicBool>) {
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            sleep(REQUEST_TIMEOUT).await;
            continue;
        };
        // The prober reports a broken request as the result of its check.
        let _ = timeout(REQUEST_TIMEOUT, respond(stream, is_failing.load(Ordering::Relaxed))).await;
    }
}

async fn respond(mut stream: TcpStream, is_failing: bool) -> io::Result<()> {
    let (reader, mut writer) = stream.split();
    let mut lines = BufReader::new(reader.take(REQUEST_BYTES_MAX)).lines();
    while lines.next_line().await?.is_some_and(|line| !line.is_empty()) {}
    let status = if is_failing {
        "503 Service Unavailable"
    } else {
        "200 OK"
    };
    let response = format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
    writer.write_all(response.as_bytes()).await
}
