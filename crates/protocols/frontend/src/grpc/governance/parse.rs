//! Parses the requests for the timeline. Their times depend on the clock of the member.

use std::{str::FromStr, time::Duration};

use quorate_model::{
    Address, InstanceId, InvalidValue, NamespaceName, PageRequest, Revision, ServiceKey, ServiceName,
    time_text::{parse_end_utc, parse_utc},
};
use quorate_proto::{
    cluster as pb,
    convert::{FieldContext as _, InvalidField},
};
use quorate_registry::{ChartQuery, EventCursor, EventQuery, EventRange, Moment};
use quorate_timeline::{Category, EventAddress, Kind, Selection};

/// More than there are words.
const KINDS_MAX: usize = 64;

/// Proxies end requests that are idle for longer.
const WAIT_MS_MAX: u64 = 60_000;

/// With the longest names, a page stays below 4 MiB, the default limit of gRPC clients.
const INSTANCES_MAX: u32 = 5_000;

const POINTS_DEFAULT: u32 = 120;

/// About one for each pixel.
const POINTS_MAX: u32 = 1_000;

/// See `Governance.ResolveAt`.
#[derive(Debug)]
pub(super) struct ResolveAt {
    pub(super) service: ServiceKey,
    pub(super) moment: Moment,
    pub(super) at_ms: Option<u64>,
    pub(super) page: PageRequest<InstanceId>,
}

/// Returns the query, and how long it waits for an event.
pub(super) fn events(message: &pb::ListEventsRequest, now_ms: u64) -> Result<(EventQuery, Duration), InvalidField> {
    let selection = match (message.all_namespaces, message.service.is_empty()) {
        (true, true) => Selection::All,
        (true, false) => return Err(invalid("all_namespaces", "it cannot be combined with a service")),
        (false, true) => Selection::Namespace(namespace(&message.namespace)?),
        (false, false) => Selection::Service(service(&message.namespace, &message.service)?),
    };
    let range = match (message.revision, message.after_revision) {
        (_, None) if message.wait_ms > 0 => return Err(invalid("wait_ms", "it requires after_revision")),
        (0, None) => EventRange::Newest,
        (0, Some(after)) => EventRange::After(Revision::new(after)),
        (revision, None) => EventRange::Only(Revision::new(revision)),
        (_, Some(_)) => return Err(invalid("revision", "it cannot be combined with after_revision")),
    };
    if message.wait_ms > WAIT_MS_MAX {
        return Err(invalid("wait_ms", format!("the limit is {WAIT_MS_MAX}")));
    }
    let (since_ms, until_ms) = period(&message.since, &message.until, now_ms)?;
    let cursor = page_token(&message.page_token)?.map(|(revision, listed)| EventCursor { revision, listed });
    let query = EventQuery {
        selection,
        range,
        times_ms: since_ms.unwrap_or(0)..=until_ms,
        kinds: kinds(&message.kinds)?,
        address: address(&message.address).field("address")?,
        is_grouped: message.grouped,
        page: PageRequest::new(message.page_size as usize, cursor),
    };
    Ok((query, Duration::from_millis(message.wait_ms)))
}

pub(super) fn resolve_at(message: &pb::ResolveAtRequest, now_ms: u64) -> Result<ResolveAt, InvalidField> {
    let service = service(&message.namespace, &message.service)?;
    let at_ms = time("time", &message.time, now_ms)?;
    let requested = match (at_ms, message.revision) {
        (None, 0) => return Err(InvalidField::missing("time", "a time or a revision")),
        (Some(at_ms), 0) => Moment::TimeMs(at_ms),
        (None, revision) => Moment::Revision(Revision::new(revision)),
        (Some(_), _) => return Err(invalid("revision", "it cannot be combined with time")),
    };
    let (revision, after) = page_token::<InstanceId>(&message.page_token)?.unzip();
    let size = match message.page_size {
        0 => INSTANCES_MAX,
        size => size.min(INSTANCES_MAX),
    };
    Ok(ResolveAt {
        service,
        moment: revision.map_or(requested, Moment::Revision),
        at_ms,
        page: PageRequest {
            size: size as usize,
            after,
        },
    })
}

pub(super) fn chart(
    message: &pb::GetServiceChartRequest,
    now_ms: u64,
) -> Result<(ServiceKey, ChartQuery), InvalidField> {
    let (since_ms, until_ms) = period(&message.since, &message.until, now_ms)?;
    let points = match message.points {
        0 => POINTS_DEFAULT,
        points @ 2..=POINTS_MAX => points,
        _ => return Err(invalid("points", format!("use a number from 2 to {POINTS_MAX}"))),
    };
    let query = ChartQuery {
        since_ms,
        until_ms,
        points,
    };
    Ok((service(&message.namespace, &message.service)?, query))
}

fn namespace(text: &str) -> Result<NamespaceName, InvalidField> {
    if text.is_empty() {
        return Ok(NamespaceName::default());
    }
    NamespaceName::from_str(text).field("namespace")
}

fn service(namespace_text: &str, name: &str) -> Result<ServiceKey, InvalidField> {
    Ok(ServiceKey {
        namespace: namespace(namespace_text)?,
        service: name.parse::<ServiceName>().field("service")?,
    })
}

fn period(since: &str, until: &str, now_ms: u64) -> Result<(Option<u64>, u64), InvalidField> {
    let since_ms = time("since", since, now_ms)?;
    let until_ms = time("until", until, now_ms)?.unwrap_or(u64::MAX);
    if since_ms > Some(until_ms) {
        return Err(invalid("since", "it is later than until"));
    }
    Ok((since_ms, until_ms))
}

fn time(field: &str, text: &str, now_ms: u64) -> Result<Option<u64>, InvalidField> {
    if text.is_empty() {
        return Ok(None);
    }
    let parse = if field == "until" { parse_end_utc } else { parse_utc };
    // In the query of a URL, the `+` of an offset stands for a space.
    let with_offset = || {
        let (local, offset) = text.rsplit_once(' ')?;
        parse(&format!("{local}+{offset}"), now_ms).ok()
    };
    let at_ms = parse(text, now_ms).or_else(|error| with_offset().ok_or(error));
    at_ms.map(Some).field(field)
}

fn kinds(texts: &[String]) -> Result<Vec<String>, InvalidField> {
    let texts = texts.iter().flat_map(|text| text.split(',')).take(KINDS_MAX + 1);
    let texts: Vec<String> = texts.map(str::to_ascii_lowercase).collect();
    if texts.len() > KINDS_MAX {
        return Err(invalid("kinds", format!("the limit is {KINDS_MAX} words")));
    }
    let categories = Category::ALL.iter().copied().map(Category::as_str);
    let words: Vec<&str> = categories.chain(Kind::ALL.iter().copied().map(Kind::as_str)).collect();
    let are_known = texts
        .iter()
        .flat_map(|text| text.splitn(2, '/'))
        .all(|word| words.contains(&word));
    let found = are_known.then_some(texts);
    found.ok_or_else(|| invalid("kinds", format!("use one of {}", words.join(", "))))
}

fn address(text: &str) -> Result<Option<EventAddress>, InvalidValue> {
    if text.is_empty() {
        return Ok(None);
    }
    let (address, port) = match (Address::from_input(text), text.rsplit_once(':')) {
        (Err(_), Some((host, port))) => (Address::from_input(host)?, Some(port.parse()?)),
        (address, _) => (address?, None),
    };
    Ok(Some(EventAddress { address, port }))
}

/// Parses `REVISION.REST`.
fn page_token<T: FromStr>(token: &str) -> Result<Option<(Revision, T)>, InvalidField> {
    let parts = token.split_once('.');
    let parsed = parts.and_then(|(revision, rest)| Some((Revision::new(revision.parse().ok()?), rest.parse().ok()?)));
    if parsed.is_none() && !token.is_empty() {
        return Err(invalid("page_token", "use that of the previous page"));
    }
    Ok(parsed)
}

fn invalid(field: &str, problem: impl Into<String>) -> InvalidField {
    InvalidField::new(field, InvalidValue::new("value", problem))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use prost::Message;
    use quorate_fuzz::Fuzz;

    use super::*;

    /// 2026-01-02T00:00:00Z
    const NOW_MS: u64 = 1_767_312_000_000;

    const TIMES: [&str; 6] = [
        "24h",
        "2026-01-01T02:00:00 02:00",
        "2026-01-01",
        "2026-01-01T00:00:00Z",
        "2026-01-01T02:00:00+02:00",
        "1767225600000",
    ];

    #[test]
    fn times_are_ages_dates_or_milliseconds() {
        for text in TIMES {
            assert_eq!(
                time("since", text, NOW_MS).unwrap(),
                Some(NOW_MS - 86_400_000),
                "{text}"
            );
        }
        assert_eq!(period("1m", "2m", NOW_MS).unwrap_err().field(), "since");
        assert_eq!(period("", "soon", NOW_MS).unwrap_err().field(), "until");
    }

    #[test]
    fn addresses_may_have_a_port() {
        for text in ["10.0.0.1", "10.0.0.1:80", "fd00::1", "[fd00::1]:80", "db.example:80"] {
            assert_eq!(address(text).unwrap().unwrap().to_string(), text);
        }
    }

    #[test]
    fn unknown_kind_is_refused_with_the_known_ones() {
        assert_eq!(kinds(&["Lock,key/added".to_owned()]).unwrap(), ["lock", "key/added"]);
        let error = kinds(&["left".to_owned(), "lft".to_owned()]).unwrap_err();
        assert!(error.to_string().contains("use one of instance, "), "{error}");
    }

    fn fuzz<M: Message + Default + 'static>(name: &'static str, build: fn(String) -> M, is_valid: fn(&M) -> bool) {
        let valid = (0..TIMES.len()).prop_map(move |index| build(TIMES[index].to_owned()).encode_to_vec());
        Fuzz::new(name, valid).decodes(move |bytes| M::decode(bytes).is_ok_and(|message| is_valid(&message)));
    }

    #[test]
    fn damaged_timeline_requests_do_not_panic() {
        let list = |since| pb::ListEventsRequest {
            since,
            kinds: vec!["left".to_owned()],
            address: "[fd00::1]:80".to_owned(),
            page_token: "7.2".to_owned(),
            after_revision: Some(3),
            wait_ms: 10,
            ..pb::ListEventsRequest::default()
        };
        fuzz("ListEventsRequest", list, |it| events(it, NOW_MS).is_ok());
        let at = |time| pb::ResolveAtRequest {
            service: "web".to_owned(),
            time,
            page_token: "7.web-1".to_owned(),
            ..pb::ResolveAtRequest::default()
        };
        fuzz("ResolveAtRequest", at, |it| resolve_at(it, NOW_MS).is_ok());
        let counts = |until| pb::GetServiceChartRequest {
            service: "web".to_owned(),
            until,
            points: 2,
            ..pb::GetServiceChartRequest::default()
        };
        fuzz("GetServiceChartRequest", counts, |it| chart(it, NOW_MS).is_ok());
    }
}
