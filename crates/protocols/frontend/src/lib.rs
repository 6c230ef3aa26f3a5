//! Quorate's own API: the gRPC services, the HTTP API with the web interface, and the metrics.
//!
//! Each request is admitted by the [gateway](quorate_gateway). A handler parses it into types of `quorate_model`, calls
//! the registry of its call, and encodes the result. It contains no application logic.

mod contract;
pub mod grpc;
pub mod http;
