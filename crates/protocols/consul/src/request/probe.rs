//! The definitions of HTTP, TCP and gRPC checks.

use std::{collections::BTreeMap, time::Duration};

use http::Uri;
use quorate_model::{
    Address, CheckOptions, CheckTimeout, GrpcProbe, HttpMethod, HttpProbe, HttpProbeParts, InvalidValue, Pace,
    PaceParts, Probe, StatusRange, Tls, limits,
};

use super::{check::invalid, duration::ms, fields::Fields, optional};
use crate::refusal::Refusal;

/// The timeout of a probe without one.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A check that members run.
#[derive(Debug, Clone)]
pub(crate) struct ActiveProbe {
    pub(crate) target: Target,
    pub(crate) probe: Probe,
    pub(crate) pace: Pace,
    pub(crate) options: CheckOptions,
}

/// A host and a port as a client has written them. The host may stand for the node of the client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Target {
    pub(crate) host: String,
    pub(crate) port: u32,
}

/// The fields of a check that members run.
pub(super) struct ProbeFields {
    http: String,
    method: String,
    headers: BTreeMap<String, Vec<String>>,
    tcp: String,
    grpc: String,
    uses_tls: bool,
    skips_verification: bool,
    server_name: String,
    follows_redirects: bool,
    body: String,
    pub(super) interval: Option<Duration>,
    timeout: Option<Duration>,
    rise: i64,
    fall: i64,
}

// === impl ProbeFields ===

impl ProbeFields {
    pub(super) fn take(fields: &mut Fields) -> Result<Self, Refusal> {
        fields.ignore(&["OutputMaxSize", "H2PingUseTLS"]);
        fields.refuse(&["TCPUseTLS"], "this kind of check")?;
        let fall = fields.integer("FailuresBeforeCritical")?;
        if (1..fall).contains(&fields.integer("FailuresBeforeWarning")?) {
            return Err(Refusal::unsupported(
                "a warning before the failure of a check (FailuresBeforeWarning)",
            ));
        }
        Ok(Self {
            http: fields.text("HTTP")?,
            method: fields.text("Method")?.to_ascii_uppercase(),
            headers: fields.multimap("Header")?,
            tcp: fields.text("TCP")?,
            grpc: fields.text("GRPC")?,
            uses_tls: fields.boolean("GRPCUseTLS")?,
            skips_verification: fields.boolean("TLSSkipVerify")?,
            server_name: fields.text("TLSServerName")?,
            follows_redirects: !fields.boolean("DisableRedirects")?,
            body: fields.text("Body")?,
            interval: fields.duration("Interval")?,
            timeout: fields.duration("Timeout")?,
            rise: fields.integer("SuccessBeforePassing")?,
            fall,
        })
    }

    pub(super) fn has_target(&self) -> bool {
        [&self.http, &self.tcp, &self.grpc]
            .iter()
            .any(|target| !target.is_empty())
    }

    /// The probe; none if members do not run the check.
    pub(super) fn parse(self) -> Result<Option<ActiveProbe>, Refusal> {
        let Some(interval) = self.interval.filter(|_| self.has_target()) else {
            return Ok(None);
        };
        let interval_ms = ms(interval).clamp(limits::CHECK_INTERVAL_MS_MIN, limits::CHECK_INTERVAL_MS_MAX);
        let (target, probe) = if !self.http.is_empty() {
            self.http_probe()?
        } else if !self.grpc.is_empty() {
            let (target, service) = self.grpc.split_once('/').unwrap_or((&self.grpc, ""));
            let probe = GrpcProbe {
                service: optional(service)?,
                tls: self.tls(self.uses_tls)?,
            };
            (parse_target(target, None)?, Probe::Grpc(probe))
        } else {
            (parse_target(&self.tcp, None)?, Probe::Tcp)
        };
        let count = |count: i64| u32::try_from(count.clamp(1, limits::CHECK_STREAK_MAX.into())).expect("it is small");
        let timeout_ms =
            ms(self.timeout.unwrap_or(TIMEOUT)).clamp(limits::CHECK_TIMEOUT_MS_MIN, limits::CHECK_INTERVAL_MS_MAX);
        let mut options = self.http_options()?;
        options.timeout = (timeout_ms > interval_ms)
            .then(|| CheckTimeout::from_ms(timeout_ms))
            .transpose()?;
        let pace = Pace::new(PaceParts {
            interval_ms,
            timeout_ms: timeout_ms.min(interval_ms),
            rise: count(self.rise),
            fall: count(self.fall),
        })?;
        Ok(Some(ActiveProbe {
            target,
            probe,
            pace,
            options,
        }))
    }

    fn http_options(&self) -> Result<CheckOptions, InvalidValue> {
        let mut options = CheckOptions::default();
        if !self.http.is_empty() {
            options.method = optional(if ["GET", "HEAD"].contains(&&*self.method) {
                ""
            } else {
                &self.method
            })?;
            options.body = optional(&self.body)?;
            options.follows_redirects = self.follows_redirects;
            options.skips_verification = self.follows_redirects && self.skips_verification;
            options.warns_when_throttled = true;
        }
        Ok(options)
    }

    fn http_probe(&self) -> Result<(Target, Probe), Refusal> {
        let url: Option<Uri> = self.http.parse().ok();
        let parts = url.as_ref().and_then(|url| {
            let default = match url.scheme_str()? {
                "http" => 80,
                "https" => 443,
                _ => return None,
            };
            Some((url, url.authority()?, default))
        });
        // The message does not quote the URL, which may contain a secret.
        let (url, authority, default) =
            parts.ok_or_else(|| invalid("HTTP is not a URL, such as http://host:80/health"))?;
        if authority.as_str().contains('@') {
            return Err(invalid(
                "the URL contains credentials; put them into an Authorization header",
            ));
        }
        let mut headers = Vec::new();
        for (name, values) in &self.headers {
            headers.push((name.clone().try_into()?, values.join(", ").try_into()?));
        }
        let probe = HttpProbe::new(HttpProbeParts {
            path: optional(&url.path_and_query().map_or_default(ToString::to_string))?.unwrap_or_default(),
            method: if self.method == "HEAD" {
                HttpMethod::Head
            } else {
                HttpMethod::Get
            },
            headers: headers.try_into()?,
            status: StatusRange::default(),
            body_contains: None,
            tls: self.tls(default == 443)?,
        })?;
        Ok((
            parse_target(authority.as_str(), Some(default))?,
            Probe::Http(Box::new(probe)),
        ))
    }

    fn tls(&self, uses_tls: bool) -> Result<Option<Tls>, InvalidValue> {
        if !uses_tls {
            return Ok(None);
        }
        let server_name = Some(self.server_name.as_str()).filter(|name| !name.is_empty());
        Ok(Some(Tls {
            skip_verify: self.skips_verification,
            server_name: server_name.map(Address::from_input).transpose()?,
            ca_pem: None,
        }))
    }
}

/// Parses a host and a port.
fn parse_target(target: &str, port_default: Option<u32>) -> Result<Target, Refusal> {
    let malformed = || invalid(&format!("{target:?} is not a host and a port, such as host:80"));
    let is_address = target.ends_with(']') || !target.contains(':');
    let (host, port) = match target.rsplit_once(':').filter(|_| !is_address) {
        Some((host, port)) => (host, port.parse().map_err(|_| malformed())?),
        None => (target, port_default.ok_or_else(malformed)?),
    };
    Ok(Target {
        host: host.trim_matches(['[', ']']).to_owned(),
        port,
    })
}
