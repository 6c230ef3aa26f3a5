//! Metrics, alerts, traces and logs.

mod alerts;
mod log_pipe;
mod metrics;
mod traces;
