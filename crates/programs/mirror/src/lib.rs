//! Copies the available instances of one registry to another: between clusters of Quorate, and from and to Consul.
//!
//! A mirror is an ordinary client of both sides. It has one worker for each namespace, all on one thread. A worker
//! passes the events of its source to a table of desired and stored copies, and writes the differences to its target.

mod acks;
mod claim;
mod consul;
mod copy;
mod identity;
mod listener;
pub mod migrate;
mod options;
mod source;
mod supervisor;
mod table;
mod target;
mod worker;

use std::{future::pending, net::SocketAddr, rc::Rc};

use futures::future::{join_all, try_join_all};
use tokio::sync::Semaphore;

pub use self::options::{ConsulOptions, Error, ErrorKind, NAMESPACES_MAX, Options, Registry, Side};
use self::{claim::Claim, consul::ReaderNode, listener::Status, supervisor::Supervisor, target::Target};

/// Keeps the copies current until `stop` completes. `listen` is the address for metrics and probes.
///
/// Only fails at the start, if a side is unusable. Later, it retries.
pub async fn run(
    source: Side,
    target: Side,
    options: Options,
    listen: Option<SocketAddr>,
    stop: impl Future<Output = ()>,
) -> Result<(), Error> {
    let source = Rc::new(source);
    let target = Rc::new(target);
    let options = Rc::new(options);
    let statuses: Vec<_> = options.namespaces.iter().cloned().map(Status::new).collect();
    let listener = match listen {
        Some(address) => Some(listener::bind(address, &options).await?),
        None => None,
    };
    let serve = async {
        match &listener {
            Some(listener) => listener::serve(listener, &options.origin.name, &statuses).await,
            None => pending().await,
        }
    };
    let slots = Rc::new(Semaphore::new(acks::BARRIERS_MAX));
    let mut supervisors = Vec::new();
    for status in &statuses {
        let claim = Claim::new(&source, &target, &options, &status.namespace)?;
        supervisors.push(Supervisor::new(claim, &slots, status));
    }
    let result = tokio::select! {
        result = try_join_all(supervisors.iter_mut().map(Supervisor::run)) => result.map(drop),
        () = Box::pin(serve) => Ok(()),
        () = stop => Ok(()),
    };
    join_all(supervisors.into_iter().map(Supervisor::stop)).await;
    result
}

/// Removes all copies of the origin from the target, and the node of a reader from the source. Fails if a mirror still
/// renews the copies.
pub async fn remove(source: Option<Side>, target: Side, options: Options) -> Result<(), Error> {
    let source = source.map(Rc::new);
    let side = Rc::new(target);
    let options = Rc::new(options);
    for namespace in &options.namespaces {
        // An observer does not use its source.
        let claim = Claim::new(&side, &side, &options, namespace)?;
        Box::pin(claim.await_end(namespace)).await?;
    }
    for namespace in &options.namespaces {
        let node = source
            .as_ref()
            .map(|source| ReaderNode::new(source, namespace, &Rc::default()));
        let id = Box::pin(identity::read(&side, &options.origin.name, namespace)).await?;
        let count = Target::new(&side, namespace, &options.origin)?.remove_all().await?;
        let name = &options.origin.name;
        let target = &side.name;
        (options.print)(&match count {
            0 => format!("mirror {name}: {target} has no copies of this name in {namespace}"),
            1 => format!("mirror {name}: removed 1 copy in {namespace} from {target}"),
            _ => format!("mirror {name}: removed {count} copies in {namespace} from {target}"),
        });
        if let Some((node, id)) = node.transpose()?.flatten().zip(id) {
            Box::pin(node.remove(id)).await?;
        }
    }
    Ok(())
}
