//! The API: generated code, conversions and the error table.
//!
//! The generated modules mirror the packages under `proto/`. They are committed, so that a build needs no code
//! generator. A test generates them again and fails if they differ.
//!
//! [`request`] and [`convert`] connect the messages to the types of the server, and change with these types.

mod elements;
mod generated;

pub mod codec;
pub mod convert;
pub mod grpc_timeout;
pub mod request;
pub mod status;

pub use generated::{cluster::v1 as cluster, peer::v1 as peer, registry::v1 as registry};

/// The descriptors of all packages, for gRPC server reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!("gen/descriptors.bin");
