//! The claims of a JWT, by their names in bindings.

use std::time::Duration;

use quorate_model::{Claims, JwtProblem};
use serde::Deserialize;
use serde_json::Value;

#[derive(Debug, Deserialize)]
#[serde(transparent)]
pub(super) struct JsonClaims(Value);

impl JsonClaims {
    /// A time such as `exp`, in milliseconds since the Unix epoch.
    pub(super) fn time_ms(&self, claim: &str) -> Result<Option<u64>, JwtProblem> {
        let Some(seconds) = self.0.get(claim) else {
            return Ok(None);
        };
        let time = seconds.as_f64().and_then(|it| Duration::try_from_secs_f64(it).ok());
        let ms = time.ok_or(JwtProblem::Malformed)?.as_millis();
        Ok(Some(u64::try_from(ms).unwrap_or(u64::MAX)))
    }

    /// Slashes lead into objects, unless a claim has the whole name: some providers use URLs as names.
    fn find(&self, claim: &str) -> Option<&Value> {
        self.0.get(claim).or_else(|| self.0.pointer(&format!("/{claim}")))
    }
}

impl Claims for JsonClaims {
    fn values(&self, claim: &str) -> Vec<String> {
        match self.find(claim) {
            Some(Value::Array(list)) => list.iter().filter_map(text).collect(),
            other => other.and_then(text).into_iter().collect(),
        }
    }

    fn single(&self, claim: &str) -> Option<String> {
        text(self.find(claim)?)
    }
}

fn text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}
