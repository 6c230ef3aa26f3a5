//! Probes: how an endpoint is checked.

use crate::{
    Address, BodyText, CaPem, GrpcServiceName, HeaderName, HeaderValue, InvalidValue, ProbePath, error::check_count,
    limits,
};

/// Headers that affect the framing of a message or its connection. Only the prober sets them.
const FRAMING_HEADERS: &[&str] = &[
    "connection",
    "content-length",
    "expect",
    "keep-alive",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

/// Size of a length prefix, in bytes.
const LENGTH_LEN: usize = 4;

/// The kind of a check.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Probe {
    /// Sends a request over HTTP/1.1 and checks the response.
    Http(Box<HttpProbe>),
    /// Opens a TCP connection.
    Tcp,
    /// Calls the grpc.health.v1 service.
    Grpc(GrpcProbe),
    /// The client reports the result itself. Members do nothing.
    Reported,
}

/// The fields of an [`HttpProbe`], each valid on its own.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct HttpProbeParts {
    /// Path and query.
    pub path: ProbePath,
    /// Method.
    pub method: HttpMethod,
    /// Additional headers.
    pub headers: ProbeHeaders,
    /// Statuses that count as success.
    pub status: StatusRange,
    /// Text that the beginning of the body must contain, if any.
    pub body_contains: Option<BodyText>,
    /// TLS settings. Absent for plain text.
    pub tls: Option<Tls>,
}

/// A request over HTTP/1.1 with the expected response. The status of a redirect is checked like any other, unless the
/// options of the check follow redirects.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct HttpProbe {
    parts: HttpProbeParts,
    is_redacted: bool,
}

/// The method of an HTTP probe.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum HttpMethod {
    /// GET.
    #[default]
    Get,
    /// HEAD: the response has no body.
    Head,
}

/// Headers of an HTTP probe, sorted by their names in lower case: at most [`limits::PROBE_HEADERS_MAX`], without
/// duplicates, and none that affects the framing of the request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct ProbeHeaders(Box<[(HeaderName, HeaderValue)]>);

/// A range of HTTP statuses within 100–599, including both ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct StatusRange {
    min: u16,
    max: u16,
}

/// A request to the grpc.health.v1 service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct GrpcProbe {
    /// The service to query. The server as a whole, if absent.
    pub service: Option<GrpcServiceName>,
    /// TLS settings. Absent for plain text.
    pub tls: Option<Tls>,
}

/// TLS settings of a probe.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Tls {
    /// Accept any certificate.
    pub skip_verify: bool,
    /// The name that the certificate must match. That of the address, if absent.
    pub server_name: Option<Address>,
    /// Trusted certificates. Those of the member, if absent.
    pub ca_pem: Option<CaPem>,
}

// === impl Probe ===

impl Probe {
    /// The TLS settings, if it uses TLS.
    pub fn tls(&self) -> Option<&Tls> {
        match self {
            Self::Http(http) => http.parts().tls.as_ref(),
            Self::Grpc(grpc) => grpc.tls.as_ref(),
            Self::Tcp | Self::Reported => None,
        }
    }

    /// Whether members run this check.
    pub fn is_active(&self) -> bool {
        match self {
            Self::Http(_) | Self::Tcp | Self::Grpc(_) => true,
            Self::Reported => false,
        }
    }

    /// Length of the texts and their length prefixes, in bytes.
    pub(super) fn encoded_len(&self) -> usize {
        let own = match self {
            Self::Http(http) => {
                let HttpProbeParts {
                    path,
                    headers,
                    body_contains,
                    ..
                } = http.parts();
                let headers = headers.iter();
                let headers = headers.map(|(name, value)| LENGTH_LEN * 2 + name.as_str().len() + value.as_str().len());
                path.as_str().len() + optional_len(body_contains.as_ref()) + headers.sum::<usize>()
            }
            Self::Grpc(grpc) => optional_len(grpc.service.as_ref()),
            Self::Tcp | Self::Reported => 0,
        };
        own + self.tls().map_or(0, |tls| {
            let name = tls.server_name.as_ref();
            // Upper bound for an IP address.
            optional_len(tls.ca_pem.as_ref()) + name.map_or(0, |name| name.host().map_or(16, str::len))
        })
    }
}

fn optional_len<T: AsRef<str>>(text: Option<&T>) -> usize {
    text.map_or(0, |text| text.as_ref().len())
}

// === impl HttpProbe ===

impl HttpProbe {
    /// Validates the fields together.
    pub fn new(parts: HttpProbeParts) -> Result<Self, InvalidValue> {
        if !parts.path.as_str().starts_with('/') {
            return Err(InvalidValue::new("path of a probe", "it does not start with a slash"));
        }
        if parts.method == HttpMethod::Head && parts.body_contains.is_some() {
            let problem = "a response to HEAD has no body; use GET";
            return Err(InvalidValue::new("text of a body", problem));
        }
        Ok(Self {
            parts,
            is_redacted: false,
        })
    }

    /// The fields.
    pub fn parts(&self) -> &HttpProbeParts {
        &self.parts
    }

    /// Whether it comes from a response that omits its headers, its query or its body. It cannot be registered.
    pub fn is_redacted(&self) -> bool {
        self.is_redacted
    }

    /// Sets [`Self::is_redacted`].
    #[doc(hidden)]
    #[must_use]
    pub fn with_redacted(self, is_redacted: bool) -> Self {
        Self { is_redacted, ..self }
    }
}

// === impl HttpMethod ===

impl HttpMethod {
    /// The name of the method, in capitals.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Get => "GET",
            Self::Head => "HEAD",
        }
    }
}

impl std::str::FromStr for HttpMethod {
    type Err = InvalidValue;

    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        [Self::Get, Self::Head]
            .into_iter()
            .find(|method| method.as_str() == text)
            .ok_or_else(|| InvalidValue::new("method of a probe", format!("{text:?} is not one of GET, HEAD")))
    }
}

// === impl ProbeHeaders ===

impl ProbeHeaders {
    /// Iterates over the headers in order.
    pub fn iter(&self) -> std::slice::Iter<'_, (HeaderName, HeaderValue)> {
        self.0.iter()
    }

    /// Whether there are no headers.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The value of the header `name`, which must be in lower case.
    pub fn get(&self, name: &str) -> Option<&HeaderValue> {
        let found = self.iter().find(|(header, _)| header.as_str() == name);
        found.map(|(_, value)| value)
    }
}

impl<'a> IntoIterator for &'a ProbeHeaders {
    type Item = &'a (HeaderName, HeaderValue);
    type IntoIter = std::slice::Iter<'a, (HeaderName, HeaderValue)>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl TryFrom<Vec<(HeaderName, HeaderValue)>> for ProbeHeaders {
    type Error = InvalidValue;

    fn try_from(headers: Vec<(HeaderName, HeaderValue)>) -> Result<Self, InvalidValue> {
        check_count("headers", headers.len(), limits::PROBE_HEADERS_MAX)?;
        let mut parsed = Vec::with_capacity(headers.len());
        for (name, value) in headers {
            let lower = name.as_str().to_ascii_lowercase();
            if FRAMING_HEADERS.contains(&lower.as_str()) {
                let problem = format!("{name} cannot be set: it affects the framing of the request");
                return Err(InvalidValue::new("headers", problem));
            }
            parsed.push((HeaderName::try_from(lower)?, value));
        }
        parsed.sort_unstable();
        if let Some(twice) = parsed.windows(2).find(|pair| pair[0].0 == pair[1].0) {
            return Err(InvalidValue::new("headers", format!("{} is given twice", twice[0].0)));
        }
        Ok(Self(parsed.into()))
    }
}

// === impl StatusRange ===

impl StatusRange {
    /// Default start of the range.
    pub const MIN_DEFAULT: u32 = 200;

    /// Default end of the range.
    pub const MAX_DEFAULT: u32 = 299;

    /// The statuses from `min` to `max`, inclusive.
    pub fn new(min: u32, max: u32) -> Result<Self, InvalidValue> {
        let status = |number| u16::try_from(number).ok().filter(|status| (100..=599).contains(status));
        let (Some(min), Some(max)) = (status(min), status(max)) else {
            let problem = format!("{min}–{max} is not within 100–599");
            return Err(InvalidValue::new("range of statuses", problem));
        };
        if min > max {
            let problem = format!("the lowest, {min}, is above the highest, {max}");
            return Err(InvalidValue::new("range of statuses", problem));
        }
        Ok(Self { min, max })
    }

    /// The lowest status.
    pub fn min(self) -> u16 {
        self.min
    }

    /// The highest status.
    pub fn max(self) -> u16 {
        self.max
    }

    /// Whether `status` is in the range.
    pub fn contains(self, status: u16) -> bool {
        (self.min..=self.max).contains(&status)
    }
}

impl Default for StatusRange {
    fn default() -> Self {
        Self::new(Self::MIN_DEFAULT, Self::MAX_DEFAULT).expect("the defaults are within the limits")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(names: &[&str]) -> Result<ProbeHeaders, InvalidValue> {
        let header = |name: &&str| (name.parse().unwrap(), "v".parse().unwrap());
        names.iter().map(header).collect::<Vec<_>>().try_into()
    }

    #[test]
    fn headers_are_sorted_and_in_lower_case() {
        let headers = headers(&["X-B", "accept", "Host"]).unwrap();
        let names: Vec<_> = headers.iter().map(|(name, _)| name.as_str()).collect();
        assert_eq!(names, ["accept", "host", "x-b"]);
        assert!(headers.get("host").is_some() && headers.get("x-c").is_none());
    }

    #[test]
    fn more_than_16_or_duplicate_headers_are_rejected() {
        let names: Vec<String> = (0..17).map(|number| format!("x-{number}")).collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        assert!(headers(&names[..16]).is_ok());
        assert!(headers(&names).is_err());
        assert!(headers(&["x-a", "X-A"]).is_err());
    }

    #[test]
    fn framing_headers_are_rejected() {
        for framing in FRAMING_HEADERS {
            assert!(headers(&[framing]).is_err(), "{framing}");
            assert!(headers(&[&framing.to_ascii_uppercase()]).is_err(), "{framing}");
        }
    }

    #[test]
    fn status_range_is_within_100_to_599() {
        assert_eq!(StatusRange::new(200, 299), Ok(StatusRange::default()));
        let all = StatusRange::new(100, 599).unwrap();
        assert!(all.contains(100) && all.contains(599));
        let one = StatusRange::new(204, 204).unwrap();
        assert!(one.contains(204) && !one.contains(203) && !one.contains(205));
        for (min, max) in [(99, 200), (200, 600), (300, 299), (0, 0), (70_000, 70_000)] {
            assert!(StatusRange::new(min, max).is_err(), "{min} {max}");
        }
    }

    #[test]
    fn relative_path_and_body_check_of_head_are_rejected() {
        let parts = HttpProbeParts::default();
        assert_eq!(HttpProbe::new(parts.clone()), Ok(HttpProbe::default()));
        let elsewhere = HttpProbeParts {
            path: "http://elsewhere/".parse().unwrap(),
            ..parts.clone()
        };
        assert!(HttpProbe::new(elsewhere).is_err());
        let head = HttpProbeParts {
            method: "HEAD".parse().unwrap(),
            ..parts
        };
        assert!(HttpProbe::new(head.clone()).is_ok());
        let body_contains = Some("ok".parse().unwrap());
        assert!(HttpProbe::new(HttpProbeParts { body_contains, ..head }).is_err());
        assert!("get".parse::<HttpMethod>().is_err());
    }

    #[test]
    fn members_run_all_probes_except_reported() {
        for probe in [
            Probe::Http(Box::default()),
            Probe::Tcp,
            Probe::Grpc(GrpcProbe::default()),
        ] {
            assert!(probe.is_active(), "{probe:?}");
        }
        assert!(!Probe::Reported.is_active());
    }
}
