//! The HTTP API of Consul, and the conversion between its services and copies.

mod api;
mod entities;
mod target;

pub(crate) use self::{
    api::{Api, Failure, REQUESTS_MAX, health_path},
    entities::{Check, Entry, Node, Service, service_name, skipped},
    target::ConsulTarget,
};
