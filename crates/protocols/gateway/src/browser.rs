//! Requests of browsers.
//!
//! A browser sends the requests of any page to any address that it reaches, also to members in a private network. Pages
//! of other sites must not change anything there, and must not read responses under a host name of their own.

use std::net::IpAddr;

use http::{
    HeaderMap, HeaderName, Uri,
    header::{ACCEPT_LANGUAGE, ORIGIN, USER_AGENT},
    uri::Authority,
};

use crate::credentials::text;

/// The relation of the page to the requested address. Browsers send it only over TLS, and to loopback addresses.
const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// Browsers send it only together with [`FETCH_SITE`]. The `fetch` of Node.js always does.
const FETCH_MODE: HeaderName = HeaderName::from_static("sec-fetch-mode");

/// The web interface sends this header. A page of another site would need a permission that members never give (CORS).
pub const OWN_PAGE: HeaderName = HeaderName::from_static("x-quorate-page");

/// The `User-Agent` of each browser contains one of these. An image is requested without any other mark.
const ENGINES: [&str; 2] = ["AppleWebKit/", "Gecko/"];

/// A request that a browser has sent.
pub(crate) struct BrowserRequest<'a> {
    headers: &'a HeaderMap,
    /// The host and the port that the browser has requested, unless a proxy has replaced them.
    host: &'a str,
    /// False if only `Accept-Language` suggests a browser. A page can replace `User-Agent` in requests to its own host,
    /// but cannot remove that header.
    is_certain: bool,
}

// === impl BrowserRequest ===

impl<'a> BrowserRequest<'a> {
    /// None for the requests of other programs.
    pub(crate) fn of(headers: &'a HeaderMap, host: Option<&'a str>) -> Option<Self> {
        let agent = headers
            .get(USER_AGENT)
            .map(|agent| String::from_utf8_lossy(agent.as_bytes()));
        let has_engine = agent.is_some_and(|agent| ENGINES.iter().any(|engine| agent.contains(engine)));
        let is_certain = has_engine || headers.contains_key(ORIGIN) || headers.contains_key(FETCH_SITE);
        let host = host.unwrap_or_default();
        let has_language = headers.contains_key(ACCEPT_LANGUAGE) && !headers.contains_key(FETCH_MODE);
        (is_certain || has_language).then_some(Self {
            headers,
            host,
            is_certain,
        })
    }

    /// Whether the request names its page. Programs that imitate the `User-Agent` of a browser do not.
    pub(crate) fn names_page(&self) -> bool {
        self.headers.contains_key(ORIGIN) || self.headers.contains_key(FETCH_SITE)
    }

    /// Requires a proof that a page of this member has caused the request. The error contains the problem.
    pub(crate) fn check_page(&self) -> Result<(), String> {
        let origin = text(self.headers, &ORIGIN);
        let is_proven = match text(self.headers, &FETCH_SITE) {
            Some(site) => site == "same-origin",
            None => self.headers.contains_key(OWN_PAGE) || origin.is_some_and(|origin| self.is_own(origin)),
        };
        if is_proven || !self.is_certain {
            return Ok(());
        }
        let page = origin.map_or_else(|| "another site".to_owned(), |origin| format!("{origin:.128}"));
        Err(format!(
            "a page of {page} may have caused this request: send it from the web interface of this member, or with a \
             program that has a token or another User-Agent than a browser"
        ))
    }

    /// Requires a host that no other site can have. A site can point its name to the address of a member (DNS
    /// rebinding), and the browser then treats its pages as pages of the member. `is_own` decides about host names.
    pub(crate) fn check_host(&self, is_own: impl Fn(&str) -> bool) -> Result<(), String> {
        let authority: Option<Authority> = self.host.parse().ok();
        let name = authority.as_ref().map_or("", Authority::host).trim_end_matches('.');
        let is_address = name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
        // No site has a name without a dot, such as `localhost` or that of an upstream of a proxy.
        let is_local = !name.is_empty() && !name.contains('.');
        if is_address || is_local || is_own(name) {
            return Ok(());
        }
        Err(format!(
            "the host {name:.128} could belong to another site: use the address of a member, TLS or a token, or add \
             the name to allowed_hosts"
        ))
    }

    /// Whether an origin has the requested host and port. `null`, the origin of sandboxed pages, has none.
    fn is_own(&self, origin: &str) -> bool {
        let origin: Option<Uri> = origin.parse().ok();
        let authority = origin
            .as_ref()
            .and_then(|origin| origin.scheme().and(origin.authority()));
        authority.is_some_and(|authority| authority.as_str().eq_ignore_ascii_case(self.host))
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;
    use proptest::prelude::*;
    use quorate_fuzz::Fuzz;

    use super::*;

    const CHROMIUM: (&str, &str) = (
        "user-agent",
        "Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 Chrome/140",
    );
    const FIREFOX: (&str, &str) = ("user-agent", "Mozilla/5.0 (X11; rv:140.0) Gecko/20100101 Firefox/140.0");

    fn may_write(headers: &[(&'static str, &'static str)]) -> bool {
        let headers = headers.iter();
        let headers = headers.map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value)));
        BrowserRequest::of(&headers.collect(), Some("10.0.0.1:7300")).is_none_or(|request| request.check_page().is_ok())
    }

    #[test]
    fn programs_and_pages_of_the_member_may_write() {
        let proxied = ("origin", "https://registry.example");
        for headers in [
            &[][..],
            &[("user-agent", "curl/8.0")],
            &[CHROMIUM, ("origin", "http://10.0.0.1:7300")],
            &[CHROMIUM, proxied, ("sec-fetch-site", "same-origin")],
            &[FIREFOX, proxied, ("x-quorate-page", "1")],
        ] {
            assert!(may_write(headers), "{headers:?}");
        }
    }

    #[test]
    fn browser_without_a_proof_may_not_write() {
        for headers in [
            &[CHROMIUM][..],
            &[FIREFOX],
            &[("sec-fetch-site", "none")],
            &[("sec-fetch-site", "same-site"), ("origin", "http://10.0.0.1:7300")],
            &[("sec-fetch-site", "cross-site"), ("x-quorate-page", "1")],
            &[("origin", "http://10.0.0.1")],
            &[("origin", "http://10.0.0.1:7301")],
            &[("origin", "10.0.0.1:7300")],
            &[("origin", "null")],
        ] {
            assert!(!may_write(headers), "{headers:?}");
        }
    }

    #[test]
    fn only_addresses_and_own_names_are_accepted_as_hosts() {
        for (host, is_accepted) in [
            ("[::1]:7300", true),
            ("127.0.0.1", true),
            ("LocalHost:7300", true),
            ("quorate", true),
            ("node-1.example.com.:7300", true),
            ("node-1.example.com.evil.example", false),
            ("127.0.0.1.evil.example:7300", false),
            ("", false),
        ] {
            let headers = &HeaderMap::new();
            let checked = BrowserRequest {
                headers,
                host,
                is_certain: true,
            }
            .check_host(|name| name == "node-1.example.com");
            assert_eq!(checked.is_ok(), is_accepted, "{host}");
        }
    }

    #[test]
    fn damaged_origins_do_not_panic() {
        let valid = Just(b"http://10.0.0.1:7300".to_vec());
        Fuzz::new("origin", valid).decodes(|origin| {
            let headers = HeaderValue::from_bytes(origin).map(|origin| (ORIGIN, origin));
            let headers = headers.into_iter().collect();
            BrowserRequest::of(&headers, Some("10.0.0.1:7300")).is_some_and(|request| request.check_page().is_ok())
        });
    }
}
