//! One probe: connects to an endpoint, sends the request of the check, and evaluates the response.

mod grpc;
mod http;

use std::{io::ErrorKind, panic::AssertUnwindSafe, sync::Arc, time::Duration};

use async_recursion::async_recursion as boxed;
use futures::FutureExt as _;
use quorate_model::{CheckOptions, CheckOutput, Clock, Endpoint, Probe, Tls, Verdict};
use tokio::time::timeout;

pub(crate) use http::describe;

use crate::{
    BoxIo, CheckTarget, Confirmation, ProbeConfig,
    dial::{self, DialError, Purpose},
    tls::TlsClient,
};

/// The result of a probe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProbeResult {
    /// The health of the target.
    pub verdict: Verdict,
    /// Whether the target did not respond in time.
    pub timed_out: bool,
    /// Describes the response or the failure.
    pub output: CheckOutput,
    pub(crate) contact: Contact,
}

/// Whether a probe has reached its target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Contact {
    /// The result is that of a response.
    Responded,
    /// No complete response has arrived. A refused connection is none, because a firewall may have sent the refusal.
    NoResponse,
    /// The policy of this member refuses the address.
    Forbidden,
}

/// Runs probes. Cheap to clone.
#[derive(Debug, Clone)]
pub struct ProbeClient {
    config: ProbeConfig,
    tls: Arc<TlsClient>,
}

/// Describes why a probe failed.
#[derive(Debug)]
pub(crate) struct ProbeFailure {
    contact: Contact,
    pub(crate) message: String,
}

// === impl ProbeFailure ===

impl ProbeFailure {
    fn bad_response(message: impl Into<String>) -> Self {
        Self {
            contact: Contact::Responded,
            message: message.into(),
        }
    }

    fn no_response(message: impl Into<String>) -> Self {
        Self {
            contact: Contact::NoResponse,
            message: message.into(),
        }
    }
}

impl From<DialError> for ProbeFailure {
    fn from(error: DialError) -> Self {
        let contact = match error {
            DialError::Refused { .. } => Contact::Forbidden,
            // Another member can run a check that is refused at an own address: the firewall applies to that member.
            DialError::OwnAddress { .. }
            | DialError::Unresolved { .. }
            | DialError::NoAddress { .. }
            | DialError::Failed { .. } => Contact::NoResponse,
        };
        Self {
            contact,
            message: error.to_string(),
        }
    }
}

impl From<hyper::Error> for ProbeFailure {
    fn from(error: hyper::Error) -> Self {
        if error.is_parse() {
            Self::bad_response(describe(&error))
        } else {
            Self::no_response(describe(&error))
        }
    }
}

// === impl ProbeResult ===

impl ProbeResult {
    pub(crate) fn timeout(time_max: Duration) -> Self {
        Self {
            timed_out: true,
            ..Err(timeout_message(time_max)).into()
        }
    }

    pub(crate) fn responded(verdict: Verdict, output: CheckOutput) -> Self {
        Self {
            verdict,
            timed_out: false,
            output,
            contact: Contact::Responded,
        }
    }

    #[cfg(test)]
    pub(crate) fn is_passing(&self) -> bool {
        self.verdict == Verdict::Passing
    }
}

impl From<Result<(Verdict, String), ProbeFailure>> for ProbeResult {
    fn from(result: Result<(Verdict, String), ProbeFailure>) -> Self {
        let (verdict, output, contact) = match result {
            Ok((verdict, output)) => (verdict, output, Contact::Responded),
            Err(failure) => (Verdict::Critical, failure.message, failure.contact),
        };
        Self {
            verdict,
            timed_out: false,
            output: CheckOutput::from_lossy(&output),
            contact,
        }
    }
}

// === impl ProbeClient ===

impl ProbeClient {
    /// The clock decides whether certificates are valid.
    pub fn new(config: ProbeConfig, clock: Arc<dyn Clock>) -> Self {
        Self {
            tls: Arc::new(TlsClient::new(config.trust.clone(), clock)),
            config,
        }
    }

    /// Probes the target once, within the timeout of its check.
    pub(crate) async fn probe(&self, target: &CheckTarget) -> ProbeResult {
        if target.check().is_of_host() {
            return self.probe_host(target.endpoint(), target.timeout()).await;
        }
        let probe = &target.check().probe;
        let team = target.team.filter(|_| target.endpoint().address.host().is_some());
        let of_team = team.and_then(|team| self.config.dial.for_team(team)).map(|dial| {
            let mut client = self.clone();
            client.config.dial = dial;
            client
        });
        let client = of_team.as_ref().unwrap_or(self);
        client
            .probe_endpoint(probe, target.options(), target.endpoint(), target.timeout())
            .await
    }

    /// Fails only if the host does not respond to a connection attempt, or the network reports it as unreachable.
    pub(crate) async fn probe_host(&self, endpoint: &Endpoint, time_max: Duration) -> ProbeResult {
        let ProbeConfig { dial, policy, .. } = &self.config;
        let connecting = dial::connect_allowed(&**dial, policy, endpoint, Purpose::HarmlessCheck);
        let Ok(connected) = timeout(time_max, connecting).await else {
            return ProbeResult::timeout(time_max);
        };
        let mut result = ProbeResult::responded(Verdict::Passing, CheckOutput::default());
        if let Err(error) = connected {
            match error.io_kind() {
                Some(ErrorKind::ConnectionRefused) => {}
                Some(ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable | ErrorKind::TimedOut) => {
                    return Err(ProbeFailure::from(error)).into();
                }
                // The policy or the resources of this member have prevented the attempt.
                _ => result.contact = Contact::Forbidden,
            }
        }
        result
    }

    /// Probes the target once on behalf of another member. At a local address, another program could respond here.
    pub async fn confirm(&self, target: &CheckTarget) -> Confirmation {
        let mut client = self.clone();
        client.config.policy = self.config.policy.without_local_networks();
        let result = client.probe(target).await;
        match result.contact {
            Contact::Responded => Confirmation::Responded(result.verdict, result.output),
            Contact::NoResponse => Confirmation::NoResponse,
            Contact::Forbidden => Confirmation::Unavailable,
        }
    }

    /// Probes an endpoint once, within `time_max`.
    #[boxed]
    pub async fn probe_endpoint(
        &self,
        probe: &Probe,
        options: &CheckOptions,
        endpoint: &Endpoint,
        time_max: Duration,
    ) -> ProbeResult {
        // Responses are untrusted. If one makes a library panic, the probe fails. The panic must not stop this member,
        // and then each member that takes over the check.
        let probed = AssertUnwindSafe(timeout(time_max, self.request(probe, options, endpoint)))
            .catch_unwind()
            .await;
        match probed {
            Ok(Ok(result)) => result.into(),
            Ok(Err(_elapsed)) => ProbeResult::timeout(time_max),
            Err(_panic) => Err(ProbeFailure::bad_response("the response made the probe panic")).into(),
        }
    }

    async fn request(
        &self,
        probe: &Probe,
        options: &CheckOptions,
        endpoint: &Endpoint,
    ) -> Result<(Verdict, String), ProbeFailure> {
        match probe {
            Probe::Tcp => {
                self.connect(endpoint, None, &[], Purpose::HarmlessCheck).await?;
                Ok((Verdict::Passing, "connected".to_owned()))
            }
            Probe::Http(probe) => http::check(self, probe, options, endpoint).await,
            Probe::Grpc(probe) => {
                let io = self
                    .connect(endpoint, probe.tls.as_ref(), b"h2", Purpose::HarmlessCheck)
                    .await?;
                Ok((Verdict::Passing, grpc::check_health(io, probe, endpoint).await?))
            }
            Probe::Reported => Err(ProbeFailure::no_response(
                "members do not run this check: its result is reported",
            )),
        }
    }

    pub(crate) async fn connect(
        &self,
        endpoint: &Endpoint,
        tls: Option<&Tls>,
        protocol: &'static [u8],
        purpose: Purpose,
    ) -> Result<BoxIo, ProbeFailure> {
        let ProbeConfig { dial, policy, .. } = &self.config;
        let io = dial::connect_allowed(&**dial, policy, endpoint, purpose).await?;
        let Some(tls) = tls else {
            return Ok(io);
        };
        let encrypted = self.tls.handshake(io, tls, &endpoint.address, protocol).await;
        // The cause may be a firewall, or the clock or the authorities of this member.
        encrypted.map_err(|error| ProbeFailure::no_response(error.to_string()))
    }
}

fn timeout_message(time_max: Duration) -> ProbeFailure {
    ProbeFailure::no_response(format!("no response within {} ms", time_max.as_millis()))
}
