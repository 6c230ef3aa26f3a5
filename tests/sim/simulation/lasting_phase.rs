//! Injects the lasting fault, and checks that the cluster makes progress while the fault stays in place.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use futures::future::{FutureExt as _, join, join_all};
use quorate_client::DEADLINE_DEFAULT;
use quorate_model::limits::LEASE_TTL_MS_DEFAULT;
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng, seq::SliceRandom as _};
use tokio_util::sync::CancellationToken;

use super::{PHASE_TIMEOUT, Simulation};
use crate::{
    lasting::{LastingFault, LastingKind, POWER_CUT_AFTER},
    network::{Filter, Rule, client_address, set_filter},
};

/// Shortest time that a fault stays: a lock without renewals is lost by then.
const DURATION_MIN: Duration = Duration::from_millis(LEASE_TTL_MS_DEFAULT);

/// Time for which the cluster has to work without an interruption before the phase ends.
const STEADY_TIME: Duration = Duration::from_secs(5);

/// Time after which a hand-over of the storm delays no further one: link tests forget the storm within 10 s, and the
/// hand-over counts as having helped after another 20 s.
const HAND_OVER_FORGOTTEN_AFTER: Duration = Duration::from_secs(30);

/// Duration of [`LastingKind::SharedLoss`].
const SHARED_LOSS_FOR: Duration = Duration::from_secs(60);

/// Interval between two evaluations of the progress.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Age up to which a status counts, and time in which a current member applies an acknowledged write.
const RECENT: Duration = Duration::from_secs(1);

/// Average delay between two operations of the only remaining client of the workload.
const WORKER_INTERVAL: Duration = Duration::from_millis(150);

/// A lasting fault in a cluster.
struct Phase {
    fault: LastingFault,
    /// Hosts of all members, the sick one first.
    hosts: Vec<usize>,
    /// Host of the leader when the fault begins.
    leader: usize,
    /// Term of that leader.
    term: u64,
}

impl Phase {
    /// Hosts that have to stay current and accept writes.
    fn working(&self) -> &[usize] {
        &self.hosts[usize::from(!self.fault.leaves_all_working())..]
    }

    fn followers(&self) -> Vec<usize> {
        self.hosts.iter().copied().filter(|host| *host != self.leader).collect()
    }
}

impl Simulation<'_> {
    /// Runs the phase, and then repairs the fault for the final reads.
    pub(super) fn run_lasting_fault(&mut self, fault: LastingFault) -> Result<(), String> {
        let phase = self.prepare_phase(fault)?;
        let stop = self.start_progress_clients(&phase);
        let delay = Duration::from_millis(self.rng.random_range(100..1_000));
        self.step_for(delay)?;
        self.step_until(PHASE_TIMEOUT, "the clients are ready for the lasting fault", |it| {
            it.progress.is_prepared()
        })?;
        let (name, sick, began_at) = (fault.kind.name(), self.name(phase.hosts[0]), self.sim.elapsed());
        let context = format!(
            "lasting fault {name} at {sick} since {began_at:?} ({} members, leader {}, slow sync {:?})",
            self.plan.members,
            self.name(phase.leader),
            fault.sync_time()
        );
        tracing::info!("{context}");
        self.progress.begin(began_at);
        self.holders
            .allow_commit_delay(fault.recovery_max() + fault.disk_delay());
        self.inject_lasting(&phase)?;
        let observed = if fault.kind == LastingKind::SharedLoss {
            self.holders.allow_late_renewals(SHARED_LOSS_FOR);
            self.observe_leaders(&phase)
        } else {
            self.wait_for_progress(&phase, began_at)
        };
        match observed {
            Ok(recovery) => self.recovery = Some(recovery),
            Err(problem) => self.progress.report(format!("{problem}\n{}", self.describe())),
        }
        stop.cancel();
        self.repair_lasting(&phase);
        let problems = self.progress.problems.take().into_iter();
        self.problems
            .extend(problems.map(|problem| format!("{context}: {problem}")));
        Ok(())
    }

    fn prepare_phase(&mut self, fault: LastingFault) -> Result<Phase, String> {
        let mut hosts = self.live_hosts();
        // Each running host slows down every tick.
        for unused in (0..self.hosts.len()).filter(|host| !hosts.contains(host)) {
            self.crash(unused, false);
        }
        self.step_until(PHASE_TIMEOUT, "the cluster settles after the storm", |it| {
            it.current_leader().is_some() && hosts.iter().all(|host| it.is_settled(*host, it.plan.members))
        })?;
        // The bound for a lossy leader does not include the pause of 90 s between two hand-overs.
        if fault.kind == LastingKind::PacketLoss && fault.is_at_leader() {
            self.step_for(HAND_OVER_FORGOTTEN_AFTER)?;
        }
        let (leader, term) = self.current_leader().ok_or("the settled cluster has lost its leader")?;
        hosts.shuffle(&mut self.rng);
        hosts.sort_by_key(|host| (*host == leader) != fault.is_at_leader());
        Ok(Phase {
            fault,
            hosts,
            leader,
            term,
        })
    }

    /// Host and term of the leader.
    fn current_leader(&self) -> Option<(usize, u64)> {
        let host = self.statuses.leader().filter(|host| self.hosts[*host].is_up())?;
        let status = self.statuses.latest(host, self.sim.elapsed().saturating_sub(RECENT))?;
        Some((host, status.header.term.get()))
    }

    /// Returns the token that stops the clients.
    fn start_progress_clients(&mut self, phase: &Phase) -> CancellationToken {
        let address = |host: &usize| client_address(&self.hosts[*host].name);
        let addresses: Vec<_> = phase.hosts.iter().map(address).collect();
        let builder = self.client_builder(7_000, Self::direct_connector());
        let pinned = |number: u64, host: &usize| {
            let builder = self.client_builder(number, Self::direct_connector());
            builder.endpoints([address(host)]).discover(false)
        };
        let (sick, leader) = (pinned(7_002, &phase.hosts[0]), pinned(7_003, &phase.leader));
        let writers = (7_010..).zip(phase.working()).map(|(number, host)| {
            pinned(number, host)
                .deadline(phase.fault.write_deadline())
                .build()
                .expect("an endpoint")
        });
        let writers = writers.collect();
        let client = self.client(7_001, DEADLINE_DEFAULT);
        let working = self.worker(self.plan.clients + 1, WORKER_INTERVAL, Arc::clone(&self.stop));
        let (progress, kind) = (Rc::clone(&self.progress), phase.fault.kind);
        let measuring = async move {
            let mut clients = vec![progress.write(writers).boxed_local()];
            // These faults leave no healthy majority, and may delay renewals for longer than the TTL.
            if !matches!(kind, LastingKind::SlowElection | LastingKind::SharedLoss) {
                clients.push(progress.hold_lock(client.clone()).boxed_local());
            }
            if kind == LastingKind::Isolation {
                clients.push(progress.call_isolated(builder, addresses).boxed_local());
            } else if kind == LastingKind::LargePackets {
                clients.push(progress.write_undeliverable(sick).boxed_local());
            } else if kind == LastingKind::SlowDisks {
                clients.push(progress.read_promptly(leader).boxed_local());
            } else if kind == LastingKind::LostProbes {
                clients.push(progress.observe_probed(client, addresses.len()).boxed_local());
            }
            let reporting = clients.into_iter().map(|client| {
                client.map(|result| result.map_err(|error| progress.report(format!("a call failed: {error}"))))
            });
            join_all(reporting).await;
        };
        let stop = CancellationToken::new();
        let running = join(Box::pin(working), stop.clone().run_until_cancelled_owned(measuring));
        self.sim.client("progress", running.map(|_| Ok(())));
        stop
    }

    fn inject_lasting(&mut self, phase: &Phase) -> Result<(), String> {
        let (sick, others, sync_time) = (phase.hosts[0], &phase.hosts[1..], phase.fault.sync_time());
        // The status monitor keeps its connections, so that it can observe the sick member.
        let clients = ["holders", "progress"];
        match phase.fault.kind {
            LastingKind::Firewall => self.filter(&[sick], others, &clients, Rule::Inbound),
            // The large write of the client `progress` has to arrive.
            LastingKind::LargePackets => self.filter(&[sick], others, &["holders"], Rule::LargePackets),
            LastingKind::PacketLoss => {
                let rng = SmallRng::seed_from_u64(self.rng.random());
                self.filter(&[sick], others, &clients, Rule::Loss(0.2, rng));
            }
            LastingKind::SharedLoss => {
                let rng = SmallRng::seed_from_u64(self.rng.random());
                self.filter(&phase.hosts, &phase.hosts, &[], Rule::Loss(0.33, rng));
            }
            LastingKind::CutLink => self.filter(&[sick], &others[..1], &[], Rule::All),
            LastingKind::Isolation => self.filter(&[sick], others, &[], Rule::All),
            LastingKind::LostProbes => self.hosts[sick].instances.disconnect(),
            LastingKind::SlowDisks => self.set_sync_times(&phase.hosts, Some(sync_time)),
            LastingKind::SlowDisk => self.set_sync_times(&[sick], Some(sync_time)),
            LastingKind::HangingDisk => self.set_sync_times(&[sick], Some(Duration::from_secs(3_600))),
            LastingKind::SlowElection => {
                self.set_sync_times(&others[..others.len() / 2], Some(sync_time));
                self.crash(sick, false);
            }
            LastingKind::PowerCut => {
                // With a fast disk, the leader would commit at once if a heartbeat acknowledged entries.
                let mut hosts = phase.followers();
                self.set_sync_times(&hosts, Some(sync_time));
                self.step_for(POWER_CUT_AFTER)?;
                hosts.extend(phase.fault.is_at_leader().then_some(sick));
                for host in &hosts {
                    self.crash(*host, true);
                }
                self.set_sync_times(&hosts, None);
                self.restart(&hosts);
            }
        }
        Ok(())
    }

    fn filter(&self, hosts: &[usize], members: &[usize], clients: &[&str], rule: Rule) {
        let names = members.iter().map(|member| &*self.hosts[*member].name);
        let peers = names.chain(clients.iter().copied()).map(|name| self.sim.lookup(name));
        let hosts = hosts.iter().map(|host| self.sim.lookup(self.name(*host)));
        let (hosts, peers) = (hosts.collect(), peers.collect());
        set_filter(Some(Filter { hosts, peers, rule }));
    }

    /// Sets the duration of syncs, or restores the normal one.
    pub(super) fn set_sync_times(&self, hosts: &[usize], time: Option<Duration>) {
        for host in hosts {
            self.hosts[*host]
                .disk
                .set_sync_time(time.unwrap_or(self.plan.sync_times[*host]));
        }
    }

    fn repair_lasting(&mut self, phase: &Phase) {
        tracing::info!("the lasting fault ends");
        let (sick, kind) = (phase.hosts[0], phase.fault.kind);
        set_filter(None);
        self.set_sync_times(&phase.hosts, None);
        if matches!(kind, LastingKind::HangingDisk | LastingKind::SlowElection) {
            self.crash(sick, true);
            self.restart(&[sick]);
        }
        if kind == LastingKind::LostProbes && self.hosts[sick].instances.reconnect() == 0 {
            self.progress.report("no probe was lost".to_owned());
        }
    }

    /// Checks that leadership does not flap, although no majority is healthy. Returns the time of the last change.
    fn observe_leaders(&mut self, phase: &Phase) -> Result<Duration, String> {
        let (mut elapsed, mut elected) = (Duration::ZERO, BTreeMap::new());
        while elapsed < SHARED_LOSS_FOR {
            self.step_for(CHECK_INTERVAL)?;
            elapsed += CHECK_INTERVAL;
            if let Some((_, term)) = self.current_leader().filter(|(_, term)| *term > phase.term) {
                elected.entry(term).or_insert(elapsed);
            }
        }
        if elected.len() > phase.fault.leader_changes_max() {
            return Err(format!("too many changes of leader: {elected:?}"));
        }
        if self.progress.revision_at(elapsed) == self.progress.revision_at(elapsed / 2) {
            return Err("no write succeeded in the second half".to_owned());
        }
        Ok(elected.into_values().max().unwrap_or_default())
    }

    /// Waits until the cluster has worked for [`STEADY_TIME`]. Returns the time that it needed to recover.
    fn wait_for_progress(&mut self, phase: &Phase, began_at: Duration) -> Result<Duration, String> {
        let fault = phase.fault;
        let (bound, write_bound) = (fault.recovery_max(), fault.recovery_max() + fault.disk_delay());
        let (mut new_terms, mut recovered) = (BTreeSet::new(), Duration::ZERO);
        loop {
            self.step_for(CHECK_INTERVAL)?;
            let elapsed = self.sim.elapsed().saturating_sub(began_at);
            let term = self.current_leader().map(|(_, term)| term);
            if term.is_some_and(|term| term > phase.term && new_terms.insert(term)) {
                recovered = elapsed;
            }
            if new_terms.len() > fault.leader_changes_max() {
                return Err(format!(
                    "too many changes of leader after {elapsed:?}: terms {new_terms:?}"
                ));
            }
            if let Some(defect) = self.defect(phase, elapsed) {
                if elapsed > bound {
                    return Err(format!("{defect} after {elapsed:?}"));
                }
                recovered = elapsed;
            }
            let failure = self.progress.last_failure();
            if let Some((sent, error)) = failure.as_ref().filter(|(sent, _)| *sent > bound) {
                return Err(format!("a write that was sent after {sent:?} failed: {error}"));
            }
            match self.progress.success_period() {
                Some((first, _)) if first > write_bound => {
                    return Err(format!(
                        "writes needed {first:?} instead of {write_bound:?}; last failure: {failure:?}"
                    ));
                }
                Some((first, last)) if elapsed >= DURATION_MIN && last >= recovered.max(first) + STEADY_TIME => {
                    return Ok(recovered.max(first));
                }
                Some(_) | None => {}
            }
        }
    }

    /// Describes why the cluster has not recovered, according to the status of its members.
    fn defect(&self, phase: &Phase, elapsed: Duration) -> Option<String> {
        let Some((leader, _)) = self.current_leader() else {
            return Some("there is no leader".to_owned());
        };
        if phase.fault.kind == LastingKind::PacketLoss && leader == phase.hosts[0] {
            return Some("the sick member leads".to_owned());
        }
        let revision = self
            .progress
            .revision_at(elapsed.saturating_sub(RECENT + phase.fault.disk_delay()));
        let outdated = phase.working().iter().find(|host| {
            let status = self.statuses.latest(**host, Duration::ZERO);
            status.is_none_or(|it| it.header.revision.get() < revision)
        });
        outdated.map(|host| format!("{} is not current", self.name(*host)))
    }
}
