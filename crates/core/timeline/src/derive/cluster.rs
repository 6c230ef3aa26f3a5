//! The events of the cluster: leaders, members, access control, quotas and settings.

use quorate_model::{MemberId, MemberLabel, Token, time_text::format_utc};
use quorate_state::{
    Command, ConsulCommand, LoginCommand, RecordedUse,
    applied_entry::{AppliedEntry, ExchangeCause, LeaderChange, MemberSummary, MembersChange},
};

use super::{list, with_reason};
use crate::record::{Category, Event, EventAddress, Kind, Subject};

pub(super) fn add_events(entry: &AppliedEntry, events: &mut Vec<Event>) {
    if let Some(from_ms) = entry.stepped_from_ms {
        let text = format!(
            "the time stepped back from {}: the clock of a leader was wrong",
            format_utc(from_ms)
        );
        events.push(Event {
            id: from_ms.to_string().parse().ok(),
            ..Event::new(Subject::Cluster, Category::Clock, Kind::Changed, text)
        });
    }
    if let Some(Command::RecordUse(RecordedUse::LateCommit(from_ms))) = &entry.command {
        let text = format!(
            "changes since {} waited for a quorum, and may have taken effect only now",
            format_utc(*from_ms)
        );
        events.push(Event {
            id: from_ms.to_string().parse().ok(),
            ..Event::new(Subject::Cluster, Category::Clock, Kind::Delayed, text)
        });
    }
    events.extend(entry.expired_tokens.iter().map(|token| of_expiry(token)));
    if entry.follows_restore {
        let text = "the cluster was restored from a backup";
        events.push(Event::new(Subject::Cluster, Category::Settings, Kind::Started, text));
    }
    events.extend(entry.leader.as_deref().map(of_leader));
    if let Some(members) = &entry.members {
        add_members(members, events);
    }
    events.extend(of_command(entry.command.as_ref().filter(|_| !entry.is_unchanged)));
}

fn of_expiry(token: &Token) -> Event {
    let text = format!("the token {} with the roles {} expired", token.id, list(token.roles()));
    let explanation = with_reason(text, token.description.as_str());
    Event::new(Subject::Cluster, Category::Access, Kind::Expired, explanation)
}

fn of_leader(change: &LeaderChange) -> Event {
    let id = change.leadership.leader;
    let term = change.leadership.term;
    let leader = change
        .member
        .as_ref()
        .map_or_else(|| MemberLabel::new(id.get(), None), label);
    let what = match &change.previous {
        Some(previous) if previous.id == id => "became the leader again".to_owned(),
        Some(previous) => format!("replaced member {} as the leader", label(previous)),
        None => "became the leader".to_owned(),
    };
    let cause = change.cause.map_or_default(|cause| cause.to_string());
    let explanation = with_reason(format!("member {leader} {what} in term {term}"), &cause);
    let event = Event::new(Subject::Cluster, Category::Leader, Kind::Elected, explanation);
    with_members(event, id, change.member.iter().chain(&change.previous))
}

fn add_members(change: &MembersChange, events: &mut Vec<Event>) {
    let mut add = |kind: Kind, member: &MemberSummary, old: Option<&MemberSummary>, what: &str| {
        let explanation = format!("member {} {what}", label(member));
        let event = Event::new(Subject::Cluster, Category::Member, kind, explanation);
        events.push(with_members(event, member.id, [member].into_iter().chain(old)));
    };
    for member in &change.after {
        let role = role_of(member);
        let peer = &member.peer_address;
        let client = &member.client_address;
        let old = change.before.iter().find(|old| old.id == member.id);
        let parts = [
            old.is_none().then(|| format!("joined as a {role} at {peer}")),
            old.filter(|old| role_of(old) != role)
                .map(|_| describe_exchange(change, member).unwrap_or_else(|| format!("became a {role}"))),
            old.filter(|old| old.zone != member.zone).map(|_| match &member.zone {
                Some(zone) => format!("is now in zone {zone}"),
                None => "has no zone any more".to_owned(),
            }),
            old.filter(|old| (&old.peer_address, &old.client_address) != (peer, client))
                .map(|_| format!("moved to {peer} for members and {client} for clients")),
            old.and_then(|old| old.name.as_ref())
                .filter(|name| Some(*name) != member.name.as_ref())
                .map(|name| format!("was renamed from {name}")),
            (member.replaces)
                .filter(|_| old.is_none_or(|old| old.replaces != member.replaces))
                .map(|id| format!("replaces member {id}")),
        ];
        let parts: Vec<String> = parts.into_iter().flatten().collect();
        if !parts.is_empty() {
            let kind = if old.is_some() { Kind::Changed } else { Kind::Added };
            add(kind, member, old, &parts.join(", and "));
        }
    }
    for old in &change.before {
        if change.after.iter().all(|member| member.id != old.id) {
            add(Kind::Removed, old, None, "was removed");
        }
    }
}

fn role_of(member: &MemberSummary) -> &'static str {
    match (member.is_voter, member.is_spare) {
        (true, _) => "voter",
        (false, true) => "spare",
        (false, false) => "learner",
    }
}

/// Describes the new role of `member`, if the leader has exchanged a voter for a spare.
fn describe_exchange(change: &MembersChange, member: &MemberSummary) -> Option<String> {
    let cause = match change.exchange? {
        ExchangeCause::Silent => "was silent for too long",
        ExchangeCause::Spread => "was in a zone with too many voters",
        ExchangeCause::LowDisk => "was short of disk space for too long",
    };
    if member.is_spare {
        return Some(format!("became a spare: it {cause}"));
    }
    let has_voted = |id| change.before.iter().any(|old| old.id == id && old.is_voter);
    let replaced = change.after.iter().find(|it| it.is_spare && has_voted(it.id))?;
    Some(format!("became a voter: member {} {cause}", label(replaced)))
}

fn label(member: &MemberSummary) -> MemberLabel {
    MemberLabel::new(member.id.get(), member.name.as_ref())
}

/// Sets the id of an event, and adds the addresses of `members`.
fn with_members<'a>(mut event: Event, id: MemberId, members: impl Iterator<Item = &'a MemberSummary>) -> Event {
    event.id = id.to_string().parse().ok();
    for address in members.flat_map(|member| [&member.client_address, &member.peer_address]) {
        event.add_address(EventAddress {
            address: address.host().clone(),
            port: Some(address.port()),
        });
    }
    event
}

/// Logins and logouts are as frequent as registrations, and only the audit has them.
fn of_login(command: &LoginCommand) -> Option<Event> {
    let (kind, text) = match command {
        LoginCommand::SetIssuer(name, _) => (Kind::Changed, format!("the issuer {name} was set")),
        LoginCommand::DeleteIssuer(name) => (Kind::Removed, format!("the issuer {name} was deleted")),
        LoginCommand::SetKeys(name, _, Ok(_)) => (Kind::Changed, format!("the keys of the issuer {name} were fetched")),
        LoginCommand::SetKeys(name, _, Err(problem)) => {
            let text = format!("the keys of the issuer {name} cannot be fetched: {problem}");
            (Kind::Changed, text)
        }
        LoginCommand::SetBlocked(block, is_blocked) => {
            let what = if *is_blocked { "blocked" } else { "unblocked" };
            let text = format!("the subject {} of {} was {what}", block.subject(), block.issuer());
            (Kind::Changed, text)
        }
        LoginCommand::LogIn(..) | LoginCommand::LogOut(_) => return None,
    };
    Some(Event::new(Subject::Cluster, Category::Access, kind, text))
}

fn of_command(command: Option<&Command>) -> Option<Event> {
    let of_token = |token: &Token, what: &str| {
        let text = format!(
            "the token {} was {what} with the roles {}",
            token.id,
            list(token.roles())
        );
        (
            Category::Access,
            Kind::Added,
            with_reason(text, token.description.as_str()).into_owned(),
        )
    };
    let (category, kind, explanation) = match command {
        Some(Command::RaiseFeatureLevel { level, .. }) => {
            let text = format!("the feature level was raised to {level}");
            (Category::Settings, Kind::Changed, text)
        }
        Some(Command::SetStoreSize(size)) => {
            let text = format!("the size of the key store was set to {} bytes", size.get());
            (Category::Settings, Kind::Changed, text)
        }
        Some(Command::SetQuota(pattern, limits)) if limits.is_empty() => {
            let text = format!("the quota of {pattern} was removed");
            (Category::Quota, Kind::Removed, text)
        }
        Some(Command::SetQuota(pattern, limits)) => {
            let text = format!("the quota of {pattern} was set to {limits}");
            (Category::Quota, Kind::Changed, text)
        }
        Some(Command::SetEnforcement { enforced }) => {
            let text = format!("access control was turned {}", if *enforced { "on" } else { "off" });
            (Category::Access, Kind::Changed, text)
        }
        Some(Command::SetRole { role } | Command::SetRoleIf(role, _)) => {
            let text = format!(
                "the role {} was set with the rules: {}",
                role.name(),
                list(role.rules())
            );
            (Category::Access, Kind::Changed, text)
        }
        Some(Command::DeleteRole { name }) => (Category::Access, Kind::Removed, format!("the role {name} was deleted")),
        Some(Command::CreateToken { token }) => of_token(token, "created"),
        Some(Command::RevokeToken { id }) => (Category::Access, Kind::Removed, format!("the token {id} was revoked")),
        Some(Command::Login(command)) => return of_login(command),
        Some(Command::Consul(command)) => {
            let ConsulCommand::ImportToken(token, _) = &**command else {
                return None;
            };
            of_token(token, "imported")
        }
        _ => return None,
    };
    Some(Event::new(Subject::Cluster, category, kind, explanation))
}
