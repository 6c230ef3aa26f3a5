//! The messages of etcd. A client reads the prefix of a service once, and watches it from that revision.

use std::time::Duration;

use futures::future::try_join_all;
use prost::Message;
use tonic::{Code, Status};

use super::{
    protocol::{Connection, MemberStatus, Protocol, Renewal, Stream, TTL, Watch, WatchStream},
    tracker::Update,
};
use crate::targets::{
    etcd::{self, prefix_end},
    instance_json,
};

const ALL_SERVICES: &str = "fleet/";

/// The user and the role that etcd requires.
const ROOT: &str = "root";

const READ: i32 = 0;
const READ_WRITE: i32 = 2;

pub(super) struct Etcd;

/// The layout of several requests of the service `Auth`: a name, and a password or a role.
#[derive(Message)]
struct Texts(#[prost(string, tag = "1")] String, #[prost(string, tag = "2")] String);

#[derive(Message)]
struct AuthenticateResponse {
    #[prost(string, tag = "2")]
    token: String,
}

#[derive(Message)]
struct GrantPermissionRequest {
    #[prost(string, tag = "1")]
    role: String,
    #[prost(message, optional, tag = "2")]
    permission: Option<Permission>,
}

#[derive(Message)]
struct Permission {
    #[prost(int32, tag = "1")]
    kind: i32,
    #[prost(string, tag = "2")]
    key: String,
    #[prost(string, tag = "3")]
    range_end: String,
}

#[derive(Message)]
struct RangeResponse {
    #[prost(message, required, tag = "1")]
    header: etcd::ResponseHeader,
    #[prost(message, repeated, tag = "2")]
    entries: Vec<KeyValue>,
}

#[derive(Message)]
pub(super) struct WatchResponse {
    #[prost(uint64, tag = "2")]
    id: u64,
    #[prost(bool, tag = "4")]
    canceled: bool,
    #[prost(string, tag = "6")]
    cancel_reason: String,
    #[prost(message, repeated, tag = "11")]
    events: Vec<Event>,
}

#[derive(Message)]
struct Event {
    #[prost(bool, tag = "1")]
    is_deletion: bool,
    #[prost(message, required, tag = "2")]
    entry: KeyValue,
}

#[derive(Message)]
struct KeyValue {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(uint64, tag = "3")]
    revision: u64,
}

impl KeyValue {
    fn number(&self) -> u32 {
        let number = self.key.rsplit('/').next().and_then(|id| id.parse().ok());
        number.expect("only the fleet writes keys")
    }
}

impl Protocol for Etcd {
    const TOKEN_HEADER: (&str, &str) = ("token", "");
    const PING_INTERVAL: Option<Duration> = None;
    type Renewals = Stream<etcd::LeaseKeepAliveRequest, etcd::LeaseKeepAliveResponse>;
    type WatchRequest = etcd::WatchRequest;
    type WatchResponse = WatchResponse;

    async fn status(connection: &Connection) -> Result<MemberStatus, Status> {
        let status: etcd::StatusResponse = connection.call(etcd::STATUS, ()).await?;
        Ok(MemberStatus {
            is_leader: status.header.is_some_and(|header| header.member_id == status.leader),
            version: status.version,
            voters: None,
        })
    }

    /// Logins hash passwords with bcrypt, so they happen here, and in no measured phase.
    async fn create_tokens(
        anonymous: &Connection,
        secret: &str,
        services: u32,
    ) -> Result<(String, Vec<String>), Status> {
        let names: Vec<String> = (0..services).map(prefix).chain([ROOT.to_owned()]).collect();
        for name in &names {
            for (path, second) in [
                ("/etcdserverpb.Auth/UserAdd", secret),
                ("/etcdserverpb.Auth/RoleAdd", ""),
                ("/etcdserverpb.Auth/UserGrantRole", name),
            ] {
                anonymous
                    .call::<()>(path, Texts(name.clone(), second.to_owned()))
                    .await?;
            }
        }
        for role in (0..services).map(prefix) {
            for (kind, key) in [(READ, ALL_SERVICES.to_owned()), (READ_WRITE, role.clone())] {
                let permission = Some(Permission {
                    kind,
                    range_end: prefix_end(&key),
                    key,
                });
                let request = GrantPermissionRequest {
                    role: role.clone(),
                    permission,
                };
                anonymous
                    .call::<()>("/etcdserverpb.Auth/RoleGrantPermission", request)
                    .await?;
            }
        }
        anonymous.call::<()>("/etcdserverpb.Auth/AuthEnable", ()).await?;
        let mut tokens = Vec::new();
        for name in names {
            let login = Texts(name, secret.to_owned());
            let response: AuthenticateResponse = anonymous.call("/etcdserverpb.Auth/Authenticate", login).await?;
            tokens.push(response.token);
        }
        Ok((tokens.pop().expect("the last user is root"), tokens))
    }

    async fn grant(connection: &Connection, _client: u32) -> Result<u64, Status> {
        let request = etcd::LeaseGrantRequest {
            ttl: TTL.as_secs().cast_signed(),
            id: 0,
        };
        let granted: etcd::LeaseGrantResponse = connection.call(etcd::GRANT, request).await?;
        Ok(granted.id.cast_unsigned())
    }

    async fn register(connection: &Connection, service: u32, instance: u32, lease: u64) -> Result<(), Status> {
        let request = etcd::PutRequest {
            key: format!("{}{instance}", prefix(service)).into_bytes(),
            value: instance_json(instance.into()).into_bytes(),
            lease: lease.cast_signed(),
        };
        connection.call(etcd::PUT, request).await
    }

    async fn revoke(connection: &Connection, lease: u64) -> Result<(), Status> {
        let id = lease.cast_signed();
        match connection.call(etcd::REVOKE, etcd::LeaseRevokeRequest { id }).await {
            Err(status) if status.code() == Code::NotFound => Ok(()),
            result => result,
        }
    }

    async fn renew(
        connection: &Connection,
        stream: &mut Option<Self::Renewals>,
        lease: u64,
    ) -> Result<Renewal, Status> {
        let request = etcd::LeaseKeepAliveRequest {
            id: lease.cast_signed(),
        };
        let response = connection.exchange(etcd::KEEP_ALIVE, stream, request).await?;
        Ok(if response.ttl > 0 { Renewal::Live } else { Renewal::Gone })
    }

    async fn subscribe(
        connection: &Connection,
        _client: u32,
        watches: &mut [Watch],
        report: impl Fn(u32, Update),
    ) -> Result<WatchStream<Self>, Status> {
        let request = async |(id, watch): (u64, &mut Watch)| {
            let key = prefix(watch.service);
            let range_end = prefix_end(&key);
            if watch.revision.is_none() {
                // The first state of a watch of Quorate is not linearizable either.
                let request = etcd::RangeRequest {
                    key: key.clone(),
                    range_end: range_end.clone(),
                    serializable: true,
                };
                let found: RangeResponse = connection.call(etcd::RANGE, request).await?;
                report(
                    watch.service,
                    Update::Reset(found.entries.iter().map(KeyValue::number).collect()),
                );
                watch.revision = Some(found.header.revision);
            }
            let start_revision = watch.revision.map_or(0, |revision| revision + 1);
            let create = Some(etcd::WatchCreateRequest {
                key,
                range_end,
                start_revision,
                id,
            });
            Ok::<_, Status>(etcd::WatchRequest { create })
        };
        let requests = try_join_all((1..).zip(watches).map(request)).await?;
        connection.stream(etcd::WATCH, requests).await
    }

    fn apply(
        response: WatchResponse,
        watches: &mut [Watch],
        report: impl Fn(u32, Update),
    ) -> Result<Vec<etcd::WatchRequest>, Status> {
        if response.canceled {
            return Err(Status::aborted(response.cancel_reason));
        }
        let watch = Watch::with_id(watches, response.id)?;
        for Event { is_deletion, entry } in response.events {
            report(watch.service, Update::Change(entry.number(), !is_deletion));
            watch.revision = Some(entry.revision);
        }
        Ok(Vec::new())
    }
}

fn prefix(service: u32) -> String {
    format!("{ALL_SERVICES}{service}/")
}
