//! URIs of services.

use std::{fmt, str::FromStr};

use quorate_model::{InvalidValue, NamespaceName, ServiceName};

const SCHEME: &str = "quorate://";

/// The URI of a service: `quorate://service`, or `quorate://namespace/service`. As in the targets of gRPC, the scheme
/// may have a third slash.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ServiceUri {
    /// The namespace, if the URI contains one.
    pub namespace: Option<NamespaceName>,
    /// The service.
    pub service: ServiceName,
}

// === impl ServiceUri ===

impl FromStr for ServiceUri {
    type Err = InvalidValue;

    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        let error = |problem: &str| {
            InvalidValue::new(
                "service URI",
                format!("{text:?} {problem}; write it like quorate://payments or quorate://shop/payments"),
            )
        };
        let path = text.strip_prefix(SCHEME).ok_or_else(|| error("has the wrong scheme"))?;
        let path = path.strip_prefix('/').unwrap_or(path);
        let (namespace, service) = match path.split_once('/') {
            Some((namespace, service)) => (Some(namespace), service),
            None => (None, path),
        };
        let namespace = namespace.map(str::parse).transpose();
        let invalid = |problem: InvalidValue| error(&format!("is invalid: {}", problem.problem()));
        Ok(Self {
            namespace: namespace.map_err(invalid)?,
            service: service.parse().map_err(invalid)?,
        })
    }
}

impl fmt::Display for ServiceUri {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(SCHEME)?;
        if let Some(namespace) = &self.namespace {
            write!(f, "{namespace}/")?;
        }
        self.service.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formatted_uri_is_parsed_back() {
        for text in ["quorate://payments", "quorate://shop/payments"] {
            assert_eq!(text.parse::<ServiceUri>().unwrap().to_string(), text);
        }
        let uri: ServiceUri = "quorate:///shop/payments".parse().unwrap();
        assert_eq!(uri.namespace, Some("shop".parse().unwrap()));
        assert_eq!(uri.service, "payments".parse().unwrap());
    }

    #[test]
    fn invalid_uri_is_rejected() {
        for text in [
            "payments",
            "http://payments",
            "quorate:payments",
            "quorate://",
            "quorate:////payments",
            "quorate://shop/",
            "quorate://shop/payments/",
            "quorate://pay ments",
        ] {
            let error = text.parse::<ServiceUri>().unwrap_err().to_string();
            assert!(error.contains("quorate://shop/payments"), "{error}");
        }
    }
}
