//! A cluster in network namespaces, and its faults.

use std::time::Duration;

use quorate_model::{MemberId, Term};
use quorate_tests::{Cluster, Injection, Member, Network, SETTLED_WITHIN, Tracer, missing};

use super::expect;
use crate::http::client::HttpApi;

pub(super) const DNS_PORT: u16 = 7_600;

pub(super) const EUREKA_PORT: u16 = 8_761;

/// Longer than a scenario lasts.
const HANG: Duration = Duration::from_secs(2_000);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// A firewall closes the ports of the member. The connections that it opens still work.
    ClosedPorts,
    /// Packets above 1,400 bytes vanish in both directions.
    SmallMtu,
    /// 20 % of the packets vanish in each direction.
    Loss,
    /// No packet passes between the member and one follower.
    CutLink,
    /// Only clients reach the member.
    Isolation,
    /// Each sync takes this time.
    SyncMs(u64),
    /// No sync returns.
    HangingDisk,
    /// The member is killed, and each remaining majority has a follower whose syncs take 1 s.
    DeathBesideSlowVoter,
}

/// The members that have the fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    Leader,
    Follower,
    All,
}

/// The fields are dropped in this order.
pub(super) struct Testbed {
    tracers: Vec<Tracer>,
    pub(super) cluster: Cluster,
    pub(super) network: Network,
    place: Place,
    /// The numbers of all members: first the sick one, then the followers that a fault involves, last the witness.
    order: Vec<u64>,
}

// === impl Fault ===

impl Fault {
    /// The delay of the syncs that writes have to wait for.
    pub(super) fn sync_time(self) -> Duration {
        Duration::from_millis(match self {
            Self::SyncMs(ms) => ms,
            Self::DeathBesideSlowVoter => 1_000,
            Self::ClosedPorts | Self::SmallMtu | Self::Loss | Self::CutLink | Self::Isolation | Self::HangingDisk => 0,
        })
    }
}

// === impl Testbed ===

impl Testbed {
    /// Starts a healthy cluster. Returns the reason if this machine cannot inject the faults.
    pub(super) async fn start(members: u64, place: Place) -> Result<Self, String> {
        missing(&["strace", "python3"]).map_or(Ok(()), Err)?;
        let network = Network::make(members)?;
        let mut cluster = Cluster::empty();
        for number in 1..=members {
            let addresses = network.addresses(number);
            let flags = [
                match number {
                    1 => "--bootstrap".to_owned(),
                    _ => format!("--join={}", network.addresses(1).peer),
                },
                format!("--name=node-{number}"),
                format!("--listen-dns={}:{DNS_PORT}", addresses.client.ip()),
                format!("--listen-eureka={}:{EUREKA_PORT}", addresses.client.ip()),
            ];
            let member = cluster.add_with(network.environment(number), addresses, &flags);
            member.wait_ready().await;
        }
        cluster.converge(SETTLED_WITHIN).await;
        let leader = cluster.leader().await.number();
        let mut order: Vec<u64> = (1..=members).filter(|number| *number != leader).collect();
        order.insert(if place == Place::Follower { order.len() } else { 0 }, leader);
        Ok(Self {
            tracers: Vec::new(),
            cluster,
            network,
            place,
            order,
        })
    }

    pub(super) fn sick(&self) -> &Member {
        self.cluster.member(self.order[0])
    }

    /// A member that has only the faults that all share.
    pub(super) fn witness(&self) -> &Member {
        self.cluster.member(*self.order.last().unwrap())
    }

    /// The client addresses of all members, beginning with that of `first`.
    pub(super) fn endpoints(&self, first: &Member) -> String {
        let mut members: Vec<&Member> = self.cluster.present().collect();
        members.sort_by_key(|member| member.number() != first.number());
        let addresses = members.iter().map(|member| member.addresses().client.to_string());
        addresses.collect::<Vec<_>>().join(",")
    }

    pub(super) async fn inject(&mut self, fault: Fault) {
        let order = self.order.clone();
        let affected = if self.place == Place::All { &order } else { &order[..1] };
        match fault {
            Fault::ClosedPorts => {
                let addresses = self.sick().addresses();
                let (client, peer) = (addresses.client.port(), addresses.peer.port());
                let ports = format!("tcp dport {{ {client}, {peer} }}");
                self.network.drop_received(order[0], &ports);
            }
            Fault::SmallMtu => self.degrade("meta length > 1400"),
            Fault::Loss => self.degrade("numgen random mod 100 < 20"),
            Fault::CutLink => self.cut(&order[1..2]),
            Fault::Isolation => self.cut(&order[1..]),
            Fault::SyncMs(_) => self.delay_syncs(affected, fault.sync_time()).await,
            Fault::HangingDisk => self.delay_syncs(affected, HANG).await,
            Fault::DeathBesideSlowVoter => {
                self.delay_syncs(&order[1..=order.len() / 2], fault.sync_time()).await;
                self.sick().kill();
            }
        }
    }

    /// Drops matching packets at their receivers, so that senders get no error. A shared fault spares the clients.
    fn degrade(&self, condition: &str) {
        let senders = if self.place == Place::All {
            &self.order
        } else {
            &self.order[..1]
        };
        for &receiver in &self.order {
            if senders == [receiver] {
                self.network.drop_received(receiver, condition);
            } else {
                self.network.drop_received_from(receiver, senders, condition);
            }
        }
    }

    fn cut(&self, others: &[u64]) {
        self.network.deafen(self.order[0], others);
        for other in others {
            self.network.deafen(*other, &self.order[..1]);
        }
    }

    async fn delay_syncs(&mut self, members: &[u64], time: Duration) {
        let attach = |number: &u64| Tracer::attach(self.cluster.member(*number), Injection::SyncTakes(time));
        self.tracers = futures::future::join_all(members.iter().map(attach)).await;
    }

    /// Checks that the fault has affected packets or syncs. A sync that hangs is not counted.
    pub(super) fn check_injected(&self, fault: Fault) -> Result<(), String> {
        let has_dropped = self.order.iter().any(|number| self.network.dropped(*number) > 0);
        let has_delayed = fault == Fault::HangingDisk || self.tracers.iter().any(|tracer| tracer.injected() > 0);
        expect(has_dropped || has_delayed, "the fault has affected nothing")
    }

    /// The leader of the witness, and its term.
    pub(super) async fn leadership(&self) -> Result<(MemberId, Term), String> {
        let header = self.witness().status().await.map_err(|error| error.to_string())?.header;
        Ok((header.leader.ok_or("no member leads")?.id, header.term))
    }

    /// How often the witness has followed another leader.
    pub(super) async fn leader_changes(&self) -> u64 {
        let metrics = HttpApi::of(self.witness()).get("/metrics").await;
        let mut lines = str::from_utf8(&metrics.body).unwrap().lines();
        let count = lines.find_map(|line| line.strip_prefix("quorate_leader_changes_total "));
        count.unwrap().parse().unwrap()
    }

    /// Checks that the status of a member has the cause, names the sick member, and does not blame the witness.
    pub(super) async fn check_status(&self, at: &Member, fault: Fault) -> Result<(), String> {
        let kind = match fault {
            Fault::ClosedPorts | Fault::CutLink => "no-connections",
            Fault::SmallMtu => "large-packets-lost",
            Fault::Loss => "packet-loss",
            Fault::Isolation | Fault::DeathBesideSlowVoter => "member-down",
            Fault::SyncMs(_) | Fault::HangingDisk => "slow-disk",
        };
        let status = HttpApi::of(at).get("/v1/status").await.json();
        let problems = status["problems"].as_array().ok_or("no problems are listed")?;
        let (name, witness) = (format!("node-{}", self.order[0]), self.witness().number());
        let mut causes = problems.iter().filter(|problem| problem["kind"] == kind);
        let is_right = if self.place == Place::All {
            causes.next().is_some()
        } else {
            causes.any(|problem| problem["message"].as_str().unwrap().contains(&name))
                && problems.iter().all(|problem| problem["memberId"] != witness)
        };
        let seen = format!(
            "expected {kind} of {name}, found {}: {}",
            status["verdict"], status["problems"]
        );
        expect(is_right && status["verdict"] != "healthy", &seen)
    }
}
