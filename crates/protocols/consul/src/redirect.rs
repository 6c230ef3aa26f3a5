//! Redirects paths that are not clean. Consul does, so `//v1/kv/a//b` names the key `a/b`.

use axum::response::{IntoResponse as _, Response};
use http::{
    Method, StatusCode,
    header::{CONTENT_TYPE, LOCATION},
    request::Parts,
};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::{
    refusal::Refusal,
    routes::{KEYS, takes_argument},
};

/// The beginning of the paths that have the ids of services and checks.
const AGENT: &str = "/v1/agent/";

/// The bytes that are encoded in a path.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'/')
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');

/// The response to a request with this decoded path, if the path is not clean.
pub(crate) fn to_clean_path(head: &Parts, path: &str) -> Option<Response> {
    let query = head.uri.query().map(|query| format!("?{query}"));
    let location = format!(
        "{}{}",
        utf8_percent_encode(&cleaned(path)?, ENCODED),
        query.unwrap_or_default()
    );
    if !head.method.is_safe() {
        return Some(of_write(&head.method, path, location));
    }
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

/// Consul uses 301, after which clients send a `GET` or drop the body, and report a success. 308 forbids both.
fn of_write(method: &Method, path: &str, location: String) -> Response {
    // With an empty variable in `shop/$NAME/`, the redirect would delete all of `shop/`.
    let deletes_parent = method == Method::DELETE && ["//", "/.", "/./"].iter().any(|end| path.ends_with(end));
    if deletes_parent || path.split('/').any(|segment| segment == "..") {
        let text = format!("Nothing was changed: the path {path:?} leads to a parent. Remove `..`, `.` and `//`.");
        return Refusal::bad_request(text).into_response();
    }
    let text = "Nothing was changed: the path is not clean. Repeat the request at the path in the header Location.";
    (StatusCode::PERMANENT_REDIRECT, [(LOCATION, location)], text).into_response()
}

/// The path without empty segments, `.` and `..`, and with the slash before an argument. None if that changes nothing.
///
/// The result begins with exactly one slash, so it names no other host.
fn cleaned(path: &str) -> Option<String> {
    let mut rest = path.strip_prefix('/')?;
    let mut clean = String::with_capacity(path.len() + 1);
    clean.push('/');
    while !rest.is_empty() {
        let (segment, after) = rest.split_once('/').unwrap_or((rest, ""));
        rest = after;
        match segment {
            "" | "." => {}
            ".." => clean.truncate(clean.trim_end_matches('/').rfind('/').unwrap_or(0) + 1),
            _ => {
                clean.extend([segment, "/"]);
                // Other arguments than keys stay as they were registered: an id can be a URL or the path of a socket.
                if !clean.starts_with(KEYS) && takes_argument(&clean) {
                    let is_id = clean.starts_with(AGENT);
                    clean.push_str(if is_id { rest } else { rest.trim_start_matches('/') });
                    return (clean != path).then_some(clean);
                }
            }
        }
    }
    if !path.ends_with('/') && clean != "/" && clean != KEYS {
        clean.pop();
    }
    (clean != path).then_some(clean)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_cleaned_apart_from_ids() {
        for (path, expected) in [
            ("/v1/kv", "/v1/kv/"),
            ("//v1/kv", "/v1/kv/"),
            ("//v1/kv/a", "/v1/kv/a"),
            ("/v1/kv//a//b/", "/v1/kv/a/b/"),
            ("/v1/kv/a/./b/../c", "/v1/kv/a/c"),
            ("/v1/kv/../../..//host/", "/host/"),
            ("/v1/kv/../../../", "/"),
            ("/v1/./catalog//services", "/v1/catalog/services"),
            ("/v1/health/service", "/v1/health/service/"),
            ("/v1/health/service//web", "/v1/health/service/web"),
            ("//v1/agent/service/a//b", "/v1/agent/service/a//b"),
        ] {
            assert_eq!(cleaned(path).as_deref(), Some(expected), "{path}");
            assert_eq!(cleaned(expected), None, "{expected}");
        }
        for path in [
            "*",
            "/v1/kv/a/.lock",
            "/v1/kv/a../",
            "/v1/agent/service/register",
            "/v1/agent/check/pass//run/../web.sock",
        ] {
            assert_eq!(cleaned(path), None, "{path}");
        }
    }

    #[test]
    fn redirect_keeps_the_host_and_the_method_and_widens_no_write() {
        for (method, path, status, expected) in [
            ("GET", "//v1/kv/a", 301, Some("/v1/kv/a?recurse")),
            ("GET", "//host.invalid/a", 301, Some("/host.invalid/a?recurse")),
            ("GET", "/./\\host.invalid", 301, Some("/%5Chost.invalid?recurse")),
            ("GET", "//\t/host.invalid", 301, Some("/%09/host.invalid?recurse")),
            ("PUT", "//v1/kv/a?b", 308, Some("/v1/kv/a%3Fb?recurse")),
            ("PUT", "/v1/kv/../session/create", 400, None),
            ("DELETE", "//v1/kv/a/", 308, Some("/v1/kv/a/?recurse")),
            ("DELETE", "/v1/kv/a//", 400, None),
            ("DELETE", "/v1/kv/a/.", 400, None),
        ] {
            let request = http::Request::builder().method(method).uri("/?recurse");
            let response = to_clean_path(&request.body(()).unwrap().into_parts().0, path).unwrap();
            let location = response.headers().get(LOCATION).map(|value| value.to_str().unwrap());
            assert_eq!((response.status().as_u16(), location), (status, expected), "{path}");
        }
    }
}
