//! The description of the API in the format of `OpenAPI` 3.1. It is generated from the table of routes and the contract, and
//! committed.

#[cfg(test)]
mod generate;
#[cfg(test)]
mod schema;

use axum::response::IntoResponse as _;
use http::{Method, header::CONTENT_TYPE};
use quorate_gateway::Requirement;

use super::{Endpoint, error::JSON, exempt};

const DOCUMENT: &str = include_str!("../gen/openapi.json");

pub(super) fn endpoint() -> Endpoint {
    let document = async |_| Ok(([(CONTENT_TYPE, JSON)], DOCUMENT).into_response());
    let operation = exempt("Files.OpenApi", Requirement::Nothing);
    Endpoint::new(&[Method::GET], "/openapi.json", operation, document)
}
