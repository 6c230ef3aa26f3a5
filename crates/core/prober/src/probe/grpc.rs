//! A `grpc.health.v1` request on a connection of its own.

use std::{io, net::IpAddr};

use http::{Uri, uri::Scheme};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use quorate_model::{Address, AddressKind, Endpoint, GrpcProbe, GrpcServiceName};
use tonic::{Code, transport};
use tonic_health::pb::{HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient};

use super::ProbeFailure;
use crate::BoxIo;

/// The largest response: it contains one number.
const RESPONSE_LEN_MAX: usize = 1 << 10;

/// Sends the request of the check. Returns the serving status if it passes.
pub(crate) async fn check_health(io: BoxIo, probe: &GrpcProbe, endpoint: &Endpoint) -> Result<String, ProbeFailure> {
    let origin = origin(probe, endpoint)
        .map_err(|error| ProbeFailure::no_response(format!("cannot build the request: {error}")))?;
    let channel = channel(io, origin).await.map_err(|error| describe(&error))?;
    let request = HealthCheckRequest {
        service: probe.service.as_ref().map_or_default(GrpcServiceName::to_string),
    };
    let mut client = HealthClient::new(channel).max_decoding_message_size(RESPONSE_LEN_MAX);
    match client.check(request).await {
        Ok(response) => match response.into_inner().status() {
            ServingStatus::Serving => Ok("SERVING".to_owned()),
            status @ (ServingStatus::Unknown | ServingStatus::NotServing | ServingStatus::ServiceUnknown) => {
                Err(ProbeFailure::bad_response(status.as_str_name()))
            }
        },
        Err(status) if status.code() == Code::NotFound => Err(ProbeFailure::bad_response(
            "the server has no health status for this service",
        )),
        Err(status) => {
            let message = format!("{:?}: {}", status.code(), status.message());
            // Only errors of the connection have a source.
            Err(match std::error::Error::source(&status) {
                Some(_) => ProbeFailure::no_response(message),
                None => ProbeFailure::bad_response(message),
            })
        }
    }
}

/// Builds the scheme and the authority of the request. Servers reject a scheme other than that of the connection, and
/// choose a virtual host by the authority: as in other gRPC clients, the TLS server name takes the place of the
/// endpoint there.
fn origin(probe: &GrpcProbe, endpoint: &Endpoint) -> Result<Uri, http::Error> {
    let scheme = if probe.tls.is_some() {
        Scheme::HTTPS
    } else {
        Scheme::HTTP
    };
    let server_name = probe.tls.as_ref().and_then(|tls| tls.server_name.as_ref());
    let authority = match server_name.map(Address::kind) {
        None => endpoint.to_string(),
        Some(AddressKind::Ip(IpAddr::V6(ip))) => format!("[{ip}]"),
        Some(AddressKind::Ip(IpAddr::V4(ip))) => ip.to_string(),
        Some(AddressKind::Host(name)) => name.to_string(),
    };
    let uri = Uri::builder().scheme(scheme).authority(authority).path_and_query("/");
    uri.build()
}

/// Opens a channel over this one connection. It ends with the probe.
async fn channel(io: BoxIo, origin: Uri) -> Result<transport::Channel, transport::Error> {
    let once = Mutex::new(Some(TokioIo::new(io)));
    let connector = tower::service_fn(move |_uri: Uri| {
        // A second connection is requested only if the first was lost, which is a result too.
        let io = once.lock().take();
        std::future::ready(io.ok_or_else(|| io::Error::from(io::ErrorKind::ConnectionAborted)))
    });
    // Without a TLS of its own, tonic connects only to `http`; the origin is used for requests alone.
    let endpoint = transport::Endpoint::from_static("http://endpoint").origin(origin);
    endpoint.connect_with_connector(connector).await
}

/// Returns the message of the innermost cause, which contains the reason.
fn describe(error: &transport::Error) -> ProbeFailure {
    let mut text = error.to_string();
    let mut cause = std::error::Error::source(error);
    while let Some(inner) = cause {
        text = inner.to_string();
        cause = inner.source();
    }
    ProbeFailure::no_response(text)
}
