//! Names of members, and their use in commands and messages.
//!
//! Ids follow the order of joins, so the host `node-3` can be member 2. The membership has the names, so that every
//! member knows those of dead members. They need not be unique: a replacement usually has the name of its predecessor.
//! The APIs take only ids, which are never reused, so that a repeated request cannot reach a successor.

use std::{collections::BTreeMap, fmt, str::FromStr};

use ecow::EcoString;

use crate::{InvalidValue, MemberId, limits::SHORT_NAME_LEN_MAX};

const WHAT: &str = "member name";

/// The name of a member, by default that of its host. It is never a number, which would be an id. Several members can
/// have the same name, such as a member and its replacement.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MemberName(EcoString);

/// A member, as an operator specifies it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MemberRef {
    /// The member with this id.
    Id(MemberId),
    /// The only member with this name.
    Name(MemberName),
}

/// Displays a member in messages: `2 (node-3)`, or `2` if its name is unknown.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberLabel {
    id: u64,
    name: Option<MemberName>,
}

/// The names of the members that have one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MemberNames(BTreeMap<MemberId, MemberName>);

// === impl MemberName ===

impl MemberName {
    /// Derives a valid name from any host name.
    pub fn from_host_name(host: &str) -> Self {
        let valid = host.trim().chars().map(|c| if is_allowed(c) { c } else { '-' });
        let valid: String = valid.collect();
        // The id of a container may consist of digits.
        let prefix = if is_number(&valid) { "host-" } else { "" };
        Self(prefix.chars().chain(valid.chars()).take(SHORT_NAME_LEN_MAX).collect())
    }

    /// The text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for MemberName {
    type Err = InvalidValue;

    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        if text.len() > SHORT_NAME_LEN_MAX || is_number(text) || !text.chars().all(is_allowed) {
            let problem = format!("use 1–{SHORT_NAME_LEN_MAX} characters of A-Z a-z 0-9 . _ -, and not only digits");
            return Err(InvalidValue::new(WHAT, problem));
        }
        Ok(Self(text.into()))
    }
}

impl fmt::Display for MemberName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

fn is_allowed(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-')
}

/// Also true for an empty text.
fn is_number(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit())
}

// === impl MemberRef ===

impl FromStr for MemberRef {
    type Err = InvalidValue;

    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        let text = text.trim();
        if is_number(text.strip_prefix(['+', '-']).unwrap_or(text)) {
            return text.parse().map(Self::Id);
        }
        text.parse().map(Self::Name)
    }
}

// === impl MemberLabel ===

impl MemberLabel {
    /// The label of the member `id`.
    pub fn new(id: u64, name: Option<&MemberName>) -> Self {
        let name = name.cloned();
        Self { id, name }
    }

    /// The id.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// The name, if it is known.
    pub fn name(&self) -> Option<&str> {
        self.name.as_ref().map(MemberName::as_str)
    }
}

impl fmt::Display for MemberLabel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.name {
            Some(name) => write!(f, "{} ({name})", self.id),
            None => self.id.fmt(f),
        }
    }
}

// === impl MemberNames ===

impl MemberNames {
    /// The name of the member `id`.
    pub fn get(&self, id: MemberId) -> Option<&MemberName> {
        self.0.get(&id)
    }

    /// The members and their names, ordered by id.
    pub fn iter(&self) -> impl Iterator<Item = (MemberId, &MemberName)> {
        self.0.iter().map(|(id, name)| (*id, name))
    }

    /// Whether no member has a name. Clusters record names from feature level 3 on.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The members with this name, in any letter case. If there are none, those with this name and a domain.
    pub fn matching(&self, name: &MemberName) -> Vec<MemberId> {
        let matching = |part: fn(&str) -> &str| {
            let matching = self
                .iter()
                .filter(|(_, other)| part(&other.0).eq_ignore_ascii_case(&name.0));
            matching.map(|(id, _)| id).collect::<Vec<_>>()
        };
        let exact = matching(|whole| whole);
        if exact.is_empty() {
            return matching(|whole| whole.split_once('.').map_or(whole, |(host, _)| host));
        }
        exact
    }

    /// The only member with this name. The error lists the members to choose from.
    pub fn find(&self, name: &MemberName) -> Result<MemberId, InvalidValue> {
        let list = |ids: &[MemberId]| {
            let labels = ids
                .iter()
                .map(|id| MemberLabel::new(id.get(), self.get(*id)).to_string());
            labels.collect::<Vec<_>>().join(", ")
        };
        let problem = match self.matching(name).as_slice() {
            [id] => return Ok(*id),
            [] if self.is_empty() => "members have no names before `quorate upgrade finish`: use the id".to_owned(),
            [] => {
                let all: Vec<MemberId> = self.0.keys().copied().collect();
                format!("no member is named {name}; the members are {}", list(&all))
            }
            several => format!("the members {} have the same name: use the id", list(several)),
        };
        Err(InvalidValue::new(WHAT, problem))
    }
}

impl FromIterator<(MemberId, MemberName)> for MemberNames {
    fn from_iter<I: IntoIterator<Item = (MemberId, MemberName)>>(names: I) -> Self {
        Self(names.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn every_host_name_gives_a_valid_name(host in "[0-9]{0,70}|.{0,70}") {
            let name = MemberName::from_host_name(&host);
            prop_assert_eq!(name.as_str().parse(), Ok(name.clone()));
        }
    }

    #[test]
    fn digits_are_an_id_and_other_texts_a_name() {
        assert_eq!("3".parse(), Ok(MemberRef::Id(3.try_into().unwrap())));
        assert_eq!("3a".parse(), Ok(MemberRef::Name("3a".parse().unwrap())));
        for invalid in ["", "0", "-1", "99999999999999999999", "a b", "a\u{1b}"] {
            assert!(invalid.parse::<MemberRef>().is_err(), "{invalid}");
        }
    }

    #[test]
    fn name_must_belong_to_exactly_one_member() {
        let names =
            [(1, "a.example"), (2, "b"), (4, "B")].map(|(id, name)| (id.try_into().unwrap(), name.parse().unwrap()));
        let names = MemberNames::from_iter(names);
        let find = |name: &str| names.find(&name.parse().unwrap()).map_err(|error| error.to_string());
        assert_eq!(find("A"), Ok(MemberId::FIRST));
        assert!(find("b").unwrap_err().contains("2 (b), 4 (B) have the same name"));
        assert!(
            find("c")
                .unwrap_err()
                .contains("the members are 1 (a.example), 2 (b), 4 (B)")
        );
    }
}
