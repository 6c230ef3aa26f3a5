//! Keys and locks.

mod access;
mod api;
mod calls;
mod client;
mod command;
mod flood;
mod http;
mod lock_run;
mod watches;
