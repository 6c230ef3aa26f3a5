//! Reduces the name in a query to the words that the catalog has, without parsing the query.
//!
//! The invented names of a flood have few patterns, such as `*.web.service.consul`, and an existing name has its own.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use quorate_registry::domain_name::{Selection, with_underscores};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{labels::wanted_labels, message::HEADER_LEN, name::NAME_LEN_MAX, name_list::ListedName};

/// The words that have a meaning in any catalog.
const KEYWORDS: [&str; 13] = [
    "addr", "consul", "node", "ns", "origin", "query", "quorate", "service", "tag", "tcp", "udp", "version", "zone",
];

/// Only the last words of a name count, so that a long name costs little more than its reception.
const WORDS_MAX: usize = 24;

/// The default is the pattern of malformed names.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) struct NamePattern {
    hash: u64,
    /// Whether the pattern has no wildcard, and so stands for one name.
    pub(crate) is_exact: bool,
    /// Whether the lists have that name. Clients can invent any number of other exact patterns.
    pub(crate) is_listed: bool,
    /// Whether the name may stand for a template, whose names no list has.
    pub(crate) is_query: bool,
}

fn is_separator(byte: u8) -> bool {
    byte.is_ascii() && !byte.is_ascii_alphanumeric()
}

/// Part of the protocol between members.
#[expect(clippy::cast_possible_truncation, reason = "any 32 bits of a hash will do")]
fn digest(word: &[u8]) -> u32 {
    xxh3_64_with_seed(word, 1) as u32
}

/// The hashes of the words of a text, for the lists of names.
pub(crate) fn word_digests(text: &str) -> Vec<u32> {
    let text = text.as_bytes().to_ascii_lowercase();
    text.rsplit(|byte| is_separator(*byte))
        .take(WORDS_MAX)
        .map(digest)
        .collect()
}

/// The name in lower case, with a dot after each label.
fn read_name<'a>(encoded: &[u8], buffer: &'a mut [u8; NAME_LEN_MAX]) -> Option<&'a [u8]> {
    let mut at = 0;
    while let len @ 1.. = *encoded.get(at)? {
        let end = at + usize::from(len);
        *buffer.get_mut(end)? = b'.';
        buffer[at..end].copy_from_slice(encoded.get(at + 1..=end)?);
        at = end + 1;
    }
    buffer[..at].make_ascii_lowercase();
    Some(&buffer[..at])
}

fn reverse_address(name: &str) -> Option<IpAddr> {
    if let Some(reversed) = name.strip_suffix(".in-addr.arpa.") {
        return Some(reversed.parse::<Ipv4Addr>().ok()?.to_bits().to_le_bytes().into());
    }
    let (labels, _) = name
        .strip_suffix("ip6.arpa.")
        .filter(|it| it.len() == 64)?
        .as_bytes()
        .as_chunks();
    let bits = labels.iter().try_rfold(0, |bits, &[digit, dot]| {
        Some(bits << 4 | u128::from(char::from(digit).to_digit(16).filter(|_| dot == b'.')?))
    });
    Some(Ipv6Addr::from_bits(bits?).into())
}

/// Whether a name in one of the usual forms exists. Unlike the parser, this tries at most two readings.
fn is_plain_name(name: &[u8], datacenter: &str, exists: impl Fn(ListedName<'_>) -> bool) -> Option<bool> {
    let name = str::from_utf8(name).ok()?;
    let labels: Vec<_> = name.split_terminator('.').collect();
    let has_instances = |labels| {
        Selection::parse(labels).is_some_and(|(_, it)| {
            exists(ListedName::Service(it.namespace.as_str(), it.service.as_str()))
                && wanted_labels(&it).all(|label| exists(ListedName::Label(&it.key(), label)))
        })
    };
    let labels = match *labels {
        [ref labels @ .., origin, "origin", "quorate"] if exists(ListedName::Origin(origin)) => {
            return Some(has_instances(labels));
        }
        [ref labels @ .., "quorate"] => return Some(has_instances(labels)),
        [ref labels @ .., last, "consul"]
            if last == datacenter || last != "service" && exists(ListedName::Origin(last)) =>
        {
            labels
        }
        [ref labels @ .., "consul"] => labels,
        _ => return None,
    };
    let has_tag = |service: &str, tag: Option<&str>| {
        exists(ListedName::Service("default", service))
            && tag.is_none_or(|tag| Selection::new(service).is_some_and(|it| exists(ListedName::Label(&it.key(), tag))))
    };
    let (kind, names) = labels.split_last()?;
    let (text, tag) = with_underscores(names).unwrap_or_else(|| (names.join("."), None));
    Some(match *kind {
        "query" => exists(ListedName::Query(&text)),
        "node" => exists(ListedName::Host(&text)),
        "service" => {
            has_tag(&text, tag)
                || tag.is_none()
                    && text
                        .rsplit_once('.')
                        .is_some_and(|(tag, service)| has_tag(service, Some(tag)))
        }
        _ => false,
    })
}

impl NamePattern {
    /// `is_listed` searches the lists of names.
    pub(crate) fn of(message: &[u8], datacenter: &str, is_listed: impl Fn(u32) -> bool) -> Option<Self> {
        let (encoded, mut buffer) = (message.get(HEADER_LEN..)?, [0; NAME_LEN_MAX]);
        let name = read_name(encoded, &mut buffer)?;
        if name.ends_with(b".arpa.") {
            let host = ListedName::Host(&reverse_address(str::from_utf8(name).ok()?)?.to_string()).digest();
            return is_listed(host).then_some(Self {
                hash: host.into(),
                is_exact: true,
                is_listed: true,
                is_query: false,
            });
        }
        let is_known = |word: &[u8]| {
            KEYWORDS.iter().any(|it| it.as_bytes() == word)
                || datacenter
                    .as_bytes()
                    .split(|byte| is_separator(*byte))
                    .any(|it| it == word)
                || is_listed(digest(word))
        };
        let (mut hash, mut is_exact, mut follows_wildcard) = (0, true, false);
        let mut parts = name.split_inclusive(|byte| is_separator(*byte)).rev();
        for part in parts.by_ref().take(WORDS_MAX) {
            if part == b"_" || is_known(part.split_last()?.1) {
                (hash, follows_wildcard) = (xxh3_64_with_seed(part, hash), false);
            } else if !follows_wildcard {
                (hash, is_exact, follows_wildcard) = (xxh3_64_with_seed(&[], hash), false, true);
            }
        }
        is_exact &= parts.next().is_none();
        let is_listed = is_exact && is_plain_name(name, datacenter, |it| is_listed(it.digest())) == Some(true);
        Some(Self {
            hash,
            is_exact,
            is_listed,
            is_query: name.rsplit(|byte| *byte == b'.').take(4).any(|label| label == b"query"),
        })
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use proptest::prelude::*;
    use quorate_fuzz::Fuzz;

    use super::*;
    use crate::name::encode;

    fn message(name: &str) -> Vec<u8> {
        [vec![0; HEADER_LEN], encode(name).unwrap()].concat()
    }

    pub(crate) fn pattern(name: &str) -> NamePattern {
        let listed = [
            word_digests("Web-API geo-"),
            vec![
                ListedName::Host("10.0.0.1").digest(),
                ListedName::Host("::1").digest(),
                ListedName::Service("default", "web").digest(),
                ListedName::Label(&Selection::new("web").unwrap().key(), "geo").digest(),
            ],
        ]
        .concat();
        NamePattern::of(&message(name), "eu-1", |hash| listed.contains(&hash)).unwrap_or_default()
    }

    #[test]
    fn only_names_that_differ_in_unknown_words_or_in_case_share_a_pattern() {
        let mut seen = Vec::new();
        for (one, other, is_exact) in [
            ("web-api.service.consul", "WEB-api.Service.consul", true),
            ("web.api.service.consul", "WEB.api.service.consul", true),
            ("_web._tcp.service.eu-1.consul", "_web._TCP.service.EU-1.consul", true),
            ("geo-web.query.consul", "geo-WEB.query.consul", true),
            ("1.0.0.10.in-addr.arpa", "1.0.0.10.in-addr.ARPA", true),
            ("x1.service.consul", "a-b.c.service.consul", false),
            ("x1.web.service.consul", "x2.web.service.consul", false),
            ("geo-x1.query.consul", "geo-x2-y.query.consul", false),
            ("2.0.0.10.in-addr.arpa", "0.10.in-addr.arpa", false),
        ] {
            assert_eq!(
                (pattern(one), pattern(one).is_exact),
                (pattern(other), is_exact),
                "{one}"
            );
            assert!(!seen.contains(&pattern(one)), "{one}");
            seen.push(pattern(one));
        }
    }

    #[test]
    fn other_combinations_of_known_words_are_not_listed() {
        for name in [
            "web.service.consul",
            "_web._tcp.service.eu-1.consul",
            "geo.web.service.consul",
            "_web._geo.service.consul",
            "web.service.geo.tag.quorate",
            &format!("1.{}ip6.arpa", "0.".repeat(31)),
        ] {
            assert!(pattern(name).is_listed, "{name}");
        }
        for name in [
            "web-web.service.consul",
            "api.web.service.consul",
            "web.service.api.ns.quorate",
            "web.service.api.zone.quorate",
        ] {
            assert!(pattern(name).is_exact && !pattern(name).is_listed, "{name}");
        }
    }

    #[test]
    fn fuzzed_messages_cause_no_panic() {
        let messages = "([a-c_-]{1,60}\\.){1,4}consul".prop_map(|name| message(&name));
        Fuzz::new("NamePattern::of", messages).decodes(|bytes| NamePattern::of(bytes, "dc1", |_| true).is_some());
    }
}
