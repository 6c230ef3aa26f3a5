//! Health checks of an instance and their results, as JSON.

use std::collections::BTreeMap;

use quorate_model::{
    Check, CheckOptions, CheckState, CheckTimeout, GrpcProbe, Health, HttpProbe, Instance, LeaseTtl, Probe,
    RemoveAfter, Tls,
};
use serde::Serialize;

use super::format::text_or_empty;

/// A check with its result.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct CheckStateView {
    check: CheckView,
    health: &'static str,
    output: String,
}

/// A check.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct CheckView {
    name: String,
    endpoint: u8,
    #[serde(flatten)]
    probe: ProbeView,
    interval_ms: u64,
    timeout_ms: u64,
    rise: u32,
    fall: u32,
    vantage_points: u8,
    vantage_quorum: u8,
    options: Option<OptionsView>,
}

/// The options of a check.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct OptionsView {
    ttl_ms: u64,
    remove_after_ms: u64,
    initial_health: &'static str,
    timeout_ms: u64,
    method: String,
    body: String,
    follow_redirects: bool,
    skip_verify: bool,
    warn_when_throttled: bool,
}

/// The probe, in a field named after its kind.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
enum ProbeView {
    Http {
        path: String,
        method: &'static str,
        headers: BTreeMap<String, String>,
        status_min: u16,
        status_max: u16,
        body_contains: String,
        tls: Option<TlsView>,
        redacted: bool,
    },
    Tcp {},
    Grpc {
        service: String,
        tls: Option<TlsView>,
    },
    Reported {},
}

/// TLS settings.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct TlsView {
    skip_verify: bool,
    server_name: String,
    ca_pem: String,
}

/// The checks of an instance, in their order.
pub(super) fn check_views(instance: &Instance) -> Vec<CheckStateView> {
    let checks = instance.spec().checks();
    let view = |(index, (check, state))| CheckStateView::from((check, checks.options(index), state));
    instance.checks().enumerate().map(view).collect()
}

impl From<&CheckOptions> for OptionsView {
    fn from(options: &CheckOptions) -> Self {
        Self {
            ttl_ms: options.ttl.map_or(0, LeaseTtl::as_ms),
            remove_after_ms: options.remove_after.map_or(0, RemoveAfter::as_ms),
            initial_health: options.initial.map_or(Health::Unknown, Health::from).as_str(),
            timeout_ms: options.timeout.map_or(0, CheckTimeout::as_ms),
            method: text_or_empty(options.method.as_ref()),
            body: text_or_empty(options.body.as_ref()),
            follow_redirects: options.follows_redirects,
            skip_verify: options.skips_verification,
            warn_when_throttled: options.warns_when_throttled,
        }
    }
}

impl From<(&Check, &CheckOptions, &CheckState)> for CheckStateView {
    fn from((check, options, state): (&Check, &CheckOptions, &CheckState)) -> Self {
        let pace = check.pace.parts();
        Self {
            check: CheckView {
                name: check.name.to_string(),
                endpoint: check.endpoint.get(),
                probe: (&check.probe).into(),
                interval_ms: pace.interval_ms,
                timeout_ms: pace.timeout_ms,
                rise: pace.rise,
                fall: pace.fall,
                vantage_points: check.vantage.points(),
                vantage_quorum: check.vantage.quorum(),
                options: (*options != CheckOptions::default()).then(|| options.into()),
            },
            health: state.health.as_str(),
            output: state.output.to_string(),
        }
    }
}

impl From<&Probe> for ProbeView {
    fn from(probe: &Probe) -> Self {
        match probe {
            Probe::Http(probe) => Self::http(probe),
            Probe::Tcp => Self::Tcp {},
            Probe::Grpc(GrpcProbe { service, tls }) => Self::Grpc {
                service: text_or_empty(service.as_ref()),
                tls: tls.as_ref().map(TlsView::from),
            },
            Probe::Reported => Self::Reported {},
        }
    }
}

// === impl ProbeView ===

impl ProbeView {
    fn http(probe: &HttpProbe) -> Self {
        let parts = probe.parts();
        let headers = parts.headers.iter();
        Self::Http {
            path: parts.path.to_string(),
            method: parts.method.as_str(),
            headers: headers
                .map(|(name, value)| (name.to_string(), value.to_string()))
                .collect(),
            status_min: parts.status.min(),
            status_max: parts.status.max(),
            body_contains: text_or_empty(parts.body_contains.as_ref()),
            tls: parts.tls.as_ref().map(TlsView::from),
            redacted: probe.is_redacted(),
        }
    }
}

impl From<&Tls> for TlsView {
    fn from(tls: &Tls) -> Self {
        Self {
            skip_verify: tls.skip_verify,
            server_name: text_or_empty(tls.server_name.as_ref()),
            ca_pem: text_or_empty(tls.ca_pem.as_ref()),
        }
    }
}
