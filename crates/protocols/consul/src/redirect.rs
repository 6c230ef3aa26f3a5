//! Redirects the paths of keys that are not clean. Consul does, so `a//b` and `/a/b` name the key `a/b`.

use axum::response::{IntoResponse as _, Response};
use http::{
    Method, StatusCode,
    header::{CONTENT_TYPE, LOCATION},
    request::Parts,
};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

const KEYS: &str = "/v1/kv";

/// The bytes that are encoded in a path.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'/')
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');

/// The redirect for a request with this decoded path, if it needs one.
pub(crate) fn to_clean_path(head: &Parts, path: &str) -> Option<Response> {
    let query = head.uri.query().map(|query| format!("?{query}"));
    let location = format!(
        "{}{}",
        utf8_percent_encode(&cleaned(path)?, ENCODED),
        query.unwrap_or_default()
    );
    let link = (head.method == Method::GET).then(|| {
        let entities = [
            ('&', "&amp;"),
            ('<', "&lt;"),
            ('>', "&gt;"),
            ('"', "&#34;"),
            ('\'', "&#39;"),
        ];
        let escaped = (entities.into_iter()).fold(location.clone(), |text, (c, entity)| text.replace(c, entity));
        let text = format!("<a href=\"{escaped}\">Moved Permanently</a>.\n\n");
        ([(CONTENT_TYPE, "text/html; charset=utf-8")], text).into_response()
    });
    Some(
        (
            StatusCode::MOVED_PERMANENTLY,
            [(LOCATION, location)],
            link.unwrap_or_default(),
        )
            .into_response(),
    )
}

/// The path of a key without empty segments, `.` and `..`. None if it has none.
fn cleaned(path: &str) -> Option<String> {
    let rest = path.strip_prefix(KEYS)?;
    if rest.is_empty() {
        return Some(format!("{KEYS}/"));
    }
    let is_dots = |segment| matches!(segment, "." | "..");
    if !rest.starts_with('/') || !(rest.contains("//") || rest.split('/').any(is_dots)) {
        return None;
    }
    let mut segments = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => drop(segments.pop()),
            _ => segments.push(segment),
        }
    }
    segments.extend(path.ends_with('/').then_some(""));
    Some(format!("/{}", segments.join("/")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_paths_of_keys_with_empty_segments_or_dots_are_cleaned() {
        for (path, expected) in [
            ("/v1/kv", "/v1/kv/"),
            ("/v1/kv//a//b/", "/v1/kv/a/b/"),
            ("/v1/kv/a/./b/../c", "/v1/kv/a/c"),
            ("/v1/kv/../../..//host/", "/host/"),
            ("/v1/kv/../../../", "/"),
        ] {
            assert_eq!(cleaned(path).as_deref(), Some(expected), "{path}");
        }
        for path in [
            "/v1/kv/",
            "/v1/kv/a/.lock",
            "/v1/kv/a../",
            "/v1/kvs//",
            "/v1/agent/service/a//b",
        ] {
            assert_eq!(cleaned(path), None, "{path}");
        }
    }
}
