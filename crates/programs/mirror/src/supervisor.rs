//! Runs the worker of a namespace while this process holds the claim, and else waits as a spare.
//!
//! Each tenure has a new worker, which reads both sides after the claim was taken. So it is never older than the writes
//! of its predecessor. Their subscriptions at the source overlap, so that `--wait` always waits for one of them.

use std::{cell::Cell, future::pending, rc::Rc, time::Duration};

use quorate_model::{
    ClusterId,
    claim::{ClaimAction, ClaimRole},
};
use tokio::{
    sync::Semaphore,
    time::{Instant, sleep, timeout},
};

use crate::{
    Error, ErrorKind, Registry,
    claim::Claim,
    consul::ReaderNode,
    copy::Format,
    identity::{self, Identity},
    listener::Status,
    source::Source,
    target::Target,
    worker::Worker,
};

/// The interval of the requests about the claim: a sixth of its TTL.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The interval at which both sides are identified again, because a restore changes their identities.
const IDENTIFY_INTERVAL: Duration = Duration::from_secs(5);

/// How long a worker keeps the claim while it reads both sides: less than the time until copies are demoted.
const START_TIME: Duration = Duration::from_secs(30);

/// The time in which a spare takes a released claim.
const RELEASE_TIME: Duration = Duration::from_secs(3);

/// The wait of a stopping process for its successor: less than the 30 seconds that Kubernetes allows.
const HAND_OVER_TIME: Duration = Duration::from_secs(20);

const REFUSED: &str = "error: refused, because a mirror from another source wrote the copies with this name; give \
                       this mirror another name, or correct its source. To replace the other one, stop it, and run this \
                       one with --allow-removal";
const SPARE: &str = "another process writes the copies; waiting as a spare";

pub(crate) struct Supervisor<'a> {
    context: Context<'a>,
    /// The source of the next worker.
    starting: Option<Source>,
    worker: Option<Worker<'a>>,
    /// The source of a replaced worker.
    retired: Option<Source>,
}

struct Context<'a> {
    claim: Rc<Claim>,
    slots: Rc<Semaphore>,
    status: &'a Status,
    identity: Rc<Cell<Identity>>,
    /// Whether no tenure has ended yet. A new process replaces the holder, so that a restart does not wait for a lapse.
    is_new: bool,
    /// Identifies the last line in the log.
    logged: Cell<&'static str>,
}

async fn block(source: &mut Option<Source>) {
    if let Some(source) = source.as_mut().and_then(Source::quorate) {
        source.block().await;
    }
}

async fn close(source: &mut Option<Source>) {
    if let Some(source) = source.as_mut().and_then(Source::quorate) {
        source.close().await;
    }
    *source = None;
}

/// Discards the events of a retired source until a successor has caught up, and then closes it. Never returns.
async fn retire(retired: &mut Option<Source>, claim: &Claim) {
    let has_successor = || {
        claim
            .last
            .get()
            .is_none_or(|it| it.is_served || it.role == ClaimRole::Refused)
    };
    while let Some(source) = retired.as_mut().filter(|_| !has_successor()) {
        drop(timeout(POLL_INTERVAL, source.next()).await);
    }
    close(retired).await;
    pending::<()>().await;
}

// === impl Supervisor ===

impl<'a> Supervisor<'a> {
    pub(crate) fn new(claim: Claim, slots: &Rc<Semaphore>, status: &'a Status) -> Self {
        let context = Context {
            claim: Rc::new(claim),
            slots: Rc::clone(slots),
            status,
            identity: Rc::default(),
            is_new: true,
            logged: Cell::default(),
        };
        Self {
            context,
            starting: None,
            worker: None,
            retired: None,
        }
    }

    /// Returns only if a side is unusable at the start.
    pub(crate) async fn run(&mut self) -> Result<(), Error> {
        loop {
            let result = tokio::select! {
                result = Box::pin(self.context.serve(&mut self.starting, &mut self.worker)) => result,
                () = Box::pin(retire(&mut self.retired, &self.context.claim)) => Ok(()),
            };
            self.retire_worker();
            match result {
                Ok(()) => self.context.is_new = false,
                Err(error) if self.context.is_new => return Err(error),
                Err(error) => {
                    self.context.fail(&error);
                    sleep(POLL_INTERVAL).await;
                }
            }
            self.context.claim.abandon();
        }
    }

    fn retire_worker(&mut self) {
        let starting = self.starting.take();
        let blocking = starting.filter(|it| matches!(it, Source::Quorate(source) if source.is_blocking()));
        if let Some(source @ Source::Quorate(_)) = self.worker.take().map(Worker::into_source).or(blocking) {
            self.retired = Some(source);
        }
        let status = self.context.status;
        status.is_current.set(false);
        status.skipped.set(0);
        status.withheld.set(0);
    }

    /// Hands the claim to a spare, and ends the subscriptions at the source.
    pub(crate) async fn stop(mut self) {
        self.retire_worker();
        let claim = &self.context.claim;
        let started = Instant::now();
        if claim.last.get().is_some_and(|it| it.role == ClaimRole::Holder) {
            // After a failure, the claim lapses.
            drop(timeout(POLL_INTERVAL, claim.send(ClaimAction::Release)).await);
        }
        while self.retired.is_some()
            && let Some(last) = claim.last.get()
        {
            let limit = match last.role {
                ClaimRole::Released if last.has_spare => RELEASE_TIME,
                ClaimRole::Holder if last.has_spare => HAND_OVER_TIME,
                ClaimRole::Spare if !last.is_served => HAND_OVER_TIME,
                ClaimRole::Vacant | ClaimRole::Holder | ClaimRole::Released | ClaimRole::Spare | ClaimRole::Refused => {
                    Duration::ZERO
                }
            };
            if started.elapsed() >= limit {
                break;
            }
            sleep(POLL_INTERVAL / 4).await;
            drop(timeout(POLL_INTERVAL, claim.send(ClaimAction::Observe)).await);
        }
        close(&mut self.retired).await;
    }
}

// === impl Context ===

impl<'a> Context<'a> {
    /// Checks both sides, waits for the claim, and runs a worker until the claim is lost.
    async fn serve(&self, starting: &mut Option<Source>, worker: &mut Option<Worker<'a>>) -> Result<(), Error> {
        let (Claim { from, to, options, .. }, namespace) = (&*self.claim, &self.status.namespace);
        let format = Format::new(options.origin.clone(), to);
        let (source, source_id) = Source::open(from, namespace, format, options.namespaces.len()).await?;
        self.check_distinct(source_id, self.claim.send(ClaimAction::Observe).await?)?;
        *starting = Some(source);
        self.acquire(starting).await?;
        let work = async {
            // The source waits only briefly for a disconnected predecessor, and the list can take longer.
            block(starting).await;
            let target = Target::new(to, namespace, &options.origin)?.with_claim(&self.claim);
            // The list is complete before the watch starts, so that the memory never holds both catalogs.
            let listing = target.prepare().await?;
            self.check_distinct(source_id, listing.header.as_ref().map(|it| it.cluster_id))?;
            let options = Rc::clone(options);
            let slots = Rc::clone(&self.slots);
            Box::pin(self.identify_target()).await?;
            let node = ReaderNode::new(from, namespace, &self.identity)?;
            if let Some(node) = &node {
                // Before the first read, so that a write that does not wait for this node is part of that read.
                Box::pin(node.acknowledge(0)).await?;
            }
            let source = starting.take().expect("it was set above");
            worker
                .insert(Worker::new(
                    (source, node),
                    target,
                    listing,
                    options,
                    slots,
                    self.status,
                ))
                .run()
                .await;
            Ok::<(), Error>(())
        };
        tokio::select! {
            result = Box::pin(work) => result,
            () = Box::pin(self.hold()) => Ok(()),
            () = Box::pin(self.follow_identities()) => Ok(()),
        }
    }

    fn check_distinct(&self, source: Option<ClusterId>, target: Option<ClusterId>) -> Result<(), Error> {
        let Some(id) = target.filter(|id| Some(*id) == source) else {
            return Ok(());
        };
        let from = &self.claim.from.name;
        let to = &self.claim.to.name;
        let message = format!("{from} and {to} are the same cluster, {id}; correct one of the addresses");
        Err(Error::new(ErrorKind::Failed, message))
    }

    /// Waits until this process may write. It takes the claim only while it reaches a source with a quorum.
    async fn acquire(&self, source: &mut Option<Source>) -> Result<(), Error> {
        let mut action = if self.is_new {
            ClaimAction::Take
        } else {
            ClaimAction::Wait
        };
        let mut identified_at: Option<Instant> = None;
        loop {
            let attempt = async {
                if identified_at.is_none_or(|at| at.elapsed() >= IDENTIFY_INTERVAL) {
                    self.claim.identify().await?;
                    Box::pin(self.claim.check_source(&self.status.namespace)).await?;
                    // A spare that takes over after a restore of the target has to know the id of its predecessor.
                    drop(Box::pin(self.identify_target()).await);
                    identified_at = Some(Instant::now());
                }
                if action == ClaimAction::Take {
                    // With Consul, the predecessor unsubscribes as soon as it has lost the claim.
                    block(source).await;
                }
                self.claim.send(action).await
            };
            let result = Box::pin(attempt).await;
            match result {
                Err(error) if error.kind == ErrorKind::Failed => return Err(error),
                Err(error) => self.fail(&error),
                Ok(_) => {
                    self.publish();
                    if !self.claim.is_lost() {
                        return Ok(());
                    }
                    action = ClaimAction::Wait;
                    if let Some(source) = source.as_mut().and_then(Source::quorate) {
                        source.close().await;
                    }
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns when the claim is lost or released. A worker that falls behind lets it lapse, so that a spare can try.
    async fn hold(&self) {
        let started = Instant::now();
        let mut has_been_current = false;
        while !self.claim.is_lost() {
            sleep(POLL_INTERVAL).await;
            let is_current = self.status.is_current.get();
            has_been_current |= is_current;
            // A lapse would use up most of the time for which the source waits for a disconnected watcher.
            if has_been_current
                && self.status.is_source_silent.get()
                && self.claim.last.get().is_some_and(|it| it.has_spare)
            {
                drop(self.claim.send(ClaimAction::Release).await);
            }
            if self.claim.last.get().is_some_and(|it| it.role == ClaimRole::Released) {
                return;
            }
            let keeps = match self.status.withheld.get() {
                0 => is_current || !has_been_current && started.elapsed() < START_TIME,
                // The predecessor may have a better token. Two stopped comparisons must not take turns forever.
                _ => !self.is_new,
            };
            // The renewals of the worker notice when a target begins to have claims, and report its failures.
            if self.claim.last.get().is_some() {
                let action = if keeps { ClaimAction::Keep } else { ClaimAction::Observe };
                drop(self.claim.send(action).await);
            }
        }
    }

    /// Never returns. The worker reports the failures of both sides.
    async fn follow_identities(&self) {
        loop {
            sleep(IDENTIFY_INTERVAL).await;
            drop(self.claim.identify().await);
            drop(Box::pin(self.identify_target()).await);
        }
    }

    async fn identify_target(&self) -> Result<(), Error> {
        let Claim { from, to, options, .. } = &*self.claim;
        if matches!(&from.registry, Registry::Consul(it) if it.included_origin.is_some()) {
            let current = identity::read(to, &options.origin.name, &self.status.namespace).await?;
            let former = self.identity.get().current;
            if current.is_some() && current != former {
                self.identity.set(Identity { current, former });
            }
        }
        Ok(())
    }

    /// Updates the metrics and the log of a process without a worker.
    fn publish(&self) {
        let last = self.claim.last.get().unwrap_or_default();
        self.status.role.set(last.role);
        self.status
            .is_current
            .set(last.role == ClaimRole::Spare && last.is_served);
        match last.role {
            ClaimRole::Refused => self.log("refused", REFUSED),
            ClaimRole::Spare => self.log("spare", SPARE),
            ClaimRole::Vacant | ClaimRole::Holder | ClaimRole::Released => {
                if !self.logged.get().is_empty() {
                    self.log("", "taking over the copies");
                }
            }
        }
    }

    fn fail(&self, error: &Error) {
        self.status.is_current.set(false);
        self.status.failures.update(|count| count + 1);
        self.log("failed", &format!("{error}; retrying"));
    }

    fn log(&self, id: &'static str, text: &str) {
        if self.logged.replace(id) != id {
            let options = &self.claim.options;
            let namespace = &self.status.namespace;
            (options.log)(&format!("mirror {} in {namespace}: {text}", options.origin.name).replace('\n', " "));
        }
    }
}
