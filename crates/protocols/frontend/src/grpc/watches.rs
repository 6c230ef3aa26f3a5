//! The watch service. It is not generated, because its responses contain bytes that streams share.

mod client_stream;
mod encode;
mod frame;
mod requests;
mod state_transfer;
#[cfg(test)]
mod tests;

pub(super) use client_stream::{member_cut_off, member_stopping, responses};
pub(super) use encode::reset_reason;
pub(super) use requests::{requests, stream_permit};

/// The path of the method.
pub(super) const WATCH_PATH: &str = "/quorate.registry.v1.Watches/Watch";
