//! Renews the leases of one server: each every third of its TTL, spread evenly over that time.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use quorate_model::{LeaseTtl, limits::LEASES_PER_FRAME_MAX};
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep_until},
};

use crate::{
    latencies::Latencies,
    targets::{FrameResult, LeaseTarget, RenewalStream},
};

/// Interval between two frames: long enough for full frames, short enough for an even load.
const TICK: Duration = Duration::from_millis(50);

/// Phase of the benchmark.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// Leases are granted, and then renewed once. Renewals are not measured yet.
    Granting,
    /// Renewals are measured.
    Measuring,
    /// New renewals are not measured any more. Waits for the responses of the measured ones.
    Draining,
    /// The workers exit.
    Over,
}

/// Results of the renewals.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct RenewalStats {
    /// Renewals of leases that had lapsed or were removed, in any phase.
    pub(super) lapsed: u64,
    /// Measured renewals that were answered late or not at all.
    pub(super) late: u64,
    /// Latency of the measured renewals.
    pub(super) latencies: Latencies,
}

/// Renews leases at one server. Switches to the next server if it does not respond.
pub(super) struct RenewalWorker<T> {
    target: Arc<T>,
    server: usize,
    new_leases: mpsc::UnboundedReceiver<u64>,
    phase: watch::Receiver<Phase>,
    /// Leases that are renewed together. Each tick renews the next slot.
    slots: Vec<Vec<u64>>,
    /// Slot of the next new lease.
    next_slot: usize,
    ticks: u64,
    began: Instant,
    /// Time after which a response is late.
    timeout: Duration,
    stream: Option<RenewalStream>,
    /// Frames without a complete response, by their numbers.
    in_flight: BTreeMap<u64, InFlight>,
    last_frame: u64,
    stats: RenewalStats,
}

/// A frame without a complete response.
struct InFlight {
    slot: usize,
    /// Index of the frame within the slot.
    part: usize,
    /// When the frame was due.
    planned: Instant,
    /// When it was last sent.
    sent: Instant,
    /// Leases without a result.
    remaining: u64,
    /// Whether the renewals are measured.
    counts: bool,
    is_late: bool,
}

// === impl RenewalStats ===

impl RenewalStats {
    pub(super) fn add(&mut self, other: &Self) {
        self.lapsed += other.lapsed;
        self.late += other.late;
        self.latencies.add(&other.latencies);
    }
}

// === impl RenewalWorker ===

impl<T: LeaseTarget> RenewalWorker<T> {
    /// Creates a worker that renews all leases sent to the returned queue.
    pub(super) fn new(
        target: Arc<T>,
        server: usize,
        ttl: LeaseTtl,
        phase: watch::Receiver<Phase>,
    ) -> (Self, mpsc::UnboundedSender<u64>) {
        let (queue, new_leases) = mpsc::unbounded_channel();
        let ttl = Duration::from(ttl);
        let slots = (ttl / 3).as_millis() / TICK.as_millis();
        let worker = Self {
            target,
            server,
            new_leases,
            phase,
            slots: vec![Vec::new(); usize::try_from(slots).expect("a TTL is at most a day").max(1)],
            next_slot: 0,
            ticks: 0,
            began: Instant::now(),
            timeout: ttl / 6,
            stream: None,
            in_flight: BTreeMap::new(),
            last_frame: 0,
            stats: RenewalStats::default(),
        };
        (worker, queue)
    }

    /// Renews until the phase is [`Phase::Over`].
    pub(super) async fn run(mut self) -> RenewalStats {
        self.began = Instant::now();
        let mut is_granting = true;
        loop {
            let next = self.began + TICK * u32::try_from(self.ticks).expect("a benchmark does not run for years");
            tokio::select! {
                () = wait_until_over(&mut self.phase) => break,
                result = next_result(self.stream.as_mut()) => match result {
                    Some(result) => self.record_result(result),
                    None => self.disconnect(),
                },
                lease = self.new_leases.recv(), if is_granting => match lease {
                    Some(lease) => self.add_lease(lease),
                    None => is_granting = false,
                },
                () = sleep_until(next) => self.tick(next),
            }
        }
        let unanswered = self.in_flight.values().filter(|frame| frame.counts && !frame.is_late);
        self.stats.late += unanswered.map(|frame| frame.remaining).sum::<u64>();
        self.stats
    }

    fn add_lease(&mut self, lease: u64) {
        self.slots[self.next_slot].push(lease);
        self.next_slot = (self.next_slot + 1) % self.slots.len();
    }

    fn tick(&mut self, planned: Instant) {
        let slot = usize::try_from(self.ticks).unwrap_or(usize::MAX) % self.slots.len();
        self.ticks += 1;
        self.check_late();
        self.connect();
        let counts = *self.phase.borrow() == Phase::Measuring;
        for part in 0..self.slots[slot].len().div_ceil(LEASES_PER_FRAME_MAX) {
            self.last_frame += 1;
            let leases = self.leases(slot, part);
            let frame = InFlight {
                slot,
                part,
                planned,
                sent: Instant::now(),
                remaining: leases.len() as u64,
                counts,
                is_late: false,
            };
            self.in_flight.insert(self.last_frame, frame);
            self.send(self.last_frame, leases);
        }
    }

    fn leases(&self, slot: usize, part: usize) -> Vec<u64> {
        let mut parts = self.slots[slot].chunks(LEASES_PER_FRAME_MAX);
        parts.nth(part).unwrap_or_default().to_vec()
    }

    /// Counts late frames, and disconnects from the server if a response is overdue.
    fn check_late(&mut self) {
        let now = Instant::now();
        let mut is_overdue = false;
        for frame in self.in_flight.values_mut() {
            if !frame.is_late && now.duration_since(frame.planned) > self.timeout {
                frame.is_late = true;
                self.stats.late += if frame.counts { frame.remaining } else { 0 };
            }
            is_overdue |= now.duration_since(frame.sent) > self.timeout;
        }
        if is_overdue {
            self.disconnect();
        }
    }

    /// Opens a stream unless one is open, and sends all unanswered frames again.
    fn connect(&mut self) {
        if self.stream.is_some() {
            return;
        }
        self.stream = Some(self.target.renew(self.server));
        let frames: Vec<u64> = self.in_flight.keys().copied().collect();
        for number in frames {
            let Some(frame) = self.in_flight.get(&number) else {
                continue;
            };
            let leases = self.leases(frame.slot, frame.part);
            if let Some(frame) = self.in_flight.get_mut(&number) {
                frame.sent = Instant::now();
                frame.remaining = leases.len() as u64;
            }
            self.send(number, leases);
        }
    }

    /// Disconnects, and selects the next server.
    fn disconnect(&mut self) {
        self.stream = None;
        self.server = (self.server + 1) % self.target.server_count();
    }

    fn send(&mut self, frame: u64, leases: Vec<u64>) {
        if let Some(stream) = &self.stream {
            // If the stream is closed, its results end as well.
            let _closed = stream.frames.send((frame, leases));
        }
    }

    fn record_result(&mut self, result: FrameResult) {
        let FrameResult { frame, renewed, lapsed } = result;
        self.stats.lapsed += lapsed;
        let Some(sent) = self.in_flight.get_mut(&frame) else {
            return;
        };
        let time = sent.planned.elapsed();
        if sent.counts {
            self.stats.latencies.record(time, renewed);
            if !sent.is_late && time > self.timeout {
                self.stats.late += renewed;
            }
        }
        sent.remaining = sent.remaining.saturating_sub(renewed + lapsed);
        if sent.remaining == 0 {
            self.in_flight.remove(&frame);
        }
    }
}

async fn wait_until_over(phase: &mut watch::Receiver<Phase>) {
    // An error means that the sender was dropped: the benchmark is over, too.
    let _dropped = phase.wait_for(|phase| *phase == Phase::Over).await;
}

async fn next_result(stream: Option<&mut RenewalStream>) -> Option<FrameResult> {
    match stream {
        Some(stream) => stream.results.recv().await,
        None => std::future::pending().await,
    }
}
