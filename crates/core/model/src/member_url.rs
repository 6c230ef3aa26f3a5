//! Addresses of members with a scheme.

use std::{fmt, str::FromStr};

use crate::{InvalidValue, MemberAddress, Port, split_list};

/// The client address of a member as users write it: `host:port`, `http://host:port` or `https://host:port`.
/// The port defaults to [`MemberAddress::CLIENT_PORT`], with any scheme.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct MemberUrl {
    /// The scheme, if one was given.
    pub scheme: Option<UrlScheme>,
    /// The address.
    pub address: MemberAddress,
}

/// Whether connections to a member use TLS.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum UrlScheme {
    /// Plain text.
    Http,
    /// TLS.
    Https,
}

// === impl UrlScheme ===

impl UrlScheme {
    /// The text before `://`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Https => "https",
        }
    }
}

// === impl MemberUrl ===

impl MemberUrl {
    /// Parses a list with at least one address: see [`split_list`].
    pub fn parse_list(text: &str) -> Result<Vec<Self>, InvalidValue> {
        if split_list(text).next().is_none() {
            return Err(InvalidValue::new("address of a member", "the list is empty"));
        }
        split_list(text).map(str::parse).collect()
    }

    /// Accepts the same variants as [`MemberAddress::from_input_or`], and `https://`.
    pub fn from_input_or(text: &str, default_port: Option<Port>) -> Result<Self, InvalidValue> {
        let text = text.trim();
        let (scheme, bare) = match text.split_once("://") {
            None => (None, text),
            Some((scheme, rest)) => {
                let known = [UrlScheme::Http, UrlScheme::Https];
                let known = known
                    .into_iter()
                    .find(|known| scheme.eq_ignore_ascii_case(known.as_str()));
                let known = known.ok_or_else(|| {
                    let advice = "write host:port, or https://host:port for TLS";
                    InvalidValue::new(
                        "address of a member",
                        format!("{text:?} begins with {scheme}://; {advice}"),
                    )
                })?;
                if rest.contains("://") {
                    return Err(InvalidValue::new(
                        "address of a member",
                        format!("{text:?} has two schemes"),
                    ));
                }
                (Some(known), rest)
            }
        };
        Ok(Self {
            scheme,
            address: MemberAddress::from_input_or(bare, default_port)?,
        })
    }
}

impl FromStr for MemberUrl {
    type Err = InvalidValue;

    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        Self::from_input_or(text, Some(MemberAddress::CLIENT_PORT))
    }
}

impl From<MemberAddress> for MemberUrl {
    fn from(address: MemberAddress) -> Self {
        Self { scheme: None, address }
    }
}

impl fmt::Display for MemberUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(scheme) = self.scheme {
            write!(f, "{}://", scheme.as_str())?;
        }
        self.address.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scheme_is_optional_and_preserved() {
        for (text, scheme, shown) in [
            ("node-1:7300", None, "node-1:7300"),
            ("https://node-1", Some(UrlScheme::Https), "https://node-1:7300"),
            (" http://[::1]:7300/ ", Some(UrlScheme::Http), "http://[::1]:7300"),
            ("HTTPS://node-1.:7300", Some(UrlScheme::Https), "https://node-1:7300"),
        ] {
            let url: MemberUrl = text.parse().unwrap();
            assert_eq!((url.scheme, url.to_string()), (scheme, shown.to_owned()));
        }
    }

    #[test]
    fn other_schemes_and_paths_are_rejected() {
        for (text, reason) in [
            ("ftp://node-1:7300", "https://host:port"),
            ("https://node-1:7300/v1", "1–65535"),
            ("https://http://node-1:7300", "two schemes"),
        ] {
            let message = text.parse::<MemberUrl>().unwrap_err().to_string();
            assert!(message.contains(reason), "{message}");
        }
    }
}
