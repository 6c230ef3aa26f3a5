//! The watch service.

mod client_stream;
mod encode;
mod frame;
mod requests;
mod service;
mod state_transfer;
#[cfg(test)]
mod tests;

pub(super) use client_stream::member_stopping;
pub(super) use encode::reset_reason;
pub(super) use requests::{requests, stream_permit};
pub(super) use service::{WATCH_PATH, WatchService};
