//! Metrics, alerts, traces and logs.

#[cfg(feature = "long")]
mod alerts;
#[cfg(feature = "long")]
mod log_pipe;
pub(crate) mod metrics;
#[cfg(feature = "long")]
mod traces;
