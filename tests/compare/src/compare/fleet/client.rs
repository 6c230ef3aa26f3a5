//! One client of a fleet. Timeouts, retries and the choice of members are the same for all products.

use std::{
    cell::{Cell, RefCell},
    convert::Infallible,
    error::Error as _,
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash},
    marker::PhantomData,
    rc::Rc,
    time::Duration,
};

use quorate_model::MemberAddress;
use quorate_tls::Roots;
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, timeout, timeout_at},
};
use tonic::Status;

use super::{
    protocol::{Connection, Protocol, Renewal, TTL, Watch, WatchStream},
    tracker::Tracker,
};

/// Services that each client watches.
const WATCHES: u32 = 5;

/// The timeout of an attempt by the number of consecutive timeouts, in milliseconds. It is a sixth of the TTL, and
/// grows so that a cluster that is only slow does not spend its time on handshakes.
const TIMEOUTS_MS: [u64; 4] = [2_500, 2_500, 5_000, 10_000];

/// The longest pause by the number of consecutive failures, in milliseconds. The shortest one is half of it.
const PAUSES_MS: [u64; 3] = [500, 1_000, 2_000];

/// The state that all clients share.
pub(super) struct Shared {
    pub(super) addresses: Vec<MemberAddress>,
    pub(super) roots: Roots,
    pub(super) services: u32,
    /// By service.
    pub(super) tokens: Vec<String>,
    pub(super) tracker: RefCell<Tracker>,
}

pub(super) enum Command {
    /// Register a further instance with the same lease.
    Register(u32),
    /// Close the watches, revoke the lease, and disconnect.
    Leave,
}

pub(super) struct Client<P> {
    shared: Rc<Shared>,
    number: u32,
    service: u32,
    /// Consecutive failures, and the timeouts among them.
    failures: Cell<usize>,
    timeouts: Cell<usize>,
    protocol: PhantomData<P>,
}

/// The lease of a client and its instances.
struct Registration {
    commands: mpsc::UnboundedReceiver<Command>,
    lease: Option<u64>,
    renew_at: Instant,
    instances: Vec<u32>,
    /// The number of instances whose registration was acknowledged.
    registered: usize,
    is_leaving: bool,
}

// === impl Client ===

impl<P: Protocol> Client<P> {
    pub(super) fn new(shared: Rc<Shared>, number: u32) -> Self {
        let service = number % shared.services;
        shared.tracker.borrow_mut().plan(service, number, true);
        for service in watched(number, shared.services) {
            shared.tracker.borrow_mut().add_watcher(service, number);
        }
        Self {
            shared,
            number,
            service,
            failures: Cell::new(0),
            timeouts: Cell::new(0),
            protocol: PhantomData,
        }
    }

    /// Runs until the client has left. After a timeout or the loss of its connection, it moves to another member.
    pub(super) async fn run(self, commands: mpsc::UnboundedReceiver<Command>) {
        let watches = watched(self.number, self.shared.services);
        let mut watches: Vec<Watch> = watches
            .map(|service| Watch {
                service,
                revision: None,
                acknowledged: None,
            })
            .collect();
        let mut registration = Registration {
            commands,
            lease: None,
            renew_at: Instant::now(),
            instances: vec![self.number],
            registered: 0,
            is_leaving: false,
        };
        let mut members: Vec<_> = self.shared.addresses.iter().enumerate().collect();
        members.sort_by_key(|(index, _)| hash((self.number, *index)));
        for (_, address) in members.iter().cycle() {
            match self.serve(address, &mut registration, &mut watches).await {
                Ok(()) => return,
                Err(status) => self.pause(&status).await,
            }
        }
    }

    /// Uses one connection until it fails or the client has left.
    async fn serve(
        &self,
        address: &MemberAddress,
        registration: &mut Registration,
        watches: &mut [Watch],
    ) -> Result<(), Status> {
        let Shared {
            roots, tokens, tracker, ..
        } = &*self.shared;
        let connecting = Connection::open::<P>(address, roots, self.number, &tokens[self.service as usize]);
        let connection = self.attempt(connecting).await?;
        let mut stream = None;
        if !registration.is_leaving {
            let holding = self.retry(async || self.hold(&connection, registration).await);
            let watching = self.retry(async || self.watch(&connection, watches, &mut stream).await);
            tokio::select! {
                left = holding => left?,
                Err(status) = watching => return Err(status),
            }
        }
        let _closing = stream.map(WatchStream::<P>::half_close);
        for watch in watches {
            tracker.borrow_mut().remove_watcher(watch.service, self.number);
        }
        tracker.borrow_mut().request(self.service, self.number, false);
        let lease = registration.lease.expect("a client leaves only with a lease");
        self.retry(async || self.attempt(P::revoke(&connection, lease)).await)
            .await
    }

    /// Keeps the instances registered until the client has to leave.
    async fn hold(&self, connection: &Connection, own: &mut Registration) -> Result<(), Status> {
        let (tracker, mut stream) = (&self.shared.tracker, None);
        while !own.is_leaving {
            let now = Instant::now();
            let Some(lease) = own.lease else {
                own.lease = Some(self.attempt(P::grant(connection, self.number)).await?);
                (own.renew_at, own.registered) = (now + TTL / 3, 0);
                continue;
            };
            if own.renew_at <= now {
                let renewal = self.attempt(P::renew(connection, &mut stream, lease)).await?;
                if renewal != Renewal::Live {
                    tracker.borrow_mut().lapse(&own.instances);
                }
                (own.lease, own.renew_at) = ((renewal != Renewal::Gone).then_some(lease), now + TTL / 3);
            } else if let Some(&instance) = own.instances.get(own.registered) {
                tracker.borrow_mut().request(self.service, instance, true);
                self.attempt(P::register(connection, self.service, instance, lease))
                    .await?;
                own.registered += 1;
            } else {
                match timeout_at(own.renew_at, own.commands.recv()).await {
                    Ok(Some(Command::Register(instance))) => own.instances.push(instance),
                    Ok(Some(Command::Leave) | None) => own.is_leaving = true,
                    Err(_renewal_is_due) => {}
                }
                continue;
            }
            self.failures.set(0);
            self.timeouts.set(0);
        }
        Ok(())
    }

    /// Needs no timeout, because the renewals detect a member that hangs.
    async fn watch(
        &self,
        connection: &Connection,
        watches: &mut [Watch],
        stream: &mut Option<WatchStream<P>>,
    ) -> Result<Infallible, Status> {
        let report = |service, update| self.shared.tracker.borrow_mut().update(service, self.number, update);
        *stream = None;
        let stream = stream.insert(P::subscribe(connection, self.number, watches, report).await?);
        loop {
            for reply in P::apply(stream.receive().await?, watches, report)? {
                stream.send(reply);
            }
        }
    }

    /// Repeats a step while the member refuses it. Only timeouts and errors of the connection have a source.
    async fn retry<T>(&self, mut step: impl AsyncFnMut() -> Result<T, Status>) -> Result<T, Status> {
        loop {
            match step().await {
                Err(status) if status.source().is_none() => self.pause(&status).await,
                result => return result,
            }
        }
    }

    async fn attempt<T>(&self, call: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
        let time = TIMEOUTS_MS[self.timeouts.get().min(TIMEOUTS_MS.len() - 1)];
        timeout(Duration::from_millis(time), call).await.map_err(|elapsed| {
            self.timeouts.update(|count| count + 1);
            Status::from_error(elapsed.into())
        })?
    }

    async fn pause(&self, status: &Status) {
        self.shared.tracker.borrow_mut().retry(status.message());
        let failures = self.failures.replace(self.failures.get() + 1);
        let half = PAUSES_MS[failures.min(PAUSES_MS.len() - 1)] / 2;
        sleep(Duration::from_millis(half + hash((failures, self.number)) % half)).await;
    }
}

/// The services that a client watches. Clients of the same service watch different ones.
fn watched(client: u32, services: u32) -> impl Iterator<Item = u32> {
    let stride = 1 + client / services % (services / WATCHES);
    (1..=WATCHES).map(move |watch| (client + watch * stride) % services)
}

/// A pseudorandom number that is the same in each run.
fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(value)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn each_service_has_a_hundred_different_watchers() {
        for services in [5, 15, 500] {
            let mut watchers = vec![BTreeSet::new(); services as usize];
            for client in 0..services * 20 {
                for service in watched(client, services) {
                    assert!(watchers[service as usize].insert(client));
                }
            }
            assert!(watchers.iter().all(|clients| clients.len() == 100));
        }
    }
}
