//! The owner and the secret of an agent's leases at each address.
//!
//! Instance ids contain only the host name, so a clone with the same name takes the ids of the original at their lapse.
//! With the same machine id, it takes them after one missed renewal, because a move looks the same.

use std::{os::unix::ffi::OsStrExt as _, path::PathBuf, time::Duration};

use quorate_client::LeaseOptions;
use quorate_model::{Address, LeaseTtl, RemoveAfter};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    Host, Log,
    registrar::{EarlierOwner, Seeds},
    secret,
    service::to_name,
};

/// The time for which lapsed instances stay in the catalog, so that their drains outlast a reboot or an outage.
const REMOVE_AFTER: Duration = Duration::from_secs(3_600);

/// The part of the host name in the owner, which has 64 bytes.
const OWNER_NAME_LEN_MAX: usize = 40;

/// What an agent keeps for its whole run, even if DHCP renames the host.
pub(crate) struct Identity {
    directory: PathBuf,
    host_name: String,
    /// Other clients do not know this id, so they cannot take the incarnation before the first start.
    machine: String,
    seed: Option<String>,
}

impl Identity {
    pub(crate) fn new(directory: PathBuf) -> Self {
        Self {
            directory,
            host_name: Host::name(),
            machine: Host::machine_id(),
            seed: None,
        }
    }

    /// The next process for the same directory gets the same leases. Other agents on this host, and hosts with the same
    /// name, get other leases, and are other owners.
    pub(crate) fn leases_at(&mut self, address: &Address, ttl: LeaseTtl, log: Log) -> (LeaseOptions, Seeds) {
        let hash = |text: String| {
            let bytes = [self.directory.as_os_str().as_bytes(), b" ", text.as_bytes()].concat();
            format!("{:016x}", xxh3_64(&bytes))
        };
        let owner_at = |name: &str, place: &str| {
            format!("agent:{}:{place}", to_name(name, OWNER_NAME_LEN_MAX))
                .parse()
                .ok()
        };
        let prefix = format!("agent-{}-", hash(self.machine.clone()));
        let name = &self.host_name;
        let place = hash(address.to_string());
        let earlier: Vec<_> = secret::stored(&prefix)
            .filter_map(|(rest, seed, file)| {
                let (other_place, other_name) = rest.split_once('-')?;
                let owner = owner_at(other_name, other_place)?;
                // A host with another name and another address may be a clone.
                let is_earlier =
                    (other_place == place || other_name == name) && owner_at(name, &place).as_ref() != Some(&owner);
                is_earlier.then_some(EarlierOwner {
                    owner,
                    seed,
                    file: Some(file),
                })
            })
            .collect();
        // The same secret at each address restores the drains of expired instances.
        let known = self.seed.take().or_else(|| Some(earlier.first()?.seed.clone()));
        let secret = secret::load_or_store(
            &format!("{prefix}{place}-{name}"),
            known.unwrap_or_else(secret::random),
            log,
        );
        self.seed = Some(secret.clone());
        let options = LeaseOptions {
            owner: owner_at(name, &place),
            ttl,
            remove_after: RemoveAfter::try_from(REMOVE_AFTER.max(Duration::from(ttl) * 2)).ok(),
        };
        (
            options,
            Seeds {
                machine: Some(self.machine.clone()),
                secret,
                earlier,
            },
        )
    }
}
