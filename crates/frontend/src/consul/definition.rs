//! Services and checks as clients define them.

use std::{collections::BTreeMap, net::IpAddr, time::Duration};

use http::{StatusCode, Uri};
use quorate_proto::registry::{
    Check, Endpoint, Health,
    check::{GrpcProbe, HttpProbe, Probe, ReportedCheck, TcpProbe, Tls},
};

use super::{
    attributes::{CHECK_PROTOCOL, TaggedAddress, Weights, checks},
    duration,
    fields::Fields,
    refusal::Refusal,
};

/// The timeout of a probe without one.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The shortest interval of probes, also in Consul.
const INTERVAL_MIN: Duration = Duration::from_secs(1);

/// The longest interval of probes that the registry supports.
const INTERVAL_MAX: Duration = Duration::from_secs(3_600);

/// The statuses of an HTTP check that passes. Consul follows redirects, and members do not.
const STATUS_MAX: u32 = 399;

/// A service, as a client registers it.
#[derive(Debug, Clone, Default)]
pub(super) struct ServiceDefinition {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) tags: Vec<String>,
    pub(super) meta: BTreeMap<String, String>,
    /// Empty if clients reach it at its node.
    pub(super) address: String,
    /// 0 if it has none.
    pub(super) port: u16,
    pub(super) tagged_addresses: BTreeMap<String, TaggedAddress>,
    pub(super) enable_tag_override: bool,
    pub(super) weights: Option<Weights>,
    pub(super) region: String,
    pub(super) zone: String,
    pub(super) checks: Vec<CheckDefinition>,
}

/// A check of a service or a node.
#[derive(Debug, Clone)]
pub(super) struct CheckDefinition {
    /// Its id on the node.
    pub(super) id: String,
    pub(super) name: String,
    pub(super) notes: String,
    /// The service that it belongs to; empty for a check of the node.
    pub(super) service_id: String,
    /// The first status.
    pub(super) status: Option<Health>,
    pub(super) kind: CheckKind,
    /// The time after which the service is removed if the check stays critical.
    pub(super) deregister_after: Option<Duration>,
}

/// The source of a check's results.
#[derive(Debug, Clone)]
pub(super) enum CheckKind {
    /// The client reports them at least this often.
    Ttl(Duration),
    /// Clients report them at any time.
    Reported,
    /// Members probe this endpoint.
    Probe(Endpoint, Box<Check>),
}

/// The status with this name.
pub(super) fn parse_status(name: &str) -> Option<Health> {
    match name {
        "passing" => Some(Health::Passing),
        "warning" => Some(Health::Warning),
        "critical" => Some(Health::Critical),
        _ => None,
    }
}

// === impl ServiceDefinition ===

impl ServiceDefinition {
    /// Parses the body of a registration with an agent.
    pub(super) fn parse(mut fields: Fields) -> Result<Self, Refusal> {
        let mut service = Self {
            name: fields.text("Name")?,
            ..Self::default()
        };
        let single = fields.object("Check")?;
        let several = fields.objects("Checks")?;
        service.take_common(&mut fields)?;
        let mut locality = fields.object("Locality")?;
        (service.region, service.zone) = (locality.text("Region")?, locality.text("Zone")?);
        locality.finish()?;
        // For Consul's own synchronization.
        let _token = fields.text("Token")?;
        fields.finish()?;
        if service.name.is_empty() {
            return Err(Refusal::bad_request("Missing service name"));
        }
        if service.id.is_empty() {
            service.id.clone_from(&service.name);
        }
        service.validate()?;
        let single = Some(single).filter(|fields| !fields.is_empty());
        let all: Vec<Fields> = single.into_iter().chain(several).collect();
        let count = all.len();
        for (number, fields) in (1..).zip(all) {
            let mut check = CheckDefinition::parse(fields, false)?;
            if check.id.is_empty() {
                check.id = checks::default_id(&service.id, (count > 1).then_some(number));
            }
            check.service_id.clone_from(&service.id);
            service.checks.push(check);
        }
        Ok(service)
    }

    /// Parses the service of a registration in the catalog.
    pub(super) fn parse_external(mut fields: Fields) -> Result<Self, Refusal> {
        let mut service = Self {
            name: fields.text("Service")?,
            ..Self::default()
        };
        service.take_common(&mut fields)?;
        // Clients send back what they have read.
        for name in ["CreateIndex", "ModifyIndex"] {
            fields.integer(name)?;
        }
        fields.finish()?;
        if service.name.is_empty() {
            return Err(Refusal::internal("Must provide service name with ID"));
        }
        if service.id.is_empty() {
            service.id.clone_from(&service.name);
        }
        service.validate()?;
        Ok(service)
    }

    fn take_common(&mut self, fields: &mut Fields) -> Result<(), Refusal> {
        self.id = fields.text("ID")?;
        self.tags = fields.texts("Tags")?;
        self.meta = fields.map("Meta")?;
        self.address = fields.text("Address")?;
        let port = fields.integer("Port")?;
        self.port = u16::try_from(port).map_err(|_| Refusal::bad_request(format!("Invalid port: {port}")))?;
        self.enable_tag_override = fields.boolean("EnableTagOverride")?;
        self.tagged_addresses = tagged_addresses(fields.object("TaggedAddresses")?)?;
        self.weights = weights(fields.object("Weights")?)?;
        let has_kind = !fields.text("Kind")?.is_empty();
        let (proxy, mut connect) = (fields.object("Proxy")?, fields.object("Connect")?);
        let has_sidecar = connect.take("SidecarService").is_some();
        if has_kind || has_sidecar || !proxy.is_default() || !connect.is_default() {
            return Err(Refusal::unsupported("the service mesh (Kind, Proxy, Connect)"));
        }
        Ok(())
    }

    fn validate(&self) -> Result<(), Refusal> {
        let is_unspecified = |address: &str| address.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified());
        if is_unspecified(&self.address) {
            return Err(Refusal::bad_request("Invalid service address"));
        }
        let is_allowed = |key: &str| {
            let mut bytes = key.bytes();
            bytes.all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'))
        };
        if let Some((key, value)) = self.meta.iter().find(|(key, _)| !is_allowed(key)) {
            let text = format!(
                "Invalid Service Meta: Couldn't load metadata pair ('{key}', '{value}'): Key contains invalid characters"
            );
            return Err(Refusal::bad_request(text));
        }
        Ok(())
    }
}

fn tagged_addresses(fields: Fields) -> Result<BTreeMap<String, TaggedAddress>, Refusal> {
    let entries = fields.entries("TaggedAddresses")?.into_iter();
    let addresses = entries.map(|(tag, mut fields)| {
        let address = TaggedAddress {
            address: fields.text("Address")?,
            port: u16::try_from(fields.integer("Port")?).unwrap_or_default(),
        };
        fields.finish()?;
        Ok((tag, address))
    });
    addresses.collect()
}

fn weights(mut fields: Fields) -> Result<Option<Weights>, Refusal> {
    if fields.is_empty() {
        return Ok(None);
    }
    let (passing, warning) = (fields.integer("Passing")?, fields.integer("Warning")?);
    fields.finish()?;
    if passing < 1 {
        return Err(Refusal::bad_request("Invalid Weights: Passing must be greater than 0"));
    }
    match (u16::try_from(passing), u16::try_from(warning)) {
        (Ok(passing), Ok(warning)) => Ok(Some(Weights { passing, warning })),
        _ => Err(Refusal::bad_request(
            "Invalid Weights: DNS Weight must be between 0 and 65535",
        )),
    }
}

// === impl CheckDefinition ===

impl CheckDefinition {
    /// Parses a check. One that `is_separate` from the registration of a service names its service.
    pub(super) fn parse(mut fields: Fields, is_separate: bool) -> Result<Self, Refusal> {
        let mut check = Self::parse_texts(&mut fields)?;
        if is_separate {
            let id = fields.text("ID")?;
            check.id = if id.is_empty() { check.id } else { id };
            check.service_id = fields.text("ServiceID")?;
            let _token = fields.text("Token")?;
        }
        let scripts = [fields.texts("Args")?, fields.texts("ScriptArgs")?].concat();
        let container = fields.text("DockerContainerID")?;
        let _shell = fields.text("Shell")?;
        let alias = [fields.text("AliasNode")?, fields.text("AliasService")?].concat();
        let probe = ProbeFields::take(&mut fields)?;
        let ttl = take_duration(&mut fields, "TTL")?;
        check.deregister_after = take_duration(&mut fields, "DeregisterCriticalServiceAfter")?;
        fields.finish()?;
        if is_separate && check.name.is_empty() {
            return Err(Refusal::bad_request("Missing check name"));
        }
        let is_probed = !scripts.is_empty() || probe.has_target();
        if ttl.is_some() && probe.interval.is_some() {
            return Err(invalid("Interval and TTL cannot both be specified"));
        }
        if is_probed && probe.interval.is_none() {
            return Err(invalid("Interval must be > 0 for Script, HTTP, or TCP checks"));
        }
        if !scripts.is_empty() || !container.is_empty() {
            let text = "Scripts are disabled on this agent from remote calls; to enable, configure \
                        'enable_script_checks' to true";
            let advice = "Quorate never runs scripts: use a TTL, HTTP, TCP or gRPC check";
            return Err(Refusal::internal(format!("{text}. {advice}")));
        }
        if !alias.is_empty() {
            return Err(Refusal::unsupported("alias checks"));
        }
        check.kind = match (probe.parse()?, ttl) {
            (Some((endpoint, probe)), _) => CheckKind::Probe(endpoint, Box::new(probe)),
            (None, Some(ttl)) => CheckKind::Ttl(ttl),
            (None, None) => return Err(invalid("TTL must be > 0 for TTL checks")),
        };
        Ok(check)
    }

    /// Parses a check of a registration in the catalog, whose results clients report.
    pub(super) fn parse_external(mut fields: Fields) -> Result<Self, Refusal> {
        let mut check = Self::parse_texts(&mut fields)?;
        check.service_id = fields.text("ServiceID")?;
        for name in ["Node", "ServiceName", "Output", "Type"] {
            fields.text(name)?;
        }
        fields.texts("ServiceTags")?;
        fields.take("Definition");
        for name in ["CreateIndex", "ModifyIndex"] {
            fields.integer(name)?;
        }
        fields.finish()?;
        check.status = check.status.or(Some(Health::Critical));
        if check.id.is_empty() {
            check.id.clone_from(&check.name);
        }
        Ok(check)
    }

    fn parse_texts(fields: &mut Fields) -> Result<Self, Refusal> {
        let status = fields.text("Status")?;
        let parsed = parse_status(&status);
        if parsed.is_none() && !status.is_empty() {
            let text = "Status for checks must 'passing', 'warning', 'critical'";
            return Err(Refusal::bad_request(text));
        }
        Ok(Self {
            id: fields.text("CheckID")?,
            name: fields.text("Name")?,
            notes: fields.text("Notes")?,
            service_id: String::new(),
            status: parsed,
            kind: CheckKind::Reported,
            deregister_after: None,
        })
    }

    /// The check of an instance, without its name and its endpoint.
    pub(super) fn check(&self) -> Check {
        match &self.kind {
            CheckKind::Probe(_, check) => (**check).clone(),
            CheckKind::Ttl(_) | CheckKind::Reported => Check {
                probe: Some(Probe::Reported(ReportedCheck {})),
                ..Check::default()
            },
        }
    }
}

fn invalid(problem: &str) -> Refusal {
    Refusal::bad_request(format!("Invalid check: {problem}"))
}

/// Removes a duration. Zero counts as absent.
fn take_duration(fields: &mut Fields, name: &str) -> Result<Option<Duration>, Refusal> {
    let Some(value) = fields.take(name).filter(|value| *value != "") else {
        return Ok(None);
    };
    let duration = duration::from_json(&value);
    let duration = duration.ok_or_else(|| Refusal::malformed(format!("time: invalid duration {value}")))?;
    Ok(Some(duration).filter(|duration| !duration.is_zero()))
}

/// The fields of a check that members run.
struct ProbeFields {
    http: String,
    method: String,
    headers: BTreeMap<String, Vec<String>>,
    tcp: String,
    grpc: String,
    uses_tls: bool,
    skips_verification: bool,
    has_body: bool,
    interval: Option<Duration>,
    timeout: Option<Duration>,
    rise: i64,
    fall: i64,
}

// === impl ProbeFields ===

impl ProbeFields {
    fn take(fields: &mut Fields) -> Result<Self, Refusal> {
        let _size_of_output = fields.integer("OutputMaxSize")?;
        Ok(Self {
            http: fields.text("HTTP")?,
            method: fields.text("Method")?,
            headers: fields.multimap("Header")?,
            tcp: fields.text("TCP")?,
            grpc: fields.text("GRPC")?,
            uses_tls: fields.boolean("GRPCUseTLS")?,
            skips_verification: fields.boolean("TLSSkipVerify")?,
            has_body: !fields.text("Body")?.is_empty(),
            interval: take_duration(fields, "Interval")?,
            timeout: take_duration(fields, "Timeout")?,
            rise: fields.integer("SuccessBeforePassing")?,
            fall: fields.integer("FailuresBeforeCritical")?,
        })
    }

    fn has_target(&self) -> bool {
        [&self.http, &self.tcp, &self.grpc]
            .iter()
            .any(|target| !target.is_empty())
    }

    /// The endpoint to probe, and how. None if members do not run the check.
    fn parse(self) -> Result<Option<(Endpoint, Check)>, Refusal> {
        let Some(interval) = self.interval.filter(|_| self.has_target()) else {
            return Ok(None);
        };
        let interval = interval.clamp(INTERVAL_MIN, INTERVAL_MAX);
        let (endpoint, probe) = if !self.http.is_empty() {
            self.http_probe()?
        } else if !self.grpc.is_empty() {
            let (target, service) = self.grpc.split_once('/').unwrap_or((&self.grpc, ""));
            let probe = GrpcProbe {
                service: service.to_owned(),
                tls: self.tls(self.uses_tls),
            };
            (endpoint(target, None)?, Probe::Grpc(probe))
        } else {
            (endpoint(&self.tcp, None)?, Probe::Tcp(TcpProbe {}))
        };
        let ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        let count = |count: i64| u32::try_from(count.clamp(1, 10)).expect("it is at most 10");
        let check = Check {
            probe: Some(probe),
            interval_ms: ms(interval),
            timeout_ms: ms(self.timeout.unwrap_or(TIMEOUT).min(interval)).max(100),
            rise: count(self.rise),
            fall: count(self.fall),
            ..Check::default()
        };
        Ok(Some((endpoint, check)))
    }

    fn http_probe(&self) -> Result<(Endpoint, Probe), Refusal> {
        let url: Option<Uri> = self.http.parse().ok();
        let parts = url.as_ref().and_then(|url| {
            let default = match url.scheme_str()? {
                "http" => 80,
                "https" => 443,
                _ => return None,
            };
            Some((url, url.authority()?, default))
        });
        let (url, authority, default) =
            parts.ok_or_else(|| invalid(&format!("{:?} is not a URL, such as http://host:80/health", self.http)))?;
        if self.has_body || !["", "GET", "HEAD"].contains(&&*self.method) {
            return Err(Refusal::new(
                StatusCode::BAD_REQUEST,
                "Invalid check: Quorate sends only GET and HEAD requests without a body",
            ));
        }
        let headers = self.headers.iter();
        let probe = HttpProbe {
            path: url.path_and_query().map(ToString::to_string).unwrap_or_default(),
            method: self.method.clone(),
            headers: headers
                .map(|(name, values)| (name.clone(), values.join(", ")))
                .collect(),
            status_min: 200,
            status_max: STATUS_MAX,
            body_contains: String::new(),
            tls: self.tls(default == 443),
        };
        Ok((endpoint(authority.as_str(), Some(default))?, Probe::Http(probe)))
    }

    fn tls(&self, uses_tls: bool) -> Option<Tls> {
        uses_tls.then(|| Tls {
            skip_verify: self.skips_verification,
            ..Tls::default()
        })
    }
}

/// Parses a host and a port.
fn endpoint(target: &str, port_default: Option<u32>) -> Result<Endpoint, Refusal> {
    let malformed = || invalid(&format!("{target:?} is not a host and a port, such as host:80"));
    let is_address = target.ends_with(']') || !target.contains(':');
    let (host, port) = match target.rsplit_once(':').filter(|_| !is_address) {
        Some((host, port)) => (host, port.parse().map_err(|_| malformed())?),
        None => (target, port_default.ok_or_else(malformed)?),
    };
    Ok(Endpoint {
        address: host.trim_matches(['[', ']']).to_owned(),
        port,
        protocol: CHECK_PROTOCOL.to_owned(),
    })
}
