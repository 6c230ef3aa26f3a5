//! The definition of a check.

use std::time::Duration;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use percent_encoding::percent_decode_str;
use quorate_model::{
    Address, CheckOptions, Endpoint, GrpcProbe, HttpProbe, HttpProbeParts, InvalidValue, LeaseTtl, Pace, PaceParts,
    Probe, Tls, Verdict, limits,
};
use url::{Position, Url};

use super::{
    Problem,
    tree::{Fields, TypedNode as _},
};
use crate::service::{CheckKind, HostCheck, to_name};

/// The default timeouts, as in Consul.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(30);

/// The part of a name that leaves room for a number.
const NAME_LEN_MAX: usize = limits::SHORT_NAME_LEN_MAX - 2;

const OTHER_KINDS: [&str; 7] = [
    "docker_container_id",
    "alias_service",
    "alias_node",
    "udp",
    "h2ping",
    "os_service",
    "tcp_use_tls",
];

/// Parses a check. Its name is its id, its name, or its kind.
pub(super) fn parse(mut fields: Fields, notes: &mut Vec<Problem>) -> Result<HostCheck, Problem> {
    let line = fields.line;
    let invalid = |problem: InvalidValue| Problem::at(line, problem.to_string());
    handle_unsupported(&mut fields, notes)?;
    let names: [Option<String>; 3] = [fields.parse("id")?, fields.parse("check_id")?, fields.parse("name")?];
    let (kind_name, kind) = kind(&mut fields)?;
    let interval = fields.duration("interval")?;
    let timeout = fields.duration("timeout")?;
    let mut streak = |name| {
        let count = fields.number(name)?.unwrap_or(1).max(1);
        if count > limits::CHECK_STREAK_MAX.into() {
            notes.push(Problem::at(
                line,
                format!("{name} is reduced to {}", limits::CHECK_STREAK_MAX),
            ));
        }
        Ok::<u32, Problem>(count.min(limits::CHECK_STREAK_MAX.into()).into())
    };
    let rise = streak("success_before_passing")?;
    let fall = streak("failures_before_critical")?;
    let warning_is_critical = fields.flag("warning_is_critical")?;
    if warning_is_critical && matches!(kind, CheckKind::Ttl(..)) {
        return Err(Problem::at(line, "warning_is_critical does not apply to a TTL check"));
    }
    fields.finish("a check")?;
    let consul_id = names[..2].iter().flatten().next().cloned();
    let label = names.into_iter().flatten().next();
    let label = label.unwrap_or_else(|| kind_name.to_owned());
    let name = to_name(&label, NAME_LEN_MAX);
    let requested_ms = match (&kind, interval) {
        (CheckKind::Ttl(..), _) => limits::CHECK_INTERVAL_MS_MIN,
        (_, Some(interval)) => u64::try_from(interval.as_millis()).unwrap_or(u64::MAX),
        (_, None) => return Err(Problem::at(line, "the check needs an interval, such as \"10s\"")),
    };
    let interval_ms = requested_ms.clamp(limits::CHECK_INTERVAL_MS_MIN, limits::CHECK_INTERVAL_MS_MAX);
    if interval_ms != requested_ms {
        notes.push(Problem::at(
            line,
            format!("the interval is changed to {}s", interval_ms / 1_000),
        ));
    }
    let parts = PaceParts {
        interval_ms,
        timeout_ms: interval_ms,
        rise,
        fall,
    };
    let is_script = matches!(kind, CheckKind::Script(..));
    Ok(HostCheck {
        name: name.parse().map_err(invalid)?,
        label,
        consul_id,
        kind,
        warning_is_critical,
        pace: Pace::new(parts).map_err(invalid)?,
        timeout: timeout.unwrap_or(if is_script { SCRIPT_TIMEOUT } else { PROBE_TIMEOUT }),
    })
}

fn handle_unsupported(fields: &mut Fields, notes: &mut Vec<Problem>) -> Result<(), Problem> {
    fields.refuse(
        &OTHER_KINDS,
        "is not supported; use http, tcp, grpc, or a script in args",
    )?;
    fields.refuse(&["script"], "is not supported; write args = [\"sh\", \"-c\", \"…\"]")?;
    notes.extend(fields.unsupported(&["token"], super::TOKEN_NOTE));
    notes.extend(fields.unsupported(
        &["deregister_critical_service_after"],
        "is ignored: the service stays registered while its file exists",
    ));
    notes.extend(fields.unsupported(&["failures_before_warning", "output_max_size"], "is ignored"));
    // The first is a comment, and the others belong to unsupported kinds.
    fields.take(&["notes", "shell", "h2ping_use_tls"]);
    Ok(())
}

fn kind(fields: &mut Fields) -> Result<(&'static str, CheckKind), Problem> {
    let tls = Tls {
        skip_verify: fields.flag("tls_skip_verify")?,
        server_name: fields.convert("tls_server_name", Address::from_input)?,
        ca_pem: None,
    };
    let grpc_tls = fields.flag("grpc_use_tls")?.then(|| tls.clone());
    let status = fields.convert("status", |text| match text {
        "passing" => Ok(Verdict::Passing),
        "warning" => Ok(Verdict::Warning),
        "critical" => Ok(Verdict::Critical),
        _ => Err("expected passing, warning or critical"),
    })?;
    let probe = |probe, endpoint| CheckKind::Probe(Box::new((probe, CheckOptions::default(), endpoint)));
    let http = http(fields, tls)?;
    let tcp = fields.convert("tcp", |text| endpoint(text).map(|it| probe(Probe::Tcp, it)))?;
    let grpc = fields.convert("grpc", |text| {
        let (target, service) = text.split_once('/').unwrap_or((text, ""));
        let service = (!service.is_empty()).then(|| service.parse()).transpose()?;
        let grpc = GrpcProbe { service, tls: grpc_tls };
        endpoint(target).map(|it| probe(Probe::Grpc(grpc), it))
    })?;
    let words = fields.texts(&["args", "script_args"])?;
    let script = (words.split_first()).map(|(program, rest)| CheckKind::Script(program.clone(), rest.to_vec()));
    let ttl_min = Duration::from_millis(limits::LEASE_TTL_MS_MIN);
    let ttl = fields.duration("ttl")?.map(|ttl| ttl.max(ttl_min));
    let ttl = ttl.map(LeaseTtl::try_from).transpose();
    let ttl = ttl.map_err(|_| Problem::at(fields.line, "ttl: the longest is 24h"))?;
    let ttl = ttl.map(|ttl| CheckKind::Ttl(ttl, status.unwrap_or(Verdict::Critical)));
    let kinds = [
        ("http", http),
        ("tcp", tcp),
        ("grpc", grpc),
        ("script", script),
        ("ttl", ttl),
    ];
    let mut kinds = kinds.into_iter().filter_map(|(name, kind)| Some((name, kind?)));
    match (kinds.next(), kinds.next()) {
        (Some(kind), None) => Ok(kind),
        _ => Err(Problem::at(
            fields.line,
            "a check needs exactly one of http, tcp, grpc, args and ttl",
        )),
    }
}

/// Parses `host:port`. Without a host it is this one, as in Consul.
fn endpoint(text: &str) -> Result<Endpoint, InvalidValue> {
    let host = if text.starts_with(':') { "localhost" } else { "" };
    let invalid = || {
        InvalidValue::new(
            "target",
            format!("{text:?} is not a host and a port, such as localhost:80"),
        )
    };
    let (address, port) = text.trim().rsplit_once(':').ok_or_else(invalid)?;
    Ok(Endpoint {
        address: Address::from_input(&format!("{host}{address}")).map_err(|_| invalid())?,
        port: port.parse().map_err(|_| invalid())?,
        protocol: None,
    })
}

fn http(fields: &mut Fields, tls: Tls) -> Result<Option<CheckKind>, Problem> {
    let mut options = CheckOptions::default();
    options.method = fields.convert("method", |text| text.to_ascii_uppercase().parse())?;
    options.body = fields.parse("body")?;
    options.follows_redirects = !fields.flag("disable_redirects")?;
    options.skips_verification = tls.skip_verify;
    options.warns_when_throttled = true;
    let mut headers = Vec::new();
    for (name, node) in fields.merged("header")?.into_entries() {
        let values = node.into_items().into_iter().map(|item| item.into_text("header"));
        headers.push((name, values.collect::<Result<Vec<_>, _>>()?.join(", ")));
    }
    fields.convert("http", |text| {
        // The message does not quote the URL, which may contain a password.
        let invalid = || InvalidValue::new("URL", "expected one such as http://localhost:8080/health");
        let url = Url::parse(&text.replacen("://:", "://localhost:", 1)).ok();
        let url = url.filter(|url| ["http", "https"].contains(&url.scheme()));
        let url = url.ok_or_else(invalid)?;
        if !url.username().is_empty() {
            let credentials = format!("{}:{}", url.username(), url.password().unwrap_or_default());
            let encoded = BASE64_STANDARD.encode(percent_decode_str(&credentials).collect::<Vec<u8>>());
            headers.push(("authorization".to_owned(), format!("Basic {encoded}")));
        }
        let headers = headers
            .into_iter()
            .map(|(name, value)| Ok((name.try_into()?, value.try_into()?)));
        let probe = HttpProbe::new(HttpProbeParts {
            path: url[Position::BeforePath..Position::AfterQuery].parse()?,
            headers: headers.collect::<Result<Vec<_>, InvalidValue>>()?.try_into()?,
            tls: (url.scheme() == "https").then_some(tls),
            ..HttpProbeParts::default()
        })?;
        let (host, port) = url.host_str().zip(url.port_or_known_default()).ok_or_else(invalid)?;
        let target = (
            Probe::Http(Box::new(probe)),
            options,
            endpoint(&format!("{host}:{port}"))?,
        );
        Ok::<_, InvalidValue>(CheckKind::Probe(Box::new(target)))
    })
}
