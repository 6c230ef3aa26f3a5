//! Keys and locks.

#[cfg(feature = "long")]
mod access;
mod api;
mod calls;
mod client;
mod command;
#[cfg(feature = "long")]
mod flood;
mod http;
mod lock_run;
#[cfg(feature = "long")]
mod watches;
