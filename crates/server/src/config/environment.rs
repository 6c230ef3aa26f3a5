//! Environment variables with the prefix `QUORATE_`: values of configuration keys, and warnings about others.

use std::{
    collections::BTreeMap,
    env,
    ffi::{OsStr, OsString},
    fmt,
};

use figment::value::{Dict, Value};

use super::{ConfigError, Origin, layers::defaults, suggestion::closest};

const PREFIX: &str = "QUORATE_";

/// Keys that the client commands read from the environment.
const CLIENT_KEYS: [&str; 12] = [
    "client_cert_file",
    "client_key_file",
    "context",
    "contexts_file",
    "credentials",
    "endpoints",
    "namespace",
    "secret_file",
    "tls",
    "tls_ca_file",
    "token",
    "token_file",
];

/// Keys that `quorate lock run` sets for its command.
const LOCK_KEYS: [&str; 2] = ["lock_key", "lock_token"];

/// Name parts that occur only in variables set by Kubernetes. Kubernetes describes every service to the containers of
/// its namespace: for a service named `quorate` with `QUORATE_SERVICE_HOST`, `QUORATE_PORT_7300_TCP_ADDR` and others.
const KUBERNETES_NAMES: [&str; 5] = ["service_host", "service_port", "_tcp_", "_udp_", "_sctp_"];

/// Value prefixes of the remaining variables, such as `QUORATE_PORT=tcp://10.0.0.1:7300`.
const KUBERNETES_VALUES: [&str; 3] = ["tcp://", "udp://", "sctp://"];

/// The variables, by configuration key.
#[derive(Debug, Clone, Default)]
pub(super) struct Environment(BTreeMap<String, OsString>);

/// A variable with the prefix `QUORATE_` that matches no setting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnknownVariable {
    name: String,
    /// The most similar key.
    suggestion: Option<String>,
}

/// Unknown variables of the process that resemble a setting of the client commands.
pub fn misspelled_client_variables() -> Vec<UnknownVariable> {
    let mut unknown = Environment::from_process().unknown(&defaults());
    unknown.retain(|variable| {
        variable
            .suggestion
            .as_deref()
            .is_some_and(|key| CLIENT_KEYS.contains(&key))
    });
    unknown
}

/// The variable that sets `key`.
pub(super) fn variable_name(key: &str) -> String {
    format!("{PREFIX}{}", key.to_uppercase())
}

// === impl UnknownVariable ===

impl fmt::Display for UnknownVariable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the environment variable {} has no effect: there is no such setting",
            self.name
        )?;
        match &self.suggestion {
            Some(key) => write!(f, "; did you mean {}?", variable_name(key)),
            None => Ok(()),
        }
    }
}

// === impl Environment ===

impl Environment {
    pub(super) fn from_process() -> Self {
        env::vars_os()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value)))
            .collect()
    }

    /// The values of the variables that are set, each converted to the type of the default of its key.
    pub(super) fn values(&self, defaults: &Dict) -> Result<Dict, ConfigError> {
        let mut values = Dict::new();
        for (key, default) in defaults {
            let Some(value) = self.0.get(key).filter(|value| !value.is_empty()) else {
                continue;
            };
            let text = value.to_str().ok_or_else(|| ConfigError::Value {
                key: key.clone(),
                origin: Origin::Environment(variable_name(key)),
                problem: "it is not valid UTF-8".to_owned(),
            })?;
            values.insert(key.clone(), parse_like(text, default));
        }
        Ok(values)
    }

    /// The variables that neither match a key nor are set by Kubernetes.
    pub(super) fn unknown(&self, defaults: &Dict) -> Vec<UnknownVariable> {
        let known = || defaults.keys().map(String::as_str).chain(CLIENT_KEYS);
        let unknown = self.0.iter().filter(|(key, value)| {
            known().chain(LOCK_KEYS).all(|known| known != *key) && !is_set_by_kubernetes(key, value)
        });
        let unknown = unknown.map(|(key, _)| UnknownVariable {
            name: variable_name(key),
            suggestion: closest(key, known()).map(str::to_owned),
        });
        unknown.collect()
    }
}

impl<N: AsRef<str>, V: Into<OsString>> FromIterator<(N, V)> for Environment {
    /// Keeps the variables with the prefix `QUORATE_`.
    fn from_iter<I: IntoIterator<Item = (N, V)>>(variables: I) -> Self {
        let of_quorate = variables.into_iter().filter_map(|(name, value)| {
            let key = name.as_ref().strip_prefix(PREFIX)?;
            Some((key.to_lowercase(), value.into()))
        });
        Self(of_quorate.collect())
    }
}

fn parse_like(text: &str, default: &Value) -> Value {
    match default {
        Value::Num(..) | Value::Bool(..) => text.trim().parse().unwrap_or_else(|_| Value::from(text)),
        Value::Array(..) => text.split(',').map(str::trim).collect::<Vec<_>>().into(),
        Value::String(..) | Value::Char(..) | Value::Empty(..) | Value::Dict(..) => Value::from(text),
    }
}

fn is_set_by_kubernetes(key: &str, value: &OsStr) -> bool {
    let value = value.to_string_lossy();
    KUBERNETES_NAMES.iter().any(|part| key.contains(part))
        || KUBERNETES_VALUES.iter().any(|scheme| value.starts_with(scheme))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warnings(variables: &[(&str, &str)]) -> Vec<String> {
        let environment: Environment = variables.iter().copied().collect();
        let unknown = environment.unknown(&defaults());
        unknown.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn misspelled_variables_are_named_with_the_closest_setting() {
        let warnings = warnings(&[
            ("QUORATE_LOGLEVEL", "debug"),
            ("QUORATE_MIN_FREE_DISK", "0"),
            ("QUORATE_XYZ", "1"),
        ]);
        assert_eq!(
            warnings,
            [
                "the environment variable QUORATE_LOGLEVEL has no effect: there is no such setting; did you mean \
                 QUORATE_LOG_LEVEL?",
                "the environment variable QUORATE_MIN_FREE_DISK has no effect: there is no such setting; did you mean \
                 QUORATE_MIN_FREE_DISK_BYTES?",
                "the environment variable QUORATE_XYZ has no effect: there is no such setting",
            ]
        );
    }

    #[test]
    fn settings_and_variables_of_kubernetes_cause_no_warning() {
        let none: [String; 0] = [];
        assert_eq!(
            warnings(&[
                ("QUORATE_DATA_DIR", "data"),
                ("QUORATE_ENDPOINTS", "127.0.0.1:7300"),
                ("QUORATE_NAMESPACE", "shop"),
                ("QUORATE_TLS", "true"),
                ("QUORATE_TLS_CA_FILE", "ca.crt"),
                ("QUORATE_TOKEN", "secret"),
                ("QUORATE_TOKEN_FILE", "a.token"),
                ("QUORATE_SERVICE_HOST", "10.0.0.1"),
                ("QUORATE_SERVICE_PORT", "7300"),
                ("QUORATE_SERVICE_PORT_CLIENT", "7300"),
                ("QUORATE_PORT", "tcp://10.0.0.1:7300"),
                ("QUORATE_PORT_7300_TCP", "tcp://10.0.0.1:7300"),
                ("QUORATE_PORT_7300_TCP_PROTO", "tcp"),
                ("QUORATE_PORT_7300_TCP_PORT", "7300"),
                ("QUORATE_PORT_7300_TCP_ADDR", "10.0.0.1"),
                ("QUORATE_PEERS_SERVICE_HOST", "10.0.0.2"),
                ("QUORATE_PEERS_PORT", "tcp://10.0.0.2:7400"),
                ("PATH", "/bin"),
            ]),
            none
        );
        assert_eq!(warnings(&[("QUORATE_PORT", "7300")]).len(), 1);
    }
}
