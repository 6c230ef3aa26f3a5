//! What a member reports about itself.

pub(crate) mod problems;
pub(crate) mod security;
pub(crate) mod services;
pub(crate) mod zones;
