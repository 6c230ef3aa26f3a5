//! Derives the record of a log entry. It depends only on the entry, so all members derive the same.
//!
//! Each change of the [`Target`](crate::Target) of an instance has an event: earlier responses are computed by undoing
//! these events.

mod cluster;
mod instances;
mod keys;
mod services;
#[cfg(test)]
mod tests;

use std::borrow::Cow;

use ecow::EcoString;
use quorate_model::RoleName;
use quorate_state::{Sender, applied_entry::AppliedEntry};

use crate::record::{Author, Record};

/// The bytes of an explanation, which may list endpoints or the rules of a role.
const EXPLANATION_LEN_MAX: usize = 1_024;

/// The record of an entry, if it has events. If the entry has no time, the caller has to set `at_ms`.
pub fn derive(entry: &AppliedEntry) -> Option<Record> {
    let mut events = Vec::with_capacity(entry.changes.instances.len() + entry.services.len() + entry.keys.len());
    cluster::add_events(entry, &mut events);
    services::add_events(entry, &mut events);
    instances::add_events(entry, &mut events);
    events.extend(
        entry
            .keys
            .iter()
            .filter_map(|change| keys::event(change, entry.command.as_ref())),
    );
    keys::add_history_events(entry.command.as_ref(), &mut events);
    if events.is_empty() {
        return None;
    }
    for event in &mut events {
        shorten(&mut event.explanation, EXPLANATION_LEN_MAX);
    }
    let (token, name, team) = match (&entry.author.sender, entry.token.as_deref()) {
        (Some(Sender::Administrator), _) => (None, "administrator".into(), "admin".into()),
        (Some(Sender::Token(id)), Some(token)) => (Some(*id), token.description.clone().into(), team_of(token.roles())),
        (Some(Sender::Token(id)), None) => (Some(*id), EcoString::new(), EcoString::new()),
        (Some(Sender::Jwt(it)), _) => (Some(it.id()), it.to_string().into(), team_of(&it.team())),
        (None, _) => (None, EcoString::new(), EcoString::new()),
    };
    let address = entry.author.address;
    Some(Record {
        revision: entry.revision,
        at_ms: entry.wall_ms.unwrap_or(0),
        is_local_time: entry.wall_ms.is_none(),
        is_replayed: false,
        author: (entry.author.sender.is_some() || address.is_some()).then_some(Author { token, name, address }),
        team,
        events,
    })
}

fn team_of<'a>(roles: impl IntoIterator<Item = &'a RoleName>) -> EcoString {
    let mut team = EcoString::new();
    for role in roles {
        if !team.is_empty() {
            team.push(',');
        }
        team.push_str(role.as_str());
    }
    team
}

/// Cuts a text after about `len_max` bytes.
fn shorten(text: &mut Cow<'static, str>, len_max: usize) {
    if let Some(end) = (len_max..text.len()).find(|end| text.is_char_boundary(*end)) {
        *text = format!("{}…", &text[..end]).into();
    }
}

/// Appends the reason that a caller has given, unless it is empty.
fn with_reason(text: impl Into<Cow<'static, str>>, reason: &str) -> Cow<'static, str> {
    let text = text.into();
    if reason.is_empty() {
        text
    } else {
        format!("{text}: {reason}").into()
    }
}

/// The items with commas between them, or "none".
fn list(items: impl IntoIterator<Item = impl ToString>) -> String {
    let texts: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    if texts.is_empty() {
        "none".to_owned()
    } else {
        texts.join(", ")
    }
}
