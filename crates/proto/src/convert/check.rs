//! Conversions of health checks. Numbers that are 0 and empty texts stand for the defaults.

use std::collections::HashMap;

use quorate_model::{
    Check, CheckOptions, CheckOutput, CheckState, CheckTimeout, Checks, GrpcProbe, HeaderName, HeaderValue, Health,
    HttpMethod, HttpProbe, HttpProbeParts, Instance, InvalidValue, LeaseTtl, Pace, PaceParts, Probe, ProbeHeaders,
    RemoveAfter, StatusRange, Tls, Vantage, Verdict, limits,
};

use crate::{
    convert::{
        self, InvalidField,
        field::{FieldContext as _, optional, optional_address, optional_to_wire, text},
    },
    registry::{self as pb, check as parts},
};

/// Parses the health checks of an instance.
pub fn checks(messages: Vec<pb::Check>) -> Result<Checks, InvalidField> {
    // Only one more than the limit is parsed: that is enough to reject the list.
    let messages = messages.into_iter().take(limits::CHECKS_MAX + 1).enumerate();
    let parsed: Result<Vec<_>, InvalidField> = messages
        .map(|(index, message)| complete_check(message).map_err(|error| error.within(&format!("checks[{index}]"))))
        .collect();
    Checks::with_options(parsed?).field("checks")
}

/// Rejects a redacted check: registering it would erase the omitted parts.
fn complete_check(message: pb::Check) -> Result<(Check, CheckOptions), InvalidField> {
    if matches!(&message.probe, Some(parts::Probe::Http(http)) if http.redacted) {
        let problem = "it comes from a response without its headers, query and body; read it with GetInstance";
        return Err(InvalidField::new("http.redacted", InvalidValue::new("check", problem)));
    }
    check_with_options(message)
}

/// The messages for the health checks of an instance.
pub fn checks_to_wire(checks: &Checks) -> Vec<pb::Check> {
    let message = |(index, check): (usize, &Check)| pb::Check {
        options: options_to_wire(checks.options(index)),
        ..check.into()
    };
    checks.iter().enumerate().map(message).collect()
}

/// The messages for the health checks of an instance and their states.
pub(crate) fn check_states_to_wire(instance: &Instance, shows_secrets: bool) -> Vec<pb::CheckState> {
    let mut checks = checks_to_wire(instance.spec().checks());
    for (index, check) in checks.iter_mut().enumerate() {
        if !shows_secrets && instance.spec().checks().may_have_secrets(index) {
            redact(check);
        }
    }
    let message = |(check, state): (pb::Check, &CheckState)| pb::CheckState {
        check: Some(check),
        health: convert::health_to_wire(state.health).into(),
        output: state.output.to_string(),
    };
    checks.into_iter().zip(instance.check_states()).map(message).collect()
}

/// Removes the headers, the query and the body.
fn redact(check: &mut pb::Check) {
    if let Some(parts::Probe::Http(http)) = &mut check.probe {
        http.redacted = true;
        http.headers.clear();
        http.path.truncate(http.path.find('?').unwrap_or(http.path.len()));
    }
    if let Some(options) = &mut check.options {
        options.body.clear();
    }
}

/// Parses the health checks of an instance and their states.
pub(crate) fn check_states(messages: Vec<pb::CheckState>) -> Result<(Checks, Box<[CheckState]>), InvalidField> {
    let mut checks = Vec::new();
    let mut states = Vec::new();
    for (index, message) in messages.into_iter().take(limits::CHECKS_MAX + 1).enumerate() {
        let parsed = check_state(message);
        let (check, health, output) =
            parsed.map_err(|error: InvalidField| error.within(&format!("checks[{index}]")))?;
        checks.push(check);
        states.push(CheckState {
            health,
            output,
            ..CheckState::unknown()
        });
    }
    Ok((Checks::with_options(checks).field("checks")?, states.into()))
}

/// Parses the result of a check, which must not be unknown.
pub(crate) fn verdict(number: i32) -> Result<Verdict, InvalidField> {
    Verdict::try_from(convert::health(number)?).field("health")
}

// === impl Check ===

impl From<&Check> for pb::Check {
    fn from(check: &Check) -> Self {
        let pace = check.pace.parts();
        let vantage = check.vantage;
        Self {
            name: check.name.to_string(),
            endpoint: check.endpoint.get().into(),
            probe: Some(probe_to_wire(&check.probe)),
            interval_ms: pace.interval_ms,
            timeout_ms: pace.timeout_ms,
            rise: pace.rise,
            fall: pace.fall,
            vantage_points: vantage.points().into(),
            vantage_quorum: vantage.quorum().into(),
            options: None,
        }
    }
}

/// The options are not part of a [`Check`]: see [`checks`].
impl TryFrom<pb::Check> for Check {
    type Error = InvalidField;

    fn try_from(message: pb::Check) -> Result<Self, InvalidField> {
        let pace = pace(&message)?;
        let vantage_quorum = Some(message.vantage_quorum).filter(|quorum| *quorum != 0);
        let vantage = Vantage::new(value_or_default(message.vantage_points, 1), vantage_quorum);
        Ok(Self {
            name: text("name", message.name)?,
            endpoint: message.endpoint.try_into().field("endpoint")?,
            probe: probe(message.probe)?,
            pace,
            vantage: vantage.map_err(|problem| {
                let field = problem.what();
                InvalidField::new(field, problem)
            })?,
        })
    }
}

/// `number`, or the default if it is 0.
fn value_or_default<N: PartialEq + Default>(number: N, default: N) -> N {
    if number == N::default() { default } else { number }
}

fn pace(message: &pb::Check) -> Result<Pace, InvalidField> {
    let defaults = PaceParts::default();
    let interval_ms = value_or_default(message.interval_ms, defaults.interval_ms);
    let pace = Pace::new(PaceParts {
        interval_ms,
        timeout_ms: value_or_default(message.timeout_ms, defaults.timeout_ms.min(interval_ms)),
        rise: value_or_default(message.rise, defaults.rise),
        fall: value_or_default(message.fall, defaults.fall),
    });
    pace.map_err(|problem| {
        let field = problem.what();
        InvalidField::new(field, problem)
    })
}

fn probe(message: Option<parts::Probe>) -> Result<Probe, InvalidField> {
    match message {
        Some(parts::Probe::Http(message)) => {
            let probe = http(message).map_err(|error| error.within("http"))?;
            Ok(Probe::Http(Box::new(probe)))
        }
        Some(parts::Probe::Tcp(parts::TcpProbe {})) => Ok(Probe::Tcp),
        Some(parts::Probe::Grpc(message)) => {
            let probe = grpc(message).map_err(|error| error.within("grpc"))?;
            Ok(Probe::Grpc(probe))
        }
        Some(parts::Probe::Reported(parts::ReportedCheck {})) => Ok(Probe::Reported),
        // The probe of a newer API version is decoded as no probe.
        None => Err(InvalidField::missing(
            "probe",
            "a kind that this version supports: http, tcp, grpc or reported",
        )),
    }
}

fn probe_to_wire(probe: &Probe) -> parts::Probe {
    match probe {
        Probe::Http(http) => parts::Probe::Http(http_to_wire(http)),
        Probe::Tcp => parts::Probe::Tcp(parts::TcpProbe {}),
        Probe::Grpc(GrpcProbe { service, tls }) => parts::Probe::Grpc(parts::GrpcProbe {
            service: optional_to_wire(service.as_ref()),
            tls: tls.as_ref().map(tls_to_wire),
        }),
        Probe::Reported => parts::Probe::Reported(parts::ReportedCheck {}),
    }
}

fn http(message: parts::HttpProbe) -> Result<HttpProbe, InvalidField> {
    let min = value_or_default(message.status_min, StatusRange::MIN_DEFAULT);
    let status = StatusRange::new(min, value_or_default(message.status_max, StatusRange::MAX_DEFAULT));
    let parts = HttpProbeParts {
        path: optional("path", message.path)?.unwrap_or_default(),
        method: match message.method.as_str() {
            "" => HttpMethod::default(),
            method => method.parse().field("method")?,
        },
        headers: headers(message.headers)?,
        status: status.field("status_max")?,
        body_contains: optional("body_contains", message.body_contains)?,
        tls: message.tls.map(tls).transpose()?,
    };
    // A combination of fields is invalid, so no single field is named.
    Ok(HttpProbe::new(parts).field("probe")?.with_redacted(message.redacted))
}

fn http_to_wire(http: &HttpProbe) -> parts::HttpProbe {
    let HttpProbeParts {
        path,
        method,
        headers,
        status,
        body_contains,
        tls,
    } = http.parts();
    parts::HttpProbe {
        path: path.to_string(),
        method: method.as_str().to_owned(),
        headers: headers
            .iter()
            .map(|(name, value)| (name.to_string(), value.to_string()))
            .collect(),
        status_min: status.min().into(),
        status_max: status.max().into(),
        body_contains: optional_to_wire(body_contains.as_ref()),
        tls: tls.as_ref().map(tls_to_wire),
        redacted: http.is_redacted(),
    }
}

fn headers(entries: HashMap<String, String>) -> Result<ProbeHeaders, InvalidField> {
    let mut parsed = Vec::new();
    for (name, value) in entries {
        let name = HeaderName::try_from(name).field("headers")?;
        let value =
            HeaderValue::try_from(value).map_err(|problem| InvalidField::new(format!("headers[{name}]"), problem))?;
        parsed.push((name, value));
    }
    ProbeHeaders::try_from(parsed).field("headers")
}

fn grpc(message: parts::GrpcProbe) -> Result<GrpcProbe, InvalidField> {
    Ok(GrpcProbe {
        service: optional("service", message.service)?,
        tls: message.tls.map(tls).transpose()?,
    })
}

fn tls(message: parts::Tls) -> Result<Tls, InvalidField> {
    let parse = |message: parts::Tls| {
        Ok(Tls {
            skip_verify: message.skip_verify,
            server_name: optional_address("server_name", &message.server_name)?,
            ca_pem: optional("ca_pem", message.ca_pem)?,
        })
    };
    parse(message).map_err(|error: InvalidField| error.within("tls"))
}

fn tls_to_wire(tls: &Tls) -> parts::Tls {
    parts::Tls {
        skip_verify: tls.skip_verify,
        server_name: optional_to_wire(tls.server_name.as_ref()),
        ca_pem: optional_to_wire(tls.ca_pem.as_ref()),
    }
}

// === impl CheckOptions ===

fn check_with_options(mut message: pb::Check) -> Result<(Check, CheckOptions), InvalidField> {
    let options = message.options.take().map(options).transpose();
    let options = options.map_err(|error| error.within("options"))?;
    Ok((message.try_into()?, options.unwrap_or_default()))
}

fn options(message: parts::Options) -> Result<CheckOptions, InvalidField> {
    let initial = convert::health(message.initial_health).map_err(|_| {
        let problem = InvalidValue::new("health", format!("{} is not a known value", message.initial_health));
        InvalidField::new("initial_health", problem)
    })?;
    let mut options = CheckOptions::default();
    options.ttl = time("ttl_ms", message.ttl_ms, LeaseTtl::from_ms)?;
    options.remove_after = time("remove_after_ms", message.remove_after_ms, RemoveAfter::from_ms)?;
    options.initial = Verdict::try_from(initial).ok();
    options.timeout = time("timeout_ms", message.timeout_ms, CheckTimeout::from_ms)?;
    options.method = optional("method", message.method)?;
    options.body = optional("body", message.body)?;
    options.follows_redirects = message.follow_redirects;
    options.skips_verification = message.skip_verify;
    options.warns_when_throttled = message.warn_when_throttled;
    Ok(options)
}

/// Parses an optional time. 0 means not specified.
fn time<T>(name: &str, ms: u64, parse: fn(u64) -> Result<T, InvalidValue>) -> Result<Option<T>, InvalidField> {
    (ms != 0).then(|| parse(ms)).transpose().field(name)
}

fn options_to_wire(options: &CheckOptions) -> Option<parts::Options> {
    (*options != CheckOptions::default()).then(|| parts::Options {
        ttl_ms: options.ttl.map_or(0, LeaseTtl::as_ms),
        remove_after_ms: options.remove_after.map_or(0, RemoveAfter::as_ms),
        initial_health: convert::health_to_wire(options.initial.map_or(Health::Unknown, Health::from)).into(),
        timeout_ms: options.timeout.map_or(0, CheckTimeout::as_ms),
        method: optional_to_wire(options.method.as_ref()),
        body: optional_to_wire(options.body.as_ref()),
        follow_redirects: options.follows_redirects,
        skip_verify: options.skips_verification,
        warn_when_throttled: options.warns_when_throttled,
    })
}

// === impl CheckState ===

/// A message contains the settings and the result of a check, but not the results of the individual members.
fn check_state(message: pb::CheckState) -> Result<((Check, CheckOptions), Health, CheckOutput), InvalidField> {
    let check = message
        .check
        .ok_or_else(|| InvalidField::missing("check", "the check"))?;
    Ok((
        check_with_options(check).map_err(|error| error.within("check"))?,
        convert::health(message.health)?,
        text("output", message.output)?,
    ))
}
