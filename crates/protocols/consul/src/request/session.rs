//! The body of `PUT /v1/session/create`, and the ids of sessions.

use std::{collections::BTreeSet, time::Duration};

use quorate_model::{
    LeaseTtl,
    keys::{ConsulSessionId, LockDelay, limits::LOCK_DELAY_MS_MAX},
};
use quorate_state::ConsulSession;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::{duration, fields::Fields};
use crate::{mapping::checks::AGENT_HEALTH, refusal::Refusal};

/// The error for a lock or a release without a session.
pub(crate) const MISSING: &str = "missing session";

const TTL_MIN: Duration = Duration::from_secs(10);
const TTL_MAX: Duration = Duration::from_hours(24);
const LOCK_DELAY_DEFAULT: Duration = Duration::from_secs(15);

/// Consul takes a lock delay of fewer nanoseconds than this for seconds.
const LOCK_DELAY_NS_MIN: u64 = 1_000;

/// A valid request for a session.
#[derive(Debug)]
pub(crate) struct SessionRequest {
    pub(crate) node: String,
    pub(crate) ttl: Option<LeaseTtl>,
    pub(crate) lock_delay: LockDelay,
    pub(crate) deletes_keys: bool,
    pub(crate) description: Description,
}

/// The attributes that responses repeat. The replicated state stores them as this JSON.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct Description {
    name: String,
    /// In nanoseconds.
    lock_delay: u64,
    #[serde(rename = "TTL")]
    ttl: String,
    node_checks: Option<Vec<String>>,
    service_checks: Option<Vec<ServiceCheck>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    checks: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize)]
struct ServiceCheck {
    #[serde(rename = "ID")]
    id: String,
    #[serde(rename = "Namespace")]
    namespace: String,
}

/// Parses an id. Consul accepts hyphens anywhere, and no session has such an id. The error has its words.
pub(crate) fn id(text: &str) -> Result<ConsulSessionId, String> {
    let problem = match text.chars().find(|c| *c != '-' && !c.is_ascii_hexdigit()) {
        _ if text.len() != 36 => "UUID must be 36 characters".to_owned(),
        Some(c) => format!("Invalid UUID: encoding/hex: invalid byte: U+{:04X} {c:?}", u32::from(c)),
        None => return Ok(text.parse().unwrap_or(ConsulSessionId::NIL)),
    };
    Err(format!("failed session lookup: index error: {problem}"))
}

// === impl SessionRequest ===

impl SessionRequest {
    /// Ignores unknown fields, as Consul does.
    pub(crate) fn parse(mut fields: Fields, agent: &str) -> Result<Self, Refusal> {
        let node = if fields.is_set("Node") {
            fields.text("Node")?
        } else {
            agent.to_owned()
        };
        let behavior = fields.text("Behavior")?;
        let description = Description::parse(&mut fields)?;
        if node.is_empty() {
            return Err(Refusal::internal("Must provide Node"));
        }
        if !["", "release", "delete"].contains(&behavior.as_str()) {
            return Err(Refusal::internal(format!("Invalid Behavior setting '{behavior}'")));
        }
        if description.check_ids().len() > ConsulSession::CHECKS_MAX {
            let text = format!("A session has at most {} checks", ConsulSession::CHECKS_MAX);
            return Err(Refusal::bad_request(text));
        }
        Ok(Self {
            node,
            ttl: ttl(&description.ttl)?,
            lock_delay: LockDelay::from_ms(description.lock_delay.div_ceil(1_000_000).min(LOCK_DELAY_MS_MAX))?,
            deletes_keys: behavior == "delete",
            description,
        })
    }
}

fn ttl(text: &str) -> Result<Option<LeaseTtl>, Refusal> {
    if text.is_empty() {
        return Ok(None);
    }
    let (sign, unsigned) = text.strip_prefix('-').map_or(("", text), |unsigned| ("-", unsigned));
    let ttl = duration::parse(text).and(duration::parse(unsigned));
    let ttl =
        ttl.ok_or_else(|| Refusal::internal(format!("Session TTL '{text}' invalid: {}", invalid_duration(text))))?;
    if ttl.is_zero() {
        return Ok(None);
    }
    if !sign.is_empty() || !(TTL_MIN..=TTL_MAX).contains(&ttl) {
        // Patroni reads the minimum from this text.
        let text = format!(
            "Invalid Session TTL '{sign}{}', must be between [10s=24h0m0s]",
            ttl.as_nanos()
        );
        return Err(Refusal::internal(text));
    }
    Ok(Some(LeaseTtl::from_ms(nanos(ttl).div_ceil(1_000_000))?))
}

/// In nanoseconds. A negative delay is none.
fn lock_delay(value: Option<Json>) -> Result<u64, Refusal> {
    let delay = match value {
        None => LOCK_DELAY_DEFAULT,
        Some(Json::String(text)) => {
            duration::parse(&text).ok_or_else(|| Refusal::malformed(invalid_duration(&text)))?
        }
        Some(Json::Number(number)) =>
        {
            #[expect(
                clippy::cast_possible_truncation,
                clippy::cast_sign_loss,
                reason = "the cast saturates"
            )]
            Duration::from_nanos(number.as_u64().unwrap_or(number.as_f64().unwrap_or(0.0) as u64))
        }
        Some(other) => return Err(Refusal::malformed(format!("time: invalid duration {other}"))),
    };
    let delay = nanos(delay);
    Ok(if delay < LOCK_DELAY_NS_MIN {
        delay * 1_000_000_000
    } else {
        delay
    })
}

/// Limited to the longest duration of Go, whose clients could not decode a longer one.
fn nanos(duration: Duration) -> u64 {
    i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX).unsigned_abs()
}

fn invalid_duration(text: &str) -> String {
    if duration::parse(&format!("{text}s")).is_some() && text.ends_with(|c: char| c.is_ascii_digit()) {
        return format!("time: missing unit in duration {text:?}");
    }
    format!("time: invalid duration {text:?}")
}

// === impl Description ===

impl Description {
    fn parse(fields: &mut Fields) -> Result<Self, Refusal> {
        let has_checks = fields.has("Checks");
        let has_node_checks = fields.has("NodeChecks");
        let lists_node_checks = fields.is_set("NodeChecks");
        let lists_service_checks = fields.is_set("ServiceChecks");
        let mut checks = fields.texts("Checks")?;
        let node_checks = fields.texts("NodeChecks")?;
        // An empty list in either field removes the checks of both.
        let node_checks = match (has_checks && checks.is_empty(), has_node_checks) {
            (true, _) => Some(Vec::new()),
            (false, true) => lists_node_checks.then_some(node_checks),
            (false, false) => Some(vec![AGENT_HEALTH.to_owned()]),
        };
        if node_checks.as_ref().is_none_or(Vec::is_empty) || checks == [AGENT_HEALTH] {
            checks.clear();
        }
        let service_checks = fields.objects("ServiceChecks")?.into_iter().map(|mut check| {
            let id = check.text("ID")?;
            let namespace = check.text("Namespace")?;
            Ok(ServiceCheck { id, namespace })
        });
        let service_checks = service_checks.collect::<Result<_, Refusal>>()?;
        Ok(Self {
            name: fields.text("Name")?,
            lock_delay: lock_delay(fields.take("LockDelay"))?,
            ttl: fields.text("TTL")?,
            node_checks,
            service_checks: lists_service_checks.then_some(service_checks),
            checks,
        })
    }

    /// The ids of all checks.
    pub(crate) fn check_ids(&self) -> BTreeSet<&str> {
        let of_services = self.service_checks.iter().flatten().map(|check| &check.id);
        let all = self.node_checks.iter().flatten().chain(&self.checks).chain(of_services);
        all.map(String::as_str).collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use quorate_fuzz::Fuzz;

    use super::*;

    fn parse(body: &[u8]) -> Result<SessionRequest, Refusal> {
        SessionRequest::parse(Fields::parse(body)?, "n1")
    }

    #[test]
    fn lock_delay_is_a_text_or_seconds_or_nanoseconds_and_acts_for_at_most_a_minute() {
        for (value, shown_ns, ms) in [
            ("null", 15_000_000_000, 15_000),
            ("0", 0, 0),
            ("5", 5_000_000_000, 5_000),
            ("1000", 1_000, 1),
            ("\"0.001s\"", 1_000_000, 1),
            ("\"2m\"", 120_000_000_000, 60_000),
            ("1e300", i64::MAX.unsigned_abs(), 60_000),
        ] {
            let request = parse(format!("{{\"lockdelay\": {value}}}").as_bytes()).unwrap();
            assert_eq!(
                (request.description.lock_delay, request.lock_delay.as_ms()),
                (shown_ns, ms),
                "{value}"
            );
        }
    }

    #[test]
    fn ttl_is_absent_or_between_ten_seconds_and_a_day() {
        let ms = |text| ttl(text).map(|ttl| ttl.map(LeaseTtl::as_ms)).ok();
        assert_eq!(
            ["", "0s", "15.0s", "24h"].map(ms),
            [None, None, Some(15_000), Some(86_400_000)].map(Some)
        );
        assert_eq!(["9s", "-15s", "--15s", "24h1s", "15", "x"].map(ms), [None; 6]);
    }

    #[test]
    fn empty_list_of_checks_removes_the_check_of_the_agent() {
        for (body, expected) in [
            ("{}", &[AGENT_HEALTH][..]),
            (r#"{"checks": []}"#, &[]),
            (r#"{"NodeChecks": []}"#, &[]),
            (r#"{"Checks": ["a"]}"#, &["a", AGENT_HEALTH]),
            (r#"{"NodeChecks": ["a"], "ServiceChecks": [{"ID": "b"}]}"#, &["a", "b"]),
        ] {
            let request = parse(body.as_bytes()).unwrap();
            assert_eq!(
                request.description.check_ids().into_iter().collect::<Vec<_>>(),
                expected,
                "{body}"
            );
        }
    }

    #[test]
    fn damaged_requests_do_not_panic() {
        let body = |ttl| format!(r#"{{"TTL": "{ttl}s", "LockDelay": {ttl}, "Checks": ["a"]}}"#).into_bytes();
        Fuzz::new("SessionRequest::parse", (10..9_999).prop_map(body)).decodes(|body| parse(body).is_ok());
    }
}
