//! Propagation of a write.

use quorate_model::{MemberId, Owner, Revision, SessionId};
use quorate_proto::{
    cluster,
    convert::{FieldContext as _, InvalidField},
    registry::{self as pb, propagation as parts},
};

use super::parse::{parse_list, parse_optional};
use crate::ClusterResponse;

/// The propagation of a write to members and watching clients. Members and sessions that are not listed as laggards
/// have applied the write.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Propagation {
    /// Members and sessions that have not applied the write: at most the first 10,000.
    pub laggards: Vec<Laggard>,
    /// The number of all laggards, listed or not.
    pub laggard_count: u32,
    /// The number of sessions that have acknowledged the write.
    pub acknowledged_count: u32,
    /// Members and sessions that were out of reach for so long that the write no longer waited for them.
    pub skipped: Vec<Laggard>,
}

/// A member or a watching session that has not applied a write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Laggard {
    /// The member, or the one that serves the session.
    pub member: MemberId,
    /// The session. Absent if the member itself is the reason.
    pub session: Option<LaggingSession>,
    /// A description of the problem.
    pub problem: String,
}

/// A watching client that has not acknowledged a write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LaggingSession {
    /// The client id, if the client has set one.
    pub client: Option<Owner>,
    /// The session id, if the client has sent one.
    pub session: Option<SessionId>,
    /// Its network address.
    pub address: String,
    /// The last revision that it has acknowledged.
    pub acknowledged: Revision,
    /// Whether its stream is connected.
    pub connected: bool,
}

// === impl Propagation ===

impl Propagation {
    /// Whether all members and watchers have applied the write.
    pub fn is_complete(&self) -> bool {
        self.laggard_count == 0 && self.laggards.is_empty()
    }
}

impl TryFrom<pb::Propagation> for Propagation {
    type Error = InvalidField;

    fn try_from(message: pb::Propagation) -> Result<Self, InvalidField> {
        Ok(Self {
            laggards: parse_list("laggards", message.laggards)?,
            laggard_count: message.laggard_count,
            acknowledged_count: message.acknowledged_count,
            skipped: parse_list("skipped", message.skipped)?,
        })
    }
}

impl TryFrom<cluster::AwaitPropagationResponse> for ClusterResponse<Propagation> {
    type Error = InvalidField;

    fn try_from(message: cluster::AwaitPropagationResponse) -> Result<Self, InvalidField> {
        let propagation = parse_optional("propagation", message.propagation)?;
        let missing = || InvalidField::missing("propagation", "the result of the barrier");
        Self::new(message.header, propagation.ok_or_else(missing)?)
    }
}

impl TryFrom<parts::Laggard> for Laggard {
    type Error = InvalidField;

    fn try_from(message: parts::Laggard) -> Result<Self, InvalidField> {
        Ok(Self {
            member: message.member_id.try_into().field("member_id")?,
            session: parse_optional("session", message.session)?,
            problem: message.problem,
        })
    }
}

impl TryFrom<parts::Session> for LaggingSession {
    type Error = InvalidField;

    fn try_from(message: parts::Session) -> Result<Self, InvalidField> {
        let client = Some(message.client_id).filter(|client| !client.is_empty());
        Ok(Self {
            client: client.map(Owner::try_from).transpose().field("client_id")?,
            session: SessionId::try_from(message.session_id).ok(),
            address: message.address,
            acknowledged: Revision::new(message.acknowledged_revision),
            connected: message.connected,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn laggard_with(client_id: &str, session_id: u64) -> parts::Laggard {
        parts::Laggard {
            member_id: 2,
            session: Some(parts::Session {
                client_id: client_id.to_owned(),
                session_id,
                address: "10.0.0.7:4711".to_owned(),
                acknowledged_revision: 41,
                connected: true,
            }),
            problem: "why".to_owned(),
        }
    }

    fn parse(message: Option<pb::Propagation>) -> Result<Option<Propagation>, InvalidField> {
        parse_optional("propagation", message)
    }

    #[test]
    fn laggards_are_parsed_as_they_were_encoded() {
        let message = pb::Propagation {
            laggards: vec![laggard_with("shop-7", 9), laggard_with("", 0)],
            laggard_count: 2,
            acknowledged_count: 5,
            skipped: Vec::new(),
        };
        let propagation = parse(Some(message)).unwrap().unwrap();
        assert!(!propagation.is_complete());
        let [first, second] = &propagation.laggards[..] else {
            panic!("{propagation:?}");
        };
        let session = first.session.as_ref().unwrap();
        assert_eq!(session.client.as_ref().unwrap().as_str(), "shop-7");
        assert_eq!(session.session.unwrap().get(), 9);
        assert_eq!(second.session.as_ref().unwrap().client, None);
        assert_eq!(second.session.as_ref().unwrap().session, None);
        assert!(parse(Some(pb::Propagation::default())).unwrap().unwrap().is_complete());
        assert_eq!(parse(None), Ok(None));
    }

    #[test]
    fn incomplete_laggard_is_rejected_with_the_name_of_the_field() {
        for (laggard, field) in [
            (parts::Laggard::default(), "propagation.laggards[0].member_id"),
            (
                laggard_with(&"x".repeat(65), 9),
                "propagation.laggards[0].session.client_id",
            ),
        ] {
            let message = pb::Propagation {
                laggards: vec![laggard],
                ..pb::Propagation::default()
            };
            assert_eq!(parse(Some(message)).unwrap_err().field(), field);
        }
    }
}
