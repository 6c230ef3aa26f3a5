//! Requests to issuers of JWTs. Members [fetch their keys](fetch_keys), and people log in at a [`Provider`].
//!
//! Every request uses verified HTTPS, and has a limited time and length. Errors are messages for people.

mod https;
mod keys;
mod provider;
mod redirect;

pub use keys::fetch_keys;
pub use provider::{Provider, Tokens, claims_of};
pub use redirect::REDIRECT_URL;
