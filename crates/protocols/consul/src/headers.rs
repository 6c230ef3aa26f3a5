//! The headers with the index and the freshness of a response.

pub(crate) const INDEX: &str = "x-consul-index";
pub(crate) const KNOWN_LEADER: &str = "x-consul-knownleader";
pub(crate) const LAST_CONTACT: &str = "x-consul-lastcontact";

/// Some clients parse these headers before they look at the status.
pub(crate) const FAILED_QUERY_HEADERS: [(&str, &str); 3] = [(INDEX, "1"), (KNOWN_LEADER, "false"), (LAST_CONTACT, "0")];
