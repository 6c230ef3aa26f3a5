//! Watchers, and a write that waits until its change has propagated to them.

use std::{
    sync::{Arc, Mutex, atomic::Ordering},
    time::Duration,
};

use quorate_client::Connector;
use quorate_tests::watching::PropagatedDrain;
use rand::seq::IndexedRandom as _;
use tokio::time::sleep;

use super::{PHASE_TIMEOUT, Simulation};
use crate::{
    network::client_address,
    watchers::{Watchers, drained_instance},
};

/// How long a write waits for its propagation.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(2);

/// Time in which all watchers receive a new instance.
const DELIVERY_TIME: Duration = Duration::from_secs(1);

/// Time in which members notice a broken stream.
const DETECTION_TIME: Duration = Duration::from_millis(200);

impl Simulation<'_> {
    /// Runs the watchers until they are stopped.
    pub(super) fn watch(&self) -> impl Future<Output = ()> + use<> {
        self.update_addresses();
        let builder = self.client_builder(5_000, Self::direct_connector());
        self.watchers.clone().run(Arc::new(Self::direct_connector()), builder)
    }

    /// Passes the addresses of the current members to the watchers.
    pub(super) fn update_addresses(&self) {
        let addresses = self
            .live_hosts()
            .into_iter()
            .map(|host| client_address(&self.hosts[host].name));
        self.watchers.control.set_addresses(addresses);
    }

    /// Drains an instance shortly after the stream of a watcher has broken, and waits for the propagation.
    pub(super) fn drain_with_barrier(&mut self) -> Result<(), String> {
        let hosts = self.live_hosts();
        let host = *hosts.choose(&mut self.rng).expect("a cluster with members");
        let connector: Arc<dyn Connector> = Arc::new(Self::direct_connector());
        let drain = PropagatedDrain {
            connector,
            address: client_address(&self.hosts[host].name),
            key: drained_instance(),
            timeout: PROPAGATION_TIMEOUT,
            recorder: self.watchers.recorder.clone(),
        };
        let (control, disconnected) = (
            Arc::clone(&self.watchers.control),
            Watchers::choose_session(&mut self.rng),
        );
        let outcome = Arc::new(Mutex::new(None));
        let result = Arc::clone(&outcome);
        self.sim.client("drainer", async move {
            control.set_stay_connected(true);
            while let Err(status) = drain.register().await {
                tracing::info!(%status, "the instance for the drain is not registered");
                sleep(DETECTION_TIME).await;
            }
            sleep(DELIVERY_TIME).await;
            control.disconnect_session(disconnected);
            sleep(DETECTION_TIME).await;
            let drained = drain.drain().await;
            control.disconnect_session(0);
            control.set_stay_connected(false);
            *result.lock().expect("no holder of the lock panics") = Some(drained);
            Ok(())
        });
        self.step_until(PHASE_TIMEOUT, "an instance is drained", |_| {
            outcome.lock().expect("no holder of the lock panics").is_some()
        })?;
        let drained = outcome.lock().expect("no holder of the lock panics").take();
        match drained.expect("the result is set") {
            Ok(true) => Ok(()),
            Ok(false) => Err("the response to a write that waits for propagation contains no propagation".to_owned()),
            Err(status) => Err(format!("an instance could not be drained after the faults: {status}")),
        }
    }

    /// Reads everything for the last time, and waits until all watchers have received it.
    pub(super) fn finish_watchers(&mut self) -> Result<(), String> {
        self.watchers.stop.store(true, Ordering::Relaxed);
        self.update_addresses();
        let builder = self.client_builder(6_000, Self::direct_connector());
        let reader = self.watchers.reader(builder.deadline(Duration::from_secs(5)));
        let outcome = Arc::new(Mutex::new(None));
        let result = Arc::clone(&outcome);
        self.sim.client("last-catalog-reader", async move {
            let last = reader.read_all().await;
            *result.lock().expect("no holder of the lock panics") = Some(last);
            Ok(())
        });
        self.step_until(PHASE_TIMEOUT, "the final reads of watched services complete", |_| {
            outcome.lock().expect("no holder of the lock panics").is_some()
        })?;
        let last = outcome.lock().expect("no holder of the lock panics").take();
        let last = last.expect("the result is set")?;
        self.watchers.finish_at(last);
        self.step_until(PHASE_TIMEOUT, "all watchers receive everything", |simulation| {
            simulation.watchers.running.load(Ordering::Relaxed) == 0
        })
    }
}
