//! Keeps the services of a directory registered.

use std::{io, path, sync::Arc, time::Duration};

use quorate_model::{LeaseTtl, Propagate};
use quorate_prober::Trust;
use tokio::{
    sync::watch,
    task::spawn_blocking,
    time::{sleep, timeout},
};

use crate::{
    Directory, Host, exclusion,
    identity::Identity,
    registrar::{Registrar, Role},
    service::Catalog,
    wrapper::STOP_WRITE_TIMEOUT,
};

/// The interval between scans of the directory. Unlike notifications, scans work on all file systems and through links.
const SCAN_INTERVAL: Duration = Duration::from_millis(500);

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
    /// The absolute path of the directory.
    identity: path::PathBuf,
    claim: exclusion::Claim,
    /// The services at the start.
    catalog: Arc<Catalog>,
}

/// The way in which an agent stops.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stop {
    /// The instances stay registered for the next process.
    Keep,
    /// The agent deregisters the instances, and waits for the propagation.
    Deregister,
}

// === impl Agent ===

impl Agent {
    /// Reads the directory for the first time. Fails if it is invalid, and with `ResourceBusy` if another agent on
    /// this host uses it.
    pub async fn open(host: Host, mut options: AgentOptions) -> io::Result<Self> {
        options.directory.scan()?;
        let catalog = read_catalog(&mut options.directory, &host);
        let catalog = catalog.ok_or_else(|| io::Error::other("nothing was registered: correct the files"))?;
        let identity: path::PathBuf = path::absolute(options.directory.path())?.components().collect();
        let claim = exclusion::claim(&identity, host.log).await?;
        Ok(Self {
            host,
            options,
            identity,
            claim,
            catalog,
        })
    }

    /// Runs until `stop` completes. Fails if the deregistration fails, or a scan has panicked.
    pub async fn run(self, stop: impl Future<Output = Stop>) -> io::Result<()> {
        let Self {
            host,
            options,
            identity,
            claim: _claim,
            catalog,
        } = self;
        let AgentOptions { directory, ttl } = options;
        let mut identity = Identity::new(identity);
        let mut registrar: Option<Registrar> = None;
        let work = async {
            let (sender, catalogs) = watch::channel(catalog);
            let register = async {
                let mut address = host.find_address().await;
                let mut lost = Vec::new();
                let lease = identity.leases_at(&address, ttl, host.log);
                let prober = host.prober(Trust::from_der(rustls_native_certs::load_native_certs().certs));
                let registrar = registrar.insert(Registrar::new(&host, Role::Agent, address.clone(), lease, prober));
                loop {
                    address = tokio::select! {
                        () = registrar.run(catalogs.clone()) => break,
                        next = host.next_address(&address, &mut lost) => next,
                    };
                    registrar.replace_leases(identity.leases_at(&address, ttl, host.log));
                    registrar.move_to(address.clone());
                }
            };
            tokio::select! {
                () = Box::pin(register) => io::Error::other("the registrar has stopped"),
                error = follow(directory, &sender, &host) => error,
            }
        };
        let stop = tokio::select! {
            error = Box::pin(work) => return Err(error),
            stop = stop => stop,
        };
        if stop == Stop::Deregister {
            Box::pin(deregister(registrar, &host)).await.map_err(|problem| {
                io::Error::other(format!(
                    "cannot deregister the instances, which lapse after their TTL: {problem}"
                ))
            })?;
        } else if let Some(registrar) = &registrar {
            Box::pin(registrar.abandon_denied()).await;
        }
        Ok(())
    }
}

/// Does not drain first: if only the drain succeeded, the next process would take it for that of an operator.
async fn deregister(registrar: Option<Registrar>, host: &Host) -> Result<(), String> {
    let mut registrar = registrar.ok_or("the cluster has not been reached")?;
    let denied = registrar.denied_service();
    let closed = timeout(STOP_WRITE_TIMEOUT, Box::pin(registrar.close_all())).await;
    let closed = closed.map_err(|_| format!("no response within {STOP_WRITE_TIMEOUT:?}"))?;
    registrar.abandon().await;
    if let Some(key) = closed.map_err(|error| error.to_string())? {
        return Err(format!("{key} belongs to an agent with another address or directory"));
    }
    if denied.is_none() {
        (host.log)("deregistered all instances");
    }
    let wait = Propagate::default();
    if timeout(wait.as_duration(), Box::pin(registrar.propagate_close(wait))).await != Ok(true) {
        (host.log)("some members or watchers have not confirmed the deregistration in time");
    }
    denied.map_or(Ok(()), |key| Err(format!("the token may not write {key}")))
}

/// The services, if the directory is valid. Prints the new messages.
fn read_catalog(directory: &mut Directory, host: &Host) -> Option<Arc<Catalog>> {
    let (catalog, messages) = directory.catalog_with_new_messages();
    for message in messages {
        (host.log)(&message.to_string());
    }
    catalog.map(Arc::new)
}

/// Sends a catalog after each change that leaves the directory valid.
async fn follow(mut directory: Directory, catalogs: &watch::Sender<Arc<Catalog>>, host: &Host) -> io::Error {
    let mut is_unreadable = false;
    loop {
        sleep(SCAN_INTERVAL).await;
        let host_copy = host.clone();
        // A large catalog must not delay the renewals.
        let scan = move || {
            let scanned = directory.scan();
            let catalog = scanned.map(|has_changed| has_changed.then(|| read_catalog(&mut directory, &host_copy)));
            (catalog, directory)
        };
        let scanned;
        (scanned, directory) = match spawn_blocking(scan).await {
            Ok(result) => result,
            Err(error) => return error.into(),
        };
        match &scanned {
            Ok(Some(Some(catalog))) => _ = catalogs.send_replace(Arc::clone(catalog)),
            Ok(Some(None)) => (host.log)("the last valid version of all files stays in use until they are corrected"),
            Err(error) if !is_unreadable => (host.log)(&format!("{error}; all services stay registered")),
            Ok(None) | Err(_) => {}
        }
        is_unreadable = scanned.is_err();
    }
}
