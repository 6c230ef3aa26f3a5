//! Runs a server process, from its configuration to its exit code.

mod raft_thread;
mod signals;

use std::{
    env,
    io::{self, Write as _},
    net::SocketAddr,
    num::NonZeroUsize,
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::{self, Command, ExitCode},
    sync::Arc,
    thread,
    time::Duration,
};

use quorate_consensus::StartError;
use quorate_registry::AuditLog;
use quorate_storage::DataDir;
use rand::{SeedableRng as _, rngs::StdRng};
use tokio::runtime::{Builder, Runtime};
use tokio_util::sync::CancellationToken;

use crate::{
    BindError, BoundTcpListener, Config, ConsulConfig, DataLocation, DnsSockets, EurekaConfig, Listener, SystemClock,
    TcpConnector, TcpDial,
    audit::{AuditFile, AuditThread},
    free_memory,
    node::{Disk, Node, NodeError, Parts, Runtimes},
    open_files::OpenFiles,
    telemetry::{self, LogQueue, TraceExport},
    usage::usage,
};
use raft_thread::RaftThread;
use signals::Signals;

/// How long tasks may keep running after a stop, before the process exits without them.
const RUNTIME_STOP_MAX: Duration = Duration::from_millis(500);

/// How long the last log lines may take to be written at exit: enough for a busy reader.
const FLUSH_MAX: Duration = Duration::from_secs(1);

/// How long the last audit records may take to be written at exit: the disk may be busy.
const AUDIT_FINISH_MAX: Duration = Duration::from_secs(1);

/// Why a server process failed.
#[derive(Debug, thiserror::Error)]
enum RunError {
    #[error(transparent)]
    Node(#[from] NodeError),
    #[error(transparent)]
    Bind(#[from] BindError),
    #[error("audit_file {}: {problem}: let the user of the member create and write this file", path.display())]
    AuditFile { path: PathBuf, problem: io::Error },
    #[error("{0}")]
    Unreachable(String),
    #[error("cannot start the process: {0}")]
    System(#[from] io::Error),
}

/// Runs a node until it receives SIGTERM or SIGINT, or fails. Blocks. Logs to stderr and prints nothing to stdout.
///
/// A second signal ends the process immediately. The exit code is 0 after a graceful stop, and 1 after a failure, which
/// is logged in one line. It is 2 if `replace` names a running member.
pub fn run(config: &Config) -> ExitCode {
    let (log, traces) = match start_telemetry(config) {
        Ok(started) => started,
        Err(error) => {
            // Without its thread the log is not written. If writing this line fails as well, only the exit code reports
            // the failure.
            let _ = writeln!(io::stderr(), "{}", RunError::from(error));
            return ExitCode::FAILURE;
        }
    };
    abort_on_storage_panics(Arc::clone(&log));
    let result = serve(config, &log);
    if let Some(traces) = traces {
        traces.stop();
    }
    if matches!(result, Err(RunError::Node(NodeError::RemovedBeforeStart))) {
        log.flush(FLUSH_MAX);
        let error = execute_again();
        tracing::warn!(%error, "cannot execute the program again");
    }
    if let Err(error) = &result {
        tracing::error!("{error}");
    }
    log.flush(FLUSH_MAX);
    match result {
        Ok(()) => ExitCode::SUCCESS,
        // The code of configuration errors, after which systemd does not restart the node.
        Err(RunError::Node(
            NodeError::ReplacedIsRunning { .. } | NodeError::Raft(StartError::OutdatedCluster { .. }),
        )) => ExitCode::from(2),
        Err(_) => ExitCode::FAILURE,
    }
}

/// Replaces this process by a new start with the same arguments and process id. Unlike a loop, this ends the threads
/// of the storage engine, and releases its files. Returns only after a failure.
fn execute_again() -> io::Error {
    match env::current_exe() {
        Ok(program) => Command::new(program).args(env::args_os().skip(1)).exec(),
        Err(error) => error,
    }
}

fn start_telemetry(config: &Config) -> io::Result<(Arc<LogQueue>, Option<TraceExport>)> {
    let instance = config.listeners().client().advertise().to_string();
    let traces = config
        .traces()
        .map(|traces| TraceExport::start(traces, instance))
        .transpose()?;
    let log = telemetry::start(config.logging(), traces.as_ref())?;
    Ok((log, traces))
}

fn serve(config: &Config, log: &LogQueue) -> Result<(), RunError> {
    let audit = config.access().audit_file().map(start_audit).transpose()?;
    let (audit_log, audit_thread) = audit.unzip();
    let main = main_runtime(config.limits().client_threads())?;
    let raft = RaftThread::start()?;
    let result = main.block_on(serve_until_signalled(config, log, audit_log, &main, &raft));
    if result.is_ok() {
        raft.stop(RUNTIME_STOP_MAX);
        main.shutdown_timeout(RUNTIME_STOP_MAX);
    } else {
        // No task of the node may continue, and none is waited for.
        drop(raft);
        main.shutdown_background();
    }
    // After the requests have ended, which have records.
    if let Some(thread) = audit_thread {
        thread.finish(AUDIT_FINISH_MAX);
    }
    result
}

fn start_audit(path: &Path) -> Result<(AuditLog, AuditThread), RunError> {
    let file = AuditFile::open(path).map_err(|problem| RunError::AuditFile {
        path: path.to_owned(),
        problem,
    })?;
    Ok(AuditThread::start(file)?)
}

fn main_runtime(threads: NonZeroUsize) -> io::Result<Runtime> {
    let mut builder = Builder::new_multi_thread();
    builder.thread_name("main").worker_threads(threads.get()).enable_all();
    builder.on_thread_park(free_memory::release_if_requested);
    // The event interval keeps its default: a longer one changes nothing measurable.
    builder.build()
}

async fn serve_until_signalled(
    config: &Config,
    log: &LogQueue,
    audit: Option<AuditLog>,
    main: &Runtime,
    raft: &RaftThread,
) -> Result<(), RunError> {
    let signals = Signals::install()?;
    for variable in config.unknown_variables() {
        tracing::warn!("{variable}");
    }
    let runtimes = Runtimes {
        raft: raft.handle().clone(),
        main: main.handle().clone(),
    };
    if let DataLocation::Directory { path, .. } = config.data_location()
        && config.rejoins()
        && let Some(former) = DataDir::set_aside_if_removed(path).map_err(NodeError::from)?
    {
        tracing::warn!(path = %former.display(), "set the data of the removed member aside");
    }
    // Locked first: if the node is already running, the error then names the directory instead of a port in use.
    let disk = Disk::lock(config.data_location()).map_err(NodeError::from)?;
    match config.check_reachability() {
        // A member that has data may serve its clients alone.
        Err(problem) if problem.is_certain && disk.identity().is_none() => {
            return Err(RunError::Unreachable(problem.message));
        }
        Err(problem) => tracing::warn!("{}", problem.message),
        Ok(()) => {}
    }
    let (client_listener, peer_listener) = bind_listeners(config, &runtimes)?;
    let dns = config.dns().map(|dns| DnsSockets::bind(dns.listen(), &runtimes.main));
    let consul = config.consul().map(ConsulConfig::listen);
    let eureka = config.eureka().map(EurekaConfig::listen);
    let parts = Parts {
        dns_sockets: dns.transpose()?,
        consul_listener: bind_optional(consul, "--listen-consul", config, &runtimes)?,
        eureka_listener: bind_optional(eureka, "--listen-eureka", config, &runtimes)?,
        disk,
        peer_listener: Box::new(peer_listener),
        connector: Arc::new(TcpConnector),
        dial: Arc::new(TcpDial::default()),
        clock: Arc::new(SystemClock),
        random: Box::new(seeded_rng()),
        usage,
        audit,
        runtimes,
    };
    let stop = CancellationToken::new();
    let node = Node::build(config.clone(), Box::new(client_listener), parts).run_until(stop.clone());
    tokio::select! {
        result = node => Ok(result?),
        never = signals.stop_on_signal(&stop, log) => never,
    }
}

/// The connections that the limit of open files allows for each listener of clients.
fn client_connections_allowed(config: &Config, files: OpenFiles) -> usize {
    let tls = config.tls();
    let with_tls = tls.client().files().is_some() || tls.peer().files().is_some();
    let listeners = 1 + usize::from(config.consul().is_some()) + usize::from(config.eureka().is_some());
    let files = config.dns().map_or(files, |_| files.without_dns());
    files.shared_client_connections_max(listeners, with_tls)
}

/// Binds the address of an optional protocol, if it is on.
fn bind_optional(
    address: Option<SocketAddr>,
    flag: &'static str,
    config: &Config,
    runtimes: &Runtimes,
) -> Result<Option<Box<dyn Listener>>, BindError> {
    let Some(address) = address else {
        return Ok(None);
    };
    let listener = BoundTcpListener::bind(address, flag, &runtimes.main)?;
    let connections_max = client_connections_allowed(config, OpenFiles::raise());
    Ok(Some(Box::new(listener.with_connections_max(connections_max))))
}

/// Binds the addresses for clients and for peers. The limit of open files determines how many connections each accepts.
fn bind_listeners(config: &Config, runtimes: &Runtimes) -> Result<(BoundTcpListener, BoundTcpListener), BindError> {
    let files = OpenFiles::raise();
    let configured = config.limits().client_connections_max();
    let allowed = client_connections_allowed(config, files);
    if allowed < configured {
        tracing::info!(
            open_files_max = files.max(),
            "the limit of open files allows {allowed} client connections, and client_connections_max is {configured}: \
             raise the limit with `ulimit -Hn` or LimitNOFILE="
        );
    }
    let listeners = config.listeners();
    let client_listener = BoundTcpListener::bind(listeners.client().listen(), "--listen-client", &runtimes.main)?;
    let peer_listener = BoundTcpListener::bind(listeners.peer().listen(), "--listen-peer", &runtimes.raft)?;
    Ok((
        client_listener.with_connections_max(allowed),
        peer_listener.with_connections_max(files.peer_connections_max()),
    ))
}

/// A random number generator with a seed from the operating system.
#[expect(
    clippy::disallowed_methods,
    reason = "all random numbers come from this injected generator"
)]
pub(crate) fn seeded_rng() -> StdRng {
    StdRng::from_rng(&mut rand::rng())
}

/// Aborts the process when a storage thread panics, because tasks that wait for that thread would wait forever.
fn abort_on_storage_panics(log: Arc<LogQueue>) {
    let hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        hook(panic);
        if thread::current().name().is_some_and(quorate_storage::is_storage_thread) {
            tracing::error!("a storage thread panicked: aborting the process");
            log.flush(FLUSH_MAX);
            process::abort();
        }
    }));
}
