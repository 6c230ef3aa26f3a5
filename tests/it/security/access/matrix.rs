//! Every method of the client API, called by callers with different tokens. The expected results are written by hand,
//! and judged by the content of the responses and by the changes of the cluster.

mod cluster;
mod interface;
mod keys;
mod logins;
mod mirrors;
mod objects;
mod queries;
mod quotas;
mod registry;

use std::collections::BTreeSet;

use prost::Message;
use quorate_proto::{DESCRIPTORS, registry as reg};
use quorate_tests::{Cluster, report_figure};
use serde_json::{Value, json};

use self::{
    cluster::{access_rows, cluster_rows, governance_rows, operator_rows, timeline_rows},
    interface::{Caller, Interface, Outcome},
    keys::{key_rows, lock_rows},
    mirrors::{mirror_rows, renew_copies},
    objects::{Objects, prepare},
    registry::{lease_rows, registry_rows},
};
use super::setup::{ADDRESS, SERVICE, create_token, enforce, revoke, set_role};
use crate::grpc_api::wire::Api;

/// The callers, in the order of the expected results.
const CALLERS: [&str; 8] = [
    "no token",
    "unknown token",
    "expired token",
    "revoked token",
    "token for another service",
    "token for another namespace",
    "token that may only read",
    "right token",
];

/// The roles of the valid tokens before the right one.
const OTHER_ROLES: [(&str, &[&str]); 3] = [
    (
        "other-service",
        &[
            "register default/orders",
            "operate default/orders",
            "key-write default/orders/*",
            "mirror west default/*",
        ],
    ),
    (
        "other-namespace",
        &[
            "register elsewhere/*",
            "operate elsewhere/*",
            "key-write elsewhere/*",
            "mirror east elsewhere/*",
        ],
    ),
    ("reader", &["read default/payments", "key-read default/payments/*"]),
];

/// The reasons of refusals. A lease of others appears not to exist.
const REFUSALS: [&str; 3] = ["UNAUTHENTICATED", "PERMISSION_DENIED", "LEASE_NOT_FOUND"];

/// One method with its expected results.
struct Row {
    /// The name without `quorate.`.
    method: &'static str,
    /// The least rules of the right token.
    rules: &'static [&'static str],
    /// For each caller: `x` if the call has the effect, `.` if not.
    expected: &'static str,
    effect: Effect,
    request: Vec<u8>,
}

/// A property of a message in JSON.
type Property = Box<dyn Fn(&Value) -> bool>;

/// The effect of an allowed call.
enum Effect {
    /// A message of the response has this property.
    Reads(Property),
    /// The catalog has changed.
    Writes,
    /// The members have changed.
    ChangesMembers,
}

#[expect(clippy::needless_pass_by_value, reason = "the rows create their requests in place")]
fn row(
    method: &'static str,
    rules: &'static [&'static str],
    expected: &'static str,
    effect: Effect,
    request: impl Message,
) -> Row {
    let request = request.encode_to_vec();
    Row {
        method,
        rules,
        expected,
        effect,
        request,
    }
}

/// A message of the response has this property.
fn reads(is_read: impl Fn(&Value) -> bool + 'static) -> Effect {
    Effect::Reads(Box::new(is_read))
}

/// The response contains this text.
fn shows(text: &'static str) -> Effect {
    reads(move |message| message.to_string().contains(text))
}

/// The response has a new lease.
fn grants_new_lease() -> Effect {
    reads(|message| message["created"] == true)
}

/// There is a response.
fn responds() -> Effect {
    reads(|message| *message != json!({}))
}

/// All methods of the client API, from the description that reflection serves.
fn all_methods() -> BTreeSet<String> {
    let descriptors = prost_types::FileDescriptorSet::decode(DESCRIPTORS).expect("the descriptors are valid");
    let files = descriptors
        .file
        .iter()
        .filter(|file| file.package() != "quorate.peer.v1");
    let services = files.flat_map(|file| file.service.iter().map(move |service| (file.package(), service)));
    let methods = services.flat_map(|(package, service)| {
        let name = move |method: &str| format!("{package}.{}/{method}", service.name());
        service.method.iter().map(move |method| name(method.name()))
    });
    methods
        .filter_map(|name| name.strip_prefix("quorate.").map(str::to_owned))
        .collect()
}

/// The revision, and the log index of the last membership change, after all writes that have been acknowledged.
async fn position(admin: &Api) -> (u64, u64) {
    let request = reg::ListServicesRequest {
        consistency: Some(reg::Consistency {
            mode: Some(reg::consistency::Mode::Linearizable(reg::consistency::Linearizable {})),
        }),
        ..reg::ListServicesRequest::default()
    };
    let listed: reg::ListServicesResponse = admin.ask("registry.v1.Registry/ListServices", &request).await.unwrap();
    let header = listed.header.expect("each response has a header");
    (header.revision, header.members_index)
}

/// Whether a call has the effect of `row`.
async fn has_effect(admin: &Api, caller: &Caller, row: &Row) -> Result<bool, String> {
    let before = position(admin).await;
    let Outcome { messages, error } = caller.call(row.method, &row.request).await;
    let after = position(admin).await;
    // A host appears to have no instances but the readable ones.
    let is_hidden = |reason: &str| reason == "NOT_FOUND" && row.method.ends_with("SetHostAvailability");
    let is_refusal = |reason: &str| REFUSALS.contains(&reason) || is_hidden(reason);
    if let Some((reason, message)) = error.filter(|(reason, _)| !is_refusal(reason)) {
        return Err(format!("the request is wrong: {reason}: {message}"));
    }
    Ok(match &row.effect {
        Effect::Reads(is_read) => messages.iter().any(is_read),
        Effect::Writes => after.0 != before.0,
        Effect::ChangesMembers => after.1 != before.1,
    })
}

#[tokio::test]
async fn each_grpc_method_serves_exactly_the_callers_with_permission() {
    check_all_methods(Interface::Grpc).await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: limits"]
async fn each_http_route_serves_exactly_the_callers_with_permission() {
    check_all_methods(Interface::Http).await;
}

async fn check_all_methods(interface: Interface) {
    let cluster = Cluster::start(3).await;
    let unused = cluster.addresses(4);
    let open = Api::of(cluster.member(1)).await;
    let objects = prepare(&open).await;
    let admin = enforce(&cluster).await;

    for (name, rules) in OTHER_ROLES {
        set_role(&admin, name, rules).await;
    }
    set_role(&admin, "right", &[]).await;
    let expired = create_token(&admin, &["admin"], 1).await;
    let revoked = create_token(&admin, &["admin"], 0).await;
    revoke(&admin, &revoked).await;
    let unknown = revoked.secret.replace("qrt_", "qrt_0");
    let mut tokens = vec![None, Some(unknown), Some(expired.secret), Some(revoked.secret)];
    for role in ["other-service", "other-namespace", "reader", "right"] {
        tokens.push(Some(create_token(&admin, &[role], 0).await.secret));
    }
    let mut callers = Vec::new();
    for token in &tokens {
        callers.push(interface.caller(cluster.member(1), token.as_deref()).await);
    }

    let mut rows = registry_rows();
    rows.extend(lease_rows(&objects));
    rows.extend(key_rows());
    rows.extend(lock_rows(&objects));
    rows.extend(operator_rows());
    rows.extend(governance_rows());
    rows.extend(timeline_rows());
    rows.extend(mirror_rows());
    rows.extend(queries::rows());
    rows.extend(quotas::rows());
    rows.extend(logins::rows());
    rows.extend(cluster_rows(&objects, unused));
    rows.extend(access_rows(&objects));
    let tested: BTreeSet<String> = rows.iter().map(|row| row.method.to_owned()).collect();
    assert_eq!(tested, all_methods(), "each method has a row, and each row a method");

    let mut problems = Vec::new();
    rows.retain(|row| interface.has(row.method));
    for row in &rows {
        set_role(&admin, "right", row.rules).await;
        renew_copies(&admin).await;
        for ((caller, name), expected) in callers.iter().zip(CALLERS).zip(row.expected.chars()) {
            match has_effect(&admin, caller, row).await {
                Ok(effect) if effect == (expected == 'x') => {}
                Ok(effect) => problems.push(format!("{} with {name}: served: {effect}", row.method)),
                Err(problem) => problems.push(format!("{} with {name}: {problem}", row.method)),
            }
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
    report_figure(format!("{} calls over {interface:?}", rows.len() * CALLERS.len()));
}
