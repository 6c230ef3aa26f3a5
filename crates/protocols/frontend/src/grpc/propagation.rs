//! The wait for the propagation of a write.

use std::time::Duration;

use futures::future::join_all;
use quorate_gateway::Call;
use quorate_model::{Propagate, SessionId};
use quorate_proto::registry::{self as pb, propagation as parts};
use quorate_registry::{CallerRegistry, Header, Laggard, LaggingSession, Propagation, WrittenScope};

use super::response::count;

/// Waits for the propagation of a write, if the request requires it.
#[derive(Debug)]
pub(super) struct PropagationWait<'a> {
    registry: &'a CallerRegistry,
    /// The maximum wait, and the deadline on the clock of the registry.
    requested: Option<(Propagate, Duration)>,
}

// === impl PropagationWait ===

impl<'a> PropagationWait<'a> {
    /// Created before the write, so that its duration counts.
    pub(super) fn new(call: &'a Call, propagate: Option<Propagate>) -> Self {
        let registry = call.registry();
        let requested = propagate.map(|propagate| {
            let wait = propagate.as_duration();
            (
                propagate,
                registry.clock().now().saturating_add(call.allow_propagation(wait)),
            )
        });
        Self { registry, requested }
    }

    /// Waits for the propagation of the write. `written` is its response header, and `scope` the scope of its changes.
    pub(super) async fn finish(self, scope: impl Into<WrittenScope>, written: &Header) -> Option<pb::Propagation> {
        self.finish_all(vec![scope.into()], written, None).await
    }

    /// The same for the writes of several scopes. `laggard` is a further reason why traffic has not left.
    pub(super) async fn finish_all(
        self,
        scopes: Vec<WrittenScope>,
        written: &Header,
        laggard: Option<Laggard>,
    ) -> Option<pb::Propagation> {
        let (wait, until) = self.requested?;
        let requests = self.registry.propagation();
        let barriers = scopes.into_iter().map(|scope| {
            let time_left = until.saturating_sub(self.registry.clock().now());
            requests.await_propagation(scope, written, wait, time_left)
        });
        let mut all = Propagation::default();
        all.extend(laggard);
        for propagation in join_all(barriers).await {
            all.merge(propagation);
        }
        Some(to_wire(all))
    }
}

fn to_wire(propagation: Propagation) -> pb::Propagation {
    let Propagation {
        laggards,
        laggard_count,
        acknowledged,
        skipped,
    } = propagation;
    pb::Propagation {
        laggards: laggards.into_iter().map(laggard).collect(),
        laggard_count: count(laggard_count),
        acknowledged_count: count(acknowledged),
        skipped: skipped.into_iter().map(laggard).collect(),
    }
}

fn laggard(laggard: Laggard) -> parts::Laggard {
    parts::Laggard {
        member_id: laggard.member.get(),
        session: laggard.session.map(session),
        problem: laggard.problem,
    }
}

fn session(session: LaggingSession) -> parts::Session {
    parts::Session {
        client_id: session.client.map_or_default(String::from),
        session_id: session.session.map_or(0, SessionId::get),
        address: session.address,
        acknowledged_revision: session.acknowledged.get(),
        connected: session.remaining.is_none(),
    }
}

#[cfg(test)]
mod tests {
    use quorate_model::{MemberId, Revision};

    use super::*;

    #[test]
    fn laggards_are_converted_with_their_sessions() {
        let waiting = LaggingSession {
            client: Some("shop-7".parse().unwrap()),
            session: Some(9.try_into().unwrap()),
            address: "10.0.0.7:4711".to_owned(),
            acknowledged: Revision::new(41),
            remaining: None,
            rejection: None,
        };
        let laggard = |session: Option<LaggingSession>| Laggard {
            member: MemberId::FIRST,
            session,
            problem: "why".to_owned(),
        };
        let nameless = LaggingSession {
            client: None,
            session: None,
            ..waiting.clone()
        };
        let message = to_wire(Propagation {
            laggards: vec![laggard(None), laggard(Some(waiting)), laggard(Some(nameless))],
            laggard_count: 70_000,
            acknowledged: 5,
            skipped: Vec::new(),
        });
        let named: Vec<_> = message.laggards.iter().map(|laggard| &laggard.session).collect();
        let session = parts::Session {
            client_id: "shop-7".to_owned(),
            session_id: 9,
            address: "10.0.0.7:4711".to_owned(),
            acknowledged_revision: 41,
            connected: true,
        };
        let nameless = parts::Session {
            client_id: String::new(),
            session_id: 0,
            ..session.clone()
        };
        assert_eq!(named, [&None, &Some(session), &Some(nameless)]);
        assert_eq!((message.laggard_count, message.acknowledged_count), (70_000, 5));
        assert_eq!(message.laggards[0].problem, "why");
    }
}
