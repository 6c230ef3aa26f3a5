//! Decides whether a response may be compressed.

use http::{HeaderMap, header::ACCEPT_ENCODING};

/// Whether `Accept-Encoding` contains gzip with a weight other than 0.
pub fn accepts_gzip(headers: &HeaderMap) -> bool {
    headers.get_all(ACCEPT_ENCODING).iter().any(|value| {
        String::from_utf8_lossy(value.as_bytes()).split(',').any(|encoding| {
            let (name, weight) = encoding.split_once(';').unwrap_or((encoding, "q=1"));
            name.trim().eq_ignore_ascii_case("gzip") && weight.contains(|digit| matches!(digit, '1'..='9'))
        })
    })
}
