//! The rosters of xDS clients in messages between members, and in their file.

use std::time::Duration;

use async_recursion::async_recursion as boxed;
use prost::Message as _;
use quorate_model::{MemberId, ReadableServices, SessionId, TokenId};
use quorate_proto::peer as pb;
use quorate_state::{Command, RecordedUse};
use quorate_watch::{LastStreams, Mirror, RosterClient, RosterPage, RosterPosition, Rosters, StoredRosters, Watcher};
use tokio::time::timeout;
use tonic::{Code, Status};

use crate::{Member, handle::Consensus};

/// Enough for the largest page, about 500 KiB, at 2 Mbit/s.
const RESPONSE_TIME_MAX: Duration = Duration::from_secs(3);

/// The response of a member to a request for its roster.
#[derive(Debug)]
pub enum RosterResponse {
    /// A page of the roster.
    Page(RosterPage),
    /// The process accepts no further client.
    Stopping(LastStreams),
}

impl Consensus {
    /// Tries to record the use of xDS in the replicated state, if this member leads.
    #[boxed]
    pub async fn propose_xds_use(&self) {
        self.propose_use(RecordedUse::Xds).await;
    }

    /// Tries to make the mirrors in the replicated state equal to those in the rosters, if this member leads.
    #[boxed]
    pub async fn propose_mirrors(&self) {
        if self.leader() != Some(self.identity().member_id) {
            return;
        }
        let members: Vec<_> = self.status().members.iter().map(|member| member.id).collect();
        let (mut unrecorded, is_complete) = Rosters::of(self.hub()).mirrors(&members);
        let mut gone = self.view().recorded_mirrors();
        // A member that does not respond may have the only record of a mirror.
        gone.retain(|mirror| !unrecorded.remove(mirror) && is_complete);
        let mut changes: Vec<_> = unrecorded.into_iter().map(|it| RecordedUse::Mirror(it, true)).collect();
        changes.extend(gone.into_iter().map(|it| RecordedUse::Mirror(it, false)));
        for change in changes {
            if !self.propose_use(change).await {
                break;
            }
        }
    }

    /// Returns whether the entry was applied.
    async fn propose_use(&self, used: RecordedUse) -> bool {
        let (own, command) = (self.identity().member_id, Command::RecordUse(used));
        if self.leader() == Some(own)
            && self.view().feature_level() >= command.properties().level
            && let Ok(command) = command.encode()
        {
            return self.propose(own, command, RESPONSE_TIME_MAX).await.is_ok();
        }
        false
    }

    /// Reads the roster of a current or removed member. `None` if the member does not respond.
    #[boxed]
    pub async fn read_roster(&self, member: &Member, after: Option<RosterPosition>) -> Option<RosterResponse> {
        let mut client = self.peer_channels().propagation_client(member.id.get(), &member.info);
        let (run_id, sequence) = after.map_or((0, 0), |after| (after.run.get(), after.sequence));
        let response = client.read_roster(pb::ReadRosterRequest { run_id, sequence });
        let message = match timeout(RESPONSE_TIME_MAX, response).await.ok()? {
            Ok(response) => response.into_inner(),
            // An older version counts as a process without clients, so that a downgrade lets the copy expire.
            Err(status) if status.code() == Code::Unimplemented => pb::ReadRosterResponse {
                run_id: 1,
                ..Default::default()
            },
            Err(_) => return None,
        };
        if message.stopping {
            let (run, numbers) = (message.run_id.try_into().ok()?, message.streams);
            return Some(RosterResponse::Stopping(LastStreams { run, numbers }));
        }
        page_from_wire(message).map(RosterResponse::Page)
    }
}

pub(super) async fn respond(
    rosters: &Rosters,
    request: pb::ReadRosterRequest,
) -> Result<pb::ReadRosterResponse, Status> {
    let page = rosters.page_for_peer(position(request.run_id, request.sequence)).await;
    // A page from after the beginning of the stop lacks the clients whose streams the member has ended.
    match (rosters.last_streams(), page) {
        (Some(last), _) => Ok(pb::ReadRosterResponse {
            stopping: true,
            run_id: last.run.get(),
            streams: last.numbers.clone(),
            ..Default::default()
        }),
        (None, Some(page)) => Ok(page_to_wire(&page)),
        (None, None) => Err(Status::failed_precondition("the member is starting")),
    }
}

/// Encodes the copies of rosters for their file.
pub fn encode_rosters(stored: &StoredRosters) -> Vec<u8> {
    let copies = stored.copies.iter().map(|(member, page)| pb::stored_rosters::Entry {
        member_id: member.get(),
        roster: Some(page_to_wire(page)),
    });
    let (entries, missing) = (copies.collect(), stored.missing.iter().map(client_to_wire).collect());
    pb::StoredRosters {
        entries,
        missing,
        only_mirrors: stored.only_mirrors,
    }
    .encode_to_vec()
}

/// The inverse of [`encode_rosters`]. `None` if the bytes are damaged.
pub fn decode_rosters(bytes: &[u8]) -> Option<StoredRosters> {
    let pb::StoredRosters {
        entries,
        missing,
        only_mirrors,
    } = pb::StoredRosters::decode(bytes).ok()?;
    let copies = (entries.into_iter()).map(|it| Some((it.member_id.try_into().ok()?, page_from_wire(it.roster?)?)));
    Some(StoredRosters {
        copies: copies.collect::<Option<_>>()?,
        missing: missing.into_iter().map(client_from_wire).collect(),
        only_mirrors,
    })
}

fn position(run_id: u64, sequence: u64) -> Option<RosterPosition> {
    let run = run_id.try_into().ok()?;
    Some(RosterPosition { run, sequence })
}

fn client_to_wire(client: &RosterClient) -> pb::read_roster_response::Client {
    pb::read_roster_response::Client {
        stream: client.stream,
        former_member_id: client.former_member.map_or(0, MemberId::get),
        client_id: client.watcher.client.clone().map(String::from).unwrap_or_default(),
        session_id: client.watcher.session.map_or(0, SessionId::get),
        address: client.watcher.address.clone(),
        services: client.services.to_vec(),
        mirror: client.mirror.as_ref().map(|mirror| pb::read_roster_response::Mirror {
            id: mirror.id.get(),
            namespace: mirror.namespace.to_string(),
            readable: mirror.patterns(),
            is_export: mirror.is_export,
            token_id: mirror.token.map(TokenId::get),
        }),
    }
}

fn page_to_wire(page: &RosterPage) -> pb::ReadRosterResponse {
    pb::ReadRosterResponse {
        run_id: page.position.run.get(),
        sequence: page.position.sequence,
        stopping: false,
        has_more: page.has_more,
        address: page.address.clone(),
        changed: page.changed.iter().map(client_to_wire).collect(),
        arrived: page.arrived.iter().map(|session| session.get()).collect(),
        streams: page.streams.clone(),
    }
}

fn client_from_wire(client: pb::read_roster_response::Client) -> RosterClient {
    RosterClient {
        stream: client.stream,
        former_member: client.former_member_id.try_into().ok(),
        watcher: Watcher {
            client: client.client_id.try_into().ok(),
            session: client.session_id.try_into().ok(),
            address: client.address,
        },
        services: client.services.into(),
        mirror: client.mirror.and_then(mirror_from_wire).map(Box::new),
    }
}

fn mirror_from_wire(mirror: pb::read_roster_response::Mirror) -> Option<Mirror> {
    Some(Mirror {
        id: mirror.id.try_into().ok()?,
        namespace: mirror.namespace.try_into().ok()?,
        readable: ReadableServices::matching(mirror.readable.iter().filter_map(|it| it.parse().ok())),
        is_export: mirror.is_export,
        token: mirror.token_id.and_then(|id| id.try_into().ok()),
    })
}

fn page_from_wire(message: pb::ReadRosterResponse) -> Option<RosterPage> {
    Some(RosterPage {
        position: position(message.run_id, message.sequence)?,
        has_more: message.has_more,
        address: message.address,
        changed: message.changed.into_iter().map(client_from_wire).collect(),
        arrived: message
            .arrived
            .into_iter()
            .filter_map(|id| id.try_into().ok())
            .collect(),
        streams: message.streams,
    })
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};
    use quorate_fuzz::Fuzz;

    use super::*;

    #[test]
    fn roster_decoder_never_panics_and_round_trips() {
        let client = ("[a-z]{0,9}", any::<[u64; 3]>(), vec(any::<u64>(), 0..4));
        let client = client.prop_map(|(client_id, [session_id, stream, former_member_id], services)| {
            let address = "10.0.0.1:80".to_owned();
            pb::read_roster_response::Client {
                client_id,
                session_id,
                address,
                services,
                stream,
                former_member_id,
                mirror: (stream % 2 == 1).then(|| pb::read_roster_response::Mirror {
                    id: stream,
                    namespace: "shop".to_owned(),
                    readable: vec!["shop/w*".to_owned()],
                    is_export: stream % 4 == 1,
                    token_id: Some(1),
                }),
            }
        });
        let entry = (1..9_u64, 1..=u64::MAX, vec(client.clone(), 0..4)).prop_map(|(member_id, run_id, changed)| {
            let roster = Some(pb::ReadRosterResponse {
                run_id,
                changed,
                ..Default::default()
            });
            pb::stored_rosters::Entry { member_id, roster }
        });
        let file = (vec(entry, 1..4), vec(client, 0..2)).prop_map(|(entries, missing)| {
            pb::StoredRosters {
                only_mirrors: missing.is_empty(),
                entries,
                missing,
            }
            .encode_to_vec()
        });
        Fuzz::new("decode_rosters", file).round_trips(decode_rosters, |stored| encode_rosters(&stored));
    }
}
