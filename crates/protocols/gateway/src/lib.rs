//! The gateway: admits the requests of all protocols.
//!
//! A front end gets the registry only from an admitted [`Call`], so that no route can omit a limit:
//!
//! ```text
//! let call = gateway.admit(operation, credentials, time_limit).await?;
//! call.run(async {
//!     let body = call.read(body).await?;
//!     let found = call.registry().resolve(…, call.time_left()).await?;
//!     call.respond(encode(found))
//! })
//! ```
//!
//! # Invariants
//!
//! - The caller is identified first. A caller without a valid token is refused before its body is read, and a caller
//!   without a rule for the operation before a long body is read.
//! - Memory is counted as what a request becomes, such as a JSON tree, and not as its bytes on the wire.
//! - Each limit is divided between callers, and no caller can use all of it.
//! - Renewals and health checks never wait for other requests.

mod bodies;
mod browser;
mod call;
mod compression;
mod connection;
mod credentials;
mod deadline;
mod error;
mod gateway;
mod json_memory;
mod operation;
mod request_metrics;
mod requests;
mod response_cache;
mod turns;
mod unread;
mod workers;

pub use bodies::{BodyMemory, ReadBody, RequestBody, SMALL_BODY_LEN_MAX};
pub use browser::OWN_PAGE;
pub use call::Call;
pub use compression::{accepts_gzip, refuse_grpc_compression};
pub use connection::{ClientConnection, StreamPermit};
pub use credentials::Credentials;
pub use deadline::TIME_LIMIT_DEFAULT;
pub use error::{Error, Failure};
pub use gateway::{Gateway, Settings, TokenFileStatus};
pub use json_memory::json_memory;
pub use operation::{Class, Effect, Operation, Protocol, Requirement};
pub use quorate_proto::status::Reason;
pub use request_metrics::MethodCounts;
pub use requests::REQUESTS_MAX;
pub use response_cache::ResponseCache;
pub use unread::{PIECE_LEN_MIN, Unread, UnreadResponses, WAITING_LEN_MIN};
pub use workers::Worker;
