//! The expected results of the methods for mirrors.

use quorate_proto::{cluster as cl, registry as reg};

use super::{Effect, Row, SERVICE, responds, row, shows};
use crate::grpc_api::wire::Api;

const RENEW: &str = "cluster.v1.Mirrors/RenewCopies";

/// Copies have a short TTL. Their lapse would change the revision, which would look like the effect of a call.
pub(super) async fn renew_copies(admin: &Api) {
    let _: cl::RenewCopiesResponse = admin.ask(RENEW, &renewal()).await.unwrap();
}

fn origin() -> String {
    "east".to_owned()
}

fn renewal() -> cl::RenewCopiesRequest {
    cl::RenewCopiesRequest {
        origin: origin(),
        ..cl::RenewCopiesRequest::default()
    }
}

pub(super) fn mirror_rows() -> Vec<Row> {
    let mirror: &[_] = &["mirror east default/payments"];
    let properties = cl::copy_change::Properties {
        endpoints: vec![reg::Endpoint {
            address: "10.9.0.1".to_owned(),
            port: 80,
            protocol: String::new(),
        }],
        ..cl::copy_change::Properties::default()
    };
    let write = cl::WriteCopiesRequest {
        origin: origin(),
        changes: vec![cl::CopyChange {
            service: SERVICE.to_owned(),
            id: "east.one".to_owned(),
            properties: Some(properties),
        }],
        ..cl::WriteCopiesRequest::default()
    };
    let list = cl::ListCopiesRequest {
        origin: origin(),
        ..cl::ListCopiesRequest::default()
    };
    let wait = cl::AwaitCopiesRequest {
        origin: origin(),
        service: SERVICE.to_owned(),
        propagate: Some(reg::Propagate { timeout_ms: 1 }),
        ..cl::AwaitCopiesRequest::default()
    };
    let mut claim = cl::ClaimOriginRequest::default();
    claim.set_action(cl::ClaimAction::Observe);
    claim.origin = origin();
    let origins = cl::ListOriginsRequest {};
    vec![
        row(
            "cluster.v1.Mirrors/WriteCopies",
            mirror,
            ".......x",
            Effect::Writes,
            write,
        ),
        row(
            "cluster.v1.Mirrors/ListCopies",
            mirror,
            ".......x",
            shows("east.one"),
            list,
        ),
        row(RENEW, mirror, ".......x", responds(), renewal()),
        row("cluster.v1.Mirrors/ClaimOrigin", mirror, ".......x", responds(), claim),
        row("cluster.v1.Mirrors/AwaitCopies", mirror, ".......x", responds(), wait),
        row(
            "cluster.v1.Mirrors/ListOrigins",
            &["cluster-read"],
            ".......x",
            shows("east"),
            origins,
        ),
    ]
}
