//! An operator whose concurrent drains compete for the only spare instance of a service with a minimum.

use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::join_all;
use quorate_client::Client;
use quorate_model::{Availability, MinAvailable, ServiceKey};
use quorate_tests::{id, parts, registration, service};
use tokio::time::sleep;

use super::{ConditionalClients, INTERVAL, read};

const SERVICE: &str = "minimum";
const INSTANCES: [&str; 3] = ["a", "b", "c"];
const MINIMUM: u16 = 2;

/// Registers the instances, and then sets the minimum.
async fn prepare(client: &Client) -> Option<()> {
    let name = service(SERVICE);
    for instance in INSTANCES.map(id) {
        client.register(&name, &instance, registration(parts(80))).await.ok()?;
    }
    let key = ServiceKey {
        namespace: quorate_model::NamespaceName::default(),
        service: name,
    };
    let minimum = MinAvailable::try_from(u32::from(MINIMUM)).expect("the minimum is valid");
    client.set_min_available(&key, minimum).await.ok().map(drop)
}

impl ConditionalClients {
    /// Drains all instances at once and enables them, again and again. Writes with an unknown outcome may take effect
    /// at any later time, and must keep the minimum too.
    pub(super) async fn drain(&self, client: &Client, stop: &AtomicBool) {
        while prepare(client).await.is_none() {
            sleep(INTERVAL).await;
        }
        let set = async |instance: &str, availability| {
            (client.set_availability(&service(SERVICE), &id(instance), None, availability)).await
        };
        while !stop.load(Ordering::Relaxed) {
            let results = join_all(INSTANCES.map(|instance| set(instance, Availability::Draining))).await;
            let mut errors = results.iter().filter_map(|result| result.as_ref().err());
            self.lock().has_refused_drain |= errors.any(quorate_client::Error::is_below_minimum);
            if let Some((instances, _)) = read(client, SERVICE).await {
                let (enabled, drained): (Vec<_>, Vec<_>) =
                    (instances.iter()).partition(|it| it.availability() == Availability::Enabled);
                self.check(
                    enabled.len() >= MINIMUM.into(),
                    format!(
                        "drains have left {} instances, below the minimum {MINIMUM}",
                        enabled.len()
                    ),
                );
                for instance in drained {
                    // The next round repeats a failed write.
                    let _enabled = set(instance.key().id.as_str(), Availability::Enabled).await;
                }
            }
            sleep(4 * INTERVAL).await;
        }
    }
}
