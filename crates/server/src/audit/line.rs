//! The lines of the audit file: a JSON object for each record.

use std::net::SocketAddr;

use jiff::Timestamp;
use quorate_registry::{AuditEvent, AuditRecord, RequestSource};
use serde::Serialize;

/// The value of `token` for the administrator token of the member. No token has this id.
const ADMINISTRATOR: &str = "administrator";

/// The value of `result` for a request that succeeded.
const OK: &str = "ok";

/// A line of the audit file. A batch has one for each item.
///
/// `time` is the start of the execution, in UTC. `token` is the id of the token, valid or not, and `certificate` the
/// subject of the client certificate. The port in `address` is 0 if a trusted proxy has not named it. `target` begins
/// with `force` for a forced write, and is the missing permission for a refusal. `result` is `ok` with a `revision`, or
/// a reason with a `message`; `OUTCOME_UNKNOWN` includes requests that the client cancelled.
#[derive(Debug, Serialize)]
struct Line<'a> {
    time: &'a str,
    member: u64,
    method: &'a str,
    token: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    issuer: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    subject: Option<&'a str>,
    certificate: Option<&'a str>,
    address: Option<SocketAddr>,
    target: &'a str,
    result: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    message: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    revision: Option<u64>,
}

/// Appends a line for each record of `event`.
pub(super) fn append_lines(event: &AuditEvent, lines: &mut Vec<u8>) {
    let AuditEvent {
        member,
        at_ms,
        source,
        token,
        identity,
        is_administrator,
        records,
    } = event;
    let RequestSource {
        method,
        address,
        certificate,
        ..
    } = source;
    let time = format!("{:.3}", timestamp(*at_ms));
    let token = match token {
        Some(id) => Some(id.to_string()),
        None => is_administrator.then(|| ADMINISTRATOR.to_owned()),
    };
    for AuditRecord { target, result } in records {
        let error = result.as_ref().err();
        let line = Line {
            time: &time,
            member: member.get(),
            method,
            token: token.as_deref(),
            issuer: identity.as_ref().map(|it| it.issuer().as_str()),
            subject: identity.as_ref().map(|it| it.subject().as_str()),
            certificate: certificate.as_deref(),
            address: address.map(|address| SocketAddr::new(address.ip().to_canonical(), address.port())),
            target,
            result: error.map_or(OK, |error| quorate_gateway::Error::from(error).word()),
            message: error.map(ToString::to_string),
            revision: result.as_ref().ok().map(|revision| revision.get()),
        };
        serde_json::to_writer(&mut *lines, &line).expect("texts and numbers are valid in JSON, and memory is writable");
        lines.push(b'\n');
    }
}

fn timestamp(ms: u64) -> Timestamp {
    let ms = i64::try_from(ms).unwrap_or(i64::MAX);
    Timestamp::from_millisecond(ms).unwrap_or(Timestamp::MAX)
}

#[cfg(test)]
mod tests {
    use quorate_model::{Revision, TokenId};
    use quorate_registry::Error;
    use serde_json::{Value, json};

    use super::*;

    fn event(records: Vec<AuditRecord>) -> AuditEvent {
        AuditEvent {
            member: 3.try_into().unwrap(),
            at_ms: 1_767_225_600_007,
            source: RequestSource {
                is_by_cluster_name: false,
                method: "Registry.Register",
                address: Some("[::ffff:10.0.0.7]:4711".parse().unwrap()),
                certificate: None,
                label: None,
            },
            token: None,
            identity: None,
            is_administrator: false,
            records,
        }
    }

    fn written(target: &str) -> AuditRecord {
        AuditRecord {
            target: target.to_owned(),
            result: Ok(Revision::new(41)),
        }
    }

    fn lines(event: &AuditEvent) -> String {
        let mut lines = Vec::new();
        append_lines(event, &mut lines);
        String::from_utf8(lines).unwrap()
    }

    #[test]
    fn successful_write_has_a_revision_and_no_message() {
        assert_eq!(
            lines(&event(vec![written("default/web/a")])),
            "{\"time\":\"2026-01-01T00:00:00.007Z\",\"member\":3,\"method\":\"Registry.Register\",\"token\":null,\
             \"certificate\":null,\"address\":\"10.0.0.7:4711\",\"target\":\"default/web/a\",\"result\":\"ok\",\
             \"revision\":41}\n"
        );
    }

    #[test]
    fn refusal_has_the_reason_of_the_error_table_and_a_message() {
        let permission = "register default/web".to_owned();
        let refused = AuditRecord {
            target: permission.clone(),
            result: Err(Error::PermissionDenied { permission }),
        };
        let id = TokenId::from_random(7);
        let refused = AuditEvent {
            token: Some(id),
            ..event(vec![refused])
        };
        let line: Value = serde_json::from_str(&lines(&refused)).unwrap();
        assert_eq!(line["token"], id.to_string());
        assert_eq!(line["result"], "PERMISSION_DENIED");
        assert!(line["message"].as_str().unwrap().contains("register default/web"));
        assert_eq!(line.get("revision"), None);
    }

    #[test]
    fn texts_of_users_cannot_add_lines() {
        let target = "a\n{\"time\":\"\"}\r\u{0}\u{1b}[2J\"\\";
        let mut event = event(vec![written(target), written("b")]);
        event.source.certificate = Some("CN=\"x\"\ny".to_owned());
        event.is_administrator = true;
        let lines = lines(&event);
        assert!(!lines.contains(['\r', '\0', '\u{1b}']), "{lines:?}");
        let lines: Vec<Value> = lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        assert_eq!(lines.len(), 2);
        assert_eq!(
            (&lines[0]["target"], &lines[1]["target"]),
            (&json!(target), &json!("b"))
        );
        assert_eq!(lines[0]["certificate"], "CN=\"x\"\ny");
        assert_eq!(lines[0]["token"], ADMINISTRATOR);
    }
}
