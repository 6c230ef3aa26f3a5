//! `/v1/agent`: the services and checks of the node that the client runs on.

use std::sync::Arc;

use axum::response::Response;
use http::StatusCode;
use quorate_consul_mapping::attributes::ServiceId;
use serde_json::{Value as Json, json};
use tokio::time::{Instant, sleep_until};
use xxhash_rust::xxh3::xxh3_64;

use super::{
    catalog::{by_id, services_on},
    health::sorted_checks,
    read_newest, respond, respond_with_list, with_filter,
};
use crate::{
    call::{Call, Needs, Read},
    index::Topic,
    lookup,
    mapping::{
        checks::{AGENT_HEALTH, separate_withheld},
        entities::{MAINTENANCE, Service, Status},
        members::{self, VERSION},
        shapes,
        view::{View, node_id, registration},
    },
    refusal::Refusal,
    reply::Reply,
};

/// The name of the header with the reason of a status.
const REASON: &str = "x-consul-reason";

/// Reads the service with an id: on the node of the client, or on any other if only one has it.
async fn find(call: &Call, id: &str) -> Result<(View, Option<Service>), Refusal> {
    let Read { view, .. } = read_newest(call, Needs::Index).await?;
    lookup::wait_unless_own(call, &view, &call.agent, id).await;
    let service = lookup::service(call, &view, id)?.map(|instance| {
        let ServiceId { node, .. } = ServiceId::of(&instance);
        registration(&instance, &Arc::new(view.node(&node)))
    });
    Ok((view, service))
}

/// Facts about the agent and the member.
pub(crate) async fn own(call: Arc<Call>) -> Result<Response, Refusal> {
    let render = |_: &View| {
        let members = call.members();
        let own = members.iter().find(|member| member.is_local);
        let entries = call.shared.index.entries();
        let of_keys = &call.shared.key_queries;
        let waiting = entries.topics.waiting() + of_keys.waiting();
        let wakeups = entries.topics.wakeups() + of_keys.wakeups();
        drop(entries);
        let is_leader = own.is_some_and(|own| own.is_leader);
        let agent = json!({
            "Config": {
                "Datacenter": *call.shared.datacenter,
                "NodeName": call.agent,
                "NodeID": node_id(&call.agent),
                "Revision": "",
                "Server": true,
                "Version": VERSION,
            },
            "Coord": { "Vec": [0, 0, 0, 0, 0, 0, 0, 0], "Error": 1.5, "Adjustment": 0, "Height": 0.00001 },
            "DebugConfig": {},
            "Member": own.map(|own| own.to_json(&call.shared.datacenter)),
            "Meta": { "consul-network-segment": "" },
            "Stats": {
                "blocking_queries": { "waiting": waiting.to_string(), "wakeups": wakeups.to_string() },
                "build": { "version": VERSION, "server": concat!("quorate ", env!("CARGO_PKG_VERSION")) },
                "consul": {
                    "known_datacenters": "1",
                    "leader": is_leader.to_string(),
                    "leader_addr": members::leader_address(&members),
                    "server": "true",
                },
            },
            "xDS": { "SupportedProxies": {} },
        });
        Reply::json(&call, &agent)
    };
    respond(&call, render).await
}

/// Only the name of the host. Some clients select a member by the success of this request.
pub(crate) async fn host(call: Arc<Call>) -> Result<Response, Refusal> {
    let facts = json!({ "Host": { "hostname": call.agent }, "CPU": null, "Memory": null, "Disk": null });
    respond(&call, |_| Reply::json(&call, &facts)).await
}

pub(crate) async fn version(call: Arc<Call>) -> Result<Response, Refusal> {
    let version = json!({ "HumanVersion": VERSION, "SHA": "", "BuildDate": "", "FIPS": "" });
    respond(&call, |_| Reply::json(&call, &version)).await
}

pub(crate) async fn members(call: Arc<Call>) -> Result<Response, Refusal> {
    let render = |_: &View| {
        let members = call.members();
        let mut members: Vec<Json> = members
            .iter()
            .map(|member| member.to_json(&call.shared.datacenter))
            .collect();
        if call.parameters.boolean("wan")? {
            for member in &mut members {
                let name = member["Name"].as_str().unwrap_or_default();
                member["Name"] = format!("{name}.{}", call.shared.datacenter).into();
            }
        }
        Reply::json(&call, &members)
    };
    respond(&call, render).await
}

/// The services on the node of the client, by their ids.
pub(crate) async fn services(call: Arc<Call>) -> Result<Response, Refusal> {
    let response = respond_with_list(call, Needs::Index, |call, view| {
        with_filter(call, &shapes::AGENT_SERVICE, |filter| {
            let services = services_on(call, view, &call.agent).map(|service| service.agent_json());
            Reply::json(call, &by_id(filter.select(services), "ID", "Service"))
        })
    });
    response.await
}

/// The checks of the node of the client and of its services, by their ids.
pub(crate) async fn checks(call: Arc<Call>) -> Result<Response, Refusal> {
    let response = respond_with_list(call, Needs::Index, |call, view| {
        with_filter(call, &shapes::CHECK, |filter| {
            let node = super::catalog::visible_node(call, view, &call.agent);
            let services = services_on(call, view, &call.agent);
            let services = services.map(|mut service| {
                separate_withheld(&mut service.checks);
                service
            });
            // An agent does not list its own state.
            let checks = sorted_checks(Some(&node), services, |check| check.id != AGENT_HEALTH);
            Reply::json(call, &by_id(filter.select(checks).map(local), "CheckID", "ServiceName"))
        })
    });
    response.await
}

/// A check as an agent knows it, which has no indexes.
fn local(mut check: Json) -> Json {
    (check["CreateIndex"], check["ModifyIndex"]) = (0.into(), 0.into());
    check
}

/// A service on the node of the client. Waits until it differs from the one with the given hash.
pub(crate) async fn service(call: Arc<Call>) -> Result<Response, Refusal> {
    let id = call.required("Missing service ID")?;
    let options = call.parameters.read_options()?;
    let until = Instant::now() + options.wait;
    let known = call.parameters.get("hash").unwrap_or_default();
    loop {
        let (view, found) = find(&call, id).await?;
        let found = found.ok_or_else(|| Refusal::not_found(format!("unknown service ID: {id}")))?;
        let mut value = found.agent_json();
        let hash = format!("{:x}", xxh3_64(value.to_string().as_bytes()));
        let is_over = Instant::now() >= until || call.shared.stopping.is_cancelled();
        if hash != known || is_over {
            value["ContentHash"] = hash.clone().into();
            let reply = Reply::json(&call, &value)?.with_header("x-consul-contenthash", &hash);
            return reply.send(&call);
        }
        let topic = Topic::service(&found.name);
        let revision = view.0.revision();
        drop(view);
        let changed = async {
            tokio::select! {
                () = call.shared.index.wait_for_change(&topic, revision) => {}
                () = sleep_until(until) => {}
                () = call.shared.stopping.cancelled() => {}
            }
        };
        call.admitted.block(options.wait, changed).await?;
    }
}

/// The health of the service with an id.
pub(crate) async fn health_by_id(call: Arc<Call>) -> Result<Response, Refusal> {
    let id = call.required("Missing serviceID")?;
    call.check_scope()?;
    let (_, Some(service)) = find(&call, id).await? else {
        let none = json!({ "AggregatedStatus": "critical", "Service": null, "Checks": null });
        let reason = format!("ServiceId {id} not found");
        return health_reply(&call, &none, StatusCode::NOT_FOUND, &reason)?.send(&call);
    };
    let status = service.status();
    health_reply(&call, &health_json(&service), code(status), status.as_str())?.send(&call)
}

/// The health of all services with a name on the node of the client.
pub(crate) async fn health_by_name(call: Arc<Call>) -> Result<Response, Refusal> {
    call.required("Missing service Name")?;
    drop(super::count_lookup(&call, &Topic::health(&call.argument)));
    let response = respond_with_list(Arc::clone(&call), Needs::Index, |call, view| {
        let name = &call.argument;
        let services: Vec<_> = services_on(call, view, &call.agent)
            .filter(|service| service.name == *name)
            .collect();
        let body = services.iter().map(health_json).collect();
        match services.iter().map(Service::status).max() {
            Some(worst) => health_reply(call, &body, code(worst), worst.as_str()),
            None => health_reply(
                call,
                &body,
                StatusCode::NOT_FOUND,
                &format!("ServiceName {name} Not Found"),
            ),
        }
    });
    response.await
}

fn health_reply(call: &Call, body: &Json, code: StatusCode, reason: &str) -> Result<Reply, Refusal> {
    let is_text = call.parameters.get("format") == Some("text");
    let reply = if is_text {
        Reply::text(reason)
    } else {
        Reply::json(call, body)?
    };
    Ok(reply.with_code(code).with_header(REASON, reason))
}

/// The status code by which load balancers decide.
fn code(status: Status) -> StatusCode {
    match status {
        Status::Passing => StatusCode::OK,
        Status::Warning => StatusCode::TOO_MANY_REQUESTS,
        Status::Critical | Status::Maintenance => StatusCode::SERVICE_UNAVAILABLE,
    }
}

fn health_json(service: &Service) -> Json {
    let of_node = service.node.checks.iter().filter(|check| check.id != AGENT_HEALTH);
    let own = service
        .checks
        .iter()
        .map(|check| check.to_json(&service.node.name, Some(service)));
    let checks = own.chain(of_node.map(|check| check.to_json(&service.node.name, None)));
    json!({
        "AggregatedStatus": service.status().as_str(),
        "Service": service.agent_json(),
        "Checks": checks.map(detailed).collect::<Vec<_>>(),
    })
}

/// A check in the shape of the Go client, which has more fields.
fn detailed(check: Json) -> Json {
    let mut check = local(check);
    if check["Type"] != MAINTENANCE && check["ServiceTags"] == json!([]) {
        check["ServiceTags"] = Json::Null;
    }
    check["Type"] = "".into();
    check["Definition"] = json!({
        "Interval": "0s",
        "Timeout": "0s",
        "DeregisterCriticalServiceAfter": "0s",
        "HTTP": "",
        "Header": null,
        "Method": "",
        "Body": "",
        "TLSSkipVerify": false,
        "TCP": "",
    });
    check
}

/// There is nothing to load: changed files are used without a request.
pub(crate) async fn reload(call: Arc<Call>) -> Result<(), Refusal> {
    read_newest(&call, Needs::Nothing).await.map(drop)
}

/// Refuses to stream logs, like Consul does with an unknown level.
pub(crate) async fn monitor(call: Arc<Call>) -> Result<Response, Refusal> {
    let level = call.parameters.get("loglevel").unwrap_or("info");
    if !["trace", "debug", "info", "warn", "err", "error"].contains(&&*level.to_ascii_lowercase()) {
        return Err(Refusal::bad_request(format!("Bad request: Unknown log level: {level}")));
    }
    Err(Refusal::unsupported("log streams"))
}
