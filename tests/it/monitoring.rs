//! Metrics, alerts, traces and logs.

mod alerts;
mod log_pipe;
pub(crate) mod metrics;
mod traces;
