//! Options for the health checks of an instance.

use std::time::Duration;

use clap::{ArgGroup, Args, ValueEnum};
use quorate_model::{
    Check, CheckName, CheckOptions, CheckOutput, Checks, GrpcProbe, GrpcServiceName, HttpProbe, HttpProbeParts,
    LeaseTtl, Pace, PaceParts, Probe, ProbePath, RemoveAfter, Verdict,
};

use super::{ConditionArgs, InstanceArgs, duration, lease_ttl};
use crate::failure::Failure;

/// The name of the check of `--check-ttl`.
const TTL_CHECK: &str = "ttl";

/// Health checks. The members run them at the address and port of the instance.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("any_check").args(["check_http", "check_tcp", "check_grpc", "check_ttl"]).multiple(true))]
pub(super) struct CheckArgs {
    #[command(flatten)]
    probes: ProbeArgs,
    /// Add a check named `ttl`, which becomes critical unless `quorate report` reports a result within this time.
    #[arg(id = "check_ttl", long = "check-ttl", value_name = "TIME", value_parser = lease_ttl)]
    ttl: Option<LeaseTtl>,
    /// Remove the instance if one of its checks stays critical for this time.
    #[arg(id = "check_remove_after", long = "check-remove-after", value_name = "TIME", value_parser = remove_after, requires = "any_check")]
    remove_after: Option<RemoveAfter>,
}

/// Checks that connect to the instance.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("check").args(["check_http", "check_tcp", "check_grpc"]).multiple(true))]
pub(super) struct ProbeArgs {
    /// Check the instance with an HTTP GET of this path: a 2xx response passes.
    #[arg(id = "check_http", long = "check-http", value_name = "PATH")]
    http: Option<ProbePath>,
    /// Check the instance with a TCP connection.
    #[arg(id = "check_tcp", long = "check-tcp")]
    tcp: bool,
    /// Check the instance with grpc.health.v1, for the whole server or for one service.
    #[arg(id = "check_grpc", long = "check-grpc", value_name = "SERVICE", num_args = 0..=1, require_equals = true)]
    #[expect(clippy::option_option, reason = "the flag is absent, alone, or has a value")]
    grpc: Option<Option<GrpcServiceName>>,
    /// The interval between checks. The default is 10 s.
    #[arg(id = "check_interval", long = "check-interval", value_name = "TIME", value_parser = duration::parse, requires = "check")]
    interval: Option<Duration>,
    /// The timeout of a check. The default is 2 s, and at most the interval.
    #[arg(id = "check_timeout", long = "check-timeout", value_name = "TIME", value_parser = duration::parse, requires = "check")]
    timeout: Option<Duration>,
}

/// See [`ClientVerb::Report`](super::ClientVerb::Report).
#[derive(Debug, Args)]
pub(crate) struct ReportArgs {
    #[command(flatten)]
    pub(crate) instance: InstanceArgs,
    /// The result.
    #[arg(value_enum)]
    health: ReportedHealth,
    /// The name of the check.
    #[arg(long, value_name = "NAME", default_value = TTL_CHECK)]
    pub(crate) check: CheckName,
    /// The output of the check, for people. The first 256 bytes are kept.
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
    output_text: Option<String>,
    #[command(flatten)]
    pub(crate) condition: ConditionArgs,
}

/// The result of a check.
#[derive(Debug, Clone, Copy, ValueEnum)]
enum ReportedHealth {
    /// The instance works.
    Passing,
    /// The instance works, with limitations.
    Warning,
    /// The instance does not work.
    Critical,
}

// === impl CheckArgs ===

impl CheckArgs {
    /// The requested checks, named after their kinds.
    pub(super) fn checks(&self) -> Result<Checks, Failure> {
        let checks = self.probes.checks(self.ttl.map(|_| (TTL_CHECK, Probe::Reported)))?;
        let checks = checks.into_iter().map(|check| {
            let mut options = CheckOptions::default();
            options.ttl = self.ttl.filter(|_| !check.probe.is_active());
            options.remove_after = self.remove_after;
            (check, options)
        });
        Checks::with_options(checks.collect()).map_err(|problem| Failure::Usage(problem.to_string()))
    }
}

// === impl ProbeArgs ===

impl ProbeArgs {
    /// The requested checks, named after their kinds, and a `further` one.
    pub(super) fn checks(&self, further: Option<(&'static str, Probe)>) -> Result<Vec<Check>, Failure> {
        let http = self.http.as_ref().map(http).transpose()?;
        let tcp = self.tcp.then_some(Probe::Tcp);
        let grpc = self.grpc.as_ref().map(|service| {
            Probe::Grpc(GrpcProbe {
                service: service.clone(),
                tls: None,
            })
        });
        let pace = self.pace()?;
        let probes = [("http", http), ("tcp", tcp), ("grpc", grpc)].into_iter();
        let probes = probes.filter_map(|(name, probe)| Some((name, probe?))).chain(further);
        let checks = probes.map(|(name, probe)| Check {
            pace,
            ..Check::new(name.parse().expect("the name is valid"), probe)
        });
        Ok(checks.collect())
    }

    fn pace(&self) -> Result<Pace, Failure> {
        let defaults = PaceParts::default();
        let interval_ms = self.interval.map_or(defaults.interval_ms, ms);
        let timeout_ms = self.timeout.map_or(defaults.timeout_ms.min(interval_ms), ms);
        let parts = PaceParts {
            interval_ms,
            timeout_ms,
            ..defaults
        };
        Pace::new(parts).map_err(|problem| Failure::invalid_flag("--check-interval and --check-timeout", &problem))
    }
}

// === impl ReportArgs ===

impl ReportArgs {
    /// The result to report.
    pub(crate) fn result(&self) -> (Verdict, CheckOutput) {
        let verdict = match self.health {
            ReportedHealth::Passing => Verdict::Passing,
            ReportedHealth::Warning => Verdict::Warning,
            ReportedHealth::Critical => Verdict::Critical,
        };
        (
            verdict,
            CheckOutput::from_lossy(self.output_text.as_deref().unwrap_or_default()),
        )
    }
}

fn remove_after(text: &str) -> Result<RemoveAfter, String> {
    RemoveAfter::from_ms(ms(duration::parse_long(text)?)).map_err(|_| "expected a time from 1s to 48h".to_owned())
}

fn http(path: &ProbePath) -> Result<Probe, Failure> {
    let parts = HttpProbeParts {
        path: path.clone(),
        ..HttpProbeParts::default()
    };
    let probe = HttpProbe::new(parts).map_err(|problem| Failure::invalid_flag("--check-http", &problem))?;
    Ok(Probe::Http(Box::new(probe)))
}

fn ms(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).expect("a time on the command line is a year at most")
}
