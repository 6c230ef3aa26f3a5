//! Programs that register themselves, and stay registered as long as they send heartbeats.

use http::StatusCode;
use quorate_proto::{
    convert::FieldContext as _,
    registry::{
        Check, Include, Instance, RegisterRequest, RegisterResponse, RenewRequest, RenewResponse, RenewalState,
        ResolveRequest, ResolveResponse,
        check::{Probe, ReportedCheck},
    },
    status::Reason,
};
use serde_json::json;

use super::{Answer, SimpleRequest, address};
use crate::http::{api::wait_applied, error::Failure, json};

/// The default time between two heartbeats after which an instance is no longer returned.
const TTL_MS_DEFAULT: u64 = 30_000;

/// A check that never has a result, so that the instance is not returned.
const UNHEALTHY: &str = "healthy";

/// Registers an instance for a limited time, which starts again with each heartbeat and each registration.
pub(super) async fn register(mut request: SimpleRequest) -> Result<Answer, Failure> {
    if !request.fields.contains_key("ttl_ms") {
        request.fields.entry("ttlMs").or_insert(TTL_MS_DEFAULT.into());
    }
    // The path contains the name.
    request.fields.remove("name");
    register_instance(request).await?;
    Ok(Answer::ok(&json!({ "success": true })))
}

/// Registers the instance that `request` describes. Its id is its address, unless it has another one.
pub(super) async fn register_instance(mut request: SimpleRequest) -> Result<(), Failure> {
    let host = request.take_text("address").unwrap_or_default();
    let port = request.take_text("port");
    let endpoint = address::endpoint(&host, port.as_deref())?;
    let is_healthy = request.fields.remove("healthy").as_ref().map(json::boolean);
    let is_healthy = is_healthy.transpose().field("healthy")?;
    let mut message: RegisterRequest = request.http.parse("RegisterRequest", request.fields).await?;
    if message.id.is_empty() {
        message.id = address::id(&endpoint);
    }
    message.endpoints.insert(0, endpoint);
    if is_healthy == Some(false) {
        message.checks.push(Check {
            name: UNHEALTHY.to_owned(),
            probe: Some(Probe::Reported(ReportedCheck {})),
            ..Check::default()
        });
    }
    let rpc = &request.http.rpc;
    let registered: RegisterResponse = rpc.ask("Registry/Register", &message).await?;
    wait_applied(&rpc.call, registered.header).await;
    Ok(())
}

/// The addresses of all instances that may be called.
pub(super) async fn addresses(request: SimpleRequest) -> Result<Answer, Failure> {
    let found = resolve(request, Include::Available).await?;
    let endpoints = found.iter().filter_map(|instance| instance.endpoints.first());
    let addresses: Vec<String> = endpoints.map(address::text).collect();
    if addresses.is_empty() {
        return Ok(Answer::new(
            StatusCode::NOT_FOUND,
            &json!({ "success": false, "addresses": [] }),
        ));
    }
    Ok(Answer::ok(&json!({ "addresses": addresses })))
}

/// Renews the registration of an instance: of the only one, or of that with the given `id`, or `address` and `port`.
pub(super) async fn heartbeat(mut request: SimpleRequest) -> Result<Answer, Failure> {
    let rpc = request.http.rpc.clone();
    let id = request.take_text("id");
    let candidates = resolve(request, Include::All).await?;
    let is_meant = |instance: &&Instance| id.as_ref().is_none_or(|id| *id == instance.id);
    let candidates: Vec<&Instance> = candidates.iter().filter(is_meant).collect();
    let instance = match candidates[..] {
        [] => return Ok(not_found()),
        [instance] => instance,
        [..] => {
            let ids: Vec<&str> = candidates.iter().map(|instance| instance.id.as_str()).collect();
            let message = format!("there are several instances: add ?id= with one of {}", ids.join(", "));
            return Err(Failure::new(Reason::Ambiguous, message));
        }
    };
    if instance.lease_id != 0 {
        let renewal = RenewRequest {
            lease_ids: vec![instance.lease_id],
            loads: Vec::new(),
        };
        let renewed: RenewResponse = rpc.ask("Leases/Renew", &renewal).await?;
        if renewed
            .renewed
            .iter()
            .any(|renewed| renewed.state() == RenewalState::Unknown)
        {
            return Ok(not_found());
        }
    }
    Ok(Answer::ok(&json!({ "success": true })))
}

fn not_found() -> Answer {
    Answer::new(StatusCode::NOT_FOUND, &json!({ "success": false }))
}

async fn resolve(request: SimpleRequest, include: Include) -> Result<Vec<Instance>, Failure> {
    let query = ResolveRequest {
        include: include.into(),
        ..request.http.parse("ResolveRequest", request.fields).await?
    };
    let found: ResolveResponse = request.http.rpc.ask("Registry/Resolve", &query).await?;
    Ok(found.instances)
}
