//! Tests of the links between members. Short tests carry the reports of both members.

use std::time::Duration;

use bytes::Bytes;
use futures::future::{join, join_all};
use openraft::async_runtime::WatchReceiver as _;
use quorate_model::MemberId;
use quorate_proto::peer as pb;
use tokio::time::{Instant, sleep_until, timeout};
use tonic::{Request, Response, Status};

use super::{forward::ChannelPurpose, identify, identity};
use crate::Monitoring;
use crate::{
    handle::Consensus,
    health::{DiskSpace, Gossip, HandOver, LinkHistory, LinkState, RareTest, Report, Shortage},
    runtime::{next_tick, sleep_to_tick},
    status::{Member, MemberRole},
    type_config::{LeaderId, member_id},
};

/// The content of a long test and of its response: it fills even a jumbo frame of 9,000 bytes.
static PADDING: [u8; 9 << 10] = [0; 9 << 10];

/// Long tests are rarer than short tests, because they cost most of the bytes.
const SHORT_TESTS_PER_LONG_TEST: u32 = 8;

/// A new connection costs a handshake. All members notice a common fault within the time that a hand-over waits.
const SHORT_TESTS_PER_NEW_CONNECTION: u32 = 12;

/// How much rarer the tests of a quiet link are. A report must still arrive well within the timeout of a test.
const QUIET_FACTOR: u32 = 3;

/// The short tests of a burst. They reveal loss on a link that has no history yet, as after a restart.
const BURST_TESTS_MAX: u32 = 30;

/// On a distant link, a burst has as many tests as fit into this time, and at least [`BURST_TESTS_MIN`].
const BURST_TIME: Duration = Duration::from_millis(500);

/// With fewer tests, one late response would look like a distant link.
const BURST_TESTS_MIN: u32 = 3;

/// The gRPC service `Links`.
pub(super) struct LinksService(pub(super) Consensus);

// === impl Monitoring ===

impl Monitoring<'_> {
    /// Tests the links to all members, except those between two learners. Never returns.
    pub(crate) async fn test_links(self) {
        loop {
            let membership = self
                .consensus
                .raft()
                .server_metrics()
                .borrow_watched()
                .membership_config
                .clone();
            let own = self.consensus.identity().member_id;
            let is_voter = self.consensus.voter_sets().voters().contains(&own);
            let mut peers = self.consensus.status().members;
            peers.retain(|peer| peer.id != own && (is_voter || peer.role == MemberRole::Voter));
            self.consensus
                .health()
                .set_peers(&peers.iter().map(|peer| peer.id).collect::<Vec<_>>());
            let tests = peers.iter().map(|peer| {
                let rare = [RareTest::LongMessage, RareTest::NewConnection].map(|test| self.repeat_test(peer, test));
                join(self.send_short_tests(peer), join_all(rare))
            });
            tokio::select! {
                biased;
                () = self.consensus.wait_server_metrics(|now| now.membership_config != membership) => {}
                _never = join_all(tests), if !peers.is_empty() => {}
            }
        }
    }

    /// Tests the link to `peer` within `limit`. The result is not recorded, so it has no effect on the leadership.
    pub(crate) async fn test_link_now(self, peer: &Member, limit: Duration) -> Result<(), String> {
        let connector = self.consensus.peer_channels().locator().connector_to_any();
        let address = self.consensus.membership().address_in_use(peer);
        let padding = Bytes::from_static(&PADDING);
        let long = identify::send_identify(connector, &address, limit, pb::IdentifyRequest { padding });
        let (report, burst) = join(long, timeout(limit, self.send_burst(peer))).await;
        let report = report.map_err(|error| format!("a long message on a new connection fails: {error}"))?;
        if report.identity.map(|it| (it.cluster_id, it.member_id))
            != Some((self.consensus.identity().cluster_id, peer.id))
        {
            return Err(format!("another node responds at {address}"));
        }
        match burst {
            Ok(Some(LinkState::Good)) => Ok(()),
            Ok(_) | Err(_) => LinkState::Lossy.check(),
        }
    }

    /// Sends short tests without pauses. Returns the state according to their round trips, unless one has failed.
    async fn send_burst(self, peer: &Member) -> Option<LinkState> {
        let mut history = LinkHistory::default();
        let mut shortest = Duration::MAX;
        for count in 1..=BURST_TESTS_MAX {
            let request = self.short_test(peer.id);
            let sent_at = Instant::now();
            // On the connection of the regular short tests, a burst would affect their round trips.
            let response = self.send_test(peer, ChannelPurpose::LongTests, request).await?;
            let round_trip = sent_at.elapsed();
            history.note_response(round_trip, from_ms(response.lag_ms) + self.consensus.health().lag());
            shortest = shortest.min(round_trip);
            if count >= BURST_TESTS_MIN && shortest * count >= BURST_TIME {
                break;
            }
        }
        Some(history.state())
    }

    async fn send_short_tests(self, peer: &Member) {
        let health = self.consensus.health();
        let timing = self.consensus.timing();
        loop {
            let request = self.short_test(peer.id);
            let sent_at = Instant::now();
            let tick = next_tick(timing.link_interval());
            let response = self.send_test(peer, ChannelPurpose::ShortTests, request).await;
            // Failed tests keep full intervals, which add up to the time after which the link is down.
            let next_at = if response.is_some() {
                tick
            } else {
                sent_at + timing.link_interval()
            };
            let elapsed = sent_at.elapsed();
            if let Some(response) = response {
                self.consensus.wall_clock().note_peer(peer.id.get(), response.wall_ms);
                let gossip = gossip_from_wire(response);
                let lag = gossip.lag + health.lag();
                health.with_link(peer.id, |link| link.note_response(elapsed, lag));
                health.receive(peer.id, gossip);
            } else if elapsed < timing.link_timeout() + timing.link_interval() {
                // A timeout that ends much too late shows a pause of this process.
                health.with_link(peer.id, |link| link.note_failure(sent_at, timing.link_timeout()));
            }
            sleep_until(next_at).await;
            self.wait_while_quiet(peer, 1).await;
        }
    }

    /// Extends a pause of `intervals` while no fault is known. The links to the leader always carry reports, and show the
    /// faults that delay writes.
    async fn wait_while_quiet(self, peer: &Member, intervals: u32) {
        for _ in intervals..intervals * QUIET_FACTOR {
            if !self.consensus.health().quiet.get() || self.consensus.leader() == Some(peer.id) {
                return;
            }
            sleep_to_tick(self.consensus.timing().link_interval()).await;
        }
    }

    fn short_test(self, receiver: MemberId) -> pb::LinkTest {
        pb::LinkTest {
            wall_ms: self.consensus.wall_clock().own_ms(),
            ..gossip_to_wire(&self.consensus.health().gossip_for(receiver))
        }
    }

    async fn repeat_test(self, peer: &Member, test: RareTest) {
        let timing = self.consensus.timing();
        loop {
            let sent_at = Instant::now();
            let (has_passed, pause) = match test {
                RareTest::LongMessage => {
                    let response = self.send_test(peer, ChannelPurpose::LongTests, long_test()).await;
                    (response.is_some(), SHORT_TESTS_PER_LONG_TEST)
                }
                RareTest::NewConnection => {
                    let connector = self.consensus.peer_channels().locator().connector_to_any();
                    let response = identify(
                        connector,
                        &self.consensus.membership().address_in_use(peer),
                        timing.link_timeout(),
                    )
                    .await;
                    (response.is_ok(), SHORT_TESTS_PER_NEW_CONNECTION)
                }
            };
            self.consensus
                .health()
                .with_link(peer.id, |link| link.note_test(test, sent_at, has_passed));
            if has_passed {
                sleep_until(next_tick(timing.link_interval()) + (pause - 1) * timing.link_interval()).await;
                self.wait_while_quiet(peer, pause).await;
            } else {
                sleep_until(sent_at + timing.link_timeout()).await;
            }
        }
    }

    async fn send_test(self, peer: &Member, purpose: ChannelPurpose, request: pb::LinkTest) -> Option<pb::LinkTest> {
        let channel = self
            .consensus
            .peer_channels()
            .identified(peer.id.get(), purpose, &peer.info);
        let mut client = pb::links_client::LinksClient::new(channel);
        let response = timeout(self.consensus.timing().link_timeout(), client.test(request)).await;
        Some(response.ok()?.ok()?.into_inner())
    }
}

// === impl LinksService ===

#[tonic::async_trait]
impl pb::links_server::Links for LinksService {
    async fn test(&self, request: Request<pb::LinkTest>) -> Result<Response<pb::LinkTest>, Status> {
        let sender = identity::sender(request.metadata());
        let sender = sender.ok_or_else(|| Status::invalid_argument("the request names no sender"))?;
        if !request.get_ref().padding.is_empty() {
            return Ok(Response::new(long_test()));
        }
        let health = self.0.health();
        health.note_call(sender);
        self.0.wall_clock().note_peer(sender.get(), request.get_ref().wall_ms);
        health.receive(sender, gossip_from_wire(request.into_inner()));
        Ok(Response::new(self.0.monitoring().short_test(sender)))
    }
}

fn long_test() -> pb::LinkTest {
    pb::LinkTest {
        padding: Bytes::from_static(&PADDING),
        ..pb::LinkTest::default()
    }
}

fn gossip_to_wire(gossip: &Gossip) -> pb::LinkTest {
    pb::LinkTest {
        reports: gossip.reports.iter().map(report_to_wire).collect(),
        hand_over: gossip.hand_over.map(|(last, age)| pb::HandOver {
            term: last.term,
            chosen_id: last.chosen.map_or(0, MemberId::get),
            count: last.count,
            age_ms: to_ms(age),
        }),
        lag_ms: to_ms(gossip.lag),
        ..pb::LinkTest::default()
    }
}

fn gossip_from_wire(test: pb::LinkTest) -> Gossip {
    Gossip {
        reports: test.reports.into_iter().filter_map(report_from_wire).collect(),
        hand_over: test.hand_over.map(|last| {
            let term = last.term;
            let chosen = member_id(Some(last.chosen_id));
            let count = last.count;
            (HandOver { term, chosen, count }, from_ms(last.age_ms))
        }),
        lag: from_ms(test.lag_ms),
    }
}

fn report_to_wire((id, report): (&MemberId, &Report)) -> pb::HealthReport {
    let links = |wanted| {
        let matching = report.links.iter().filter(|(_, state)| **state == wanted);
        matching.map(|(id, _)| id.get()).collect()
    };
    let shortage = match report.space.shortage {
        None => pb::DiskShortage::Unspecified,
        Some(Shortage::Bytes) => pb::DiskShortage::Bytes,
        Some(Shortage::Inodes) => pb::DiskShortage::Inodes,
    };
    pb::HealthReport {
        member_id: id.get(),
        age_ms: to_ms(report.age),
        unsteady: links(LinkState::Unsteady),
        lossy: links(LinkState::Lossy),
        established_only: links(LinkState::EstablishedOnly),
        short_only: links(LinkState::ShortOnly),
        down: links(LinkState::Down),
        last_sync_ms: to_ms(report.last_sync),
        disk_wait_ms: to_ms(report.disk_wait),
        leader_id: report.leader.map_or(0, |leader| leader.node_id),
        leader_term: report.leader.map_or(0, |leader| leader.term),
        commit_wait_ms: to_ms(report.commit_wait),
        free_disk_bytes: report.space.free_bytes,
        disk_shortage: shortage.into(),
    }
}

fn report_from_wire(report: pb::HealthReport) -> Option<(MemberId, Report)> {
    let space = DiskSpace {
        free_bytes: report.free_disk_bytes,
        shortage: match report.disk_shortage() {
            pb::DiskShortage::Unspecified => None,
            pb::DiskShortage::Bytes => Some(Shortage::Bytes),
            pb::DiskShortage::Inodes => Some(Shortage::Inodes),
        },
    };
    let lists = [
        (LinkState::Unsteady, report.unsteady),
        (LinkState::Lossy, report.lossy),
        (LinkState::EstablishedOnly, report.established_only),
        (LinkState::ShortOnly, report.short_only),
        (LinkState::Down, report.down),
    ];
    let links = lists.into_iter().flat_map(|(state, ids)| {
        ids.into_iter()
            .filter_map(move |id| Some((member_id(Some(id))?, state)))
    });
    let term = report.leader_term;
    let node_id = report.leader_id;
    let parsed = Report {
        age: from_ms(report.age_ms),
        links: links.collect(),
        last_sync: from_ms(report.last_sync_ms),
        disk_wait: from_ms(report.disk_wait_ms),
        leader: (node_id > 0).then_some(LeaderId { term, node_id }),
        commit_wait: from_ms(report.commit_wait_ms),
        space,
    };
    Some((member_id(Some(report.member_id))?, parsed))
}

fn to_ms(time: Duration) -> u32 {
    u32::try_from(time.as_millis()).unwrap_or(u32::MAX)
}

fn from_ms(ms: u32) -> Duration {
    Duration::from_millis(ms.into())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use prost::Message as _;
    use quorate_fuzz::Fuzz;

    use super::*;

    #[test]
    fn gossip_survives_damaged_messages() {
        let ids = || (1..9_u64).prop_map(|id| MemberId::try_from(id).unwrap());
        let states = prop::sample::select(&[
            LinkState::Unsteady,
            LinkState::Lossy,
            LinkState::ShortOnly,
            LinkState::Down,
        ]);
        let reports = (
            prop::collection::btree_map(ids(), states, 0..5),
            any::<[u32; 4]>(),
            1..9_u64,
            any::<Option<u64>>(),
            prop::option::of(prop::sample::select(&[Shortage::Bytes, Shortage::Inodes])),
        );
        let reports = reports.prop_map(|(links, times, term, free_bytes, shortage)| {
            let [age, last_sync, disk_wait, commit_wait] = times.map(from_ms);
            let leader = Some(LeaderId { term, node_id: 2 });
            Report {
                age,
                links,
                last_sync,
                disk_wait,
                leader,
                commit_wait,
                space: DiskSpace { free_bytes, shortage },
            }
        });
        let messages = (
            prop::collection::btree_map(ids(), reports, 0..4),
            prop::option::of(ids()),
            any::<(u64, u32, u32)>(),
        );
        let messages = messages.prop_map(|(reports, chosen, (term, count, lag_ms))| Gossip {
            reports,
            hand_over: Some((HandOver { term, chosen, count }, from_ms(count / 2))),
            lag: from_ms(lag_ms),
        });
        let encode = |gossip: Gossip| gossip_to_wire(&gossip).encode_to_vec();
        Fuzz::new("gossip", messages.prop_map(encode))
            .round_trips(|bytes| pb::LinkTest::decode(bytes).ok().map(gossip_from_wire), encode);
    }
}
