//! Command-line arguments, parsed into model types. Invalid values are rejected before a request is sent.

use std::{collections::BTreeSet, path::PathBuf, time::Duration};

use clap::{Args, Parser, Subcommand, ValueEnum};
use clap_complete::Shell;
use quorate_client::{Builder, Client};
use quorate_model::{
    DrainTime, Generation, InstanceId, LeaseTtl, MemberAddress, MemberUrl, NamespaceName, Owner, Propagate,
    ServiceName, Tag, Tags,
};
use quorate_server::LocalAccess;

use crate::failure::Failure;

mod access;
mod agent;
mod batch;
mod bench;
mod check;
mod condition;
mod connection;
mod context;
mod dev;
mod duration;
mod governance;
mod guard;
mod key;
mod lease;
mod lock;
mod logins;
mod member;
mod migrate;
mod mirror;
mod operator;
mod paths;
mod pick;
mod quota;
mod read;
mod register;
mod run;
mod secret;
mod server;
mod snapshot;
mod target;
mod timeline;
mod tls;
mod upgrade;
mod watch;
mod xds;

pub(crate) use access::{
    AccessArgs, AccessCheckArgs, AccessVerb, RoleArgs, RoleVerb, TokenArgs, TokenCreateArgs, TokenRevokeArgs, TokenVerb,
};
pub(crate) use agent::AgentArgs;
pub(crate) use batch::BatchArgs;
pub(crate) use bench::{BenchArgs, BenchVerb, BenchWatchArgs, HoldArgs, LoadArgs};
pub(crate) use check::ReportArgs;
pub(crate) use condition::ConditionArgs;
pub(crate) use connection::TOKEN as TOKEN_VARIABLE;
pub(crate) use context::{ContextArgs, ContextNameArgs, ContextSetArgs, ContextVerb};
pub(crate) use dev::DevArgs;
pub(crate) use governance::CallersArgs;
pub(crate) use guard::{GuardArgs, GuardDropArgs, GuardRaiseArgs, GuardVerb};
pub(crate) use key::{
    KeyArgs, KeyDeleteArgs, KeyDiffArgs, KeyEditArgs, KeyExportArgs, KeyGetArgs, KeyImportArgs, KeyListArgs,
    KeyPutArgs, KeyRollbackArgs, KeyStoreArgs, KeyVerb, KeyWatchArgs, KeyWriteArgs,
};
pub(crate) use lease::{LeaseArgs, LeaseListArgs, LeaseShowArgs, LeaseVerb};
pub(crate) use lock::{LockArgs, LockBreakArgs, LockListArgs, LockRunArgs, LockVerb};
pub(crate) use logins::{ApplyArgs, ExportArgs, IssuerArgs, IssuerVerb, LoginArgs};
pub(crate) use member::{
    AddArgs, CanStopArgs, DemoteArgs, KeepArgs, MemberArgs, MemberRefArgs, MemberVerb, PromoteArgs, ReplaceArgs,
    TransferLeaderArgs, UpdateArgs,
};
pub(crate) use migrate::{MigrateArgs, MigrateVerb};
pub(crate) use mirror::{MirrorArgs, MirrorRunArgs, MirrorVerb, RemoteAddress, RemoteArgs};
pub(crate) use operator::{
    AnyOverride, OverrideArgs, OverrideClearArgs, OverrideListArgs, OverrideSetArgs, OverrideVerb, ServiceArgs,
    ServiceMetricsArgs, ServiceSetArgs, ServiceShowArgs, ServiceVerb, parse_share,
};
pub(crate) use paths::with_home_in_paths;
pub(crate) use pick::PickArgs;
pub(crate) use quota::{QuotaArgs, QuotaSetArgs, QuotaVerb, UsageArgs, size};
pub(crate) use read::{InstancesArgs, ReadArgs, ResolveArgs, ServicesArgs};
pub(crate) use register::RegisterArgs;
pub(crate) use run::RunArgs;
pub(crate) use secret::{SecretArgs, SecretCreateArgs, SecretVerb};
pub(crate) use server::ServerArgs;
pub(crate) use snapshot::{RestoreArgs, SaveArgs, SnapshotArgs, SnapshotVerb};
pub(crate) use target::TargetArgs;
pub(crate) use timeline::EventsArgs;
pub(crate) use tls::{TlsArgs, TlsCaArgs, TlsIssueArgs, TlsPurpose, TlsVerb};
pub(crate) use upgrade::{UpgradeArgs, UpgradeVerb};
pub(crate) use watch::WatchArgs;
pub(crate) use xds::{BootstrapArgs, BootstrapVerb, EnvoyArgs, GrpcArgs, Language, XdsArgs, XdsVerb};

/// The help heading of the global options.
const GLOBAL: &str = "Global options";

const EXIT_CODES: &str = "\
Exit codes:
  0  Success.
  1  Refused or failed. After an invalid response, a change may have been made.
  2  Invalid usage. Nothing was sent.
  3  The service, instance, key or other object does not exist.
  4  Unavailable, without effect. With --wait, the change may be made but not yet propagated.
  5  Outcome unknown: the change may have been made.
  6  `lock run` has lost its lock.
  7  Too few instances would stay available. Nothing was changed.";

/// A clustered service registry.
#[derive(Debug, Parser)]
#[command(name = "quorate", version, arg_required_else_help = true, after_help = EXIT_CODES)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: GlobalArgs,
    #[command(subcommand)]
    pub(crate) verb: Verb,
}

/// Options of all client commands.
#[derive(Debug, Clone, Args)]
pub(crate) struct GlobalArgs {
    /// Client addresses of members, tried in this order.
    ///
    /// The default is those of the credentials, or a server on this machine and then the members of `quorate dev`.
    /// With `https://`, the connections use TLS. The default port is 7300.
    #[arg(
        long,
        global = true,
        help_heading = GLOBAL,
        env = "QUORATE_ENDPOINTS",
        value_name = "ADDR,…",
        value_parser = |text: &str| MemberUrl::parse_list(text).map(Vec::into_boxed_slice),
        default_value = "127.0.0.1:7300,127.0.0.1:7301,127.0.0.1:7302,127.0.0.1:7303"
    )]
    endpoints: Vec<Box<[MemberUrl]>>,
    #[arg(skip)]
    pub(crate) endpoints_origin: EndpointsOrigin,
    /// The namespace of the service or key.
    #[arg(long, short, global = true, help_heading = GLOBAL, env = "QUORATE_NAMESPACE", value_name = "NS", default_value_t)]
    pub(crate) namespace: NamespaceName,
    /// Use the options of this context instead of the variables: see `quorate context`.
    #[arg(long, global = true, help_heading = GLOBAL, env = "QUORATE_CONTEXT", value_name = "NAME")]
    pub(crate) context: Option<String>,
    /// The output format.
    ///
    /// Scripts should use JSON, whose keys are stable; ids above 2^53 are strings there. Errors are one line on stderr.
    #[arg(long, short, global = true, help_heading = GLOBAL, value_enum, default_value_t)]
    pub(crate) output: OutputFormat,
    /// The timeout of a request, including retries, such as `500ms`, `1.5s` or `1m30s`.
    #[arg(long, global = true, help_heading = GLOBAL, value_parser = duration::parse, value_name = "TIME", default_value = "5s")]
    pub(crate) timeout: Duration,
    /// Count the lookups of this command under this name, as those of an application: see `quorate callers`.
    #[arg(long, global = true, help_heading = GLOBAL, value_name = "NAME")]
    client_id: Option<Owner>,
    #[command(flatten)]
    pub(crate) connection: connection::ConnectionArgs,
}

/// Where the endpoints of a command come from.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum EndpointsOrigin {
    /// A flag, a variable or a context.
    #[default]
    Given,
    /// The credentials file.
    Credentials,
    /// The default.
    Default,
}

/// The output format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum OutputFormat {
    /// A table with the most important columns.
    #[default]
    Table,
    /// A table with all columns.
    Wide,
    /// A JSON object, for programs.
    Json,
}

/// The command to run.
#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Run a node.
    ///
    /// At SIGTERM or SIGINT, it transfers leadership and completes its requests, within 15 s; a second signal ends it
    /// at once. It ignores SIGHUP, SIGUSR1 and SIGUSR2, and logs to stderr. Exits with 2 if the configuration is
    /// invalid.
    Server(Box<ServerArgs>),
    /// Run a local cluster for development.
    ///
    /// Prints the line `ready` on stdout when the cluster accepts writes, and everything else on stderr.
    Dev(DevArgs),
    #[command(flatten)]
    Client(ClientVerb),
    /// Store the options of clusters, and switch between them.
    ///
    /// The contexts are in `~/.config/quorate/contexts.toml`, or in the file that `QUORATE_CONTEXTS_FILE` names.
    /// The file has only the paths of secrets. `XDG_CONFIG_HOME` replaces `~/.config`.
    ///
    /// Flags take precedence, then --context, then variables, then the current context. With other endpoints or
    /// credentials, from a flag or a variable, the current context does not apply at all, so that its token never
    /// reaches another cluster. Neither does `QUORATE_CONTEXT` with one of these flags.
    Context(ContextArgs),
    /// Save, inspect or restore snapshots of the cluster state.
    Snapshot(SnapshotArgs),
    /// Create the cluster secret, or export its CA.
    ///
    /// Does not need a cluster.
    Secret(SecretArgs),
    /// Create and show TLS certificates for members and clients.
    ///
    /// Does not need a cluster.
    Tls(TlsArgs),
    /// Configure or list the xDS clients: Envoy and gRPC.
    Xds(XdsArgs),
    /// Run benchmarks.
    ///
    /// They need a cluster that accepts plain text without a token, and remove their data. Do not use one in
    /// production.
    Bench(BenchArgs),
    /// Print a shell completion script.
    Completion(CompletionArgs),
    /// Write the manual pages of all commands to a directory.
    Manual(ManualArgs),
    /// Print the version.
    Version,
}

/// Commands that send requests to a cluster.
#[derive(Debug, Subcommand)]
pub(crate) enum ClientVerb {
    /// Register an instance, or renew its registration.
    Register(Box<RegisterArgs>),
    /// Run a command, and keep it registered while it runs.
    ///
    /// Registers the instance when its port accepts connections, or its checks pass. At SIGTERM, SIGINT or SIGQUIT it
    /// drains the instance, waits, and then passes the signal on. Exits with the code of the command.
    ///
    /// A second stop signal ends the wait, and other signals, such as SIGHUP, are passed on at once. If no member
    /// responds, the command gets the signal within 3 s. Ctrl-C reaches it before the drain. Processes that outlive the
    /// command are ended, and on Linux so is the command if this process is killed.
    ///
    /// The checks run on this host: three failures make the instance critical, and one success makes it pass. A taken
    /// id or a refused token is reported and retried, and never stops the command. The token needs `register`.
    Run(Box<RunArgs>),
    /// Keep the services in a directory of files registered.
    ///
    /// Runs their checks on this host.
    ///
    /// Reads TOML files, and the JSON and HCL files of Consul, again after each change. When the agent is stopped, the
    /// instances stay registered until their TTL has passed.
    ///
    /// A file has `service` or `services`, with the fields `name`, `id` (by default the name), `address`, `port`,
    /// `tags`, `meta`, `namespace`, `protocol`, `version`, `region`, `zone`, `weight`, and up to 8 `checks`. Consul's
    /// `weights` and `locality` also work. A service is registered when each of its checks has a result.
    ///
    /// A check has one of `http`, `tcp`, `grpc`, `args` and `ttl`. It needs an `interval` of 1s to 1h, except with
    /// `ttl`. The `timeout` is 10s by default, and 30s for `args`. `success_before_passing` and
    /// `failures_before_critical` are 1 to 10, by default 1. `id` or `name` names the check, by default after its kind.
    /// An `http` check follows redirects unless it has `disable_redirects`, and trusts the CAs of the system or of
    /// `SSL_CERT_FILE`. A `ttl` check has its `status`, by default critical, until the first report. A check outside of
    /// a service applies to that of its `service_id`, or else to all.
    ///
    /// Unknown fields, `kind`, `proxy`, `socket_path` and other kinds of checks make a file invalid. Consul's other
    /// fields, such as `connect`, `token` and `deregister_critical_service_after`, are ignored with a note.
    ///
    /// To remove a service, delete its file: the agent repeats a registration that an operator removes. Exits with 2 if
    /// a file is invalid at the start, and with 1 if another agent has the directory.
    Agent(AgentArgs),
    /// Deregister an instance.
    ///
    /// Exits with 3 if the instance does not exist.
    Deregister(DeregisterArgs),
    /// Report the result of a check that the members do not run.
    ///
    /// Exits with 3 if the instance or the check does not exist.
    Report(ReportArgs),
    /// Apply several writes atomically.
    ///
    /// All writes take effect, or none.
    /// For example, `[["deregister", "web", "--id", "a"], ["enable", "web", "--id", "b", "--if-revision", 42]]`.
    Batch(BatchArgs),
    /// List the available instances of a service.
    ///
    /// Exits with 3 if the service does not exist, and with 0 if it exists and no instance matches.
    Resolve(Box<ResolveArgs>),
    /// Select one of the available instances of a service.
    ///
    /// Exits with 3 if the service does not exist, or if no instance can be selected. Instances of weight 0 are never
    /// selected.
    Pick(Box<PickArgs>),
    /// Print the instances of services, then every change to them.
    ///
    /// Runs until it is interrupted. A line starts with the revision and a symbol: `=` existing instance, `+` created
    /// or changed, `-` removed, `!` guard, `.` progress. A line about a load starts with `~`, because loads belong to
    /// no revision. With `-o json`, each line is a JSON object. Exits with 4 if no member responds within the timeout.
    /// After the first response it reconnects to any member.
    Watch(Box<WatchArgs>),
    /// List the namespaces that have services.
    Namespaces(ReadArgs),
    /// List the services of the namespace.
    Services(ServicesArgs),
    /// List the instances of a service or a host, in any state.
    ///
    /// Exits with 3 if the service does not exist.
    Instances(InstancesArgs),
    /// Send no new requests to an instance or a host.
    ///
    /// The instance completes its current requests.
    ///
    /// Exits with 3 if the instance does not exist, and with 7 if its service would fall below its minimum.
    Drain(DrainArgs),
    /// Enable an instance or a host, so that it receives traffic.
    ///
    /// Exits with 3 if the instance does not exist.
    Enable(AvailabilityArgs),
    /// Take an instance or a host out of traffic.
    ///
    /// The instance stays registered.
    ///
    /// Exits with 3 if the instance does not exist, and with 7 if its service would fall below its minimum.
    Disable(DisableArgs),
    /// Override the traffic of an instance, a version or a zone.
    Override(OverrideArgs),
    /// Manage the settings of a service, or show its metrics.
    Service(ServiceArgs),
    /// List the clients that resolve or watch services.
    ///
    /// Each member counts lookups in its memory, so the output states the time that it covers. A client can keep
    /// calling an address without another lookup. Exits with 4 if a member does not respond.
    Callers(CallersArgs),
    /// List what has changed, why, and who did it.
    ///
    /// The timeline has instances, deployments, overrides, guards, failovers, keys, locks, members and leaders. Times
    /// are in the zone of this machine, or of the variable `TZ`. Authors need the permission `operate`.
    Events(Box<EventsArgs>),
    /// Show the leases of clients.
    Lease(LeaseArgs),
    /// List, raise or drop guards (self-preservation).
    ///
    /// A guard keeps instances available when many leases lapse at once.
    Guard(GuardArgs),
    /// Show which names and tokens use the limits of the cluster.
    ///
    /// It covers all namespaces, as far as the token may read them.
    Usage(UsageArgs),
    /// Limit the instances, keys and bytes of a team.
    Quota(QuotaArgs),
    /// Read and write configuration keys, and their history.
    Key(Box<KeyArgs>),
    /// Run a command under a lock, or list or break locks.
    Lock(Box<LockArgs>),
    /// Copy services between clusters, or from and to Consul.
    Mirror(MirrorArgs),
    /// Check a move from Consul, or copy its keys and tokens.
    Migrate(Box<MigrateArgs>),
    /// Show the health and the problems of all members.
    ///
    /// The details are those of the first member that responds.
    /// The verdict does not change the exit code: read `verdict` from `-o json`.
    Status(StatusArgs),
    /// List, add, remove or change the members of the cluster.
    Member(MemberArgs),
    /// Transfer leadership to another voter.
    ///
    /// Returns once the new leader is elected.
    TransferLeader(TransferLeaderArgs),
    /// Show the progress of an upgrade, or finish it.
    Upgrade(UpgradeArgs),
    /// Create, list or revoke the tokens of callers.
    Token(TokenArgs),
    /// Set, list or delete roles: the permissions of tokens.
    Role(RoleArgs),
    /// Check, enforce or open access to the cluster.
    Access(AccessArgs),
    /// Log in with the identity provider of your company.
    ///
    /// Later commands with the same endpoints use the login, unless they have a token, credentials or the secret.
    /// They renew it if the provider gives refresh tokens.
    Login(LoginArgs),
    /// Forget the login for these endpoints.
    Logout,
    /// Show the identity, the roles and the expiry of your token.
    ///
    /// Exits with 1 if the token is refused, and shows the reason and the claims of a JWT.
    Whoami,
    /// List the issuers of JWTs, or block their subjects.
    ///
    /// `quorate apply` creates issuers.
    Issuer(IssuerArgs),
    /// Set roles, issuers, quotas and service settings from files.
    ///
    /// It checks all files, and shows its plan before the first change.
    /// If it is interrupted, repeat it.
    ///
    /// The tables are `roles.NAME` with `rules`, `issuers.NAME`, `quotas."PATTERN"` and `services."NS/SERVICE"`. The
    /// keys of the last two are the flags of `quota set` and `service set`, with underscores; omitted ones are reset.
    /// One file has `source = "NAME"`, a name that no other directory may use. Issuers need feature level 5.
    Apply(ApplyArgs),
    /// Write the files for `quorate apply`.
    ///
    /// They have all objects that the token may change: delete the files of other sources before you apply them.
    Export(ExportArgs),
}

/// Identifies an instance.
#[derive(Debug, Clone, Args)]
pub(crate) struct InstanceArgs {
    /// The service.
    pub(crate) service: ServiceName,
    /// The instance id, unique within the service.
    #[arg(long)]
    pub(crate) id: InstanceId,
}

/// Options of writes that can wait for propagation.
#[derive(Debug, Clone, Args)]
pub(crate) struct PropagateArgs {
    /// Wait until no client in reach uses the previous state.
    ///
    /// Members and watchers have to acknowledge the write, and the caches of DNS, Consul and Eureka clients have to
    /// expire. If that has not happened in time, the command lists the reasons, and exits with 4.
    #[arg(long)]
    wait: bool,
    /// The timeout of --wait, in addition to --timeout.
    #[arg(long, value_name = "TIME", value_parser = wait_time, default_value = "80s", requires = "wait")]
    wait_timeout: Propagate,
}

/// See [`ClientVerb::Enable`].
#[derive(Debug, Args)]
pub(crate) struct AvailabilityArgs {
    #[command(flatten)]
    pub(crate) target: TargetArgs,
    #[command(flatten)]
    pub(crate) condition: ConditionArgs,
    #[command(flatten)]
    pub(crate) wait: PropagateArgs,
}

/// See [`ClientVerb::Disable`].
#[derive(Debug, Args)]
pub(crate) struct DisableArgs {
    #[command(flatten)]
    pub(crate) change: AvailabilityArgs,
    /// Disable even if a service then has fewer available instances than its minimum.
    #[arg(long)]
    pub(crate) force: bool,
}

/// See [`ClientVerb::Drain`].
#[derive(Debug, Args)]
pub(crate) struct DrainArgs {
    #[command(flatten)]
    pub(crate) change: AvailabilityArgs,
    /// Disable the instance after this time, such as `30s`. By default it drains without a time limit.
    #[arg(long = "for", value_parser = drain_time, value_name = "TIME")]
    pub(crate) time: Option<DrainTime>,
    /// Drain even if a service then has fewer available instances than its minimum.
    #[arg(long)]
    pub(crate) force: bool,
}

/// See [`ClientVerb::Deregister`].
#[derive(Debug, Args)]
pub(crate) struct DeregisterArgs {
    #[command(flatten)]
    pub(crate) instance: InstanceArgs,
    /// Deregister only this generation of the registration.
    #[arg(long, value_name = "N")]
    pub(crate) generation: Option<Generation>,
    #[command(flatten)]
    pub(crate) condition: ConditionArgs,
    #[command(flatten)]
    pub(crate) wait: PropagateArgs,
}

/// See [`ClientVerb::Status`].
#[derive(Debug, Args)]
pub(crate) struct StatusArgs {
    /// Exit with 4 unless the member that responds is ready: it has caught up with a leader that a quorum confirmed.
    #[arg(long)]
    pub(crate) ready: bool,
    /// Only request /readyz, with or without TLS, and exit with 4 unless an endpoint is ready. Sends no token and
    /// accepts any certificate. For the health check of a container.
    #[arg(long)]
    pub(crate) probe: bool,
}

/// See [`Verb::Completion`].
#[derive(Debug, Args)]
pub(crate) struct CompletionArgs {
    /// The shell.
    pub(crate) shell: Shell,
}

/// See [`Verb::Manual`].
#[derive(Debug, Args)]
pub(crate) struct ManualArgs {
    /// The directory, such as `/usr/local/share/man/man1`.
    pub(crate) directory: PathBuf,
}

// === impl GlobalArgs ===

impl GlobalArgs {
    /// Replaces the default endpoints by those of the credentials, if there are any.
    pub(crate) fn use_credentials_endpoints(&mut self) -> Result<(), Failure> {
        if let Some(credentials) = self.connection.credentials()? {
            self.endpoints = vec![credentials.endpoints.into()];
            self.endpoints_origin = EndpointsOrigin::Credentials;
        }
        Ok(())
    }

    /// Connects to the cluster of a member on this host, unless an option has a token or TLS.
    pub(crate) fn default_to_member(&mut self, member: &LocalAccess) -> Result<(), Failure> {
        if self.connection.has_options()? {
            return Ok(());
        }
        if let Some(file) = &member.secret_file {
            self.connection.use_secret(file);
        }
        if self.endpoints_origin == EndpointsOrigin::Default {
            self.endpoints = vec![member.endpoints.iter().cloned().map(MemberUrl::from).collect()];
        }
        Ok(())
    }

    /// The endpoints of all lists.
    pub(crate) fn urls(&self) -> Vec<MemberUrl> {
        self.endpoints.concat()
    }

    /// The endpoints without their schemes.
    pub(crate) fn addresses(&self) -> Vec<MemberAddress> {
        self.urls().into_iter().map(|url| url.address).collect()
    }

    /// A builder for clients with these options.
    pub(crate) fn client_builder(&self) -> Result<Builder, Failure> {
        // The client follows changes of the credentials only if it has no endpoints of its own.
        let urls = match self.endpoints_origin {
            EndpointsOrigin::Credentials if !self.connection.uses_secret() => Vec::new(),
            EndpointsOrigin::Credentials | EndpointsOrigin::Given | EndpointsOrigin::Default => self.urls(),
        };
        let builder = Client::builder()
            .urls(urls)
            .namespace(self.namespace.clone())
            .deadline(self.timeout);
        let builder = match &self.client_id {
            Some(id) => builder.client_id(id.clone()),
            None => builder.operator(true),
        };
        self.connection.configure(builder, &self.urls())
    }
}

// === impl PropagateArgs ===

impl PropagateArgs {
    /// The timeout of the propagation barrier, if one is requested.
    pub(crate) fn propagate(&self) -> Option<Propagate> {
        self.wait.then_some(self.wait_timeout)
    }
}

/// Combines all `--tag` options of a command.
fn tag_set(flags: &[Tag]) -> Result<Tags, Failure> {
    let tags: BTreeSet<_> = flags.iter().cloned().collect();
    Tags::try_from(tags).map_err(|problem| Failure::invalid_flag("--tag", &problem))
}

fn drain_time(text: &str) -> Result<DrainTime, String> {
    DrainTime::try_from(duration::parse(text)?).map_err(|problem| problem.to_string())
}

fn wait_time(text: &str) -> Result<Propagate, String> {
    let ms = u64::try_from(duration::parse(text)?.as_millis()).unwrap_or(u64::MAX);
    Propagate::from_ms(ms).map_err(|problem| problem.to_string())
}

pub(crate) fn lease_ttl(text: &str) -> Result<LeaseTtl, String> {
    LeaseTtl::try_from(duration::parse(text)?).map_err(|problem| problem.to_string())
}

#[cfg(test)]
mod tests;
