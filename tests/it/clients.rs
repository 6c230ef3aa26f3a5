//! The clients for Rust and Python, and the example programs.

mod examples;
mod first_endpoint;
mod grpc_program;
mod hanging_leader;
mod python_client;
mod sdk;
mod slow_network;
