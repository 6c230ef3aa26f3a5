//! Connections to targets.

use std::{
    fmt, io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use futures::future::BoxFuture;
use ipnet::IpNet;
use quorate_model::{AddressKind, Endpoint};
use quorate_net::{BoxIo, connect_first};

use crate::policy::ProbePolicy;

/// Opens connections to targets. Injected, so that a simulated node connects over a simulated network.
///
/// Resolving a name and connecting to an address are separate methods because the policy is applied between them: it
/// checks each address, also those of a host name, before anything is sent there.
pub trait Dial: fmt::Debug + Send + Sync + 'static {
    /// Resolves a host name to its addresses, the preferred ones first.
    fn resolve(&self, host: &str) -> BoxFuture<'static, io::Result<Vec<IpAddr>>>;

    /// Opens a connection.
    fn connect(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<BoxIo>>;

    /// Whether `ip` is an address of this host. Sends nothing.
    fn is_own(&self, _ip: IpAddr) -> io::Result<bool> {
        Ok(false)
    }

    /// A replacement whose lookups count to a [team](crate::Team), if lookups are limited.
    fn for_team(&self, _team: u64) -> Option<Arc<dyn Dial>> {
        None
    }
}

/// What a connection is used for. Connections of a host to itself bypass its firewall, so only harmless ones go there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// A check that chooses at most a path, and reveals only a status.
    HarmlessCheck,
    /// A request that could change something, or that reveals the content of its response.
    AnyRequest,
}

/// The reason why no connection was opened. It becomes the output of the check.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DialError {
    #[error("cannot resolve {host}: {error}")]
    Unresolved { host: String, error: io::Error },
    #[error("{host} has no IP address")]
    NoAddress { host: String },
    #[error("{ip} must not be probed: this member refuses {network}")]
    Refused { ip: IpAddr, network: IpNet },
    #[error(
        "{ip} is this member's own address: without probe_allow, it gets only TCP and gRPC checks, and GET or HEAD \
         checks without headers, a body or an expected text"
    )]
    OwnAddress { ip: IpAddr },
    #[error("cannot connect to {address}: {error}")]
    Failed { address: SocketAddr, error: io::Error },
}

impl DialError {
    /// The cause of a failed connection attempt.
    pub(crate) fn io_kind(&self) -> Option<io::ErrorKind> {
        let Self::Failed { error, .. } = self else {
            return None;
        };
        Some(error.kind())
    }
}

/// Opens a connection to the first IP address of `endpoint` that the policy allows and that accepts it.
pub(crate) async fn connect_allowed(
    dial: &dyn Dial,
    policy: &ProbePolicy,
    endpoint: &Endpoint,
    purpose: Purpose,
) -> Result<BoxIo, DialError> {
    let ips = match endpoint.address.kind() {
        AddressKind::Ip(ip) => vec![*ip],
        AddressKind::Host(host) => resolve(dial, host).await?,
    };
    let connected = connect_first(ips, async |ip| {
        if let Some(network) = policy.refused_by(ip) {
            return Err(DialError::Refused { ip, network });
        }
        let address = SocketAddr::new(ip, endpoint.port.get());
        let failed = |error| DialError::Failed { address, error };
        if purpose == Purpose::AnyRequest && !policy.opens_own_address(ip) && dial.is_own(ip).map_err(failed)? {
            return Err(DialError::OwnAddress { ip });
        }
        dial.connect(address).await.map_err(failed)
    });
    connected.await.map_err(|error| {
        error.unwrap_or_else(|| DialError::NoAddress {
            host: endpoint.address.to_string(),
        })
    })
}

async fn resolve(dial: &dyn Dial, host: &str) -> Result<Vec<IpAddr>, DialError> {
    dial.resolve(host).await.map_err(|error| DialError::Unresolved {
        host: host.to_owned(),
        error,
    })
}
