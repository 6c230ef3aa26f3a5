//! Keeps the services of a directory registered.

use std::{fs, io, os::unix::ffi::OsStrExt as _, path, sync::Arc, time::Duration};

use quorate_client::LeaseOptions;
use quorate_model::{Address, LeaseTtl, RemoveAfter};
use quorate_prober::Trust;
use tokio::{sync::watch, task::spawn_blocking, time::sleep};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    Directory, Host,
    registrar::{Registrar, Role},
    service::{Catalog, to_name},
};

/// The interval between scans of the directory. Unlike notifications, scans work on all file systems and through links.
const SCAN_INTERVAL: Duration = Duration::from_millis(500);

/// The time for which lapsed instances stay in the catalog, so that their drains outlast a reboot or an outage.
const REMOVE_AFTER: Duration = Duration::from_secs(3_600);

/// The part of the host name in the owner, which has 64 bytes.
const OWNER_NAME_LEN_MAX: usize = 40;

/// The settings of an agent.
#[derive(Debug)]
pub struct AgentOptions {
    /// The definitions.
    pub directory: Directory,
    /// The TTL of the leases.
    pub ttl: LeaseTtl,
}

/// Keeps the services of a directory registered. Dropping it kills its scripts, and leaves the instances registered.
#[derive(Debug)]
pub struct Agent {
    host: Host,
    options: AgentOptions,
}

// === impl Agent ===

impl Agent {
    /// Reads the directory for the first time.
    pub fn open(host: Host, mut options: AgentOptions) -> io::Result<Self> {
        options.directory.scan()?;
        Ok(Self { host, options })
    }

    /// Returns only if a scan has panicked.
    pub async fn run(self) -> io::Error {
        let Self { host, mut options } = self;
        let (catalog, messages) = options.directory.catalog_with_new_messages();
        for message in messages {
            (host.log)(&message.to_string());
        }
        let (sender, catalogs) = watch::channel(Arc::new(catalog));
        let identity = options.directory.path().to_owned();
        let register = async {
            let address = host.find_address().await;
            let lease = lease_options(&identity, &address, options.ttl);
            let prober = host.prober(Trust::from_der(rustls_native_certs::load_native_certs().certs));
            let mut registrar = Registrar::new(&host, Role::Agent, address, lease, prober);
            registrar.run(catalogs).await;
        };
        tokio::select! {
            () = Box::pin(register) => io::Error::other("the registrar has stopped"),
            error = follow(options.directory, &sender, &host) => error,
        }
    }
}

/// Sends a catalog after each change of the directory.
async fn follow(mut directory: Directory, catalogs: &watch::Sender<Arc<Catalog>>, host: &Host) -> io::Error {
    let mut is_unreadable = false;
    loop {
        sleep(SCAN_INTERVAL).await;
        let scanned;
        (scanned, directory) = match spawn_blocking(move || (directory.scan(), directory)).await {
            Ok(result) => result,
            Err(error) => return error.into(),
        };
        match &scanned {
            Ok(true) => {
                let (catalog, messages) = directory.catalog_with_new_messages();
                for message in messages {
                    (host.log)(&message.to_string());
                }
                catalogs.send_replace(Arc::new(catalog));
            }
            Err(error) if !is_unreadable => (host.log)(&format!("{error}; all services stay registered")),
            Ok(false) | Err(_) => {}
        }
        is_unreadable = scanned.is_err();
    }
}

/// The next process for the same directory gets the same leases. Other agents on this host, and hosts with the same
/// name, get other leases, and are other owners.
fn lease_options(directory: &path::Path, address: &Address, ttl: LeaseTtl) -> (LeaseOptions, String) {
    let directory = path::absolute(directory).unwrap_or_else(|_| directory.to_owned());
    let directory: path::PathBuf = directory.components().collect();
    let place = xxh3_64(&[directory.as_os_str().as_bytes(), b" ", address.to_string().as_bytes()].concat());
    let owner = format!("agent:{}:{place:016x}", to_name(&Host::name(), OWNER_NAME_LEN_MAX));
    let options = LeaseOptions {
        owner: owner.parse().ok(),
        ttl,
        remove_after: RemoveAfter::try_from(REMOVE_AFTER.max(Duration::from(ttl) * 2)).ok(),
    };
    // Other clients do not know the id of the machine, so they cannot take the incarnation before the first start.
    let machine = fs::read_to_string("/etc/machine-id").unwrap_or_default();
    (options, format!("{owner} {ttl} {machine}"))
}
