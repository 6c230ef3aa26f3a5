//! The messages of Quorate, with the pings, progress markers and acknowledgements of its Rust client.

use std::{iter, time::Duration};

use prost::Message;
use quorate_client::PROGRESS_INTERVAL_DEFAULT;
use quorate_proto::{
    cluster,
    registry::{
        self as pb,
        watch_request::{self, Request, subscribe},
    },
};
use tonic::Status;

use super::{
    protocol::{Connection, MemberStatus, Protocol, Renewal, Stream, TTL, Watch, WatchStream},
    tracker::Update,
};

pub(super) struct Quorate;

/// The fields of a response that the benchmark needs. It does not decode the values of etcd either.
#[derive(Message)]
pub(super) struct WatchResponse {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(message, optional, tag = "3")]
    reset: Option<Reset>,
    #[prost(message, optional, tag = "4")]
    batch: Option<Batch>,
    #[prost(message, optional, tag = "5")]
    progress: Option<pb::Progress>,
    #[prost(message, optional, tag = "6")]
    ended: Option<pb::watch_response::Ended>,
}

/// The services are too small for a state or a batch in several parts.
#[derive(Message)]
struct Reset {
    #[prost(uint64, tag = "2")]
    revision: u64,
    #[prost(message, repeated, tag = "5")]
    instances: Vec<Instance>,
}

#[derive(Message)]
struct Batch {
    #[prost(uint64, tag = "2")]
    revision: u64,
    #[prost(message, repeated, tag = "4")]
    events: Vec<Event>,
}

#[derive(Message)]
struct Event {
    #[prost(message, optional, tag = "1")]
    put: Option<Instance>,
    #[prost(message, optional, tag = "2")]
    deleted: Option<Instance>,
}

#[derive(Message)]
struct Instance {
    #[prost(string, tag = "3")]
    id: String,
    #[prost(int32, tag = "21")]
    liveness: i32,
}

impl Instance {
    fn number(&self) -> u32 {
        self.id.parse().expect("only the fleet registers instances")
    }

    /// False for a deleted instance, and for a lapsed one that a guard keeps.
    fn is_live(&self) -> bool {
        self.liveness == i32::from(pb::Liveness::Live)
    }
}

impl Protocol for Quorate {
    const TOKEN_HEADER: (&str, &str) = ("authorization", "Bearer ");
    const PING_INTERVAL: Option<Duration> = Some(Duration::from_secs(2));
    type Renewals = Stream<pb::KeepAliveRequest, pb::KeepAliveResponse>;
    type WatchRequest = pb::WatchRequest;
    type WatchResponse = WatchResponse;

    async fn status(connection: &Connection) -> Result<MemberStatus, Status> {
        let status: cluster::StatusResponse = connection.call("/quorate.cluster.v1.Cluster/Status", ()).await?;
        if !status.ready {
            return Err(Status::unavailable("a member is not ready"));
        }
        Ok(MemberStatus {
            is_leader: status.role() == cluster::Role::Leader,
            voters: Some(status.members.iter().filter(|member| member.voter).count()),
            version: status.version,
        })
    }

    async fn create_tokens(
        anonymous: &Connection,
        secret: &str,
        services: u32,
    ) -> Result<(String, Vec<String>), Status> {
        let (admin, mut tokens) = (anonymous.with_token::<Self>(secret), Vec::new());
        for name in (0..services).map(name) {
            let role = Some(cluster::AccessRole {
                name: name.clone(),
                rules: vec!["read default/*".to_owned(), format!("register default/{name}")],
                ..Default::default()
            });
            let request = cluster::SetRoleRequest {
                role,
                condition: None,
                force: false,
            };
            admin.call::<()>("/quorate.cluster.v1.Access/SetRole", request).await?;
            let request = cluster::CreateTokenRequest {
                roles: vec![name],
                ..Default::default()
            };
            let created = admin.call::<cluster::CreateTokenResponse>("/quorate.cluster.v1.Access/CreateToken", request);
            tokens.push(created.await?.secret);
        }
        Ok((secret.to_owned(), tokens))
    }

    async fn grant(connection: &Connection, client: u32) -> Result<u64, Status> {
        let request = pb::GrantLeaseRequest {
            incarnation: u64::from(client) + 1,
            ttl_ms: TTL.as_secs() * 1_000,
            ..Default::default()
        };
        let granted = connection.call::<pb::GrantLeaseResponse>("/quorate.registry.v1.Leases/GrantLease", request);
        Ok(granted.await?.lease_id)
    }

    /// The instance has the fields of the value in etcd.
    async fn register(connection: &Connection, service: u32, instance: u32, lease: u64) -> Result<(), Status> {
        let [_, a, b, c] = instance.to_be_bytes();
        let metadata = [("team", "shop"), ("build", "2f1c")].map(|(key, value)| (key.to_owned(), value.to_owned()));
        let request = pb::RegisterRequest {
            service: name(service),
            id: instance.to_string(),
            version: "1.4.0".to_owned(),
            endpoints: vec![pb::Endpoint {
                address: format!("10.{a}.{b}.{c}"),
                port: 8_080,
                protocol: "grpc".to_owned(),
            }],
            zone: "a".to_owned(),
            metadata: metadata.into(),
            tags: vec!["blue".to_owned()],
            lease_id: lease,
            ..Default::default()
        };
        connection.call("/quorate.registry.v1.Registry/Register", request).await
    }

    async fn revoke(connection: &Connection, lease: u64) -> Result<(), Status> {
        let request = pb::RevokeLeaseRequest { lease_id: lease };
        connection
            .call("/quorate.registry.v1.Leases/RevokeLease", request)
            .await
    }

    async fn renew(
        connection: &Connection,
        stream: &mut Option<Self::Renewals>,
        lease: u64,
    ) -> Result<Renewal, Status> {
        let request = pb::KeepAliveRequest {
            frame: 1,
            lease_ids: vec![lease],
            loads: Vec::new(),
        };
        let response = connection
            .exchange("/quorate.registry.v1.Leases/KeepAlive", stream, request)
            .await?;
        match response.renewed.first().map(pb::Renewed::state) {
            Some(pb::RenewalState::Live) => Ok(Renewal::Live),
            Some(pb::RenewalState::Revived) => Ok(Renewal::Revived),
            Some(pb::RenewalState::Unknown) => Ok(Renewal::Gone),
            Some(pb::RenewalState::Unspecified) | None => Err(Status::unavailable(response.failure)),
        }
    }

    async fn subscribe(
        connection: &Connection,
        client: u32,
        watches: &mut [Watch],
        _report: impl Fn(u32, Update),
    ) -> Result<WatchStream<Self>, Status> {
        let open = Request::Open(watch_request::Open {
            client_id: format!("client-{client}"),
            session_id: u64::from(client) + 1,
            progress_interval_ms: PROGRESS_INTERVAL_DEFAULT.as_millis().try_into().expect("it is short"),
        });
        let subscriptions = (1..).zip(watches).map(|(subscription_id, watch)| {
            watch.acknowledged = None;
            Request::Subscribe(watch_request::Subscribe {
                subscription_id,
                scope: Some(subscribe::Scope::Service(name(watch.service))),
                from: watch.revision.map(|revision| subscribe::From { epoch: 0, revision }),
                ..Default::default()
            })
        });
        let requests = iter::once(open).chain(subscriptions).map(message);
        connection.stream("/quorate.registry.v1.Watches/Watch", requests).await
    }

    fn apply(
        response: WatchResponse,
        watches: &mut [Watch],
        report: impl Fn(u32, Update),
    ) -> Result<Vec<pb::WatchRequest>, Status> {
        if let Some(ended) = response.ended {
            return Err(Status::aborted(ended.message));
        }
        if response.id == 0 {
            return Ok(Vec::new());
        }
        let watch = Watch::with_id(watches, response.id)?;
        let revision = if let Some(reset) = response.reset {
            let live = reset.instances.into_iter().filter(Instance::is_live);
            report(
                watch.service,
                Update::Reset(live.map(|instance| instance.number()).collect()),
            );
            reset.revision
        } else if let Some(batch) = response.batch {
            for instance in batch.events.into_iter().filter_map(|event| event.put.or(event.deleted)) {
                report(watch.service, Update::Change(instance.number(), instance.is_live()));
            }
            watch.revision = Some(batch.revision);
            return Ok(Vec::new());
        } else if let Some(progress) = response.progress {
            progress.revision
        } else {
            return Ok(Vec::new());
        };
        // The Rust client acknowledges the applied batches first, and then the marker, unless its revision is the same.
        let applied = watch.revision.replace(revision);
        let deferred = applied.filter(|applied| *applied < revision && watch.acknowledged.is_some());
        let revisions = deferred.into_iter().chain([revision]);
        let new = revisions.filter(|revision| watch.acknowledged.replace(*revision) != Some(*revision));
        let acknowledge = |revision| watch_request::Acknowledge {
            subscription_id: response.id,
            revision,
        };
        Ok(new.map(acknowledge).map(Request::Acknowledge).map(message).collect())
    }
}

fn name(service: u32) -> String {
    format!("fleet-{service}")
}

fn message(request: Request) -> pb::WatchRequest {
    pb::WatchRequest { request: Some(request) }
}
