//! The HTTP API of Consul, and the conversion between its services and copies.

mod api;
mod entities;
mod nodes;
mod readers;
mod target;

pub(crate) use self::{
    api::{Api, Failure, Head, REQUESTS_MAX, health_path},
    entities::{Check, Entry, Node, Service, fingerprint, or_default, service_name, skipped},
    nodes::NodeMeta,
    readers::{KnownReaders, ReaderNode, Readers},
    target::ConsulTarget,
};
