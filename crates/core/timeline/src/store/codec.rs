//! Converts between records and rows.
//!
//! Enums are stored as words, and decoding ignores trailing bytes. So a later release can add kinds and append fields.

use std::net::IpAddr;

use quorate_model::{Address, AddressKind, Endpoint, Port, ResolveRule, ServiceKey, TokenId, Weight, keys::Key};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{
    Position, Selection,
    frame::{Builder, Input, Output, Row, Tag},
    scan::Matcher,
};
use crate::{Author, Category, Event, EventAddress, Kind, Record, Subject, Target};

// The types of subjects.
const CLUSTER: u64 = 0;
const NAMESPACE: u64 = 1;
const SERVICE: u64 = 2;
const KEY: u64 = 3;

const RULES: [ResolveRule; 7] = [
    ResolveRule::Filter,
    ResolveRule::Zone,
    ResolveRule::Health,
    ResolveRule::Lease,
    ResolveRule::Availability,
    ResolveRule::Override,
    ResolveRule::Guard,
];

/// Encodes records, and reuses its buffers.
#[derive(Default)]
pub(super) struct Encoder {
    head: Vec<u8>,
    common: Vec<u8>,
    event: Vec<u8>,
}

impl Encoder {
    /// Adds a row for each event, and returns the cost of the rows.
    pub(super) fn encode(&mut self, record: &Record, builder: &mut Builder) -> u64 {
        self.head.clear();
        put_head(&mut self.head, record);
        let mut position = Position::first_of(record.revision);
        let team = short_hash(&record.team, 0);
        let mut cost = 0;
        for run in record.events.chunk_by(have_same_common) {
            self.common.clear();
            put_common(&mut self.common, &run[0]);
            let tag = event_tag(&run[0]);
            for (index, event) in run.iter().enumerate() {
                self.event.clear();
                put_event(&mut self.event, event);
                let row = Row {
                    position,
                    at_ms: record.at_ms,
                    team,
                    tag,
                    head: &self.head,
                    common: &self.common,
                    event: &self.event,
                    ends_run: index + 1 == run.len(),
                };
                builder.push(&row);
                cost += row.cost();
                position = position.next();
            }
        }
        cost
    }
}

fn event_tag(event: &Event) -> Tag {
    if event.category == Category::Clock {
        return clock_tag();
    }
    let (class, namespace, name) = parts(&event.subject);
    tag(class, namespace, name)
}

pub(super) fn clock_tag() -> Tag {
    tag(CLUSTER, "", "clock")
}

pub(super) fn service_tag(key: &ServiceKey) -> Tag {
    tag(SERVICE, key.namespace.as_str(), key.service.as_str())
}

/// The scope of the services of a namespace.
pub(super) fn service_scope(namespace: &str) -> u32 {
    tag(SERVICE, namespace, "").scope
}

pub(super) fn matcher(selection: &Selection) -> Matcher {
    let cluster = tag(CLUSTER, "", "");
    match selection {
        Selection::All => Matcher::All,
        Selection::OnlyService(key) => Matcher::Subjects([service_tag(key); 3]),
        Selection::Clock => Matcher::Subjects([clock_tag(); 3]),
        Selection::Namespace(namespace) => {
            let scope = |class| tag(class, namespace.as_str(), "").scope;
            Matcher::Scopes([scope(SERVICE), scope(KEY), scope(NAMESPACE), cluster.scope])
        }
        Selection::Service(ServiceKey { namespace, service }) => Matcher::Subjects([
            tag(SERVICE, namespace.as_str(), service.as_str()),
            tag(NAMESPACE, namespace.as_str(), ""),
            cluster,
        ]),
    }
}

/// The exact test, because hashes can collide.
pub(super) fn is_selected(selection: &Selection, subject: &Subject) -> bool {
    match (selection, subject) {
        (Selection::OnlyService(key), _) => matches!(subject, Subject::Service(service) if service == key),
        (Selection::All, _) | (_, Subject::Cluster) => true,
        (Selection::Namespace(namespace), _) => subject.namespace() == Some(namespace),
        (Selection::Service(key), Subject::Service(service)) => key == service,
        (Selection::Service(key), Subject::Namespace(namespace)) => key.namespace == *namespace,
        (Selection::Service(_), Subject::Key(_)) | (Selection::Clock, _) => false,
    }
}

/// The record of a row, without events.
pub(super) fn decode_head(row: &Row<'_>) -> Option<Record> {
    let input = &mut Input(row.head);
    let flags = input.number()?;
    Some(Record {
        revision: row.position.revision,
        at_ms: row.at_ms,
        is_local_time: flags & 1 != 0,
        is_replayed: flags & 2 != 0,
        team: text(input)?.into(),
        author: optional(input, author).ok()?,
        events: Vec::new(),
    })
}

pub(super) fn decode_event(common: &[u8], event: &[u8]) -> Option<Event> {
    let common = &mut Input(common);
    let input = &mut Input(event);
    let subject = subject(common)?;
    // The category determines the readers of the cluster's events, so an unknown one becomes the most restricted.
    let unknown = if subject == Subject::Cluster {
        Category::Access
    } else {
        Category::Settings
    };
    Some(Event {
        subject,
        category: Category::parse(text(common)?).unwrap_or(unknown),
        kind: Kind::parse(text(common)?).unwrap_or(Kind::Changed),
        id: optional(input, name).ok()?,
        addresses: (0..input.number()?)
            .map(|_| event_address(input))
            .collect::<Option<_>>()?,
        rule: text(common).map(|word| RULES.into_iter().find(|rule| rule.as_str() == word))?,
        explanation: text(common)?.to_owned().into(),
        before: optional(input, target).ok()?,
        after: optional(input, target).ok()?,
    })
}

fn parts(subject: &Subject) -> (u64, &str, &str) {
    match subject {
        Subject::Cluster => (CLUSTER, "", ""),
        Subject::Namespace(namespace) => (NAMESPACE, namespace.as_str(), ""),
        Subject::Service(key) => (SERVICE, key.namespace.as_str(), key.service.as_str()),
        Subject::Key(key) => (KEY, key.namespace.as_str(), key.name.as_str()),
    }
}

fn tag(class: u64, namespace: &str, name: &str) -> Tag {
    let scope = short_hash(namespace, class);
    let subject = xxh3_64_with_seed(name.as_bytes(), scope.into());
    Tag { scope, subject }
}

fn short_hash(text: &str, seed: u64) -> u32 {
    (xxh3_64_with_seed(text.as_bytes(), seed) >> 32) as u32
}

// === Encoding ===

fn put_head(output: &mut Vec<u8>, record: &Record) {
    output.put_number(u64::from(record.is_local_time) | (u64::from(record.is_replayed) << 1));
    put_text(output, record.team.as_str());
    put_optional(output, record.author.as_ref(), |output, author| {
        put_optional(output, author.token.map(TokenId::get), Output::put_number);
        put_text(output, author.name.as_str());
        put_optional(output, author.address.map(Address::from).as_ref(), put_address);
    });
}

/// Compares the fields that [`put_common`] encodes.
fn have_same_common(one: &Event, other: &Event) -> bool {
    (one.category, one.kind, one.rule) == (other.category, other.kind, other.rule)
        && one.subject == other.subject
        && one.explanation == other.explanation
}

fn put_common(output: &mut Vec<u8>, event: &Event) {
    let (class, namespace, name) = parts(&event.subject);
    output.put_number(class);
    for word in [namespace, name, event.category.as_str(), event.kind.as_str()] {
        put_text(output, word);
    }
    put_text(output, event.rule.map_or("", ResolveRule::as_str));
    output.put_bytes(event.explanation.as_bytes());
}

fn put_event(output: &mut Vec<u8>, event: &Event) {
    put_optional(output, event.id.as_ref(), put_text);
    output.put_number(event.addresses.len() as u64);
    for EventAddress { address, port } in &event.addresses {
        put_address(output, address);
        put_optional(output, port.map(|port| u64::from(port.get())), Output::put_number);
    }
    put_optional(output, event.before.as_ref(), put_target);
    put_optional(output, event.after.as_ref(), put_target);
}

fn put_target(output: &mut Vec<u8>, target: &Target) {
    put_optional(output, target.endpoint.as_ref(), |output, endpoint| {
        put_address(output, &endpoint.address);
        output.put_number(endpoint.port.get().into());
        put_optional(output, endpoint.protocol.as_ref(), put_text);
    });
    put_optional(output, target.version.as_ref(), put_text);
    put_optional(output, target.zone.as_ref(), put_text);
    output.put_number(target.weight.get().into());
}

fn put_address(output: &mut Vec<u8>, address: &Address) {
    match address.kind() {
        AddressKind::Host(host) => {
            output.push(0);
            put_text(output, host.as_str());
        }
        AddressKind::Ip(IpAddr::V4(ip)) => {
            output.push(4);
            output.extend(ip.octets());
        }
        AddressKind::Ip(IpAddr::V6(ip)) => {
            output.push(6);
            output.extend(ip.octets());
        }
    }
}

fn put_text(output: &mut Vec<u8>, text: impl AsRef<str>) {
    output.put_bytes(text.as_ref().as_bytes());
}

fn put_optional<T>(output: &mut Vec<u8>, value: Option<T>, put: impl FnOnce(&mut Vec<u8>, T)) {
    output.push(value.is_some().into());
    if let Some(value) = value {
        put(output, value);
    }
}

// === Decoding ===

fn author(input: &mut Input<'_>) -> Option<Author> {
    Some(Author {
        token: optional(input, |input| TokenId::try_from(input.number()?).ok()).ok()?,
        name: text(input)?.into(),
        address: optional(input, |input| address(input)?.ip()).ok()?,
    })
}

fn subject(input: &mut Input<'_>) -> Option<Subject> {
    let class = input.number()?;
    let namespace = text(input)?;
    let name = text(input)?;
    Some(match class {
        CLUSTER => Subject::Cluster,
        NAMESPACE => Subject::Namespace(namespace.parse().ok()?),
        SERVICE => Subject::Service(ServiceKey {
            namespace: namespace.parse().ok()?,
            service: name.parse().ok()?,
        }),
        KEY => Subject::Key(Key::new(namespace.parse().ok()?, name.parse().ok()?)),
        _ => return None,
    })
}

fn target(input: &mut Input<'_>) -> Option<Target> {
    Some(Target {
        endpoint: optional(input, endpoint).ok()?,
        version: optional(input, name).ok()?,
        zone: optional(input, name).ok()?,
        weight: Weight::new(input.number()?.try_into().ok()?),
    })
}

fn endpoint(input: &mut Input<'_>) -> Option<Endpoint> {
    Some(Endpoint {
        address: address(input)?,
        port: port(input)?,
        protocol: optional(input, name).ok()?,
    })
}

fn event_address(input: &mut Input<'_>) -> Option<EventAddress> {
    Some(EventAddress {
        address: address(input)?,
        port: optional(input, port).ok()?,
    })
}

fn address(input: &mut Input<'_>) -> Option<Address> {
    match input.number()? {
        0 => name(input),
        4 => Some(IpAddr::from(input.array::<4>()?).into()),
        6 => Some(IpAddr::from(input.array::<16>()?).into()),
        _ => None,
    }
}

fn port(input: &mut Input<'_>) -> Option<Port> {
    Port::try_from(u16::try_from(input.number()?).ok()?).ok()
}

fn name<T: std::str::FromStr>(input: &mut Input<'_>) -> Option<T> {
    text(input)?.parse().ok()
}

fn text<'a>(input: &mut Input<'a>) -> Option<&'a str> {
    str::from_utf8(input.bytes()?).ok()
}

fn optional<T>(input: &mut Input<'_>, read: impl FnOnce(&mut Input<'_>) -> Option<T>) -> Result<Option<T>, ()> {
    if input.number().ok_or(())? == 0 {
        return Ok(None);
    }
    read(input).map(Some).ok_or(())
}
