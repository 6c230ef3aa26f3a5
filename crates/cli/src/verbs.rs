//! Implementations of the commands.

mod access;
mod agent;
mod all_members;
mod apply;
mod bench;
mod change;
mod context;
mod governance;
mod guard;
mod host;
mod key;
mod lease;
mod lock;
mod member;
mod migrate;
mod mirror;
mod operator;
mod quota;
mod read;
mod run;
mod secret;
mod server;
mod snapshot;
mod timeline;
mod tls;
mod upgrade;
mod watch;
mod xds;

use std::{
    future::Future,
    future::{pending, ready},
    io,
    path::Path,
    process::ExitCode,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use clap::CommandFactory as _;
use quorate_client::{Builder, Client, ClusterResponse, Error, Status, keys::Keys};
use quorate_model::{Availability, InstanceId, MemberAddress, NamespaceName, Propagate, ServiceName};
use quorate_server::DataDir;
use tokio::time::{sleep, timeout};

use crate::{
    args::{Cli, ClientVerb, GlobalArgs, OutputFormat, PropagateArgs, Verb},
    dev,
    failure::Failure,
    output::{self, View},
    runtime::run_on_this_thread,
    stored_login::StoredLogin,
};

/// The longest delay of the output of a successful command, for the names of the members.
const NAMES_TIMEOUT: Duration = Duration::from_millis(500);

/// The time after which a write with `--wait` explains its delay. Propagation usually takes milliseconds.
const WAIT_NOTICE_DELAY: Duration = Duration::from_secs(2);

/// The time in which members name what a slow write waits for, and the most lines about that.
const EXPLAIN_MS: u64 = 1_000;
const EXPLAINED_MAX: usize = 5;

/// Runs a command, and returns its exit code. The caller prints the error.
pub(crate) fn run(cli: Cli) -> Result<ExitCode, Failure> {
    match cli.verb {
        Verb::Server(args) => server::run(&cli.global, &args),
        Verb::Dev(args) => dev::run(&args),
        Verb::Client(verb) => run_client_verb(cli.global, verb),
        Verb::Context(args) => context::run(cli.global.output, &args),
        Verb::Snapshot(args) => snapshot::run(cli.global, &args),
        Verb::Secret(args) => secret::run(&cli.global, &args),
        Verb::Tls(args) => tls::run(cli.global.output, &args),
        Verb::Xds(args) => xds::run(cli.global, &args),
        Verb::Bench(args) => bench::run(cli.global, &args),
        Verb::Completion(args) => completion(args.shell),
        Verb::Manual(args) => manual(&args.directory),
        Verb::Version => version(),
    }
}

/// Runs a client command on the calling thread: there is only one request at a time.
fn run_client_verb(global: GlobalArgs, verb: ClientVerb) -> Result<ExitCode, Failure> {
    // These need no client, whose files may not exist yet.
    if matches!(&verb, ClientVerb::Status(args) if args.probe) {
        return run_on_this_thread(probe(&global));
    }
    if let ClientVerb::Member(args) = &verb
        && member::keep::skip(args, global.output)?
    {
        return Ok(ExitCode::SUCCESS);
    }
    let context = if matches!(verb, ClientVerb::Login(_) | ClientVerb::Logout) {
        Context::without_login(global)?
    } else {
        Context::open(global)?
    };
    run_on_this_thread(context.run(verb))
}

/// `status --probe`.
async fn probe(global: &GlobalArgs) -> Result<ExitCode, Failure> {
    let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty());
    let has_own_secret = variable("QUORATE_DATA_DIR").is_some_and(|it| Path::new(&it).join(DataDir::SECRET).exists());
    let has_certificate = has_own_secret || variable("QUORATE_TLS_CERT_FILE").is_some();
    let expects_tls = has_certificate || global.connection.uses_tls(&global.urls())?;
    let mut problems = Vec::new();
    for address in global.addresses() {
        match quorate_server::probe_readiness(&address, expects_tls, global.timeout).await {
            Ok(()) => return Ok(ExitCode::SUCCESS),
            Err(problem) => problems.push(format!("{address} is not ready: {problem}")),
        }
    }
    Err(Failure::Unavailable(problems.join("; ")))
}

/// Waits for a write. If it has `--wait` and is slow, also runs `explain`, once for each command.
async fn with_wait_notice<F: Future>(wait: &PropagateArgs, write: F, explain: impl Future<Output = ()>) -> F::Output {
    static IS_PRINTED: AtomicBool = AtomicBool::new(false);
    let notice = async {
        sleep(WAIT_NOTICE_DELAY).await;
        if let Some(limit) = wait.propagate().map(Propagate::as_duration)
            && limit > WAIT_NOTICE_DELAY
            && !IS_PRINTED.swap(true, Ordering::Relaxed)
        {
            output::print_message(format_args!(
                "waiting up to {limit:?} (--wait-timeout) for all members, watchers and caches of clients"
            ));
            explain.await;
        }
        pending().await
    };
    tokio::select! {
        result = write => result,
        result = notice => result,
    }
}

/// The clients and options of a client command.
#[derive(Clone)]
struct Context {
    client: Client,
    builder: Builder,
    global: GlobalArgs,
    endpoints: Vec<MemberAddress>,
    namespace: NamespaceName,
    output: OutputFormat,
    timeout: Duration,
}

// === impl Context ===

impl Context {
    fn open(mut global: GlobalArgs) -> Result<Self, Failure> {
        StoredLogin::add_to(&mut global)?;
        Self::without_login(global)
    }

    fn without_login(global: GlobalArgs) -> Result<Self, Failure> {
        quorate_server::misspelled_client_variables()
            .iter()
            .for_each(output::print_message);
        let builder = global.client_builder()?;
        let endpoints = global.addresses();
        let client = builder.clone().discover(false).build();
        Ok(Self {
            client: client.map_err(|error| Failure::from_request_error(&error, &endpoints))?,
            builder,
            endpoints,
            namespace: global.namespace.clone(),
            output: global.output,
            timeout: global.timeout,
            global,
        })
    }

    async fn run(&self, verb: ClientVerb) -> Result<ExitCode, Failure> {
        let result = match verb {
            ClientVerb::Register(args) => change::register(self, &args).await,
            ClientVerb::Run(args) => return Box::pin(run::run(self, &args)).await,
            ClientVerb::Agent(args) => return Box::pin(agent::run(self, &args)).await,
            ClientVerb::Deregister(args) => change::deregister(self, &args).await,
            ClientVerb::Report(args) => change::report(self, &args).await,
            ClientVerb::Batch(args) => change::batch(self, &args).await,
            ClientVerb::Drain(args) => {
                change::set_availability(self, &args.change, (Availability::Draining, args.time), args.force).await
            }
            ClientVerb::Enable(args) => {
                change::set_availability(self, &args, (Availability::Enabled, None), false).await
            }
            ClientVerb::Disable(args) => {
                change::set_availability(self, &args.change, (Availability::Disabled, None), args.force).await
            }
            ClientVerb::Resolve(args) => read::resolve(self, &args).await,
            ClientVerb::Pick(args) => read::pick(self, &args).await,
            ClientVerb::Watch(args) => watch::run(self, &args).await,
            ClientVerb::Namespaces(args) => read::namespaces(self, args).await,
            ClientVerb::Services(args) => read::services(self, &args).await,
            ClientVerb::Instances(args) => read::instances(self, &args).await,
            ClientVerb::Override(args) => operator::overrides(self, &args).await,
            ClientVerb::Service(args) => operator::service(self, &args).await,
            ClientVerb::Callers(args) => Box::pin(governance::callers(self, &args)).await,
            ClientVerb::Events(args) => Box::pin(timeline::events(self, &args)).await,
            ClientVerb::Lease(args) => lease::run(self, &args).await,
            ClientVerb::Usage(args) => Box::pin(quota::usage(self, &args)).await,
            ClientVerb::Quota(args) => Box::pin(quota::run(self, &args)).await,
            ClientVerb::Guard(args) => guard::run(self, &args).await,
            ClientVerb::Key(args) => Box::pin(key::run(self, &args)).await,
            ClientVerb::Lock(args) => return Box::pin(lock::run(self, &args)).await,
            ClientVerb::Migrate(args) => Box::pin(migrate::run(self, &args)).await,
            ClientVerb::Mirror(args) => Box::pin(mirror::run(self, &args)).await,
            ClientVerb::Status(args) => read::status(self, &args).await,
            ClientVerb::Member(args) => member::run(self, &args).await,
            ClientVerb::TransferLeader(args) => member::transfer_leader(self, &args).await,
            ClientVerb::Upgrade(args) => upgrade::run(self, &args).await,
            ClientVerb::Token(args) => access::token(self, &args).await,
            ClientVerb::Role(args) => access::role(self, &args).await,
            ClientVerb::Access(args) => access::access(self, &args).await,
            ClientVerb::Login(args) => Box::pin(access::login(self, &args)).await,
            ClientVerb::Logout => access::logout(&self.global),
            ClientVerb::Whoami => access::whoami(self).await,
            ClientVerb::Issuer(args) => Box::pin(access::issuer(self, &args)).await,
            ClientVerb::Apply(args) => Box::pin(apply::apply(self, &args)).await,
            ClientVerb::Export(args) => Box::pin(apply::export(self, &args)).await,
        };
        result.map(|()| ExitCode::SUCCESS)
    }

    /// With `force`, the writes of the returned context overrule the minimum of available instances, and may lock out
    /// the administrators.
    fn forced(&self, force: bool) -> Self {
        let mut context = self.clone();
        if force {
            context.client = self.client.forced();
        }
        context
    }

    /// The keys of the namespace.
    fn keys(&self) -> Keys {
        self.client.keys(self.namespace.clone())
    }

    /// A client for a write that waits for propagation, if requested.
    fn client_with_propagation(&self, wait: &PropagateArgs) -> Client {
        match wait.propagate() {
            Some(propagate) => self.client.with_propagation(propagate),
            None => self.client.clone(),
        }
    }

    /// Waits for the response to a request, and converts errors. Afterwards, text output has the names of the members.
    async fn send<T>(
        &self,
        request: impl Future<Output = Result<ClusterResponse<T>, Error>>,
    ) -> Result<ClusterResponse<T>, Failure> {
        let response = request.await.map_err(|error| self.failure(&error))?;
        if self.output != OutputFormat::Json {
            self.load_names().await;
        }
        Ok(response)
    }

    /// Like [`send`](Self::send), for a write that may wait for its propagation.
    fn send_write<T>(
        &self,
        wait: &PropagateArgs,
        request: impl Future<Output = Result<ClusterResponse<T>, Error>>,
    ) -> impl Future<Output = Result<ClusterResponse<T>, Failure>> {
        self.send(with_wait_notice(wait, Box::pin(request), ready(())))
    }

    /// The same for a write to a service. If it is slow, this prints what it waits for.
    fn send_change<T>(
        &self,
        (service, wait): (Option<&ServiceName>, &PropagateArgs),
        request: impl Future<Output = Result<ClusterResponse<T>, Error>>,
    ) -> impl Future<Output = Result<ClusterResponse<T>, Failure>> {
        let explain = async move {
            let Some((service, time)) = service.zip(Propagate::from_ms(EXPLAIN_MS).ok()) else {
                return;
            };
            // The write reports any error.
            let lagging = self.send(self.client.await_propagation(service, time)).await;
            for laggard in lagging.iter().flat_map(|it| &it.value.laggards).take(EXPLAINED_MAX) {
                output::print_message(format_args!("waiting for {}", output::laggard_line(laggard)));
            }
        };
        self.send(with_wait_notice(wait, Box::pin(request), Box::pin(explain)))
    }

    /// Requests the names of the members, once. If that fails, the output has only their ids.
    async fn load_names(&self) {
        if !output::has_member_names() {
            let report = timeout(NAMES_TIMEOUT, self.client.status()).await;
            let names = report.ok().and_then(Result::ok).map(|report| report.value.names);
            output::set_member_names(names.unwrap_or_default());
        }
    }

    /// Requests the status of the first member that responds.
    async fn status(&self) -> Result<ClusterResponse<Status>, Failure> {
        let report = self.client.status().await.map_err(|error| self.failure(&error))?;
        output::set_member_names(report.value.names.clone());
        Ok(report)
    }

    fn failure(&self, error: &Error) -> Failure {
        Failure::from_request_error(error, &self.endpoints)
    }

    /// A client for long-running commands, which discovers new members and their addresses.
    fn discovering_client(&self) -> Result<Client, Failure> {
        let client = self.builder.clone().build();
        client.map_err(|error| self.failure(&error))
    }

    fn print(&self, view: &impl View) -> Result<(), Failure> {
        output::print(view, self.output)
    }

    fn no_instance(&self, service: &ServiceName, id: &InstanceId) -> Failure {
        Failure::NotFound(format!("instance {}/{service}/{id} not found", self.namespace))
    }

    /// Fails if the service has no instance.
    fn require_service(&self, service: &ServiceName, is_known: bool) -> Result<(), Failure> {
        if is_known {
            Ok(())
        } else {
            Err(self.no_service(service))
        }
    }

    fn no_service(&self, service: &ServiceName) -> Failure {
        let namespace = &self.namespace;
        Failure::NotFound(format!("service {service} not found in namespace {namespace}"))
    }
}

fn version() -> Result<ExitCode, Failure> {
    output::write(&mut io::stdout(), Cli::command().render_version().as_bytes())?;
    Ok(ExitCode::SUCCESS)
}

/// Writes a page for each command.
fn manual(directory: &Path) -> Result<ExitCode, Failure> {
    let written = clap_mangen::generate_to(Cli::command(), directory);
    written.map_err(|error| Failure::Failed(format!("cannot write to {}: {error}", directory.display())))?;
    Ok(ExitCode::SUCCESS)
}

fn completion(shell: clap_complete::Shell) -> Result<ExitCode, Failure> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "quorate", &mut script);
    output::write(&mut io::stdout(), &script)?;
    Ok(ExitCode::SUCCESS)
}
