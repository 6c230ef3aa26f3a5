//! The Rust client of a Quorate cluster.
//!
//! | To | use |
//! |---|---|
//! | call a service over gRPC, balanced over its instances | [`ServiceChannel`] |
//! | cache the instances of a service, and pick from them | [`ServiceCache`] |
//! | receive each change of a service | [`Watcher`] |
//! | register an instance for the lifetime of the process | [`Registration`] |
//! | write exactly once, even if requests are repeated | [`Session`] |
//! | read, write and watch configuration, or hold a lock | [`keys::Keys`] |
//! | send any other request | [`Client`] |
//!
//! # Connect
//!
//! A [`Client`] needs the client addresses of one or more members, and discovers the others through the cluster. It
//! follows membership changes, sends frequent writes to the leader, and tries another member if one does not respond.
//! It is cheap to clone; clones share connections and discovered members.
//!
//! ```no_run
//! use std::time::Duration;
//!
//! use quorate_client::Client;
//!
//! # fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let client = Client::builder()
//!     .endpoints(["10.0.0.1:7300".parse()?, "10.0.0.2:7300".parse()?, "10.0.0.3:7300".parse()?])
//!     .namespace("shop".parse()?)
//!     .deadline(Duration::from_secs(3))
//!     .build()?;
//! # Ok(())
//! # }
//! ```
//!
//! The client connects on the first request. It remains usable after a failed request.
//!
//! It uses the first cluster that responds, and rejects responses from other ones. A cluster that is restored from a
//! snapshot has a new id. The client then switches to it automatically, see [`Builder::cluster_id`].
//!
//! Renewals and watches share one connection to a random member, and other requests follow them. Clients connect to the
//! addresses that members advertise: behind proxies, set `advertise_client` of each member to the address of its proxy.
//!
//! # Register and resolve
//!
//! ```no_run
//! use quorate_client::{Client, model::{Endpoint, Filter, InstanceSpec, Policy, SpecParts}};
//!
//! # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
//! let service = "payments".parse()?;
//! let endpoint = Endpoint { address: "10.0.1.7".parse()?, port: "8080".parse()?, protocol: None };
//! let spec = InstanceSpec::new(SpecParts::new(endpoint.into()))?;
//! client.register(&service, &"payments-1".parse()?, spec.into()).await?;
//!
//! let response = client.resolve(&service, Filter::default()).await?;
//! for instance in &response.value.instances {
//!     println!("{} at revision {}", instance.key(), response.header.revision);
//! }
//! let one = client.pick_from(&response.value, &Policy::Weighted);
//! # Ok(())
//! # }
//! ```
//!
//! Names and values are types of [`model`]. They are validated when they are parsed or created.
//!
//! # Errors and retries
//!
//! Each request has one deadline, within which the client may try several members. Whether it retries a failed attempt
//! depends on the reason code in the response. `docs/reference/errors.md` lists all of them.
//!
//! | Result of an attempt | Read | Write in a [`Session`] | Write of a [`Client`] |
//! |---|---|---|---|
//! | No connection: nothing was sent. | next member | next member | next member |
//! | Not executed: `OVERLOADED`, `NO_LEADER`, `NO_QUORUM`, `NOT_READY`, `STOPPING`, `IDLE`, `READ_ONLY`, `MEMBERSHIP_BUSY`, `REMOVED`, `DEADLINE_EXCEEDED`. | next member | next member | next member |
//! | Response lost: `OUTCOME_UNKNOWN`, a broken connection, a timeout. | next member | next member, same key | [`Error::OutcomeUnknown`] |
//! | Rejected permanently: `INVALID_ARGUMENT`, `NOT_FOUND`, `ALREADY_EXISTS`, `STALE_GENERATION`, `LEASE_LAPSED`, `SEQUENCE_TOO_OLD`, `KEY_REUSED`, `REVISION_AHEAD`, `LIMIT_EXCEEDED`, `REQUEST_TOO_LARGE`, `MEMBER_NOT_FOUND`, `MEMBERSHIP_REFUSED`, `UPGRADE_PENDING`, `UNIMPLEMENTED`, `ACCESS_CHANGE_REFUSED`, `TLS_REQUIRED`, `WRONG_CLUSTER`, `WRONG_MEMBER`, `INTERNAL`; over HTTP also `AMBIGUOUS`, `INSTANCE_FAILED`, `FOREIGN_ORIGIN`, `ROUTE_NOT_FOUND`, `METHOD_NOT_ALLOWED`. | [`Error::Refused`] | [`Error::Refused`] | [`Error::Refused`] |
//! | Access denied: `UNAUTHENTICATED`, `PERMISSION_DENIED`. | [`Error::AccessDenied`] | [`Error::AccessDenied`] | [`Error::AccessDenied`] |
//! | Too few available instances would remain: `BELOW_MINIMUM`. | – | [`Error::BelowMinimum`] | [`Error::BelowMinimum`] |
//! | Lease not found: `LEASE_NOT_FOUND`. | [`Error::Refused`] | [`Error::SessionLost`] | – |
//! | Catalog restored from a snapshot: `EPOCH_MISMATCH`. | repeated once, for the restored catalog | – | – |
//!
//! After a round over all members the client waits before the next one: 50 ms at first, doubled each time up to 1 s,
//! shortened at random by up to a half, and at least as long as a member has requested (`retry-after-ms`). The request
//! fails at the deadline, or after three consecutive rounds in which no member could be reached: with
//! [`Error::Unavailable`] if it was not executed, with [`Error::Deadline`] for a read with lost responses, and with
//! [`Error::OutcomeUnknown`] for a write that may have taken effect.
//!
//! For reads, and for writes in a session, a member that hangs uses at most a third of the remaining time while there
//! are others, and is tried last for a while. A write of a [`Client`] is only sent to a member that has sent something
//! within the last second. Any other member has to respond to a status request first. If it does not within
//! [`Builder::connect_timeout`], the write goes to the next member.
//!
//! While a request is overdue, the client asks other members for their leader. After an election, the request leaves
//! the former leader at once, unless it is a write of a [`Client`] that was already sent.
//!
//! [`Error::is_retryable`] returns whether it is safe and useful to repeat a request, and [`Error::reason`] the reason
//! code.
//!
//! # Consistency
//!
//! By default, reads never return an older state than the client or its clones have seen in any response. The client
//! sends the newest revision that it has seen with each read, and the member waits until it has applied that revision.
//! Other levels can be set with [`Client::with_consistency`], or with [`Builder::consistency`] for all reads:
//!
//! - [`Stale`](model::Consistency::Stale): the current state of the member, without waiting, with or without a quorum.
//! - [`Bounded`](model::Consistency::Bounded): a state with a maximum age, as measured by the member.
//! - [`AtLeast`](model::Consistency::AtLeast): at least the given revision, such as that in a response to another
//!   client.
//! - [`Linearizable`](model::Consistency::Linearizable): a state that includes all writes acknowledged before the read.
//!
//! If a response is more than 5 s stale, or of unknown staleness, the client asks the other members for their staleness,
//! repeats the read on the freshest one, and stays there. Watches and renewals follow if that member is current. The
//! read waits at most 1 s for the comparison, and returns the stale response if no member is fresher.
//!
//! # Exactly-once writes
//!
//! If the response to a write of a [`Client`] is lost, the write fails with [`Error::OutcomeUnknown`]. Check
//! the state before a retry. Writes in a [`Session`] have a request key, by which the cluster recognizes repetitions.
//! They are repeated until a member responds, and take effect once:
//!
//! ```no_run
//! use quorate_client::{Client, RegisterOptions, SessionOptions};
//!
//! # async fn example(client: Client, registration: RegisterOptions) -> Result<(), Box<dyn std::error::Error>> {
//! let session = client.open_session(SessionOptions::default()).await?;
//! session.register(&"payments".parse()?, &"payments-1".parse()?, registration).await?;
//! session.close().await?;
//! # Ok(())
//! # }
//! ```
//!
//! # Registrations for the lifetime of the process
//!
//! An instance that is registered with a [`Registration`] leaves default responses soon after its process dies. The
//! client keeps the registration alive through elections, restarts of the whole cluster, and membership changes:
//!
//! ```no_run
//! use quorate_client::{Client, RegisterOptions};
//!
//! # async fn example(client: Client, options: RegisterOptions) -> Result<(), Box<dyn std::error::Error>> {
//! let registration = client
//!     .registration("payments".parse()?, "payments-1".parse()?, options)
//!     .owner("pod-7".parse()?)
//!     .open()
//!     .await?;
//! // ... serve, and on shutdown:
//! registration.drain(None).await?;
//! registration.close().await?;
//! # Ok(())
//! # }
//! ```
//!
//! This uses a lease, which is renewed after each third of its TTL (15 s by default) through any member. One message
//! renews all leases of a client, and does not enter the raft log. A [`Session`] renews its lease in the same way, also
//! for instances registered with [`Session::register_with_lease`]. [`Client::register`] registers an instance without a
//! lease, which stays until it is deregistered. Tools can manage leases directly with [`Client::grant_lease`] and
//! [`Client::renew`].
//!
//! # Watch
//!
//! A [`Watcher`] receives the instances of a service, of all services with a common prefix, or of a namespace, and then
//! each change: exactly once, ordered, with all changes of a revision in one event. If a member fails, the watcher
//! resumes through another one from its last event. If it cannot resume, it receives a [`WatchEvent::Reset`].
//!
//! Most applications need an instance to call rather than changes. A [`ServiceCache`] caches the instances of a
//! service, and works while no member can be reached. A [`ServiceChannel`] is a channel for any gRPC client, and sends
//! each request to one of the instances:
//!
//! ```no_run
//! use quorate_client::{Client, model::{Filter, Policy}};
//!
//! # struct GreeterClient<T>(T);
//! # impl<T> GreeterClient<T> { fn new(channel: T) -> Self { Self(channel) } }
//! # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
//! let cache = client.cache(&"payments".parse()?, Filter::default()).open();
//! cache.ready().await?;
//! let one = cache.pick(&Policy::Weighted);
//!
//! let greeter = GreeterClient::new(client.connect("quorate:///greeter")?);
//! # Ok(())
//! # }
//! ```
//!
//! All of them acknowledge the revisions that they have applied, so that writes can wait for them: see
//! [`Client::with_propagation`]. Members send a progress marker every three seconds, see
//! [`Builder::progress_interval`]. [`Builder::client_id`] sets the name of the client for operators.
//!
//! Close watchers, caches and channels before the process exits. Otherwise such writes wait up to 15 s for them.
//!
//! # Other tasks
//!
//! | To | use |
//! |---|---|
//! | apply several writes in one revision, all or none | [`Client::write_atomic`], [`Session::write_atomic`] |
//! | give a write a condition | [`Client::with_precondition`], [`Write::if_revision`], [`Write::if_absent`] |
//! | register on behalf of other processes | [`Client::grant_unguarded_lease`], [`Client::renew`] |
//! | find out why an instance is missing | [`Client::explain`] |
//! | read callers and the timeline | [`Client::callers`], [`Client::timeline`], [`Client::resolve_at`] |
//! | set or overrule the minimum of instances | [`Client::set_min_available`], [`Client::forced`] |
//! | manage access and quotas | [`Client::create_token`], [`Client::put_role`], [`Client::set_quota`] |
//!
//! # TLS
//!
//! The client uses HTTP/2 over TCP, by default without encryption. [`Builder::tls`] enables TLS. The documentation of
//! [`Connector`] shows how to use another TLS library.
//!
//! # Tokens
//!
//! If the cluster enforces access, the client needs a token: see [`Builder::token`] and [`Builder::token_file`]. All
//! requests to members contain it, but not those of a [`ServiceChannel`] to instances. [`Builder::from_environment`]
//! reads the endpoints, TLS files and token from the environment.
//!
//! Without a valid token or the necessary role, a request fails with [`Error::AccessDenied`]. In the background, the
//! client tries again at a limited rate, and recovers when an operator has restored access. Until then,
//! [`Registration::failure`] and [`ServiceCache::failure`] return the error. A [`Watcher`] ends with it.
//!
//! # Runtime
//!
//! Requests run on the tokio runtime of the caller, with timers and IO enabled. The client starts background tasks for
//! connections, one task that renews leases, one that runs watches, and one for each [`Registration`], cache, lock and
//! watcher of keys. They start on demand, on the runtime of the first caller, and end with the last handle. If that
//! runtime ends, the client no longer renews existing leases, only those that it is granted afterwards. Connections are
//! reopened on the new runtime.

mod access_file;
mod builder;
mod client;
mod clock;
mod connector;
mod cooldown;
mod credentials;
mod credentials_file;
mod environment;
mod error;
#[doc(hidden)]
pub mod follower;
pub mod keys;
mod lease_keeper;
pub mod model;
mod register_options;
mod registration;
mod response;
mod revision_tracker;
mod rpc;
mod service_cache;
mod service_channel;
mod session;
#[cfg(test)]
mod testing;
mod tls_connector;
mod tls_options;
mod watch_multiplexer;
mod watcher;
mod write;

pub use quorate_net::{BoxIo, Io};
#[doc(hidden)]
pub use quorate_proto::request::LeaseSecret;
pub use quorate_proto::{
    request::{Lifetime, SetEnforcement},
    status::{Reason, Retry},
};
pub use quorate_tls::TlsMode;

pub use builder::{Builder, CONNECT_TIMEOUT_DEFAULT, DEADLINE_DEFAULT, DEADLINE_MAX, PROGRESS_INTERVAL_DEFAULT};
pub use client::{Client, EventQuery, LeaseOptions, PointInTime, SnapshotStream, TimelineFollower};
pub use connector::{Connecting, Connector, TcpConnector};
pub use credentials_file::CredentialsFile;
pub use error::Error;
pub use lease_keeper::KeepAliveState;
pub use register_options::RegisterOptions;
pub use registration::{LostReason, Registration, RegistrationBuilder, RegistrationState};
pub use response::{
    AccessReport, AccessStatus, Caller, CallerEdge, Callers, CatchUp, Changed, CheckReported, ClusterResponse,
    Deregistered, EnforcementSet, EventAuthor, EventKind, Explained, GuardDropped, GuardRaised, GuardState, Header,
    HostChanged, HostInstance, InstanceUpdated, Instances, IssuerState, Laggard, LaggingSession, Leader,
    LeaderTransferred, LeaseGranted, LeaseRevoked, LeaseState, LeaseStatus, LimitUsage, ListenerSecurity,
    LoginProvider, Member, MemberAdded, MemberChanged, MemberDetails, MemberList, MemberObservation, MemberRemoved,
    MemberVersion, NameSource, NamedUsage, NamespaceSummary, ObjectSource, Observation, OriginStatus, OverrideCleared,
    OverrideSet, OverrideState, Overrides, PastInstances, PeerSecurity, Picked, PreparedQuery, Problem, ProcessStatus,
    Propagation, QueryPut, Quota, QuotaCleared, QuotaLimits, QuotaSet, RefusedCaller, RefusedCallers, RefusedCopy,
    RegisterChange, Registered, Renewed, Role, RoleDeleted, RoleReplaced, RoleSet, SecurityStatus, SelfTest,
    ServiceConfig, ServiceConfigured, ServiceEvent, ServiceMetrics, ServiceSummary, SessionsEnded, SilentMember,
    Status, TargetRole, Timeline, TimelineGap, TokenCreated, TokenRevoked, TokenState, TokenStored, TokenUsage,
    TrafficTarget, UpgradeFinished, UpgradeStatus, Usage, UsageReport, Verdict, VersionOverrideState, XdsClient,
    XdsRejection, ZoneSurvival,
};
pub use service_cache::{CacheBuilder, CacheState, ServiceCache};
pub use service_channel::{ChannelBuilder, INSTANCE_WAIT_DEFAULT, ServiceChannel, ServiceUri};
pub use session::{Session, SessionOptions};
pub use tls_options::TlsOptions;
pub use watcher::{
    InstanceLoad, ResetReason, WatchBuilder, WatchChange, WatchCheckpoint, WatchEvent, WatchPosition, Watcher,
};
pub use write::{AtomicWritten, Write, Written};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_table_contains_every_reason() {
        let guide = include_str!("lib.rs");
        let row = |start: &str| {
            guide
                .lines()
                .find(|line| line.contains(start))
                .expect("the table has this row")
        };
        let special = [Reason::LeaseNotFound, Reason::EpochMismatch];
        for reason in Reason::ALL.iter().filter(|reason| !special.contains(reason)) {
            let row = match reason.retry() {
                _ if Error::refused(*reason, String::new()).is_access_denied() => row("| Access denied"),
                Retry::Never => row("| Rejected permanently"),
                Retry::AnyMember => row("| Not executed"),
                Retry::SameKeyOnly => row("| Response lost"),
            };
            assert!(
                row.contains(&format!("`{reason}`")),
                "{reason} is missing in its row: {row}"
            );
        }
    }
}
