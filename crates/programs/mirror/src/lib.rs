//! Copies the available instances of one registry to another: between clusters of Quorate, and from and to Consul.
//!
//! A mirror is an ordinary client of both sides. It has one worker for each namespace, all on one thread. A worker
//! passes the events of its source to a table of desired and stored copies, and writes the differences to its target.

mod acks;
mod consul;
mod copy;
mod listener;
mod options;
mod source;
mod table;
mod target;
mod worker;

use std::{future::pending, net::SocketAddr, rc::Rc};

use futures::future::{join_all, try_join_all};
use tokio::sync::Semaphore;

pub use self::options::{ConsulOptions, Error, ErrorKind, NAMESPACES_MAX, Options, Registry, Side};
use self::{copy::Format, listener::Status, source::Source, target::Target, worker::Worker};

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
    let (source, target, options) = (Rc::new(source), Rc::new(target), Rc::new(options));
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
    let mut workers = Vec::new();
    let work = async {
        let start = |status| start(&source, &target, &options, &slots, status);
        workers = try_join_all(statuses.iter().map(start)).await?;
        join_all(workers.iter_mut().map(Worker::run)).await;
        Ok(())
    };
    let result = tokio::select! {
        result = Box::pin(work) => result,
        () = Box::pin(serve) => Ok(()),
        () = stop => Ok(()),
    };
    join_all(workers.into_iter().map(Worker::close)).await;
    result
}

/// Checks both sides of a namespace, and creates its worker.
async fn start<'a>(
    from: &Rc<Side>,
    to: &Rc<Side>,
    options: &Rc<Options>,
    slots: &Rc<Semaphore>,
    status: &'a Status,
) -> Result<Worker<'a>, Error> {
    let format = Format::new(options.origin.clone(), to);
    let (source, source_id) = Source::open(from, &status.namespace, format, options.namespaces.len()).await?;
    let target = Target::new(to, &status.namespace, &options.origin)?;
    // The list is complete before the watch starts, so that the memory never holds both catalogs.
    let listing = target.prepare().await?;
    if let Some(header) = listing.header.as_ref().filter(|it| Some(it.cluster_id) == source_id) {
        let (from, to, id) = (&from.name, &to.name, header.cluster_id);
        let message = format!("{from} and {to} are the same cluster, {id}; correct one of the addresses");
        return Err(Error::new(ErrorKind::Failed, message));
    }
    let (options, slots) = (Rc::clone(options), Rc::clone(slots));
    Ok(Worker::new(source, target, listing, options, slots, status))
}

/// Removes all copies of the origin from the target.
pub async fn remove(target: Side, options: Options) -> Result<(), Error> {
    let side = Rc::new(target);
    for namespace in &options.namespaces {
        let count = Target::new(&side, namespace, &options.origin)?.remove_all().await?;
        let name = &options.origin.name;
        let target = &side.name;
        (options.print)(&match count {
            0 => format!("mirror {name}: {target} has no copies of this name in {namespace}"),
            1 => format!("mirror {name}: removed 1 copy in {namespace} from {target}"),
            _ => format!("mirror {name}: removed {count} copies in {namespace} from {target}"),
        });
    }
    Ok(())
}
