//! The health check of a container, which knows neither the TLS mode of its node nor the certificate authority.

use std::{sync::Arc, time::Duration};

use quorate_model::{CheckOptions, Endpoint, HttpProbe, HttpProbeParts, MemberAddress, Probe, Tls, Verdict};
use quorate_registry::{ProbeClient, ProbeConfig, ProbePolicy, Trust};

use crate::{SystemClock, TcpDial};

/// Requests `/readyz` at a client address, with and without TLS. Each attempt takes at most `time_max`. The expected
/// one comes first, because the node logs a warning for the wrong one.
///
/// Accepts any certificate, because the request contains no secret. The error describes both attempts.
#[expect(clippy::missing_panics_doc, reason = "the constants are valid")]
pub async fn probe_readiness(address: &MemberAddress, expects_tls: bool, time_max: Duration) -> Result<(), String> {
    let config = ProbeConfig {
        dial: Arc::new(TcpDial::default()),
        policy: ProbePolicy::new(Vec::new()).expect("an empty list is within the limit"),
        trust: Trust::none(),
    };
    let client = ProbeClient::new(config, Arc::new(SystemClock));
    let options = CheckOptions::default();
    let endpoint = Endpoint {
        address: address.host().clone(),
        port: address.port(),
        protocol: None,
    };
    let unverified = Tls {
        skip_verify: true,
        ..Tls::default()
    };
    let mut attempts = [("without TLS", None), ("with TLS", Some(unverified))];
    if expects_tls {
        attempts.reverse();
    }
    let mut problems = Vec::new();
    for (name, tls) in attempts {
        let request = HttpProbe::new(HttpProbeParts {
            path: "/readyz".parse().expect("the path is valid"),
            tls,
            ..HttpProbeParts::default()
        });
        let probe = Probe::Http(Box::new(request.expect("the path starts with a slash")));
        let result = client.probe_endpoint(&probe, &options, &endpoint, time_max).await;
        if result.verdict == Verdict::Passing {
            return Ok(());
        }
        problems.push(format!("{name}: {}", result.output));
    }
    Err(problems.join("; "))
}
